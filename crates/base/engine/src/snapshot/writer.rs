//! From chunks to a map.

use std::ops::Deref;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use prost::encoding::decode_varint;

use super::remnant::{HASH_BYTES, Remnant};
use super::{
    CHECKSUM_BYTES, FIRST, Framing, LAST, PAIRS, SNAPSHOT_FORMAT, SnapshotError, chunk_bytes,
};
use crate::{AnyEngine, AnyImport, Engine, EngineError, Import, KEY_BYTES_MAX};

/// The longest head of [`Framing::Numbered`].
const HEAD_BYTES_MAX: usize = 1 << 20;
/// The most bytes that two varints take.
const VARINTS_BYTES_MAX: usize = 20;

/// What a store learns from a snapshot while it arrives, and what it checks.
pub trait Contents {
    /// The framing of this store's snapshots.
    fn framing(&self) -> Framing;

    /// A longer value is refused before it has arrived.
    fn value_bytes_max(&self) -> usize {
        usize::MAX
    }

    /// Takes the head, if the framing has one. Returns the key under which the head is stored, unless the records include it.
    fn take_head(&mut self, _head: &Bytes) -> Result<Option<Bytes>, Flaw> {
        Ok(None)
    }

    /// Takes the next record, unless the store cannot have written it.
    fn take_record(&mut self, key: &Bytes, value: &Bytes) -> Result<(), Flaw>;

    /// Checks the whole after the last record. Once the map is in use, it is too late to find out that it cannot be read.
    fn finish(&mut self) -> Result<(), Flaw> {
        Ok(())
    }

    /// How far the store's owner had applied its log, once that has arrived.
    fn marker(&self) -> Option<Bytes>;

    /// Why only a later version can have this state, after a chunk was taken with this result.
    fn why_unknown(&self, _taken: &Result<(), SnapshotError>) -> Option<String> {
        None
    }
}

/// Why a snapshot is refused though its chunks are sound.
#[derive(Debug)]
pub enum Flaw {
    /// It contradicts itself in this way.
    Inconsistent(&'static str),
    /// A record could not be decoded or stored.
    Engine(EngineError),
}

impl From<EngineError> for Flaw {
    fn from(error: EngineError) -> Self {
        Flaw::Engine(error)
    }
}

/// Fills a map from the chunks of a snapshot. It derefs to what the store has learned so far.
pub struct Writer<C> {
    decoder: Decoder,
    contents: C,
}

/// The part of a [`Writer`] that is the same for all stores.
struct Decoder {
    import: AnyImport,
    framing: Framing,
    /// The numbers of the chunks and the records that were taken, and the checksum of those chunks.
    taken: u64,
    records: u64,
    checksum: u32,
    awaits_head: bool,
    /// The beginning of a record whose end is in a later chunk.
    partial: BytesMut,
    last_key: Bytes,
    /// Where the records of references are, and how many bytes were taken from there.
    remnant: Option<Arc<Remnant>>,
    reused_bytes: u64,
    is_whole: bool,
    /// Why nothing more can be taken.
    failed: Option<SnapshotError>,
}

/// A chunk whose checksum is right and whose turn it is.
struct Chunk<'a> {
    /// The kind of a delimited chunk, or else 1 for the last one.
    mark: u8,
    body: &'a [u8],
    /// The checksum of all chunks up to this one.
    checksum: u32,
}

impl<C: Contents> Writer<C> {
    /// Begins to fill a map beside the engine's own. One that was begun before and not adopted is dropped.
    ///
    /// # Errors
    /// As [`Engine::import`].
    pub fn new(engine: &mut AnyEngine, contents: C) -> Result<Self, SnapshotError> {
        Ok(Writer { decoder: Decoder::new(engine.import()?, contents.framing()), contents })
    }

    /// As [`Writer::new`], for contents that need no settings.
    ///
    /// # Errors
    /// As there.
    pub fn begin(engine: &mut AnyEngine) -> Result<Self, SnapshotError>
    where
        C: Default,
    {
        Self::new(engine, C::default())
    }

    /// As [`Writer::new`], for a map that [outlasts](AnyEngine::import_resumably) a transfer that breaks off.
    ///
    /// # Errors
    /// As there.
    pub fn resumable(engine: &mut AnyEngine, contents: C) -> Result<Self, SnapshotError> {
        let import = engine.import_resumably()?;
        Ok(Writer { decoder: Decoder::new(import, contents.framing()), contents })
    }

    /// Takes the records that the reader leaves out from a remnant.
    pub fn reuse(&mut self, remnant: Arc<Remnant>) {
        self.decoder.remnant = Some(remnant);
    }

    /// How many bytes of keys and values it has taken from there.
    pub fn reused_bytes(&self) -> u64 {
        self.decoder.reused_bytes
    }

    /// See [`AnyImport::checkpoint`]. After an error, no further chunk is taken.
    pub fn checkpoint(&mut self) {
        if self.decoder.failed.is_none() {
            self.decoder.failed = self.decoder.import.checkpoint().err().map(Into::into);
        }
    }

