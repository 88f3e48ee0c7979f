//! How the name of a key, field, member, group or consumer is written in a key of the engine, whose length is bounded.
//!
//! A name of more than [`KEY_BYTES_MAX`] is *long*. From [`StoreLevel::Unbounded`] on, its checksum and its *digest* stand
//! for it. The digest is the SHA-256 of the SHA-256 of each *piece* of [`PIECE_BYTES`].
//!
//! | form | short name | long name | used for |
//! |---|---|---|---|
//! | hashed | CRC-32C, name | CRC-32C, a mark, digest | values; fields and members |
//! | padded | name | [`KEY_BYTES_MAX`] zeros, CRC-32C, digest | deadlines; lists of queues and jobs; groups and consumers |
//!
//! No short name has the form of a long one. The mark is chosen so that the checksum is not that of the bytes behind it, and the
//! padding is as long as the longest short name.
//!
//! The bytes of a long field or member have records of their own (`long_names.rs`). Those of a long key, group or consumer are
//! at the [front of its record](record_with_name).

use std::borrow::Cow;
use std::cell::OnceCell;

use bytes::{Buf, Bytes};
use quorate_engine::EngineError;
use sha2::{Digest as _, Sha256};

use super::layout::damaged;
use crate::command::KEY_BYTES_MAX;
use crate::large::LARGE_VALUE_BYTES_MAX;
use crate::level::StoreLevel;
use crate::reply::Refusal;

/// The length of each piece of a name but the last.
pub(super) const PIECE_BYTES: usize = 16 << 10;
/// The checksum and the digest.
pub(super) const LONG_NAME_BYTES: usize = size_of::<u32>() + size_of::<Digest>();
/// No text begins with one of these bytes, so few short names need a second look.
const MARKS: [u8; 2] = [0xfe, 0xff];
/// The length of a long name, at the front of a record.
const LENGTH_BYTES: usize = 4;

pub(super) type Digest = [u8; 32];

/// What stands for a long name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LongName {
    checksum: u32,
    pub(super) digest: Digest,
}

/// A name as it is stored. Its order is not that of the names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Name<B = Bytes> {
    Short(B),
    Long(LongName),
}

/// All bytes of a name. They are hashed at most once.
pub(super) struct WholeName<'a> {
    pub(super) bytes: &'a [u8],
    digests: OnceCell<Vec<Digest>>,
}

impl LongName {
    pub(super) fn encode(&self) -> Vec<u8> {
        [&self.checksum.to_be_bytes()[..], &self.digest].concat()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (checksum, digest) = bytes.split_first_chunk()?;
        Some(LongName { checksum: u32::from_be_bytes(*checksum), digest: digest.try_into().ok()? })
    }

    fn mark(&self) -> u8 {
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&MARKS[..1]), &self.digest);
        MARKS[usize::from(checksum == self.checksum)]
    }
}

impl<'a> WholeName<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        WholeName { bytes, digests: OnceCell::new() }
    }

    /// The SHA-256 of each piece.
    pub(super) fn digests(&self) -> &[Digest] {
        let digest = |piece: &[u8]| Sha256::digest(piece).into();
        self.digests.get_or_init(|| self.bytes.chunks(PIECE_BYTES).map(digest).collect())
    }

    pub(super) fn stored(&self) -> Name<&'a [u8]> {
        if !is_long(self.bytes) {
            return Name::Short(self.bytes);
        }
        let digest = Sha256::digest(self.digests().as_flattened()).into();
        Name::Long(LongName { checksum: crc32c::crc32c(self.bytes), digest })
    }
}

impl<'a> Name<&'a [u8]> {
    pub(super) fn of(name: &'a [u8]) -> Self {
        WholeName::new(name).stored()
    }

    /// The CRC-32C of the whole name.
    pub(super) fn checksum(self) -> u32 {
        match self {
            Name::Short(name) => crc32c::crc32c(name),
            Name::Long(long) => long.checksum,
        }
    }

    /// The hashed form, without the checksum at its front.
    pub(super) fn behind_checksum(self) -> Cow<'a, [u8]> {
        match self {
            Name::Short(name) => name.into(),
            Name::Long(long) => [&[long.mark()][..], &long.digest].concat().into(),
        }
    }

    pub(super) fn padded(self) -> Cow<'a, [u8]> {
        match self {
            Name::Short(name) => name.into(),
            Name::Long(long) => [vec![0; KEY_BYTES_MAX], long.encode()].concat().into(),
        }
    }
}

