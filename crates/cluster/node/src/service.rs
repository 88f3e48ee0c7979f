//! The requests that a node takes, and its answers. Every API is a translation to and from these.

use quorate_core::{GroupId, NodeId};
use quorate_kv::auth::Principal;
use quorate_kv::request::{
    Command, DeleteRangeRequest, Level, Query, Response, Revision, TxnRequest,
};
use quorate_kv::store::Findings;
use quorate_kv::watch::{History, Known};
use quorate_raft::Raft;
use quorate_redis::command::UnixMillis;
use quorate_redis::{Slot, SlotRange};

use crate::backup::Backup;
use crate::clock::ClockStatus;
use crate::directory::{Directory, Placement, PlacementChange};
use crate::drain::Remaining;
use crate::error::Error;
use crate::event_loops::{LoopRequest, RootState};
use crate::long_read::{LongAnswer, LongDigest, LongRead, LongWork};
use crate::members::MemberInfo;
use crate::ranges::{RangesReply, RangesRequest};
use crate::readiness::Votes;
use crate::stats::Stats;

/// A request to one node. Any node takes any request: if only the leader can carry it out, the node passes it on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRequest {
    /// The shard that it is about.
    pub shard: GroupId,
    /// The user that sends it. While authentication is enabled, commands and queries without a user are refused. All other
    /// requests are taken from anyone: the API checks the permission for them.
    pub user: Option<Principal>,
    /// What the node is asked to do.
    pub body: RequestBody,
}

impl NodeRequest {
    /// A request without a user.
    pub fn new(shard: GroupId, body: RequestBody) -> Self {
        NodeRequest { shard, user: None, body }
    }
}

/// What a node can be asked to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestBody {
    /// Carry out a command. The answer comes once the effect is durable on a quorum and visible on this node.
    Command(Command),
    /// Go on with a transaction that was answered with [`NodeResponse::LongConditions`]. The answer is that again, or one for
    /// [`answer_of_guarded`](quorate_kv::store::answer_of_guarded).
    Judged(TxnRequest, Findings),
    /// Answer a query.
    Query {
        /// What to read.
        query: Query,
        /// Answer from this replica as it stands, instead of linearizably.
        serializable: bool,
    },
    /// Report the state of this node's replica. The answer comes immediately, without asking other nodes.
    Status,
    /// Hand leadership of the shard to another member.
    TransferLeadership {
        /// The next leader.
        to: NodeId,
    },
    /// Give a view of the store as this replica has it now.
    Backup,
    /// Give a hash of all that can be read of the store.
    Digest {
        /// The newest revision to look at; that of the store, if none is given.
        upto: Option<Revision>,
    },
    /// Give the changes in the store, as this replica has it.
    History {
        /// Wait until there is more than this; if none is given, answer immediately.
        beyond: Option<Known>,
    },
    /// Have the time that this node has led since the last such request end leases that are over, and the cluster's feature
    /// level raised if all members are ready. It also runs the balancer, and tells root what the shards that are led here have
    /// done. Every node must be asked this regularly.
    Tick,
    /// List the members.
    Members {
        /// Answer with every change that was acknowledged before this request; else as far as this node knows.
        is_linearizable: bool,
    },
    /// Change the members, or what is known of one. Only the leader can, and this is the only request that a node doesn't
    /// pass on.
    ChangeMembers(MemberChange),
    /// Have the shard that owns a slot of the hash keyspace carry out a command. All of its keys should be in slots of that
    /// shard. The request is not about [`NodeRequest::shard`].
    Slot {
        /// The slot.
        slot: Slot,
        /// The command.
        command: quorate_redis::Command,
        /// This node's [steady time](crate::clock).
        at: UnixMillis,
    },
    /// Do something with the shards of etcd's keyspace.
    Ranges(RangesRequest),
    /// A request of the process itself to one of its event loops.
    Loops(LoopRequest),
    /// List the shards of the hash keyspace, as far as this node knows them.
    Shards,
    /// Split a shard of the hash keyspace. The plan is made when the answer comes, and the split follows soon.
    SplitShard {
        /// The shard.
        group: GroupId,
        /// The first slot of the new shard; if none is given, that in the middle.
        at: Option<Slot>,
    },
    /// Move a replica of a shard of either keyspace to another node, and pin the shard. The plan is made when the answer comes.
    MoveReplica {
        /// The shard.
        group: GroupId,
        /// The node that has a replica.
        from: NodeId,
        /// The node that is to have it.
        to: NodeId,
    },
    /// Report how the shards of the hash keyspace are placed, as far as this node knows.
    Placement,
    /// Change that. The directory has the change when the answer comes, and the balancer follows it.
    ChangePlacement(PlacementChange),
    /// Make the hash keyspace. It is in the directory when the answer comes, and its shards begin soon after that.
    CreateHashKeyspace {
        /// How many shards it begins with.
        shards: u32,
        /// How many replicas each shard has, if there are so many voters; 0 for [the usual number](crate::directory::REPLICAS).
        replicas: u32,
    },
}

