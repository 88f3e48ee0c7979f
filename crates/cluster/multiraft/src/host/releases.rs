//! How much of the log, which all replicas of a node share, can go.
//!
//! The log is kept from the first record that any replica needs. A busy replica writes all that it needs among the newest
//! records, but a quiet one may need a record that is very old, and with it all that others have written since. So once the
//! log is longer than [`Config::log_bytes_max`], the replicas that need its oldest records write the end of their own logs
//! again ([`Raft::write_again`]). That end must be short. If it is not, the replica first has its store made durable.
//!
//! Each tick asks a few replicas, and what they write is no more than one message may carry. So the event loop is not held up.
//! All replicas together write a small part of the log's length again, which is far less than what can go.
//!
//! [`Raft::write_again`]: quorate_raft::Raft::write_again

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::{GroupId, Protocol, SortedMap, SortedSet};
use quorate_raft::{self as raft, Raft};

use super::dispatch::owner_of;
use super::{Context, Owners, Record, RecordBody};
use crate::Config;

/// How many replicas write again at one tick.
const ASKED_AT_ONCE: usize = 16;
/// More are asked if it would otherwise take more ticks than this to ask all, because the log grows meanwhile.
const ROUND_TICKS_MAX: usize = 128;
/// All replicas together write no more again than this part of [`Config::log_bytes_max`].
const PART_WRITTEN_AGAIN: u64 = 4;
/// The length of the log is known to this part of it.
const PRECISION: u64 = 128;

/// What the shared log says after a restart.
#[derive(Default)]
pub struct Logs {
    /// The durable state of each group's Raft member.
    pub groups: SortedMap<GroupId, raft::Durable>,
    /// The records of the guest machine, with their numbers.
    pub guest: Vec<(u64, Bytes)>,
    length: LogLength,
}

impl Logs {
    /// Adds the next record.
    pub fn fold(&mut self, number: u64, record: Record) {
        self.length.add(number, record.bytes());
        match record.record {
            RecordBody::Raft(body) => {
                Raft::fold(self.groups.entry(record.group).or_default(), number, body)
            }
            RecordBody::Guest(body) => self.guest.push((number, body)),
        }
    }
}

/// About how long the log is from each of its records on.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogLength {
    /// The bytes that were ever written.
    written: u64,
    /// The number of the newest record.
    last: u64,
    /// Some records, oldest first, each with the bytes that were written before it.
    marks: VecDeque<(u64, u64)>,
}

impl LogLength {
    /// The record of this number is in the log, of so many bytes.
    pub(crate) fn add(&mut self, number: u64, bytes: u64) {
        let newest = self.marks.back().map_or(0, |(_, before)| *before);
        if self.marks.is_empty() || (self.written - newest) * PRECISION > self.whole() {
            self.marks.push_back((number, self.written));
        }
        (self.written, self.last) = (self.written + bytes, number);
    }

    fn whole(&self) -> u64 {
        self.marks.front().map_or(0, |(_, before)| self.written - before)
    }

    fn from(&self, number: u64) -> u64 {
        let behind = self.marks.partition_point(|(marked, _)| *marked <= number);
        let mark = self.marks.get(behind.saturating_sub(1));
        mark.map_or(0, |(_, before)| self.written - before)
    }

    fn release(&mut self, before: u64) {
        while self.marks.get(1).is_some_and(|(number, _)| *number <= before) {
            self.marks.pop_front();
        }
    }
}

/// From which record on each replica needs the log.
#[derive(Debug, Default)]
pub(crate) struct Releases {
    /// All groups that have a volume here; 0 for those that need the whole log.
    needed: SortedMap<GroupId, u64>,
    /// The same pairs, in the order of the records.
    oldest: SortedSet<(u64, GroupId)>,
    released: u64,
    /// The records before this one are to go, however short the log is.
    unwanted_before: u64,
    /// The newest record that is durable.
    pub(super) synced: u64,
    length: LogLength,
}

impl Releases {
    pub(crate) fn new(logs: &Logs, groups: Vec<GroupId>) -> Self {
        let mut releases = Releases {
            synced: logs.length.last,
            length: logs.length.clone(),
            ..Releases::default()
        };
        groups.into_iter().for_each(|group| releases.begin(group));
        releases
    }