    /// The chunk that is expected next.
    pub fn expects(&self) -> u64 {
        self.decoder.taken
    }

    /// Whether the last chunk was taken.
    pub fn is_whole(&self) -> bool {
        self.decoder.is_whole
    }

    /// Takes the next chunk.
    ///
    /// # Errors
    /// After `NotASnapshot`, `NewerFormat`, `DamagedChunk` and `OutOfOrder` the chunk that is expected can still be given.
    /// After `Inconsistent` and `Engine` the snapshot must be begun again, and the error is repeated.
    pub fn add(&mut self, chunk: &[u8]) -> Result<(), SnapshotError> {
        self.decoder.add(chunk, &mut self.contents)
    }

    /// Replaces the engine's map by this one, durably.
    ///
    /// # Errors
    /// `Truncated` if the last chunk was not taken; else as [`Engine::adopt`].
    pub fn adopt(self, engine: &mut AnyEngine) -> Result<C, SnapshotError> {
        if !self.is_whole() {
            return Err(SnapshotError::Truncated { expected: self.expects() });
        }
        engine.adopt(self.decoder.import)?;
        Ok(self.contents)
    }
}

impl<C> Deref for Writer<C> {
    type Target = C;

    fn deref(&self) -> &C {
        &self.contents
    }
}

impl Decoder {
    fn new(import: AnyImport, framing: Framing) -> Self {
        Decoder {
            import,
            framing,
            taken: 0,
            records: 0,
            checksum: 0,
            awaits_head: framing != Framing::Plain,
            partial: BytesMut::new(),
            last_key: Bytes::new(),
            remnant: None,
            reused_bytes: 0,
            is_whole: false,
            failed: None,
        }
    }

    fn add(&mut self, chunk: &[u8], contents: &mut dyn Contents) -> Result<(), SnapshotError> {
        if let Some(failed) = &self.failed {
            return Err(failed.clone());
        }
        let Chunk { mark, body, checksum } = self.open(chunk)?;
        if let Err(flaw) = self.take(mark, body, contents) {
            let error = match flaw {
                Flaw::Inconsistent(why) => SnapshotError::Inconsistent { chunk: self.taken, why },
                Flaw::Engine(error) => error.into(),
            };
            return Err(self.failed.insert(error).clone());
        }
        (self.taken, self.checksum) = (self.taken + 1, checksum);
        Ok(())
    }

