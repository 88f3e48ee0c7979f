//! What a shard can be asked. Many commands of the client protocol are one of these with other options: `SETNX`, `SETEX`,
//! `GETSET` and `SET` are all [`Command::Set`].

use bytes::Bytes;

use crate::collection::Collection;
use crate::database::Database;
use crate::extended::Extended;
use crate::level::StoreLevel;
use crate::number::Decimal;
use crate::reply::Reply;
use crate::slot::{Position, Slot};

pub use quorate_core::UnixMillis;

/// Added to the limit of a [`Command::Clear`]. Versions before collections take it for a number.
pub const ONLY_LIVE: u32 = 1 << 31;

/// The longest key, field or member that fits into a key of the engine, in bytes. Longer ones need
/// [`StoreLevel::Unbounded`](crate::StoreLevel::Unbounded).
pub const KEY_BYTES_MAX: usize = 32 << 10;
/// The longest value that every feature level and memory budget allows. Longer values are [large](crate::large).
pub const VALUE_BYTES_MAX: usize = 16 << 20;
/// The longest paged string, in bytes. As in Redis, an integer of 64 bits may begin at the highest bit offset.
pub const BITMAP_BYTES_MAX: usize = (512 << 20) + 8;
/// The most bytes of strings that one command reads to combine or to compare them: other clients wait for it.
pub const STRINGS_BYTES_MAX: usize = 256 << 20;
/// The most bytes of records that one command, transaction or script writes: every replica holds them in memory.
pub const WRITTEN_BYTES_MAX: u64 = 256 << 20;
/// The most bytes that it reads and writes in all. Here a record counts each time that it is used.
pub const WORK_BYTES_MAX: u64 = 2 << 30;
/// How many watched keys a shard remembers.
pub const WATCHES_MAX: usize = 1 << 18;

/// Up to how many elements [`Command::Describe`] looks at.
pub const DESCRIBED_MAX: u64 = 512;

/// The most bytes of the replies to a batch that begins with [`Command::KEEP_SHORT`].
pub const SHORT_BATCH_BYTES: usize = 256 << 10;

