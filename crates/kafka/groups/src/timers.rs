//! The timers of a shard's leader. They are only in its memory, and begin again with each term.
//!
//! Times are the shard's: that of its state at the beginning of the term, plus the ticks since. Ticks are never early, so
//! neither is a timeout.

use std::ops::Bound;

use quorate_core::SortedMap;

use crate::entry::{Revocation, Timeout};
use crate::group::Group;
use crate::store::Store;
use crate::{Options, Phase};

/// After how long a timeout is proposed again, if it has had no effect.
const RETRY_MS: u64 = 1_000;
/// The most timeouts of one tick.
const TIMEOUTS_MAX: usize = 64;
/// How many bytes of offsets one tick checks for expiry, and how many each group counts besides.
const SWEEP_BYTES: u64 = 256 << 10;
const SWEEP_GROUP_BYTES: u64 = 8 << 10;

pub(crate) struct Timers {
    /// The groups that have members or reserved ids.
    groups: SortedMap<String, Watch>,
    next_sweep_ms: u64,
    /// Where the search for expired offsets goes on, while there is one.
    sweep: Option<Bound<String>>,
    /// How much longer members may be silent at present, because their requests may wait in a busy event loop.
    pub(crate) grace_ms: u64,
}

#[derive(Default)]
struct Watch {
    sessions: SortedMap<String, Session>,
    wait: Option<Wait>,
    /// When the members that must give partitions up are removed, by their ids and the versions of their records.
    revocations: SortedMap<(String, u64), u64>,
}

struct Session {
    timeout_ms: u64,
    due_ms: u64,
}

/// A rebalance that waits for members.
struct Wait {
    timeout: Timeout,
    began_ms: u64,
    due_ms: u64,
}

impl Timers {
    pub(crate) fn start(store: &Store, options: &Options) -> Self {
        let now_ms = store.now_ms;
        let next_sweep_ms = now_ms.saturating_add(options.sweep_interval_ms());
        let mut timers =
            Timers { groups: SortedMap::new(), next_sweep_ms, sweep: None, grace_ms: 0 };
        if !store.mutants.has("new_coordinator_starts_no_timers") {
            store.groups.iter().for_each(|(id, group)| timers.follow(id, group, now_ms, options));
        }
        if store.mutants.has("new_coordinator_expires_members") {
            let sessions = timers.groups.values_mut().flat_map(|it| it.sessions.values_mut());
            sessions.for_each(|session| session.due_ms = now_ms);
        }
        timers
    }

    /// Starts and stops the timers of a group that has changed.
    pub(crate) fn follow(&mut self, id: &str, group: &Group, now_ms: u64, options: &Options) {
        if group.members.is_empty() && group.reserved.is_empty() {
            self.groups.remove(id);
            return;
        }
        let watch = self.groups.entry(id.into()).or_default();
        watch
            .sessions
            .retain(|id, _| group.members.contains_key(id) || group.reserved.contains_key(id));
        let mut has_grown = false;
        for (id, member) in group.members.iter().chain(&group.reserved) {
            let timeout_ms = member.session_timeout_ms.into();
            if watch.sessions.get(id).is_none_or(|it| it.timeout_ms != timeout_ms) {
                watch
                    .sessions
                    .insert(id.clone(), Session { timeout_ms, due_ms: now_ms + timeout_ms });
                has_grown = true;
            }
        }
        let running = std::mem::take(&mut watch.revocations);
        for (id, member) in &group.members {
            if let Some(consumer) = member.consumer.as_deref().filter(|it| group.waits_for(it)) {
                let key = (id.clone(), consumer.version);
                let due_ms = running
                    .get(&key)
                    .copied()
                    .unwrap_or(now_ms + u64::from(member.rebalance_timeout_ms));
                watch.revocations.insert(key, due_ms);
            }
        }
        let present = watch.wait.take();
        watch.wait = awaited(group).map(|timeout| {
            let present = present.filter(|it| it.timeout == timeout);
            let began_ms = present.as_ref().map_or(now_ms, |it| it.began_ms);
            let longest = group.members.values().map(|it| it.rebalance_timeout_ms).max();
            let last_ms = began_ms + u64::from(longest.unwrap_or(0));
            let due_ms = match present {
                _ if !group.head.is_gathering => last_ms,
                Some(present) if !has_grown => present.due_ms,
                _ => last_ms.min(now_ms + options.initial_rebalance_delay.as_millis() as u64),
            };
            Wait { timeout, began_ms, due_ms }
        });
    }

