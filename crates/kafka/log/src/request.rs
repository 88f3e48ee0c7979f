//! What a partition is asked, and what it answers.
//!
//! Kafka's clients find a partition's leader themselves, so their requests are not forwarded. That also keeps the order of a
//! connection's appends. Other nodes say [`Failure::Unavailable`](quorate_multiraft::Failure::Unavailable): it did not happen.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId};
use quorate_kafka_groups::transactions::{Producer, Ticket};

use crate::{Records, Routed, Search};

/// A request to the partitions of one event loop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// A command for the partition that is this shard.
    Partition(GroupId, Command),
    /// A command for the leader of a partition, on whichever node that is.
    Routed(GroupId, Routed),
    /// Which of these producers have an open transaction in their partition? [`Reply::Tickets`] comes without a wait.
    Tickets(Vec<(GroupId, Producer)>),
    /// Many [`Command::Fetch`]es at the cost of one request. [`Reply::Peeked`] comes without a wait.
    Peek(Vec<(GroupId, Command)>),
    /// Which of these followers of each partition should get a consumer? [`Reply::Followers`] comes without a wait.
    ChooseFollowers(Vec<(GroupId, Vec<NodeId>)>),
    /// A long poll. [`Reply::Waited`] comes when a partition has a record at or after its offset, or is not served here.
    Wait {
        /// The partitions, each with the end offset that the caller knows.
        ends: Vec<(GroupId, i64)>,
        /// When the reply comes anyway. It is up to two ticks late, so the caller needs a timer of its own.
        timeout: Duration,
    },
}

/// What the leader of a partition is asked to do. `leader_epoch` is the one that the client knows, or negative for none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Appends one record batch. The caller has validated it, and its header has the right maximum timestamp.
    Append(Bytes),
    /// The same for a batch of a transaction.
    AppendInTransaction {
        /// The batch.
        batch: Bytes,
        /// From the coordinator, or from [`Request::Tickets`].
        ticket: Ticket,
        /// Whether a producer that is unknown here begins at sequence 0, as those of KIP-890 do.
        begins_at_zero: bool,
    },
    /// Appends a batch whose producer may be unknown here and still begin above sequence 0. The caller knows of no earlier batch
    /// that this one would overtake, and has checked that the cluster has feature level 21.
    AppendAnywhere(Bytes, Option<Ticket>),
    /// Gives [`Reply::Waited`] once so many replicas hold all that is committed now, or all voters if they are fewer.
    /// It fails if that takes long.
    AwaitReplicas(usize),
    /// Lists the producers, linearizably. A follower answers too, from the entries that it has applied.
    Producers,
    /// Finds the records from an offset on. It does not wait for new ones.
    Fetch {
        /// The first offset that is wanted.
        offset: i64,
        /// The most bytes that the caller will read.
        bytes_max: u32,
        /// Whether a follower answers too, as long as it keeps up with its leader.
        allows_follower: bool,
        /// See above.
        leader_epoch: i32,
    },
    /// Finds an offset, linearizably.
    ListOffset {
        /// Which one.
        target: Target,
        /// See above.
        leader_epoch: i32,
    },
    /// Finds where a leader epoch ends, linearizably.
    EpochEnd {
        /// The epoch in question.
        epoch: i32,
        /// See above.
        leader_epoch: i32,
    },
    /// Appends records of another cluster at their offsets, if the partition ends where they begin. It also deletes the records
    /// that the source has deleted.
    Copy(crate::Stretch),
    /// Deletes the records before an offset, or all if there is none.
    DeleteRecords(Option<i64>),
}

