//! The parts of [`EngineState`](quorate_multiraft::model::EngineState) that root and the etcd shards share.

use quorate_engine::{AnyEngine, EngineError};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Level;
use quorate_kv::store::Store;
use quorate_kv::store::snapshot::SnapshotContents;
use quorate_kv::wire::WireError;
use quorate_multiraft::Opened;
use quorate_multiraft::model::{Digest, Stop};

use crate::Config;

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

/// The contents of an import that begins.
pub fn new_contents(config: &Config) -> SnapshotContents {
    SnapshotContents::up_to(known_level(config))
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
