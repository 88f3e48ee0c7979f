//! The commands and replies of transactions. They are written to logs and records, so a tag is never used again.

use crate::{Commit, shard_of};

/// A producer in one of its epochs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Producer {
    /// Its id.
    #[prost(int64, tag = "1")]
    pub id: i64,
    /// Its epoch.
    #[prost(int32, tag = "2")]
    pub epoch: i32,
}

/// Names a transaction. It is given out only for participants that the coordinator has logged, so they get the verdict.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Ticket {
    /// The producer.
    #[prost(message, required, tag = "1")]
    pub producer: Producer,
    /// It rises with each transaction of the producer, also if the epoch does not.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// The shard that decides.
    #[prost(uint32, tag = "3")]
    pub coordinator: u32,
}

/// How a transaction ends.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Verdict {
    /// The transaction. Participants refuse the epochs below this one's from then on.
    #[prost(message, required, tag = "1")]
    pub ticket: Ticket,
    /// Otherwise it aborts.
    #[prost(bool, tag = "2")]
    pub commits: bool,
    /// Whether a participant stores the outcome, for a [recall](crate::Command::Recall). This needs feature level 14.
    #[prost(bool, tag = "3")]
    pub is_stored: bool,
}

impl Verdict {
    /// One that participants do not store.
    pub fn new(ticket: Ticket, commits: bool) -> Self {
        Verdict { ticket, commits, is_stored: false }
    }

    /// What a participant keeps of the outcome.
    pub fn stored_outcome(&self) -> Option<bool> {
        self.is_stored.then_some(self.commits)
    }
}

/// A partition, or a coordinator shard with the offsets of groups.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Participant {
    /// The topic's serial number, which no later topic of the same name has; 0 for a coordinator shard.
    #[prost(uint64, tag = "1")]
    pub serial: u64,
    /// The number of the partition or of the shard.
    #[prost(uint32, tag = "2")]
    pub index: u32,
    /// The topic's name.
    #[prost(string, tag = "3")]
    pub topic: String,
}

impl Participant {
    /// The shard that has a group's offsets.
    pub fn of_group(group: &str) -> Self {
        Participant { index: shard_of(group), ..Participant::default() }
    }

    /// Otherwise it is a coordinator shard.
    pub fn is_partition(&self) -> bool {
        self.serial > 0
    }
}

/// Where a transactional id is in its cycle. The variants have Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum State {
    /// Its producer has begun no transaction.
    Empty = 0,
    /// A transaction has participants, and no verdict.
    Ongoing = 1,
    /// It has committed, and some participants may not know.
    PrepareCommit = 2,
    /// It has aborted, and some participants may not know.
    PrepareAbort = 3,
    /// All participants know that it has committed.
    CompleteCommit = 4,
    /// All participants know that it has aborted.
    CompleteAbort = 5,
}

/// See [`Command::Init`](crate::Command::Init).
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Init {
    /// After how long the producer's transactions are aborted.
    #[prost(uint32, tag = "1")]
    pub timeout_ms: u32,
    /// Given by a producer that wants a new epoch, but must not fence its successor.
    #[prost(message, optional, tag = "2")]
    pub expected: Option<Producer>,
    /// A producer id that was never used, in case one is needed.
    #[prost(int64, tag = "3")]
    pub spare_id: i64,
}

/// See [`Command::Enlist`](crate::Command::Enlist).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Enlist {
    /// The producer.
    #[prost(message, required, tag = "1")]
    pub producer: Producer,
    /// The participants.
    #[prost(message, repeated, tag = "2")]
    pub participants: Vec<Participant>,
    /// The sender's clock, in milliseconds since 1970. It is only shown to operators.
    #[prost(uint64, tag = "3")]
    pub time_ms: u64,
}

/// See [`Command::End`](crate::Command::End).
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct End {
    /// The producer.
    #[prost(message, required, tag = "1")]
    pub producer: Producer,
    /// Otherwise it aborts.
    #[prost(bool, tag = "2")]
    pub commits: bool,
    /// Whether the next transaction has a new epoch, as in KIP-890.
    #[prost(bool, tag = "3")]
    pub raises_epoch: bool,
    /// A producer id that was never used. It is needed if the epoch is [`EPOCH_MAX`](super::EPOCH_MAX).
    #[prost(int64, optional, tag = "4")]
    pub spare_id: Option<i64>,
}

/// See [`Command::Stage`](crate::Command::Stage).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Stage {
    /// The transaction.
    #[prost(message, required, tag = "1")]
    pub ticket: Ticket,
    /// The offsets. A producer that names no member may commit for any group.
    #[prost(message, required, tag = "2")]
    pub commit: Commit,
}

/// See [`Command::Hold`](crate::Command::Hold).
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Hold {
    /// A number that the sender has chosen. It replaces its earlier hold.
    #[prost(uint64, tag = "1")]
    pub holder: u64,
    /// For how long; 0 releases.
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
}

/// A transaction with a verdict that is yet to reach its participants. [`Command::Complete`](crate::Command::Complete) follows.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Ending {
    /// The transactional id.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The verdict.
    #[prost(message, required, tag = "2")]
    pub verdict: Verdict,
    /// The participants.
    #[prost(message, repeated, tag = "3")]
    pub participants: Vec<Participant>,
    /// The producer of the next transaction.
    #[prost(message, required, tag = "4")]
    pub next: Producer,
    /// Whether the shard has lost entries, so that participants may have the other verdict. They are to be
    /// [asked](crate::Command::Recall) first.
    #[prost(bool, tag = "5")]
    pub is_tentative: bool,
}

impl Ending {
    /// The verdict to [confirm](crate::Command::Confirm) for a tentative ending, from the outcomes that participants have stored.
    /// `None` stands for a participant that has not answered. Returns none if that one may be the only one with an outcome.
    pub fn verdict_after(&self, answers: &[Option<Option<bool>>]) -> Option<Verdict> {
        // Only a participant that has lost a commit can have an abort beside it.
        let stored = answers.iter().flatten().flatten().copied().max();
        let own = answers.iter().all(Option::is_some).then_some(self.verdict.commits);
        Some(Verdict::new(self.verdict.ticket, stored.or(own)?))
    }
}

/// A transactional id, as operators see it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Transaction {
    /// The id.
    #[prost(string, tag = "1")]
    pub id: String,
    /// Its producer.
    #[prost(message, required, tag = "2")]
    pub producer: Producer,
    /// Its [`State`].
    #[prost(enumeration = "State", tag = "3")]
    pub state: i32,
    /// See [`Init::timeout_ms`].
    #[prost(uint32, tag = "4")]
    pub timeout_ms: u32,
    /// The [`Enlist::time_ms`] with which the producer's newest transaction has begun.
    #[prost(uint64, optional, tag = "5")]
    pub start_time_ms: Option<u64>,
    /// The participants that may not have the verdict. A list of ids has none.
    #[prost(message, repeated, tag = "6")]
    pub participants: Vec<Participant>,
}

/// See [`Reply::Transactions`](crate::Reply::Transactions).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Transactions {
    /// In the order of their ids.
    #[prost(message, repeated, tag = "1")]
    pub each: Vec<Transaction>,
}
