//! An index of the ledger's writes, by key and by lease. With it, the cost of a commit does not grow with the number of other
//! writes since its evaluation.

use std::ops::Bound;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};

use crate::ledger::{Commit, Span};
use crate::request::Revision;

/// The writes above the floor, and perhaps some below it.
#[derive(Clone, Debug, Default)]
pub(super) struct Recent {
    /// The writes of single keys.
    keys: SortedMap<Bytes, Marks>,
    /// The ranges that requests have deleted.
    removed: Ranges,
    /// The ranges in which the ends of leases have deleted keys.
    ended: Ranges,
    /// The commits that bind a key to a lease, or end it.
    by_lease: SortedSet<(i64, Revision)>,
}

/// The last revision of each kind of write to one key.
#[derive(Clone, Copy, Debug, Default)]
struct Marks {
    written: Revision,
    deleted: Revision,
    /// A deletion by a request, and not by the end of a lease.
    removed: Revision,
    /// A put that named a lease, which may be 0; and the last one before it that named another.
    bound: Revision,
    lease: i64,
    bound_to_another: Revision,
}

/// A revision for every key: that of the last entry at or before the key.
#[derive(Clone, Debug, Default)]
struct Ranges(SortedMap<Bytes, Revision>);

impl Recent {
    /// Commits are added in the order of their revisions.
    pub(super) fn add(&mut self, revision: Revision, commit: &Commit) {
        let bound = commit.writes.iter().filter_map(|write| write.lease);
        let leases = bound.chain(commit.ending.as_ref().map(|ending| ending.lease));
        self.by_lease.extend(leases.filter(|lease| *lease != 0).map(|lease| (lease, revision)));
        for write in commit.writes.iter().filter(|write| !write.span.is_empty()) {
            if !write.span.is_single() {
                let is_ending = commit.ending.is_some();
                let ranges = if is_ending { &mut self.ended } else { &mut self.removed };
                ranges.set(&write.span, revision);
                continue;
            }
            // A copy, because a key that is written again and again would keep its first commit in memory.
            let marks = self.keys.entry(Bytes::copy_from_slice(&write.span.start)).or_default();
            marks.written = revision;
            if write.is_deletion {
                marks.deleted = revision;
                marks.removed = if commit.ending.is_none() { revision } else { marks.removed };
            } else if let Some(lease) = write.lease {
                if lease != marks.lease {
                    marks.bound_to_another = marks.bound;
                }
                (marks.bound, marks.lease) = (revision, lease);
            }
        }
    }

    /// Drops what is not above the floor.
    pub(super) fn forget(&mut self, floor: Revision) {
        self.keys.retain(|_, marks| marks.written > floor);
        self.by_lease.retain(|(_, revision)| *revision > floor);
        self.removed.forget(floor);
        self.ended.forget(floor);
    }

    /// The revisions of the last writes to the keys of a span that is not empty.
    pub(super) fn written(&self, span: &Span) -> impl Iterator<Item = Revision> {
        let keys = self.keys.range::<Bytes, _>(span.bounds()).map(|(_, marks)| marks.written);
        keys.chain(self.removed.within(span)).chain(self.ended.within(span))
    }

    /// The last revision that may have deleted a key.
    pub(super) fn deleted(&self, key: &Bytes) -> Revision {
        self.marks(key).deleted.max(self.removed.at(key)).max(self.ended.at(key))
    }

    /// The last revision at which a request may have deleted a key, or has bound it to another lease than this one.
    pub(super) fn unbound(&self, key: &Bytes, lease: i64) -> Revision {
        let marks = self.marks(key);
        let rebound = if marks.lease == lease { marks.bound_to_another } else { marks.bound };
        rebound.max(marks.removed).max(self.removed.at(key))
    }

    /// The commits after a revision that bind a key to a lease, or end it.
    pub(super) fn of_lease(&self, lease: i64, after: Revision) -> impl Iterator<Item = Revision> {
        let later = (Bound::Excluded((lease, after)), Bound::Included((lease, Revision::LAST)));
        self.by_lease.range(later).map(|(_, revision)| *revision)
    }

    fn marks(&self, key: &Bytes) -> Marks {
        self.keys.get(key).copied().unwrap_or_default()
    }
}

impl Ranges {
    fn at(&self, key: &Bytes) -> Revision {
        let last = self.0.range::<Bytes, _>(..=key).next_back();
        last.map(|(_, revision)| *revision).unwrap_or_default()
    }

    fn within(&self, span: &Span) -> impl Iterator<Item = Revision> {
        let later = self.0.range::<Bytes, _>(span.bounds()).map(|(_, revision)| *revision);
        std::iter::once(self.at(&span.start)).chain(later)
    }

    fn set(&mut self, span: &Span, revision: Revision) {
        if let Some(end) = span.first_behind() {
            self.0.insert(Bytes::copy_from_slice(&end), self.at(&end));
        }
        let (start, end) = span.bounds();
        self.0.extract_if((start.cloned(), end.cloned()), |_, _| true).for_each(drop);
        self.0.insert(Bytes::copy_from_slice(&span.start), revision);
    }

    fn forget(&mut self, floor: Revision) {
        let mut was_recent = false;
        // An old range stays if it ends a recent one.
        self.0.retain(|_, revision| {
            let is_recent = *revision > floor;
            std::mem::replace(&mut was_recent, is_recent) || is_recent
        });
    }
}
