//! Several event loops in one process, so that a node uses several cores.
//!
//! The slots of the hash keyspace are divided among the loops in equal ranges ([`EventLoop::of`]), in the same way on all nodes.
//! A shard is in the loop of its slots, and so are the shards that are split off it. Each loop is a [`Node`](crate::Node) of its
//! own, with its own log, engines and connections. It exchanges messages only with the same loop of other nodes.
//!
//! The first loop also has root. The others have no replica of it, and are told what they need to know. The process repeats
//! three requests for that:
//!
//! 1. [`LoopRequest::Root`] asks the first loop for the [`RootState`].
//! 2. [`LoopRequest::Follow`] gives it to another loop, which answers with the directory that its splits and moves have led to.
//! 3. [`LoopRequest::Propose`] has the first loop propose that directory.
//!
//! Partitions and the shards of etcd's keyspace take turns in the loops beside the first. The latter need root's commits without
//! delay, so the process also carries [parcels](LoopRequest::AwaitParcel) between the first loop and each other one.
//!
//! A loop starts its replicas at the first `Follow`. To a loop, an old state looks like a replica of root that lags, which is
//! safe. The state must be of the present run of the process, because requests to other nodes are named by that run.

pub use quorate_multiraft::{EVENT_LOOPS_MAX, EventLoop, RootState};
use quorate_redis::{Reply, Slot};

use crate::clock::Reading;
use crate::directory::Directory;
use crate::exports::BackupRequest;
#[cfg(doc)]
use crate::service::NodeResponse;

/// What the process asks of its event loops. No client can send these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoopRequest {
    /// To the first loop: give the state of root. The answer is [`NodeResponse::Root`].
    Root,
    /// To another loop: this is the state of root. The answer is [`NodeResponse::DueDirectory`].
    Follow(RootState),
    /// To every loop, one at a time for each receiver: wait until the loop has mail about etcd's shards. The first loop has mail
    /// for the others, and they for the first. The answer is [`NodeResponse::Parcel`].
    AwaitParcel {
        /// The receiver.
        to: EventLoop,
    },
    /// To that receiver. The answer is an empty [`NodeResponse::Parcel`].
    Parcel(crate::ranges::Parcel),
    /// A step of a backup.
    Backup(BackupRequest),
    /// To the first loop: propose this directory. It counts only if it was made from the newest one.
    Propose(Directory),
    /// To every loop, several times a second: the process's clocks. The answer is [`NodeResponse::Clock`].
    Clock(Reading),
    /// To every loop, several times a second: which Redis transactions need recovery? The answer is [`NodeResponse::Orphans`].
    Orphans,
    /// To every loop, until the node is [ready](crate::readiness). The answer is [`NodeResponse::Votes`].
    Votes {
        /// The version that the first loop has answered with; 0 for the first loop.
        directory_version: u64,
    },
    /// To every loop, about once a second: the state of its replicas. The answer is [`NodeResponse::Replicas`].
    Replicas,
    /// To every loop, repeatedly: the process is about to [stop](crate::drain). The answer is [`NodeResponse::Draining`].
    Drain,
    /// To any loop: look after the disk of its replicas. The answer is [`NodeResponse::Care`], or a [`NodeResponse::Slot`] if a
    /// Redis shard has taken a step towards [`Collect`](crate::care::Task::Collect).
    Care(crate::care::Request),
    /// To every loop, one at a time: wait until the loop has questions about the Redis memory limit. The answer is
    /// [`NodeResponse::Census`].
    Census,
    /// To that loop, once for each question. The answer is an empty [`NodeResponse::Census`].
    Report {
        /// The slot that was asked.
        slot: Slot,
        /// Its shard's reply; none if the request has failed.
        reply: Option<Reply>,
    },
}
