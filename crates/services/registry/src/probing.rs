//! Decides which HTTP and TCP checks a node probes, when, and what it writes about the results.
//!
//! While such checks exist, each node holds a leased *member key*. The node with the oldest key probes all checks. It writes a
//! success itself, but for a failure only a *suspicion*. The node with the next key probes the suspected checks, and its results
//! are written. So a status turns critical only if two nodes have seen a failure, or if one has been the only member for a while.
//!
//! A node acts on its view, which may be stale. So each transaction demands that the check, the suspicion and the node's role are
//! as the view has them.

mod keys;
mod schedule;
mod streak;

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{NodeId, SortedMap};
use quorate_kv::request::{LeaseId, Revision, TxnRequest};

use crate::records::{Check, Status};
use crate::view::{Name, Stored, View};
use keys::{Draft, Role};
pub use keys::{is_member, join};
use schedule::{Lane, Schedule};
pub use streak::Streak;

/// The time to live of a member key. A stopped prober is replaced after it.
pub const MEMBER_TTL_SECONDS: i64 = 3;
/// The longest timeout. A probe holds one of a few places for so long.
pub const TIMEOUT_MS_MAX: u64 = 300_000;
/// For how long a node must be the only member until it needs no confirmation. The others may be about to join.
const ALONE_FOR_MS: u64 = 3000;
/// A failure that ends so long after its timeout shows a pause of this node, and nothing about the instance.
pub const LATE_BY_MS: u64 = 1000;
/// The shortest interval, and the time until a probe is repeated whose result could not be used.
pub const INTERVAL_MS_MIN: u64 = 1000;
/// The timeout of a probe whose definition has none.
pub const DEFAULT_TIMEOUT_MS: u64 = 10_000;

/// The deliberate bugs that `tests/registry/probes.rs` must catch.
pub const MUTANTS: &[&str] = &[
    "prober_confirms_itself",
    "prober_is_alone_without_waiting",
    "lone_prober_awaits_confirmation",
    "result_ignores_the_registration",
    "result_ignores_the_member_key",
    "result_ignores_new_members",
    "result_ignores_the_suspicion",
    "suspicion_outlives_its_definition",
    "late_failure_counts",
    "result_ignores_the_threshold",
    "writes_each_result",
];

/// The probes of one node. Times are milliseconds of a monotonic clock.
#[derive(Debug)]
pub struct Prober {
    me: NodeId,
    lease: LeaseId,
    /// The role at the last [`Prober::sync`].
    role: Option<Role>,
    alone_since_ms: Option<u64>,
    has_checks: bool,
    entries: SortedMap<Name, Entry>,
    entries_made: u64,
    schedule: Schedule,
}

/// A check that this node probes.
#[derive(Debug)]
struct Entry {
    /// Tells it from earlier entries of the same check.
    number: u64,
    /// The check as it was when the entry was made.
    check: Arc<Stored<Check>>,
    /// The suspicion that is to be confirmed; none at the first prober.
    suspicion: Option<Revision>,
    streak: Streak,
    /// Its place in the schedule; none while a probe is in flight.
    due: Option<(Lane, u64)>,
}

/// One probe, from [`Prober::start`] to [`Prober::release`].
#[derive(Debug)]
pub struct Attempt {
    /// The check.
    pub check: Arc<Stored<Check>>,
    /// How long the probe may take.
    pub timeout_ms: u64,
    /// For how long it has waited for a place.
    pub delay_ms: u64,
    entry: u64,
    lane: Lane,
    began_ms: u64,
    is_conclusive: bool,
}

impl Prober {
    /// A prober that is no member yet, and has at most so many probes in flight.
    pub fn new(me: NodeId, in_flight_max: usize) -> Self {
        Prober {
            me,
            lease: LeaseId(0),
            role: None,
            alone_since_ms: None,
            has_checks: false,
            entries: SortedMap::new(),
            entries_made: 0,
            schedule: Schedule::new(in_flight_max),
        }
    }

    /// Whether the last [`Prober::sync`] has found a check with a probe. Only then is the node to be a member.
    pub fn has_checks(&self) -> bool {
        self.has_checks
    }

    /// The number of checks that this node probes.
    pub fn probed(&self) -> usize {
        self.entries.len()
    }

    /// Follows the view, and the lease with which the node has last [joined](join). It reads all checks, so the caller limits how
    /// often it runs.
    pub fn sync(&mut self, view: &View, lease: LeaseId, now_ms: u64) {
        self.lease = lease;
        let role = Role::of(view, self.me, self.lease);
        if role.map(Role::term) != self.role.map(Role::term) {
            self.entries.clear();
            self.schedule.clear();
            self.alone_since_ms = None;
        }
        let is_alone = role.is_some_and(|role| role.is_alone);
        let has_lost_confirmer = is_alone && self.alone_since_ms.is_none();
        self.alone_since_ms = is_alone.then(|| self.alone_since_ms.unwrap_or(now_ms));
        self.role = role;
        let mut probed = view.checks().filter(|check| check.is_probed_by_members()).peekable();
        self.has_checks = probed.peek().is_some();
        let Some(role) = role else { return };

        self.entries.retain(|id, entry| {
            let is_current = entry.is_current(view, role);
            // The suspicion of a failing check would have no effect until its next probe.
            if !is_current || (has_lost_confirmer && entry.streak.is_failing()) {
                let lane = entry.due.take().map(|due| self.schedule.remove(id, due));
                entry.due = lane.filter(|_| is_current).map(|it| self.schedule.add(id, it, now_ms));
            }
            is_current
        });
        let made_before = self.entries_made;
        for check in probed {
            if self.entries.contains_key(&check.id) {
                continue;
            }
            let suspicion = if role.is_first { None } else { role.suspicion(view, check) };
            if !role.is_first && suspicion.is_none() {
                continue;
            }
            // One millisecond apart, so that a new prober does not send all probes together in each interval.
            let due_ms = now_ms + (self.entries_made - made_before) % interval_ms(check);
            let due = Some(self.schedule.add(&check.id, Lane::of(check), due_ms));
            let streak = check
                .probe
                .as_deref()
                .filter(|_| !role.is_first)
                .map(Streak::suspected)
                .unwrap_or_default();
            self.entries_made += 1;
            let (number, check) = (self.entries_made, check.clone());
            let entry = Entry { number, check, suspicion, streak, due };
            self.entries.insert(entry.check.id.clone(), entry);
        }
    }

