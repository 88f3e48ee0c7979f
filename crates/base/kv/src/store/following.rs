//! Keeps copies of a shard's ranges up to date while the shard goes on, so that a split need not stop it for the copying.
//!
//! A copy begins as a [`PreparedPart`](super::PreparedPart). From then on the shard notes the keys of the records that it writes,
//! and each step copies some of these records as they are now. When none is left, the copy has exactly the records that a new
//! part would have. It becomes a state only with its marker, which is written last.

use bytes::Bytes;
use quorate_core::SortedSet;
use quorate_engine::{AnyEngine, Batch, BatchNumber, Engine, EngineError, View};

use super::Store;
use super::layout::{
    HISTORY, INDEX, LIVE, META_KEY, damaged, key_of_history, place_of_index, split_history,
};
use super::leases::{BINDING, key_of_binding};
use super::meta::Meta;
use super::read::Allowance;
use super::version::{Change, Version};
use crate::request::KeyRange;

/// How much memory the noted keys may take. Then the store notes no more, and the copies are of no use.
const TOUCHED_BYTES_MAX: usize = 256 << 20;
/// What a noted key takes beside its bytes, about.
const KEY_OVERHEAD_BYTES: usize = 64;

/// The keys of the records that were written since they were copied.
#[derive(Debug, Default)]
pub(super) struct Touched {
    keys: SortedSet<Bytes>,
    bytes: usize,
}

/// The copy of a range, in an engine of its own.
pub struct FollowingPart {
    /// The engine. Its owner flushes and polls it.
    pub engine: AnyEngine,
    /// The last batch that was written to it.
    pub written: BatchNumber,
    range: KeyRange,
    live_keys: u64,
    bytes: u64,
}

impl Touched {
    /// Returns whether there was room.
    pub(super) fn note(&mut self, batch: &Batch) -> bool {
        for (raw, _) in batch.changes() {
            // The key in the batch is a part of a larger buffer.
            if [BINDING, HISTORY, LIVE, INDEX].contains(&raw[0])
                && self.keys.insert(Bytes::copy_from_slice(raw))
            {
                self.bytes += raw.len() + KEY_OVERHEAD_BYTES;
            }
        }
        self.bytes <= TOUCHED_BYTES_MAX
    }

    fn take(&mut self) -> Option<Bytes> {
        self.keys.pop_first().inspect(|raw| self.bytes -= raw.len() + KEY_OVERHEAD_BYTES)
    }
}

impl FollowingPart {
    /// Takes an engine that a part of this range was copied into, without a marker.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn open(engine: AnyEngine, range: KeyRange) -> Result<Self, EngineError> {
        let record =
            engine.get(META_KEY)?.ok_or_else(|| damaged("the copy of a shard", "it is empty"))?;
        let (Meta { live_keys, bytes, .. }, _) = Meta::decode(&record)?;
        Ok(FollowingPart { engine, written: BatchNumber(0), range, live_keys, bytes })
    }

    /// Adds a record to a batch if it belongs here, or its removal.
    fn copy(
        &mut self,
        raw: &Bytes,
        record: Option<&Bytes>,
        batch: &mut Batch,
    ) -> Result<(), EngineError> {
        let key = match (raw[0], record) {
            (BINDING, _) => Some(Bytes::copy_from_slice(key_of_binding(raw))),
            (HISTORY, _) => Some(key_of_history(split_history(raw)?.0)),
            (LIVE, _) => Some(raw.slice(1..)),
            (_, Some(record)) => Some(Change::decode(record, place_of_index(raw)?)?.key),
            // Only the record said whose change it was.
            (_, None) => None,
        };
        if key.as_ref().is_some_and(|key| !self.range.holds(key)) {
            return Ok(());
        }
        let old = self.engine.get(raw)?;
        if let (HISTORY | LIVE, Some(key)) = (raw[0], key) {
            let size = |record: Option<&Bytes>| {
                record.map_or(Ok(0), |it| Version::decode(it.clone()).map(|it| it.size(&key)))
            };
            self.bytes = self.bytes + size(record)? - size(old.as_ref())?;
            if raw[0] == LIVE {
                self.live_keys =
                    self.live_keys + u64::from(record.is_some()) - u64::from(old.is_some());
            }
        }
        match record {
            // A record that was read from a table would keep its whole block in memory.
            Some(record) => batch.put(raw.clone(), Bytes::copy_from_slice(record)),
            None if old.is_some() => batch.delete(raw.clone()),
            None => {}
        }
        Ok(())
    }
}

impl Store {
    /// Begins to note what parts that are prepared now will lack, or ends that.
    pub fn set_followed(&mut self, is_followed: bool) {
        self.commit();
        self.touched = is_followed.then(Touched::default);
    }

    /// Whether the store notes that. It stops by itself when the parts fall too far behind.
    pub fn is_followed(&self) -> bool {
        self.touched.is_some()
    }

    /// Copies about so many records to the parts that follow this store. Returns whether they have all.
    ///
    /// # Errors
    /// What an engine could not read. Then the parts are of no use.
    pub fn update_parts(
        &mut self,
        parts: &mut [&mut FollowingPart],
        mut allowance: Allowance,
    ) -> Result<bool, EngineError> {
        self.commit();
        let Some(touched) = &mut self.touched else { return Ok(false) };
        let mut batches = vec![Batch::default(); parts.len()];
        while let Some(raw) = touched.take() {
            let record = self.engine.get(&raw)?;
            for (part, batch) in parts.iter_mut().zip(&mut batches) {
                part.copy(&raw, record.as_ref(), batch)?;
            }
            if !allowance.spend(1, record.map_or(0, |it| it.len())) {
                break;
            }
        }
        for (part, mut batch) in parts.iter_mut().zip(batches).filter(|(_, it)| !it.is_empty()) {
            part.written = part.engine.write(&mut batch);
        }
        Ok(touched.keys.is_empty())
    }

    /// Makes a part that has all records the state that [`PreparedPart::copy_into`](super::PreparedPart::copy_into) would make
    /// now, and begins to flush it. The store must have no unwritten deletions.
    pub fn complete_part(&self, part: &mut FollowingPart, applied: &[u8]) {
        let meta = Meta { live_keys: part.live_keys, bytes: part.bytes, ..self.meta_of_part() };
        let mut batch = Batch::default();
        batch.put(META_KEY, meta.encode(applied, false));
        part.written = part.engine.write(&mut batch);
        part.engine.flush();
        part.engine.hurry_flush();
    }
}
