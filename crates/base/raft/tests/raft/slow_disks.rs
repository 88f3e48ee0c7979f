//! Elections among members whose syncs take about as long as the election timeout, or longer.

use crate::member::Member;
use crate::timed::{Cluster, MEMBERS, Millis};

const PATIENCE: Millis = 30_000;

/// Crashes the leader, and returns how long it takes until the next one has committed an entry.
fn failover(
    bears_slow_votes: bool,
    sync_times: [Millis; MEMBERS as usize],
    restarts: bool,
) -> Option<Millis> {
    let mut cluster = Cluster::start(u64::MAX, |config| config.bears_slow_votes = bears_slow_votes);
    let old = cluster.leader().expect("there is one");
    let last = cluster.raft(old).log().last_index();
    cluster.sync_times = sync_times;
    cluster.crash(old);
    if restarts {
        cluster.act(old, Member::boot);
    }
    (0..PATIENCE).find(|_| {
        cluster.run(1);
        cluster.leader().is_some_and(|new| cluster.raft(new).commit() > last)
    })
}

#[test]
fn slow_disks_delay_a_failover_only_by_a_few_syncs() {
    for slow in [300, 600, 1_100, 2_000] {
        for sync_times in [[slow; 3], [0, 0, slow], [0, slow, 0], [0, slow, slow]] {
            for restarts in [false, true] {
                let took = failover(true, sync_times, restarts);
                println!("{sync_times:?}, {restarts}: {took:?}");
                assert!(took.is_some_and(|it| it < 2_000 + 6 * slow), "{sync_times:?}: {took:?}");
            }
        }
    }
}

#[test]
fn members_that_do_not_bear_slow_votes_elect_no_leader() {
    assert_eq!(failover(false, [600; 3], false), None);
}
