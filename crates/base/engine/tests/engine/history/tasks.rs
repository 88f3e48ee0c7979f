//! What the producers and workers of a queue of tasks do.

use bytes::Bytes;
use quorate_engine::RangeLimits;
use quorate_redis::task::{Claimed, Plan, Start, Task};

use super::redis::Shard;
use super::{FEW, Pattern, SMALL, Setting, removals};

const KEY: Bytes = Bytes::from_static(b"tasks");

/// Each round takes a millisecond. Leases outlast the history, and finished tasks are kept for a few rounds.
const WORK: Pattern<Shard> = Pattern {
    add: |shard, number| add(shard, number, 10),
    remove: |shard, _, _| {
        shard.ask(Task::Await { key: KEY }.into());
        finish(shard);
    },
};

fn add(shard: &mut Shard, number: u64, keep_ms: u64) {
    let (id, plan) = (format!("{number:020}").into(), Plan { keep_ms, ..Plan::default() });
    shard.ask(Task::Add { key: KEY, id, payload: KEY, start: Start::In(0), plan }.into());
}

fn finish(shard: &mut Shard) {
    let now = shard.store.now().after(1);
    for sweep in shard.store.due_sweeps(now) {
        shard.ask_at(now, sweep);
    }
    let claim = shard.ask_at(now, Task::Claim { key: KEY, lease_ms: u32::MAX }.into());
    let Claimed { id, token, .. } = Claimed::from_reply(&claim).expect("a task is due");
    shard.ask(Task::Done { key: KEY, id, token, result: KEY }.into());
}

#[test]
fn add_claim_and_done() {
    WORK.check_in(SMALL);
}

#[test]
fn a_claim_costs_the_same_with_few_and_with_many_tasks() {
    // No worker is blocked beside a backlog. Its question would count the due tasks, up to a limit.
    let kept = Pattern::<Shard> {
        add: |shard, number| add(shard, number, 1 << 40),
        remove: |shard, _, _| finish(shard),
    };
    let [(few, _), (_, many)] = [FEW, 3 * removals()]
        .map(|live| kept.costs(RangeLimits::default(), Setting { live, ..SMALL }));
    assert!(many <= 2.0 * few, "a round took {few} steps, and with many tasks {many}");
}
