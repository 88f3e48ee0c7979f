//! Change capture: a shard keeps the changes of a feed's keys in a durable *outbox*, until they are in the feed's topic.
//!
//! An outbox is a part of the replicated state, so a change has the same number on every replica. It stays with its shard in a
//! split, and the new shard begins an empty one. `docs/internals/feeds.md` has the design.

use bytes::Bytes;

use crate::command::{Command, Kind, UnixMillis};
use crate::cross_shard::TransactionId;
use crate::database::Database;
use crate::extended::{Extended, Family};
use crate::reply::Reply;
use crate::score::Score;
use crate::slot::{Slot, SlotRange};
use crate::stream::Id;
use crate::task::State;
use crate::wire::Stored;

/// The sizes of a page that mark a read as a [`Glance`]. Earlier versions answer these as any other read.
const GLANCE_NOW: u64 = 1;
const GLANCE_AT_NEWS: u64 = 2;

/// A read that the leader answers from its memory while the outbox [is idle](Outbox::is_idle). It takes no step of Raft, so the
/// shard can sleep. A deposed leader may answer, so the reply is only a hint. Any other outbox gives a [`Page`] as usual.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Glance {
    /// The reply is a [`Page`], without a wait.
    Now,
    /// A long poll. The reply is `Done` once the outbox may have work, and `Missing` if it has had none for a while.
    AtNews,
}

/// A command for the shard that owns the slot `shard`. Each may be repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Capture {
    /// Makes these the shard's feeds, unless it has had a later version. The reply is the shard's last slot, or `Done` if a
    /// transaction is in the way and the command must be sent again.
    Configure {
        /// See above.
        shard: Slot,
        /// Rises with each change of the feeds.
        version: u64,
        /// The outboxes of all other feeds are dropped.
        feeds: Vec<Wanted>,
    },
    /// Reads the oldest changes of an outbox. The reply is a [`Page`].
    Read {
        /// See above.
        shard: Slot,
        /// The feed's id.
        feed: u64,
        /// After how many bytes the page ends.
        bytes_max: u64,
    },
    /// Drops the changes that were delivered, and adds more of the contents that the outbox [owes](Outbox::owes_contents).
    Advance {
        /// See above.
        shard: Slot,
        /// The feed's id.
        feed: u64,
        /// The number of the first change that is still needed.
        delivered: u64,
    },
    /// Begins the outbox of a [Redis replica](crate::replication), under a lease. The reply is as for [`Capture::Configure`], or
    /// `Missing` if the shard has too many replicas. A shard that knows of eventual keys refuses.
    Attach {
        /// See above.
        shard: Slot,
        /// A random id that no feed has.
        feed: u64,
        /// See [`Wanted::bytes_max`].
        bytes_max: u64,
    },
    /// Renews that lease. The reply is the shard's last slot, or `Missing` if the outbox is gone or has overflowed.
    Renew {
        /// See above.
        shard: Slot,
        /// The outbox's id.
        feed: u64,
    },
    /// Drops the outbox of a replica. The reply is the shard's last slot.
    Detach {
        /// See above.
        shard: Slot,
        /// The outbox's id.
        feed: u64,
    },
}

/// A feed that a shard is to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// No id is used twice.
    pub id: u64,
    /// The feed has the keys that begin with this, in all databases.
    pub prefix: Bytes,
    /// An outbox with more bytes takes no further transaction.
    pub bytes_max: u64,
    /// Whether it begins with the keys that exist.
    pub has_contents: bool,
    /// Whether a shard that lacks it begins it. Otherwise that shard has lost changes.
    pub may_begin: bool,
}

/// The state of one feed in one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outbox {
    pub(crate) id: u64,
    pub(crate) prefix: Bytes,
    pub(crate) bytes_max: u64,
    /// The number of the oldest change that it has.
    pub first: u64,
    /// The number of the next change.
    pub next: u64,
    /// The bytes of its changes.
    pub bytes: u64,
    /// The changes below this number may have keys that are in other shards now.
    pub split_at: u64,
    /// Whether its shard was split off, and has delivered nothing yet. The earlier changes of its keys are in another outbox.
    pub has_predecessor: bool,
    /// Whether it has passed its bound. It has taken no change since, and never will.
    pub has_overflowed: bool,
    /// The id of a database, and the number of a position. The keys from there on are not in the feed yet.
    pub(crate) scan: Option<(u64, u64)>,
    /// The slots that may have a [`Job`].
    pub(crate) jobs: Option<SlotRange>,
}

