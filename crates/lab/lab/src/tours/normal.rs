//! The normal case of each row: the run that the page opens with. It has no fault, no liar and no deliberate bug.
//!
//! For most rows that is their first scenario. The others name a later one here, or have a run of their own.

use crate::about::About;
use crate::scenario::{Expected, Scenario};

/// Rows whose normal case is a later scenario.
const LATER: &[(&str, &str)] = &[
    ("hybrid_logical_clock", "a_clock_that_is_ahead"),
    ("redlock", "one_of_two"),
    ("two_generals", "all_messengers_come_through"),
    ("flp", "a_scheduler_that_means_no_harm"),
    ("ben_or", "all_propose_the_same"),
    ("hotstuff", "three_certificates_commit"),
    ("tendermint", "one_round"),
    ("casper_ffg", "justified_then_final"),
];

const fn own(setup: &'static str, what: &'static str) -> Scenario {
    Scenario { name: "the_normal_case", what, setup, expected: Expected::Holds }
}

/// Rows in whose scenarios something always goes wrong, or is hard to see.
const OWN: &[(&str, Scenario)] = &[
    (
        "reliable_broadcast",
        own(
            "asks=n1@0&lasts=60&delay=10-10",
            "n1 sends a line to all. Each node delivers it once, and passes it on in case the sender has died.",
        ),
    ),
    (
        "fifo_broadcast",
        own(
            "asks=n1@0,n1@25&lasts=80&delay=10-10",
            "n1 says two lines. Every node delivers them in the order in which n1 said them.",
        ),
    ),
    (
        "causal_broadcast",
        own(
            "asks=n1@0,n2@25&lasts=80&delay=10-10",
            "n1 asks a question and n2 replies. Every node delivers the question before the reply.",
        ),
    ),
    (
        "bracha_broadcast",
        own(
            "liars=0&sender_lies=0&asks=n1@0&lasts=35&delay=10-10",
            "n1 sends a value. All echo it, enough echoes make a node ready, and enough ready nodes let it deliver.",
        ),
    ),
    (
        "lease_lock",
        own(
            "nodes=4&asks=n3@0,n4@20&lasts=150&delay=10-10",
            "Two clients want the lock. Each gets a lease in turn, writes to the store under its number, and gives the lease back.",
        ),
    ),
    (
        "heartbeat",
        own(
            "lasts=400&delay=10-10",
            "Each node tells the others again and again that it is alive. No timeout runs out, so no node is suspected.",
        ),
    ),
    (
        "phi_accrual",
        own(
            "nodes=2&lasts=600&delay=10-10",
            "Heartbeats arrive at a steady pace. Each node learns that pace, and its suspicion stays low.",
        ),
    ),
    (
        "swim",
        own(
            "nodes=3&faults=&lasts=400&delay=10-10",
            "In each round a node pings one other node, which answers in time. All stay members.",
        ),
    ),
    (
        "multi_paxos",
        own(
            "asks=n1@0,n1@60,n2@90&lasts=150&delay=10-10",
            "n1 wins phase 1 once. After that, each command needs one round trip to be chosen for its slot.",
        ),
    ),
    (
        "flexible_paxos",
        own(
            "asks=n1@0&lasts=80&delay=10-10",
            "Four of five nodes must promise in phase 1. Then two are enough to accept the value in phase 2.",
        ),
    ),
    (
        "viewstamped_replication",
        own(
            "nodes=3&asks=n1@0,n1@40&lasts=100&delay=10-10",
            "The primary gives each request a place in the log, and executes it when a majority has it.",
        ),
    ),
    (
        "zab",
        own(
            "asks=n1@0,n1@100&lasts=150&delay=10-10",
            "n1 becomes the leader of an epoch. It proposes each change, and all deliver it once a majority has it.",
        ),
    ),
    (
        "byzantine_generals",
        own(
            "traitors=0&commander_lies=0&delay=10-10",
            "A loyal commander orders an attack. The lieutenants tell each other what they heard, and take the majority.",
        ),
    ),
    (
        "pbft",
        own(
            "asks=n1@0&lasts=50&delay=10-10",
            "The primary numbers a request. Three of four replicas sign a prepare, then a commit, and all execute it.",
        ),
    ),
    (
        "proof_of_work",
        own(
            "nodes=3&share=0&lasts=0&delay=10-10",
            "Each miner extends the longest chain that it knows, and sends the blocks that it finds to all.",
        ),
    ),
    (
        "register_constructions",
        own(
            "asks=n2@0,n3@50,n4@100&lasts=200&delay=10-10",
            "n2 writes a value. Two readers read it one after the other, and each tells the other what it has read.",
        ),
    ),
    (
        "primary_backup",
        own(
            "asks=n2.1@0,n4@150&lasts=250&delay=10-10",
            "The primary passes a write and then a read on to its backup, and answers each when the backup has confirmed it.",
        ),
    ),
    (
        "cap_pacelc",
        own(
            "asks=n1.1@0,n2@50&lasts=100&delay=10-10",
            "Without a partition, a write waits for the other node. That costs a round trip, and a read there finds the value.",
        ),
    ),
    (
        "multi_primary",
        own(
            "nodes=2&asks=n1@0,n2@50&lasts=100&delay=10-10",
            "Each site takes a write without asking the other, and sends it afterwards. Both end with the same cart.",
        ),
    ),
    (
        "dynamo",
        own(
            "keys=2&asks=n1.1@0,n2.3@40,n3@80&lasts=120&delay=10-10",
            "Each key belongs to the next three nodes on the ring. A write or a read is answered when two of them have replied.",
        ),
    ),
    (
        "two_phase_commit",
        own(
            "asks=n1@0&lasts=60&delay=10-10",
            "The coordinator asks both participants to prepare. Both vote yes, so it logs the commit and tells them.",
        ),
    ),
    (
        "three_phase_commit",
        own(
            "asks=n1@0&lasts=80&delay=10-10",
            "All vote yes. The coordinator announces the commit, waits until all have heard that, and then commits.",
        ),
    ),
    (
        "saga",
        own(
            "asks=n1@0&lasts=100&delay=10-10",
            "The orchestrator runs three steps one after the other. All succeed, so nothing is compensated.",
        ),
    ),
    (
        "percolator",
        own(
            "asks=n2@0&lasts=200&delay=10-10",
            "A client gets a timestamp, locks both keys, and commits at the primary key. The other key follows.",
        ),
    ),
    (
        "counters",
        own(
            "asks=n1@0,n2@5,n3@8,n1@40&lasts=60&delay=10-10",
            "Each replica counts its own additions. A merge takes the greater count of each replica, and the value is their sum.",
        ),
    ),
    (
        "delta_state",
        own(
            "nodes=2&asks=n1@0,n2.2@5,n1.2@40&lasts=80&delay=10-10",
            "Each replica sends only what has changed, and the other merges that into its set.",
        ),
    ),
    (
        "operation_based",
        own(
            "asks=n1@0,n2.2@5,n3.1@40&lasts=80&delay=10-10",
            "Each operation is broadcast in causal order, and every replica applies it once.",
        ),
    ),
    (
        "consistent_hashing",
        own(
            "nodes=4&slots=12&points=3&asks=n1.1@20&lasts=80&delay=10-10",
            "Each slot belongs to the next point clockwise whose member has room. n4 joins with three points, and most slots stay.",
        ),
    ),
    (
        "chord",
        own(
            "nodes=16&joining=0&period=300&successors=2&asks=n5@10&lasts=50&delay=10-10",
            "n5 looks up a key. Each hop follows the longest pointer that does not pass the key, until a node finds it before its successor.",
        ),
    ),
    (
        "checkpoint_recovery",
        own(
            "asks=n1.2@0,n2@5,n3.1@50&lasts=150&delay=10-10",
            "Markers cut the run while payments go on. The checkpoint is committed when every part is durable.",
        ),
    ),
    (
        "rpc",
        own(
            "nodes=2&asks=n2@0&lasts=40&delay=10-10",
            "The client sends a call. The server executes it once, and replies.",
        ),
    ),
    (
        "gfs",
        own(
            "nodes=5&replicas=3&asks=n5@0,n5@100&lasts=180&delay=10-10",
            "The master leases the chunk to a primary, which gives each record an offset. All replicas store it there.",
        ),
    ),
    (
        "bigtable",
        own(
            "tablets=1&asks=n5@40,n5.1@120,n5.2@200&lasts=260&delay=10-10",
            "The master assigns a tablet to a server. That server logs each write, and reads from its memtable and SSTables.",
        ),
    ),
    (
        "mapreduce",
        own(
            "nodes=4&reduces=1&asks=n1@0&lasts=100&delay=10-10",
            "The master hands out two map tasks, and then a reduce task, which fetches their output.",
        ),
    ),
    (
        "task_scheduler",
        own(
            "asks=n1@0&work=40&lasts=120&delay=10-10",
            "The scheduler leases a task to a worker, which does it, writes the result and reports back.",
        ),
    ),
    (
        "replicated_log",
        own(
            "nodes=5&brokers=3&asks=n5@0,n5@60&lasts=200&delay=10-10",
            "A producer sends two records to the leader. The followers fetch them, and the high watermark moves up.",
        ),
    ),
    (
        "resilience",
        own(
            "nodes=2&servers=1&asks=n2@0,n2@40&lasts=100&delay=10-10",
            "Two calls reach a healthy server, and succeed at the first attempt. The breaker stays closed.",
        ),
    ),
    (
        "rate_limiters",
        own(
            "nodes=1&asks=n1@230,n1@232,n1@234,n1@236,n1@238,n1@400&lasts=450&delay=10-10",
            "Five requests come in a burst. The token bucket admits those that it has tokens for, and fills up again.",
        ),
    ),
];

/// The normal case of a row.
pub(crate) fn normal_case(about: &'static About) -> &'static Scenario {
    let own = OWN.iter().find(|(row, _)| *row == about.name).map(|(_, scenario)| scenario);
    let later = about.scenarios.iter().find(|it| LATER.contains(&(about.name, it.name)));
    own.or(later).or(about.scenarios.first()).expect("every row has a scenario")
}
