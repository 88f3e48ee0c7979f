//! The tours of transactions across nodes.

use super::{Tour, at};

pub(super) const TOURS: &[Tour] = &[
    Tour {
        row: "two_phase_commit",
        scenario: "coordinator_dies_after_one_commit",
        title: "A participant in doubt asks another",
        place: 0,
        captions: &[
            at(
                "n2 can write k1",
                "Phase one: each participant votes. After a yes it may neither commit nor abort alone, and it keeps its key \
                 locked.",
            ),
            at(
                "n1 decides",
                "All have voted yes, so the coordinator commits. Phase two: it writes the decision to its disk, and then tells \
                 the participants.",
            ),
            at(
                "n3 asks the others about each vote",
                "The decision has not reached n3, and the coordinator is down. n3 is in doubt. It can go on only because n2 \
                 knows the outcome.",
            ),
        ],
        next: "Play “Coordinator dies in doubt”: no participant knows the outcome, and all must wait with their locks.",
    },
    Tour {
        row: "three_phase_commit",
        scenario: "the_coordinator_dies",
        title: "The coordinator dies, and the others go on",
        place: 0,
        captions: &[
            at(
                "n2 votes to commit",
                "There is an extra phase between the vote and the commit: no node commits before every running node knows that \
                 all have voted yes.",
            ),
            at(
                "n1 crashes",
                "All have voted, and none knows the outcome. In two-phase commit they would have to wait for n1 now.",
            ),
            at(
                "What the others know is enough",
                "All running nodes are still uncertain, so n1 cannot have committed, and it is safe to abort. This relies on a \
                 silent node being really dead.",
            ),
        ],
        next: "Play “Partition after pre commit”: silent nodes are only cut off, and the two sides decide differently.",
    },
    Tour {
        row: "saga",
        scenario: "payment_fails_at_step_3",
        title: "A trip is booked, and cancelled step by step",
        place: 0,
        captions: &[
            at(
                "n2 does step 1",
                "A trip needs a flight, a hotel and a payment. Each step commits by itself and holds no lock afterwards, so \
                 others can see it immediately.",
            ),
            at(
                "refuses step 3",
                "The payment is refused. The flight and the hotel are committed already, and cannot be rolled back.",
            ),
            at(
                "n3 compensates step 2",
                "So each is cancelled by a new transaction, its compensation. They run in reverse order: first the hotel, then \
                 the flight.",
            ),
        ],
        next: "Play “Refused for a seat that comes back”: another client is refused because of a booking that is cancelled \
               later.",
    },
    Tour {
        row: "spanner",
        scenario: "a_commit_waits_for_its_time",
        title: "A commit waits for its timestamp",
        place: 0,
        captions: &[
            at(
                "n1 asks the groups to lock",
                "This is two-phase commit with a timestamp for each transaction. Every clock may be wrong by up to 20 ms, and \
                 the nodes know that bound.",
            ),
            at(
                "chooses the timestamp 1044",
                "All votes are in, but n1 does not answer yet, and the locks stay. It waits until 1044 is in the past, however \
                 wrong its clock is within the bound.",
            ),
            at(
                "chooses the timestamp 1060",
                "The clock of n2 is 40 ms behind the clock of n1. Because n1 has waited, the transaction that began after its \
                 answer has the greater timestamp.",
            ),
        ],
        next: "Play “A read waits for a prepared write”: timestamps let a client read without locks.",
    },
    Tour {
        row: "calvin",
        scenario: "two_replicas_no_votes",
        title: "First the order, then the work, and no votes",
        place: 0,
        captions: &[
            at(
                "n1 keeps that for the batch",
                "n1 does not run the transaction yet. It collects requests for a short period, an epoch, and then sends them \
                 to all nodes as a batch.",
            ),
            at(
                "n1 logs the batch of n2",
                "With both batches of the epoch, each node derives the same order: the batch of n1, then the batch of n2. It \
                 locks keys only in that order.",
            ),
            at(
                "n4 learns what n3 has read",
                "The partitions exchange only what they have read. The same reads in the same order give the same result \
                 everywhere, so no vote is needed.",
            ),
        ],
        next: "Play “A silent partition stops all”: the price is that every node waits for every batch.",
    },
    Tour {
        row: "percolator",
        scenario: "client_dies_between_primary_and_secondaries",
        title: "A reader finishes the commit of a dead client",
        place: 0,
        captions: &[
            at(
                "The lock names the primary",
                "The client n2 is the coordinator, and keeps no log. It locks each row that it writes, and every lock \
                 points to one of them, the primary.",
            ),
            at(
                "t1 is committed",
                "One change of one row commits the whole transaction. The row at n3 is still locked, and n2 is about to \
                 die.",
            ),
            at(
                "is locked by t1",
                "A reader cannot skip the lock: t1 may have committed before its snapshot. It waits, and after a timeout \
                 it looks at the primary.",
            ),
            at(
                "rolls k1 forward",
                "The primary has a version of t1, so the reader turns the lock into a version too. Otherwise it would have \
                 rolled both back.",
            ),
        ],
        next: "Play “Write skew”: two transactions commit, and no serial order explains them.",
    },
    Tour {
        row: "sequencer",
        scenario: "a_watch_passes_an_idle_shard",
        title: "A watch waits for a shard that has no writes",
        place: 0,
        captions: &[
            at(
                "until it has a revision",
                "A revision that n2 had fetched earlier could be smaller than one that a client has seen at another shard \
                 since. So it asks only now, after the write has arrived.",
            ),
            at(
                "A majority of root has confirmed n1",
                "n1 could have been deposed without knowing it. One round of messages excludes that, and needs no disk.",
            ),
            at(
                "n1 hears that s1 is settled",
                "The watch has the write, and cannot deliver it yet: s2 might still commit a write with a smaller revision.",
            ),
            at(
                "n3 has proved that it still leads",
                "n3 has no write under way, and any later leader of s2 will get greater revisions. So the watch can go on.",
            ),
        ],
        next: "Play “A deposed leader cannot settle”: the same proof fails, and keeps a read from missing a write.",
    },
];
