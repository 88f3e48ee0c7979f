//! Sequencer: one revision orders the writes of many shards in real time, and reads and watches see all of them in that order.
//!
//! Source: this project's own design. The counter is the timestamp oracle of Peng and Dabek, "Large-scale incremental processing
//! using distributed transactions and notifications", 2010, section 2.3. The proof of leadership is that of Ongaro, "Consensus:
//! bridging theory and practice", 2014, section 6.4.
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered. A deposed leader may not know that it is.
//! Safety: revisions are unique, and order writes in real time. A read at a revision sees exactly the writes up to it. A watch
//! delivers each write once and in order, and none at or below the progress that it has reported.
//! The leader of the group *root* hands out revisions ([`Sequencer`]). The leader of a shard asks for them after its writes have
//! arrived ([`ShardLeader`]). A shard is *settled* to a revision when it has applied every write up to it that it will ever have.
//! Reads and watches wait for that.
//! Liveness: every write and read is answered, and a watch comes to every write, also past idle shards and gaps in the revisions.
//! Needs: a majority of root and of each shard, and leaders that stay long enough.
//! Departures: a group does not run Raft. Each term belongs to one node, and term 0 needs no election. A leader takes over the
//! newest log of a majority, and sends its whole log with each change; the first copy of a term is the opening entry. Only
//! leaders apply entries, in the step that commits them. Any node may lead, also one that has no vote, so that one voter can
//! stand for a majority in explorations. A node campaigns when a group does not answer it. A write is only a name. Nodes repeat
//! it until it is answered, and a shard's log takes each name once. Each shard asks the sequencer by itself, while a server would
//! add up the requests of its shards. Reads and watches cover all shards, and share their node's copy of the writes. A node has
//! one watch, which starts at the first write, is answered once for each request, and begins again when the node restarts.
//! Omitted: transactions over several shards, splits, compaction, changes of members, leases in place of confirmations, and
//! reserving ahead of need.
//! Cost: a write at its shard's leader takes 6 message delays and 10 messages with three voters in each group. 4 delays and 6
//! messages are for the revision, and are shared by the writes that wait together. They need no disk, unless the reserve is used
//! up.
//! Boundary: without a majority of root no shard can write, even if all its own voters are well (the trace `root_stops_all`).
//! Read next: `ShardLeader::settle` in `shard.rs`, then the trace `a_watch_passes_an_idle_shard`.

mod counter;
mod group;
mod leading;
mod node;
mod reader;
mod rounds;
mod shard;

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId};

pub use counter::{Sequencer, SequencerAction};
pub use group::{Entry, Replicate, Voter};
pub use node::{Disk, Node, Record};
pub use rounds::Round;
pub use shard::{ShardAction, ShardLeader, Ticket};

/// A place in the order of all writes. Not every revision has a write.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub u64);

impl Revision {
    /// That of an empty store, as in etcd.
    pub const EMPTY: Revision = Revision(1);

    fn plus(self, count: u64) -> Revision {
        Revision(self.0.saturating_add(count))
    }
}

/// A period in which a group has at most one leader.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

/// A replicated group: root, or a shard. Shards count from 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Group(pub usize);

impl Group {
    /// The group whose leader is the sequencer.
    pub const ROOT: Group = Group(0);
}

/// A write, by a name that its client gives to no other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Write(pub u32);

/// A write with its revision.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Event(pub Revision, pub Write);

/// Where a group runs.
#[derive(Clone, Debug)]
pub struct Placement {
    /// The nodes that keep its log.
    pub voters: Vec<NodeId>,
    /// The position among all nodes of the leader of term 0. Each further term belongs to the next node.
    pub first_leader: usize,
    /// How long a node waits for the group before it campaigns.
    pub election_timeout: Range<Duration>,
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// All nodes, this one included.
    pub nodes: Vec<NodeId>,
    /// Root, and then at least one shard.
    pub groups: Vec<Placement>,
    /// How many revisions the sequencer reserves at a time, at least.
    pub reserve: u64,
    /// After how long a node repeats what was not answered.
    pub reply_timeout: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

impl Config {
    /// The only node that may lead a group in a term.
    fn owner(&self, group: Group, term: Term) -> NodeId {
        self.nodes[(self.groups[group.0].first_leader + term.0 as usize) % self.nodes.len()]
    }
}

/// What a request to the sequencer is for. The answer repeats it, so that a late answer is not taken for that of a newer request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// A batch of writes at a shard.
    Batch(Group, Ticket),
    /// A client's read or watch, with the incarnation of its node.
    Client(u64, RequestId),
}

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// Between the leader of a group and its voters.
    Group(Group, Term, Replicate),
    /// To the sequencer: give me so many revisions. With 0: what is the current revision?
    Ask(Purpose, u64),
    /// From the sequencer: the last of those revisions, or the current one.
    Grant(Purpose, Revision),
    /// To a shard's leader: carry this out, unless the shard has done so.
    Put(Group, Write),
    /// From a shard's leader: the write is committed.
    Written(Group, Event),
    /// To a shard's leader: send your writes after the first revision, when you are settled to the second. That one must come
    /// from the sequencer.
    Settle(Group, Revision, Revision),
    /// To a shard's leader: tell me when you are settled beyond this revision, but do nothing for it.
    Follow(Group, Revision),
    /// From a shard's leader: these are all writes after the first revision up to the second. That stays true, so it may arrive
    /// late.
    Settled(Group, Revision, Revision, Vec<Event>),
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Something was not answered.
    Retry,
    /// A group has been silent for too long.
    Elect(Group),
}

/// What a client asks of any node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Write at a shard.
    Write(Group, Write),
    /// Read all shards at the current revision.
    Read,
    /// Read all shards at a revision of the client's choice.
    ReadAt(Revision),
    /// Wait for the next answer of this node's watch.
    Watch,
}

/// What a client is answered.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// The write is committed.
    Written(Event),
    /// All writes up to a revision.
    Read(Revision, Vec<Event>),
    /// The first answer of a watch: its events from the beginning, and its progress.
    Created(Vec<Event>, Revision),
    /// A further answer of a watch: its next events, and its progress.
    Watched(Vec<Event>, Revision),
    /// The revision of a read has not been handed out yet.
    FutureRevision,
    /// The write names no shard, and has not happened.
    NoSuchShard,
}

impl fmt::Debug for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "r{}", self.0)
    }
}

impl fmt::Debug for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "term {}", self.0)
    }
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Group::ROOT { f.write_str("root") } else { write!(f, "s{}", self.0) }
    }
}

impl fmt::Debug for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "w{}", self.0)
    }
}

impl fmt::Debug for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {:?}", self.1, self.0)
    }
}
