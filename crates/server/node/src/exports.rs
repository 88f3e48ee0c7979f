//! The node's part in backups. Each data model whose shards are [exported](quorate_multiraft::backup) is named here.
//!
//! The shards of etcd's keyspace are not among them: a backup has their keys in etcd's own format.

use quorate_core::Mutants;
use quorate_duties::call::Dispatch;
use quorate_duties::calls;
use quorate_engine::{AnyEngine, EngineError};
use quorate_etcd_keyspace::salvage::{Source, salvage};
use quorate_kafka_groups::GroupState;
use quorate_kafka_log::{Partition, Volume};
use quorate_kv::request::Revision;
use quorate_multiraft::backup::restore;
pub use quorate_multiraft::backup::{
    ChunkStream, Exported, Selection, StateInfo, restored_members,
};
use quorate_multiraft::directory::{Kind, RestoredShard};
use quorate_multiraft::{Host, ROOT};
use quorate_redis_keyspace::SlotState;
use quorate_root::Answer;
use quorate_root::backup::Backup;
use quorate_root::error::Error;

use crate::Node;
use crate::node::Models;

// None of these calls causes a message or a log entry.
calls! {
    /// Takes views of a loop's replicas.
    Export(Selection) -> Vec<Exported>;
    /// Takes a view of the first loop's eventual keys.
    ExportEventual -> Vec<Exported>;
    /// With a revision, the first loop compacts no etcd shard beyond it, and deletes no hint of eventual keys.
    KeepHistory(Option<Revision>) -> ();
    /// Takes views of a loop's replicas of etcd's shards.
    GetSources -> Vec<Source>;
    /// Asks the first loop for root, with etcd's keys from these sources.
    Salvage(Vec<Source>) -> Result<Backup, Error>;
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
        call.on(|Export(selection)| {
            let mut views = self.slots.shards.export(selection, host);
            views.extend(self.coordinators.shards.export(selection, host));
            views.extend(self.partitions.shards.export(selection, host));
            Some(views)
        });
        call.on(|ExportEventual| Some(self.eventual.export().into_iter().collect()));
        call.on(|KeepHistory(revision)| {
            self.eventual.set_in_backup(revision.is_some());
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

/// Fills an empty engine with the first state of a restored shard, as [`restore`] does.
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
        Kind(number) => Err(EngineError::Io {
            action: "restore",
            what: format!("a keyspace of kind {number}"),
            why: "this version does not know it; use the version that saved the backup".into(),
        }),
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