/// A change of who the members are, or of what is known of one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum MemberChange {
    /// Takes a node in, which is sent everything and doesn't vote yet.
    Add {
        /// Its id, which no node may ever have had.
        node: NodeId,
        /// Where the others reach it.
        peer_urls: Vec<String>,
        /// It stays a learner until it is promoted; else it is given a vote as soon as it has caught up.
        is_learner: bool,
    },
    /// Removes a member for good.
    Remove {
        /// The member.
        node: NodeId,
    },
    /// The others reach a member elsewhere.
    Update {
        /// The member.
        node: NodeId,
        /// Where.
        peer_urls: Vec<String>,
    },
    /// Gives a learner a vote.
    Promote {
        /// The learner.
        node: NodeId,
    },
    /// What a member that has started says of itself.
    Introduce {
        /// The member.
        node: NodeId,
        /// What people call it.
        name: String,
        /// Where clients reach it.
        client_urls: Vec<String>,
    },
    /// The feature level that a member's node knows.
    Announce {
        /// The member.
        node: NodeId,
        /// The level.
        level: Level,
        /// The run of the node that this is true of.
        run: u64,
    },
    /// An alarm is raised or cleared.
    SetAlarm {
        /// The member that it is about.
        node: NodeId,
        /// The alarm.
        alarm: Alarm,
        /// Whether it is raised.
        is_raised: bool,
    },
}

/// Something about a member that a person must look into.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Alarm {
    /// Its store is as large as it may be.
    NoSpace,
    /// Its data is not that of the others.
    Corrupt,
    /// Its disk is full. To clients this is [`Alarm::NoSpace`]; other members have room, and go on.
    DiskFull,
}

impl Alarm {
    /// Its number in what is kept of a member, and for those that etcd has in its protocol.
    pub fn number(self) -> i32 {
        match self {
            Alarm::NoSpace => 1,
            Alarm::Corrupt => 2,
            // Far from those that etcd may yet give.
            Alarm::DiskFull => 1001,
        }
    }

    /// The alarm with this number.
    pub fn from_number(number: i32) -> Option<Alarm> {
        [Alarm::NoSpace, Alarm::Corrupt, Alarm::DiskFull]
            .into_iter()
            .find(|alarm| alarm.number() == number)
    }
}

/// A member as it is seen from outside.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Member {
    /// The node.
    pub node: NodeId,
    /// Whether it does not vote.
    pub is_learner: bool,
    /// What else is known of it.
    pub info: MemberInfo,
}

impl Member {
    /// Whether it does not vote and is not about to.
    pub fn is_plain_learner(&self) -> bool {
        self.is_learner && !self.info.awaits_vote
    }
}

/// Who the members are.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Members {
    /// The answering replica's term.
    pub term: u64,
    /// In the order of their ids.
    pub members: Vec<Member>,
}

/// The answer to a [`NodeRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeResponse {
    /// To a command or a query.
    Done {
        /// The replica's term when it answered.
        term: u64,
        /// What came of it.
        outcome: Result<Response, Error>,
    },
    /// To a question after the status.
    Status(Status),
    /// To a transfer of leadership: whether it was begun.
    Transfer(Result<(), Error>),
    /// To a question about the members, or a change of them: who they are now.
    Members(Result<Members, Error>),
    /// To a request for a backup.
    Backup(Result<Backup, Error>),
    /// To a query whose answer takes long: the caller carries it out.
    LongRead(LongRead),
    /// To a command or a query whose answer takes long to put together. The caller does that, on another thread.
    LongAnswer(LongAnswer),
    /// To a transaction whose conditions pass over many keys. It has not happened: the caller judges them, and asks for
    /// [`RequestBody::Judged`].
    LongConditions(TxnRequest, LongWork<Findings>),
    /// To a deletion that passes over many deleted keys. It has not happened: the caller computes a transaction that does the
    /// same, and asks for that.
    LongDeletion(DeleteRangeRequest, LongWork<TxnRequest>),
    /// To a request for a digest: the caller computes it.
    Digest(Result<LongDigest, Error>),
    /// To a request for what was changed.
    History(Result<History, Error>),
    /// To a command of the hash keyspace. It is [`Moved`](quorate_redis::Reply::Moved) if one of its keys is in a slot of
    /// another shard than the one that was named.
    Slot(Result<quorate_redis::Reply, Error>),
    /// To a question about the shards of the hash keyspace, in the order of their slots.
    Shards(Vec<ShardStatus>),
    /// To a command of the hash keyspace whose slot is in another event loop. It did not happen, and is given back.
    OtherLoop(Box<RequestBody>),
    /// To a request about the shards of etcd's keyspace.
    Ranges(Result<RangesReply, Error>),
    /// Root gives a request back to its node, since the keys went into shards meanwhile. No client gets this.
    Returned(Box<NodeRequest>),
    /// To [`LoopRequest::Root`].
    Root(RootState),
    /// To [`LoopRequest::Follow`]: the next directory, if a shard of the loop was changed and root does not know it yet.
    DueDirectory(Option<Directory>),
    /// To [`LoopRequest::Clock`].
    Clock(ClockStatus),
    /// To [`LoopRequest::Votes`].
    Votes(Votes),
    /// To [`LoopRequest::Drain`].
    Draining(Remaining),
    /// To a question about their placement; none without a hash keyspace, or until all members know the balancer.
    Placement(Option<Placement>),
}

