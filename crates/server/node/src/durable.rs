//! What a node starts from: its log and its engines.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{GroupId, Mutants, SortedMap};
use quorate_engine::{AnyEngine, EngineError};
use quorate_kafka_groups::GroupState;
pub use quorate_kafka_log::blobs_in;
pub(crate) use quorate_kafka_log::{EntryRemains, PartitionReplay};
use quorate_kafka_log::{Partition, Volume};
use quorate_kv::store::applied_in;
use quorate_multiraft::directory::Kind;
use quorate_multiraft::model::{Stop, Storage};
use quorate_multiraft::{Logs, Model, NoVolumes, Opened, VolumeFactory, wire};
use quorate_raft as raft;

use crate::salvage::StoredState;

/// What a node knows after a crash.
pub struct Durable {
    /// What the log says.
    pub logs: Logs,
    /// What each group's store is kept in, opened.
    pub engines: SortedMap<GroupId, AnyEngine>,
    /// Makes engines for replicas that begin while the node runs.
    pub factory: Box<dyn VolumeFactory<AnyEngine>>,
    /// What each replica of a Kafka partition is kept in, opened.
    pub partitions: SortedMap<GroupId, Volume>,
    /// Makes those for new replicas.
    pub partition_factory: Box<dyn VolumeFactory<Volume>>,
}

impl Durable {
    /// Nothing but engines, for a log to be folded onto.
    pub fn new(engines: SortedMap<GroupId, AnyEngine>) -> Self {
        Durable {
            logs: Logs::default(),
            engines,
            factory: Box::new(NoVolumes),
            partitions: SortedMap::new(),
            partition_factory: Box::new(NoVolumes),
        }
    }

    /// With a place for new replicas.
    pub fn with_factory(self, factory: impl VolumeFactory<AnyEngine> + 'static) -> Self {
        Durable { factory: Box::new(factory), ..self }
    }

    /// With the partitions that were found, and a place for new ones.
    pub fn with_partitions(
        self,
        factory: impl VolumeFactory<Volume> + 'static,
        partitions: SortedMap<GroupId, Volume>,
    ) -> Self {
        Durable { partitions, partition_factory: Box::new(factory), ..self }
    }

    /// The groups that have a volume.
    pub fn groups(&self) -> Vec<GroupId> {
        self.engines.keys().chain(self.partitions.keys()).copied().collect()
    }

    /// Says that what these groups' members promised is forgotten, as far as their records don't show that they know it
    /// already. Returns whether there is any such member. To be called after the log is folded.
    pub fn lose_memory(&mut self, groups: &[GroupId]) -> bool {
        let mut is_lost = false;
        for group in groups {
            let durable = self.logs.groups.entry(*group).or_default();
            durable.memory_lost |= durable.boot == 0;
            is_lost |= durable.memory_lost;
        }
        is_lost
    }
}

impl Durable {
    /// Nothing, with empty engines in memory.
    pub fn in_memory(groups: &[GroupId]) -> Self {
        Durable::new(groups.iter().map(|group| (*group, AnyEngine::in_memory())).collect())
    }
}

impl Durable {
    /// Opens and closes a group's volume, to find how far its state has come. `kind` is that of its engine, if that is noted.
    /// None if there is no such volume, or its state is damaged.
    pub(crate) fn take_state(
        &mut self,
        group: GroupId,
        kind: Option<Kind>,
    ) -> Result<Option<StoredState>, EngineError> {
        let (marker, partition) = if let Some(volume) = self.partitions.remove(&group) {
            let opened = Partition::open(volume, &Mutants::NONE);
            let replay = PartitionReplay::of(&opened.state);
            (marker_in(opened)?, Some(replay))
        } else if let Some(engine) = self.engines.remove(&group) {
            let marker = match kind {
                _ if group == crate::DEFAULT_GROUP => applied_in(&engine)?,
                Some(Kind::RANGES) => applied_in(&engine)?,
                Some(Kind::COORDINATORS) => marker_in(GroupState::open(engine, &Mutants::NONE))?,
                // Earlier versions had only these beside root, and noted no kind.
                Some(Kind::SLOTS) | None => quorate_redis::store::applied_in(&engine)?,
                Some(_) => return Ok(None),
            };
            (marker, None)
        } else {
            return Ok(None);
        };
        let applied = marker.map_or(Ok(raft::Snapshot::default()), wire::decode_snapshot);
        Ok(applied.ok().map(|applied| StoredState { applied, partition }))
    }
}

fn marker_in(Opened { state, stop }: Opened<impl Storage>) -> Result<Option<Bytes>, EngineError> {
    match stop {
        Some(Stop::Storage(error)) if !error.is_damage() => Err(error),
        _ => Ok(Some(Bytes::copy_from_slice(state.marker())).filter(|it| !it.is_empty())),
    }
}

/// Who took part in a shard when its state was last made durable in this engine; none if there is no such state, or it is
/// damaged.
///
/// # Errors
/// If the engine could not be read, which says nothing of what is in it.
pub fn membership_in(engine: &AnyEngine) -> Result<Option<Arc<raft::Membership>>, EngineError> {
    let applied = applied_in(engine)?.and_then(|applied| wire::decode_snapshot(applied).ok());
    Ok(applied.map(|applied| applied.membership))
}

/// The slots that the durable state of a Redis shard owns; none if the engine has no state.
///
/// # Errors
/// If the engine cannot be read.
pub fn slots_in(engine: AnyEngine) -> Result<Option<RangeInclusive<u16>>, EngineError> {
    let store = quorate_redis::Store::open(engine)?;
    let ends =
        store.slots().first().zip(store.slots().last()).filter(|_| !store.applied().is_empty());
    Ok(ends.map(|(lowest, highest)| lowest.first.number()..=highest.last.number()))
}
