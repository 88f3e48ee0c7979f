//! Volumes with their type.

use std::marker::PhantomData;
use std::task::Poll;

use quorate_core::{GroupId, SortedMap};
use quorate_engine::EngineError;

use crate::directory::Kind;
use crate::erased::Opaque;
use crate::volumes::AnyVolumes;
use crate::{Fill, Logs, VolumeFactory};

/// The volumes of one type. A clone is a handle on the same, for another model that uses this type.
pub struct Volumes<V>(pub(super) AnyVolumes, PhantomData<V>);

impl<V: 'static> Volumes<V> {
    /// Begins with the volumes that were found at the start, and takes their logs.
    pub fn new(
        factory: Box<dyn VolumeFactory<V>>,
        found: SortedMap<GroupId, V>,
        logs: &mut Logs,
    ) -> Self {
        let mut found = found.into_iter().map(|(group, volume)| (group, Opaque::new(volume)));
        Volumes(AnyVolumes::new(Box::new(Factory(factory)), &mut found, logs), PhantomData)
    }

    /// An empty volume for data that no shard has, as [`VolumeFactory::create`] gives it.
    pub fn create(&self, group: GroupId) -> Poll<Result<V, EngineError>> {
        self.0.inventory().factory.create(group, Box::new(Ok)).map_ok(Opaque::take)
    }
}

impl<V> Clone for Volumes<V> {
    fn clone(&self) -> Self {
        Volumes(self.0.clone(), PhantomData)
    }
}

pub(super) fn erase_fill<V: 'static>(fill: Fill<V>) -> Fill<Opaque> {
    Box::new(|volume| fill(volume.take()).map(Opaque::new))
}

struct Factory<V>(Box<dyn VolumeFactory<V>>);

impl<V: 'static> VolumeFactory<Opaque> for Factory<V> {
    fn create(&mut self, group: GroupId, fill: Fill<Opaque>) -> Poll<Result<Opaque, EngineError>> {
        let fill = Box::new(|volume: V| fill(Opaque::new(volume)).map(Opaque::take));
        self.0.create(group, fill).map_ok(Opaque::new)
    }

    fn remove(&mut self, group: GroupId, volume: Opaque) {
        self.0.remove(group, volume.take());
    }

    fn has_tombstone(&self, group: GroupId) -> bool {
        self.0.has_tombstone(group)
    }

    fn forget(&mut self, is_dropped: &dyn Fn(GroupId) -> bool) {
        self.0.forget(is_dropped);
    }

    fn kind(&self, group: GroupId) -> Option<Kind> {
        self.0.kind(group)
    }

    fn note_kind(&mut self, group: GroupId, kind: Kind) {
        self.0.note_kind(group, kind);
    }

    fn followed(&self) -> u64 {
        self.0.followed()
    }

    fn follow(&mut self, version: u64) -> Result<(), EngineError> {
        self.0.follow(version)
    }
}
