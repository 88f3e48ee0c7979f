//! What a shard answers.

use bytes::Bytes;

use crate::consumers::{Consumer, Standing, Survey, Topic};
use crate::journal::Page;
use crate::transactions::{Ending, Producer, Ticket, Transactions, Verdict};
use crate::{Identity, Offset, Partition};

/// The answer to a [`Command`](crate::Command).
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Reply {
    /// The command succeeded.
    #[prost(message, tag = "1")]
    Done(()),
    /// The command did not happen. Only two refusals have an effect: `MEMBER_ID_REQUIRED` reserves the id, and a commit for a
    /// topic that is newer than the assignments begins a rebalance.
    #[prost(message, tag = "2")]
    Refused(Refusal),
    /// The member must wait.
    #[prost(message, tag = "3")]
    Pending(()),
    /// The member is in a generation.
    #[prost(message, tag = "4")]
    Joined(Joined),
    /// The member has its assignment.
    #[prost(message, tag = "5")]
    Assigned(Assigned),
    /// What became of each item of the command.
    #[prost(message, tag = "6")]
    Outcomes(Outcomes),
    /// Committed offsets.
    #[prost(message, tag = "7")]
    Offsets(Offsets),
    /// A group with its members.
    #[prost(message, tag = "8")]
    Description(Description),
    /// The groups of a shard.
    #[prost(message, tag = "9")]
    Listing(Listing),
    /// A part of the journal.
    #[prost(message, tag = "56")]
    Page(Page),
    /// The id and the epoch for the next transaction.
    #[prost(message, tag = "10")]
    Producer(Producer),
    /// The participants may take data for this transaction.
    #[prost(message, tag = "11")]
    Ticket(Ticket),
    /// The transaction is decided, and the receiver should spread the verdict.
    #[prost(message, tag = "12")]
    Ending(Ending),
    /// How a transaction has ended.
    #[prost(message, tag = "13")]
    Verdict(Verdict),
    /// Transactional ids.
    #[prost(message, tag = "14")]
    Transactions(Transactions),
    /// See [`Command::Hold`](crate::Command::Hold).
    #[prost(uint64, tag = "15")]
    Count(u64),
    /// The epoch and the partitions of a member with the consumer protocol.
    #[prost(message, tag = "40")]
    Standing(Standing),
    /// What a group knows of its topics.
    #[prost(message, tag = "41")]
    Survey(Survey),
}

/// Why a command did not happen, as Kafka names it.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Refusal {
    /// Kafka's error code.
    #[prost(int32, tag = "1")]
    pub code: i32,
}

impl Refusal {
    /// In [`Outcomes`]: the item succeeded.
    pub const NONE: Self = Refusal { code: 0 };
    /// The position is beyond the journal's end.
    pub const OFFSET_OUT_OF_RANGE: Self = Refusal { code: 1 };
    /// The member may have read a deleted topic of that name.
    pub const UNKNOWN_TOPIC_OR_PARTITION: Self = Refusal { code: 3 };
    /// A member's metadata or the assignments exceed a limit.
    pub const MESSAGE_TOO_LARGE: Self = Refusal { code: 10 };
    /// The note of an offset is too long.
    pub const OFFSET_METADATA_TOO_LARGE: Self = Refusal { code: 12 };
    /// A commit or a heartbeat was overtaken by a change that its sender did not know. It may be repeated.
    pub const COORDINATOR_LOAD_IN_PROGRESS: Self = Refusal { code: 14 };
    /// The group has another generation, or its assignments are older than a commit's topic.
    pub const ILLEGAL_GENERATION: Self = Refusal { code: 22 };
    /// The member shares no protocol with the others.
    pub const INCONSISTENT_GROUP_PROTOCOL: Self = Refusal { code: 23 };
    /// The group's id is empty or too long.
    pub const INVALID_GROUP_ID: Self = Refusal { code: 24 };
    /// The group has no such member.
    pub const UNKNOWN_MEMBER_ID: Self = Refusal { code: 25 };
    /// The session timeout is out of range.
    pub const INVALID_SESSION_TIMEOUT: Self = Refusal { code: 26 };
    /// The member must join again, or wait for its assignment.
    pub const REBALANCE_IN_PROGRESS: Self = Refusal { code: 27 };
    /// The group's offsets would exceed their limit.
    pub const INVALID_COMMIT_OFFSET_SIZE: Self = Refusal { code: 28 };
    /// A name or a list is too long.
    pub const INVALID_REQUEST: Self = Refusal { code: 42 };
    /// The shard has no room for another transactional id, participant or hold.
    pub const POLICY_VIOLATION: Self = Refusal { code: 44 };
    /// There is no transaction to end, or it has ended in the other way.
    pub const INVALID_TXN_STATE: Self = Refusal { code: 48 };
    /// The transactional id is unknown, or has another producer id.
    pub const INVALID_PRODUCER_ID_MAPPING: Self = Refusal { code: 49 };
    /// The timeout of transactions is out of range.
    pub const INVALID_TRANSACTION_TIMEOUT: Self = Refusal { code: 50 };
    /// The previous transaction is not complete, or commits are held. It may be repeated.
    pub const CONCURRENT_TRANSACTIONS: Self = Refusal { code: 51 };
    /// The group has members.
    pub const NON_EMPTY_GROUP: Self = Refusal { code: 68 };
    /// There is no such group.
    pub const GROUP_ID_NOT_FOUND: Self = Refusal { code: 69 };
    /// The member must join again, with the id that it was given.
    pub const MEMBER_ID_REQUIRED: Self = Refusal { code: 79 };
    /// The group or its shard has no room.
    pub const GROUP_MAX_SIZE_REACHED: Self = Refusal { code: 81 };
    /// A newer member has this instance id.
    pub const FENCED_INSTANCE_ID: Self = Refusal { code: 82 };
    /// A member reads the topic.
    pub const GROUP_SUBSCRIBED_TO_TOPIC: Self = Refusal { code: 86 };
    /// The transactional id has another epoch.
    pub const PRODUCER_FENCED: Self = Refusal { code: 90 };
    /// There is no such transactional id.
    pub const TRANSACTIONAL_ID_NOT_FOUND: Self = Refusal { code: 105 };
    /// The member must give up its partitions, and join again.
    pub const FENCED_MEMBER_EPOCH: Self = Refusal { code: 110 };
    /// A running member has this instance id.
    pub const UNRELEASED_INSTANCE_ID: Self = Refusal { code: 111 };
    /// The member has another epoch, which its next heartbeat tells it.
    pub const STALE_MEMBER_EPOCH: Self = Refusal { code: 113 };
    /// A participant was not added to the transaction.
    pub const TRANSACTION_ABORTABLE: Self = Refusal { code: 120 };
}