/// A request to one shard. All its keys must be in slots of that shard; else it is answered
/// [`Moved`](crate::Reply::Moved), and nothing of it happens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Reads a string.
    Get {
        /// Its key.
        key: Bytes,
    },
    /// Reads strings. A key without one is answered `Missing`.
    GetMany {
        /// Their keys.
        keys: Vec<Bytes>,
    },
    /// Reads a string and changes when it expires.
    GetAndExpire {
        /// Its key.
        key: Bytes,
        /// When it expires from now on.
        expiry: Expiry,
    },
    /// Reads a string and deletes it.
    GetAndDelete {
        /// Its key.
        key: Bytes,
    },
    /// Reads a part of a string.
    GetRange {
        /// Its key.
        key: Bytes,
        /// The first byte. A negative number counts from the end.
        start: i64,
        /// The last byte, which is included. A negative number counts from the end.
        end: i64,
    },
    /// Reads the length of a string.
    Length {
        /// Its key.
        key: Bytes,
    },
    /// Sets a string.
    Set(Set),
    /// Sets strings that never expire.
    SetMany {
        /// Keys and values. Of two with one key, the later counts.
        pairs: Vec<(Bytes, Bytes)>,
        /// Whether nothing is set if one of the keys exists. Then the reply is 1 or 0.
        only_if_none_exists: bool,
    },
    /// Sets strings with one expiry. The reply is `Done`, or `Missing` if nothing was set.
    SetExpiring {
        /// Keys and values. Of two with one key, the later counts.
        pairs: Vec<(Bytes, Bytes)>,
        /// When they expire.
        expiry: Expiry,
        /// What must hold for every key.
        condition: SetCondition,
    },
    /// Appends to a string, and answers its new length.
    Append {
        /// Its key.
        key: Bytes,
        /// What is appended.
        value: Bytes,
    },
    /// Writes over a part of a string, and answers its new length.
    SetRange {
        /// Its key.
        key: Bytes,
        /// Where the part begins. Zeros fill what is missing before it.
        offset: u64,
        /// What is written.
        value: Bytes,
    },
    /// Adds to an integer, and answers the sum.
    Increment {
        /// Its key.
        key: Bytes,
        /// What is added.
        by: i64,
    },
    /// Adds to a decimal number, and answers the sum.
    IncrementDecimal {
        /// Its key.
        key: Bytes,
        /// What is added.
        by: Decimal,
    },
    /// Deletes keys, and answers how many existed.
    Delete {
        /// The keys.
        keys: Vec<Bytes>,
    },
    /// Counts the keys that exist. A key that is named twice counts twice.
    Exists {
        /// The keys.
        keys: Vec<Bytes>,
    },
    /// Reads the type of a value.
    Type {
        /// Its key.
        key: Bytes,
    },
    /// Changes when a key expires. Answers 1 if it did, and else 0.
    Expire {
        /// The key.
        key: Bytes,
        /// When it expires from now on. `Never` counts as a change only if the key had a time.
        expiry: Expiry,
        /// When to leave it as it is.
        condition: ExpireCondition,
    },
    /// How many milliseconds a key has left: -1 if it never expires, -2 if it does not exist.
    TimeLeft {
        /// The key.
        key: Bytes,
    },
    /// When a key expires, as [`UnixMillis`]: -1 if never, -2 if it does not exist.
    ExpiryTime {
        /// The key.
        key: Bytes,
    },
    /// Moves a value to another key.
    Rename {
        /// The old key.
        from: Bytes,
        /// The new key.
        to: Bytes,
        /// Whether nothing happens if the new key exists. Then the reply is 1 or 0.
        only_if_missing: bool,
    },
    /// Copies a value to another key. Answers 1 if it did, and else 0.
    Copy {
        /// The key that is read.
        from: Bytes,
        /// The key that is written.
        to: Bytes,
        /// Whether to write over a value that is there.
        replace: bool,
    },
    /// As [`Command::Copy`], to a key in another database.
    CopyTo {
        /// The key that is read.
        from: Bytes,
        /// The key that is written.
        to: Bytes,
        /// The database of `to`.
        database: Database,
        /// Whether to write over a value that is there.
        replace: bool,
    },
    /// Moves a key to another database, unless it exists there. Answers 1 if it did, and else 0.
    Move {
        /// The key.
        key: Bytes,
        /// Its new database.
        database: Database,
    },
    /// A single command in a database other than 0. [`Command::in_database`] makes it.
    InDatabase(Database, Box<Command>),
    /// Walks the keys.
    Scan(Scan),
    /// Counts the keys of this shard's slots from one on, up to the next slot that is another shard's.
    Count {
        /// The first slot.
        from: Slot,
        /// The last slot to count.
        upto: Slot,
    },
    /// Deletes keys from a place on, up to the next slot that is another shard's.
    Clear {
        /// Where to begin.
        from: Position,
        /// The last slot to look into.
        upto: Slot,
        /// How many keys to delete before it returns. With [`ONLY_LIVE`] added, expired ones don't count.
        limit: u32,
    },
    /// Moves the shard's time, so that more of what has expired is removed.
    Tick,
    /// Does something with hashes, lists, sets or sorted sets.
    Collection(Collection),
    /// A command of one of the other families. It is in a box, so that the usual commands stay small.
    Extended(Box<Extended>),
    /// Tells what a value is made of: a list of its type, its length, the bytes of its longest part, and whether all parts are
    /// integers (1 or 0). Of a value with more than [`DESCRIBED_MAX`] elements only the first two are told.
    Describe {
        /// Its key.
        key: Bytes,
    },
    /// Answers some bytes that are others once the value has changed, and `Missing` if there is none.
    Version {
        /// Its key.
        key: Bytes,
    },
    /// Answers a version that every later write to the key invalidates, even one that restores the old value.
    Watch {
        /// The key, which may be missing.
        key: Bytes,
    },
    /// Makes the store follow the rules of a level from the next entry on. The level never falls.
    RaiseLevel(StoreLevel),
    /// A transaction that happens only if some values are as they were. Else the reply is `Missing`. At every level it is
    /// refused whole if one of its keys has moved; a [`Command::Transaction`] may then execute its other commands.
    Guarded {
        /// Keys, and what [`Command::Watch`] or [`Command::Version`] has answered for each: none for `Missing`.
        versions: Vec<(Bytes, Option<Bytes>)>,
        /// See [`Command::Transaction`].
        commands: Vec<Command>,
    },
    /// Several commands, carried out one after the other, with nothing between them. The reply is a list with one for each. If
    /// they would be too long together, the list ends early; the other commands did not happen, and can be sent again. It holds
    /// no other `Batch` and no `Transaction`.
    Batch(Vec<Command>),
    /// The same, but the list is never shorter. From [`StoreLevel::Bounded`] on, a transaction that passes a
    /// [limit](crate::Refusal::is_limit) has no effect, and its reply is that refusal.
    Transaction(Vec<Command>),
}

