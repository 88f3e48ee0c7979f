//! What a node starts from: its log and its volumes.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{GroupId, SortedMap};
use quorate_engine::{AnyEngine, EngineError};
use quorate_kv::store::applied_in;
use quorate_multiraft::{GUEST, Logs, NoVolumes, VolumeFactory, Volumes, wire};
use quorate_raft as raft;

/// What a node knows after a crash.
pub struct Durable {
    /// What the log says.
    pub logs: Logs,
    /// What each group's store is kept in, opened.
    pub engines: SortedMap<GroupId, AnyEngine>,
    /// Makes engines for replicas that begin while the node runs.
    pub factory: Box<dyn VolumeFactory<AnyEngine>>,
    /// One [`Stored`] for each other type of volume.
    others: Vec<Box<dyn AnyStored>>,
}

/// The volumes of one type other than engines.
pub struct Stored<V> {
    /// The volumes that are on the disk, opened.
    pub volumes: SortedMap<GroupId, V>,
    /// Makes volumes for replicas that begin while the node runs.
    pub factory: Box<dyn VolumeFactory<V>>,
}

trait AnyStored: Any {
    fn groups(&self) -> Vec<GroupId>;
}

/// What is left of a [`Durable`] once root has started. Each keyspace takes its part.
pub struct Found {
    /// The engines, which all keyspaces share. Each claims those of its kind.
    pub engines: Volumes<AnyEngine>,
    /// The engine of the guest, and its records in the log.
    pub guest: (Option<AnyEngine>, Vec<(u64, Bytes)>),
    /// The last record of the log.
    pub synced: u64,
    rest: Durable,
}

impl Durable {
    /// Nothing but engines, for a log to be folded onto.
    pub fn new(engines: SortedMap<GroupId, AnyEngine>) -> Self {
        Durable { logs: Logs::default(), engines, factory: Box::new(NoVolumes), others: Vec::new() }
    }

    /// Nothing, with empty engines in memory.
    pub fn in_memory(groups: &[GroupId]) -> Self {
        Durable::new(groups.iter().map(|group| (*group, AnyEngine::in_memory())).collect())
    }

    /// With a place for new replicas.
    pub fn with_factory(self, factory: impl VolumeFactory<AnyEngine> + 'static) -> Self {
        Durable { factory: Box::new(factory), ..self }
    }

    /// Sets the volumes of a type, and the place for new ones.
    pub fn put<V: 'static>(
        &mut self,
        factory: impl VolumeFactory<V> + 'static,
        volumes: SortedMap<GroupId, V>,
    ) {
        self.take::<V>();
        self.others.push(Box::new(Stored { volumes, factory: Box::new(factory) }));
    }

    /// The volumes of a type, if any were [put](Durable::put) here.
    pub fn volumes_mut<V: 'static>(&mut self) -> Option<&mut SortedMap<GroupId, V>> {
        let mut all = self.others.iter_mut();
        all.find_map(|it| <dyn Any>::downcast_mut(&mut **it))
            .map(|it: &mut Stored<V>| &mut it.volumes)
    }

    /// Takes the volumes of a type out.
    pub fn take<V: 'static>(&mut self) -> Stored<V> {
        let mut found = self.others.extract_if(.., |it| <dyn Any>::is::<Stored<V>>(&**it));
        match found.next().and_then(|it| (it as Box<dyn Any>).downcast().ok()) {
            Some(stored) => *stored,
            None => Stored { volumes: SortedMap::new(), factory: Box::new(NoVolumes) },
        }
    }

    /// The groups that have a volume.
    pub fn groups(&self) -> Vec<GroupId> {
        self.engines.keys().copied().chain(self.others.iter().flat_map(|it| it.groups())).collect()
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

impl<V: 'static> AnyStored for Stored<V> {
    fn groups(&self) -> Vec<GroupId> {
        self.volumes.keys().copied().collect()
    }
}

impl Found {
    /// Root's engine and log must have been taken out.
    pub fn new(mut durable: Durable, synced: u64) -> Self {
        let guest = (durable.engines.remove(&GUEST), std::mem::take(&mut durable.logs.guest));
        let factory = std::mem::replace(&mut durable.factory, Box::new(NoVolumes));
        let engines =
            Volumes::new(factory, std::mem::take(&mut durable.engines), &mut durable.logs);
        Found { engines, guest, synced, rest: durable }
    }

    /// Takes the volumes of a type other than engines, with their logs.
    pub fn take<V: 'static>(&mut self) -> Volumes<V> {
        let Stored { volumes, factory } = self.rest.take();
        Volumes::new(factory, volumes, &mut self.rest.logs)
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
