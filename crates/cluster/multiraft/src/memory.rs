//! The memory that replicas share, on any number of event loops.
//!
//! An applied write is in memory twice until its flush: in the log and in the state. These *unflushed* bytes have one limit.
//!
//! | unflushed bytes | effect |
//! |---|---|
//! | half of the limit | The replicas that hold most are flushed. |
//! | the limit | A replica waits before it applies its own proposals. So their clients wait, and no thread does. |
//! | about three times the limit | Followers drop messages with entries. Their leaders send those again. |
//!
//! The limit changes when an entry is applied, but never its effect. A replica that cannot flush neither counts nor waits,
//! so each wait ends. Followers alone can keep the total above the limit. So the *proposers*, whose unflushed bytes include
//! their own proposals, can always hold a quarter of the limit together. A replica that holds very little also goes on.
//!
//! After a flush, a replica *keeps* some entries for followers that are behind. Those have a second limit. The
//! *early* entries of followers, which have overtaken others on their way, count towards it too.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use quorate_engine::Size;
use quorate_raft::KeptRoom;

/// Between ticks, a replica reports its growth in steps of this size. So event loops rarely write to the same counter.
const REPORT_BYTES: usize = 32 << 10;
/// An entry of this size waits for a large merge. etcd's requests are shorter by default, so they do not hold root up.
const LONG_ENTRY_BYTES: usize = 2 << 20;
/// After so many ticks, a waiting replica flushes, and goes before the others.
const STARVED_TICKS: u32 = 5;
/// For how many ticks an entry waits for a merge at most. A merge may take longer than a request's timeout.
const MERGE_TICKS_MAX: u32 = 25;

/// The memory limits of a set of replicas. Clones share them. By default, entries have no limit.
#[derive(Clone, Debug)]
pub struct ReplicaMemory {
    unflushed: Arc<Total>,
    /// The unflushed bytes of proposers. Its limit is their reserve.
    proposed: Arc<Total>,
    kept: Arc<Total>,
    /// The backlogs of all event loops. Their limit is in Raft's settings.
    backlogs: Arc<Total>,
    /// The entries that all event loops keep for the archive. By default, their limit is as high as that of `kept`.
    archived: Arc<Total>,
    /// How many bytes of replies to forwarded writes each event loop keeps.
    pub(crate) reply_bytes_max: usize,
    /// The memory for the outgoing snapshots of all event loops.
    pub(crate) snapshot_bytes_max: usize,
}

/// The sum of some [`Part`]s.
#[derive(Debug, Default)]
struct Total {
    bytes_max: usize,
    bytes: AtomicUsize,
    /// The number of parts that are not empty.
    holders: AtomicUsize,
}

/// The bytes of one replica or event loop in a [`Total`], until the part is dropped.
#[derive(Debug)]
pub(crate) struct Part {
    total: Arc<Total>,
    bytes: usize,
}

/// One replica's use of a [`ReplicaMemory`].
#[derive(Debug)]
pub(crate) struct MemoryAccount {
    unflushed: Part,
    /// The same bytes if the replica is a proposer, and otherwise none.
    proposed: Part,
    kept: Part,
    early: Part,
    /// The memory of all entries that were applied since the start.
    applied_bytes: u64,
    /// The applied bytes before the last own proposal, until that is flushed.
    last_proposal: Option<u64>,
    /// The growth that `unflushed` does not show yet.
    unreported_bytes: usize,
    can_flush: bool,
    has_large_merge: bool,
    /// For how many ticks the next entry has waited; none if no entry waits.
    waited_ticks: Option<u32>,
}

impl ReplicaMemory {
    /// Limits for unflushed writes, for kept entries, and for the kept replies of each event loop.
    pub fn new(unflushed_bytes: usize, kept_bytes: usize, reply_bytes_max: usize) -> Self {
        let total = |bytes_max| Arc::new(Total { bytes_max, ..Total::default() });
        ReplicaMemory {
            unflushed: total(unflushed_bytes),
            proposed: total(unflushed_bytes / 4),
            kept: total(kept_bytes),
            backlogs: total(usize::MAX),
            archived: total(kept_bytes),
            reply_bytes_max,
            snapshot_bytes_max: usize::MAX,
        }
    }

    /// The same, with another limit for the entries that wait for the archive. Only the host's own limit counts.
    #[must_use]
    pub fn with_archive_bytes(self, bytes_max: usize) -> Self {
        ReplicaMemory { archived: Arc::new(Total { bytes_max, ..Total::default() }), ..self }
    }

