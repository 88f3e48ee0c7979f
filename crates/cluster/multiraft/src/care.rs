//! What a process asks of its replicas to look after their disk, whatever their data model is.
//!
//! The process has the clock, the threads and all event loops, so it decides when. A replica answers each [`Task`] immediately.

use quorate_core::GroupId;

use crate::directory::Kind;
use crate::model::{Effort, Reclaim, Size, StateMachine};
use crate::{Model, Replica, Shards};

/// A request to an event loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// List the replicas. The answer is [`Answer::Replicas`].
    List,
    /// Have one replica do something.
    Replica(GroupId, Task),
}

/// What one replica is asked. Each task also has the next tick visit it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// Say whether the state is usable, with [`Answer::Done`].
    Wake,
    /// Say whether the model has removed all that is out of reach, with [`Answer::Done`] or [`Answer::NotYet`].
    Collect,
    /// Free the space of deleted data. The answer is [`Answer::Reclaiming`].
    Reclaim(Effort),
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The replicas of the event loop.
    Replicas(Vec<ReplicaInfo>),
    /// The replica is not here, has no usable state, or must keep its files as they are.
    Unusable,
    /// There is nothing more to do.
    Done,
    /// The task is to be repeated.
    NotYet,
    /// A reclaim has begun.
    Reclaiming(Reclaim),
}

/// One replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaInfo {
    /// Its group.
    pub group: GroupId,
    /// Its data model; none for root.
    pub kind: Option<Kind>,
    /// The space that its state occupies.
    pub size: Size,
    /// Whether its last flush or merge has failed for lack of space.
    pub is_disk_full: bool,
}

impl<S: StateMachine> Replica<S> {
    /// Describes the replica.
    pub fn info(&self, kind: Option<Kind>) -> ReplicaInfo {
        ReplicaInfo {
            group: self.group,
            kind,
            size: self.state.size(),
            is_disk_full: self.is_disk_full(),
        }
    }

    /// Does a task.
    pub fn care(&mut self, task: Task) -> Answer {
        if self.why_unusable().is_some() || self.state.is_retained() {
            return Answer::Unusable;
        }
        match task {
            Task::Collect if self.state.has_garbage() => Answer::NotYet,
            Task::Wake | Task::Collect => Answer::Done,
            Task::Reclaim(effort) => {
                self.state.commit(None);
                Answer::Reclaiming(self.state.reclaim(effort))
            }
        }
    }
}

impl<M: Model> Shards<M> {
    /// Describes the replicas.
    pub fn infos(&self) -> impl Iterator<Item = ReplicaInfo> {
        self.replicas.values().map(|replica| replica.info(Some(M::KIND)))
    }

    /// Has a replica do a task. None if it is not one of these.
    pub fn care(&mut self, group: GroupId, task: Task) -> Option<Answer> {
        let answer = self.get_mut(group)?.care(task);
        self.wake(group);
        Some(answer)
    }
}
