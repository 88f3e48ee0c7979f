//! The leases of hosts. They are renewed in memory, so a fleet without changes writes nothing.
//!
//! An agent sends heartbeats to any member, which notes them in its [`Heartbeats`]. In each *round*, root's leader collects the
//! ages of all members' notes in its [`HostLeases`]. A lease ends when no member has heard its agent for the lease's TTL.
//!
//! A lease is named by the revision at which it [began](View::lease_of), so a late expiry cannot end the host's next lease.

use quorate_core::SortedMap;
use quorate_kv::request::Revision;

use crate::view::View;
use crate::write::Duty;

/// The time between the beginnings of two rounds.
pub const ROUND_EVERY_MS: u64 = 1000;
/// The most time that one round counts. After a longer gap the cluster itself may have been paused, and deaf to heartbeats.
const ROUND_MS_MAX: u64 = 4000;
/// How long a member reports a heartbeat. The leader remembers the heartbeats that it has collected.
const REPORTED_FOR_MS: u64 = 60_000;

/// The deliberate bugs that `tests/registry/fleet.rs` must catch.
pub const MUTANTS: &[&str] = &["new_leader_grants_no_time", "pause_counts_against_hosts"];

/// The time of each lease's last heartbeat at one member. Times are milliseconds of a monotonic clock.
#[derive(Debug, Default)]
pub struct Heartbeats(SortedMap<Revision, u64>);

/// The leases as one leader sees them in one term.
#[derive(Debug, Default)]
pub struct HostLeases {
    silent_ms: SortedMap<Revision, u64>,
    last_round_ms: u64,
}

impl Heartbeats {
    /// Notes a heartbeat.
    pub fn note(&mut self, lease: Revision, now_ms: u64) {
        self.0.insert(lease, now_ms);
    }

    /// The age of each lease's last heartbeat, in milliseconds.
    pub fn ages(&mut self, now_ms: u64) -> Vec<(Revision, u64)> {
        self.0.retain(|_, at_ms| now_ms.saturating_sub(*at_ms) <= REPORTED_FOR_MS);
        self.0.iter().map(|(lease, at_ms)| (*lease, now_ms.saturating_sub(*at_ms))).collect()
    }
}

impl HostLeases {
    /// Takes the [ages](Heartbeats::ages) from a round that began at `began_ms`. Returns a duty for each lease that has ended.
    pub fn round(&mut self, view: &View, ages: &[(Revision, u64)], began_ms: u64) -> Vec<Duty> {
        let mut passed_ms =
            began_ms.saturating_sub(std::mem::replace(&mut self.last_round_ms, began_ms));
        if !view.mutants.has("pause_counts_against_hosts") {
            passed_ms = passed_ms.min(ROUND_MS_MAX);
        }
        let at_first_ms = if view.mutants.has("new_leader_grants_no_time") { u64::MAX } else { 0 };
        let leases =
            Vec::from_iter(view.nodes().filter_map(|it| Some((&it.id, view.lease_of(&it.id)?))));
        let earlier = std::mem::take(&mut self.silent_ms);
        for (_, lease) in &leases {
            let silent_ms = earlier.get(&lease.began).map(|it| it.saturating_add(passed_ms));
            self.silent_ms.insert(lease.began, silent_ms.unwrap_or(at_first_ms));
        }
        for (lease, age_ms) in ages {
            if let Some(silent_ms) = self.silent_ms.get_mut(lease) {
                *silent_ms = (*silent_ms).min(*age_ms);
            }
        }
        let ended =
            leases.into_iter().filter(|(_, lease)| self.silent_ms[&lease.began] > lease.ttl_ms);
        ended.map(|(node, lease)| Duty::ExpireNode(node.clone(), lease.began)).collect()
    }
}
