//! Ends leases: the leader counts time, and every replica ends the leases that are over when it applies a tick.
//! [`quorate_kv::store`]'s `leases.rs` has the argument why none ends early.
//!
//! The lease clock ends a lease up to [`SLACK_MS`] late, so the leader revokes most leases before that (`expiries.rs`).

use std::time::Duration;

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
}

impl LeaseTime {
    /// Takes off what ticks have added to the clock since the last call.
    fn follow(&mut self, clock_ms: u64) {
        let added = Duration::from_millis(clock_ms.saturating_sub(self.from_ms));
        self.counted = self.counted.saturating_sub(added);
        self.from_ms = clock_ms;
    }
}

impl Root {
    /// Time has passed, of which the last timer tells. It counts if this replica has led all the while, and time is not held.
    pub(crate) fn count_time(&mut self) {
        let (term, from_ms) = (self.raft().term(), self.store().lease_clock_ms());
        let catalog = self.replica.state.directory.current.catalog();
        // A fence refuses renewals. An expiry behind it would also take a revision that the next cluster uses again.
        let is_held = catalog.held_time().is_some()
            || catalog.write_fence().is_some()
            || self.standby.is_some();
        if !self.raft().is_leader() || self.lease_time.term != term || is_held {
            self.lease_time = LeaseTime { term, from_ms, counted: Duration::ZERO };
            return;
        }
        let (interval, longest) = (self.config.tick_interval, self.counted_max());
        let time = &mut self.lease_time;
        time.follow(from_ms);
        let passed = interval.min(longest.saturating_sub(time.counted));
        time.counted += passed;
        if !self.is_corrupt() {
            self.replica.state.expiries.pass(passed);
        }
    }

    fn counted_max(&self) -> Duration {
        Duration::from_millis(SLACK_MS).saturating_sub(self.config.uncounted_max())
    }

    /// Proposes what is due: the balancer's steps, a higher feature level, or the time that was counted for leases.
    pub fn propose_due(&mut self) -> Admitted {
        if self.standby.is_some() {
            return Admitted::Answer(self.done(Ok::<_, StoreError>(Response::Ticked)));
        }
        if let Some(directory) = self.balanced_directory() {
            return self.plan(Ok(directory));
        }
        if let Some(raise) = self.level_to_propose() {
            let raise = wire::encode(&Command::RaiseLevel(raise));
            return Admitted::Propose(raise);
        }
        let from_ms = self.store().lease_clock_ms();
        self.lease_time.follow(from_ms);
        let by_ms = (self.lease_time.counted.as_millis() as u64).min(TICK_MS_MAX);
        let term = self.raft().term();
        let is_mine = self.raft().is_leader() && self.lease_time.term == term;
        let is_behind =
            self.store().ledger().is_none() && self.store().first_expired(from_ms).is_some();
        // What ends with a lease is not to change either, in a cluster whose members differ.
        let is_counting = is_mine && !self.is_corrupt();
        let has_leases = self.store().leases() > 0;
        if !is_counting || !has_leases {
            self.lease_time.counted = Duration::ZERO;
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

impl State {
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
