//! Small values that are packed into one string.
//!
//! | form | head | an entry |
//! |---|---|---|
//! | ziplist, up to Redis 6 | bytes (4), place of the last entry (4), count (2) | length of the entry before, form, content |
//! | listpack | bytes (4), count (2) | form, content, its own length |
//! | intset | bytes of an entry (4), count (4) | an integer |

use bytes::{Buf, Bytes};

use crate::Error;
use crate::format::{PACK_END, back_length_bytes};

const BROKEN: Error = Error::Damaged("a listpack, ziplist or intset is not well formed");
/// The count in the head of a listpack or ziplist that has too many entries for it.
const UNCOUNTED: u16 = u16::MAX;

#[derive(Clone, Copy)]
pub(super) enum Form {
    Ziplist,
    Listpack,
    Intset,
}

enum Entry {
    Integer(i64),
    Text(Bytes),
}

/// The entries that were not read yet.
pub(super) struct Packed {
    form: Form,
    rest: Bytes,
    /// The bytes of each entry of an intset.
    width: usize,
    /// How many are left, if the head says it.
    left: Option<u32>,
}

impl Packed {
    pub(super) fn open(form: Form, bytes: Bytes) -> Result<Packed, Error> {
        Packed::try_open(form, bytes).ok_or(BROKEN)
    }

    fn try_open(form: Form, mut rest: Bytes) -> Option<Packed> {
        let length = rest.len();
        let first = rest.try_get_u32_le().ok()? as usize;
        if let Form::Intset = form {
            let left = Some(rest.try_get_u32_le().ok()?);
            return matches!(first, 2 | 4 | 8).then_some(Packed { form, rest, width: first, left });
        }
        if let Form::Ziplist = form {
            rest.try_get_u32_le().ok()?;
        }
        let count = rest.try_get_u16_le().ok()?;
        if first != length || rest.last() != Some(&PACK_END) {
            return None;
        }
        rest.truncate(rest.len() - 1);
        Some(Packed { form, rest, width: 0, left: (count != UNCOUNTED).then_some(count.into()) })
    }

    /// Whether an entry is left, or should be.
    pub(super) fn has_more(&self) -> bool {
        !self.rest.is_empty() || self.left.is_some_and(|left| left > 0)
    }

    pub(super) fn text(&mut self) -> Result<Bytes, Error> {
        Ok(match self.entry().ok_or(BROKEN)? {
            Entry::Integer(number) => number.to_string().into(),
            Entry::Text(text) => text,
        })
    }

    pub(super) fn integer(&mut self) -> Result<i64, Error> {
        match self.entry() {
            Some(Entry::Integer(number)) => Ok(number),
            _ => Err(BROKEN),
        }
    }

    /// An integer that is not negative.
    pub(super) fn count(&mut self) -> Result<u64, Error> {
        u64::try_from(self.integer()?).map_err(|_| BROKEN)
    }

    fn entry(&mut self) -> Option<Entry> {
        if let Some(left) = &mut self.left {
            *left = left.checked_sub(1)?;
        }
        match self.form {
            Form::Ziplist => self.ziplist_entry(),
            Form::Listpack => self.listpack_entry(),
            Form::Intset => self.signed(self.width),
        }
    }

    fn ziplist_entry(&mut self) -> Option<Entry> {
        if self.byte()? == 0xfe {
            self.take(4)?;
        }
        let form = self.byte()?;
        let length = match form {
            0x00..=0x3f => form,
            0x40..=0x7f => (form & 0x3f) << 8 | self.byte()?,
            0x80 => self.rest.try_get_u32().ok()? as usize,
            0xc0 => return self.signed(2),
            0xd0 => return self.signed(4),
            0xe0 => return self.signed(8),
            0xf0 => return self.signed(3),
            0xf1..=0xfd => return Some(Entry::Integer(form as i64 - 0xf1)),
            0xfe => return self.signed(1),
            _ => return None,
        };
        self.take(length).map(Entry::Text)
    }

    fn listpack_entry(&mut self) -> Option<Entry> {
        let before = self.rest.len();
        let form = self.byte()?;
        let entry = match form {
            0x00..=0x7f => Entry::Integer(form as i64),
            0x80..=0xbf => Entry::Text(self.take(form & 0x3f)?),
            0xc0..=0xdf => Entry::Integer(with_sign((form << 8 | self.byte()?) as u64, 13)),
            0xe0..=0xef => {
                let length = (form & 0x0f) << 8 | self.byte()?;
                Entry::Text(self.take(length)?)
            }
            0xf0 => {
                let length = self.rest.try_get_u32_le().ok()?;
                Entry::Text(self.take(length as usize)?)
            }
            0xf1 => self.signed(2)?,
            0xf2 => self.signed(3)?,
            0xf3 => self.signed(4)?,
            0xf4 => self.signed(8)?,
            _ => return None,
        };
        // Older servers put a zero before a length that has all bits of its bytes set, such as 16,383.
        let padding = usize::from(self.rest.first() == Some(&0));
        self.take(padding + back_length_bytes(before - self.rest.len()))?;
        Some(entry)
    }

    fn byte(&mut self) -> Option<usize> {
        self.rest.try_get_u8().ok().map(usize::from)
    }

    fn take(&mut self, length: usize) -> Option<Bytes> {
        (length <= self.rest.len()).then(|| self.rest.split_to(length))
    }

    fn signed(&mut self, bytes: usize) -> Option<Entry> {
        let number = self.rest.try_get_uint_le(bytes).ok()?;
        Some(Entry::Integer(with_sign(number, 8 * bytes)))
    }
}

/// The number that the lowest bits stand for in two's complement.
fn with_sign(number: u64, bits: usize) -> i64 {
    (number << (64 - bits)) as i64 >> (64 - bits)
}
