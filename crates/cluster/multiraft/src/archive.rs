//! An event loop's part in the archive: it keeps applied entries until they are uploaded, and pauses commits for a cut.
//!
//! The entries are kept only in memory, within a limit. So a store that is down costs no disk space, and delays no write.
//! The last few stored entries stay too while there is room, so that small pieces can be uploaded again as one.
//! `docs/internals/archive.md` has the design.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::{GroupId, SortedMap, SortedSet};
use quorate_raft::{Entry, Index, Log, Raft, Term};

use crate::backup::{CHUNK_BYTES, Description, Exported, StateInfo};
use crate::directory::Kind;
use crate::erased::AnyExport;
use crate::log_hash::{self, LogHash};
use crate::memory::Part;
use crate::{Context, FIRST_INDEX, GUEST, Host, ROOT, Replica, ReplicaMemory, Shards};

/// Stands for root where a [`StateInfo`] names a data model.
pub const ROOT_KIND: Kind = Kind(255);

/// A group keeps at most so many bytes of entries that are stored already.
pub const STORED_BYTES_MAX: usize = 512 << 10;

/// One step copies entries up to about this much memory.
const COPIED_BYTES_MAX: usize = 4 << 20;

/// Where a replica's log stands. The guest machine's records count as a log too.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LogPosition {
    /// The replica's state. The guest machine's `term` changes when its records no longer fit its earlier states.
    #[prost(message, required, tag = "1")]
    pub state: StateInfo,
    /// The last entry that is known to be committed.
    #[prost(uint64, tag = "2")]
    pub commit: u64,
    /// The entries from here to `commit` can be copied.
    #[prost(uint64, tag = "3")]
    pub first: u64,
    /// The first entry that is kept until the archive has it.
    #[prost(uint64, optional, tag = "4")]
    pub first_kept: Option<u64>,
    /// Whether a view of the state can be taken.
    #[prost(bool, tag = "5")]
    pub has_state: bool,
    /// Whether the replica votes, and so remembers its terms.
    #[prost(bool, tag = "6")]
    pub is_voter: bool,
    /// The group's voters. Only a leader that has committed an entry of its term names them.
    #[prost(fixed64, repeated, tag = "7")]
    pub voters: Vec<u64>,
    /// The second set of voters, during a joint consensus.
    #[prost(fixed64, repeated, tag = "8")]
    pub outgoing: Vec<u64>,
    /// The hash of the log up to `commit`. Root and the guest machine have none.
    #[prost(message, optional, tag = "9")]
    pub hash: Option<LogHash>,
}

/// An owner of replicas, as the archive uses it. Each method ignores the groups of other owners.
pub trait ArchivedGroups {
    /// The positions of all replicas. This wakes no group.
    fn positions(&self, host: &Host) -> Vec<LogPosition>;

    /// A view of a usable replica. It has the results of `withhold` instead of the cluster's secrets.
    fn view(
        &mut self,
        group: GroupId,
        host: &Host,
        withhold: fn(&[u8]) -> Bytes,
    ) -> Option<Exported>;

    /// See [`Replica::resume_commits`].
    fn resume_commits(&mut self, _group: GroupId, _cx: &mut Context<'_>) {}
}

/// What an event loop keeps for the archive.
pub struct LoopArchive {
    kept: SortedMap<GroupId, KeptEntries>,
    kept_bytes: usize,
    /// The part of those bytes that is stored already.
    stored_bytes: usize,
    memory: Part,
    /// How many records the guest machine has written in this run.
    guest_index: u64,
    /// How many pauses have begun in this run.
    pauses: u64,
    /// The ticks until the pause ends by itself; 0 without a pause.
    pause_ticks: u32,
    /// The groups that have acted during the pause. The others need not know of it.
    paused: SortedSet<GroupId>,
}

/// Consecutive committed entries. They share their payloads with Raft's log.
#[derive(Default)]
struct KeptEntries {
    first: u64,
    entries: VecDeque<Entry>,
    bytes: usize,
    /// So many of the first entries are stored already, and have so many bytes.
    stored: (usize, usize),
}

impl LoopArchive {
    pub(crate) fn new(memory: &ReplicaMemory) -> Self {
        LoopArchive {
            kept: SortedMap::new(),
            kept_bytes: 0,
            stored_bytes: 0,
            memory: memory.archive_part(),
            guest_index: 0,
            pauses: 0,
            pause_ticks: 0,
            paused: SortedSet::new(),
        }
    }

