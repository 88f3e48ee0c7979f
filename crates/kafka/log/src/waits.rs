//! Long polls. They are only in the leader's memory and cause no messages, so a partition with waiting consumers can sleep.

use quorate_core::{GroupId, RequestId, SortedMap};

/// How many partitions all long polls of an event loop watch together.
const WATCHES_MAX: usize = 1 << 20;

/// The tick at which a long poll ends, and its request.
type Key = (u64, RequestId);

#[derive(Default)]
pub(crate) struct Waits {
    all: SortedMap<Key, Vec<GroupId>>,
    /// The end offset that a long poll knows of a partition.
    by_group: SortedMap<(GroupId, Key), i64>,
    watches: usize,
}

impl Waits {
    /// Returns whether there was room.
    pub(crate) fn add(&mut self, key: Key, ends: &[(GroupId, i64)]) -> bool {
        if self.watches + self.all.len() + ends.len() >= WATCHES_MAX {
            return false;
        }
        for (group, end) in ends {
            self.by_group.insert((*group, key), *end);
        }
        self.watches += ends.len();
        self.all.insert(key, ends.iter().map(|(group, _)| *group).collect());
        true
    }

    pub(crate) fn is_watched(&self, group: GroupId) -> bool {
        let first = self.by_group.range((group, Key::default())..).next();
        first.is_some_and(|((watched, _), _)| *watched == group)
    }

    pub(crate) fn groups(&self) -> Vec<GroupId> {
        let mut groups: Vec<GroupId> = self.by_group.keys().map(|(group, _)| *group).collect();
        groups.dedup();
        groups
    }

    /// Ends the long polls of a partition that know a lower end offset.
    pub(crate) fn end_below(&mut self, group: GroupId, end_offset: i64) -> Vec<RequestId> {
        let watching = self.by_group.range((group, Key::default())..);
        let watching = watching.take_while(|((watched, _), _)| *watched == group);
        let due = watching.filter(|(_, known)| **known < end_offset).map(|((_, key), _)| *key);
        self.end(due.collect())
    }

    pub(crate) fn end_overdue(&mut self, tick: u64) -> Vec<RequestId> {
        self.end(self.all.keys().copied().take_while(|(last, _)| *last <= tick).collect())
    }

    fn end(&mut self, keys: Vec<Key>) -> Vec<RequestId> {
        for key in &keys {
            for group in self.all.remove(key).into_iter().flatten() {
                self.watches -= 1;
                self.by_group.remove(&(group, *key));
            }
        }
        keys.into_iter().map(|(_, id)| id).collect()
    }
}
