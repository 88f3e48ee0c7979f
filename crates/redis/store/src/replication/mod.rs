//! What a shard keeps for a Redis server that follows the cluster as a replica.
//!
//! Such a replica has an [outbox](crate::capture) in each shard, under a lease. Its records are [`Item`]s. The node that serves
//! the replica merges the outboxes with a [`Sequencer`]. `docs/internals/redis-replicas.md` has the design.

mod sequencer;

use bytes::Bytes;

use crate::capture::Origin;
use crate::collection::End;
use crate::command::{Kind, UnixMillis};
use crate::cross_shard::TransactionId;
use crate::database::Database;
use crate::score::Score;
use crate::slot::{Slot, SlotRange};
use crate::stream::Id;
pub use sequencer::{Gap, Sequencer};

/// For how long a shard keeps a replica's outbox after the last renewal.
pub const LEASE_MS: u64 = 60_000;
/// The most replicas of a cluster. Each has its own copy of every change.
pub const REPLICAS_MAX: usize = 8;

/// One record of a replica's outbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A key has changed.
    Key {
        /// The transaction.
        origin: Origin,
        /// The key's database.
        database: Database,
        /// The key.
        key: Bytes,
        /// In the order in which they take effect.
        edits: Vec<Edit>,
    },
    /// Whole databases have changed. Each shard has such an item for the same command.
    Databases {
        /// The transaction.
        origin: Origin,
        /// The shard's slots.
        slots: SlotRange,
        /// What has happened.
        change: DatabaseChange,
    },
    /// The libraries of functions have changed.
    Functions {
        /// The command.
        origin: Origin,
        /// The new [catalog](crate::script::Script::SetCatalog).
        catalog: Bytes,
    },
    /// This shard has committed a transaction across shards.
    Decided {
        /// The transaction.
        id: TransactionId,
        /// The other shards that apply writes.
        peers: Vec<Slot>,
    },
    /// This shard has applied its last write of such a transaction.
    Applied {
        /// The transaction.
        id: TransactionId,
        /// The shard that has decided it.
        decider: Slot,
    },
    /// This shard has given some slots to a new shard, whose outbox begins empty.
    Split {
        /// The new shard.
        shard: Slot,
    },
}

/// A change of whole databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatabaseChange {
    /// All keys are gone.
    Flush {
        /// None for all databases.
        database: Option<Database>,
    },
    /// Two databases have exchanged their keys.
    Swap {
        /// The databases.
        databases: (Database, Database),
    },
}

/// A change of a key that one Redis command can make.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the comment of each variant explains its fields")]
pub enum Edit {
    /// The key is gone.
    Delete,
    /// The value has another key, whose old value is gone.
    Rename { to: Bytes },
    /// The key is in another database, which did not have it.
    Move { to: Database },
    /// The key expires at this time, or never.
    Deadline { at: Option<UnixMillis> },
    /// The key has a new string, without a deadline.
    String { value: Bytes },
    /// The string has these bytes at an offset. Zeros fill a gap before them.
    Span { offset: u64, bytes: Bytes },
    /// A field of the hash has this value and deadline.
    Field { name: Bytes, value: Bytes, deadline: Option<UnixMillis> },
    /// The set has this member.
    Member { name: Bytes },
    /// The sorted set has this member.
    Scored { name: Bytes, score: Score },
    /// A field or member is gone from a value of this type.
    Remove { kind: Kind, name: Bytes },
    /// The list has another item at one end.
    Push { to: End, item: Bytes },
    /// So many items are gone from one end of the list.
    Cut { from: End, count: u64 },
    /// An item of the list is replaced.
    Replace { index: u64, item: Bytes },
    /// The list has another item beside the first that equals `pivot`.
    Insert { pivot: Bytes, item: Bytes, is_behind: bool },
    /// Equal items are gone: the first `count`, the last `-count`, or all for 0.
    RemoveItems { count: i64, item: Bytes },
    /// The key has the value in this payload, without a deadline.
    Restore { payload: Bytes },
    /// The stream has a new last entry.
    Entry { id: Id, fields: Vec<(Bytes, Bytes)> },
    /// An entry of the stream is gone.
    RemoveEntry { id: Id },
    /// The entries before `first` are gone, or all entries.
    Trim { first: Option<Id> },
    /// The stream has these counters.
    Counters { last_id: Id, added: u64, deleted_id: Id },
    /// A group of the stream has come so far.
    Group { name: Bytes, is_new: bool, last_id: Id, read: Option<u64> },
    /// A group is gone.
    RemoveGroup { name: Bytes },
    /// A group has this consumer, or has lost it with its pending entries.
    Consumer { group: Bytes, name: Bytes, exists: bool },
    /// An entry that exists is pending at a consumer.
    Pending { group: Bytes, id: Id, consumer: Bytes, delivered_at: UnixMillis, deliveries: u64 },
    /// An entry is no longer pending in a group.
    Acknowledge { group: Bytes, id: Id },
}

impl Item {
    /// The transaction that it belongs to.
    fn origin(&self) -> Option<Origin> {
        match *self {
            Item::Key { origin, .. }
            | Item::Databases { origin, .. }
            | Item::Functions { origin, .. } => Some(origin),
            Item::Decided { id, .. } | Item::Applied { id, .. } => Some(Origin::Shared(id)),
            Item::Split { .. } => None,
        }
    }
}

impl Edit {
    /// About how many bytes it takes in memory.
    pub(crate) fn bytes(&self) -> usize {
        let strings = match self {
            Edit::Rename { to: text }
            | Edit::String { value: text }
            | Edit::Span { bytes: text, .. }
            | Edit::Member { name: text }
            | Edit::Scored { name: text, .. }
            | Edit::Remove { name: text, .. }
            | Edit::Push { item: text, .. }
            | Edit::Replace { item: text, .. }
            | Edit::RemoveItems { item: text, .. }
            | Edit::Restore { payload: text }
            | Edit::Group { name: text, .. }
            | Edit::RemoveGroup { name: text }
            | Edit::Acknowledge { group: text, .. } => text.len(),
            Edit::Field { name: one, value: other, .. }
            | Edit::Insert { pivot: one, item: other, .. }
            | Edit::Consumer { group: one, name: other, .. }
            | Edit::Pending { group: one, consumer: other, .. } => one.len() + other.len(),
            Edit::Entry { fields, .. } => {
                fields.iter().map(|it| size_of_val(it) + it.0.len() + it.1.len()).sum()
            }
            _ => 0,
        };
        size_of::<Edit>() + strings
    }
}