    /// A member has shown that it is alive.
    pub(crate) fn renew(&mut self, group: &str, member: &str, now_ms: u64) {
        if let Some(session) = self.groups.get_mut(group).and_then(|it| it.sessions.get_mut(member))
        {
            session.due_ms = now_ms + session.timeout_ms;
        }
    }

    /// The timeouts that are to be proposed, with their groups.
    pub(crate) fn due(
        &mut self,
        store: &Store,
        now_ms: u64,
        options: &Options,
    ) -> Vec<(String, Timeout)> {
        let mut due = Vec::new();
        for (id, Watch { sessions, wait, revocations }) in &mut self.groups {
            let sessions =
                sessions.iter_mut().filter(|(_, it)| it.due_ms + self.grace_ms <= now_ms);
            let sessions = sessions.map(|(id, it)| (&mut it.due_ms, Timeout::Session(id.clone())));
            // The delay of a first rebalance removes no member.
            let grace_ms = || if store.group(id).head.is_gathering { 0 } else { self.grace_ms };
            let wait = wait.iter_mut().filter(|it| it.due_ms + grace_ms() <= now_ms);
            let wait = wait.map(|it| (&mut it.due_ms, it.timeout.clone()));
            let late =
                revocations.iter_mut().filter(|(_, due_ms)| **due_ms + self.grace_ms <= now_ms);
            let late = late.map(|(key, due_ms)| {
                let (member, version) = key.clone();
                (due_ms, Timeout::Revocation(Revocation { member, version }))
            });
            for (due_ms, timeout) in sessions.chain(wait).chain(late).take(TIMEOUTS_MAX - due.len())
            {
                *due_ms = now_ms + RETRY_MS;
                due.push((id.clone(), timeout));
            }
        }
        if self.sweep.is_none() && self.next_sweep_ms <= now_ms && !store.groups.is_empty() {
            self.next_sweep_ms = now_ms.saturating_add(options.sweep_interval_ms());
            self.sweep = Some(Bound::Unbounded);
            // The next leader counts on from the last entry.
            due.push((String::new(), Timeout::Tick(())));
        }
        self.go_on_sweeping(store, now_ms, options.offsets_retention.as_millis() as u64, &mut due);
        due
    }

    fn go_on_sweeping(
        &mut self,
        store: &Store,
        now_ms: u64,
        retention_ms: u64,
        due: &mut Vec<(String, Timeout)>,
    ) {
        let Some(start) = self.sweep.take() else { return };
        let mut bytes = 0;
        for (id, group) in store.groups.range((start, Bound::Unbounded)) {
            if bytes >= SWEEP_BYTES {
                self.sweep = Some(Bound::Included(id.clone()));
                break;
            }
            bytes += SWEEP_GROUP_BYTES + group.head.offsets_bytes;
            // After an error the next sweep tries again. The engine reports damage when it is polled.
            if store.has_expired(id, now_ms, retention_ms) == Ok(true) {
                due.push((id.clone(), Timeout::Offsets(retention_ms)));
            }
        }
    }
}

/// The timeout that would take a group further.
fn awaited(group: &Group) -> Option<Timeout> {
    let (generation, mut members) = (group.head.generation, group.members.values());
    match group.phase() {
        _ if group.head.has_consumer_protocol => None,
        Phase::Empty | Phase::Reconciling => None,
        // Static members that have not joined neither leave nor lead.
        Phase::PreparingRebalance => members
            .any(|it| it.instance.is_none() || group.has_joined(it))
            .then_some(Timeout::Join(generation)),
        Phase::CompletingRebalance | Phase::Stable => {
            members.any(|it| it.synced != generation).then_some(Timeout::Sync(generation))
        }
    }
}
