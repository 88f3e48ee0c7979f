//! The lock table of a shard's leader: which transaction has which keys, and who waits for them.
//!
//! A transaction gets all its keys of a shard in one step, and never before an earlier transaction that wants one of them. An
//! ordinary request holds no lock: it waits only until its keys are free, and then goes ahead of the queue. If it has waited for
//! a tick, no further lock on its keys is granted. So neither kind starves the other.
//!
//! A script finds some of its keys only while it runs. Its lock is *open*: a key can be added if no request has used it since the
//! lock was taken. That is as good as if it had been locked from the start.

mod claims;

use std::collections::VecDeque;

use quorate_core::{RequestId, SortedMap, SortedSet, UnixMillis};
use quorate_redis::Command;
use quorate_redis::cross_shard::TransactionId;
use quorate_redis::footprint::Footprint;
use quorate_redis::slot::Position;

use claims::Claims;

/// After how many ticks without a request a lock's lease ends.
pub(crate) const LEASE_TICKS: u32 = 12;
/// The ticks that are added to the lease of a transaction with large values.
pub(crate) const LARGE_RUN_TICKS: u32 = 15 * LEASE_TICKS;
/// The same time on a clock.
const LEASE_MS: u64 = 1_200;
/// What a new leader leaves of the lease of an older transaction: enough for a coordinator that lives to find that leader.
const GRACE_TICKS: u32 = 2;
/// After how many ticks recovery has failed too, because the decider is unavailable.
const STUCK_TICKS: u32 = 2 * LEASE_TICKS;
/// A lock that was held for so many ticks is long: the clients that wait for it may have left.
const LONG_TICKS: u32 = 3;
/// For how many ticks a request that was sent back keeps its place.
const RETURN_TICKS: u32 = 3;
/// How many used keys are remembered for open locks.
const USED_MAX: usize = 1 << 16;

#[derive(Default)]
pub(crate) struct Locks {
    locks: SortedMap<TransactionId, Lock>,
    /// Each lock is in one of these two.
    queue: VecDeque<TransactionId>,
    holders: SortedSet<TransactionId>,
    /// The holders that wait for an unavailable shard, as of the last tick.
    stuck: Vec<TransactionId>,
    /// The locks that were released, for the participant to take.
    pub(crate) ended: Vec<TransactionId>,
    /// The ordinary requests that wait.
    pub(crate) parked: Vec<Parked>,
    /// Those that were [sent back](Locks::keep_place), each with the ticks since then.
    returning: Vec<(Parked, u32)>,
    /// Whether a long lock has ended since the participant has last looked.
    pub(crate) has_ended_long_lock: bool,
    held: Claims,
    /// The keys that are promised to those who wait.
    promised: Claims,
    /// Whether [`Locks::schedule`] may find something to do.
    is_dirty: bool,
    /// For how many more ticks no lock is granted.
    closed_ticks: u32,
    open_locks: usize,
    /// The [number](Lock::number) of the newest lock when each key was last used, and when all were.
    used: SortedMap<Position, u64>,
    all_used: u64,
    last_number: u64,
}

pub(crate) struct Lock {
    footprint: Footprint,
    waits: bool,
    is_open: bool,
    pub(crate) stage: Stage,
    held_ticks: u32,
    pub(crate) idle_ticks: u32,
    /// How many ticks after each request do not count as idle, and how many of them have passed.
    pub(crate) extra_ticks: u32,
    extra_ticks_used: u32,
    /// Whether an earlier leader has logged it, and its coordinator has not asked this one yet.
    is_inherited: bool,
    /// Rises with each lock that begins to [drain](Stage::Draining).
    pub(crate) number: u64,
    /// The time at that moment. Keys that expire later are not removed until the lock ends.
    pub(crate) since: UnixMillis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Queued,
    /// No new request gets its keys. Earlier ones may still wait for a round of scripts.
    Reserved,
    /// All earlier writes are proposed, and this is the last.
    Draining(Option<RequestId>),
    Granted,
    /// It is in the log, and ends only there. This is its last proposal.
    Logged(Option<RequestId>),
}

pub(crate) struct Parked {
    pub(crate) id: RequestId,
    pub(crate) command: Command,
    pub(crate) footprint: Footprint,
    pub(crate) ticks: u32,
}