    /// The same, with a limit for the snapshots that are being sent. Only the host's own limit counts.
    #[must_use]
    pub fn with_snapshot_bytes(self, snapshot_bytes_max: usize) -> Self {
        ReplicaMemory { snapshot_bytes_max, ..self }
    }

    /// An event loop's part of the node's backlogs.
    pub(crate) fn backlog_part(&self) -> Part {
        Part { total: self.backlogs.clone(), bytes: 0 }
    }

    /// An event loop's part of the entries that wait for the archive.
    pub(crate) fn archive_part(&self) -> Part {
        Part { total: self.archived.clone(), bytes: 0 }
    }

    pub(crate) fn account(&self) -> MemoryAccount {
        MemoryAccount {
            unflushed: Part { total: self.unflushed.clone(), bytes: 0 },
            proposed: Part { total: self.proposed.clone(), bytes: 0 },
            kept: Part { total: self.kept.clone(), bytes: 0 },
            early: Part { total: self.kept.clone(), bytes: 0 },
            applied_bytes: 0,
            last_proposal: None,
            unreported_bytes: 0,
            can_flush: true,
            has_large_merge: false,
            waited_ticks: None,
        }
    }
}

impl Default for ReplicaMemory {
    fn default() -> Self {
        ReplicaMemory::new(usize::MAX, usize::MAX, 64 << 20)
    }
}

