//! What a leader does about transactions without being asked. Its timers are only in its memory.

use std::ops::AddAssign;

use quorate_core::{SortedMap, StableSort};

use super::transactor::Transactor;
use super::{Ending, State, Ticket};
use crate::Options;
use crate::entry::Timeout;
use crate::store::Store;

/// After how long a participant asks the coordinator whether it still knows a transaction.
pub const DOUBT_AFTER_MS: u64 = 10_000;
/// For how long the node that has asked for a verdict is left to spread it.
const ENDING_PATIENCE_MS: u64 = 200;
/// After how long a timeout or an ending is tried again.
const RETRY_MS: u64 = 1_000;
/// The most timeouts of one tick, and the most endings of one call.
const AT_ONCE_MAX: usize = 256;

/// What the leaders on one node know of their transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// The transactional ids.
    pub ids: u64,
    /// The transactions without a verdict.
    pub ongoing: u64,
    /// The transactions whose verdict may not have reached all participants.
    pub ending: u64,
    /// For how long the oldest of those has had its verdict.
    pub ending_ms_max: u64,
    /// How many commits were completed here since the node has started.
    pub committed: u64,
    /// The same for aborts.
    pub aborted: u64,
    /// How many transactions were aborted here because their time was up.
    pub timed_out: u64,
}

pub(crate) struct Duties {
    began_ms: u64,
    /// By transactional id: the state and the transaction that were last attended to, and when that is due again.
    attended: SortedMap<String, (State, Ticket, u64)>,
    next_sweep_ms: u64,
}

impl AddAssign for Census {
    fn add_assign(&mut self, other: Census) {
        self.ids += other.ids;
        self.ongoing += other.ongoing;
        self.ending += other.ending;
        self.ending_ms_max = self.ending_ms_max.max(other.ending_ms_max);
        self.committed += other.committed;
        self.aborted += other.aborted;
        self.timed_out += other.timed_out;
    }
}

impl Duties {
    pub(crate) fn start(now_ms: u64, options: &Options) -> Self {
        let next_sweep_ms = now_ms.saturating_add(options.sweep_interval_ms());
        Duties { began_ms: now_ms, attended: SortedMap::new(), next_sweep_ms }
    }

    /// The timeouts that are to be proposed, with their transactional ids.
    pub(crate) fn due(
        &mut self,
        store: &Store,
        now_ms: u64,
        options: &Options,
    ) -> Vec<(String, Timeout)> {
        let (ids, mut due) = (&store.ids, Vec::new());
        self.attended.retain(|id, _| ids.active.contains_key(id));
        let timed_out_at = |it: &Transactor| {
            (it.state() == State::Ongoing).then(|| it.changed_at_ms + u64::from(it.timeout_ms))
        };
        for (id, it) in self.take_turns(store, now_ms, timed_out_at) {
            due.push((id.clone(), Timeout::Transaction(it.verdict.ticket)));
        }
        if self.next_sweep_ms <= now_ms && !(ids.all.is_empty() && store.stakes.is_empty()) {
            let retention_ms = options.transactional_id_retention.as_millis() as u64;
            let idle = now_ms.checked_sub(retention_ms).and_then(|it| ids.idle_since(it).next());
            let has_work = idle.is_some() || store.stakes.expired(now_ms).next().is_some();
            let pause_ms = if has_work { RETRY_MS } else { options.sweep_interval_ms() };
            self.next_sweep_ms = now_ms.saturating_add(pause_ms);
            // Also without work, because the next leader counts on from the last entry.
            due.push((String::new(), Timeout::Idle(retention_ms)));
        }
        due
    }

    /// The transactions whose verdicts are to be spread. Each is given again after a while, until it is complete.
    pub(crate) fn endings(&mut self, store: &Store, now_ms: u64) -> Vec<Ending> {
        let (began_ms, forgets) =
            (self.began_ms, store.mutants.has("new_coordinator_forgets_markers"));
        let late_at = |it: &Transactor| {
            let is_forgotten = forgets && it.changed_at_ms <= began_ms;
            (it.is_ending() && !is_forgotten).then(|| it.changed_at_ms + ENDING_PATIENCE_MS)
        };
        let turns = self.take_turns(store, now_ms, late_at);
        turns.into_iter().map(|(id, it)| store.ids.ending(id, it)).collect()
    }

    /// The transactions that are attended to now, of those whose time has come. `due_at` gives the time of a first attempt.
    ///
    /// The longest wait goes first. First attempts and repeated ones are each sure of half the turns, so transactions that are
    /// stuck do not hold up the others.
    fn take_turns<'a>(
        &mut self,
        store: &'a Store,
        now_ms: u64,
        due_at: impl Fn(&Transactor) -> Option<u64>,
    ) -> Vec<(&'a String, &'a Transactor)> {
        let (ids, mut first, mut repeated) = (&store.ids, Vec::new(), Vec::new());
        for (id, it) in ids.active.keys().filter_map(|id| Some((id, ids.all.get(id)?))) {
            let Some(due_ms) = due_at(it).filter(|due_ms| *due_ms <= now_ms) else { continue };
            let is_same =
                |last: &&(State, Ticket, u64)| (last.0, last.1) == (it.state(), it.verdict.ticket);
            match self.attended.get(id).filter(is_same) {
                None => first.push((due_ms, id, it)),
                Some((.., again_ms)) if *again_ms <= now_ms => repeated.push((*again_ms, id, it)),
                Some(_) => {}
            }
        }
        first.stable_sort_by_key(|it| it.0);
        repeated.stable_sort_by_key(|it| it.0);
        first.truncate(AT_ONCE_MAX - repeated.len().min(AT_ONCE_MAX / 2));
        let turns = first.into_iter().chain(repeated).take(AT_ONCE_MAX);
        let mut turns = Vec::from_iter(turns.map(|(_, id, it)| (id, it)));
        turns.stable_sort_by_key(|it| it.0);
        for (id, it) in &turns {
            self.attended
                .insert(id.to_string(), (it.state(), it.verdict.ticket, now_ms + RETRY_MS));
        }
        turns
    }
}

impl Store {
    /// Without the counts of ended transactions.
    pub(crate) fn census(&self, now_ms: u64) -> Census {
        let mut census = Census { ids: self.ids.all.len() as u64, ..Census::default() };
        for transactor in self.ids.active.keys().filter_map(|id| self.ids.all.get(id)) {
            let ending_ms_max = now_ms.saturating_sub(transactor.changed_at_ms);
            census += match transactor.is_ending() {
                true => Census { ending: 1, ending_ms_max, ..Census::default() },
                false => Census { ongoing: 1, ..Census::default() },
            };
        }
        census
    }

    /// The transactions whose offsets have waited long for a verdict.
    pub(crate) fn doubts(&self, now_ms: u64) -> impl Iterator<Item = Ticket> {
        self.stakes.doubts(now_ms)
    }
}
