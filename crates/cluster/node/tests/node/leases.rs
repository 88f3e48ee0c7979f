//! A leader's time for leases: none ends early, however late its ticks are applied.

use super::*;
use quorate_kv::request::{LeaseGrantRequest, LeaseId};

const GROUP: GroupId = GROUPS[0];
const LEASE: LeaseId = LeaseId(1);
const TTL: Duration = Duration::from_secs(10);

/// A leader with one lease. Its entries are applied only when it settles.
struct Leader {
    node: Driven,
    asked: u64,
}

impl Leader {
    fn new(upkeep_interval: Duration) -> Self {
        let mut node = Driven::boot_with(1, Durable::in_memory(&GROUPS), |config| {
            config.upkeep_interval = upkeep_interval;
        });
        node.fire(Timer::Group(GROUP, raft::Timer::Election));
        node.settle();
        let mut leader = Leader { node, asked: 0 };
        let grant = LeaseGrantRequest { id: LEASE, ttl_seconds: TTL.as_secs().cast_signed() };
        leader.ask(RequestBody::Command(Command::LeaseGrant(grant)));
        leader.node.settle();
        // The first ticks raise the cluster's level.
        (0..2).for_each(|_| leader.pass_interval());
        leader
    }

    fn ask(&mut self, body: RequestBody) {
        self.asked += 1;
        self.node.ask(self.asked, NodeRequest::new(GROUP, body));
    }

    fn wait(&mut self, intervals: u32) {
        (0..intervals).for_each(|_| self.node.fire(Timer::Tick));
    }

    fn tick(&mut self) {
        self.ask(RequestBody::Tick);
        self.node.settle();
    }

    fn pass_interval(&mut self) {
        self.wait(1);
        self.tick();
    }

    /// How long the lease lives on if the next timer is due now.
    fn time_to_end(&mut self) -> Duration {
        let has_lease = |node: &Driven| {
            node.host.state().shard(GROUP).is_some_and(|shard| shard.store().leases() == 1)
        };
        let mut lived = Duration::ZERO;
        loop {
            self.pass_interval();
            if !has_lease(&self.node) || lived > 2 * TTL {
                return lived;
            }
            lived += self.node.config.upkeep_interval;
        }
    }
}

#[test]
fn a_lease_that_is_renewed_ahead_of_a_late_tick_lives_for_its_time() {
    for interval in [20, 100, 500].map(Duration::from_millis) {
        for (before, after) in [(0, 0), (1, 1), (5, 0), (0, 5), (5, 5), (60, 60)] {
            let mut leader = Leader::new(interval);
            leader.ask(RequestBody::Command(Command::LeaseRenew(LEASE)));
            leader.wait(before);
            leader.ask(RequestBody::Tick);
            leader.wait(after);
            // The renewal counts as asked for now: a tick that has waited can get its place in the log behind a newer renewal.
            leader.node.settle();
            (0..2).for_each(|_| leader.tick());
            let lived = leader.time_to_end();
            let case = format!("{lived:?} with timers of {interval:?}, {before} and {after}");
            assert!(lived >= TTL, "{case}");
            assert!(lived <= TTL + Duration::from_secs(1), "{case}");
        }
    }
}

#[test]
fn time_counts_once_though_it_is_proposed_twice() {
    let mut leader = Leader::new(Duration::from_millis(100));
    let clock_ms = |leader: &Leader| {
        leader.node.host.state().shard(GROUP).expect("it is here").store().lease_clock_ms()
    };
    let before = clock_ms(&leader);
    for _ in 0..3 {
        leader.wait(1);
        leader.ask(RequestBody::Tick);
    }
    leader.node.settle();
    (0..2).for_each(|_| leader.tick());
    assert_eq!(clock_ms(&leader) - before, 300);
}
