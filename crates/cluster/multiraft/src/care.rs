//! What a process asks of its replicas to look after their disk, whatever their data model is.
//!
//! The process has the clock, the threads and all event loops, so it decides when. A replica answers each [`Task`] immediately.

mod parcel;

use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_raft::Index;

use crate::directory::Kind;
use crate::model::{Digest, Effort, EngineError, Reclaim, Scrub, Size};
use crate::{Context, Replica, Shards};
pub use parcel::Parcel;

/// A request to an event loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// List the replicas. The answer is [`Answer::Replicas`].
    List,
    /// List only the replica of one group, if it is here.
    Find(GroupId),
    /// Sum up the replicas. The answer is [`Answer::Usage`]. Replicas at rest add nothing to its cost.
    Usage,
    /// Have all replicas write what they need of the log again, so that none needs a present record.
    RewriteLog,
    /// Release the records that no replica needs, even if that was done before: the log may have begun a new file since.
    ReleaseLog,
    /// Have one replica do something.
    Replica(GroupId, Task),
}

/// What one replica is asked. A task that may change it has the next tick visit it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// Say whether the state is usable, with [`Answer::Done`].
    Wake,
    /// Say whether the model has removed all that is out of reach, with [`Answer::Done`] or [`Answer::NotYet`].
    Collect,
    /// Free the space of deleted data. The answer is [`Answer::Reclaiming`].
    Reclaim(Effort),
    /// Drop the entries up to this one from the log, whoever lacks them. The answer is [`Answer::Done`] or [`Answer::NotYet`].
    DropEntries(Index),
    /// Give the [check](Answer::Scrub) of the file with the highest number below this one, or say [`Answer::Done`].
    Scrub(u64),
    /// Say how far the replica is, with [`Answer::Position`].
    Position,
    /// Give the [digest](Answer::Digest) of the state after an entry. After [`Answer::NotYet`] the task must be repeated, or
    /// ended with [`Task::ForgetDigest`].
    DigestAt(Index),
    /// The digest is no longer wanted.
    ForgetDigest(Index),
    /// Give the state up and fetch another, because a majority of the voters has another digest.
    Replace,
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The replicas of the event loop.
    Replicas(Vec<ReplicaInfo>),
    /// The sum of those replicas.
    Usage(DiskUsage),
    /// The replica is not here, has no usable state, or must keep its files as they are.
    Unusable,
    /// There is nothing more to do.
    Done,
    /// The task is to be repeated.
    NotYet,
    /// A reclaim has begun.
    Reclaiming(Reclaim),
    /// The check of one file, for the process to run.
    Scrub(Parcel<Scrub>),
    /// How far the replica is.
    Position(Position),
    /// The first and the [second](crate::model::StateMachine::second_digest) digest, for the process to compute.
    Digest(Parcel<(Digest, Option<Digest>)>),
    /// The replica has applied later entries.
    Passed,
}

/// Where a replica stands in its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The newest entry whose effect is in its state.
    pub applied: Index,
    /// The newest entry of its log.
    pub last: Index,
    /// Whether it leads.
    pub is_leader: bool,
    /// The voters of its group.
    pub voters: Vec<NodeId>,
}

/// The last time that a replica has found its state damaged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// How often that has happened since the replica started.
    pub count: u64,
    /// What it has found.
    pub error: EngineError,
    /// Whether a snapshot has replaced the state, or the damaged data was deleted.
    pub is_repaired: bool,
    /// What is lost, in words, if the replica is the only copy and serves the rest. Otherwise it is empty.
    pub losses: Vec<String>,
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
    /// Its last damage.
    pub damage: Option<Damage>,
}

/// The sum of some replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// The space that the replicas of each [kind](ReplicaInfo::kind) occupy.
    pub bytes: SortedMap<Option<Kind>, u64>,
    /// The bytes that are yet to be written.
    pub unflushed_bytes: u64,
    /// The kind of each replica whose last flush or merge has failed for lack of space.
    pub refused: Vec<Option<Kind>>,
    /// The last damage of each replica that has had any.
    pub damage: Vec<(GroupId, Damage)>,
}

