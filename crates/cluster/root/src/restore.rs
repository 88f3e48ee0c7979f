//! The first state of a cluster that begins with a backup.
//!
//! The store keeps its keys, their versions and its revision. The log does not go on: that of the new cluster begins after a
//! made-up first entry, whose effect is the backup, and with members of its own. Each node of the new cluster makes this state
//! by itself, and all nodes make the same one.

use std::sync::Arc;

use quorate_core::{Mutants, UnixMillis};
use quorate_engine::{AnyEngine, EngineError};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, CompactRequest, LeaseId, Level, RaiseLevelRequest};
use quorate_kv::store::snapshot::{SnapshotError, SnapshotInfo, SnapshotWriter};
use quorate_kv::store::{REVISION_RAISED_MAX, Store};
use quorate_multiraft::directory::Directory;
use quorate_multiraft::model::{Committed, StateMachine};
use quorate_multiraft::replay::GroupHistory;
use quorate_multiraft::wire::{decode_snapshot, encode_snapshot};
use quorate_raft::{Index, Membership, Snapshot, Term};
use thiserror::Error;

use crate::directory::{DecodedDirectory, change_to};
use crate::levels::{KEYSPACES, TIME_HOLD};
use crate::state::State;
use crate::{Config, behaviours, storage};

/// Why a store was not restored.
#[derive(Debug, Error)]
pub enum RestoreError {
    /// The backup, or the engine that it goes to.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The store in the backup.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Too few revisions would be left for what is yet to be written.
    #[error(
        "revision {revision} cannot be raised by {by}: it may be raised to {} at most, so that enough are left to write",
        REVISION_RAISED_MAX.0
    )]
    NoRevisions {
        /// That of the backup.
        revision: i64,
        /// What it was to be raised by.
        by: u64,
    },
}

/// A backup that is being taken in.
pub struct Restore {
    store: Store,
    writer: SnapshotWriter,
}

impl Restore {
    /// Begins to fill an engine, whose own content is to go.
    ///
    /// # Errors
    /// As [`Engine::import`](quorate_engine::Engine::import).
    pub fn begin(engine: AnyEngine) -> Result<Self, RestoreError> {
        let (mut store, _) = Store::open_anyway(engine, Mutants::NONE);
        let writer = store.import()?;
        Ok(Restore { store, writer })
    }

    /// Takes the next chunk.
    ///
    /// # Errors
    /// As [`SnapshotWriter::add`].
    pub fn add(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        Ok(self.writer.add(chunk)?)
    }

    /// Whether the last chunk was taken.
    pub fn is_whole(&self) -> bool {
        self.writer.is_whole()
    }

    /// Makes what was taken in the beginning of a cluster with these members. Returns what the new store is, and its
    /// engine, which is durable once it was closed.
    ///
    /// With `raised_by`, the store's revision is raised by that number, and all revisions below the new one count as compacted.
    /// A client may have seen revisions of the old cluster that are later than the backup. It never sees one of them a second
    /// time, and is told that the revision that it knows is compacted.
    ///
    /// # Errors
    /// If the last chunk is missing, the revision can't be raised so far, or the engine fails.
    pub fn finish(
        self,
        members: Membership,
        raised_by: Option<u64>,
    ) -> Result<(SnapshotInfo, AnyEngine), RestoreError> {
        let Restore { mut store, writer } = self;
        store.adopt(writer)?;
        found_cluster(store, members, raised_by)
    }
}

/// Rebuilds root's store in an empty engine, or in that of an earlier replay.
///
/// # Errors
/// As [`GroupHistory::replay`].
pub fn replay_root(
    engine: AnyEngine,
    config: &Arc<Config>,
    history: GroupHistory<'_>,
) -> Result<Store, EngineError> {
    let mut state =
        storage::open(engine, config, |store| State::new(store, config.clone())).into_usable()?;
    history.replay::<State>(
        &mut state,
        &|state, raft, index, entry| {
            if entry.origin.is_some() {
                let (term, payload) = (entry.term, entry.payload.clone());
                state.apply(Committed { index, term, payload, id: None, raft })?;
            }
            Ok(())
        },
        State::collect_garbage,
    )?;
    Ok(state.store)
}

