//! Where a node's replicas come from and go to: the engines, of which there is one for each replica.
//!
//! An engine that is there *is* the entry in the list of the node's replicas. So the list is known before the log is read, and a
//! crash can't part the two. An engine without a state is that of a replica whose birth a crash has cut short.

use std::task::Poll;

use quorate_core::GroupId;
use quorate_engine::{Engine, EngineError};

/// Puts the first state of a replica into its engine, durably. It may be called on another thread.
pub type Fill<E> = Box<dyn FnOnce(E) -> Result<E, EngineError> + Send>;

/// Makes engines for new replicas.
pub trait Trees<E: Engine> {
    /// The engine of a new replica, after `fill` has had it: an empty one, unless there is one already.
    ///
    /// That takes many syncs, so it may go on in the background. The caller then asks again at its next look, and may get the
    /// outcome of the `fill` that it gave earlier.
    ///
    /// # Errors
    /// If the disk has no room, or fails.
    fn create(&mut self, group: GroupId, fill: Fill<E>) -> Poll<Result<E, EngineError>>;

    /// Removes the engine of a replica that has left, and keeps a mark.
    fn remove(&mut self, group: GroupId, engine: E);

    /// Whether there is such a mark: a new replica of that group may have forgotten what an earlier one has promised.
    fn has_mark(&self, group: GroupId) -> bool;

    /// The newest version of the directory that replicas have come and gone by.
    fn followed(&self) -> u64;

    /// Keeps that version, durably.
    ///
    /// # Errors
    /// If the disk has no room, or fails.
    fn follow(&mut self, version: u64) -> Result<(), EngineError>;
}

/// For a node that never gets a replica while it runs.
pub(crate) struct NoTrees;

impl<E: Engine> Trees<E> for NoTrees {
    fn create(&mut self, group: GroupId, _: Fill<E>) -> Poll<Result<E, EngineError>> {
        let why = "this node has no place for new shards".into();
        Poll::Ready(Err(EngineError::Io { action: "create", what: format!("shard {group}"), why }))
    }

    fn remove(&mut self, _: GroupId, _: E) {}

    fn has_mark(&self, _: GroupId) -> bool {
        false
    }

    fn followed(&self) -> u64 {
        0
    }

    fn follow(&mut self, _: u64) -> Result<(), EngineError> {
        Ok(())
    }
}
