//! Where replicas keep their data. Each replica has one *volume*.
//!
//! The volumes on the disk *are* the list of the node's replicas. So the list is known before the log is read, and a crash
//! cannot make the two differ. A volume without a state belongs to a replica whose creation a crash has interrupted.

use std::cell::{RefCell, RefMut};
use std::rc::Rc;
use std::task::Poll;

use quorate_core::{GroupId, SortedMap};
use quorate_engine::EngineError;
use quorate_raft as raft;

use crate::Logs;
use crate::directory::Kind;
use crate::erased::Opaque;

/// Puts the first state of a replica into its volume, durably. It may be called on another thread.
pub type Fill<V> = Box<dyn FnOnce(V) -> Result<V, EngineError> + Send>;

/// Creates and removes volumes.
pub trait VolumeFactory<V> {
    /// The volume of a new replica, after `fill` has had it: an empty one, unless there is one already.
    ///
    /// That takes many syncs, so it may go on in the background. The caller then asks again at its next tick, and may get the
    /// outcome of the `fill` that it gave earlier.
    fn create(&mut self, group: GroupId, fill: Fill<V>) -> Poll<Result<V, EngineError>>;

    /// Removes the volume of a replica that has left, and keeps a tombstone.
    fn remove(&mut self, group: GroupId, volume: V);

    /// Whether a group has a tombstone: its next replica has forgotten what an earlier one promised.
    fn has_tombstone(&self, group: GroupId) -> bool;

    /// Deletes what is left of the groups that are gone for good. The [followed](VolumeFactory::followed) version of the
    /// directory lacks them, so no replica of them is created again.
    fn forget(&mut self, _is_dropped: &dyn Fn(GroupId) -> bool) {}

    /// The kind that was noted for a volume. Without one, its replica starts only when the directory names it.
    fn kind(&self, _group: GroupId) -> Option<Kind> {
        None
    }

    /// Notes the kind of a volume. The note may be lost.
    fn note_kind(&mut self, _group: GroupId, _kind: Kind) {}

    /// The newest version of the directory by which replicas were created and removed.
    fn followed(&self) -> u64;

    /// Keeps that version, durably.
    fn follow(&mut self, version: u64) -> Result<(), EngineError>;
}

/// The [`Volumes`](crate::Volumes) of some type.
#[derive(Clone)]
pub(crate) struct AnyVolumes(Rc<RefCell<Inventory>>);

pub(crate) struct Inventory {
    pub(crate) factory: Box<dyn VolumeFactory<Opaque>>,
    /// The volumes from before the start, with their logs, until a model finds that they are its own.
    pub(crate) unclaimed: SortedMap<GroupId, (Opaque, Option<raft::Durable>)>,
}

impl AnyVolumes {
    pub(crate) fn new(
        factory: Box<dyn VolumeFactory<Opaque>>,
        found: &mut dyn Iterator<Item = (GroupId, Opaque)>,
        logs: &mut Logs,
    ) -> Self {
        let with_log = |(group, volume)| (group, (volume, logs.groups.remove(&group)));
        let unclaimed = found.map(with_log).collect();
        AnyVolumes(Rc::new(RefCell::new(Inventory { factory, unclaimed })))
    }

    /// The unclaimed volumes, each with the kind that is noted for it.
    pub(crate) fn unclaimed(&self) -> Vec<(GroupId, Option<Kind>)> {
        let inventory = self.0.borrow();
        inventory.unclaimed.keys().map(|it| (*it, inventory.factory.kind(*it))).collect()
    }

    /// Whether an unclaimed volume has records in the log.
    pub(crate) fn has_log(&self, group: GroupId) -> bool {
        self.0.borrow().unclaimed.get(&group).is_some_and(|(_, log)| log.is_some())
    }

    pub(crate) fn inventory(&self) -> RefMut<'_, Inventory> {
        self.0.borrow_mut()
    }
}

/// The factory of a node that never gets a replica while it runs.
pub struct NoVolumes;

impl<V> VolumeFactory<V> for NoVolumes {
    fn create(&mut self, group: GroupId, _: Fill<V>) -> Poll<Result<V, EngineError>> {
        let why = "this node has no place for new shards".into();
        Poll::Ready(Err(EngineError::Io { action: "create", what: format!("shard {group}"), why }))
    }

    fn remove(&mut self, _: GroupId, _: V) {}

    fn has_tombstone(&self, _: GroupId) -> bool {
        false
    }

    fn followed(&self) -> u64 {
        0
    }

    fn follow(&mut self, _: u64) -> Result<(), EngineError> {
        Ok(())
    }
}
