//! The names that Redis gives to the changes of keys, for keyspace notifications.

use bytes::Bytes;

use super::elements::Elements;
use super::value::Value;
use crate::bitmap::Bitmap;
use crate::collection::{Collection, End, HashAction, How, ListAction, SortedAction, Span};
use crate::command::{Command, Expiry, Kind, UnixMillis};
use crate::database::Database;
use crate::dump::{Dump, Existing};
use crate::eviction::Eviction;
use crate::extended::Extended;
use crate::field_expiry::FieldExpiry;
use crate::lock::Lock;
use crate::stream::{Action, GroupAction, Stream};
use crate::task::Task;

/// The letter of an event's class, and its name.
pub(super) type Name = (u8, &'static str);

/// The only event that is not in the database of its [`Change`], but in that of its command.
pub(super) const MOVE_FROM: Name = (b'g', "move_from");
const NEW: Name = (b'n', "new");
const DEL: Name = (b'g', "del");
const SET: Name = (b'$', "set");
const EXPIRE: Name = (b'g', "expire");
const EXPIRED: Name = (b'x', "expired");
const HSET: Name = (b'h', "hset");
const HEXPIRE: Name = (b'h', "hexpire");
const HEXPIRED: Name = (b'x', "hexpired");

/// The record of a key before and after it was written.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) database: Database,
    pub(super) key: Bytes,
    pub(super) before: Option<Value>,
    pub(super) after: Option<Value>,
}

