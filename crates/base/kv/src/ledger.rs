//! What root and the shards of a sharded keyspace tell each other. `quorate-etcd-keyspace` has the protocol.
//!
//! The types are their own messages. They are in logs and stores from feature level 5 on, and a field never changes its number.

mod batch;
mod cover;

use std::ops::Bound;

use bytes::Bytes;
use prost::{Message, Oneof};

use crate::request::{Command, DirectoryRecord, KeyRange, Operation, RangeEnd, after};
use crate::{reserved, wire};
pub use batch::{Attempt, BATCHES, Batch, Holder, RESERVATIONS_MAX, Reservation, Survey, Verdict};
pub use cover::Cover;
pub(crate) use cover::merged;

/// By how much the recovery of a shard raises the revision. No client sees the revisions between, so the shard repairs its keys
/// at them.
pub const RECOVERY_MARGIN: i64 = 1_000_000_000;

/// A change of root's ledger. Only nodes propose these.
#[derive(Clone, PartialEq, Eq, Hash, Oneof)]
pub enum LedgerCommand {
    /// The directory is replaced by one that has shards of this keyspace.
    #[prost(message, tag = "1")]
    Route(Route),
    /// A write takes effect, unless it conflicts with an earlier one. It heeds no reservation.
    #[prost(message, boxed, tag = "2")]
    Commit(Box<Commit>),
    /// Commits that the shards have applied are dropped.
    #[prost(message, tag = "3")]
    Forget(Forget),
    /// Several writes, each with a revision of its own, and changes of reservations. Since level 12.
    #[prost(message, boxed, tag = "4")]
    Batch(Box<Batch>),
}

/// A new directory, and what the ledger must know of it.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Route {
    /// As [`SetDirectoryRequest::version`](crate::request::SetDirectoryRequest::version).
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// As [`SetDirectoryRequest::directory`](crate::request::SetDirectoryRequest::directory).
    #[prost(bytes = "bytes", tag = "2")]
    pub directory: Bytes,
    /// The shards that take writes.
    #[prost(uint32, repeated, tag = "3")]
    pub live: Vec<u32>,
    /// The shards that were split or recovered, and are kept until their successors run.
    #[prost(uint32, repeated, tag = "4")]
    pub retired: Vec<u32>,
    /// Whether the first shards may still need the keys that root had before them.
    #[prost(bool, tag = "5")]
    pub keeps_keys: bool,
    /// The records of the directory that change. Since level 8.
    #[prost(message, repeated, tag = "6")]
    pub records: Vec<DirectoryRecord>,
    /// Whether a new shard goes on from a survivor, which may lack commits. Then the revision rises by [`RECOVERY_MARGIN`], and
    /// all earlier ones are compacted. Since level 9.
    #[prost(bool, tag = "7")]
    pub is_recovery: bool,
}

/// A write whose operations are staged at its shards, and what it assumes. It has keys and no values.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Commit {
    /// The name of what was staged; empty if the write only ends a lease.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    /// The revision at which the request was evaluated.
    #[prost(int64, tag = "2")]
    pub seen: i64,
    /// The version of the users and roles by which it was permitted.
    #[prost(uint64, tag = "3")]
    pub auth_version: u64,
    /// The shards that are to apply it.
    #[prost(uint32, repeated, tag = "4")]
    pub shards: Vec<u32>,
    /// What it may change. If there is any, it surely changes something.
    #[prost(message, repeated, tag = "5")]
    pub writes: Vec<Write>,
    /// The keys of its conditions. None may have been written since.
    #[prost(message, repeated, tag = "6")]
    pub unchanged: Vec<Span>,
    /// Keys that must not have been deleted since.
    #[prost(bytes = "bytes", repeated, tag = "7")]
    pub present: Vec<Bytes>,
    /// The lease that it ends.
    #[prost(message, optional, tag = "8")]
    pub ending: Option<LeaseEnd>,
    /// Leases whose keys the user must be permitted to write, also those that were bound since.
    #[prost(int64, repeated, tag = "9")]
    pub judged_leases: Vec<i64>,
    /// With these it also holds by a later version of the users and roles, if that permits them. Since level 6.
    #[prost(message, optional, tag = "10")]
    pub needs: Option<Needs>,
}

/// The permissions that a write needs.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Needs {
    /// What its user must be permitted to read.
    #[prost(message, repeated, tag = "1")]
    pub readable: Vec<Span>,
    /// What its user must be permitted to write.
    #[prost(message, repeated, tag = "2")]
    pub writable: Vec<Span>,
}

/// What one operation may change.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Write {
    /// The keys.
    #[prost(message, required, tag = "1")]
    pub span: Span,
    /// Whether they are deleted.
    #[prost(bool, tag = "2")]
    pub is_deletion: bool,
    /// The lease that a put binds its key to, which may be 0; none if the key keeps its lease.
    #[prost(int64, optional, tag = "3")]
    pub lease: Option<i64>,
}

/// The end of a lease. The writes of its commit cover all bound keys, and it has none if there are none.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct LeaseEnd {
    /// The lease.
    #[prost(int64, tag = "1")]
    pub lease: i64,
    /// A key that must still be bound to it, so that its end surely changes something.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub witness: Option<Bytes>,
    /// Whether it ends only if its time is over.
    #[prost(bool, tag = "3")]
    pub is_expiry: bool,
}

