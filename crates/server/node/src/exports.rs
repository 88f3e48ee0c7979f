//! The node's part in backups. Each data model whose shards are [exported](quorate_multiraft::backup) is named here.
//!
//! The shards of etcd's keyspace are not among them: a backup has their keys in etcd's own format.

use quorate_backup::{
    BackupPart, ExamineReplica, ExportShards, ExportUnsharded, KeepHistory, Manifest,
};
use quorate_core::Mutants;
use quorate_duties::call::Dispatch;
use quorate_engine::{AnyEngine, EngineError};
use quorate_etcd_keyspace::backup::{EtcdBackup, GetSources, Salvage};
use quorate_etcd_keyspace::concerns;
use quorate_etcd_keyspace::salvage::salvage;
use quorate_kafka_groups::GroupState;
use quorate_kafka_keyspace::KafkaBackup;
use quorate_kafka_log::Partition;
pub use quorate_kafka_log::Volume;
use quorate_multiraft::backup::restore;
pub use quorate_multiraft::backup::{
    ChunkStream, Exported, Selection, StateInfo, restored_members,
};
use quorate_multiraft::directory::{Directory, Kind, RestoredShard, ShardEntry};
use quorate_multiraft::replay::GroupHistory;
use quorate_multiraft::{Host, Model, ROOT};
use quorate_raft::Membership;
use quorate_redis_duties::RedisBackup;
use quorate_redis_eventual::{EventualBackup, PrefixDirectory, count_keys, replay_archived};
use quorate_redis_keyspace::SlotState;
use quorate_root::Answer;
use quorate_root::error::Error;

use crate::Node;
use crate::node::Models;

/// The keyspaces that take steps in a backup. Kafka's preparation may be slow, so the Redis shards are probed after it.
pub const BACKUP_PARTS: &[&dyn BackupPart] =
    &[&EtcdBackup, &KafkaBackup, &RedisBackup, &EventualBackup];

/// What a backup holds beside the data of the etcd API.
#[derive(Clone, Debug, Default)]
pub struct BackupSummary {
    /// The keyspaces and their states.
    pub manifest: Manifest,
    /// What is or may be missing, one sentence for each.
    pub warnings: Vec<String>,
    /// How many eventual keys a restore gives.
    pub eventual_keys: u64,
    /// Each eventual prefix as text, with its W.
    pub eventual_prefixes: Vec<(String, u32)>,
}

impl BackupSummary {
    /// The summary of a directory whose states are not counted.
    pub fn of_directory(directory: &Directory, warnings: Vec<String>) -> Self {
        let mut summary = BackupSummary { warnings, ..BackupSummary::default() };
        summary.manifest.directory = directory.clone();
        summary.eventual_prefixes = EventualBackup::prefixes(&summary.manifest);
        summary
    }

    /// Reads the states that have no count of their keys. `chunks` gives a state by its place in the manifest.
    ///
    /// # Errors
    /// If such a state cannot be read, or is damaged.
    pub fn of<'a>(
        manifest: &Manifest,
        chunks: &dyn Fn(usize) -> ChunkStream<'a>,
    ) -> Result<Self, EngineError> {
        let states = EventualBackup::states(manifest).map(chunks);
        let warnings = RedisBackup::salvage_warning(manifest)
            .into_iter()
            .chain(KafkaBackup::salvage_warnings(manifest))
            .chain(RedisBackup::doubt_warning(manifest));
        Ok(BackupSummary {
            manifest: manifest.clone(),
            warnings: manifest.warnings(warnings),
            eventual_keys: manifest
                .directory
                .eventual()
                .map_or(Ok(0), |keys| count_keys(keys, states))?,
            eventual_prefixes: EventualBackup::prefixes(manifest),
        })
    }
}

impl Node {
    /// How much the usable replicas have yet to apply of what is committed; 0 once they have caught up.
    pub fn backlog(&self) -> u64 {
        let Models { slots, ranges, partitions, coordinators, .. } = &self.models;
        let roots = self.shards().filter(|(_, root)| root.why_unusable().is_none());
        let roots = roots.map(|(_, it)| it.raft().commit().0.saturating_sub(it.applied().0));
        let kafka = partitions.shards.backlog() + coordinators.shards.backlog();
        roots.sum::<u64>() + slots.shards.backlog() + ranges.shards.backlog() + kafka
    }
}

