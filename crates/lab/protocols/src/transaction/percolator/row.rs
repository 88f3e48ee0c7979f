//! A row, with the paper's columns `lock` and `write`. The column `data` is left out: a value is its writer's start timestamp.

use std::fmt;

use quorate_core::{LabMutants, SortedMap};

use super::{Cell, Outcome, Timestamp};

/// The mark of a transaction that has written a row and may still commit.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Lock {
    /// Its start timestamp.
    pub start: Timestamp,
    /// The row that says how it has ended.
    pub primary: Cell,
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "lock {:?} with primary {:?}", self.start, self.primary)
    }
}

/// All that the store knows of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Row {
    lock: Option<Lock>,
    ended: SortedMap<Timestamp, Outcome>,
}

impl Row {
    pub(super) const BLANK: Row = Row { lock: None, ended: SortedMap::new() };

    /// The lock, if there is one.
    pub fn lock(&self) -> Option<Lock> {
        self.lock
    }

    /// The transactions that have ended here, by their start timestamps.
    pub fn ended(&self) -> &SortedMap<Timestamp, Outcome> {
        &self.ended
    }

    /// The commit and start timestamp of each version.
    fn versions(&self) -> impl Iterator<Item = (Timestamp, Timestamp)> {
        self.ended.iter().filter_map(|(start, outcome)| match outcome {
            Outcome::Committed(at) => Some((*at, *start)),
            Outcome::Aborted => None,
        })
    }

    /// The value in a snapshot: that of the last commit up to its timestamp.
    pub(super) fn value_at(&self, snapshot: Timestamp) -> Timestamp {
        self.versions().filter(|(at, _)| *at <= snapshot).max().unwrap_or_default().1
    }

    /// A lock whose transaction may commit into a snapshot. One that has started later also commits later.
    pub(super) fn lock_before(&self, snapshot: Timestamp) -> Option<Lock> {
        self.lock.filter(|lock| lock.start <= snapshot)
    }

    pub(super) fn is_locked_by(&self, start: Timestamp) -> bool {
        self.lock.is_some_and(|lock| lock.start == start)
    }

    /// Section 2.2: a prewrite fails on any lock, and on a version that is newer than its snapshot.
    pub(super) fn may_lock(&self, start: Timestamp, mutants: LabMutants) -> bool {
        let is_overtaken = self.versions().any(|(at, _)| at >= start);
        let has_ended = self.ended.contains_key(&start);
        self.lock.is_none()
            && (!is_overtaken || mutants.has("overwrites_newer_versions"))
            && (!has_ended || mutants.has("locks_again_after_a_rollback"))
    }

    pub(super) fn set_lock(&mut self, lock: Lock) {
        self.lock = Some(lock);
    }

    pub(super) fn end(&mut self, start: Timestamp, outcome: Outcome) {
        self.lock = self.lock.filter(|lock| lock.start != start);
        self.ended.insert(start, outcome);
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.lock, self.versions().max()) {
            (Some(lock), _) => write!(f, "locked by {:?}", lock.start),
            (None, Some((at, _))) => write!(f, "written at {at:?}"),
            (None, None) => write!(f, "empty"),
        }
    }
}
