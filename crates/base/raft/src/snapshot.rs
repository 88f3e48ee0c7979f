//! Snapshots: what stands for a prefix of the log (§7), and how a member comes to hold one.
//!
//! Raft never holds the state itself. The application says up to where its state is durable, and the log before that
//! goes ([`Raft::compact`]); it installs the state that a leader sends (`transfer`), and the log begins there
//! ([`Raft::installed`]); it starts with a state that its log knows nothing of, and the log begins there as well
//! ([`Durable::applied`]).
//!
//! Whatever the reason, one record says it: [`Record::Compacted`] repeats what all records before it said of terms,
//! votes, and memories. Once it is durable, those before the first one that still holds an entry can go.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_core::Out;

use super::invariants::STORED_END;
use super::log::{Entry, Index, Term};
use super::membership::Membership;
use super::replication::Progress;
use super::{Config, Durable, Raft, Record, Role, changes};

/// The memory that a host grants for the entries that compaction keeps.
#[derive(Clone, Copy, Debug)]
pub struct KeptRoom {
    /// The bytes for all kept entries.
    pub bytes: usize,
    /// Beyond these bytes, no entries are kept for a follower that does not answer.
    pub silent_bytes: usize,
    /// Beyond these bytes, only entries that a follower lacks are kept.
    pub spare_bytes: usize,
}

/// What a prefix of the log came to. The state itself is the application's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Snapshot {
    /// The last entry of the prefix.
    pub index: Index,
    /// Its term.
    pub term: Term,
    /// Who takes part after it.
    pub membership: Arc<Membership>,
}

impl Snapshot {
    /// Whether any log can have this prefix. Only the empty one is of term 0.
    pub(super) fn is_possible(&self) -> bool {
        (self.index == Index(0)) == (self.term == Term(0))
            && self.index.0.max(self.term.0) < STORED_END
    }
}

/// Which records a member still needs to know after a crash what it knows now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Needed {
    /// The newest record that repeats what those before it said, entries apart; 0 if there is none.
    summary: u64,
    /// The records with entries: the number of each, and the last index for which it still speaks.
    holders: VecDeque<(u64, Index)>,
}

impl Needed {
    /// Entries up to `last` are in the record of this number.
    pub(super) fn appended(&mut self, number: u64, last: Index) {
        self.holders.push_back((number, last));
    }

    /// Entries behind `index` are no more.
    pub(super) fn truncated(&mut self, index: Index) {
        for (_, last) in self.holders.iter_mut().rev().take_while(|(_, last)| *last > index) {
            *last = index;
        }
    }

    /// The record of this number repeats what those before it said, entries behind `base` apart.
    pub(super) fn summed_up(&mut self, number: u64, base: Index) {
        self.summary = number;
        while self.holders.pop_front_if(|(_, last)| *last <= base).is_some() {}
    }

    /// The first record that is still needed; 0 if all are.
    fn first(&self) -> u64 {
        self.holders.front().map_or(self.summary, |(number, _)| self.summary.min(*number))
    }
}

impl Durable {
    /// Folds [`Record::Compacted`].
    pub(super) fn compacted(&mut self, number: u64, base: Snapshot, keeps_tail: bool) {
        if keeps_tail {
            self.needed.summed_up(number, base.index);
            self.log.compact(base);
        } else {
            self.needed.truncated(base.index);
            self.needed.summed_up(number, base.index);
            self.log.reset(base);
        }
    }

    /// Folds entries behind `after`. If the log doesn't reach that far, those between were released, and a later record
    /// says what stands for them. If it begins behind that, its beginning was one of those released too, and what it held was
    /// written again.
    pub(super) fn makes_room_after(&mut self, after: Index) {
        if after > self.log.last_index() || after < self.log.base().index {
            let unknown = Snapshot { index: after, ..Snapshot::default() };
            self.log.reset(unknown);
        }
        self.log.truncate_after(after);
        self.needed.truncated(after);
    }
}

impl Raft {
    /// What the entries up to `index` come to; none if the log begins later, or ends before.
    pub fn snapshot_at(&self, index: Index) -> Option<Snapshot> {
        self.log.snapshot_at(index)
    }

    /// The state that the application has made durable holds all entries up to `upto`: forgets them, but for those that
    /// a follower which is only a little behind will want.
    ///
    /// A follower that is further behind gets a snapshot, and then its [backlog](super::backlog).
    pub fn compact(&mut self, config: &Config, upto: Index, out: &mut Out<'_, Self>) {
        let room =
            KeptRoom { bytes: usize::MAX, silent_bytes: usize::MAX, spare_bytes: usize::MAX };
        self.compact_within(config, upto, room, out);
    }