impl Parked {
    /// Whether its node sends it again as it is. A batch without a script may be divided.
    pub(crate) fn returns_whole(&self) -> bool {
        self.command.parts().len() == 1 || self.command.has_call()
    }

    /// Whether its keys are promised to it. A whole shard, or a key with overlapping readers, would hardly ever be free by
    /// chance.
    fn is_urgent(&self, held: &Claims) -> bool {
        self.ticks > 0 || self.footprint.is_whole || !held.exclude_as(&self.footprint, false)
    }
}

impl Lock {
    pub(crate) fn new(footprint: Footprint, waits: bool, is_open: bool) -> Self {
        Lock {
            footprint,
            waits,
            is_open,
            stage: Stage::Queued,
            held_ticks: 0,
            idle_ticks: 0,
            extra_ticks: 0,
            extra_ticks_used: 0,
            is_inherited: false,
            number: 0,
            since: UnixMillis(0),
        }
    }

    /// Its coordinator has made a request.
    pub(crate) fn renew(&mut self) {
        (self.idle_ticks, self.extra_ticks_used, self.is_inherited) = (0, 0, false);
    }

    /// A new leader does not restart an old lease. Otherwise a dead coordinator would keep its keys through a rolling restart.
    fn age(&mut self, now: UnixMillis) {
        self.held_ticks = self.held_ticks.saturating_add((self.stage != Stage::Queued).into());
        if self.idle_ticks == 0 && self.extra_ticks_used < self.extra_ticks {
            self.extra_ticks_used += 1;
            return;
        }
        self.idle_ticks = self.idle_ticks.saturating_add(1);
        if self.is_inherited && now.0.saturating_sub(self.since.0) > LEASE_MS {
            self.idle_ticks = self.idle_ticks.max(LEASE_TICKS - GRACE_TICKS);
        }
    }

    pub(crate) fn footprint(&self) -> &Footprint {
        &self.footprint
    }

    pub(crate) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(crate) fn is_logged(&self) -> bool {
        matches!(self.stage, Stage::Logged(_))
    }
}

impl Locks {
    pub(crate) fn is_empty(&self) -> bool {
        self.locks.is_empty()
    }

    /// How many locks and waiting requests it has.
    pub(crate) fn load(&self) -> usize {
        self.locks.len() + self.parked.len() + self.returning.len()
    }

    pub(crate) fn get(&self, id: TransactionId) -> Option<&Lock> {
        self.locks.get(&id)
    }

    pub(crate) fn get_mut(&mut self, id: TransactionId) -> Option<&mut Lock> {
        self.locks.get_mut(&id)
    }

    pub(crate) fn ids(
        &self,
        is_wanted: impl Fn(TransactionId, &Lock) -> bool,
    ) -> Vec<TransactionId> {
        self.locks.iter().filter(|(id, lock)| is_wanted(**id, lock)).map(|(id, _)| *id).collect()
    }

    /// The locks that are not queued.
    pub(crate) fn holders(&self) -> impl Iterator<Item = (TransactionId, &Lock)> {
        self.holders.iter().filter_map(|id| Some((*id, self.locks.get(id)?)))
    }

    fn in_force(&self) -> impl Iterator<Item = &Lock> {
        self.holders().map(|(_, lock)| lock).filter(|lock| lock.stage != Stage::Reserved)
    }

    /// Whether an ordinary request must wait.
    pub(crate) fn exclude(&self, footprint: &Footprint) -> bool {
        self.held.exclude(footprint)
    }

    /// Whether it would wait for a shard that is unavailable.
    pub(crate) fn is_stuck(&self, footprint: &Footprint) -> bool {
        self.stuck
            .iter()
            .filter_map(|id| self.get(*id))
            .any(|lock| lock.footprint.conflicts_with(footprint))
    }

    /// The time up to which expired keys may be removed, if locks limit that.
    pub(crate) fn since(&self) -> Option<UnixMillis> {
        self.in_force().map(|lock| lock.since).min()
    }

    /// Reserves the keys of a new lock, queues it, or drops it if it may not wait.
    pub(crate) fn request(&mut self, id: TransactionId, lock: Lock) {
        if self.load() == 0 {
            self.promised = Claims::default();
        }
        self.open_locks += usize::from(lock.is_open);
        self.locks.insert(id, lock);
        self.consider(id);
    }