    /// A transaction that deletes suspicions of checks that are gone, if this node is to send one.
    pub fn sweep(&self, view: &View) -> Option<TxnRequest> {
        self.role.filter(|role| role.is_first).and_then(|_| keys::sweep(view))
    }

    /// When [`Prober::start`] has the next probe, unless another call comes first.
    pub fn next_due_ms(&self) -> Option<u64> {
        self.schedule.next().map(|(_, due_ms)| due_ms)
    }

    /// A probe that is due, and for which there is a place.
    pub fn start(&mut self, now_ms: u64) -> Option<Attempt> {
        let (id, lane, due_ms) = self.schedule.start(now_ms)?;
        let entry = self.entries.get_mut(&id).expect("the schedule has only checks with an entry");
        entry.due = None;
        let timeout_ms = entry.check.probe.as_ref().map(|it| it.timeout_ms).filter(|ms| *ms > 0);
        Some(Attempt {
            check: entry.check.clone(),
            timeout_ms: timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS).min(TIMEOUT_MS_MAX),
            delay_ms: now_ms - due_ms,
            entry: entry.number,
            lane,
            began_ms: now_ms,
            is_conclusive: false,
        })
    }

    /// Takes the result of a probe. Returns the transaction that it calls for, if it changes anything.
    pub fn finish(
        &mut self,
        attempt: &mut Attempt,
        (status, output): (Status, String),
        view: &View,
        now_ms: u64,
    ) -> Option<TxnRequest> {
        let has = |mutant| view.mutants.has(mutant);
        let role = Role::of(view, self.me, self.lease)?;
        let entry = self.entries.get_mut(&attempt.check.id)?;
        let is_failure = status == Status::Critical;
        let is_late = now_ms - attempt.began_ms > attempt.timeout_ms + LATE_BY_MS;
        if self.role.map(Role::term) != Some(role.term())
            || entry.number != attempt.entry
            || !entry.is_current(view, role)
            || (is_failure && is_late && !has("late_failure_counts"))
        {
            return None;
        }
        let check = view.check(&attempt.check.id)?;
        let reached = entry.streak.count(check.probe.as_deref()?, status, check.status());
        let is_enough = reached.is_some() || has("result_ignores_the_threshold");
        let has_waited = self.alone_since_ms.is_some_and(|since| now_ms - since >= ALONE_FOR_MS)
            || has("prober_is_alone_without_waiting");
        let decides = !is_failure
            || !role.is_first
            || (role.is_alone && has_waited && !has("lone_prober_awaits_confirmation"))
            || has("prober_confirms_itself");
        // No other node is there to confirm, so this one asks again soon.
        attempt.is_conclusive = decides || !is_enough || !role.is_alone;

        let mut draft = Draft::new(view, role, check);
        if role.is_first && !is_failure {
            draft.withdraw_suspicion();
        }
        match (is_enough, decides) {
            (true, true) => draft.set_status(reached.unwrap_or(status), output),
            (true, false) => draft.suspect(),
            (false, _) => {}
        }
        draft.finish(self.me)
    }

    /// Frees the place of a probe, and plans the next one. `is_stored` is false if its transaction has failed, or may have.
    pub fn release(&mut self, attempt: Attempt, is_stored: bool, view: &View, now_ms: u64) {
        self.schedule.release(attempt.lane);
        let id = &attempt.check.id;
        let Some(entry) = self.entries.get_mut(id).filter(|it| it.number == attempt.entry) else {
            return;
        };
        let is_done = attempt.is_conclusive && is_stored;
        let wait_ms = if is_done { interval_ms(&entry.check) } else { INTERVAL_MS_MIN };
        let lane = Lane::of(view.check(id).unwrap_or(&entry.check));
        entry.due = Some(self.schedule.add(id, lane, now_ms.saturating_add(wait_ms)));
    }
}

impl Entry {
    /// Whether the view still has this registration, and the suspicion that is to be confirmed.
    fn is_current(&self, view: &View, role: Role) -> bool {
        view.check(&self.check.id).is_some_and(|check| {
            (check.created, &check.probe) == (self.check.created, &self.check.probe)
                && (role.is_first || role.suspicion(view, check) == self.suspicion)
        })
    }
}

fn interval_ms(check: &Check) -> u64 {
    check.probe.as_ref().map_or(0, |probe| probe.interval_ms).max(INTERVAL_MS_MIN)
}

/// Stands for one registration of a check, whatever its status.
fn fingerprint(check: &Stored<Check>) -> Bytes {
    let definition = check.probe.as_ref().map(crate::records::encode).unwrap_or_default();
    format!("{} {:08x}", check.created.0, crc32c::crc32c(&definition)).into()
}
