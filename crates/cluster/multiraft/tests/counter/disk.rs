//! The simulated files of a node. They outlive its crashes.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::Poll;

use bytes::Bytes;
use quorate_core::{GroupId, SortedMap, SortedSet};
use quorate_multiraft::directory::Kind;
use quorate_multiraft::model::EngineError;
use quorate_multiraft::{Fill, VolumeFactory};

/// A file that is replaced atomically and durably.
pub(crate) type File = Rc<RefCell<Bytes>>;

/// Whether reads fail for the moment, on all nodes.
#[derive(Clone, Default)]
pub(crate) struct Outage(pub(crate) Rc<Cell<bool>>);

impl Outage {
    pub(crate) fn check(&self) -> Result<(), EngineError> {
        let error = || EngineError::Io {
            action: "read",
            what: "a counter".into(),
            why: "an outage".into(),
        };
        if self.0.get() { Err(error()) } else { Ok(()) }
    }
}

#[derive(Clone, Default)]
pub(crate) struct Disk(pub(crate) Rc<RefCell<Contents>>);

#[derive(Default)]
pub(crate) struct Contents {
    pub(crate) files: SortedMap<GroupId, File>,
    pub(crate) boots: u64,
    tombstones: SortedSet<GroupId>,
    kinds: SortedMap<GroupId, Kind>,
    followed: u64,
}

impl VolumeFactory<File> for Disk {
    fn create(&mut self, group: GroupId, fill: Fill<File>) -> Poll<Result<File, EngineError>> {
        Poll::Ready(fill(self.0.borrow_mut().files.entry(group).or_default().clone()))
    }

    fn remove(&mut self, group: GroupId, _: File) {
        self.0.borrow_mut().files.remove(&group);
        self.0.borrow_mut().tombstones.insert(group);
    }

    fn has_tombstone(&self, group: GroupId) -> bool {
        self.0.borrow().tombstones.contains(&group)
    }

    fn kind(&self, group: GroupId) -> Option<Kind> {
        self.0.borrow().kinds.get(&group).copied()
    }

    fn note_kind(&mut self, group: GroupId, kind: Kind) {
        self.0.borrow_mut().kinds.insert(group, kind);
    }

    fn followed(&self) -> u64 {
        self.0.borrow().followed
    }

    fn follow(&mut self, version: u64) -> Result<(), EngineError> {
        self.0.borrow_mut().followed = version;
        Ok(())
    }
}