    /// Takes over a lock that an earlier leader has logged.
    pub(crate) fn inherit(&mut self, id: TransactionId, footprint: Footprint, since: UnixMillis) {
        self.held.add(&footprint);
        self.holders.insert(id);
        let lock = Lock::new(footprint, true, false);
        self.locks
            .insert(id, Lock { stage: Stage::Logged(None), since, is_inherited: true, ..lock });
    }

    pub(crate) fn release(&mut self, id: TransactionId) {
        let Some(lock) = self.locks.remove(&id) else { return };
        self.open_locks -= usize::from(lock.is_open);
        self.ended.push(id);
        if !self.holders.remove(&id) {
            self.queue.retain(|queued| *queued != id);
        } else {
            self.held.remove(&lock.footprint);
            self.has_ended_long_lock |= lock.held_ticks >= LONG_TICKS;
            self.note_use(&lock.footprint);
        }
        self.is_dirty = true;
    }

    /// Drops all locks. Ordinary requests go on waiting.
    pub(crate) fn clear(&mut self) {
        let parked = std::mem::take(&mut self.parked);
        *self = Locks { parked, last_number: self.last_number, is_dirty: true, ..Locks::default() };
    }

    pub(crate) fn park(&mut self, id: RequestId, command: Command, footprint: Footprint) {
        let earlier = self.returning.iter().position(|(it, _)| it.footprint == footprint);
        let ticks = earlier.map_or(0, |place| self.returning.swap_remove(place).0.ticks);
        let parked = Parked { id, command, footprint, ticks };
        if parked.is_urgent(&self.held) {
            self.promised.add(&parked.footprint);
        }
        self.parked.push(parked);
    }

    /// A request goes back to its node. Its keys stay promised for a moment, and its repetition inherits its age.
    pub(crate) fn keep_place(&mut self, parked: Parked) {
        self.returning.push((parked, 0));
    }

    /// Ends the promise to a request that was sent back, because its repetition need not wait.
    pub(crate) fn note_passed(&mut self, command: &Command) {
        if let Some(place) = self.returning.iter().position(|(it, _)| it.command == *command) {
            self.returning.swap_remove(place);
            self.is_dirty = true;
        }
    }

    /// Adds the undeclared keys of the scripts with these declared keys that were sent back.
    pub(crate) fn with_undeclared(&self, declared: &Footprint) -> Footprint {
        let mut all = declared.clone();
        for (Parked { command, footprint, .. }, _) in &self.returning {
            if command.has_call() && Footprint::of(command) == *declared {
                all.keys.extend(footprint.keys.iter().copied());
                all.is_whole |= footprint.is_whole;
            }
        }
        all
    }

    /// Returns the ordinary requests that can go on, and then reserves keys for the queue. The caller executes those requests
    /// before it lets the new locks [drain](Locks::drain). The requests that `sends_back` takes only keep their places.
    pub(crate) fn schedule(&mut self, mut sends_back: impl FnMut(&Parked) -> bool) -> Vec<Parked> {
        if !std::mem::take(&mut self.is_dirty) {
            return Vec::new();
        }
        let mut free: Vec<Parked> =
            self.parked.extract_if(.., |parked| !self.held.exclude(&parked.footprint)).collect();
        for parked in free.extract_if(.., |parked| sends_back(parked)) {
            self.keep_place(Parked { ticks: parked.ticks.max(1), ..parked });
        }
        self.promised = Claims::default();
        let returning = self.returning.iter().map(|(parked, _)| parked);
        for parked in self.parked.iter().chain(returning).filter(|it| it.is_urgent(&self.held)) {
            self.promised.add(&parked.footprint);
        }
        std::mem::take(&mut self.queue).into_iter().for_each(|id| self.consider(id));
        free
    }

    fn consider(&mut self, id: TransactionId) {
        let Some(Lock { footprint, waits, .. }) = self.locks.get(&id) else { return };
        let is_promised = self.closed_ticks > 0 || self.promised.exclude(footprint);
        if !is_promised && !self.held.exclude(footprint) {
            self.held.add(footprint);
            self.holders.insert(id);
            self.locks.entry(id).and_modify(|lock| lock.stage = Stage::Reserved);
            return;
        }
        // A logged transaction has all its locks, so waiting for it closes no cycle.
        let may_wait = |(_, other): (_, &Lock)| {
            !other.is_logged() && other.footprint.conflicts_with(footprint)
        };
        if *waits || !(is_promised || self.holders().any(may_wait)) {
            self.promised.add(footprint);
            self.queue.push_back(id);
        } else {
            self.release(id);
        }
    }

