//! A keyspace in one running event loop.

use std::any::Any;
use std::task::Poll;

use quorate_core::{GroupId, NodeId, RequestId, UnixMillis};
use quorate_duties::table::Step;
use quorate_kv::request::Revision;
use quorate_multiraft::archive::ArchivedGroups;
use quorate_multiraft::backup::{Exported, Selection};
use quorate_multiraft::care::{self, ReplicaInfo, Task};
use quorate_multiraft::directory::Directory;
use quorate_multiraft::evidence::Evidence;
use quorate_multiraft::health::ReplicaReport;
use quorate_multiraft::{Context, Host, Notice, Shards, Timer};
use quorate_root::{Answer, Root, Status};

use crate::Durable;

/// Times that replicas have stored.
pub type Times<'a> = Box<dyn Iterator<Item = UnixMillis> + 'a>;

/// A keyspace in one event loop.
///
/// The node gives the keyspace's [`Shards`] their messages and timers itself, and asks them for health, sizes, snapshots and
/// backups. So most keyspaces implement only the first four methods.
pub trait KeyspaceHost: Any {
    /// The replicas; none if the keyspace replicates without Raft.
    fn shards(&self) -> Option<&Shards>;

    /// The same, to be changed.
    fn shards_mut(&mut self) -> Option<&mut Shards>;

    /// Handles the events of the shards, and gives the replies that are due. The node calls this at the end of each step, unless
    /// that step has only passed a request to root.
    fn advance(&mut self, step: &mut Step<'_>);

    /// Gives the volumes back, after the node has stopped.
    fn close(self: Box<Self>, volumes: &mut Durable);

    // Inputs

    /// Any timer of the node has fired. The shards have had it already.
    fn fire(&mut self, _: Timer, _: &mut Step<'_>) {}

    /// A peer has sent a notice, which arrived at a steady time.
    fn hear(&mut self, _from: NodeId, _: &Notice, _arrived_at: UnixMillis, _: &mut Context<'_>) {}

    /// The connection with a peer has broken.
    fn lose(&mut self, _peer: NodeId, _: &mut Context<'_>) {}

    /// Offers a message from the keyspace in another event loop. The message is returned if it is for another keyspace.
    fn adopt(&mut self, message: Box<dyn Any + Send>) -> Option<Box<dyn Any + Send>> {
        Some(message)
    }

    /// The keyspace's next change of the directory. The node asks at each tick until root has the change.
    fn next_directory(&self, _: Option<&Root>, host: &Host) -> Option<Directory> {
        self.shards()?.due_directory(host)
    }

    // Time

    /// Cluster time may have moved. The node says so before each message, and before it advances the keyspaces.
    fn follow_time(&mut self, _: &Host) {}

    /// The process has read its clocks, and `steady` is its steady time.
    fn on_clock_reading(&mut self, _steady: UnixMillis, _: &mut Context<'_>) {}

    /// The node has compared its clock with those of its peers.
    fn on_clock_adjusted(&mut self, _was_agreed: bool, _: &mut Context<'_>) {}

    /// The times that the replicas' own clocks have reached. They weigh against a wrong system clock.
    fn shard_times(&self) -> Times<'_> {
        Box::new(std::iter::empty())
    }

    /// The latest of the [`KeyspaceHost::shard_times`], if that may be ahead of cluster time.
    fn latest_shard_time(&mut self) -> Option<UnixMillis> {
        self.shard_times().max()
    }

    /// The times of the replicas' last writes. They count only until the node has agreed with its peers.
    fn write_times(&self) -> Times<'_> {
        Box::new(std::iter::empty())
    }

    // Maintenance and backups

    /// Executes a task on a replica; none if the replica is not here. The answer to a pending task is given later, as the reply
    /// to [`Care`](quorate_duties::event_loops::Care).
    fn tend(
        &mut self,
        group: GroupId,
        task: Task,
        step: &mut Step<'_>,
    ) -> Option<Poll<care::Answer>> {
        self.shards_mut()?.care(group, task, &mut step.cx).map(Poll::Ready)
    }

    /// Views of some replicas, for a backup.
    fn export_shards(&mut self, selection: Selection, host: &Host) -> Vec<Exported> {
        self.shards_mut().map(|it| it.export(selection, host)).unwrap_or_default()
    }

    /// A backup has begun at this revision of root, or has ended.
    fn hold_for_backup(&mut self, _revision: Option<Revision>) {}

    /// What a replica knows of transactions across shards, for a salvage or a recovery.
    fn examine(&self, _: GroupId, _with_tail: bool, _: &Step<'_>) -> Option<Evidence> {
        None
    }

    /// The keyspace's data, for the archive.
    fn archived(&mut self) -> Option<&mut dyn ArchivedGroups> {
        Some(self.shards_mut()?)
    }

    /// Why the node must stop.
    fn why_halted(&self) -> Option<String> {
        self.shards()?.why_halted()
    }

    // For the keyspace that has root's keys in its shards

    /// Offers an answer of root. The answer is returned if it is for a client.
    fn take_answer(&mut self, _: RequestId, answer: Answer, _: &mut Step<'_>) -> Option<Answer> {
        Some(answer)
    }

    /// Takes a step that may give root more to do, and returns whether there was one. Root and this method take turns until
    /// neither has work, before any keyspace [advances](KeyspaceHost::advance).
    fn advance_with_root(&mut self, _: &mut Step<'_>) -> bool {
        false
    }

    /// Adds the keys in the shards to root's status.
    fn add_to_status(&self, status: Status, _: &Directory) -> Status {
        status
    }

    // For the guest, which replicates without Raft

    /// The node's log is durable up to a record.
    fn on_synced(&mut self, _upto: u64, _: &mut Context<'_>) {}

    /// The node has got its first layout of event loops.
    fn on_layout(&mut self, _: &Host) {}

    /// Whether a starting node has yet to be sent its data. Root must have caught up.
    fn lacks_unsharded(&mut self, _: &Host) -> bool {
        false
    }

    /// The size and the damage of the data that is in no shard.
    fn unsharded_info(&self) -> Option<ReplicaInfo> {
        None
    }

    /// The health of that data.
    fn unsharded_report(&self, _: &Host) -> Option<ReplicaReport> {
        None
    }

    /// A view of that data, for a backup.
    fn export_unsharded(&self) -> Option<Exported> {
        None
    }
}