    /// Keeps all leaders from committing, for at most so many ticks. Returns the number of the pause, which may be older.
    pub fn pause(&mut self, ticks: u32) -> u64 {
        if self.pause_ticks == 0 {
            (self.pauses, self.pause_ticks) = (self.pauses + 1, ticks);
        }
        self.pauses
    }

    /// The number of the present pause.
    #[inline]
    pub fn present_pause(&self) -> Option<u64> {
        (self.pause_ticks > 0).then_some(self.pauses)
    }

    /// Whether the kept entries should be uploaded before the next restore point.
    pub fn is_filling(&self) -> bool {
        self.kept_bytes - self.stored_bytes > self.memory.fair_share() / 4
    }

    /// The committed entries after `after`, up to `last` or a limit of bytes. There are none if the first is gone.
    pub fn copy(&self, group: GroupId, raft: Option<&Raft>, after: u64, last: u64) -> Vec<Entry> {
        let (kept, mut entries, mut bytes) = (self.kept.get(&group), Vec::new(), 0);
        for index in after.saturating_add(1)..=last {
            let logged = || raft.filter(|it| index <= it.commit().0)?.log().get(Index(index));
            let entry = kept.and_then(|it| it.entries.get(index.checked_sub(it.first)? as usize));
            let Some(entry) = entry.or_else(logged).filter(|_| bytes < COPIED_BYTES_MAX) else {
                break;
            };
            bytes += entry.memory_bytes();
            entries.push(entry.clone());
        }
        entries
    }

    /// Notes that a group's entries up to `last` are stored. All groups together keep such entries in a quarter of the memory.
    pub fn release(&mut self, group: GroupId, last: u64) {
        let bytes_max = STORED_BYTES_MAX.min(self.memory.fair_share() / 4 / self.kept.len().max(1));
        let Some(kept) = self.kept.get_mut(&group) else { return };
        self.kept_bytes -= kept.bytes;
        self.stored_bytes -= kept.stored.1;
        let mut newly_stored = 0;
        while kept.first + kept.stored.0 as u64 <= last
            && let Some(entry) = kept.entries.get(kept.stored.0)
        {
            kept.stored = (kept.stored.0 + 1, kept.stored.1 + entry.memory_bytes());
            newly_stored += 1;
        }
        kept.drop_stored(bytes_max);
        // These entries may stay for hours, and a payload may be a slice of a much larger buffer.
        for entry in
            kept.entries.range_mut(kept.stored.0.saturating_sub(newly_stored)..kept.stored.0)
        {
            entry.payload = Bytes::copy_from_slice(&entry.payload);
        }
        self.kept_bytes += kept.bytes;
        self.stored_bytes += kept.stored.1;
        if kept.entries.is_empty() {
            self.kept.remove(&group);
        }
        self.memory.set(self.kept_bytes);
    }

    /// Keeps only the entries of the groups that pass a test, which also gets the bytes of those entries.
    pub fn retain(&mut self, stays: &dyn Fn(GroupId, usize) -> bool) {
        self.kept.retain(|group, kept| stays(*group, kept.bytes));
        self.kept_bytes = self.kept.values().map(|it| it.bytes).sum();
        self.stored_bytes = self.kept.values().map(|it| it.stored.1).sum();
        self.memory.set(self.kept_bytes);
    }

    /// The position of the guest machine, whose engine has this size and was replaced so many times.
    pub fn guest_position(&self, bytes: u64, resets: u64) -> LogPosition {
        let (kind, applied) = (Kind::GUEST.0.into(), self.guest_index);
        let state = StateInfo {
            group: GUEST.0,
            kind,
            term: resets,
            applied,
            bytes,
            ..StateInfo::default()
        };
        LogPosition { has_state: true, ..self.position(state, applied + 1, applied) }
    }

    /// To be called before a Raft member acts.
    #[inline]
    pub(crate) fn apply_pause(&mut self, group: GroupId, raft: &mut Raft) {
        if self.pause_ticks > 0 {
            self.paused.insert(group);
            raft.pause_commits();
        }
    }