    /// All writes that came before the reserved locks are proposed now.
    pub(crate) fn drain(&mut self, last_write: Option<RequestId>, now: UnixMillis) {
        for id in &self.holders {
            let Some(lock) = self.locks.get_mut(id).filter(|lock| lock.stage == Stage::Reserved)
            else {
                continue;
            };
            self.last_number += 1;
            (lock.stage, lock.number, lock.since) =
                (Stage::Draining(last_write), self.last_number, now);
        }
    }

    /// Whether a transaction may have seen one of these keys. Any other lock can still be [overtaken](Locks::drain_again).
    pub(crate) fn has_granted(&self, footprint: &Footprint) -> bool {
        let is_granted = |lock: &&Lock| lock.stage == Stage::Granted || lock.is_logged();
        self.held.exclude(footprint)
            && self
                .in_force()
                .filter(is_granted)
                .any(|lock| lock.footprint.conflicts_with(footprint))
    }

    /// A write goes ahead of the locks that are not granted yet, so they wait for it too.
    pub(crate) fn drain_again(&mut self, footprint: &Footprint, write: RequestId) {
        for lock in self.locks.values_mut() {
            if let Stage::Draining(last) = &mut lock.stage
                && lock.footprint.conflicts_with(footprint)
            {
                *last = Some(write);
            }
        }
    }

    /// Whether a script of a round, or an eviction, may use keys now. If so, they count as used.
    pub(crate) fn try_use(&mut self, command: &Command) -> bool {
        if self.locks.is_empty() {
            return true;
        }
        let footprint = Footprint::of(command);
        let is_free = !self.held.exclude(&footprint)
            || !self.in_force().any(|lock| lock.footprint.conflicts_with(&footprint));
        if is_free {
            self.note_use(&footprint);
        }
        is_free
    }

    pub(crate) fn note_use(&mut self, footprint: &Footprint) {
        if self.open_locks == 0 || footprint.is_whole || self.used.len() > USED_MAX {
            self.used.clear();
            self.all_used = self.last_number;
        } else {
            self.used.extend(footprint.keys.iter().map(|key| (*key, self.last_number)));
        }
    }

    /// Adds keys to an open lock, if that is safe.
    pub(crate) fn extend(
        &mut self,
        id: TransactionId,
        mut more: Footprint,
        ignores_uses: bool,
    ) -> bool {
        let Some(lock) = self.locks.get_mut(&id) else { return false };
        if lock.footprint.covers(&more) {
            return true;
        }
        more.keys.retain(|key| !lock.footprint.keys.contains(key));
        more.writes = lock.footprint.writes;
        let last_use = more
            .keys
            .iter()
            .filter_map(|key| self.used.get(key).copied())
            .fold(self.all_used, u64::max);
        if more.is_whole
            || (last_use >= lock.number && !ignores_uses)
            || self.held.exclude(&more)
            || self.promised.exclude(&more)
        {
            return false;
        }
        self.held.grow(&lock.footprint, &more);
        lock.footprint.keys.extend(more.keys);
        true
    }

    /// Whether no lock is held, as a split or a rewind needs it. Otherwise none is granted for a moment, unless that is in vain.
    pub(crate) fn quiesce(&mut self) -> bool {
        let (is_quiet, is_stuck) = (self.holders.is_empty(), !self.stuck.is_empty());
        (self.closed_ticks, self.is_dirty) = (if is_quiet || is_stuck { 0 } else { 3 }, true);
        is_quiet
    }

    /// Whether the last lock has ended that [`Locks::quiesce`] waits for.
    pub(crate) fn has_quiesced(&self) -> bool {
        self.closed_ticks > 0 && self.holders.is_empty()
    }