    /// The groups that have a volume here.
    pub(crate) fn groups(&self) -> Vec<GroupId> {
        self.needed.keys().copied().collect()
    }

    /// Keeps the log for a group, until the group says from which record on it needs the log.
    pub(crate) fn begin(&mut self, group: GroupId) {
        self.oldest.insert((*self.needed.entry(group).or_default(), group));
    }

    /// Keeps the log for a group no longer.
    pub(crate) fn remove(&mut self, group: GroupId) {
        if let Some(needed) = self.needed.remove(&group) {
            self.oldest.remove(&(needed, group));
        }
    }

    /// The record of this number was written, of so many bytes.
    pub(crate) fn wrote(&mut self, number: u64, bytes: u64) {
        self.length.add(number, bytes);
    }

    /// Takes note that a group needs the log only from the record `before` on. Returns the first record that any group
    /// needs, if that has moved.
    pub(crate) fn needs_from(&mut self, group: GroupId, before: u64) -> Option<u64> {
        let earlier = std::mem::replace(self.needed.get_mut(&group)?, before);
        self.oldest.remove(&(earlier, group));
        self.oldest.insert((before, group));
        self.advance()
    }

    /// A group has no replica here any more. Returns what [`Releases::needs_from`] does.
    pub(crate) fn end(&mut self, group: GroupId) -> Option<u64> {
        self.remove(group);
        self.advance()
    }

    fn advance(&mut self) -> Option<u64> {
        let (before, _) = *self.oldest.first()?;
        (before > self.released).then(|| {
            self.released = before;
            self.length.release(before);
            before
        })
    }

    /// Some of the replicas without which the log would not be too long, those first that need the oldest records. One that
    /// is alone keeps what it needs, unless that is unwanted.
    pub(super) fn hindering(&self, config: &Config) -> Vec<GroupId> {
        let is_long = self.needed.len() > 1 && self.length.whole() > config.log_bytes_max;
        let hinders = |before: u64| {
            before < self.unwanted_before
                || (is_long && self.length.from(before) > config.log_bytes_max)
        };
        let asked = self.oldest.iter().take(ASKED_AT_ONCE.max(self.needed.len() / ROUND_TICKS_MAX));
        asked.take_while(|(before, _)| hinders(*before)).map(|(_, group)| *group).collect()
    }
}

impl Record {
    /// About how many bytes it takes in the log.
    pub(crate) fn bytes(&self) -> u64 {
        let entries = match &self.record {
            RecordBody::Raft(raft::Record::Appended { entries, .. }) => {
                raft::log::bytes_of(entries)
            }
            RecordBody::Raft(_) => 0,
            RecordBody::Guest(record) => record.len(),
        };
        entries as u64 + 64
    }
}

impl Context<'_> {
    /// See [`Request::RewriteLog`](crate::care::Request::RewriteLog). The next ticks do it.
    pub fn rewrite_whole_log(&mut self) {
        self.host.releases.unwanted_before = self.host.releases.length.last + 1;
    }

    /// See [`Request::ReleaseLog`](crate::care::Request::ReleaseLog).
    pub fn release_log_again(&mut self) {
        let releases = &self.host.releases;
        let needed = releases.oldest.first().map(|(before, _)| *before);
        self.out.release(needed.unwrap_or(releases.synced + 1));
    }

    /// Has the log shortened, if it is too long: see the module.
    pub(crate) fn shorten_log(&mut self, owners: &mut Owners<'_>) {
        let config = &self.host.config.clone();
        if config.mutants().has("quiet_groups_keep_the_log") {
            return;
        }
        let releases = &self.host.releases;
        let hindering = releases.hindering(config);
        let fair = config.log_bytes_max / PART_WRITTEN_AGAIN / releases.needed.len().max(1) as u64;
        let bytes_max = config.raft.append_bytes_max.min(fair as usize);
        let written = releases.length.written;
        for group in hindering {
            if let Some(owner) = owner_of(owners, group) {
                owner.rewrite_log(group, bytes_max, self);
            }
            if self.host.releases.length.written - written >= config.raft.append_bytes_max as u64 {
                break;
            }
        }
    }
}
