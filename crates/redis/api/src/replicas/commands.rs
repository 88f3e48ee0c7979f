//! Turns the changes of the shards into the commands of a replication stream. Valkey 9 and Redis 8 know them all.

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

    /// Adds the commands for an item. None if it cannot be read.
    pub(super) fn add_item(&mut self, item: &Item) -> Option<()> {
        match item {
            Item::Key { database, key, edits, .. } => {
                self.select(*database);
                edits.iter().for_each(|edit| self.add_edit(key, edit));
            }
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
            Item::Decided { .. } | Item::Applied { .. } | Item::Split { .. } => {}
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
            Edit::Field { name, value, deadline } => {
                self.add(&[b"HSET", key, name, value]);
                if let Some(at) = deadline {
                    let at = text(self.dialect.field_deadline(at.0));
                    self.add(&[b"HPEXPIREAT", key, &at, b"FIELDS", b"1", name]);
                }
            }
            Edit::Member { name } => self.add(&[b"SADD", key, name]),
            Edit::Scored { name, score } => {
                self.add(&[b"ZADD", key, format!("{:?}", score.get()).as_bytes(), name]);
            }
            Edit::Remove { kind: Kind::Set, name } => self.add(&[b"SREM", key, name]),
            Edit::Remove { kind: Kind::SortedSet, name } => self.add(&[b"ZREM", key, name]),
            Edit::Remove { name, .. } => self.add(&[b"HDEL", key, name]),
            Edit::Push { to: End::First, item } => self.add(&[b"LPUSH", key, item]),
            Edit::Push { to: End::Last, item } => self.add(&[b"RPUSH", key, item]),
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