    pub(crate) fn tick(&mut self, now: UnixMillis) {
        self.locks.values_mut().for_each(|lock| lock.age(now));
        self.stuck = self.ids(|_, lock| lock.idle_ticks > STUCK_TICKS);
        self.returning.retain_mut(|(_, ticks)| {
            *ticks += 1;
            *ticks < RETURN_TICKS
        });
        self.parked.iter_mut().for_each(|parked| parked.ticks += 1);
        (self.closed_ticks, self.is_dirty) = (self.closed_ticks.saturating_sub(1), true);
        let oldest = self.in_force().filter(|lock| lock.is_open).map(|lock| lock.number).min();
        self.used.retain(|_, number| oldest.is_some_and(|oldest| *number >= oldest));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(names: &str, writes: bool) -> Footprint {
        Footprint {
            keys: names.bytes().map(|name| Position::before_key(&[name])).collect(),
            is_whole: false,
            writes,
        }
    }

    fn request(locks: &mut Locks, id: u64, footprint: Footprint) {
        locks.request(TransactionId(id), Lock::new(footprint, true, false));
    }

    fn holders(locks: &Locks) -> Vec<u64> {
        locks.holders().map(|(id, _)| id.0).collect()
    }

    #[test]
    fn no_lock_overtakes_an_earlier_one_that_wants_its_key() {
        let mut locks = Locks::default();
        (1..)
            .zip(["a", "ab", "b", "c"])
            .for_each(|(id, names)| request(&mut locks, id, keys(names, true)));
        assert_eq!(holders(&locks), [1, 4]);
        locks.release(TransactionId(1));
        locks.schedule(|_| false);
        assert_eq!(holders(&locks), [2, 4]);
    }

    #[test]
    fn a_request_that_is_sent_back_keeps_its_promise() {
        let mut locks = Locks::default();
        request(&mut locks, 1, keys("a", true));
        locks.park(RequestId(1), Command::Tick, keys("ab", true));
        locks.tick(UnixMillis(0));
        let parked = locks.parked.remove(0);
        locks.keep_place(parked);
        locks.schedule(|_| false);
        request(&mut locks, 2, keys("b", true));
        assert_eq!(holders(&locks), [1]);
        locks.park(RequestId(2), Command::Tick, keys("ab", true));
        assert_eq!(locks.parked[0].ticks, 1);
    }

    #[test]
    fn a_request_that_is_sent_back_at_a_release_goes_before_the_queue() {
        let mut locks = Locks::default();
        (1..=2).for_each(|id| request(&mut locks, id, keys("a", true)));
        locks.park(RequestId(1), Command::Tick, keys("a", true));
        locks.release(TransactionId(1));
        assert!(locks.schedule(|_| true).is_empty() && holders(&locks).is_empty());
        locks.note_passed(&Command::Tick);
        locks.schedule(|_| false);
        assert_eq!(holders(&locks), [2]);
    }

    #[test]
    fn a_new_leader_does_not_begin_an_old_lease_anew_unless_the_coordinator_asks() {
        let mut locks = Locks::default();
        let now = UnixMillis(5_000);
        for (id, name, since) in [(1, "a", UnixMillis(0)), (2, "b", UnixMillis(0)), (3, "c", now)] {
            locks.inherit(TransactionId(id), keys(name, true), since);
        }
        locks.get_mut(TransactionId(2)).unwrap().renew();
        (0..=GRACE_TICKS).for_each(|_| locks.tick(now));
        assert_eq!(locks.ids(|_, lock| lock.idle_ticks >= LEASE_TICKS), [TransactionId(1)]);
    }

    #[test]
    fn each_renewal_brings_the_extra_ticks_again() {
        let mut lock = Lock::new(keys("a", true), true, false);
        lock.extra_ticks = 3;
        for _ in 0..2 {
            (0..5).for_each(|_| lock.age(UnixMillis(0)));
            assert_eq!(lock.idle_ticks, 2);
            lock.renew();
        }
    }

    #[test]
    fn overlapping_readers_let_an_ordinary_write_through() {
        let mut locks = Locks::default();
        request(&mut locks, 1, keys("a", false));
        locks.park(RequestId(1), Command::Tick, keys("a", true));
        request(&mut locks, 2, keys("a", false));
        locks.release(TransactionId(1));
        assert_eq!(locks.schedule(|_| false).len(), 1);
        assert_eq!(holders(&locks), [2]);
    }
}
