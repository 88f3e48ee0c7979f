//! Replays restore points into memory with the code of a restore, and checks them as backups are checked.

use std::cell::Cell;

use bytes::Bytes;
use quorate_archive::{Archive, PointReader, PointSource, ReplayWaits, RestorePoint};
use quorate_backup::text;
use quorate_core::{NodeId, SortedMap};
use quorate_engine::{AnyEngine, EngineError};
use quorate_keyspaces::KEYSPACES;
use quorate_keyspaces::exports::{Volume, replay_guest, replay_partition, restore_partition};
use quorate_keyspaces::point::ClusterAtPoint;
use quorate_kv::request::{KeyRange, Query, RangeRequest, Response, Revision};
use quorate_node::directory::RestoredShard;
use quorate_raft::Membership;

use super::points::is_lacking;
use super::store::immediately;
use crate::backups::{AcknowledgedWrites, kafka, redis, restore};

/// A replay costs as much as the whole history, so the points in between are skipped.
const REPLAY_EVERY_MS: u64 = 1_000;
const PAUSES_MAX: u32 = 100_000;

#[derive(Default)]
pub(super) struct ReplayJudge {
    /// The writes that were acknowledged by each of some times, in milliseconds.
    pub(super) acknowledged: Vec<(u64, AcknowledgedWrites)>,
    /// The acknowledged puts of etcd keys that are never deleted.
    pub(super) puts: Vec<(Bytes, Revision)>,
    pub(super) count: u64,
    /// How many replayed states gave their recorded hashes.
    pub(super) hashes: u64,
    /// The start of the newest replayed point that has all shards, and transactions of both keyspaces.
    pub(super) whole_ms: u64,
    due_ms: u64,
}

impl ReplayJudge {
    pub(super) fn check(&mut self, archive: &Archive, point: &RestorePoint) -> Result<(), String> {
        if point.head.start_ms < self.due_ms {
            return Ok(());
        }
        (self.due_ms, self.count) = (point.head.start_ms + REPLAY_EVERY_MS, self.count + 1);
        immediately(archive.check_sizes(point)).map_err(text)?;
        let pauses = Cell::new(0);
        let waits = ReplayWaits {
            block_on: &|request| immediately(request),
            pause: &|| {
                assert!(
                    pauses.replace(pauses.get() + 1) < PAUSES_MAX,
                    "a replay waits for a flush without end"
                )
            },
            on_read: &|_| {},
        };
        let source = PointSource::new(
            point,
            PointReader::new(archive, &point.head, &[]).map_err(text)?,
            waits,
        )
        .with_probes();
        let cluster = ClusterAtPoint::replay(&source, AnyEngine::in_memory()).map_err(text)?;
        for group in cluster.directory.placed().map(|it| it.group().0) {
            if !point.chains.contains_key(&(group, 0)) && !is_lacking(point, group) {
                return Err(format!("shard {group} is missing without a warning"));
            }
        }
        for id in point.chains.keys().filter(|it| it.1 != 0) {
            replay_guest(&mut AnyEngine::in_memory(), source.history(*id).map_err(text)?)
                .map_err(text)?;
        }
        self.check_puts(&cluster)?;
        self.check_transactions(&cluster)?;
        for (name, result) in source.compare(&cluster.directory).map_err(text)? {
            self.hashes += result.agreed;
            if let Some(chain) = result.differing.first() {
                return Err(format!("chain {chain:?} of {name} does not give its recorded hash"));
            }
        }
        Ok(())
    }

    /// The keys have all puts up to root's revision, also those that their shards have only staged, and no later one.
    fn check_puts(&self, cluster: &ClusterAtPoint<'_>) -> Result<(), String> {
        let ranges = cluster
            .directory
            .ranges()
            .iter()
            .map(|it| cluster.replay_range(AnyEngine::in_memory(), it));
        let ranges = ranges.collect::<Result<Vec<_>, _>>().map_err(text)?;
        let (mut written_at, revision) =
            (SortedMap::<Bytes, Revision>::new(), cluster.root.revision());
        for store in ranges.iter().chain(ranges.is_empty().then_some(&cluster.root)) {
            if let Response::Range(range) =
                store.query(&Query::Range(RangeRequest::of(KeyRange::all()))).map_err(text)?
            {
                for pair in range.kvs {
                    let newest = written_at.entry(pair.key).or_insert(pair.mod_revision);
                    *newest = pair.mod_revision.max(*newest);
                }
            }
        }
        for (key, put) in self.puts.iter().filter(|it| it.1 <= revision) {
            let found = written_at.get(key);
            if found.is_none_or(|it| !(*put..=revision).contains(it)) {
                return Err(format!(
                    "root has {revision:?}, and {key:?} has {found:?} after a put at {put:?}"
                ));
            }
        }
        Ok(())
    }

    fn check_transactions(&mut self, cluster: &ClusterAtPoint<'_>) -> Result<(), String> {
        let head = &cluster.source.point.head;
        let before = self
            .acknowledged
            .iter()
            .rfind(|it| it.0 < head.start_ms)
            .map(|it| it.1.clone())
            .unwrap_or_default();
        let (directory, shards) = cluster.restored(&Membership::of_voters([NodeId(1)]), true);
        let fill =
            |mut engine: AnyEngine, shard: &RestoredShard| -> Result<AnyEngine, EngineError> {
                if let Some(history) = cluster.history_of(shard) {
                    engine = KEYSPACES.replay_shard(engine, shard, history)?;
                }
                KEYSPACES.restore_shard(engine, shard, None, 0)
            };
        redis::check(restore(&shards, &fill)?, before.increments)?;
        let partitions =
            kafka::restore_partitions(&directory, &shards, &|mut volume: Volume, shard| {
                if let Some(history) = cluster.history_of(shard) {
                    volume = replay_partition(volume, &shard.entry, history)?;
                }
                restore_partition(volume, shard, None)
            })?;
        if head.lacking.iter().any(|it| it.member == 0) {
            return Ok(());
        }
        if before.increments > 0 && !before.producers.is_empty() {
            self.whole_ms = head.start_ms;
        }
        kafka::check(&restore(&shards, &fill)?, &partitions, &before.producers)
    }
}
