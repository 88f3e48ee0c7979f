//! From chunks to a map.

use bytes::{Buf, Bytes, BytesMut};
use quorate_engine::{AnyEngine, AnyImport, Engine, Import, KEY_BYTES_MAX};

use super::{CHECKSUM_BYTES, HEAD_BYTES, SNAPSHOT_FORMAT, SnapshotError, SnapshotInfo};
use crate::large::LARGE_TOTAL_BYTES_MAX;
use crate::store::counts::is_count_record;
use crate::store::layout::{META_KEY, RecordKind, place};
use crate::store::meta::Meta;
use crate::store::value::Value;

/// The longest record of a store about itself: with what its owner gave it to keep.
const META_BYTES_MAX: usize = 1 << 20;

/// Fills a map from the chunks of a snapshot.
pub struct SnapshotWriter {
    import: AnyImport,
    /// The number of chunks taken, and their checksum.
    taken: u64,
    checksum: u32,
    info: Option<SnapshotInfo>,
    /// The beginning of a record whose end is in the next chunk.
    partial: BytesMut,
    last_key: Option<Bytes>,
    is_whole: bool,
    /// Why nothing more can be taken.
    failed: Option<SnapshotError>,
}

impl SnapshotWriter {
    /// Begins to fill a map beside the engine's own. One that was begun before and not adopted is dropped.
    ///
    /// # Errors
    /// As [`Engine::import`].
    pub fn begin(engine: &mut AnyEngine) -> Result<Self, SnapshotError> {
        Ok(SnapshotWriter {
            import: engine.import()?,
            taken: 0,
            checksum: 0,
            info: None,
            partial: BytesMut::new(),
            last_key: None,
            is_whole: false,
            failed: None,
        })
    }

    /// The chunk that is expected next.
    pub fn expects(&self) -> u64 {
        self.taken
    }

    /// Whether the last chunk was taken.
    pub fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// What the snapshot is of, once that was taken.
    pub fn info(&self) -> Option<&SnapshotInfo> {
        self.info.as_ref()
    }

    /// Takes the next chunk.
    ///
    /// # Errors
    /// After `NewerFormat`, `DamagedChunk` and `OutOfOrder` the chunk that is expected can still be given. After `Inconsistent`
    /// and `Engine` the snapshot must be begun again, and the error is repeated.
    pub fn add(&mut self, chunk: &[u8]) -> Result<(), SnapshotError> {
        if let Some(failed) = &self.failed {
            return Err(failed.clone());
        }
        let (body, checksum, is_last) = self.open(chunk)?;
        self.partial.extend_from_slice(body);
        let taken = self.take_records().and_then(|()| match (is_last, &self.info) {
            (true, None) => Err(self.inconsistent("it ends before it says what it is of")),
            (true, _) if !self.partial.is_empty() => {
                Err(self.inconsistent("a record is cut short"))
            }
            _ => Ok(()),
        });
        if let Err(error) = taken {
            self.failed = Some(error.clone());
            return Err(error);
        }
        (self.taken, self.checksum, self.is_whole) = (self.taken + 1, checksum, is_last);
        Ok(())
    }