    /// As [`Raft::compact`], for a host that shares its memory among groups. Returns the memory of the kept entries.
    pub fn compact_within(
        &mut self,
        config: &Config,
        upto: Index,
        room: KeptRoom,
        out: &mut Out<'_, Self>,
    ) -> usize {
        let mut upto = upto.min(self.commit).min(self.durable);
        if config.mutants.has("compacts_uncommitted") {
            upto = self.log.last_index();
        }
        let (first, kept_bytes) = self.first_kept(config, upto, room);
        if first > self.log.first_index()
            && let Some(base) = self.log.snapshot_at(first.previous())
        {
            config.assert(base.index <= self.durable, "only durable entries are compacted");
            self.compact_log(config, base);
            self.sum_up(config, true, out);
        }
        kept_bytes
    }

    /// The last entry that all followers hold; none if this member has no followers.
    pub fn held_by_all(&self) -> Option<Index> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.progress.values().map(Progress::matched).min()
    }

    /// The last entry that all answering followers hold; none if there is no such follower.
    fn held_by_answering(&self) -> Option<Index> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.progress.values().filter(|it| it.silence() == 0).map(Progress::matched).min()
    }

    /// Writes all again that this member needs of its log's records, so that the older ones can go, however little the log
    /// has grown since: others may share them (`quorate-multiraft`). It must fit into one record of `bytes_max`, or be one entry:
    /// with several records, a crash between two of them would lose what the first cuts off. So the log is compacted as far as
    /// it takes, up to `upto`, as in [`Raft::compact`]. Returns false if that is not enough.
    pub fn write_again(
        &mut self,
        config: &Config,
        upto: Index,
        bytes_max: usize,
        out: &mut Out<'_, Self>,
    ) -> bool {
        if self.unreleased.is_some() {
            // Records can go soon.
            return true;
        }
        let last = self.log.last_index();
        let held = self.log.slice(self.log.first_index()..=last);
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += entry.bytes();
            bytes <= bytes_max
        };
        let count = held.iter().rev().take_while(fits).count().max(1).min(held.len());
        let base = Index(last.0 - count as u64);
        if base > upto.min(self.commit).min(self.durable).max(self.log.base().index) {
            return false;
        }
        let Some(snapshot) = self.log.snapshot_at(base) else { return false };
        self.compact_log(config, snapshot);
        let mut entries = self.log.slice(base.next()..=last).to_vec();
        if config.mutants.has("writes_only_committed_entries_again") {
            entries.truncate(self.commit.0.saturating_sub(base.0) as usize);
        }
        self.needed.truncated(base);
        if !entries.is_empty() {
            self.persist_entries(base, entries, out);
        }
        self.sum_up(config, true, out);
        true
    }

    /// The first entry up to `upto` that is kept for followers, and the memory of the kept entries.
    fn first_kept(&self, config: &Config, upto: Index, room: KeptRoom) -> (Index, usize) {
        let first = self.log.first_index();
        if upto < first {
            return (first, 0);
        }
        let (mut entries, mut bytes, mut memory) = (0, 0, 0);
        let mut first_kept = upto.next();
        let (held_by_all, held_by_answering) = (self.held_by_all(), self.held_by_answering());
        for entry in self.log.slice(first..=upto).iter().rev() {
            entries += 1;
            bytes += entry.payload.len();
            let is_spare = first_kept.previous() <= held_by_all.unwrap_or(upto);
            let granted = if is_spare {
                room.spare_bytes
            } else if first_kept.previous() <= held_by_answering.unwrap_or(upto) {
                room.silent_bytes
            } else {
                room.bytes
            };
            if entries > config.entries_kept
                || bytes > config.bytes_kept
                || (is_spare && bytes > config.spare_bytes_kept)
                || memory + entry.memory_bytes() > granted
            {
                break;
            }
            first_kept = first_kept.previous();
            memory += entry.memory_bytes();
        }
        (first_kept, memory)
    }

    /// Writes the record that says where the log begins, and all that older ones said beside.
    fn sum_up(&mut self, config: &Config, keeps_tail: bool, out: &mut Out<'_, Self>) {
        let snapshot = self.log.base().clone();
        let base = snapshot.index;
        let mut record = Record::Compacted {
            snapshot,
            keeps_tail,
            incarnation: self.memory.incarnation,
            born: self.memory.born,
            boot: self.boot,
            known: self.memory.known.clone(),
            term: self.term,
            vote: self.vote,
            commit: self.commit_to_write(),
        };
        if let Record::Compacted { incarnation, known, vote, .. } = &mut record {
            if config.mutants.has("forgets_vote_when_compacting") {
                *vote = None;
            }
            if config.mutants.has("forgets_life_when_compacting") {
                *incarnation = 0;
            }
            if config.mutants.has("forgets_whom_it_met_when_compacting") {
                known.clear();
            }
        }
        let number = out.persist(record);
        self.needed.summed_up(number, base);
        self.unsynced.push_back((number, self.log.last_index()));
        self.unreleased = Some(number);
        if config.mutants.has("releases_too_early") {
            let synced = self.unsynced.front().map_or(number, |(number, _)| *number);
            out.release(self.needed.first().min(synced));
        }
    }

    /// Lets the world forget what is said again by a record that is durable.
    pub(super) fn release(&mut self, synced: u64, out: &mut Out<'_, Self>) {
        if self.unreleased.take_if(|number| *number <= synced).is_some() {
            out.release(self.needed.first());
        }
    }

    /// The application holds this state durably, and its own before is gone: the log begins there. It is a snapshot
    /// that a leader has sent (`transfer`), or the first state of a group that has no leader yet.
    ///
    /// The entries behind it stay if the log holds its last entry; else none of them can be committed, since what is
    /// committed there differs, and they go (§7). Other members are told that we hold it once the record is durable.
    ///
    /// A state that contradicts a committed entry is refused, and the member then [needs another](Raft::needs_snapshot).
    pub fn installed(&mut self, config: &Config, snapshot: Snapshot, out: &mut Out<'_, Self>) {
        let (before, snapshot_index) = (self.position(), snapshot.index);
        let leader = self.end_of_transfer();
        config.assert(
            snapshot.index >= self.log.base().index,
            "an installed snapshot reaches the log",
        );
        if self.contradicts_committed(&snapshot) {
            self.nonsense += 1;
            return self.request_snapshot(config, out);
        }
        self.needs_snapshot = false;
        if snapshot.index > self.log.base().index {
            let keeps_tail = self.log.term_at(snapshot.index) == Some(snapshot.term)
                || (config.mutants.has("installs_without_resetting_log")
                    && snapshot.index <= self.log.last_index());
            let knew_no_member = self.memberships.newest().members.is_empty();
            let was_named = self.is_named(config);
            if !keeps_tail {
                // A leader only appends.
                self.resign(config, out);
            }
            self.begin_at(config, snapshot, keeps_tail, out);
            // The election timer of a member that knows no group runs out for good, and no leader may exist to start it again.
            if knew_no_member && self.leader(config).is_none() {
                self.await_leader(config, out);
            }
            if knew_no_member || (!was_named && self.is_named(config)) {
                self.greet_as_newcomer(config, out);
            }
        }
        if let Some(leader) = leader {
            self.acknowledge(leader, snapshot_index, out);
        }
        self.assert_invariants(config, before);
    }

    fn begin_at(
        &mut self,
        config: &Config,
        base: Snapshot,
        keeps_tail: bool,
        out: &mut Out<'_, Self>,
    ) {
        let Snapshot { index, term, .. } = base;
        if keeps_tail {
            // While they are still there, the entries tell what became of our own proposals.
            self.commit_to(config, index, out);
            self.compact_log(config, base);
        } else {
            config.assert(index > self.commit, "a snapshot replaces no committed entry");
            // Only a first state, or one at the start, can be of a later term: a leader has told us its own.
            if term > self.term {
                (self.term, self.vote) = (term, None);
            }
            self.log.reset(base);
            self.durable = Index(0);
            self.unsynced.clear();
            self.needed.truncated(index);
            self.commit = self.commit.max(index);
            self.skipped_to(config, term, out);
        }
        let (memberships, was_member) = changes::memberships_of(config.me, &self.log, self.commit);
        self.memberships = memberships;
        self.was_member |= was_member;
        self.sum_up(config, keeps_tail, out);
    }

    /// At the start: takes in a state of the application that the log may know nothing of.
    ///
    /// What the application has applied is committed. It may be ahead of our log: it made a snapshot durable and we
    /// crashed before our own record of it was, or entries were committed by others before our copies of them were
    /// durable. If the log holds the last entry applied, nothing is to be done. If not, it ends before it, or differs
    /// from it there; then everything behind it differs from what is committed, or is not there at all, so we have told
    /// nobody that we hold anything committed that we don't find in the application's state: an entry that we
    /// acknowledged behind that point would have had the committed one before it. So the log begins there, and holds
    /// nothing more.
    ///
    /// A term that is newer than ours was lost with records that were not durable. So was any vote in it, which has
    /// therefore never left.
    ///
    /// A state that contradicts a committed entry is of another history, or its marker is damaged. The log stays then, and
    /// the state is refused.
    ///
    /// All this holds as well if our memory was lost, for what is in the log and in the state is as good as ever. Only the
    /// term and the vote may be wrong then; but we speak for an incarnation in which we have neither voted nor acknowledged.
    pub(super) fn take_in_applied(
        &mut self,
        config: &Config,
        applied: Snapshot,
        out: &mut Out<'_, Self>,
    ) {
        if !applied.is_possible() || self.contradicts_committed(&applied) {
            self.nonsense += 1;
            self.needs_snapshot = true;
        } else if applied.index < self.log.base().index {
            // The log begins later than the state ends: what is between is nowhere here.
            self.needs_snapshot = true;
        } else if self.log.term_at(applied.index) == Some(applied.term) {
            self.commit = self.commit.max(applied.index);
        } else {
            self.begin_at(config, applied, false, out);
        }
    }

    /// At the start: what had been summed up before the crash can go now, if it could not then.
    pub(super) fn release_at_start(&mut self, out: &mut Out<'_, Self>) {
        if self.needed.first() > 0 {
            out.release(self.needed.first());
        }
    }
}