impl Change {
    /// The events of this change by a command at a time, each with its key.
    pub(super) fn events<'a>(&'a self, by: &'a Command, now: UnixMillis) -> Vec<(Name, &'a Bytes)> {
        let was_live = self.before.as_ref().is_some_and(|value| value.is_live(now));
        let mut names = match &self.before {
            Some(value) if value.deadline.is_some_and(|deadline| deadline <= now) => vec![EXPIRED],
            // Its last field has expired.
            Some(_) if !was_live => vec![HEXPIRED, DEL],
            _ => Vec::new(),
        };
        if (!was_live || replaces_key(by)) && self.after.is_some() {
            names.push(NEW);
        }
        let mut events: Vec<_> = names.into_iter().map(|name| (name, &self.key)).collect();
        match by {
            _ if !was_live && self.after.is_none() => {}
            Command::Rename { from, .. } if *from == self.key => {}
            Command::Rename { from, to, .. } => {
                events.extend([((b'g', "rename_from"), from), ((b'g', "rename_to"), to)]);
            }
            _ => events.extend(self.names(by, now).into_iter().map(|name| (name, &self.key))),
        }
        events
    }

    fn names(&self, by: &Command, now: UnixMillis) -> Vec<Name> {
        match by {
            Command::Set(set) => self.set(set.expiry),
            Command::SetExpiring { expiry, .. } => self.set(*expiry),
            Command::SetMany { .. } => vec![SET],
            Command::Append { .. } => vec![(b'$', "append")],
            Command::SetRange { .. } => vec![(b'$', "setrange")],
            Command::Increment { .. } => vec![(b'$', "incrby")],
            Command::IncrementDecimal { .. } => vec![(b'$', "incrbyfloat")],
            Command::Move { .. } if self.after.is_none() => Vec::new(),
            Command::Move { .. } => vec![MOVE_FROM, (b'g', "move_to")],
            Command::Copy { .. } | Command::CopyTo { .. } => vec![(b'g', "copy_to")],
            Command::Expire { expiry, .. } | Command::GetAndExpire { expiry, .. } => match expiry {
                _ if self.after.is_none() => vec![EXPIRED],
                Expiry::In(_) | Expiry::At(_) => vec![EXPIRE],
                _ if self.before == self.after => Vec::new(),
                _ => vec![(b'g', "persist")],
            },
            Command::Collection(command) => self.of_collection(command),
            Command::Extended(command) => self.of_extended(command, now),
            // Expired fields were removed beside a command.
            Command::Tick => vec![HEXPIRED],
            _ => self.then_deleted(&[]),
        }
    }

    /// The events of a command that sets a string.
    fn set(&self, expiry: Expiry) -> Vec<Name> {
        match expiry {
            _ if self.after.is_none() => vec![EXPIRED],
            Expiry::In(_) | Expiry::At(_) => vec![SET, EXPIRE],
            Expiry::Never | Expiry::Keep => vec![SET],
        }
    }

    /// The events of a command that deletes a key with its last element.
    fn then_deleted(&self, names: &[Name]) -> Vec<Name> {
        names.iter().copied().chain(self.after.is_none().then_some(DEL)).collect()
    }

    /// The event of a command that stores its result, and deletes the key if that is empty.
    fn or_deleted(&self, name: Name) -> Vec<Name> {
        vec![if self.after.is_some() { name } else { DEL }]
    }

    fn of_collection(&self, command: &Collection) -> Vec<Name> {
        let push = |to: &End| (b'l', if *to == End::First { "lpush" } else { "rpush" });
        let pop = |from: &End| (b'l', if *from == End::First { "lpop" } else { "rpop" });
        let name = match command {
            Collection::Named { kind: Kind::Hash, .. } => (b'h', "hdel"),
            Collection::Named { kind: Kind::Set, .. } => (b's', "srem"),
            Collection::Named { .. } => (b'z', "zrem"),
            Collection::Hash { action: HashAction::Increment { .. }, .. } => (b'h', "hincrby"),
            Collection::Hash { action: HashAction::IncrementDecimal { .. }, .. } => {
                (b'h', "hincrbyfloat")
            }
            Collection::Hash { .. } => HSET,
            Collection::Draw { .. } => (b's', "spop"),
            Collection::MoveMember { from, .. } if *from == self.key => (b's', "srem"),
            Collection::Add { .. } | Collection::MoveMember { .. } => (b's', "sadd"),
            Collection::Sorted { action, .. } => (b'z', of_sorted_set(action)),
            Collection::KeepRange { .. } => return self.or_deleted((b'z', "zrangestore")),
            Collection::Combine(combine) => {
                return self.or_deleted(match (combine.kind, combine.how) {
                    (Kind::Set, How::Intersection) => (b's', "sinterstore"),
                    (Kind::Set, How::Union) => (b's', "sunionstore"),
                    (Kind::Set, How::Difference) => (b's', "sdiffstore"),
                    (_, How::Intersection) => (b'z', "zinterstore"),
                    (_, How::Union) => (b'z', "zunionstore"),
                    (_, How::Difference) => (b'z', "zdiffstore"),
                });
            }
            Collection::List { action, .. } => match action {
                ListAction::Push { to, .. } => push(to),
                ListAction::Set { .. } => (b'l', "lset"),
                ListAction::Insert { .. } => (b'l', "linsert"),
                ListAction::Remove { .. } => (b'l', "lrem"),
                _ => (b'l', "ltrim"),
            },
            Collection::MoveItem { from, to, taken, put } if from == to => {
                return vec![push(put), pop(taken)];
            }
            Collection::MoveItem { to, put, .. } if *to == self.key => push(put),
            Collection::MoveItem { taken: from, .. }
            | Collection::Pop { kind: Kind::List, from, .. } => pop(from),
            Collection::Pop { from: End::First, .. } => (b'z', "zpopmin"),
            Collection::Pop { .. } => (b'z', "zpopmax"),
            Collection::Await { .. } => return Vec::new(),
        };
        self.then_deleted(&[name])
    }

    fn of_extended(&self, command: &Extended, now: UnixMillis) -> Vec<Name> {
        match command {
            Extended::Eviction(Eviction::Evict { .. }) => vec![(b'e', "evicted")],
            Extended::FieldExpiry(command) => self.of_fields(command, now),
            Extended::Lock(
                Lock::SetFenced { expiry, .. }
                | Lock::Fill { expiry, .. }
                | Lock::SetIfEqual { expiry, .. }
                | Lock::SetIf { expiry, .. },
            ) => self.set(*expiry),
            // Locks and rate limits are strings.
            Extended::Lock(_) | Extended::RateLimit(_) => self.or_deleted(SET),
            Extended::Bitmap(Bitmap::Combine { .. }) => self.or_deleted(SET),
            Extended::Bitmap(Bitmap::Write { offset: None, .. }) => vec![(b'$', "append")],
            Extended::Bitmap(Bitmap::Write { .. }) => vec![(b'$', "setrange")],
            Extended::Bitmap(_) if self.before == self.after => Vec::new(),
            Extended::Bitmap(_) => vec![(b'$', "setbit")],
            Extended::Cardinality(_) => vec![(b'$', "pfadd")],
            Extended::Dump(_) => self.or_deleted((b'g', "restore")),
            Extended::Geo(_) => self.or_deleted((b'z', "geosearchstore")),
            Extended::Sort(_) => self.or_deleted((b'l', "sortstore")),
            Extended::Stream(command) => {
                self.of_stream(command, now).iter().map(|name| (b't', *name)).collect()
            }
            Extended::Task(command) => self.then_deleted(of_task(command).as_slice()),
            // A script's writes come as commands of their own.
            Extended::AllKeys(_)
            | Extended::Block(_)
            | Extended::Capture(_)
            | Extended::CrossShard(_)
            | Extended::Eviction(_)
            | Extended::Merge(_)
            | Extended::Message(_)
            | Extended::Script(_)
            | Extended::Statistics(_) => Vec::new(),
        }
    }

    fn of_stream(&self, command: &Stream, now: UnixMillis) -> &'static [&'static str] {
        let length = |value: &Option<Value>| {
            let live = value.as_ref().filter(|value| value.is_live(now));
            live.and_then(|value| Elements::of(&self.key, value).ok()?).map_or(0, |it| it.length)
        };
        match command {
            Stream::Entries { action, .. } => match action {
                Action::Add { .. } | Action::AddAndTrim { .. }
                    if length(&self.after) > length(&self.before) =>
                {
                    &["xadd"]
                }
                Action::Add { .. } | Action::AddAndTrim { .. } => &["xadd", "xtrim"],
                Action::Append { .. } | Action::AppendWithMetadata { .. } => &["xadd"],
                Action::SetId { .. } => &["xsetid"],
                _ if length(&self.after) == length(&self.before) => &[],
                Action::Delete { .. }
                | Action::Remove { .. }
                | Action::Erase { .. }
                | Action::EraseForGood { .. } => &["xdel"],
                _ => &["xtrim"],
            },
            Stream::Group { action, .. } => match action {
                GroupAction::Create { .. } | GroupAction::CreateOrdered { .. } => {
                    &["xgroup-create"]
                }
                GroupAction::Move(_) => &["xgroup-setid"],
                GroupAction::Destroy => &["xgroup-destroy"],
                GroupAction::AddConsumer(_) => &["xgroup-createconsumer"],
                GroupAction::RemoveConsumer(_) => &["xgroup-delconsumer"],
                _ => &[],
            },
            _ => &[],
        }
    }

    fn of_fields(&self, command: &FieldExpiry, now: UnixMillis) -> Vec<Name> {
        let (expiry, is_set) = match command {
            // This is `HGETDEL`.
            FieldExpiry::Get { expiry: Expiry::At(UnixMillis(0)), .. } => {
                return self.then_deleted(&[(b'h', "hdel")]);
            }
            FieldExpiry::Set { expiry, .. } => (expiry, true),
            FieldExpiry::Expire { expiry, .. } | FieldExpiry::Get { expiry, .. } => (expiry, false),
            FieldExpiry::Times { .. } => return Vec::new(),
        };
        let is_past = expiry.deadline(now, None).map(|deadline| deadline <= now);
        self.then_deleted(match (is_set, is_past) {
            (true, None) => &[HSET],
            (true, Some(false)) => &[HSET, HEXPIRE],
            (true, Some(true)) => &[HSET, HEXPIRE, HEXPIRED],
            (false, None) => &[(b'h', "hpersist")],
            (false, Some(false)) => &[HEXPIRE],
            (false, Some(true)) => &[HEXPIRED],
        })
    }
}