impl Damage {
    /// Damage that was just found.
    pub fn new(count: u64, error: EngineError) -> Self {
        Damage { count, error, is_repaired: false, losses: Vec::new() }
    }
}

impl DiskUsage {
    /// The space that the replicas of a kind occupy, on the disk and in memory until it is there.
    pub fn bytes_of(&self, kind: Kind) -> u64 {
        self.bytes.get(&Some(kind)).copied().unwrap_or(0)
    }

    /// Adds a replica.
    pub fn add(&mut self, info: ReplicaInfo) {
        *self.bytes.entry(info.kind).or_default() +=
            info.size.disk_bytes + info.size.unflushed_bytes;
        self.unflushed_bytes += info.size.unflushed_bytes;
        self.refused.extend(info.is_disk_full.then_some(info.kind));
        self.damage.extend(info.damage.map(|damage| (info.group, damage)));
    }

    /// Adds the sum of other replicas.
    pub fn merge(&mut self, other: DiskUsage) {
        for (kind, bytes) in other.bytes {
            *self.bytes.entry(kind).or_default() += bytes;
        }
        self.unflushed_bytes += other.unflushed_bytes;
        self.refused.extend(other.refused);
        self.damage.extend(other.damage);
    }
}

impl Replica {
    /// Describes the replica.
    pub fn info(&self, kind: Option<Kind>) -> ReplicaInfo {
        ReplicaInfo {
            group: self.group,
            kind,
            size: self.state.size(),
            is_disk_full: self.is_disk_full(),
            damage: self.damage(),
        }
    }

    /// Does a task.
    pub fn care(&mut self, task: Task, cx: &mut Context<'_>) -> Answer {
        match task {
            Task::ForgetDigest(index) => {
                self.forget_digest(index);
                Answer::Done
            }
            _ if self.why_unusable().is_some() || self.state.is_retained() => Answer::Unusable,
            Task::Collect if self.state.has_garbage() => Answer::NotYet,
            Task::Wake | Task::Collect => Answer::Done,
            Task::Reclaim(effort) => {
                self.state.commit(None);
                Answer::Reclaiming(self.state.reclaim(effort))
            }
            Task::DropEntries(upto) if self.drop_entries(upto, cx) => Answer::Done,
            Task::DropEntries(_) => Answer::NotYet,
            Task::Scrub(below) => {
                self.state.scrub(below).map_or(Answer::Done, |it| Answer::Scrub(Parcel::new(it)))
            }
            Task::Position => Answer::Position(Position {
                applied: self.applied(),
                last: self.raft.log().last_index(),
                is_leader: self.raft.is_leader(),
                voters: self.raft.membership().voters().iter().copied().collect(),
            }),
            Task::DigestAt(index) => self.digest_at(index),
            Task::Replace => {
                let why = "its data differs from that of the majority".into();
                let error = EngineError::Corrupt { what: "the replica".into(), why };
                self.state.distrust(&error);
                self.give_up_state(error, cx);
                Answer::Done
            }
        }
    }
}

impl Shards {
    /// Describes the replicas, or only the replica of one group.
    pub fn infos(&self, only: Option<GroupId>) -> impl Iterator<Item = ReplicaInfo> {
        let groups = only.unwrap_or(GroupId(0))..=only.unwrap_or(GroupId(u32::MAX));
        self.replicas.range(groups).map(|(_, replica)| replica.info(Some(self.kind)))
    }

    /// Has a replica do a task. None if it is not one of these.
    pub fn care(&mut self, group: GroupId, task: Task, cx: &mut Context<'_>) -> Option<Answer> {
        if let Task::Scrub(_) | Task::Position | Task::DigestAt(_) | Task::ForgetDigest(_) = task {
            return Some(self.find_mut(group)?.care(task, cx));
        }
        let answer = self.with(group, cx, |replica, cx| replica.care(task, cx))?;
        self.wake(group);
        self.note_news();
        Some(answer)
    }
}
