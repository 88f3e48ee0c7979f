//! Ends leases: the leader counts time, and every replica ends the leases that are over when it applies a tick.
//! [`quorate_kv::store`]'s `leases.rs` has the argument why none ends early.
//!
//! That argument needs only a bound on the time that is counted and not yet on the clock. Within the bound, the leader may choose
//! when it adds the time. If it adds all at once, each lease lives for nearly all of [`SLACK_MS`] too long. So it keeps a
//! *reserve*, and adds that when a lease is about to end. Only a lease that is granted or renewed while the reserve is spent
//! lives that long.

use std::time::Duration;

use quorate_engine::Engine;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, Response, TickRequest};
use quorate_kv::store::{SLACK_MS, TICK_MS_MAX};
use quorate_kv::wire;
use quorate_raft::Term;

use crate::state::State;
use crate::{Admitted, Answer, Root};

/// How many leases one tick ends at most; the next one ends more. So a hundred thousand that are over at one time hold
/// up no request.
pub const ENDED_PER_TICK: usize = 256;

/// The time that a leader has counted and that is not on the lease clock yet, whether it has proposed it or not.
#[derive(Debug, Default)]
pub(crate) struct LeaseTime {
    /// The term in which it was counted.
    term: Term,
    /// The lease clock, to which it is to be added.
    from_ms: u64,
    counted: Duration,
    /// The time since a tick was last due.
    since_due: Duration,
    /// The time that the last tick took until it was applied.
    commit_took: Duration,
}

impl LeaseTime {
    /// Takes off what ticks have added to the clock since the last call.
    fn follow(&mut self, clock_ms: u64) {
        let added = Duration::from_millis(clock_ms.saturating_sub(self.from_ms));
        if !added.is_zero() {
            self.commit_took = self.since_due;
        }
        self.counted = self.counted.saturating_sub(added);
        self.from_ms = clock_ms;
    }
}

impl<E: Engine> Root<E> {
    /// Time has passed, of which the last timer tells. It counts if this replica has led all the while.
    pub(crate) fn count_time(&mut self) {
        let (term, from_ms) = (self.raft().term(), self.store().lease_clock_ms());
        if !self.raft().is_leader() || self.lease_time.term != term {
            self.lease_time = LeaseTime { term, from_ms, ..LeaseTime::default() };
            return;
        }
        let (interval, longest) = (self.config.tick_interval, self.counted_max());
        let time = &mut self.lease_time;
        time.follow(from_ms);
        time.counted = (time.counted + interval).min(longest);
        time.since_due += interval;
    }

    /// A lease may be renewed just before the next timer, whose whole interval is counted after that. The timer after that may
    /// come early.
    fn counted_max(&self) -> Duration {
        let uncounted = self.config.tick_interval + self.config.tick_catch_up;
        Duration::from_millis(SLACK_MS).saturating_sub(uncounted)
    }

    /// How much of the counted time is not to be proposed yet. `period` is the time between two ticks.
    fn reserve(&self, period: Duration) -> Duration {
        let LeaseTime { from_ms, counted, commit_took, .. } = self.lease_time;
        // One tick may be too short for the whole reserve, so this looks ahead to the next.
        let soon_ms = from_ms.saturating_add((counted + period).as_millis() as u64);
        if !self.config.reserves_lease_time || self.store().first_expired(soon_ms).is_some() {
            return Duration::ZERO;
        }
        // Time beyond the bound is lost, so there must be room until the next tick is applied.
        self.counted_max().saturating_sub(period + commit_took + self.config.tick_interval)
    }

    /// Proposes what is due: the balancer's steps, a higher feature level, or the time that was counted for leases.
    pub fn propose_due(&mut self) -> Admitted {
        if let Some(directory) = self.balanced_directory() {
            return self.plan(Ok(directory));
        }
        if let Some(raise) = self.level_to_propose() {
            let raise = wire::encode(&Command::RaiseLevel(raise));
            return Admitted::Propose(raise);
        }
        let from_ms = self.store().lease_clock_ms();
        self.lease_time.follow(from_ms);
        let period = std::mem::take(&mut self.lease_time.since_due);
        let due = self.lease_time.counted.saturating_sub(self.reserve(period));
        let by_ms = (due.as_millis() as u64).min(TICK_MS_MAX);
        let term = self.raft().term();
        let is_mine = self.raft().is_leader() && self.lease_time.term == term;
        let is_behind =
            self.store().ledger().is_none() && self.store().first_expired(from_ms).is_some();
        // What ends with a lease is not to change either, in a cluster whose members differ.
        let is_counting = is_mine && !self.is_corrupt();
        let has_leases = self.store().leases() > 0;
        if !is_counting || !has_leases {
            // Without leases any amount within the bound is right, and the next lease finds the reserve full.
            let is_full = is_counting && self.config.reserves_lease_time;
            self.lease_time.counted = if is_full { self.counted_max() } else { Duration::ZERO };
        }
        if !is_counting || !has_leases || (by_ms == 0 && !is_behind) {
            let term = term.0;
            let outcome = Ok(Response::Ticked);
            return Admitted::Answer(Answer::Done { term, outcome });
        }
        let tick = Command::Tick(TickRequest { term: term.0, from_ms, by_ms });
        Admitted::Propose(wire::encode(&tick))
    }
}

impl<E: Engine> State<E> {
    /// Applies a tick that is in the log at a place of `term`: ends some of the leases that are over, each at a
    /// revision of its own, and moves the clock. All that is to be read is read before: if that fails, nothing has ended, and
    /// when the tick is applied again, as many do as on every other replica.
    pub(crate) fn apply_tick(
        &mut self,
        tick: &TickRequest,
        term: Term,
    ) -> Result<Response, StoreError> {
        let is_counted = tick.term == term.0 && tick.from_ms == self.store.lease_clock_ms();
        let passed_ms = if is_counted { tick.by_ms.min(TICK_MS_MAX) } else { 0 };
        let clock_ms = self.store.lease_clock_ms().saturating_add(passed_ms);
        // With shards, the leader ends each lease by a commit of its own.
        let ended_max = if self.store.ledger().is_some() { 0 } else { ENDED_PER_TICK };
        for ending in self.store.endings(clock_ms, ended_max)? {
            self.change(|store, next| store.end_lease(ending, next))?;
        }
        if tick.term == term.0 {
            self.change(|store, next| store.apply_within(&Command::Tick(*tick), next, None))?;
        }
        Ok(Response::Ticked)
    }
}