/// See [`Command::Set`]. The reply is `Done`, or `Missing` if the condition did not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Set {
    /// The key.
    pub key: Bytes,
    /// Its new value.
    pub value: Bytes,
    /// When it expires.
    pub expiry: Expiry,
    /// When to leave all as it is.
    pub condition: SetCondition,
    /// Whether to answer the string that was there, or `Missing`, instead.
    pub gives_old: bool,
}

/// When a key is to expire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Expiry {
    /// Never.
    #[default]
    Never,
    /// When it was to expire before.
    Keep,
    /// So many milliseconds after the command's time.
    In(u64),
    /// At a time.
    At(UnixMillis),
}

/// When a key may be set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SetCondition {
    /// In any case.
    #[default]
    Always,
    /// If it does not exist.
    Missing,
    /// If it exists.
    Exists,
}

/// When the time of a key may be changed. A key that never expires counts as one that expires later than any other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpireCondition {
    /// Only if it has none.
    pub only_if_none: bool,
    /// Only if it has one.
    pub only_if_some: bool,
    /// Only to a later time.
    pub only_later: bool,
    /// Only to an earlier time.
    pub only_earlier: bool,
}

/// Walks the keys of this shard from a place on, up to the next slot that is another shard's. A key that is there during the
/// whole walk is found at least once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// Where to begin.
    pub from: Position,
    /// The last slot to look into.
    pub upto: Slot,
    /// After how many keys to return, whether they match or not. Keys of the same hash come together, so there may be some more.
    pub limit: u32,
    /// Which keys to answer, if not all: see [`crate::pattern`].
    pub pattern: Option<Bytes>,
    /// Of which type, if not any.
    pub kind: Option<Kind>,
}

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// A string of bytes.
    String,
    /// Values by the names of their fields.
    Hash,
    /// Values in the order in which they were put.
    List,
    /// Names.
    Set,
    /// Names in the order of their scores.
    SortedSet,
    /// Entries in the order of their ids, and the groups that read them.
    Stream,
    /// A queue of tasks.
    Tasks,
}

impl Kind {
    /// The name that `TYPE` answers with.
    pub fn name(self) -> &'static str {
        match self {
            Kind::String => "string",
            Kind::Hash => "hash",
            Kind::List => "list",
            Kind::Set => "set",
            Kind::SortedSet => "zset",
            Kind::Stream => "stream",
            Kind::Tasks => "tasks",
        }
    }
}

impl Command {
    /// Whether it changes nothing, so that it needs no entry in the log.
    #[inline]
    pub fn is_read(&self) -> bool {
        match self {
            Command::Get { .. } => true,
            Command::Set(_) => false,
            _ => self.is_any_read(),
        }
    }

    /// The key of a `GET` or a `SET`. Most commands are such, so the questions that each is asked on its way begin with this.
    #[inline]
    pub(crate) fn plain_key(&self) -> Option<&Bytes> {
        match self {
            Command::Get { key } | Command::Set(Set { key, .. }) => Some(key),
            _ => None,
        }
    }

    fn is_any_read(&self) -> bool {
        match self {
            Command::Get { .. }
            | Command::GetMany { .. }
            | Command::GetRange { .. }
            | Command::Length { .. }
            | Command::Exists { .. }
            | Command::Type { .. }
            | Command::TimeLeft { .. }
            | Command::ExpiryTime { .. }
            | Command::Describe { .. }
            | Command::Version { .. }
            | Command::Scan(_)
            | Command::Count { .. } => true,
            Command::InDatabase(_, command) => command.is_read(),
            Command::Collection(collection) => collection.is_read(),
            Command::Extended(extended) => extended.family().is_read(),
            Command::GetAndExpire { .. }
            | Command::GetAndDelete { .. }
            | Command::Set(_)
            | Command::SetMany { .. }
            | Command::SetExpiring { .. }
            | Command::Append { .. }
            | Command::SetRange { .. }
            | Command::Increment { .. }
            | Command::IncrementDecimal { .. }
            | Command::Delete { .. }
            | Command::Expire { .. }
            | Command::Rename { .. }
            | Command::Copy { .. }
            | Command::CopyTo { .. }
            | Command::Move { .. }
            | Command::Clear { .. }
            | Command::Watch { .. }
            | Command::RaiseLevel(_)
            | Command::Tick => false,
            Command::Batch(commands)
            | Command::Transaction(commands)
            | Command::Guarded { commands, .. } => commands.iter().all(Command::is_read),
        }
    }

