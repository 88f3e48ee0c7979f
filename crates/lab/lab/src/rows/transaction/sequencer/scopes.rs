//! The bounds within which the sequencer is explored.
//!
//! With two nodes and one voter in each group, n1 leads root and s2, and n2 leads s1. Each group's voter is the other node. So a
//! leader needs messages for every commit and round, and the other node can depose it without its knowledge.

use quorate_explore::Bounds;
use quorate_protocols::transaction::sequencer::{Group, Term, Timer};

use super::Sequencer;
use crate::harness::{Eventually, Goal, Moment, Scope};

const ROOT: Timer = Timer::Elect(Group::ROOT);
const SHARD: Timer = Timer::Elect(Group(1));

const TWO_SEQUENCERS: Goal<Sequencer> =
    ("two nodes believe that they are the sequencer", |now| has_two_leaders(now, Group::ROOT));
const TWO_LEADERS: Goal<Sequencer> =
    ("two nodes believe that they lead the shard", |now| has_two_leaders(now, Group(1)));
const GAP: Goal<Sequencer> = ("two writes have a gap between them", |now| {
    let revisions = || now.facts().seen().keys();
    revisions().zip(revisions().skip(1)).any(|(a, b)| a.0 + 1 < b.0)
});
const READ: Goal<Sequencer> = ("a read returns a write", |now| now.facts().has_read_a_write());
const READ_IN_A_LATER_TERM: Goal<Sequencer> = ("a read returns a write after an election", |now| {
    now.facts().has_read_a_write() && now.states().any(|node| node.term(Group(1)) > Term(0))
});
const MERGED: Goal<Sequencer> = ("the watch delivers two writes", |now| now.facts().watched() == 2);

const LIVENESS: &[Eventually<Sequencer>] = &[
    Eventually {
        name: "watch_liveness: a watch that waits comes to every write",
        after: Some(|now| now.facts().held_back().is_some()),
        comes: |now| now.facts().held_back().is_none(),
    },
    Eventually {
        name: "termination: every write and read is answered",
        after: Some(|now| now.facts().unanswered().is_some()),
        comes: |now| now.facts().unanswered().is_none(),
    },
];

fn has_two_leaders(now: &Moment<'_, Sequencer>, group: Group) -> bool {
    now.states().filter(|node| node.leads().any(|led| led == (group, true))).count() > 1
}

pub(super) fn all() -> Vec<Scope<Sequencer>> {
    let asks = |requests| Bounds { requests, ..Bounds::default() };
    let scope = |what, setup, bounds, timers: &[Timer], goals| Scope {
        timers: timers.iter().map(|timer| (*timer, 1)).collect(),
        goals,
        ..Scope::new(what, setup, bounds)
    };
    vec![
        scope(
            "one shard, two writes or reads, one election in the shard",
            "nodes=2&voters=1&shards=1&kinds=83",
            asks(2),
            &[SHARD],
            &[TWO_LEADERS, READ],
        ),
        scope(
            "two shards, three writes, one election in root",
            "nodes=2&voters=1&kinds=6",
            asks(3),
            &[ROOT],
            &[TWO_SEQUENCERS, GAP],
        ),
        Scope {
            awaited: LIVENESS,
            ..scope(
                "two shards, three writes or watches, no faults",
                "nodes=2&voters=1&kinds=38",
                asks(3),
                &[],
                &[MERGED],
            )
        },
        scope(
            "one shard, two writes or reads, a crash, one election in the shard",
            "nodes=2&voters=1&shards=1&kinds=10",
            Bounds { crashes: 1, ..asks(2) },
            &[SHARD],
            &[READ_IN_A_LATER_TERM],
        ),
        scope(
            "one shard, two writes or reads, a crash, one election in root, a reserve of one",
            "nodes=2&voters=1&shards=1&reserve=1&kinds=10",
            Bounds { crashes: 1, ..asks(2) },
            &[ROOT],
            &[TWO_SEQUENCERS, READ],
        ),
        scope(
            "one shard, two writes or reads, a message arrives twice",
            "nodes=2&voters=1&shards=1&kinds=10",
            Bounds { repeats: 1, ..asks(2) },
            &[],
            &[READ],
        ),
        scope(
            "one shard, three voters in each group, two writes or reads",
            "shards=1&kinds=10",
            asks(2),
            &[],
            &[READ],
        ),
        // Only explorations give out the ids of requests again after a crash, as a server may.
        scope(
            "one shard, three writes or reads at r2, a crash",
            "nodes=2&voters=1&shards=1&kinds=129",
            Bounds { crashes: 1, ..asks(3) },
            &[],
            &[READ],
        ),
    ]
}
