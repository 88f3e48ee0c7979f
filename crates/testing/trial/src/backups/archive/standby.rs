//! Follows the archive as a member of a standby does. Its states must equal those of a restore of the same point.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;

use quorate_archive::{
    ArchiveTail, ChainId, NextPoint, ObjectStore, PointReader, PointSource, ReplayWaits,
    StandbyRecord, StandbyStep,
};
use quorate_backup::text;
use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_engine::{AnyEngine, EngineError};
use quorate_kafka_log::Folders;
use quorate_keyspaces::KEYSPACES;
use quorate_keyspaces::exports::{Volume, replay_partition};
use quorate_keyspaces::point::ClusterAtPoint;
use quorate_kv::request::{KeyRange, Query, RangeRequest};
use quorate_kv::store::Store;
use quorate_multiraft::ROOT;
use quorate_multiraft::replay::DigestProbe;
use quorate_node::directory::Kind;
use quorate_raft::Membership;
use quorate_storage::MemoryVfs;

use super::store::immediately;

const STANDBY_ID: u64 = 1;
/// A comparison costs as much as the whole history, so it is made only at some of the points.
const COMPARE_EVERY_MS: u64 = 3_000;

#[derive(Default)]
pub(super) struct StandbyJudge {
    follower: Option<(ArchiveTail, StandbyRecord)>,
    states: States,
    /// How often a state has gone on from an earlier point.
    pub(super) continued: u64,
    due_ms: u64,
}

#[derive(Default)]
struct States {
    engines: SortedMap<ChainId, AnyEngine>,
    /// A volume can be written only while its folders exist.
    partitions: SortedMap<ChainId, (Volume, Folders)>,
}

impl StandbyJudge {
    /// To be called when the store has a new point that has ended at `now_ms`, and that names no lost object.
    pub(super) fn check(&mut self, store: Arc<dyn ObjectStore>, now_ms: u64) -> Result<(), String> {
        let (tail, record) = match &mut self.follower {
            Some(follower) => follower,
            none => {
                let tail = ArchiveTail::new(store.clone(), 0);
                let record = immediately(tail.first_record(STANDBY_ID)).map_err(text)?;
                none.insert((tail, record.ok_or("no standby was promoted")?))
            }
        };
        let step = immediately(tail.step(record, now_ms)).map_err(text)?;
        let StandbyStep::Apply(timeline, number) = step else { return Ok(()) };
        let NextPoint { record: next, continued, .. } =
            immediately(tail.read(record, (timeline, number))).map_err(text)?;
        *record = StandbyRecord::from_bytes("the record", &next.to_bytes()).map_err(text)?;
        self.states.engines.retain(|id, _| continued.contains(id));
        self.states.partitions.retain(|id, _| continued.contains(id));
        self.continued += continued.len() as u64;

        let Some(point) = &record.point else { return Ok(()) };
        let reader =
            PointReader::new(&record.archive_in(&store), &point.head, &[]).map_err(text)?;
        let waits =
            ReplayWaits { block_on: &|it| immediately(it), pause: &|| {}, on_read: &|_| {} };
        let source = PointSource::new(point, reader, waits);
        let is_compared = now_ms >= self.due_ms;
        let followed = self.states.apply(&source, is_compared).map_err(text)?;
        if !is_compared {
            return Ok(());
        }
        self.due_ms = now_ms + COMPARE_EVERY_MS;
        let restored = States::default().apply(&source, true).map_err(text)?;
        match followed.iter().zip(&restored).find(|(one, other)| one != other) {
            Some(((group, _), _)) => {
                Err(format!("a standby has another state of group {group} than a restore"))
            }
            None => Ok(()),
        }
    }
}

impl States {
    /// Brings all states to a point. If it is to describe them, it returns a text for each group.
    fn apply(
        &mut self,
        source: &PointSource<'_>,
        describes: bool,
    ) -> Result<Vec<(u32, String)>, EngineError> {
        let cluster = ClusterAtPoint::replay(source, self.engine(ROOT))?;
        let mut texts = Vec::from_iter(describes.then(|| (ROOT.0, contents(&cluster.root))));
        for range in cluster.directory.ranges() {
            let store = cluster.follow_range(self.engine(range.group()), range)?;
            texts.extend(describes.then(|| (range.group().0, contents(&store))));
            self.engines.insert((range.group().0, 0), store.into_engine());
        }
        for shard in cluster.restored(&Membership::of_voters([NodeId(1)]), true).1 {
            let Some(group) = shard.state.map(|it| GroupId(cluster.states[it].group)) else {
                continue;
            };
            let id = (group.0, 0);
            let index = source.history(id)?.last_index;
            let probe = DigestProbe { index, found: Cell::new(None) };
            let mut history = source.history(id)?;
            history.probe = describes.then_some(&probe);
            if shard.kind == Kind::TOPIC {
                let (volume, folders) =
                    self.partitions.remove(&id).map_or_else(|| new_volume(group), Ok)?;
                self.partitions
                    .insert(id, (replay_partition(volume, &shard.entry, history)?, folders));
            } else {
                let engine = KEYSPACES.replay_shard(self.engine(group), &shard, history)?;
                self.engines.insert(id, engine);
            }
            texts.extend(probe.found.get().map(|it| (group.0, it.to_string())));
        }
        self.engines.insert((ROOT.0, 0), cluster.root.into_engine());
        Ok(texts)
    }

    fn engine(&mut self, group: GroupId) -> AnyEngine {
        self.engines.remove(&(group.0, 0)).unwrap_or_else(AnyEngine::in_memory)
    }
}

fn new_volume(group: GroupId) -> Result<(Volume, Folders), EngineError> {
    let (mut folders, _) = Folders::open(MemoryVfs::new(), Path::new("partitions"), |work| work())?;
    Ok((folders.create_now(group)?, folders))
}

fn contents(store: &Store) -> String {
    let keys = store.query(&Query::Range(RangeRequest::of(KeyRange::all())));
    format!("{keys:?} {:?} {}", store.directory(), store.leases())
}
