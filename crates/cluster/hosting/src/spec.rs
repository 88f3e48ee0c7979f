//! A keyspace as a constant, and the list of those constants.

use std::fmt::Debug;

use bytes::Bytes;
use quorate_backup::BackupPart;
use quorate_core::{Mutants, StableSort};
use quorate_duties::table::CallTable;
use quorate_engine::{AnyEngine, EngineError};
use quorate_members::removal_check::RemovalCheck;
use quorate_multiraft::backup::{ChunkStream, restore};
use quorate_multiraft::directory::{Kind, RestoredShard, ShardEntry};
use quorate_multiraft::model::{Stop, Storage};
use quorate_multiraft::replay::GroupHistory;
use quorate_multiraft::{Context, Model, Opened};

use crate::{Config, Found, KeyspaceHost};

/// All that nodes, backups and restores need to know of a keyspace.
pub trait KeyspaceSpec: Debug + Sync {
    /// The keyspace's data model.
    fn kind(&self) -> Kind;

    /// Starts the keyspace in an event loop. Its replicas start when the loop first follows root.
    fn open(
        &self,
        config: &Config,
        found: &mut Found,
        cx: &mut Context<'_>,
    ) -> Box<dyn KeyspaceHost>;

    /// Adds the handlers of the keyspace's calls.
    fn register(&self, calls: &mut CallTable);

    /// How the shards are restored, if they are kept in engines and backups have their states.
    fn offline(&self) -> Option<OfflineModel> {
        None
    }

    /// The [marker](Storage::marker) of the state in an engine; none if there is no state, or it is damaged.
    ///
    /// # Errors
    /// If the engine cannot be read now.
    fn marker_in(&self, engine: AnyEngine) -> Result<Option<Bytes>, EngineError> {
        self.offline().map_or(Ok(None), |it| (it.marker)(engine))
    }

    /// The steps that a backup takes for the keyspace, beside exporting its shards.
    fn backup_part(&self) -> Option<&'static dyn BackupPart> {
        None
    }

    /// The keyspace's check before a member is removed.
    fn removal_check(&self) -> Option<&'static dyn RemovalCheck> {
        None
    }
}

/// The functions of a data model that run without a node.
#[derive(Clone, Copy)]
pub struct OfflineModel {
    restore: Restore,
    replay: fn(AnyEngine, &ShardEntry, GroupHistory<'_>) -> Result<AnyEngine, EngineError>,
    marker: fn(AnyEngine) -> Result<Option<Bytes>, EngineError>,
}

type Restore =
    fn(AnyEngine, &ShardEntry, Option<ChunkStream<'_>>, u64) -> Result<AnyEngine, EngineError>;

/// The keyspaces of a node, in the order in which they get each input.
#[derive(Clone, Copy, Debug)]
pub struct KeyspaceList(pub &'static [&'static dyn KeyspaceSpec]);

impl OfflineModel {
    /// The functions of a model that needs no options.
    pub fn of<M: Model<Volume = AnyEngine, Options = Mutants>>() -> Self {
        OfflineModel {
            restore: |engine, shard, chunks, last_token| {
                restore::<M>(engine, &Mutants::NONE, shard, chunks, last_token)
            },
            replay: |engine, shard, history| {
                let state = M::open(engine, &Mutants::NONE).into_usable()?;
                history.replay_shard(state, shard, |_| Ok(false)).map(M::close)
            },
            marker: |engine| marker_of(M::open(engine, &Mutants::NONE)),
        }
    }
}

impl KeyspaceList {
    /// The keyspace of a kind.
    pub fn find(self, kind: Kind) -> Option<&'static dyn KeyspaceSpec> {
        self.0.iter().copied().find(|it| it.kind() == kind)
    }

    /// The keyspaces' steps in a backup. A slow preparation of one part must not outdate that of a part which stops writes, so
    /// such parts come last.
    pub fn backup_parts(self) -> Vec<&'static dyn BackupPart> {
        let mut parts = Vec::from_iter(self.0.iter().filter_map(|it| it.backup_part()));
        parts.stable_sort_by_key(|it| it.stops_writes());
        parts
    }

    /// The keyspaces' checks before a member is removed.
    pub fn removal_checks(self) -> Vec<&'static dyn RemovalCheck> {
        self.0.iter().filter_map(|it| it.removal_check()).collect()
    }

    /// Gives an engine the first state of a restored shard, as [`restore`] does.
    ///
    /// # Errors
    /// As there, or if the list does not have the shard's data model.
    pub fn restore_shard(
        self,
        engine: AnyEngine,
        shard: &RestoredShard,
        chunks: Option<ChunkStream<'_>>,
        last_token: u64,
    ) -> Result<AnyEngine, EngineError> {
        (self.offline(shard.kind)?.restore)(engine, &shard.entry, chunks, last_token)
    }

    /// Replays a shard into an engine. [`KeyspaceList::restore_shard`] without chunks then adapts it to a new cluster.
    ///
    /// # Errors
    /// As [`GroupHistory::replay`], or if the list does not have the shard's data model.
    pub fn replay_shard(
        self,
        engine: AnyEngine,
        shard: &RestoredShard,
        history: GroupHistory<'_>,
    ) -> Result<AnyEngine, EngineError> {
        (self.offline(shard.kind)?.replay)(engine, &shard.entry, history)
    }

    fn offline(self, kind: Kind) -> Result<OfflineModel, EngineError> {
        self.find(kind).and_then(KeyspaceSpec::offline).ok_or_else(|| EngineError::Io {
            action: "restore",
            what: format!("a keyspace of kind {}", kind.0),
            why: "this version does not know it; use the version that saved the backup".into(),
        })
    }
}

/// The marker of a state that was just opened; none if it has none.
///
/// # Errors
/// If the state could not be read, though no damage is known.
pub fn marker_of(
    Opened { state, stop }: Opened<impl Storage>,
) -> Result<Option<Bytes>, EngineError> {
    match stop {
        Some(Stop::Storage(error)) if !error.is_damage() => Err(error),
        _ => Ok(Some(Bytes::copy_from_slice(state.marker())).filter(|it| !it.is_empty())),
    }
}
