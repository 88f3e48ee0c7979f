//! Which part of the store carries out which command on a hash, a list, a set or a sorted set.

use bytes::Bytes;

use super::Store;
use super::elements::{Elements, Outcome};
use crate::collection::{Collection, End, Named, SortedAction};
use crate::command::{Kind, UnixMillis};
use crate::reply::{Refusal, Reply};

impl Store {
    pub(super) fn read_collection(&self, now: UnixMillis, command: &Collection) -> Outcome {
        match command {
            Collection::Named { kind, key, action } => self.read_named(now, *kind, key, action),
            Collection::Sorted { key, action } => {
                let Some(set) = self.look(now, Kind::SortedSet, key)? else {
                    return Ok(match action {
                        SortedAction::Rank { .. } => Reply::Missing,
                        SortedAction::Count { .. } => Reply::Integer(0),
                        _ => Reply::List(Vec::new()),
                    });
                };
                self.read_sorted(&set, action)
            }
            Collection::List { key, action } => {
                let list = self.look(now, Kind::List, key)?;
                self.read_list(list.as_ref(), action)
            }
            Collection::Combine(combine) => self.combine(now, combine),
            Collection::Await { kind, keys, .. } => {
                for key in keys {
                    // A value of another type may make room for one of this.
                    let value = self.live(now, key)?.filter(|value| value.kind == *kind);
                    let found = value.map(|value| Elements::of(key, &value)).transpose()?;
                    if let Some(Elements { length, .. }) = found.flatten() {
                        let key = Reply::Value(key.clone());
                        return Ok(Reply::List(vec![key, Reply::Integer(length as i64)]));
                    }
                }
                Ok(Reply::Missing)
            }
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    pub(super) fn change_collection(&mut self, command: &Collection) -> Outcome {
        match command {
            Collection::Named { kind, key, action: Named::Remove { names } } => {
                self.remove_named(*kind, key, names)
            }
            Collection::Hash { key, action } => self.change_hash(key, action),
            Collection::Add { key, members } => self.add_members(key, members),
            Collection::Draw { key, count, seed } => self.draw_members(key, *count, *seed),
            Collection::MoveMember { from, to, member } => self.move_member(from, to, member),
            Collection::Sorted { key, action } => self.change_sorted(key, action),
            Collection::KeepRange { from, to, range } => self.keep_range(from, to, range),
            Collection::Combine(combine) => self.keep_combination(combine),
            Collection::List { key, action } => self.change_list(key, action),
            Collection::MoveItem { from, to, taken, put } => {
                self.move_item(from, to, (*taken, *put))
            }
            Collection::Pop { kind, keys, from, count } => self.pop(*kind, keys, *from, *count),
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    /// Takes elements off the first value that there is.
    fn pop(&mut self, kind: Kind, keys: &[Bytes], from: End, count: u64) -> Outcome {
        for key in keys {
            let mut open = self.open_value(kind, key)?;
            if open.elements.length == 0 {
                continue;
            }
            let popped = match kind {
                Kind::List => self.pop_items(&mut open.elements, from, count)?,
                Kind::SortedSet => self.pop_sorted(&mut open.elements, from, count)?,
                _ => return Err(Refusal::Unsupported.into()),
            };
            if count > 0 {
                self.close(open)?;
            }
            return Ok(Reply::List(vec![Reply::Value(key.clone()), Reply::List(popped)]));
        }
        Ok(Reply::Missing)
    }
}
