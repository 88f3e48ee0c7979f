//! A leader's time for leases: none ends early, however late its ticks are applied.

use super::*;
use quorate_kv::request::{LeaseGrantRequest, LeaseId};
use quorate_node::root_calls::{Execute, Tick};

const GROUP: GroupId = GROUPS[0];
const LEASE: LeaseId = LeaseId(1);
const TTL: Duration = Duration::from_secs(10);

/// A leader with one lease. Its entries are applied only when it settles.
struct Leader {
    node: Driven,
    asked: u64,
}

impl Leader {
    fn new(upkeep_interval: Duration, ends_leases_on_time: bool) -> Self {
        let mut node = Driven::boot_with(1, Durable::in_memory(&GROUPS), |config| {
            config.upkeep_interval = upkeep_interval;
            config.ends_leases_on_time = ends_leases_on_time;
        });
        node.fire(Timer::Group(GROUP, raft::Timer::Election));
        node.settle();
        let mut leader = Leader { node, asked: 0 };
        let grant = LeaseGrantRequest { id: LEASE, ttl_seconds: TTL.as_secs().cast_signed() };
        leader.ask(Execute(Command::LeaseGrant(grant)).into());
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
        self.ask(Tick.into());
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
    for (interval, is_on_time) in
        [20, 100, 500].into_iter().flat_map(|ms| [(ms, false), (ms, true)])
    {
        let interval = Duration::from_millis(interval);
        for (before, after) in [(0, 0), (1, 1), (5, 0), (0, 5), (5, 5), (60, 60)] {
            let mut leader = Leader::new(interval, is_on_time);
            leader.ask(Execute(Command::LeaseRenew(LEASE)).into());
            leader.wait(before);
            leader.ask(Tick.into());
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
    let mut leader = Leader::new(Duration::from_millis(100), false);
    let clock_ms = |leader: &Leader| {
        leader.node.host.state().shard(GROUP).expect("it is here").store().lease_clock_ms()
    };
    let before = clock_ms(&leader);
    for _ in 0..3 {
        leader.wait(1);
        leader.ask(Tick.into());
    }
    leader.node.settle();
    (0..2).for_each(|_| leader.tick());
    assert_eq!(clock_ms(&leader) - before, 300);
}

/// Grants leases at these timers, of 100 ms each, and returns by how many timers each one ends late. A tick is asked for `pause`
/// timers after the last was applied, and is applied `commit` timers later.
fn lateness(grants: &[(u32, u32)], pause: u32, commit: u32) -> Vec<i64> {
    let mut leader = Leader::new(Duration::from_millis(100), true);
    leader.ask(Execute(Command::LeaseRevoke(LEASE)).into());
    leader.node.settle();
    let mut late = vec![None; grants.len()];
    let id = |place: usize| LeaseId(place as i64 + 2);
    let last = grants.iter().map(|(at, seconds)| at + 10 * seconds).max().unwrap_or(0);
    for now in 0..last + 30 {
        let phase = now % (pause + commit);
        if phase == 0 {
            leader.ask(Tick.into());
        }
        if phase >= commit {
            leader.node.settle();
        }
        leader.wait(1);
        for (place, &(at, seconds)) in grants.iter().enumerate() {
            let store = leader.node.host.state().shard(GROUP).expect("it is here").store();
            let is_there = store.expired(u64::MAX).any(|lease| lease == id(place));
            if now > at + commit + 1 && !is_there {
                // The worst case: the lease was granted just before one timer, and has ended just after another.
                late[place].get_or_insert(i64::from(now - 1 - (at + 1)) - i64::from(10 * seconds));
            }
            if now == at {
                let grant = LeaseGrantRequest { id: id(place), ttl_seconds: seconds.into() };
                leader.ask(Execute(Command::LeaseGrant(grant)).into());
            }
        }
    }
    late.into_iter().map(|late| late.expect("the lease has ended")).collect()
}

#[test]
fn a_lease_ends_soon_after_its_time_however_long_that_is() {
    for at in 10..16 {
        // Alone, and beside a lease that keeps the clock running.
        for grants in [&[(at, 2)][..], &[(at, 60)], &[(at + 20, 2), (0, 9)]] {
            let late = lateness(grants, 2, 0)[0];
            assert!((0..=1).contains(&late), "{grants:?}: {late}00 ms late");
        }
    }
}

#[test]
fn leases_end_on_time_while_others_end_or_commits_are_slow() {
    for (pause, commit) in [(1, 0), (2, 0), (3, 0), (2, 1), (3, 2)] {
        for step in [1, 3, 7, 13] {
            let grants = Vec::from_iter((0..12).map(|place| (place * step, 2 + place % 3)));
            let late = lateness(&grants, pause, commit);
            let case = format!("{late:?} with {pause}, {commit} and {step}");
            // The grant and the revocation each wait for a commit.
            let most = i64::from(1 + 2 * commit);
            assert!(late.iter().all(|late| (0..=most).contains(late)), "{case}");
        }
    }
}

#[test]
fn a_renewal_that_is_not_applied_when_the_time_runs_out_keeps_its_lease() {
    for is_in_the_log in [false, true] {
        let mut leader = Leader::new(Duration::from_millis(100), true);
        (0..98).for_each(|_| leader.pass_interval());
        leader.ask(Execute(Command::LeaseRenew(LEASE)).into());
        let renewal = RequestId(leader.asked);
        if is_in_the_log {
            leader.node.fire(Timer::Flush);
        }
        leader.wait(2);
        leader.node.settle();
        let answer = &leader.node.deeds.answers[&renewal];
        let is_renewed = matches!(answer.outcome(), Some(Ok(_)));
        assert_eq!(is_renewed, is_in_the_log, "{answer:?}");
        assert_eq!(leader.time_to_end() >= TTL, is_renewed);
    }
}