    fn position(&self, state: StateInfo, first_logged: u64, commit: u64) -> LogPosition {
        let kept = self.kept.get(&GroupId(state.group));
        let joined = kept.filter(|it| it.first + it.entries.len() as u64 >= first_logged);
        let first = joined.map_or(first_logged, |it| it.first.min(first_logged));
        LogPosition {
            state,
            commit,
            first,
            first_kept: kept
                .filter(|it| it.stored.0 < it.entries.len())
                .map(|it| it.first + it.stored.0 as u64),
            ..LogPosition::default()
        }
    }

    fn keep(&mut self, group: GroupId, first: u64, entries: &[Entry]) {
        let kept = self.kept.entry(group).or_default();
        if kept.first + kept.entries.len() as u64 != first {
            self.kept_bytes -= kept.bytes;
            self.stored_bytes -= kept.stored.1;
            *kept = KeptEntries { first, ..KeptEntries::default() };
        }
        let bytes: usize = entries.iter().map(Entry::memory_bytes).sum();
        kept.entries.extend(entries.iter().cloned());
        kept.bytes += bytes;
        self.kept_bytes += bytes;
        if self.kept_bytes > self.memory.fair_share() && self.stored_bytes > 0 {
            self.kept.values_mut().for_each(|it| it.drop_stored(0));
            self.retain(&|_, bytes| bytes > 0);
        }
        if self.kept_bytes > self.memory.fair_share() {
            // The busiest groups will need new bases. The quiet ones keep theirs.
            let average = self.kept_bytes / self.kept.len();
            self.retain(&|_, bytes| bytes < average);
        }
    }
}

impl KeptEntries {
    fn drop_stored(&mut self, bytes_max: usize) {
        while self.stored.1 > bytes_max
            && let Some(entry) = self.entries.pop_front()
        {
            self.first += 1;
            self.bytes -= entry.memory_bytes();
            self.stored = (self.stored.0 - 1, self.stored.1 - entry.memory_bytes());
        }
        self.entries.shrink_to(2 * self.entries.len());
    }
}

impl Host {
    /// Keeps the entries after `after` up to `last`, which a replica has just applied.
    #[inline]
    pub(crate) fn keep_applied(&mut self, group: GroupId, log: &Log, after: Index, last: Index) {
        if self.is_archiving() && (log.base().index..last).contains(&after) {
            self.archive.keep(group, after.next().0, log.slice(after.next()..=last));
        }
    }

    pub(crate) fn keep_guest_record(&mut self, record: &Bytes) {
        self.archive.guest_index += 1;
        if self.is_archiving() {
            let entry =
                Entry { term: Term(0), origin: None, payload: record.clone(), membership: None };
            self.archive.keep(GUEST, self.archive.guest_index, &[entry]);
        }
    }

    #[inline]
    fn is_archiving(&self) -> bool {
        self.directory().catalog().active_archive().is_some()
    }
}

impl Context<'_> {
    /// Ends the [pause](LoopArchive::pause), if there is one.
    pub fn resume_commits(&mut self, owners: &mut [&mut dyn ArchivedGroups]) {
        self.host.archive.pause_ticks = 0;
        for group in std::mem::take(&mut self.host.archive.paused) {
            for owner in &mut *owners {
                owner.resume_commits(group, self);
            }
        }
    }

    /// Ends a pause that has lasted too long, and accounts for the kept entries.
    pub fn tick_archive(&mut self, owners: &mut [&mut dyn ArchivedGroups]) {
        if !self.host.is_archiving() {
            self.host.archive.retain(&|_, _| false);
        }
        let archive = &mut self.host.archive;
        archive.memory.set(archive.kept_bytes);
        archive.pause_ticks = archive.pause_ticks.saturating_sub(1);
        if archive.pause_ticks == 0 {
            self.resume_commits(owners);
        }
    }
}

impl Replica {
    /// The hash of the applied entries, or the one that begins now. Root needs none, because its log records the points.
    pub(crate) fn applied_hash(&self, host: &Host) -> Option<LogHash> {
        self.hash.or_else(|| {
            let is_wanted =
                host.is_archiving() && host.root().level >= log_hash::LEVEL && self.group != ROOT;
            let term = is_wanted.then(|| self.raft.log().term_at(self.applied()))??;
            Some(LogHash::beginning_after(self.applied(), term))
        })
    }