    /// Checks what a chunk says of itself.
    fn open<'a>(&self, chunk: &'a [u8]) -> Result<Chunk<'a>, SnapshotError> {
        let expected = self.taken;
        let damaged = |why| SnapshotError::DamagedChunk { chunk: expected, why };
        if let (Framing::Delimited, Some(head)) = (self.framing, chunk.first_chunk())
            && chunk_bytes(expected, head)? != chunk.len() as u64
        {
            return Err(damaged("its length differs from the stated length"));
        }
        let short = || damaged("it is cut short");
        let (checked, stated) = chunk.split_last_chunk::<CHECKSUM_BYTES>().ok_or_else(short)?;
        let (mut prefix, body) =
            checked.split_at_checked(self.framing.prefix_bytes()).ok_or_else(short)?;
        let checksum = crc32c::crc32c_append(self.checksum, checked);
        let check_sum = |found| match found == u32::from_le_bytes(*stated) {
            true => Ok(()),
            false => Err(damaged("its checksum is wrong")),
        };
        let check_format = |format| match format <= SNAPSHOT_FORMAT {
            true => Ok(()),
            false => Err(SnapshotError::NewerFormat { chunk: expected, format }),
        };
        let check_turn = |got| match got == expected && !self.is_whole {
            true => Ok(()),
            false => Err(SnapshotError::OutOfOrder { expected, got }),
        };
        let mark = match self.framing {
            // The checksum comes first, because a newer format may stop the node.
            Framing::Plain => {
                check_sum(checksum)?;
                check_turn(expected)?;
                check_format(prefix.get_u8())?;
                prefix.get_u8()
            }
            // The checksum comes last, because it is also wrong for a sound chunk out of turn.
            Framing::Numbered => {
                check_format(prefix.get_u8())?;
                check_turn(prefix.get_u64_le())?;
                check_sum(checksum)?;
                prefix.get_u8()
            }
            Framing::Delimited => {
                check_sum(crc32c::crc32c(checked))?;
                prefix.advance(5);
                let kind = prefix.get_u8();
                check_turn(prefix.get_u64_le())?;
                kind
            }
        };
        Ok(Chunk { mark, body, checksum })
    }

    fn take(&mut self, mark: u8, body: &[u8], contents: &mut dyn Contents) -> Result<(), Flaw> {
        if self.framing != Framing::Delimited {
            self.take_records(body, contents)?;
            return if mark == 1 { self.finish(contents) } else { Ok(()) };
        }
        match (mark, self.awaits_head) {
            (FIRST, true) => self.take_head(Bytes::copy_from_slice(body), contents),
            (PAIRS, false) => self.take_records(body, contents),
            (LAST, false) => self.check_trailer(body).and_then(|()| self.finish(contents)),
            _ => Err(Flaw::Inconsistent("the chunk has the wrong kind for its position")),
        }
    }

    fn take_head(&mut self, head: Bytes, contents: &mut dyn Contents) -> Result<(), Flaw> {
        self.awaits_head = false;
        contents.take_head(&head)?.map_or(Ok(()), |key| self.store(key, head))
    }

    /// Takes every record that is there from its first byte to its last.
    fn take_records(&mut self, body: &[u8], contents: &mut dyn Contents) -> Result<(), Flaw> {
        self.partial.extend_from_slice(body);
        if self.awaits_head {
            let Ok(length) = (&self.partial[..]).try_get_u32_le() else { return Ok(()) };
            if length as usize > HEAD_BYTES_MAX {
                return Err(Flaw::Inconsistent("its record about the store is too long"));
            }
            let Some((_, head)) = self.split(4, 0, length as usize) else { return Ok(()) };
            self.take_head(head, contents)?;
        }
        while let Some((skipped, key_bytes, value_bytes)) = self.next_lengths()? {
            let is_reference = (key_bytes, value_bytes) == (0, HASH_BYTES);
            let is_record = (1..=KEY_BYTES_MAX).contains(&key_bytes)
                && value_bytes <= contents.value_bytes_max();
            if !is_record && !is_reference {
                return Err(Flaw::Inconsistent("a record has a length that no store writes"));
            }
            let Some((key, value)) = self.split(skipped, key_bytes, value_bytes) else { break };
            if is_reference {
                self.take_reference(&value, contents)?;
            } else {
                contents.take_record(&key, &value)?;
                self.store(key, value)?;
            }
            self.records += 1;
        }
        Ok(())
    }

    fn take_reference(&mut self, hash: &[u8], contents: &mut dyn Contents) -> Result<(), Flaw> {
        let segment = self.remnant.as_ref().map_or(Ok(None), |it| it.segment(hash))?;
        let segment =
            segment.ok_or(Flaw::Inconsistent("it leaves out records that are not here"))?;
        self.reused_bytes += segment.bytes as u64;
        for (key, value) in segment.records {
            // Copies, so that the import's memory does not keep whole blocks of the remnant.
            let (key, value) = (Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&value));
            contents.take_record(&key, &value)?;
            self.store(key, value)?;
        }
        Ok(())
    }

    /// The lengths of the next record's key and value, if they have arrived, and before them the bytes that they take.
    fn next_lengths(&self) -> Result<Option<(usize, usize, usize)>, Flaw> {
        let mut rest = &self.partial[..];
        let mut length = || match self.framing {
            Framing::Delimited => usize::try_from(decode_varint(&mut rest).ok()?).ok(),
            Framing::Plain | Framing::Numbered => Some(rest.try_get_u32_le().ok()? as usize),
        };
        match (length(), length()) {
            (Some(key), Some(value)) => Ok(Some((self.partial.len() - rest.len(), key, value))),
            _ if self.partial.len() < VARINTS_BYTES_MAX => Ok(None),
            _ => Err(Flaw::Inconsistent("the lengths of a record are invalid")),
        }
    }

    /// Takes a key and a value off, if they are all there. They are copied, because they outlive their chunk.
    fn split(&mut self, skipped: usize, key: usize, value: usize) -> Option<(Bytes, Bytes)> {
        let (key, rest) = self.partial[skipped..].split_at_checked(key)?;
        let value = Bytes::copy_from_slice(rest.get(..value)?);
        let record = (Bytes::copy_from_slice(key), value);
        self.partial.advance(skipped + record.0.len() + record.1.len());
        Some(record)
    }

    fn store(&mut self, key: Bytes, value: Bytes) -> Result<(), Flaw> {
        if std::mem::replace(&mut self.last_key, key.clone()) >= key {
            return Err(Flaw::Inconsistent("its keys do not rise"));
        }
        Ok(self.import.add(key, value)?)
    }

    fn check_trailer(&self, mut body: &[u8]) -> Result<(), Flaw> {
        let why = match (body.try_get_u64_le(), body.try_get_u32_le()) {
            (Ok(_), Ok(sum)) if sum != self.checksum => "its chunks are of several snapshots",
            (Ok(records), Ok(_)) if records == self.records => return Ok(()),
            (Ok(_), Ok(_)) => "the number of pairs differs from the stated number",
            _ => "the last chunk is too short",
        };
        Err(Flaw::Inconsistent(why))
    }

    fn finish(&mut self, contents: &mut dyn Contents) -> Result<(), Flaw> {
        if self.awaits_head {
            return Err(Flaw::Inconsistent("it ends before it says what it is of"));
        }
        if !self.partial.is_empty() {
            return Err(Flaw::Inconsistent("a record is cut short"));
        }
        contents.finish()?;
        self.is_whole = true;
        Ok(())
    }
}