/// The feeds of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Captures {
    pub(crate) version: u64,
    pub(crate) outboxes: Vec<Outbox>,
    /// The ids of the outboxes that belong to Redis replicas, and when their leases end.
    pub(crate) leases: Vec<(u64, UnixMillis)>,
}

/// The rest of a large value, which a feed gets page by page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Job {
    pub(crate) origin: Origin,
    pub(crate) database_id: u64,
    pub(crate) key: Bytes,
    /// Where the next page begins. For a list it is an index in 8 bytes.
    pub(crate) cursor: Bytes,
}

/// The reply to [`Capture::Read`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The shard's slots.
    pub slots: SlotRange,
    /// Whether expired keys are stored. The first feed of a shard removes them all in one step.
    pub has_expired_keys: bool,
    /// None if the shard does not have the feed.
    pub outbox: Option<Outbox>,
    /// Encoded [`Change`]s, or a replica's [items](crate::replication::Item), from [`Outbox::first`] on.
    pub changes: Vec<Bytes>,
}

/// One record of an outbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// What has made it.
    pub origin: Origin,
    /// The shard's time.
    pub at: UnixMillis,
    /// What has changed.
    pub effect: Effect,
}

/// What has made a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// The key was there before the feed reached it.
    Contents,
    /// A command, script or transaction of one shard.
    Local {
        /// The shard's first slot.
        shard: Slot,
        /// The number of the transaction's first change.
        first: u64,
    },
    /// A transaction across shards.
    Shared(TransactionId),
}

/// What has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A key was written.
    Write(Write),
    /// A key is gone.
    Delete {
        /// Its database.
        database: Database,
        /// The key.
        key: Bytes,
        /// Why.
        cause: Cause,
    },
    /// All keys of a database are gone from some slots.
    Flush {
        /// None for all databases.
        database: Option<Database>,
        /// The slots.
        slots: SlotRange,
    },
    /// Two databases have exchanged the keys of some slots.
    Swap {
        /// The databases.
        databases: (Database, Database),
        /// The slots.
        slots: SlotRange,
    },
}

/// Why a key is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A client's command has removed it.
    Command,
    /// Its time is over, or that of its last field.
    Expired,
    /// The memory limit has removed it.
    Evicted,
}

/// A new value, or a change of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The key's database.
    pub database: Database,
    /// The key.
    pub key: Bytes,
    /// The type of its value.
    pub kind: Kind,
    /// Whether the parts begin a new value, instead of changing the old one.
    pub is_new: bool,
    /// Whether more parts must follow until the value is complete.
    pub is_partial: bool,
    /// When the key expires.
    pub deadline: Option<UnixMillis>,
    /// The bytes of a string, or the elements of another value.
    pub length: u64,
    /// The oldest entry of a stream, if it has one.
    pub first_id: Option<Id>,
    /// In the order in which they take effect.
    pub parts: Vec<Part>,
}

/// A part of a value, or a change of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// A whole string.
    Value(Bytes),
    /// Some bytes of a long string, after their offset. Bytes that no span has are zeros.
    Span((u64, Bytes)),
    /// A field of a hash.
    Field {
        /// Its name.
        name: Bytes,
        /// Its value.
        value: Bytes,
        /// When it expires.
        deadline: Option<UnixMillis>,
    },
    /// A member of a set.
    Member(Bytes),
    /// A member of a sorted set.
    Scored((Bytes, Score)),
    /// Elements of a list take the place of others.
    Splice(Splice),
    /// An entry of a stream, with its names and values.
    Entry((Id, Vec<(Bytes, Bytes)>)),
    /// A task of a queue.
    Task {
        /// Its id.
        id: Bytes,
        /// Its state.
        state: State,
        /// Its payload.
        payload: Bytes,
    },
    /// The field, member or task with this name is gone.
    Removed(Bytes),
    /// This entry of a stream is gone.
    RemovedEntry(Id),
}

/// A change of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Splice {
    /// Where it happens.
    pub index: u64,
    /// How many elements are removed from there on.
    pub removed: u64,
    /// The elements that are put there.
    pub items: Vec<Bytes>,
}

