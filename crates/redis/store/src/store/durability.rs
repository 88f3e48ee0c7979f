//! What the store's owner does with its engine: commits, flushes and snapshots.

use quorate_engine::{AnyEngine, Batch, BatchNumber, Engine, EngineError, Size};

use super::layout::META_KEY;
use super::meta::Meta;
use super::pending::Pending;
use super::snapshot::{self, SnapshotError, SnapshotReader, SnapshotWriter};
use super::{Store, removal};
use crate::slot::SlotRange;

impl Store {
    /// As [`Store::commit`], and keeps `applied` in the same batch: the caller's note of how far it has come.
    pub fn commit_with(&mut self, applied: &[u8]) -> BatchNumber {
        self.applied.clear();
        self.applied.extend_from_slice(applied);
        self.is_meta_stale = true;
        self.commit()
    }

    /// Gives all that was applied to the engine, as one batch. Returns the last batch, also if there was nothing to give.
    pub fn commit(&mut self) -> BatchNumber {
        self.uncommitted_traffic = 0;
        let is_stale = self.is_meta_stale || self.counts.is_stale() || !self.pending.is_empty();
        if !self.is_unread && is_stale {
            self.counts.write(&self.garbage, &mut self.pending);
            let mut batch = Batch::default();
            self.unflushed_bytes += self.pending.drain_into(&mut batch);
            if let Some(reading) = &mut self.reading
                && !self.mutants.has("copies_each_slot_once")
            {
                reading.note_writes(&batch);
            }
            batch.put(META_KEY, self.meta.encode(&self.applied));
            self.written = self.engine.write(&mut batch);
            if !self.ranges_to_drop.is_empty() {
                self.written = self.engine.drop_ranges(&std::mem::take(&mut self.ranges_to_drop));
            }
            self.is_meta_stale = false;
        }
        self.written
    }

    /// Begins to make durable all that was committed (see [`Engine::flush`]).
    pub fn flush(&mut self) {
        self.engine.flush();
    }

    /// The newest durable batch (see [`Engine::poll`]).
    ///
    /// # Errors
    /// As [`Engine::poll`].
    pub fn poll(&mut self) -> Result<BatchNumber, EngineError> {
        let durable = self.engine.poll();
        // Waiting does not help an engine that cannot flush, and deletions must go on while its disk is full.
        self.note_unflushed(if durable.is_ok() { self.size().unflushed_bytes } else { 0 });
        durable
    }

    /// Notes how many bytes the engine has yet to flush. An owner that polls the engine itself must call this.
    pub fn note_unflushed(&mut self, bytes: u64) {
        self.unflushed_bytes = bytes;
    }

    /// The engine, for its maintenance.
    pub fn engine(&self) -> &AnyEngine {
        &self.engine
    }

    /// The same. Only the store may write to it.
    pub fn engine_mut(&mut self) -> &mut AnyEngine {
        &mut self.engine
    }

    /// About how often a key, a database or the functions have changed since the store was opened. Replicas differ in it.
    pub fn changes(&self) -> u64 {
        self.changed
    }

    /// How much the engine holds.
    pub fn size(&self) -> Size {
        self.engine.size()
    }

    /// The store as a stream of chunks of at most so many bytes, for another replica. What was applied and not committed is
    /// committed.
    ///
    /// # Errors
    /// If the engine could not be read.
    pub fn snapshot(&mut self, chunk_bytes_max: usize) -> Result<SnapshotReader, EngineError> {
        self.commit();
        Ok(snapshot::reader(self.engine.view(), &self.meta, &self.applied, chunk_bytes_max))
    }

    /// The same of some of its slots, for a new shard. The store that adopts it owns these slots, and has `applied` as its
    /// owner's note. `split` is the [id](crate::merge) of the split.
    ///
    /// # Errors
    /// If the engine could not be read.
    pub fn copy(
        &mut self,
        slots: &[SlotRange],
        (split, applied): (u32, &[u8]),
        chunk_bytes_max: usize,
    ) -> Result<SnapshotReader, EngineError> {
        self.commit();
        let meta = self.meta_of_copy(slots, split);
        Ok(snapshot::reader(self.engine.view(), &meta, applied, chunk_bytes_max))
    }

    /// What a store with some of these slots says of itself.
    pub(super) fn meta_of_copy(&self, slots: &[SlotRange], split: u32) -> Meta {
        let mut meta = Meta { slots: removal::in_order(slots), ..self.meta.clone() };
        if self.may_share() {
            meta.lineage = meta.lineage.of_new_shard(split);
        }
        if meta.slots != self.meta.slots {
            meta.limit = meta.limit.of_new_shard();
            meta.expirations.expired_keys = 0;
            meta.captures = meta.captures.of_new_shard(meta.lineage.first_change);
        }
        meta
    }

    /// Begins to take another store in. The one that is here stays in use.
    ///
    /// # Errors
    /// As [`Engine::import`].
    pub fn import(&mut self) -> Result<SnapshotWriter, SnapshotError> {
        SnapshotWriter::begin(&mut self.engine)
    }

    /// Whether the engine failed while this store read what it holds. Such a store must not be used until it has adopted another.
    pub fn is_unread(&self) -> bool {
        self.is_unread
    }

    /// Becomes the store that was taken in, durably.
    ///
    /// # Errors
    /// If the snapshot is not whole, or the engine could not adopt it; then this store is as it was. If the engine fails right
    /// after that, the store [is unread](Store::is_unread).
    pub fn adopt(&mut self, writer: SnapshotWriter) -> Result<(), SnapshotError> {
        writer.adopt(&mut self.engine)?;
        self.pending = Pending::default();
        self.changed += 1;
        self.is_unread = true;
        self.load(false)?;
        self.is_meta_stale = false;
        self.is_unread = false;
        Ok(())
    }
}