impl Name {
    /// Reads the hashed form.
    pub(super) fn from_hashed(checksum: u32, rest: Bytes) -> Self {
        match rest.split_first().map(|(mark, digest)| (mark, Digest::try_from(digest))) {
            Some((mark, Ok(digest)))
                if MARKS.contains(mark) && crc32c::crc32c(&rest) != checksum =>
            {
                Name::Long(LongName { checksum, digest })
            }
            _ => Name::Short(rest),
        }
    }

    pub(super) fn from_padded(padded: Bytes) -> Self {
        let long = padded.get(KEY_BYTES_MAX..).and_then(LongName::decode);
        long.map_or(Name::Short(padded), Name::Long)
    }

    pub(super) fn borrowed(&self) -> Name<&[u8]> {
        match self {
            Name::Short(name) => Name::Short(name),
            Name::Long(long) => Name::Long(*long),
        }
    }

    /// The whole name, and the rest of a record that [`record_with_name`] has made.
    pub(super) fn split_record(self, mut record: Bytes) -> Result<(Bytes, Bytes), EngineError> {
        match self {
            Name::Short(name) => Ok((name, record)),
            Name::Long(_) => Ok((take_name(&mut record)?, record)),
        }
    }
}

/// The bytes that stand for a name in memory.
impl AsRef<[u8]> for Name {
    fn as_ref(&self) -> &[u8] {
        match self {
            Name::Short(name) => name,
            Name::Long(long) => &long.digest,
        }
    }
}

pub(super) fn is_long(name: &[u8]) -> bool {
    name.len() > KEY_BYTES_MAX
}

/// Refuses fields, members, groups and consumers whose names are too long at a level.
pub(super) fn check_names<'a>(
    level: StoreLevel,
    names: impl IntoIterator<Item = &'a Bytes>,
) -> Result<(), Refusal> {
    names.into_iter().try_for_each(|name| check_length(level, name, Refusal::NameTooLong))
}

/// The same for a key.
pub(super) fn check_key(level: StoreLevel, key: &[u8]) -> Result<(), Refusal> {
    check_length(level, key, Refusal::KeyTooLong)
}

fn check_length(level: StoreLevel, name: &[u8], before_upgrade: Refusal) -> Result<(), Refusal> {
    match name.len() {
        0..=KEY_BYTES_MAX => Ok(()),
        _ if level < StoreLevel::Unbounded => Err(before_upgrade),
        length if length > LARGE_VALUE_BYTES_MAX => Err(Refusal::ValueTooLong),
        _ => Ok(()),
    }
}

/// Puts a long name at the front of its record, behind its length in 4 bytes, little-endian.
pub(super) fn record_with_name(name: &[u8], record: Bytes) -> Bytes {
    if !is_long(name) {
        return record;
    }
    [&(name.len() as u32).to_le_bytes(), name, &record].concat().into()
}

/// How many bytes [`record_with_name`] adds.
pub(super) fn bytes_in_record(name: &[u8]) -> usize {
    if is_long(name) { LENGTH_BYTES + name.len() } else { 0 }
}

/// Undoes [`record_with_name`].
pub(super) fn record_without_name(name: &[u8], mut record: Bytes) -> Result<Bytes, EngineError> {
    if is_long(name) {
        take_name(&mut record)?;
    }
    Ok(record)
}

fn take_name(record: &mut Bytes) -> Result<Bytes, EngineError> {
    let length = record.try_get_u32_le().ok().map(|length| length as usize);
    let length = length.filter(|length| *length <= record.len());
    Ok(record.split_to(length.ok_or_else(|| damaged("a long name", "it is cut short"))?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_name_is_never_read_as_the_long_one_that_it_imitates() {
        let Name::Long(long) = Name::of(&[7; KEY_BYTES_MAX + 1]) else { panic!("it is long") };
        for mark in MARKS {
            let imitation = Bytes::from([&[mark][..], &long.digest].concat());
            let checksum = crc32c::crc32c(&imitation);
            assert_eq!(Name::from_hashed(checksum, imitation.clone()), Name::Short(imitation));
            // A client can give a long name any checksum.
            let long = LongName { checksum, ..long };
            let rest = Name::Long(long).behind_checksum().into_owned();
            assert_eq!(Name::from_hashed(checksum, rest.into()), Name::Long(long));
        }
        for name in [Name::Long(long), Name::Short(vec![0; KEY_BYTES_MAX].into())] {
            assert_eq!(Name::from_padded(name.borrowed().padded().into_owned().into()), name);
        }
    }
}