impl Glance {
    /// The command for a feed's outbox in the shard that owns a slot.
    pub fn at(self, shard: Slot, feed: u64) -> Capture {
        let bytes_max = if self == Glance::Now { GLANCE_NOW } else { GLANCE_AT_NEWS };
        Capture::Read { shard, feed, bytes_max }
    }

    /// The glance that a command is, with its slot and its feed.
    pub fn of(command: &Command) -> Option<(Glance, Slot, u64)> {
        let Command::Extended(extended) = command else { return None };
        let Extended::Capture(Capture::Read { shard, feed, bytes_max }) = **extended else {
            return None;
        };
        match bytes_max {
            GLANCE_NOW => Some((Glance::Now, shard, feed)),
            GLANCE_AT_NEWS => Some((Glance::AtNews, shard, feed)),
            _ => None,
        }
    }
}

impl Capture {
    /// The slot that routes it.
    pub fn shard(&self) -> Slot {
        let (Capture::Configure { shard, .. }
        | Capture::Read { shard, .. }
        | Capture::Advance { shard, .. }
        | Capture::Attach { shard, .. }
        | Capture::Renew { shard, .. }
        | Capture::Detach { shard, .. }) = self;
        *shard
    }
}

impl Outbox {
    /// Whether a relay has nothing to do here.
    pub fn is_idle(&self) -> bool {
        self.first == self.next && !self.has_overflowed && !self.owes_contents()
    }

    /// Whether keys from before the feed's beginning are still to come.
    pub fn is_scanning(&self) -> bool {
        self.scan.is_some()
    }

    /// The same, or the rest of a large value.
    pub fn owes_contents(&self) -> bool {
        !self.has_overflowed && (self.is_scanning() || self.jobs.is_some())
    }
}

impl Captures {
    /// Those of a shard that is split off, whose feeds begin with a number.
    pub(crate) fn of_new_shard(&self, first_change: u64) -> Captures {
        let first = |outbox| if self.is_replica(outbox) { 0 } else { first_change };
        let empty = |outbox| Outbox {
            first: first(outbox),
            next: first(outbox),
            bytes: 0,
            split_at: 0,
            has_predecessor: true,
            ..Outbox::clone(outbox)
        };
        Captures { outboxes: self.outboxes.iter().map(empty).collect(), ..self.clone() }
    }

    /// Whether an outbox belongs to a Redis replica.
    pub(crate) fn is_replica(&self, outbox: &Outbox) -> bool {
        self.leases.iter().any(|(id, _)| *id == outbox.id)
    }
}

impl Page {
    /// The page in a reply, if that is one.
    pub fn from_reply(reply: &Reply) -> Option<Page> {
        let Reply::Value(bytes) = reply else { return None };
        Page::decode(bytes.clone()).ok()
    }
}

impl Change {
    /// Reads one of [`Page::changes`].
    pub fn read(bytes: Bytes) -> Option<Change> {
        Change::decode(bytes).ok()
    }
}

impl Part {
    /// About how many bytes it has in a topic.
    pub(crate) fn bytes(&self) -> usize {
        const OVERHEAD_BYTES: usize = 32;
        let string = |bytes: &Bytes| bytes.len() + OVERHEAD_BYTES;
        match self {
            Part::Value(text)
            | Part::Span((_, text))
            | Part::Member(text)
            | Part::Scored((text, _))
            | Part::Removed(text) => string(text),
            Part::Field { name, value, .. } | Part::Task { id: name, payload: value, .. } => {
                string(name) + string(value)
            }
            Part::Splice(splice) => OVERHEAD_BYTES + splice.items.iter().map(string).sum::<usize>(),
            Part::Entry((_, fields)) => {
                fields.iter().map(|(name, value)| string(name) + string(value)).sum()
            }
            Part::RemovedEntry(_) => OVERHEAD_BYTES,
        }
    }
}

impl From<Capture> for Command {
    fn from(command: Capture) -> Self {
        Extended::Capture(command).into()
    }
}

impl Family for Capture {
    fn is_read(&self) -> bool {
        matches!(self, Capture::Read { .. })
    }

    fn gives_values(&self) -> bool {
        self.is_read()
    }

    fn takes_room(&self) -> bool {
        false
    }

    fn for_each_key(&self, _: &mut dyn FnMut(&Bytes)) {}

    fn bytes(&self) -> usize {
        let Capture::Configure { feeds, .. } = self else { return 0 };
        feeds.iter().map(|feed| feed.prefix.len()).sum()
    }
}
