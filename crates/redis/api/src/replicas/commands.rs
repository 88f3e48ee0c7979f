//! Turns the changes of the shards into the commands of a replication stream. Valkey 9 and Redis 8 know them all.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::Write;

use quorate_rdb::write::Dialect;
use quorate_redis::collection::End;
use quorate_redis::command::Kind;
use quorate_redis::database::Database;
use quorate_redis::replication::{DatabaseChange, Edit, Item};

use crate::scripting::functions;

/// A replica's stream. The caller takes the bytes away as they come.
pub(super) struct Commands {
    dialect: Dialect,
    pub(super) bytes: Vec<u8>,
    selected: Option<Database>,
}

impl Commands {
    pub(super) fn new(dialect: Dialect) -> Self {
        Commands { dialect, bytes: Vec::new(), selected: None }
    }

    /// Adds one command.
    pub(super) fn add(&mut self, words: &[&[u8]]) {
        // Writing to memory does not fail.
        let _ = write!(self.bytes, "*{}\r\n", words.len());
        for word in words {
            let _ = write!(self.bytes, "${}\r\n", word.len());
            self.bytes.extend_from_slice(word);
            self.bytes.extend_from_slice(b"\r\n");
        }
    }

    /// Adds the commands for one of the [`runs`] of a key's edits.
    pub(super) fn add_run(&mut self, database: Database, key: &[u8], run: &[Edit]) {
        self.select(database);
        let Some(verb) = run.first().and_then(verb_of) else {
            return run.iter().for_each(|edit| self.add_edit(key, edit));
        };
        let mut words = vec![Cow::from(verb), key.into()];
        for edit in run {
            match edit {
                Edit::Field { name, value, .. } => {
                    words.extend([name, value].map(|it| it[..].into()))
                }
                Edit::Scored { name, score } => {
                    words.extend([
                        format!("{:?}", score.get()).into_bytes().into(),
                        name[..].into(),
                    ]);
                }
                Edit::Member { name }
                | Edit::Remove { name, .. }
                | Edit::Push { item: name, .. } => {
                    words.push(name[..].into());
                }
                _ => {}
            }
        }
        self.add(&words.iter().map(|word| &word[..]).collect::<Vec<_>>());
        if let [.., Edit::Field { name, deadline: Some(at), .. }] = run {
            let at = text(self.dialect.field_deadline(at.0));
            self.add(&[b"HPEXPIREAT", key, &at, b"FIELDS", b"1", name]);
        }
    }

    /// Adds the commands for an item that names no key. None if it cannot be read.
    pub(super) fn add_item(&mut self, item: &Item) -> Option<()> {
        match item {
            Item::Databases { change, .. } => match *change {
                DatabaseChange::Flush { database: None } => self.add(&[b"FLUSHALL", b"ASYNC"]),
                DatabaseChange::Flush { database: Some(database) } => {
                    self.select(database);
                    self.add(&[b"FLUSHDB", b"ASYNC"]);
                }
                DatabaseChange::Swap { databases: (a, b) } => {
                    self.add(&[b"SWAPDB", &text(a), &text(b)]);
                }
            },
            Item::Functions { catalog, .. } => {
                self.add(&[b"FUNCTION", b"FLUSH"]);
                for source in functions::sources_of(catalog)? {
                    self.add(&[b"FUNCTION", b"LOAD", &source]);
                }
            }
            Item::Key { .. } | Item::Decided { .. } | Item::Applied { .. } | Item::Split { .. } => {
            }
        }
        Some(())
    }

    fn select(&mut self, database: Database) {
        if self.selected.replace(database) != Some(database) {
            self.add(&[b"SELECT", &text(database)]);
        }
    }

