//! What a shard is asked. Commands are written to the log, so a tag is never used again.

use bytes::Bytes;

use crate::consumers::Beat;
use crate::journal::{ReadJournal, Retract};
use crate::shard_of;
use crate::transactions::{End, Enlist, Hold, Init, Stage, Ticket, Verdict};

/// A command with its shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The shard, by its place among the coordinators.
    pub shard: u32,
    /// The group's id, or the transactional id. It is empty in a command for the whole shard.
    pub group: String,
    /// The command.
    pub command: Command,
}

impl Request {
    /// A command for a group or a transactional id.
    pub fn new(group: impl Into<String>, command: Command) -> Self {
        let group = group.into();
        Request { shard: shard_of(&group), group, command }
    }

    /// Lists the groups of a shard.
    pub fn list(shard: u32) -> Self {
        Request::for_shard(shard, Command::List(()))
    }

    /// A command for a whole shard.
    pub fn for_shard(shard: u32, command: Command) -> Self {
        Request { shard, group: String::new(), command }
    }
}

/// What a shard can do. Each command may also get [`Reply::Refused`](crate::Reply::Refused).
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Command {
    /// Joins the next generation. The reply is `Joined`, or `Pending` and then [`Command::AwaitJoin`] follows.
    #[prost(message, tag = "1")]
    Join(Box<Join>),
    /// Asks for the assignment, and the group's leader gives all. The reply is `Assigned`, or `Pending` and then
    /// [`Command::AwaitAssignment`] follows.
    #[prost(message, tag = "2")]
    Sync(Sync),
    /// Removes members. The reply is `Outcomes`.
    #[prost(message, tag = "3")]
    Leave(Leave),
    /// Stores offsets, all or none. The reply is `Done`.
    #[prost(message, tag = "4")]
    Commit(Commit),
    /// Deletes offsets. The reply is `Outcomes`.
    #[prost(message, tag = "5")]
    DeleteOffsets(DeleteOffsets),
    /// Deletes an empty group with its offsets. The reply is `Done`.
    #[prost(message, tag = "6")]
    Delete(()),
    /// Renews a session. The reply is `Done`.
    #[prost(message, tag = "7")]
    Heartbeat(Membership),
    /// Waits up to a second for the next generation. The reply is `Joined` or `Pending`. After
    /// `REBALANCE_IN_PROGRESS` the member has missed a generation, and must join again.
    #[prost(message, tag = "8")]
    AwaitJoin(Identity),
    /// Waits up to a second for the assignment. The reply is `Assigned` or `Pending`.
    #[prost(message, tag = "9")]
    AwaitAssignment(Membership),
    /// Reads offsets. The reply is `Offsets`.
    #[prost(message, tag = "10")]
    Fetch(Fetch),
    /// The reply is `Description`.
    #[prost(message, tag = "11")]
    Describe(()),
    /// The reply is `Listing`.
    #[prost(message, tag = "12")]
    List(()),
    /// For the shard: reads the changes of its offsets and groups. The reply is `Page`. This and the next need level 18.
    #[prost(message, tag = "56")]
    ReadJournal(ReadJournal),
    /// For the shard: adds tombstones for a deleted topic's offsets to the journal. The reply is `Done`, or a `Listing` of the
    /// group at which the next such command goes on.
    #[prost(message, tag = "57")]
    Retract(Retract),
    /// Gives a transactional id a new producer, and fences the earlier ones. The reply is `Producer`. After `Ending`, the
    /// command is repeated once that transaction is complete.
    #[prost(message, tag = "16")]
    Init(Init),
    /// Adds participants to a transaction, or begins it. The reply is `Ticket`.
    #[prost(message, tag = "17")]
    Enlist(Enlist),
    /// Checks that the ongoing transaction has these participants. The reply is `Ticket`.
    #[prost(message, tag = "18")]
    Verify(Enlist),
    /// Decides a transaction. The reply is `Ending`, or `Producer` if no participant waits for the verdict.
    #[prost(message, tag = "19")]
    End(End),
    /// Says that all participants have the verdict. The reply is `Done`.
    #[prost(message, tag = "20")]
    Complete(Ticket),
    /// Stores a group's offsets, to take effect if a transaction commits. The reply is `Done`.
    #[prost(message, tag = "21")]
    Stage(Box<Stage>),
    /// For the shard: commits or drops the offsets of a transaction. The reply is `Done`.
    #[prost(message, tag = "22")]
    Settle(Verdict),
    /// For the shard: asks for a verdict that has not come. The reply is `Verdict`, or `Pending` if it is yet to come.
    #[prost(message, tag = "23")]
    Inquire(Ticket),
    /// For the shard: neither decides nor completes a commit for a while. The reply is the `Count` of both so far.
    #[prost(message, tag = "24")]
    Hold(Hold),
    /// The reply is `Transactions`, with this id alone.
    #[prost(message, tag = "25")]
    DescribeTransaction(()),
    /// For the shard. The reply is `Transactions`.
    #[prost(message, tag = "26")]
    ListTransactions(()),
    /// For the shard as a participant: asks which verdict it has got. The reply is `Verdict`, or `Pending` if it has none. It
    /// is an entry, so it sees each `Settle` that was proposed before.
    #[prost(message, tag = "27")]
    Recall(Ticket),
    /// Makes a [tentative](crate::transactions::Ending::is_tentative) verdict final, or replaces it. The reply is `Ending` with
    /// the final verdict, or `Done` if the transaction is complete.
    #[prost(message, tag = "28")]
    Confirm(Verdict),
    /// The heartbeat of the [consumer protocol](crate::consumers). The reply is `Standing`. This and the next need level 18.
    #[prost(message, tag = "40")]
    Beat(Box<Beat>),
    /// Asks what a group knows of its topics, on behalf of a member. The reply is `Survey`.
    #[prost(message, tag = "41")]
    Survey(Identity),
}

