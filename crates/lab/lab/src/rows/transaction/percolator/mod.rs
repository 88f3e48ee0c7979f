//! Percolator on show.

mod history;
mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::transaction::percolator::{
    self, Cell, Config, Done, Key, Outcome, Request, Retry,
};

use super::asked::{COORDINATORS, last_coordinator};
use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Answer, Asking, Broken, Goal, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;
use history::History;

pub(crate) struct Percolator {
    nodes: u64,
    keys: u64,
    kinds: u64,
    last_coordinator: NodeId,
    is_serial: bool,
    mutants: LabMutants,
}

const CLAIMS: &[Claim] = &[
    Claim::new("atomicity", "All rows of a transaction and its client have the same outcome."),
    Claim::new(
        "snapshot",
        "A transaction reads, of each key, the last commit before its start, also if that row was still locked.",
    ),
    Claim::new(
        "no_lost_update",
        "Of two concurrent transactions that write a key, at most one commits.",
    ),
    Claim::new(
        "external_consistency",
        "What begins after a transaction has committed for its client has a later timestamp.",
    ),
    Claim::new("termination", "In the end every request is answered, unless its node has crashed."),
    Claim::unpromised(
        "serializability",
        "The committed transactions could have run one after the other. Percolator does not promise this.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "checks_the_lock_after_the_read" breaks "snapshot" in "keys=1": "A reader takes the value first, and then waits until the row has no lock.";
    "reads_what_is_locked" breaks "snapshot" in "keys=1": "A reader takes the value under a lock, although its writer may never commit.";
    "overwrites_newer_versions" breaks "no_lost_update" in "keys=1": "A prewrite looks only for locks, and not for commits since its start.";
    "commits_without_its_lock" breaks "atomicity" in "keys=1": "The primary commits although a reader has rolled it back.";
    "rolls_back_without_asking" breaks "atomicity" in "keys=1": "A reader removes an old lock without asking the primary.";
    "locks_again_after_a_rollback" breaks "atomicity" in "keys=1&duplicates=50&late=20": "A late copy of a prewrite locks a primary that was rolled back.";
    "oracle_in_memory" breaks "external_consistency" in "keys=1": "After a crash, the oracle counts from the start again.";
    "never_cleans_up" breaks "termination" in "keys=1": "A reader waits for a lock whose owner is dead.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new("keys", 1..=1_000, 3, "how many keys each node has"),
    Parameter::new(
        "kinds",
        1..=31,
        31,
        "what clients ask in explorations and at set times, as a sum: 1 writes at all other nodes, 2 reads there, 4 and 8 do so at all nodes, 16 reads at all and writes at its own",
    ),
    COORDINATORS,
    Parameter::new("serial", 0..=1, 0, "1 if serializability is judged as well"),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "client_dies_between_primary_and_secondaries" in "asks=n2@0,n1.1@140&delay=10-10&lasts=400&faults=crash:n2@115+20":
        "n2 commits its primary at n1, and dies before it tells n3. A reader finds the lock at n3, asks the primary, and rolls the lock forward.";
    "client_dies_before_the_commit" in "asks=n2@0,n1.1@140&delay=10-10&lasts=400&faults=crash:n2@85+20":
        "n2 has locked both rows, and dies. A reader rolls back the primary first, and then the lock that is in its way.";
    "the_first_to_commit_wins" in "asks=n2.2@0,n3.2@5&delay=10-10&lasts=200":
        "Two transactions write the same keys. The second finds the primary locked, and aborts.";
    "write_skew" breaks "serializability" in "nodes=2&serial=1&asks=n2.4@0,n1.4@15&delay=10-10&lasts=200":
        "Two doctors are on call. Each reads both rows, sees that the other is there, and signs off in its own row. No key is written twice, so both commit.";
};

const READS: &[Goal<Percolator>] = &[
    ("a transaction reads what another has written", |cluster| {
        cluster.facts().answers().any(|done| done.seen.values().any(|writer| writer.0 > 0))
    }),
    ("a reader finds a lock", |cluster| {
        let mut transactions = cluster.states().flat_map(percolator::Percolator::transactions);
        transactions.any(|transaction| transaction.blocked_by().next().is_some())
    }),
];

const ABORTS: &[Goal<Percolator>] = &[("a transaction aborts", |cluster| {
    cluster.facts().answers().any(|done| done.outcome == Outcome::Aborted)
})];

impl Percolator {
    /// The first key of each node that is such.
    fn cells(&self, is_in: impl Fn(NodeId) -> bool) -> SortedSet<Cell> {
        let nodes = (1..=self.nodes).map(NodeId).filter(|node| is_in(*node));
        nodes.map(|node| Cell(node, Key(1))).collect()
    }
}

fn writing(writes: SortedSet<Cell>) -> Request {
    Request { reads: SortedSet::new(), writes }
}

fn reading(reads: SortedSet<Cell>) -> Request {
    Request { reads, writes: SortedSet::new() }
}

impl Harness for Percolator {
    type Protocol = percolator::Percolator;
    type Facts = History;

    const ABOUT: About = about!(Transaction, "percolator", "transaction/percolator/mod.rs")
        .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<percolator::Percolator>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    fn setup() -> Setup {
        let usual = Setup { requests: 10, lasts_ms: 1_000, ..Setup::default() };
        Setup { loss: 10, duplicates: 10, crashes: 2, partitions: 1, ..usual }
    }

    fn allowed() -> Allowed {
        let settings =
            &["", "keys=1", "nodes=2&keys=1", "nodes=5", "nodes=1", "keys=1000&coordinators=1"];
        Allowed { settings, ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = setup.counts(&Self::ABOUT);
        Ok(Percolator {
            nodes: setup.nodes,
            keys: parameter("keys"),
            kinds: parameter("kinds"),
            last_coordinator: last_coordinator(setup, &Self::ABOUT),
            is_serial: parameter("serial") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        // Longer than the twelve delays of a transaction in which nothing goes wrong.
        let reply_timeout = Duration::from_millis(130)..Duration::from_millis(180);
        Config { me, oracle: NodeId(1), reply_timeout, mutants: self.mutants }
    }

    /// The four of Spanner's row, and one that reads more than it writes.
    fn requests(&self, _: u32, node: NodeId) -> Vec<Request> {
        let (all, others) = (self.cells(|_| true), self.cells(|other| other != node));
        let kinds = [
            (1, writing(others.clone())),
            (2, reading(others.clone())),
            (4, writing(all.clone())),
            (8, reading(all)),
            (16, Request { reads: others, writes: self.cells(|other| other == node) }),
        ];
        let is_asked = |kind: u64| self.kinds & kind != 0 && node <= self.last_coordinator;
        kinds.into_iter().filter(|(kind, _)| is_asked(*kind)).map(|(_, it)| it).collect()
    }

    /// The load of Spanner's row: half of the requests read some keys, and half write them. Here some writers also read a key
    /// that they do not write, as in write skew.
    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        // A run of one request shows its cost, with the oracle at another node.
        if asking.asked == 0 {
            let node = self.last_coordinator;
            return Some((node, writing(self.cells(|other| other != node))));
        }
        let node = NodeId(asking.rng.below(self.last_coordinator.0) + 1);
        let count = asking.rng.below(asking.nodes) + 1;
        let mut cell = || Cell(asking.any_node(), Key(asking.rng.below(self.keys) + 1));
        let (cells, other) = ((0..count).map(|_| cell()).collect(), cell());
        let request = match asking.rng.below(4) {
            0 => writing(cells),
            1 => Request { reads: SortedSet::from([other]), writes: cells },
            _ => reading(cells),
        };
        Some((node, request))
    }

    fn observe(
        &self,
        members: &Members<'_, percolator::Percolator>,
        moved: NodeId,
        history: &mut History,
    ) -> Result<(), Broken> {
        applies(
            "serializability",
            self.is_serial,
            "It is not promised, and checked with serial=1.",
        );
        members.state(moved).map_or(Ok(()), |state| history.look_at(moved, state))
    }

    fn vouch(
        &self,
        answer: &Answer<'_, percolator::Percolator>,
        _: &Self::Facts,
    ) -> Result<(), Broken> {
        let Answer { request, response: done, .. } = answer;
        answer.demand("atomicity", done.writes == request.writes)?;
        let has_read_all = request.reads.iter().all(|cell| done.seen.contains_key(cell));
        answer.demand("snapshot", has_read_all || done.outcome == Outcome::Aborted)
    }

    fn judges_durable_states(&self) -> bool {
        true
    }

    fn asked(&self, node: NodeId, id: RequestId, _: &Request, history: &mut History) {
        history.asked(node, id);
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        done: &Done,
        history: &mut History,
    ) -> Result<(), Broken> {
        history.answered(node, id, done)?;
        if self.is_serial { history.is_serializable() } else { Ok(()) }
    }

    fn crashed(&self, node: NodeId, orphans: &SortedSet<RequestId>, history: &mut History) {
        history.crashed(node, orphans);
    }

    /// Locks may remain. They are in the way only of a reader, which removes them.
    fn settled(
        &self,
        members: &Members<'_, percolator::Percolator>,
        history: &History,
    ) -> Result<(), Broken> {
        checked_if("termination", || members.has_answered());
        history.are_answered()?;
        history.are_reads_known()
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, crashes, repeats, timeouts, goals| Scope {
            timers: vec![(Retry, timeouts)],
            goals,
            ..Scope::new(what, setup, Bounds { crashes, repeats, requests: 2, hints: 0 })
        };
        vec![
            scope(
                "two transactions at both nodes, one timeout",
                "nodes=2&kinds=12",
                0,
                0,
                1,
                READS,
            ),
            scope("two writers of both nodes, one crash", "nodes=2&kinds=4", 1, 0, 0, ABORTS),
            scope(
                "two writers of both nodes, one repeated message",
                "nodes=2&kinds=4",
                0,
                1,
                0,
                ABORTS,
            ),
            Scope {
                breaks: Some("serializability"),
                ..scope(
                    "each reads two keys and writes one",
                    "nodes=2&kinds=16&serial=1",
                    0,
                    0,
                    0,
                    &[],
                )
            },
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn measures(
        &self,
        _: &Members<'_, percolator::Percolator>,
        history: &History,
    ) -> Vec<(&'static str, f64)> {
        let aborted = history.answers().filter(|done| done.outcome == Outcome::Aborted).count();
        vec![
            ("committed", (history.answers().count() - aborted) as f64),
            ("aborted", aborted as f64),
        ]
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((12.0, 5 * (nodes - 1) + 5))
    }
}