/// Gives a store without a directory the [restored](Directory::restored) one, and the level that the states of its shards have.
/// If there are ranges, the store gets a ledger, and each of them must begin at the store's present revision.
///
/// # Errors
/// If the engine fails.
pub fn set_directory(
    store: &mut Store,
    directory: &Directory,
    level: Level,
) -> Result<(), RestoreError> {
    let (level, kept) = (level.max(KEYSPACES), store.auth().kept_behaviours());
    store.apply(&Command::RaiseLevel(RaiseLevelRequest { level, term: 1, kept }))?;
    if directory.version > 0 {
        store.apply(&change_to(directory, &DecodedDirectory::of(store), store)?)?;
    }
    Ok(())
}

/// The last entry of root's log that a store has; 0 if it does not say.
pub fn applied_index(store: &Store) -> u64 {
    decode_snapshot(store.applied().to_vec().into()).map_or(0, |it| it.index.0)
}

/// Gives all leases their full time, because their holders have yet to find the new cluster.
///
/// # Errors
/// If the engine fails.
pub fn renew_leases(store: &mut Store) -> Result<(), RestoreError> {
    for id in Vec::from_iter(store.leases_from(LeaseId(i64::MIN))) {
        // A lease that is over refuses the renewal, and stays so.
        if let Err(error @ StoreError::Storage(_)) = store.apply(&Command::LeaseRenew(id)) {
            return Err(error.into());
        }
    }
    Ok(())
}

/// Has a restored store [hold time](quorate_multiraft::Host::held_time). That raises its level, as an upgrade would.
///
/// # Errors
/// If the engine fails.
pub fn hold_time(store: &mut Store, at: UnixMillis) -> Result<(), RestoreError> {
    let decoded = DecodedDirectory::of(store);
    // A cluster without shards has served no API that the earlier behaviours concern.
    let kept = match decoded.current.is_unused() {
        true => store.auth().kept_behaviours(),
        false => behaviours::kept_at(store.level()),
    };
    store.apply(&Command::RaiseLevel(RaiseLevelRequest { level: TIME_HOLD, term: 1, kept }))?;
    let mut next = decoded.current.successor();
    next.catalog_mut().hold_time(Some(at));
    store.apply(&change_to(&next, &decoded, store)?)?;
    Ok(())
}

/// Raises the revision of a store, and compacts all before it, as [`Restore::finish`] does.
///
/// # Errors
/// If it can't be raised so far.
pub fn raise_revision(store: &mut Store, by: Option<u64>) -> Result<(), RestoreError> {
    let Some(by) = by else { return Ok(()) };
    let revision = store.revision().0;
    if !store.skip_revisions(by) {
        return Err(RestoreError::NoRevisions { revision, by });
    }
    if store.revision() > store.compact_revision() {
        let all = CompactRequest { revision: store.revision(), physical: false };
        store.apply(&Command::Compact(all))?;
    }
    Ok(())
}

/// Makes a store the initial state of a cluster, or of one of its ranges, as [`Restore::finish`].
///
/// # Errors
/// As there.
pub fn found_cluster(
    mut store: Store,
    members: Membership,
    raised_by: Option<u64>,
) -> Result<(SnapshotInfo, AnyEngine), RestoreError> {
    raise_revision(&mut store, raised_by)?;
    let beginning = Snapshot { index: Index(1), term: Term(1), membership: Arc::new(members) };
    store.commit_with(&encode_snapshot(&beginning));
    let info = SnapshotInfo {
        revision: store.revision(),
        compact_revision: store.compact_revision(),
        live_keys: store.live_keys() as u64,
        bytes: store.bytes(),
        level: store.level(),
        applied: store.applied().to_vec().into(),
    };
    Ok((info, store.into_engine()))
}
