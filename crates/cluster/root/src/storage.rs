//! The parts of [`Storage`](quorate_multiraft::model::Storage) that root and the etcd shards share.

use bytes::Bytes;
use quorate_engine::{AnyEngine, EngineError};
use quorate_kv::auth::rotation::Withhold;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Level;
use quorate_kv::store::Store;
use quorate_kv::store::snapshot::{SnapshotMark, SnapshotReader, SnapshotWriter};
use quorate_kv::wire::WireError;
use quorate_multiraft::Opened;
use quorate_multiraft::model::{Digest, Export, Import, Stop};

use crate::Config;

/// An etcd store as a stream of chunks.
pub struct StoreExport(SnapshotReader);

/// Another replica's etcd store, while it arrives.
pub struct StoreImport {
    writer: SnapshotWriter,
    known: Level,
}

/// Opens the store in an engine, and makes a state of it.
pub fn open<S>(engine: AnyEngine, config: &Config, state: impl FnOnce(Store) -> S) -> Opened<S> {
    let (mut store, failed) = Store::open_anyway(engine, config.mutants());
    store.write_deletions_later(config.deleted_at_once);
    let is_newer = check_level(store.level(), known_level(config)).err().map(Stop::Unknown);
    Opened { stop: failed.map(Stop::Storage).or(is_newer), state: state(store) }
}

/// The digest of the newest revision. Replicas of a new shard differ in how much history they have copied from their parents.
pub fn digest(store: &mut Store) -> Digest {
    let digest = store.prepare_digest(None).map_err(storage_error);
    Box::new(move || {
        let mut digest = digest?;
        digest.compacted = digest.upto;
        digest.compute()
    })
}

impl StoreExport {
    /// A view of a store as it is now.
    pub fn of(store: &mut Store, chunk_bytes: usize) -> Result<Self, EngineError> {
        store.snapshot(chunk_bytes).map(StoreExport).map_err(storage_error)
    }

    /// The same for the archive.
    pub(crate) fn without_secrets(
        store: &mut Store,
        chunk_bytes: usize,
        withhold: Withhold<'_>,
    ) -> Result<Self, EngineError> {
        store
            .snapshot_without_secrets(chunk_bytes, withhold)
            .map(StoreExport)
            .map_err(storage_error)
    }
}

impl Export for StoreExport {
    type Position = SnapshotMark;

    fn position(&self) -> SnapshotMark {
        self.0.mark()
    }

    fn rewind(&mut self, position: SnapshotMark) {
        self.0.rewind(position);
    }

    fn read(&mut self) -> Result<Option<(Bytes, bool)>, EngineError> {
        Ok(self.0.read()?.map(|chunk| (chunk, self.0.is_over())))
    }
}

impl StoreImport {
    /// Begins to fill a map beside a store.
    pub fn beside(store: &mut Store, config: &Config) -> Option<Self> {
        Some(StoreImport { writer: store.import().ok()?, known: known_level(config) })
    }

    /// Replaces the store's contents. Returns whether it could.
    pub fn install(self, store: &mut Store) -> bool {
        store.adopt(self.writer).is_ok()
    }
}

impl Import for StoreImport {
    fn add(&mut self, chunk: &[u8]) -> Result<bool, String> {
        let Some(info) = self.writer.add(chunk).ok().and(self.writer.info()) else {
            return Ok(false);
        };
        check_level(info.level, self.known).map(|()| true)
    }

    fn marker(&self) -> Option<Bytes> {
        self.writer.info().map(|info| info.applied.clone())
    }
}

fn known_level(config: &Config) -> Level {
    if config.mutants().has("goes_on_behind_newer_level") { Level(u32::MAX) } else { config.level }
}

fn check_level(level: Level, known: Level) -> Result<(), String> {
    if level <= known { Ok(()) } else { Err(WireError::NewerLevel { level, known }.to_string()) }
}

fn storage_error(error: StoreError) -> EngineError {
    match error {
        StoreError::Storage(error) => error,
        other => unreachable!("a view of the newest revision cannot be refused: {other}"),
    }
}