impl From<Result<Reply, Refusal>> for Reply {
    fn from(result: Result<Reply, Refusal>) -> Self {
        result.unwrap_or_else(Reply::Refused)
    }
}

/// See [`Reply::Joined`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Joined {
    /// The generation.
    #[prost(int32, tag = "1")]
    pub generation: i32,
    /// What the group is for.
    #[prost(string, tag = "2")]
    pub protocol_type: String,
    /// The protocol that the members have chosen.
    #[prost(string, tag = "3")]
    pub protocol: String,
    /// The member that assigns.
    #[prost(string, tag = "4")]
    pub leader: String,
    /// Whether the leader must keep the assignments as they are.
    #[prost(bool, tag = "5")]
    pub skips_assignment: bool,
    /// For the leader, all members with their metadata.
    #[prost(message, repeated, tag = "6")]
    pub members: Vec<MemberDescription>,
}

/// See [`Reply::Assigned`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Assigned {
    /// What the group is for.
    #[prost(string, tag = "1")]
    pub protocol_type: String,
    /// The protocol of the generation.
    #[prost(string, tag = "2")]
    pub protocol: String,
    /// The member's part.
    #[prost(bytes = "bytes", tag = "3")]
    pub assignment: Bytes,
}

/// See [`Reply::Outcomes`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Outcomes {
    /// In the order of the command.
    #[prost(message, repeated, tag = "1")]
    pub each: Vec<Refusal>,
}

/// See [`Reply::Offsets`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Offsets {
    /// Those of one topic are adjacent.
    #[prost(message, repeated, tag = "1")]
    pub offsets: Vec<Offset>,
    /// The partitions of any topic for which an open transaction has an offset.
    #[prost(message, repeated, tag = "2")]
    pub unstable: Vec<Partition>,
}

/// A group without its members.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Summary {
    /// Its id.
    #[prost(string, tag = "1")]
    pub group: String,
    /// What it is for; empty if it never had a member.
    #[prost(string, tag = "2")]
    pub protocol_type: String,
    /// Its [`Phase`](crate::Phase).
    #[prost(enumeration = "crate::Phase", tag = "3")]
    pub phase: i32,
    /// Whether its coordinator assigns. Otherwise it is a classic group.
    #[prost(bool, tag = "4")]
    pub has_consumer_protocol: bool,
}

/// See [`Reply::Listing`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Listing {
    /// In the order of their ids.
    #[prost(message, repeated, tag = "1")]
    pub groups: Vec<Summary>,
}

/// See [`Reply::Description`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Description {
    /// The group.
    #[prost(message, required, tag = "1")]
    pub summary: Summary,
    /// Its generation.
    #[prost(int32, tag = "2")]
    pub generation: i32,
    /// The protocol of a stable classic group, or the assignor of the consumer protocol.
    #[prost(string, tag = "3")]
    pub protocol: String,
    /// The members. They have metadata and assignments only in a stable group.
    #[prost(message, repeated, tag = "4")]
    pub members: Vec<MemberDescription>,
    /// The topics of a group with the consumer protocol.
    #[prost(message, repeated, tag = "5")]
    pub topics: Vec<Topic>,
}

/// A member of a group.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MemberDescription {
    /// Its ids.
    #[prost(message, required, tag = "1")]
    pub who: Identity,
    /// The client's name for itself.
    #[prost(string, tag = "2")]
    pub client_id: String,
    /// The client's address.
    #[prost(string, tag = "3")]
    pub client_host: String,
    /// Its metadata for the group's protocol.
    #[prost(bytes = "bytes", tag = "4")]
    pub metadata: Bytes,
    /// Its part of the work.
    #[prost(bytes = "bytes", tag = "5")]
    pub assignment: Bytes,
    /// Its state in a group with the consumer protocol.
    #[prost(message, optional, boxed, tag = "6")]
    pub consumer: Option<Box<Consumer>>,
}