impl Part {
    pub(crate) fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes != before {
            // Atomic additions wrap, so they also subtract.
            self.total.bytes.fetch_add(bytes.wrapping_sub(before), Relaxed);
            let holders = usize::from(bytes > 0).wrapping_sub(usize::from(before > 0));
            self.total.holders.fetch_add(holders, Relaxed);
        }
    }

    /// The bytes of all other parts.
    pub(crate) fn others(&self) -> usize {
        self.total.bytes.load(Relaxed).saturating_sub(self.bytes)
    }

    /// How much this part may hold: what the others leave, and at least an equal share. A part above its share gives way.
    pub(crate) fn fair_share(&self) -> usize {
        let holders = self.total.holders.load(Relaxed) + usize::from(self.bytes == 0);
        self.total
            .bytes_max
            .saturating_sub(self.others())
            .max(self.total.bytes_max / holders.max(1))
    }

    /// The bytes of all parts, and their limit.
    fn usage(&self) -> (usize, usize) {
        (self.total.bytes.load(Relaxed), self.total.bytes_max)
    }

    /// How many parts are not empty; at least 1.
    fn holders(&self) -> usize {
        self.total.holders.load(Relaxed).max(1)
    }

    /// Whether this part has an equal share of half of the limit. Once that half is used, at least one part has.
    fn is_large(&self) -> bool {
        self.bytes >= self.total.bytes_max / 2 / self.holders()
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl MemoryAccount {
    /// Whether an own proposal of this size may be applied now. Otherwise it waits.
    pub(crate) fn admits(&mut self, entry_bytes: usize) -> bool {
        let ((used, limit), waited) = (self.unflushed.usage(), self.waited_ticks.unwrap_or(0));
        let (proposed, reserve) = self.proposed.usage();
        // A reserve above the limit keeps busy replicas from starving the others.
        let has_priority =
            self.unflushed.bytes + entry_bytes <= limit / 32 || waited >= STARVED_TICKS;
        let has_room = used < limit
            || proposed < reserve
            || (has_priority && used - limit < limit / 4)
            || self.unflushed.bytes + entry_bytes <= limit / 4 / self.unflushed.holders().max(8)
            || (self.unflushed.bytes == 0
                && waited >= 2 * STARVED_TICKS
                && used / 4 < with_excess(limit, entry_bytes));
        let awaits_merge =
            self.has_large_merge && entry_bytes >= LONG_ENTRY_BYTES && waited < MERGE_TICKS_MAX;
        let is_admitted = !self.can_flush || (has_room && !awaits_merge);
        self.waited_ticks = (!is_admitted).then_some(waited);
        if is_admitted {
            self.last_proposal = Some(self.applied_bytes);
        }
        is_admitted
    }

    fn report(&mut self, unflushed_bytes: usize) {
        self.unreported_bytes = 0;
        self.unflushed.set(unflushed_bytes);
        self.proposed.set(if self.last_proposal.is_some() { unflushed_bytes } else { 0 });
    }

    /// Whether an entry waits to be [admitted](Self::admits).
    pub(crate) fn is_waiting(&self) -> bool {
        self.waited_ticks.is_some()
    }

    /// Counts an applied entry. Until the next tick measures the state, the state is assumed to grow by as much.
    pub(crate) fn add(&mut self, entry_bytes: usize) {
        self.waited_ticks = None;
        self.applied_bytes += entry_bytes as u64;
        self.unreported_bytes += if self.can_flush { 2 * entry_bytes } else { 0 };
        if self.unreported_bytes >= REPORT_BYTES {
            self.report(self.unflushed.bytes + self.unreported_bytes);
        }
    }

    /// The memory of all entries that were applied since the start.
    pub(crate) fn applied_bytes(&self) -> u64 {
        self.applied_bytes
    }

    /// Takes the measurements of a tick. `durable_bytes` is the part of the [applied bytes](Self::applied_bytes) that is flushed.
    pub(crate) fn measure(&mut self, durable_bytes: u64, state: Size) {
        self.last_proposal.take_if(|before| *before < durable_bytes);
        self.report((self.applied_bytes - durable_bytes + state.memory_bytes) as usize);
        self.can_flush = true;
        self.has_large_merge = state.merge_bytes > self.unflushed.total.bytes_max as u64;
        self.waited_ticks = self.waited_ticks.map(|ticks| ticks.saturating_add(1));
    }

    /// The replica cannot flush. It does not count until it is measured again.
    pub(crate) fn suspend(&mut self) {
        self.report(0);
        self.can_flush = false;
    }

    /// Whether the replica should begin a flush. Above the threshold, at least one replica holds as much as the average.
    pub(crate) fn wants_flush(&self, is_flushing: bool) -> bool {
        let (used, limit) = self.unflushed.usage();
        let is_starved = !is_flushing && self.waited_ticks >= Some(STARVED_TICKS);
        let threshold = if is_flushing { limit } else { limit / 2 };
        let (proposed, reserve) = self.proposed.usage();
        let fills_reserve =
            !is_flushing && used >= limit && proposed >= reserve && self.proposed.is_large();
        used >= threshold && (is_starved || fills_reserve || self.unflushed.is_large())
    }

    /// Whether a follower must take no entry of this size until its flush has ended.
    ///
    /// A follower that took no more than its leader between two flushes would never catch up.
    pub(crate) fn is_overrun(&self, entry_bytes: usize) -> bool {
        let (used, limit) = self.unflushed.usage();
        used / 3 > with_excess(limit, entry_bytes) && self.wants_flush(true)
    }

    /// The room for kept entries. Entries that no follower lacks get a small part, and those of idle replicas a smaller one.
    pub(crate) fn kept_room(&self, is_idle: bool) -> KeptRoom {
        let (others, limit) = (self.kept.others(), self.kept.total.bytes_max);
        let spare_limit = if is_idle { limit / 16 } else { limit / 4 };
        KeptRoom {
            bytes: limit.saturating_sub(others),
            silent_bytes: (limit / 2).saturating_sub(others),
            spare_bytes: spare_limit.saturating_sub(others),
        }
    }

    pub(crate) fn set_kept(&mut self, bytes: usize) {
        self.kept.set(bytes);
    }

    /// Counts the early entries of a follower. Returns how many of their bytes it may keep: slow followers need the rest more.
    pub(crate) fn grant_early(&mut self, bytes: usize) -> usize {
        if bytes > 0 || self.early.bytes > 0 {
            let room = (self.early.total.bytes_max / 2).saturating_sub(self.early.others());
            self.early.set(bytes.min(room));
        }
        self.early.bytes
    }

    /// Whether the replica keeps more than an idle one may.
    pub(crate) fn keeps_too_much(&self) -> bool {
        self.can_flush && self.kept.bytes > self.kept_room(true).spare_bytes
    }
}

/// What a leader can hold: it exceeds the limit by its unreported growth and one entry.
fn with_excess(limit: usize, entry_bytes: usize) -> usize {
    limit.saturating_add(REPORT_BYTES + 2 * entry_bytes.min(LONG_ENTRY_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn two_accounts() -> (MemoryAccount, MemoryAccount) {
        let memory = ReplicaMemory::new(16 * MIB, 16 * MIB, 0);
        (memory.account(), memory.account())
    }

    /// Applies an own proposal, if it is admitted.
    fn propose(account: &mut MemoryAccount, entry_bytes: usize) -> bool {
        account.admits(entry_bytes).then(|| account.add(entry_bytes)).is_some()
    }

    #[test]
    fn at_the_limit_only_small_writers_go_on_until_the_largest_has_flushed() {
        let (mut large, mut small) = two_accounts();
        assert!(propose(&mut large, 8 * MIB));
        assert!(large.wants_flush(false) && !small.wants_flush(false));
        assert!(!large.admits(100) && !small.admits(MIB) && small.admits(100));
        large.measure(large.applied_bytes(), Size::default());
        assert!(large.admits(MIB) && small.admits(MIB));
    }

    #[test]
    fn a_follower_takes_twice_as_many_entries_as_its_leader_between_two_flushes() {
        for (limit, entry) in [(8 << 10, 1 << 10), (8 << 10, 24 << 10), (MIB, MIB), (16 * MIB, MIB)]
        {
            let count = |takes: &dyn Fn(&mut MemoryAccount) -> bool| {
                let mut account = ReplicaMemory::new(limit, 0, 0).account();
                (0..)
                    .take_while(|_| takes(&mut account).then(|| account.add(entry)).is_some())
                    .count()
            };
            let (led, followed) =
                (count(&|it| it.admits(entry)), count(&|it| !it.is_overrun(entry)));
            assert!(
                followed >= 2 * led,
                "{followed} and {led} entries of {entry} in {limit} bytes"
            );
        }
    }

    #[test]
    fn a_replica_that_cannot_flush_or_is_gone_makes_no_other_wait() {
        let (mut stuck, mut other) = two_accounts();
        assert!(propose(&mut stuck, 30 * MIB));
        assert!(stuck.is_overrun(MIB) && !other.is_overrun(MIB));
        stuck.suspend();
        assert!(stuck.admits(MIB) && other.admits(MIB));
        stuck.measure(0, Size::default());
        assert!(!other.admits(MIB));
        drop(stuck);
        assert!(other.admits(MIB));
    }

    #[test]
    fn leaders_keep_a_quarter_of_the_limit_beside_busy_followers() {
        let memory = ReplicaMemory::new(16 * MIB, 0, 0);
        let mut follower = memory.account();
        follower.add(24 * MIB);
        let mut leaders = Vec::from_iter((0..100).map(|_| memory.account()));
        for _ in 0..3 {
            let admitted = leaders.iter_mut().map(|it| propose(it, MIB));
            assert_eq!(admitted.filter(|it| *it).count(), 2);
            for leader in leaders.iter_mut().filter(|it| it.wants_flush(false)).collect::<Vec<_>>()
            {
                leader.measure(leader.applied_bytes(), Size::default());
            }
        }
    }

    #[test]
    fn a_busy_leader_does_not_starve_another() {
        let (mut busy, mut leader) = two_accounts();
        assert!(propose(&mut busy, 24 * MIB) && propose(&mut leader, 100));
        for _ in 0..2 * STARVED_TICKS {
            assert!(!leader.admits(MIB));
            leader.measure(0, Size::default());
        }
        assert!(leader.wants_flush(false));
        leader.measure(100, Size::default());
        assert!(leader.admits(MIB));
    }

    #[test]
    fn the_early_entries_of_any_number_of_followers_are_bounded_together() {
        let memory = ReplicaMemory::new(16 * MIB, 16 * MIB, 0);
        let mut followers = Vec::from_iter((0..1_000).map(|_| memory.account()));
        let granted: usize = followers.iter_mut().map(|it| it.grant_early(MIB / 4)).sum();
        assert_eq!((granted, memory.account().kept_room(false).bytes), (8 * MIB, 8 * MIB));
        assert_eq!([followers[0].grant_early(0), followers[999].grant_early(100)], [0, 100]);
    }

    #[test]
    fn kept_entries_share_one_limit() {
        let (mut first, second) = two_accounts();
        first.set_kept(3 * MIB);
        let KeptRoom { bytes, silent_bytes, spare_bytes } = second.kept_room(false);
        assert_eq!((bytes, silent_bytes, spare_bytes), (13 * MIB, 5 * MIB, MIB));
        assert!(first.keeps_too_much() && !second.keeps_too_much());
    }
}