impl Command {
    /// Whether it only keeps a member in its group.
    pub fn is_heartbeat(&self) -> bool {
        matches!(self, Command::Heartbeat(_))
            || matches!(self, Command::Beat(it) if it.version.is_none())
    }

    /// Whether it belongs to transactions, and so needs their feature level.
    pub fn is_of_transactions(&self) -> bool {
        use Command::*;
        matches!(
            self,
            Init(_) | Enlist(_) | Verify(_) | End(_) | Complete(_) | Stage(_) | Settle(_)
        ) || matches!(self, Inquire(_) | Hold(_) | DescribeTransaction(()) | ListTransactions(()))
    }
}

/// Names a member.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Identity {
    /// The id that the coordinator gave it; empty if it has none yet.
    #[prost(string, tag = "1")]
    pub member: String,
    /// The `group.instance.id` of a static member.
    #[prost(string, optional, tag = "2")]
    pub instance: Option<String>,
}

/// A member in a generation.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Membership {
    /// The member.
    #[prost(message, required, tag = "1")]
    pub who: Identity,
    /// The generation that it knows.
    #[prost(int32, tag = "2")]
    pub generation: i32,
}

/// An assignment strategy that a member supports.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Protocol {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Opaque bytes for the group's leader.
    #[prost(bytes = "bytes", tag = "2")]
    pub metadata: Bytes,
}

/// See [`Command::Join`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Join {
    /// The member. A new one has an id that was never used.
    #[prost(message, required, tag = "1")]
    pub who: Identity,
    /// Whether the client does not know that id yet.
    #[prost(bool, tag = "2")]
    pub is_new: bool,
    /// Whether a new dynamic member gets `MEMBER_ID_REQUIRED`, and joins again with its id.
    #[prost(bool, tag = "3")]
    pub confirms_id: bool,
    /// Whether the client can be told that it leads and must not assign.
    #[prost(bool, tag = "4")]
    pub can_skip_assignment: bool,
    /// The client's name for itself.
    #[prost(string, tag = "5")]
    pub client_id: String,
    /// The client's address.
    #[prost(string, tag = "6")]
    pub client_host: String,
    /// After how long a silent member is removed.
    #[prost(uint32, tag = "7")]
    pub session_timeout_ms: u32,
    /// How long a rebalance waits for the member.
    #[prost(uint32, tag = "8")]
    pub rebalance_timeout_ms: u32,
    /// What the group is for, such as `consumer` or `connect`.
    #[prost(string, tag = "9")]
    pub protocol_type: String,
    /// The member's protocols, the preferred one first.
    #[prost(message, repeated, tag = "10")]
    pub protocols: Vec<Protocol>,
}