impl NodeResponse {
    /// The answer itself. A [`LongAnswer`] is put together here, which reads from the disk: don't call this in an event
    /// loop.
    pub fn put_together(self) -> Self {
        match self {
            NodeResponse::LongAnswer(answer) => {
                NodeResponse::Done { term: answer.term, outcome: answer.compute() }
            }
            other => other,
        }
    }
}

/// What a replica takes part as.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Role {
    /// It follows a leader, or waits for one.
    Follower,
    /// It asks for votes.
    Candidate,
    /// It leads.
    Leader,
}

impl Role {
    /// That of a member.
    pub(crate) fn of(raft: &Raft) -> Self {
        match (raft.is_leader(), raft.is_candidate()) {
            (true, _) => Role::Leader,
            (_, true) => Role::Candidate,
            _ => Role::Follower,
        }
    }
}

/// A shard of the hash keyspace, as one node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardStatus {
    /// The shard.
    pub group: GroupId,
    /// Its slots.
    pub slots: SlotRange,
    /// The leader, if it is known.
    pub leader: Option<NodeId>,
    /// The nodes that have a replica.
    pub nodes: Vec<NodeId>,
    /// The number of keys; 0 if this node has no replica.
    pub keys: u64,
    /// What this node's replica occupies.
    pub bytes: u64,
    /// How many commands this node's replica has carried out since the node started.
    pub commands: u64,
    /// Whether it is to be split.
    pub is_being_split: bool,
    /// Whether a replica of it is being added, removed or moved.
    pub is_moving: bool,
    /// Whether a replica of it was moved by hand, so that the balancer moves none for the sake of balance.
    pub is_pinned: bool,
    /// The node that should lead it.
    pub preferred_leader: Option<NodeId>,
    /// Other nodes, which are giving their replicas up.
    pub leaving: Vec<NodeId>,
    /// Whether this node's replica has no vote yet, because it is new or was lost with the disk.
    pub is_catching_up: bool,
}

/// How a replica is doing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// What it takes part as.
    pub role: Role,
    /// Whether it takes part without a vote, as far as it knows.
    pub is_learner: bool,
    /// Whether its vote and its copies count, as far as it knows: not those of a learner, nor those of one that lost its
    /// memory and is yet to be taken in again.
    pub is_counted: bool,
    /// Which incarnation of its memory it has: 0 unless it has ever lost it.
    pub incarnation: u64,
    /// The members that it has yet to hear before it takes part, if it is new and so is its cluster.
    pub awaited: Vec<NodeId>,
    /// Whether it took part and has learnt that it doesn't any more.
    pub is_removed: bool,
    /// The leader it knows of.
    pub leader: Option<NodeId>,
    /// The entry behind which its log begins: those up to it are let go, or never came.
    pub log_base: u64,
    /// Its term.
    pub term: u64,
    /// How often the leader that it knows of has changed to another one since the node started.
    pub leader_changes: u64,
    /// The newest log index it knows to be committed.
    pub commit_index: u64,
    /// The newest log index whose effect is in its store.
    pub applied_index: u64,
    /// The revision of its store.
    pub revision: Revision,
    /// The oldest revision that can still be read.
    pub compact_revision: Revision,
    /// The number of keys in its store.
    pub keys: usize,
    /// The size of keys and values in its store, old versions included.
    pub bytes: u64,
    /// What its store occupies, on the disk and in memory until it is there.
    pub occupied_bytes: u64,
    /// Whether there was no room left for its store at the last look.
    pub is_full: bool,
    /// Whether that is because it is larger than it may be.
    pub is_over_quota: bool,
    /// Whether it is behind the leader's log, and has begun to receive a snapshot.
    pub is_receiving_snapshot: bool,
    /// Why its store can't be read or written, if so.
    pub store_trouble: Option<String>,
    /// How much its store may occupy, if that is limited.
    pub quota_bytes: Option<u64>,
    /// What it has done since its node started.
    pub stats: Stats,
    /// The messages of peers to its node that were of kinds which this version doesn't know.
    pub messages_unread: u64,
    /// Those that made no sense, or came for shards that the node has not.
    pub messages_nonsense: u64,
    /// The feature level that the cluster has come to.
    pub level: Level,
    /// What the leader is yet to be told of the node, so that the level can be raised.
    pub announcement: Option<Box<MemberChange>>,
}