    /// Begins a [batch](Command::Batch) of reads that is to end before its replies are longer than [`SHORT_BATCH_BYTES`]. It asks
    /// for nothing, so a version that does not know this meaning answers the batch as any other.
    ///
    /// Its own reply is the [memory](Reply::memory) of the first reply that was left out, or 0. It may also begin a transaction
    /// of reads, whose replies are left out all together.
    pub const KEEP_SHORT: Command = Command::Exists { keys: Vec::new() };

    /// Ends a batch or transaction whose reads are not to count as accesses for eviction. It too asks for nothing.
    pub const NO_TOUCH: Command = Command::GetMany { keys: Vec::new() };

    /// Whether it is a batch of reads that begins with [`Command::KEEP_SHORT`].
    pub fn is_short_batch(&self) -> bool {
        matches!(self, Command::Batch(reads) if reads.first() == Some(&Command::KEEP_SHORT))
            && self.is_read()
    }

    /// The commands of a batch, or else the command itself.
    pub fn parts(&self) -> &[Command] {
        match self {
            Command::Batch(commands) => commands,
            command => std::slice::from_ref(command),
        }
    }

    /// The commands of a batch or a transaction, or else the command itself.
    pub fn commands(&self) -> &[Command] {
        match self {
            Command::Transaction(commands) | Command::Guarded { commands, .. } => commands,
            _ => self.parts(),
        }
    }

    /// Its reply, from those of its [commands](Command::commands).
    pub fn reply_of(&self, mut replies: Vec<Reply>) -> Reply {
        match self {
            Command::Batch(_) | Command::Transaction(_) | Command::Guarded { .. } => {
                Reply::List(replies)
            }
            _ => replies.pop().unwrap_or(Reply::Missing),
        }
    }

    /// Whether it sets a string, and its reply does not depend on any data.
    pub fn is_blind_set(&self) -> bool {
        matches!(
            self.unwrapped().1,
            Command::Set(Set { condition: SetCondition::Always, gives_old: false, .. })
        )
    }

    /// Whether its reply has values, so that it may be long.
    pub fn gives_values(&self) -> bool {
        match self {
            Command::Set(set) => set.gives_old,
            Command::InDatabase(_, command) => command.gives_values(),
            Command::Collection(collection) => collection.gives_values(),
            Command::Extended(extended) => extended.family().gives_values(),
            Command::Get { .. }
            | Command::GetMany { .. }
            | Command::GetRange { .. }
            | Command::GetAndExpire { .. }
            | Command::GetAndDelete { .. }
            | Command::Scan(_) => true,
            _ => false,
        }
    }

    /// Whether a node may refuse it because its disk is full: it may make the data larger.
    pub fn takes_room(&self) -> bool {
        match self {
            Command::Set(_)
            | Command::SetMany { .. }
            | Command::SetExpiring { .. }
            | Command::Append { .. }
            | Command::SetRange { .. }
            | Command::Increment { .. }
            | Command::IncrementDecimal { .. }
            | Command::CopyTo { .. }
            | Command::Copy { .. } => true,
            Command::InDatabase(_, command) => command.takes_room(),
            Command::Collection(collection) => collection.takes_room(),
            Command::Extended(extended) => extended.family().takes_room(),
            Command::Batch(commands)
            | Command::Transaction(commands)
            | Command::Guarded { commands, .. } => commands.iter().any(Command::takes_room),
            _ => false,
        }
    }

    /// Whether `maxmemory` refuses it as the first write of a script. As in Redis, `SMOVE` passes.
    pub(crate) fn needs_memory(&self) -> bool {
        self.takes_room()
            && !matches!(self.unwrapped().1, Command::Collection(Collection::MoveMember { .. }))
    }