impl Models {
    pub(crate) fn call_for_backup(&mut self, call: &mut Dispatch, host: &Host) {
        call.on(|ExportShards(selection)| {
            let mut views = self.slots.shards.export(selection, host);
            views.extend(self.coordinators.shards.export(selection, host));
            views.extend(self.partitions.shards.export(selection, host));
            Some(views)
        });
        call.on(|ExamineReplica { group, with_tail }| {
            if let Some(root) = self.roots.0.get(&group) {
                return Some(concerns::evidence(root));
            }
            let evidence = self.slots.evidence(group, with_tail);
            let evidence = evidence.or_else(|| self.partitions.evidence(group));
            Some(evidence.or_else(|| self.coordinators.evidence(group, host.directory())))
        });
        call.on(|ExportUnsharded| Some(self.guest.export().into_iter().collect()));
        call.on(|KeepHistory(revision)| {
            self.guest.set_in_backup(revision.is_some());
            self.ranges.keep_history(revision);
            Some(())
        });
        call.on(|GetSources| Some(self.ranges.sources()));
        call.on(|Salvage(sources)| {
            Some(match self.roots.0.get_mut(&ROOT).map(|root| (root.backup(), root)) {
                Some((Answer::Backup(backup), root)) => {
                    backup.map(|backup| salvage(backup, root, &sources))
                }
                _ => Err(Error::Unsupported("a backup in an event loop without root")),
            })
        });
    }
}

/// Gives an engine the first state of a restored shard, as [`restore`] does.
///
/// # Errors
/// As there, or if this version does not have the shard's data model.
pub fn restore_shard(
    engine: AnyEngine,
    RestoredShard { kind, entry, .. }: &RestoredShard,
    chunks: Option<ChunkStream<'_>>,
    last_token: u64,
) -> Result<AnyEngine, EngineError> {
    match *kind {
        Kind::SLOTS => restore::<SlotState>(engine, &Mutants::NONE, entry, chunks, last_token),
        Kind::COORDINATORS => {
            restore::<GroupState>(engine, &Mutants::NONE, entry, chunks, last_token)
        }
        kind => Err(unknown_kind(kind)),
    }
}

/// As [`restore_shard`], for a partition of a topic.
///
/// # Errors
/// As there.
pub fn restore_partition(
    volume: Volume,
    shard: &RestoredShard,
    chunks: Option<ChunkStream<'_>>,
) -> Result<Volume, EngineError> {
    restore::<Partition>(volume, &Mutants::NONE, &shard.entry, chunks, 0)
}

/// Replays a Redis shard or a coordinator into an empty engine. [`restore_shard`] without chunks adapts it to a new cluster.
///
/// # Errors
/// As [`GroupHistory::replay`], or if this version does not have the data model.
pub fn replay_shard(
    engine: AnyEngine,
    kind: Kind,
    shard: &ShardEntry,
    history: GroupHistory<'_>,
) -> Result<AnyEngine, EngineError> {
    match kind {
        Kind::SLOTS => replay::<SlotState>(engine, shard, history),
        Kind::COORDINATORS => replay::<GroupState>(engine, shard, history),
        kind => Err(unknown_kind(kind)),
    }
}

/// As [`replay_shard`], for a partition of a topic.
///
/// # Errors
/// As there.
pub fn replay_partition(
    volume: Volume,
    shard: &ShardEntry,
    history: GroupHistory<'_>,
) -> Result<Volume, EngineError> {
    replay::<Partition>(volume, shard, history)
}

/// Replays one member's eventual keys into an empty engine, and returns a view of them as a backup has it.
///
/// # Errors
/// If the history cannot be read, or the engine cannot be written.
pub fn replay_guest(
    scratch: &mut AnyEngine,
    history: GroupHistory<'_>,
) -> Result<Exported, EngineError> {
    replay_archived(scratch, history)
}

/// Spreads the homes of eventual keys over the members' zones.
pub(crate) fn with_guest_zones(directory: Directory, members: &Membership) -> Directory {
    directory.with_ring_zones(members)
}

fn replay<M: Model<Options = Mutants>>(
    volume: M::Volume,
    shard: &ShardEntry,
    history: GroupHistory<'_>,
) -> Result<M::Volume, EngineError> {
    history.replay_shard(M::open(volume, &Mutants::NONE).state, shard, |_| Ok(false)).map(M::close)
}

fn unknown_kind(Kind(number): Kind) -> EngineError {
    EngineError::Io {
        action: "restore",
        what: format!("a keyspace of kind {number}"),
        why: "this version does not know it; use the version that saved the backup".into(),
    }
}
