//! The requests that a node takes, and its answers. Every API is a translation to and from these.

use quorate_core::{GroupId, NodeId, UnixMillis};
use quorate_kv::auth::Principal;
use quorate_kv::request::{Command, DeleteRangeRequest, Query, Response, Revision, TxnRequest};
use quorate_kv::store::Findings;
use quorate_kv::watch::{History, Known};
use quorate_redis::Slot;
pub use quorate_redis_keyspace::ShardStatus;
pub use quorate_root::members::{Alarm, Member, MemberChange, Members};
pub use quorate_root::{Role, Status};

use crate::backup::Backup;
use crate::clock::ClockStatus;
use crate::directory::{Directory, Placement, PlacementChange};
use crate::drain::Remaining;
use crate::error::Error;
use crate::event_loops::{LoopRequest, RootState};
use crate::eventual::{EventualRequest, EventualResponse};
use crate::exports::Exported;
use crate::health::LoopReport;
use crate::kafka::{KafkaRequest, KafkaResponse};
use crate::long_read::{LongAnswer, LongDigest, LongRead, LongWork};
use crate::ranges::{RangesReply, RangesRequest};
use crate::readiness::Votes;
use crate::topology::Topology;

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
    /// The same for a removal that may lose eventual keys. The process checks for those before a removal reaches the node.
    GiveUpMember(NodeId),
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
    /// Do something for the Kafka API. The request is not about [`NodeRequest::shard`].
    Kafka(Box<KafkaRequest>),
    /// Do something with eventual keys. Only the first event loop has them.
    Eventual(Box<EventualRequest>),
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
    /// Set the replica count of one keyspace, in the same way.
    SetReplicas {
        /// The name of the keyspace.
        keyspace: String,
        /// How many replicas each of its shards has.
        replicas: u32,
    },
    /// Report the members' zones and loads and the keyspaces, as far as this node knows.
    Topology,
    /// Make the hash keyspace. It is in the directory when the answer comes, and its shards begin soon after that.
    CreateHashKeyspace {
        /// How many shards it begins with.
        shards: u32,
        /// How many replicas each shard has, if there are so many voters; 0 for [the usual number](crate::directory::REPLICAS).
        replicas: u32,
    },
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
    /// To [`LoopRequest::Backup`].
    Exports(Vec<Exported>),
    /// Views of the replicas of etcd's shards.
    Sources(Vec<quorate_etcd_keyspace::salvage::Source>),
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
    /// To [`RequestBody::Kafka`].
    Kafka(Box<KafkaResponse>),
    /// To [`RequestBody::Eventual`].
    Eventual(Box<EventualResponse>),

    /// To [`LoopRequest::Root`].
    Root(RootState),
    /// To [`LoopRequest::Follow`]: the next directory, if a shard of the loop was changed and root does not know it yet.
    DueDirectory(Option<Directory>),
    /// To [`LoopRequest::AwaitParcel`].
    Parcel(Option<quorate_etcd_keyspace::Parcel>),
    /// To [`LoopRequest::Clock`].
    Clock(ClockStatus),
    /// To [`LoopRequest::Orphans`].
    Orphans(Vec<quorate_redis::cross_shard::Orphan>),
    /// To [`LoopRequest::Census`]: the commands that the process is to send to the shards of these slots.
    Census(Vec<(Slot, quorate_redis::Command)>),
    /// To [`LoopRequest::Care`].
    Care(crate::care::Answer),
    /// To [`LoopRequest::Votes`].
    Votes(Votes),
    /// To [`LoopRequest::Replicas`].
    Replicas(LoopReport),
    /// To [`LoopRequest::Drain`].
    Draining(Remaining),
    /// To a question about their placement; none without a hash keyspace, or until all members know the balancer.
    Placement(Option<Placement>),
    /// To [`RequestBody::Topology`].
    Topology(Topology),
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

impl NodeResponse {
    /// Panics, because the node never answers `request` like this.
    ///
    /// Each crate that formats a response compiles `Debug` again for hundreds of types. This function does that once.
    #[cold]
    #[inline(never)]
    #[track_caller]
    pub fn unexpected(&self, request: &str) -> ! {
        unreachable!("the node answered {request} with {self:?}")
    }
}