/// Keys that lie next to each other.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Span {
    /// The first key.
    #[prost(bytes = "bytes", tag = "1")]
    pub start: Bytes,
    /// The first key behind it; none for a single key, or if there is no end.
    #[prost(bytes = "bytes", optional, tag = "2")]
    end: Option<Bytes>,
    #[prost(bool, tag = "3")]
    is_single: bool,
}

impl Span {
    /// The keys of a range.
    pub fn of(range: &KeyRange) -> Self {
        let end = if let RangeEnd::Before(end) = &range.end { Some(end.clone()) } else { None };
        Span { start: range.start.clone(), end, is_single: range.end == RangeEnd::Single }
    }

    /// The same keys as a range.
    pub fn range(&self) -> KeyRange {
        let open = if self.is_single { RangeEnd::Single } else { RangeEnd::Unbounded };
        KeyRange { start: self.start.clone(), end: self.end.clone().map_or(open, RangeEnd::Before) }
    }

    /// Whether a key is in it.
    pub fn holds(&self, key: &[u8]) -> bool {
        match &self.end {
            None if self.is_single => self.start == key,
            end => self.start <= key && end.as_ref().is_none_or(|end| key < end),
        }
    }

    /// Whether a key can be in both.
    pub fn meets(&self, other: &Span) -> bool {
        let first = (&self.start).max(&other.start);
        self.holds(first) && other.holds(first)
    }

    pub(crate) fn is_single(&self) -> bool {
        self.is_single && self.end.is_none()
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.holds(&self.start)
    }

    /// The first key behind it, if there is one.
    pub(crate) fn first_behind(&self) -> Option<Bytes> {
        if self.is_single() { Some(after(&self.start)) } else { self.end.clone() }
    }

    /// An ordered map refuses the bounds of an empty span.
    pub(crate) fn bounds(&self) -> (Bound<&Bytes>, Bound<&Bytes>) {
        let open = if self.is_single { Bound::Included(&self.start) } else { Bound::Unbounded };
        (Bound::Included(&self.start), self.end.as_ref().map_or(open, Bound::Excluded))
    }
}

/// How far the shards have come.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Forget {
    /// The new [floor](crate::store::Ledger::floor).
    #[prost(int64, tag = "1")]
    pub floor: i64,
    /// Shards, each with a revision up to which it has applied all commits.
    #[prost(message, repeated, tag = "2")]
    pub applied: Vec<Position>,
}

/// A shard and a revision.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Message)]
pub struct Position {
    /// The shard.
    #[prost(uint32, tag = "1")]
    pub shard: u32,
    /// The revision.
    #[prost(int64, tag = "2")]
    pub revision: i64,
}

/// The part of a write that one shard keeps until it is committed, or can't be any more. No read sees it.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Stage {
    /// Its name, which begins with the revision of its first evaluation in 8 big-endian bytes.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    /// An encoded transaction without conditions, of puts and deletions.
    #[prost(bytes = "bytes", tag = "2")]
    pub operations: Bytes,
    /// The place of each operation among those of all shards.
    #[prost(uint32, repeated, tag = "3")]
    pub ranks: Vec<u32>,
}

/// What a write adds to a shard, and so which shards refuse it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Growth {
    /// It only deletes, and every shard takes it.
    Nothing,
    /// It [tells health](reserved::tells_health), and full disks refuse it. Root's alarm enforces the quota for clients.
    Health,
    /// Full disks and the quota refuse it.
    Data,
}

impl Stage {
    /// What it adds to its shard.
    pub fn growth(&self) -> Growth {
        match wire::decode(self.operations.clone()) {
            Ok(Command::Txn(txn)) => Growth::of(&txn.success),
            _ => Growth::Nothing,
        }
    }
}

impl Growth {
    /// The most that one of these puts and deletions adds.
    pub fn of(operations: &[Operation]) -> Self {
        let of_one = |operation: &Operation| match operation {
            Operation::Put(put) if reserved::tells_health(put) => Growth::Health,
            Operation::Put(_) => Growth::Data,
            _ => Growth::Nothing,
        };
        operations.iter().map(of_one).max().unwrap_or(Growth::Nothing)
    }
}

/// What a shard learns from the ledger. All of it stays true, so it may be applied late, or twice.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Advance {
    /// All commits of the shard up to `upto` that it may lack, in order.
    #[prost(message, repeated, tag = "1")]
    pub commits: Vec<Due>,
    /// The revision that the shard is settled to afterwards.
    #[prost(int64, tag = "2")]
    pub upto: i64,
    /// No later commit was evaluated below this revision.
    #[prost(int64, tag = "3")]
    pub floor: i64,
    /// The oldest revision that is still read.
    #[prost(int64, tag = "4")]
    pub compacted: i64,
    /// The oldest revision at which the reserved keys are still read. Since level 16.
    #[prost(int64, tag = "5")]
    pub prefix_compacted: i64,
}

/// A commit that a shard is to apply.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Due {
    /// Its revision.
    #[prost(int64, tag = "1")]
    pub revision: i64,
    /// As [`Commit::id`].
    #[prost(bytes = "bytes", tag = "2")]
    pub id: Bytes,
    /// The lease that it ends.
    #[prost(int64, optional, tag = "3")]
    pub ended_lease: Option<i64>,
}
