//! What a coordinator asks of a replica of a shard, and its reply. Every question may be asked again, of any replica.

use bytes::Bytes;
use prost::{Message, Oneof};
use quorate_kv::ledger::{Growth, Span, Stage};
use quorate_kv::request::{KeyValue, LeaseId, Revision};

/// A question for one shard.
#[derive(Clone, PartialEq, Message)]
pub struct Question {
    #[prost(oneof = "Kind", tags = "1, 2, 3, 4, 5, 7, 8, 18")]
    pub(crate) kind: Option<Kind>,
    /// The replica answers once it is settled to this revision.
    #[prost(int64, tag = "6")]
    pub(crate) needs: i64,
}

/// What is asked.
#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Kind {
    /// Keep this aside, durably.
    #[prost(message, tag = "1")]
    Stage(Stage),
    #[prost(message, tag = "2")]
    Keys(KeysWanted),
    #[prost(message, tag = "3")]
    Bindings(BindingsWanted),
    #[prost(message, tag = "4")]
    Changes(ChangesWanted),
    /// Only what every reply says.
    #[prost(message, tag = "5")]
    Status(()),
    /// The same, once a majority has confirmed the shard's leader.
    #[prost(message, tag = "7")]
    Confirm(()),
    /// Keep this revision readable for some seconds. Since level 12.
    #[prost(int64, tag = "18")]
    Hold(i64),
    /// Keep all of these aside, durably. Since level 12.
    #[prost(message, tag = "8")]
    Stages(Stages),
}

impl Kind {
    /// What it adds to the shard.
    pub(crate) fn growth(&self) -> Growth {
        match self {
            Kind::Stage(stage) => stage.growth(),
            Kind::Stages(all) => {
                all.stages.iter().map(Stage::growth).max().unwrap_or(Growth::Nothing)
            }
            _ => Growth::Nothing,
        }
    }
}

/// The parts of several writes for one shard.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Stages {
    #[prost(message, repeated, tag = "1")]
    pub(crate) stages: Vec<Stage>,
}

/// A page of keys: see [`PageRequest`](quorate_kv::store::PageRequest).
#[derive(Clone, PartialEq, Message)]
pub(crate) struct KeysWanted {
    #[prost(message, required, tag = "1")]
    pub(crate) span: Span,
    #[prost(int64, tag = "2")]
    pub(crate) at: i64,
    #[prost(uint64, tag = "3")]
    pub(crate) take: u64,
    #[prost(bool, tag = "4")]
    pub(crate) keys_only: bool,
    /// Since level 16.
    #[prost(int64, tag = "5")]
    pub(crate) prefix_compacted: i64,
}

/// A page of the keys that are bound to leases.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct BindingsWanted {
    #[prost(message, required, tag = "1")]
    pub(crate) from: Cursor,
    #[prost(bool, tag = "2")]
    pub(crate) is_one_lease: bool,
    /// How many to give at most.
    #[prost(uint32, tag = "3")]
    pub(crate) take: u32,
}

/// A page of changes.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ChangesWanted {
    #[prost(message, required, tag = "1")]
    pub(crate) from: Cursor,
    #[prost(int64, tag = "2")]
    pub(crate) upto: i64,
    #[prost(bool, tag = "3")]
    pub(crate) prev_kv: bool,
    /// The keys, in order and without overlap; all if there are none. Earlier versions give all, and with values.
    #[prost(message, repeated, tag = "4")]
    pub(crate) spans: Vec<Span>,
    #[prost(bool, tag = "5")]
    pub(crate) keys_only: bool,
    /// The compaction of the reserved prefix that the reader knows of. Since level 16.
    #[prost(int64, tag = "6")]
    pub(crate) prefix_compacted: i64,
}

/// Where a page begins: at a key, at a lease and a key, or at a revision and a place in it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Cursor {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    #[prost(int64, tag = "2")]
    pub(crate) lease: i64,
    #[prost(int64, tag = "3")]
    pub(crate) revision: i64,
    #[prost(uint32, tag = "4")]
    pub(crate) place: u32,
}

/// The reply to any question.
#[derive(Clone, PartialEq, Message)]
pub struct Reply {
    #[prost(message, repeated, tag = "1")]
    pub(crate) items: Vec<Item>,
    /// How many keys a page has, whether they are among the items or not.
    #[prost(uint64, tag = "2")]
    pub(crate) count: u64,
    /// Where the next page begins, if there is one.
    #[prost(message, optional, tag = "3")]
    pub(crate) next: Option<Cursor>,
    /// Whether the shard has dropped the revision that was asked for.
    #[prost(bool, tag = "4")]
    pub(crate) is_compacted: bool,
    #[prost(message, required, tag = "5")]
    pub(crate) replica: ReplicaState,
}

/// What a replica says of itself.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct ReplicaState {
    /// Its node, and how often it has begun with another state. The place in a [`Cursor`] holds only while these stay the same.
    #[prost(uint64, tag = "1")]
    pub(crate) node: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) run: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) adoptions: u64,
    #[prost(uint64, optional, tag = "4")]
    pub(crate) leader: Option<u64>,
    /// The revision that it is settled to.
    #[prost(int64, tag = "5")]
    pub(crate) settled: i64,
    /// Whether the shard has committed an entry. Then a majority has its first state.
    #[prost(bool, tag = "6")]
    pub(crate) is_established: bool,
    #[prost(uint64, tag = "7")]
    pub(crate) keys: u64,
    /// The size of its keys and values, old versions included.
    #[prost(uint64, tag = "8")]
    pub(crate) bytes: u64,
}

/// A key of a page, a bound key with its lease, or a change.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Item {
    #[prost(message, required, tag = "1")]
    pub(crate) kv: Version,
    #[prost(message, optional, tag = "2")]
    pub(crate) prev_kv: Option<Version>,
    #[prost(bool, tag = "3")]
    pub(crate) is_deletion: bool,
    /// See [`PageOfChanges::events`](quorate_kv::store::PageOfChanges::events).
    #[prost(uint32, tag = "4")]
    pub(crate) order: u32,
}

/// A [`KeyValue`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Version {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    #[prost(int64, tag = "2")]
    pub(crate) create_revision: i64,
    #[prost(int64, tag = "3")]
    pub(crate) mod_revision: i64,
    #[prost(int64, tag = "4")]
    pub(crate) version: i64,
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) value: Bytes,
    #[prost(int64, tag = "6")]
    pub(crate) lease: i64,
}

impl From<KeyValue> for Version {
    fn from(kv: KeyValue) -> Self {
        Version {
            key: kv.key,
            create_revision: kv.create_revision.0,
            mod_revision: kv.mod_revision.0,
            version: kv.version,
            value: kv.value,
            lease: kv.lease.0,
        }
    }
}

impl From<Version> for KeyValue {
    fn from(version: Version) -> Self {
        KeyValue {
            key: version.key,
            create_revision: Revision(version.create_revision),
            mod_revision: Revision(version.mod_revision),
            version: version.version,
            value: version.value,
            lease: LeaseId(version.lease),
        }
    }
}
