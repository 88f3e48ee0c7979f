//! The calls to root: its store, its members and its directory. Only the first event loop takes them.

use quorate_core::{GroupId, NodeId};
use quorate_kv::request::{Command, DeleteRangeRequest, Query, Response, Revision, TxnRequest};
use quorate_kv::store::Findings;
use quorate_kv::watch::{History, Known};
use quorate_multiraft::directory::PlacementChange;
use quorate_root::Status;
use quorate_root::backup::Backup;
use quorate_root::long_read::{LongAnswer, LongDigest, LongRead, LongWork};
use quorate_root::members::{MemberChange, Members};

use crate::call::CallPayload;
use crate::calls;

calls! {
    /// Executes a command. The reply comes once the effect is durable on a quorum and visible on this node.
    Execute(Command) -> StoreReply, urgent if |it| matches!(it.0, Command::LeaseRenew(_));
    /// The same, also while the store is over its quota. No client's request becomes this call.
    ExecuteBeyondQuota(Command) -> StoreReply;
    /// Goes on with a transaction after [`StoreReply::LongConditions`]. The reply is that again, or one for
    /// [`answer_of_guarded`](quorate_kv::store::answer_of_guarded).
    ExecuteEvaluated {
        /// The transaction.
        txn: TxnRequest,
        /// The results of its long conditions.
        findings: Findings,
    } -> StoreReply;
    /// Answers a query.
    ReadStore {
        /// What to read.
        query: Query,
        /// Answer from this replica as it stands, instead of linearizably.
        serializable: bool,
    } -> StoreReply, urgent if |it| matches!(it.query, Query::Auth(_));
    /// Gives a view of the store as this replica has it now.
    GetBackup -> Backup;
    /// Prepares a hash of all that can be read of the store. The caller computes it.
    GetDigest {
        /// The newest revision to look at; that of the store, if none is given.
        upto: Option<Revision>,
    } -> LongDigest;
    /// Gives the changes in the store, as this replica has it.
    GetHistory {
        /// Wait until there is more than this; if none is given, answer immediately.
        beyond: Option<Known>,
    } -> History, urgent;
    /// The same, but the other keys than the reserved ones may be left out. A renewal of a Consul session waits for it.
    GetReservedHistory {
        /// Wait until there is more than this.
        beyond: Known,
    } -> History, urgent;
    /// Reports the state of this node's replica, without asking other nodes.
    GetStatus -> Status, urgent;
    /// Counts the time that this node has led since the last tick, ends the leases that are over, and raises the feature level if
    /// all members are ready. It also runs the balancer, and tells root what the shards that are led here have done. Every node
    /// needs this call regularly.
    Tick -> (), urgent;
    /// Begins to hand root's leadership to another member.
    TransferLeadership {
        /// The next leader.
        to: NodeId,
    } -> ();
    /// Lists the members.
    GetMembers {
        /// Answer with every change that was acknowledged before this call; else as far as this node knows.
        is_linearizable: bool,
    } -> Members, urgent;
    /// Changes the members, or what is known of one. Only the leader can: this is the only call that a node does not pass on.
    ChangeMembers(MemberChange) -> Members, urgent;
    /// The same for a removal that may lose keys which are in no shard. The process checks for those first.
    GiveUpMember(NodeId) -> Members;
    /// Moves a replica of a shard to another node, and pins the shard. The plan is made when the reply comes.
    MoveReplica {
        /// The shard.
        group: GroupId,
        /// The node that has a replica.
        from: NodeId,
        /// The node that is to have it.
        to: NodeId,
    } -> ();
    /// Changes how shards are placed. The directory has the change when the reply comes, and the balancer follows it.
    ChangePlacement(PlacementChange) -> ();
    /// Sets the replica count of one keyspace, in the same way.
    SetReplicas {
        /// The name of the keyspace.
        keyspace: String,
        /// How many replicas each of its shards has.
        replicas: u32,
    } -> ();
}

/// The reply to a command or a query. Work that would hold up the event loop is handed back to the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreReply {
    /// The request is answered.
    Done {
        /// The replica's term when it answered.
        term: u64,
        /// The store's response.
        response: Response,
    },
    /// The query takes long: the caller executes it.
    LongRead(LongRead),
    /// The same for keys in shards. [`KeyShards::long_read`](crate::KeyShards::long_read) makes it a [`LongRead`].
    LongReadOfShards(CallPayload),
    /// The response takes long to put together. The caller does that, on another thread.
    LongAnswer(LongAnswer),
    /// The transaction's conditions pass over many keys. It has not happened: the caller evaluates them, and sends
    /// [`ExecuteEvaluated`].
    LongConditions(TxnRequest, LongWork<Findings>),
    /// The deletion passes over many deleted keys. It has not happened: the caller computes a transaction that does the same,
    /// and sends that.
    LongDeletion(DeleteRangeRequest, LongWork<TxnRequest>),
}