    fn add_edit(&mut self, key: &[u8], edit: &Edit) {
        match edit {
            Edit::Delete => self.add(&[b"UNLINK", key]),
            Edit::Rename { to } => self.add(&[b"RENAME", key, to]),
            Edit::Move { to } => self.add(&[b"MOVE", key, &text(to)]),
            Edit::Deadline { at: Some(at) } => self.add(&[b"PEXPIREAT", key, &text(at.0)]),
            Edit::Deadline { at: None } => self.add(&[b"PERSIST", key]),
            Edit::String { value } => self.add(&[b"SET", key, value]),
            Edit::Span { offset, bytes } => self.add(&[b"SETRANGE", key, &text(offset), bytes]),
            // They have a verb.
            Edit::Field { .. }
            | Edit::Member { .. }
            | Edit::Scored { .. }
            | Edit::Remove { .. }
            | Edit::Push { .. } => {}
            Edit::Cut { from: End::First, count } => {
                self.add(&[b"LTRIM", key, &text(count), b"-1"])
            }
            Edit::Cut { from: End::Last, count } => {
                self.add(&[b"LTRIM", key, b"0", &text(-1 - i128::from(*count))]);
            }
            Edit::Replace { index, item } => self.add(&[b"LSET", key, &text(index), item]),
            Edit::Insert { pivot, item, is_behind } => {
                let side: &[u8] = if *is_behind { b"AFTER" } else { b"BEFORE" };
                self.add(&[b"LINSERT", key, side, pivot, item]);
            }
            Edit::RemoveItems { count, item } => self.add(&[b"LREM", key, &text(count), item]),
            Edit::Restore { payload } => self.add(&[b"RESTORE", key, b"0", payload, b"REPLACE"]),
            Edit::Entry { id, fields } => {
                let id = text(id);
                let fields = fields.iter().flat_map(|(name, value)| [&name[..], value]);
                self.add(&[&b"XADD"[..], key, &id].into_iter().chain(fields).collect::<Vec<_>>());
            }
            Edit::RemoveEntry { id } => self.add(&[b"XDEL", key, &text(id)]),
            Edit::Trim { first: Some(id) } => self.add(&[b"XTRIM", key, b"MINID", &text(id)]),
            Edit::Trim { first: None } => self.add(&[b"XTRIM", key, b"MAXLEN", b"0"]),
            Edit::Counters { last_id, added, deleted_id } => {
                let [last, added, deleted] = [text(last_id), text(added), text(deleted_id)];
                self.add(&[
                    b"XSETID",
                    key,
                    &last,
                    b"ENTRIESADDED",
                    &added,
                    b"MAXDELETEDID",
                    &deleted,
                ]);
            }
            Edit::Group { name, is_new, last_id, read } => {
                let verb: &[u8] = if *is_new { b"CREATE" } else { b"SETID" };
                let read = text(read.map_or(-1, i128::from));
                self.add(&[b"XGROUP", verb, key, name, &text(last_id), b"ENTRIESREAD", &read]);
            }
            Edit::RemoveGroup { name } => self.add(&[b"XGROUP", b"DESTROY", key, name]),
            Edit::Consumer { group, name, exists } => {
                let verb: &[u8] = if *exists { b"CREATECONSUMER" } else { b"DELCONSUMER" };
                self.add(&[b"XGROUP", verb, key, group, name]);
            }
            Edit::Pending { group, id, consumer, delivered_at, deliveries } => {
                let claim: [&[u8]; 6] = [b"XCLAIM", key, group, consumer, b"0", &text(id)];
                let (time, count) = (text(delivered_at.0), text(deliveries));
                let how: [&[u8]; 6] = [b"TIME", &time, b"RETRYCOUNT", &count, b"FORCE", b"JUSTID"];
                self.add(&[claim, how].concat());
            }
            Edit::Acknowledge { group, id } => self.add(&[b"XACK", key, group, &text(id)]),
        }
    }
}

/// Divides edits into those that share a command. A key may be long, and must not be repeated for each element.
pub(super) fn runs(edits: &[Edit]) -> impl Iterator<Item = &[Edit]> {
    edits.chunk_by(|one, next| {
        verb_of(one).is_some_and(|verb| Some(verb) == verb_of(next))
            && !matches!(one, Edit::Field { deadline: Some(_), .. })
    })
}

/// The name of an edit's command, if that takes any number of elements.
fn verb_of(edit: &Edit) -> Option<&'static [u8]> {
    Some(match edit {
        Edit::Field { .. } => b"HSET",
        Edit::Member { .. } => b"SADD",
        Edit::Scored { .. } => b"ZADD",
        Edit::Remove { kind: Kind::Set, .. } => b"SREM",
        Edit::Remove { kind: Kind::SortedSet, .. } => b"ZREM",
        Edit::Remove { .. } => b"HDEL",
        Edit::Push { to: End::First, .. } => b"LPUSH",
        Edit::Push { to: End::Last, .. } => b"RPUSH",
        _ => return None,
    })
}

/// The highest database that an item names.
pub(super) fn last_database(item: &Item) -> Option<Database> {
    match item {
        Item::Key { database, edits, .. } => match edits[..] {
            [Edit::Move { to }] => Some(to.max(*database)),
            _ => Some(*database),
        },
        Item::Databases { change: DatabaseChange::Flush { database }, .. } => *database,
        Item::Databases { change: DatabaseChange::Swap { databases: (a, b) }, .. } => {
            Some(*a.max(b))
        }
        _ => None,
    }
}

fn text(value: impl Display) -> Vec<u8> {
    value.to_string().into()
}