    /// Checks what a chunk says of itself. Returns its body, the new checksum, and whether it is the last one.
    fn open<'a>(&self, chunk: &'a [u8]) -> Result<(&'a [u8], u32, bool), SnapshotError> {
        let expected = self.taken;
        let damaged = |why| SnapshotError::DamagedChunk { chunk: expected, why };
        if chunk.len() < HEAD_BYTES + CHECKSUM_BYTES {
            return Err(damaged("it is cut short"));
        }
        let (checked, mut checksum) = chunk.split_at(chunk.len() - CHECKSUM_BYTES);
        let (mut head, body) = checked.split_at(HEAD_BYTES);
        let format = head.get_u8();
        if format > SNAPSHOT_FORMAT {
            return Err(SnapshotError::NewerFormat { chunk: expected, format });
        }
        let got = head.get_u64_le();
        if got != expected || self.is_whole {
            return Err(SnapshotError::OutOfOrder { expected, got });
        }
        let found = crc32c::crc32c_append(self.checksum, checked);
        if found != checksum.get_u32_le() {
            return Err(damaged("its checksum is wrong"));
        }
        Ok((body, found, head.get_u8() == 1))
    }

    /// Takes every record that is there from its first byte to its last.
    fn take_records(&mut self) -> Result<(), SnapshotError> {
        if self.info.is_none() {
            let Some(length) = self.partial.first_chunk().map(|it| u32::from_le_bytes(*it)) else {
                return Ok(());
            };
            let length = length as usize;
            if length > META_BYTES_MAX {
                return Err(self.inconsistent("its record about the store is too long"));
            }
            if self.partial.len() < 4 + length {
                return Ok(());
            }
            self.partial.advance(4);
            let record = Bytes::copy_from_slice(&self.partial.split_to(length));
            let (Meta { now, slots, .. }, applied) = Meta::decode(&record)?;
            self.import.add(Bytes::from_static(META_KEY), record)?;
            self.info = Some(SnapshotInfo { now, slots, applied });
        }
        let mut whole = std::mem::take(&mut self.partial);
        while let Some((key, value)) = self.split_record(&mut whole)? {
            self.check(&key, &value)?;
            self.last_key = Some(key.clone());
            self.import.add(key, value)?;
        }
        self.partial = whole;
        Ok(())
    }

    /// Takes the first record off, if it is all there. It is copied, since it outlives the chunk.
    fn split_record(&self, from: &mut BytesMut) -> Result<Option<(Bytes, Bytes)>, SnapshotError> {
        let Some(mut lengths) = from.get(..8) else { return Ok(None) };
        let (key, value) = (lengths.get_u32_le() as usize, lengths.get_u32_le() as usize);
        if key > KEY_BYTES_MAX || value > LARGE_TOTAL_BYTES_MAX + 64 {
            return Err(self.inconsistent("a record is longer than any that a store has"));
        }
        if from.len() < 8 + key + value {
            return Ok(None);
        }
        from.advance(8);
        let key = Bytes::copy_from_slice(&from.split_to(key));
        Ok(Some((key, Bytes::copy_from_slice(&from.split_to(value)))))
    }

    /// Refuses a record that no store has written there.
    fn check(&self, key: &Bytes, value: &Bytes) -> Result<(), SnapshotError> {
        if self.last_key.as_ref().is_some_and(|last| last >= key) {
            return Err(self.inconsistent("its records are not in order"));
        }
        let slot = match place(key)? {
            RecordKind::Count(slot) if is_count_record(value) => slot,
            RecordKind::Size(slot, _) if matches!(value.len(), 8 | 16) => slot,
            RecordKind::Dropped(slot, _) | RecordKind::Element(slot, _) => slot,
            RecordKind::Import(slot) => slot,
            RecordKind::Watch(_, position) if value.len() == 16 => position.slot(),
            RecordKind::Deadline(slot, ..) => slot,
            RecordKind::Value(_, position, key) => {
                Value::with_key(key, value.clone())?;
                position.slot()
            }
            _ => return Err(self.inconsistent("a record is of an unknown kind")),
        };
        let slots = self.info.iter().flat_map(|info| &info.slots);
        match slots.into_iter().any(|range| range.contains(slot)) {
            true => Ok(()),
            false => Err(self.inconsistent("a record is of a slot that is not in it")),
        }
    }

    fn inconsistent(&self, why: &'static str) -> SnapshotError {
        SnapshotError::Inconsistent { chunk: self.taken, why }
    }

    /// Puts the map in the place of the engine's own, durably.
    ///
    /// # Errors
    /// `Truncated` if the last chunk was not taken; else as [`Engine::adopt`].
    pub fn adopt(self, engine: &mut AnyEngine) -> Result<SnapshotInfo, SnapshotError> {
        let truncated = SnapshotError::Truncated { expected: self.taken };
        let info = self.info.filter(|_| self.is_whole).ok_or(truncated)?;
        engine.adopt(self.import)?;
        Ok(info)
    }
}