/// An offset that [`Command::ListOffset`] looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The start offset.
    Earliest,
    /// The end offset.
    Latest,
    /// The last stable offset.
    Stable,
    /// The first record with the highest timestamp.
    MaxTimestamp,
    /// The first record whose timestamp is at least this.
    Time(i64),
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The batch is in the log. A duplicate gets the reply of its first copy.
    Appended {
        /// The offset of its first record.
        base_offset: i64,
        /// The time that the leader gave its records, or -1 if they keep their own.
        append_time_ms: i64,
        /// The partition's start offset.
        start_offset: i64,
    },
    /// The answer to [`Command::Fetch`].
    Fetched {
        /// The partition's start offset.
        start_offset: i64,
        /// The offset of the next record: the high watermark.
        end_offset: i64,
        /// The records, which the caller reads off the event loop.
        records: Records,
    },
    /// The answer to [`Target::Earliest`], [`Target::Latest`] and [`Target::Stable`].
    Offset(Found),
    /// The answer to the other targets, which the caller runs off the event loop.
    Search(Search),
    /// The answer to [`Command::EpochEnd`]. Both are -1 for an epoch that has not begun.
    EpochEnd {
        /// The newest epoch that is not above the one in question.
        epoch: i32,
        /// The offset after its last record.
        end_offset: i64,
    },
    /// The answer to [`Command::Copy`], whether or not the records were appended.
    Copied {
        /// The offset of the next record.
        end_offset: i64,
    },
    /// The answer to [`Command::DeleteRecords`].
    Trimmed {
        /// The partition's start offset.
        start_offset: i64,
    },
    /// The answer to [`Request::Peek`], in its order. None stands for a command that needs a request of its own.
    Peeked(Vec<Option<Reply>>),
    /// The answer to [`Request::ChooseFollowers`], in its order. None unless this node leads, and such a follower keeps up.
    Followers(Vec<Option<NodeId>>),
    /// The answer to [`Request::Tickets`], in its order.
    Tickets(Vec<Option<Ticket>>),
    /// The answer to [`Command::Producers`].
    Producers(Vec<KnownProducer>),
    /// The partition has the marker of a transaction.
    Settled,
    /// The answer to [`Routed::Recall`]: whether the transaction has committed, or none without a stored verdict.
    Recalled(Option<bool>),
    /// The cursor of a feed's source; none if a later feed has taken the topic.
    Cursor(Option<Bytes>),
    /// A [`Request::Wait`] or a [`Command::AwaitReplicas`] has ended.
    Waited,
    /// The command changed nothing.
    Refused(Refusal),
}

/// An offset that was looked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    /// The offset.
    pub offset: i64,
    /// The timestamp of its record, or -1 if the search was not by time.
    pub timestamp: i64,
    /// The leader epoch at that offset.
    pub leader_epoch: i32,
}

/// A producer that a partition remembers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownProducer {
    /// Its id and newest epoch.
    pub producer: Producer,
    /// The last sequence number in that epoch.
    pub last_sequence: Option<i32>,
    /// The leader's time at its last batch or marker.
    pub last_time_ms: u64,
    /// Whether one of its transactions has ended here.
    pub has_marker: bool,
    /// Where its open transaction begins.
    pub open_from: Option<i64>,
}

/// Why a command changed nothing. Most variants have the names of Kafka's errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The offset is before the start, or after the end.
    OffsetOutOfRange,
    /// A follower lacks the offset or the leader epoch. The leader may have them.
    OnlyLeaderKnows,
    /// The client knows an older leader epoch.
    FencedLeaderEpoch,
    /// The client knows a newer leader epoch.
    UnknownLeaderEpoch,
    /// The batch does not follow its producer's last one.
    OutOfOrderSequenceNumber,
    /// The producer has written with a newer epoch.
    InvalidProducerEpoch,
    /// The bytes are not one record batch, or it is transactional and has no ticket.
    InvalidRecord,
    /// The batch belongs to no transaction, and its producer has one open.
    InvalidTxnState,
    /// The batch's transaction has ended, or another of its producer is open. Only the coordinator knows more.
    StaleTicket,
    /// The partition has no room for another open transaction.
    TooManyTransactions,
}
