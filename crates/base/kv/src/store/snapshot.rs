//! The store in a [snapshot](quorate_engine::snapshot), for replicas that are far behind and for backups.
//!
//! The chunks are [delimited](Framing::Delimited). The head is the store's record about itself, and the records are the whole
//! map.

use bytes::Bytes;
pub use quorate_engine::snapshot::{CHUNK_HEAD_BYTES, SnapshotError, chunk_bytes};
use quorate_engine::snapshot::{Contents, Flaw, Framing, Reader, Writer};
use quorate_engine::{AnyEngine, Batch, Engine, EngineError, View};

use super::Store;
use super::layout::{META_KEY, damaged, is_live};
use super::map::Map;
use super::meta::Meta;
use super::open::Tables;
use super::pending::Pending;
use crate::auth::rotation::Withhold;
use crate::request::{Level, Revision};
use crate::wire::WireError;

/// Fills a map from the chunks of a snapshot.
pub type SnapshotWriter = Writer<SnapshotContents>;

/// What a store learns from a snapshot.
#[derive(Default)]
pub struct SnapshotContents {
    /// The highest level that the snapshot may have.
    known: Option<Level>,
    head: Bytes,
    described: Option<(Meta, SnapshotInfo)>,
    has_meta: bool,
    live_keys: u64,
    /// The records that a store holds in memory too, and after the last of them the result.
    held: Batch,
    tables: Tables,
}

/// What a snapshot is of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// The revision of the store.
    pub revision: Revision,
    /// The oldest revision that can be read from it.
    pub compact_revision: Revision,
    /// The number of keys that hold a value.
    pub live_keys: u64,
    /// As [`super::Store::bytes`].
    pub bytes: u64,
    /// As [`super::Store::level`].
    pub level: Level,
    /// What the store's owner gave it to keep: how far it had applied its log.
    pub applied: Bytes,
}

impl SnapshotInfo {
    fn new(meta: &Meta, applied: Bytes) -> Self {
        SnapshotInfo {
            revision: meta.revision,
            compact_revision: meta.compacted,
            live_keys: meta.live_keys,
            bytes: meta.bytes,
            level: meta.level,
            applied,
        }
    }
}

impl SnapshotContents {
    /// The contents for a version that knows the feature levels up to this one.
    pub fn up_to(known: Level) -> Self {
        SnapshotContents { known: Some(known), ..Self::default() }
    }

    /// What the snapshot is of, once the first chunk was taken.
    pub fn info(&self) -> Option<&SnapshotInfo> {
        self.described.as_ref().map(|(_, info)| info)
    }
}

impl Contents for SnapshotContents {
    fn framing(&self) -> Framing {
        Framing::Delimited
    }

    fn take_head(&mut self, head: &Bytes) -> Result<Option<Bytes>, Flaw> {
        let (meta, applied) = Meta::decode(head)?;
        let info = SnapshotInfo::new(&meta, applied);
        (self.head, self.described) = (head.clone(), Some((meta, info)));
        Ok(None)
    }

    fn take_record(&mut self, key: &Bytes, value: &Bytes) -> Result<(), Flaw> {
        if key[..] == *META_KEY {
            if *value != self.head {
                return Err(Flaw::Inconsistent("the first chunk is of another store"));
            }
            self.has_meta = true;
        }
        if Tables::hold(key) {
            self.held.put(key.clone(), value.clone());
        }
        self.live_keys += u64::from(is_live(key));
        Ok(())
    }

    fn finish(&mut self) -> Result<(), Flaw> {
        if !self.has_meta || self.info().map(|it| it.live_keys) != Some(self.live_keys) {
            return Err(Flaw::Inconsistent("the number of keys differs from the stated number"));
        }
        let mut held = AnyEngine::in_memory();
        held.write(&mut self.held);
        self.tables = Tables::read(Map::new(&held))?;
        Ok(())
    }

    fn marker(&self) -> Option<Bytes> {
        self.info().map(|info| info.applied.clone())
    }

    fn why_unknown(&self, _: &Result<(), SnapshotError>) -> Option<String> {
        let (level, known) = (self.info()?.level, self.known?);
        (level > known).then(|| WireError::NewerLevel { level, known }.to_string())
    }
}

impl Store {
    /// The store as a stream of chunks of at most so many bytes. What was applied and not committed is committed.
    ///
    /// # Errors
    /// If the engine could not be read.
    pub fn snapshot(&mut self, chunk_bytes_max: usize) -> Result<Reader, EngineError> {
        // The empty store has no record about itself yet.
        self.is_meta_stale = true;
        self.commit();
        let view = self.engine.view();
        let missing = || damaged("the store's record about itself", "it is not there");
        let head = view.get(META_KEY)?.ok_or_else(missing)?;
        // A follower would refuse a damaged head again and again.
        Meta::decode(&head)?;
        Ok(Reader::new(view, Framing::Delimited, head, chunk_bytes_max))
    }

    /// As [`Store::snapshot`], with a stand-in for the key that signs tokens. Such a snapshot may leave the cluster.
    ///
    /// # Errors
    /// As there.
    pub fn snapshot_without_secrets(
        &mut self,
        chunk_bytes_max: usize,
        withhold: Withhold<'_>,
    ) -> Result<Reader, EngineError> {
        let mut reader = self.snapshot(chunk_bytes_max)?;
        reader.replacement = self.auth.withheld_record(withhold);
        Ok(reader)
    }

    /// Begins to take another store in. The one that is here stays in use.
    ///
    /// # Errors
    /// As [`Engine::import`].
    pub fn import(&mut self) -> Result<SnapshotWriter, SnapshotError> {
        SnapshotWriter::begin(&mut self.engine)
    }

    /// Becomes the store that was taken in, durably.
    ///
    /// # Errors
    /// As [`SnapshotWriter::adopt`]; then this store is as it was.
    pub fn adopt(&mut self, writer: SnapshotWriter) -> Result<SnapshotInfo, SnapshotError> {
        let SnapshotContents { described, tables, .. } = writer.adopt(&mut self.engine)?;
        let (mut meta, info) = described.expect("a snapshot is whole only with its head");
        if self.mutants.has("snapshots_leave_the_level_behind") {
            meta.level = self.meta.level;
        }
        self.pending = Pending::default();
        (self.leases, self.auth) = (tables.leases, tables.auth);
        (self.directory, self.ledger) = (tables.directory, tables.ledger);
        self.range_tombstones = tables.range_tombstones;
        self.emptied.forget();
        self.reserved_tail = None;
        self.meta = meta;
        self.keep(&info.applied);
        self.is_meta_stale = false;
        self.is_unread = false;
        Ok(info)
    }
}