/// The [event](crate::cross_shard::Install::event) of a command that stores its result under a key.
pub fn stored_event(command: &Command) -> Bytes {
    let after = Some(Value::string(Bytes::new(), None));
    let change = Change { database: Database::FIRST, key: Bytes::new(), before: None, after };
    change
        .names(command, UnixMillis(0))
        .first()
        .map_or(Bytes::new(), |(class, name)| [&[*class], name.as_bytes()].concat().into())
}

/// Whether a command deletes its key and creates it again.
fn replaces_key(command: &Command) -> bool {
    let Command::Extended(command) = command else { return false };
    matches!(**command, Extended::Dump(Dump::Restore { existing: Existing::Replace, .. }))
}

/// Commands on tasks have the class that Redis gives to modules.
fn of_task(command: &Task) -> Option<Name> {
    let name = match command {
        Task::Add { .. } | Task::Put { .. } | Task::Define { .. } => "task.add",
        Task::Claim { .. } | Task::ClaimTentatively { .. } | Task::ClaimStep { .. } => "task.claim",
        Task::Extend { .. } => "task.extend",
        Task::Done { .. } => "task.done",
        Task::Fail { .. } | Task::Postpone { .. } => "task.fail",
        Task::Release { .. } => "task.release",
        Task::Signal { .. } => "task.signal",
        Task::Cancel { .. } | Task::GiveUp { .. } => "task.cancel",
        Task::Retry { .. } | Task::RetryAll { .. } | Task::RetryFailed { .. } => "task.retry",
        Task::Forget { .. } => "task.forget",
        Task::Configure { .. } => "task.limit",
        _ => return None,
    };
    Some((b'd', name))
}

fn of_sorted_set(action: &SortedAction) -> &'static str {
    match action {
        SortedAction::Increment { .. } => "zincr",
        SortedAction::Remove { span: Span::Ranks { .. } } => "zremrangebyrank",
        SortedAction::Remove { span: Span::Scores { .. } } => "zremrangebyscore",
        SortedAction::Remove { span: Span::Names { .. } } => "zremrangebylex",
        _ => "zadd",
    }
}