    /// The sum of the entries that follow the applied ones, up to `last`. The log must have them.
    pub(crate) fn sum_up_to(&self, last: Index) -> u64 {
        match self.applied() < last {
            true => log_hash::sum_of(
                self.applied().0,
                self.raft.log().slice(self.applied().next()..=last),
            ),
            false => 0,
        }
    }

    /// The replica's position.
    pub fn log_position(&self, kind: Kind, description: Description, host: &Host) -> LogPosition {
        let (raft, state) = (&self.raft, self.state_info(kind, description));
        // Beside damage, a committed entry may be withdrawn until it is applied. The archive must not have it before then.
        let may_withdraw =
            self.state.reads_to_apply() && self.keeps_damage() && self.applied() < raft.commit();
        let commit = if may_withdraw { self.applied() } else { raft.commit() };
        let mut position = host.archive.position(state, raft.log().first_index().0, commit.0);
        (position.has_state, position.is_voter) = (self.has_base(), raft.counts(&self.config.raft));
        if position.has_state && (raft.log().base().index..=commit).contains(&self.applied()) {
            position.hash = self.applied_hash(host).map(|it| it.plus(self.sum_up_to(commit)));
        }
        if !may_withdraw && raft.is_leader() && raft.log().term_at(commit) == Some(raft.term()) {
            (position.voters, position.outgoing) = voters_of(raft);
        }
        position
    }

    /// The view that an export of the present state gives.
    pub(crate) fn base_of(&mut self, kind: Kind, export: Box<dyn AnyExport>) -> Exported {
        let info = self.state_info(kind, Description::default());
        Exported::new(info, export, self.pins.clone()).with_digest(self.state.archive_digest())
    }

    pub(crate) fn has_base(&self) -> bool {
        self.applied() >= FIRST_INDEX && self.why_unusable().is_none()
    }
}

impl ArchivedGroups for Shards {
    fn positions(&self, host: &Host) -> Vec<LogPosition> {
        self.iter().map(|(_, it)| it.log_position(self.kind, it.state.describe(), host)).collect()
    }

    fn view(&mut self, group: GroupId, _: &Host, _: fn(&[u8]) -> Bytes) -> Option<Exported> {
        let replica = self.replicas.get_mut(&group).filter(|it| it.has_base())?;
        let export = replica.state.export_any(None, CHUNK_BYTES).ok()?;
        Some(replica.base_of(self.kind, export))
    }

    fn resume_commits(&mut self, group: GroupId, cx: &mut Context<'_>) {
        self.with(group, cx, Replica::resume_commits);
    }
}

fn voters_of(raft: &Raft) -> (Vec<u64>, Vec<u64>) {
    let membership = raft.membership();
    let voters =
        membership.members.iter().filter(|(_, it)| it.standing == quorate_raft::Standing::Voter);
    (
        voters.map(|(node, _)| node.0).collect(),
        membership.outgoing.keys().map(|node| node.0).collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_the_limit_only_the_busy_group_loses_its_entries() {
        let entry =
            Entry { term: Term(1), origin: None, payload: vec![0; 1000].into(), membership: None };
        let mut archive = LoopArchive::new(&ReplicaMemory::new(0, 10 * entry.memory_bytes(), 0));
        let (quiet, busy, entries) = (GroupId(1), GroupId(2), [entry]);
        archive.keep(quiet, 7, &entries);
        (1..=12).for_each(|index| archive.keep(busy, index, &entries));
        assert_eq!(archive.copy(quiet, None, 6, 9), entries);
        assert_eq!(archive.copy(busy, None, 0, 12), []);
        assert_eq!(archive.copy(busy, None, 10, 12).len(), 2);
        archive.release(busy, 12);
        archive.release(quiet, 7);
        assert_eq!(
            (archive.kept_bytes, archive.stored_bytes),
            (2 * entries[0].memory_bytes(), archive.kept_bytes)
        );
        assert_eq!(archive.copy(quiet, None, 6, 9), entries);
        (13..=22).for_each(|index| archive.keep(busy, index, &entries));
        assert_eq!((archive.stored_bytes, archive.copy(busy, None, 12, 22).len()), (0, 10));
    }
}