    /// Visits each of its keys. For a batch these are the keys of all its commands.
    pub fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        match self {
            Command::Get { key }
            | Command::GetAndExpire { key, .. }
            | Command::GetAndDelete { key }
            | Command::GetRange { key, .. }
            | Command::Length { key }
            | Command::Set(Set { key, .. })
            | Command::Append { key, .. }
            | Command::SetRange { key, .. }
            | Command::Increment { key, .. }
            | Command::IncrementDecimal { key, .. }
            | Command::Type { key }
            | Command::Expire { key, .. }
            | Command::TimeLeft { key }
            | Command::Describe { key }
            | Command::Version { key }
            | Command::Watch { key }
            | Command::Move { key, .. }
            | Command::ExpiryTime { key } => visit(key),
            Command::InDatabase(_, command) => command.for_each_key(visit),
            Command::Collection(collection) => collection.for_each_key(visit),
            Command::Extended(extended) => extended.family().for_each_key(visit),
            Command::GetMany { keys } | Command::Delete { keys } | Command::Exists { keys } => {
                keys.iter().for_each(visit);
            }
            Command::SetMany { pairs, .. } | Command::SetExpiring { pairs, .. } => {
                pairs.iter().for_each(|(key, _)| visit(key))
            }
            Command::Rename { from, to, .. }
            | Command::Copy { from, to, .. }
            | Command::CopyTo { from, to, .. } => {
                visit(from);
                visit(to);
            }
            Command::Scan(_)
            | Command::Clear { .. }
            | Command::Count { .. }
            | Command::RaiseLevel(_)
            | Command::Tick => {}
            Command::Batch(commands) | Command::Transaction(commands) => {
                commands.iter().for_each(|command| command.for_each_key(visit));
            }
            Command::Guarded { versions, commands } => {
                versions.iter().for_each(|(key, _)| visit(key));
                commands.iter().for_each(|command| command.for_each_key(visit));
            }
        }
    }

    /// About how many bytes it has.
    pub fn bytes(&self) -> usize {
        // The most frequent commands are measured several times on their way, so they skip the visitor.
        match self {
            Command::Get { key } => return key.len(),
            Command::Set(set) => return set.key.len() + set.value.len(),
            _ => {}
        }
        let mut bytes = 0;
        self.for_each_key(&mut |key| bytes += key.len());
        bytes
            + match self.unwrapped().1 {
                Command::Set(set) => set.value.len(),
                Command::Append { value, .. } | Command::SetRange { value, .. } => value.len(),
                Command::SetMany { pairs, .. } | Command::SetExpiring { pairs, .. } => {
                    pairs.iter().map(|(_, value)| value.len()).sum()
                }
                Command::Collection(collection) => collection.bytes(),
                Command::Extended(extended) => extended.family().bytes(),
                _ => 0,
            }
    }

    /// Visits the slot of each of its keys, or the slot in which a walk begins. For a batch these are the slots of all its
    /// commands; a tick has none.
    pub fn for_each_slot(&self, visit: &mut dyn FnMut(Slot)) {
        match self {
            Command::Scan(Scan { from, .. }) | Command::Clear { from, .. } => visit(from.slot()),
            Command::Count { from, .. } => visit(*from),
            Command::Get { key } | Command::Set(Set { key, .. }) => visit(Slot::of(key)),
            Command::InDatabase(_, command) => command.for_each_slot(visit),
            Command::Batch(commands) | Command::Transaction(commands) => {
                commands.iter().for_each(|command| command.for_each_slot(visit));
            }
            _ => self.for_each_key(&mut |key| visit(Slot::of(key))),
        }
    }

    /// Whether it has no keys in different slots.
    pub fn is_in_one_slot(&self) -> bool {
        let (mut first, mut is_one) = (None, true);
        self.for_each_slot(&mut |slot| is_one &= *first.get_or_insert(slot) == slot);
        is_one
    }

    /// The slot of its first key.
    pub fn slot(&self) -> Option<Slot> {
        if let Command::Batch(commands) = self {
            return commands.iter().find_map(Command::slot);
        }
        let mut first = None;
        self.for_each_slot(&mut |slot| first = first.or(Some(slot)));
        first
    }
}