/// One member's part of the work.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Assignment {
    /// The member's id.
    #[prost(string, tag = "1")]
    pub member: String,
    /// Opaque bytes for it.
    #[prost(bytes = "bytes", tag = "2")]
    pub assignment: Bytes,
}

/// See [`Command::Sync`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Sync {
    /// The member.
    #[prost(message, required, tag = "1")]
    pub membership: Membership,
    /// The protocol type that it expects.
    #[prost(string, optional, tag = "2")]
    pub protocol_type: Option<String>,
    /// The protocol that it expects.
    #[prost(string, optional, tag = "3")]
    pub protocol: Option<String>,
    /// They count only if the member is the group's leader.
    #[prost(message, repeated, tag = "4")]
    pub assignments: Vec<Assignment>,
    /// How many topics the cluster had created when the assignments arrived.
    #[prost(uint64, tag = "5")]
    pub topics_created: u64,
}

/// See [`Command::Leave`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Leave {
    /// The members. A static one needs no member id.
    #[prost(message, repeated, tag = "1")]
    pub members: Vec<Identity>,
}

/// Names a partition.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Partition {
    /// The topic's name.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// The partition's number.
    #[prost(int32, tag = "2")]
    pub index: i32,
}

/// A committed offset.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Offset {
    /// The partition.
    #[prost(message, required, tag = "1")]
    pub partition: Partition,
    /// The id that the topic had. The offset does not count for a later topic of the same name.
    #[prost(bytes = "bytes", tag = "2")]
    pub topic_id: Bytes,
    /// The next offset to read.
    #[prost(int64, tag = "3")]
    pub offset: i64,
    /// The leader epoch of the last record that was read, or -1.
    #[prost(sint32, tag = "4")]
    pub leader_epoch: i32,
    /// The client's note.
    #[prost(string, tag = "5")]
    pub metadata: String,
}

/// See [`Command::Commit`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Commit {
    /// The member. With a negative generation, anybody may commit for a group without members.
    #[prost(message, required, tag = "1")]
    pub membership: Membership,
    /// The offsets.
    #[prost(message, repeated, tag = "2")]
    pub offsets: Vec<Offset>,
    /// Replaces [`Options::offsets_retention`](crate::Options::offsets_retention), and counts from the commit.
    #[prost(uint64, optional, tag = "3")]
    pub retention_ms: Option<u64>,
    /// How many topics the cluster had created when the ids of the offsets' topics were looked up.
    #[prost(uint64, tag = "4")]
    pub topics_created: u64,
    /// How many it had created up to and with the newest of the offsets' topics.
    #[prost(uint64, tag = "5")]
    pub newest_topic: u64,
    /// Whether an offset that is further stays. A late copy from another cluster must not take a group back.
    #[prost(bool, tag = "16")]
    pub only_advances: bool,
    /// An assignment from before so many topics were created may be for a deleted topic with one of these names. Below level 18
    /// there is none, and `newest_topic` counts.
    #[prost(uint64, optional, tag = "44")]
    pub unique_since: Option<u64>,
    /// Whether an offset came with a leader epoch from before its topic, whose name is not known to be reused. Since level 18.
    #[prost(bool, tag = "45")]
    pub had_foreign_epoch: bool,
}

/// See [`Command::DeleteOffsets`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeleteOffsets {
    /// The partitions.
    #[prost(message, repeated, tag = "1")]
    pub partitions: Vec<Partition>,
}

/// See [`Command::Fetch`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Fetch {
    /// The topics whose offsets are read. Without any, all are read.
    #[prost(string, repeated, tag = "1")]
    pub topics: Vec<String>,
    /// The member that reads. Only a group with the consumer protocol checks it.
    #[prost(message, optional, tag = "2")]
    pub reader: Option<Membership>,
}
