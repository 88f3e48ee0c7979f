//! What the journal is asked, and what it answers.

use bytes::Bytes;

use crate::{Description, Offset, Partition};

/// See [`Command::ReadJournal`](crate::Command::ReadJournal).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ReadJournal {
    /// The first position that is wanted.
    #[prost(uint64, tag = "1")]
    pub from: u64,
    /// About how many bytes are wanted. With 0 only the end is read, and linearizably.
    #[prost(uint32, tag = "2")]
    pub bytes_max: u32,
}

/// See [`Command::Retract`](crate::Command::Retract).
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Retract {
    /// The deleted topic's name.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// Its id.
    #[prost(bytes = "bytes", tag = "2")]
    pub topic_id: Bytes,
    /// The first group that is searched.
    #[prost(string, tag = "3")]
    pub from_group: String,
}

/// A part of the journal.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Page {
    /// The changes. A page may have none, although later pages do.
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<Change>,
    /// Where the next page begins.
    #[prost(uint64, tag = "2")]
    pub next: u64,
    /// The position after the journal's last change.
    #[prost(uint64, tag = "3")]
    pub end: u64,
}

/// A change of an offset or a group. With neither an offset nor a generation, it is a tombstone.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Change {
    /// Its place in the journal. Positions rise, and have gaps.
    #[prost(uint64, tag = "1")]
    pub position: u64,
    /// When it was added, in milliseconds since 1970. This time never falls from one change to the next.
    #[prost(uint64, tag = "2")]
    pub appended_at_ms: u64,
    /// When it happened, likewise in cluster time.
    #[prost(uint64, tag = "3")]
    pub happened_at_ms: u64,
    /// The group's id.
    #[prost(string, tag = "4")]
    pub group: String,
    /// The partition whose offset has changed; none if the group itself has.
    #[prost(message, optional, tag = "5")]
    pub partition: Option<Partition>,
    /// The new offset.
    #[prost(message, optional, tag = "6")]
    pub offset: Option<Offset>,
    /// The group's new generation.
    #[prost(message, optional, tag = "7")]
    pub generation: Option<Generation>,
}

/// A group at the end of a rebalance.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Generation {
    /// The group with its members.
    #[prost(message, required, tag = "1")]
    pub description: Description,
    /// The member that has assigned; empty if there is none.
    #[prost(string, tag = "2")]
    pub leader: String,
    /// The rebalance timeout of each member, in their order.
    #[prost(uint32, repeated, tag = "3")]
    pub rebalance_timeouts_ms: Vec<u32>,
    /// The session timeout of each member, in their order.
    #[prost(uint32, repeated, tag = "4")]
    pub session_timeouts_ms: Vec<u32>,
}
