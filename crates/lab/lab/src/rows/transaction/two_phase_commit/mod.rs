//! Two-phase commit on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::transaction::two_phase_commit::{
    self, Config, Key, Outcome, Revision, Status, Timer, TransactionId,
};

use super::asked::{COORDINATORS, last_coordinator};
use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{checked, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Eventually, Goal, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::{Setup, ms};

pub(crate) struct TwoPhaseCommit {
    nodes: Vec<NodeId>,
    /// The last node that clients ask.
    last_coordinator: NodeId,
    keys: u64,
    mutants: LabMutants,
}

/// What nodes may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// Of transactions that a participant knows to be committed, and of those that a client was told of. What else a node has
    /// decided may be undone by a crash, as long as it is not on its disk.
    outcomes: SortedMap<TransactionId, Outcome<Revision>>,
    /// The commits that have written a key of a node.
    written: SortedMap<(NodeId, Key), SortedMap<Revision, TransactionId>>,
}

impl Facts {
    /// Compares an outcome with what is known.
    fn compare(
        &self,
        whose: &str,
        id: TransactionId,
        outcome: Outcome<Revision>,
    ) -> Result<(), Broken> {
        checked_if("agreement", || self.outcomes.contains_key(&id));
        let before = self.outcomes.get(&id).copied().unwrap_or(outcome);
        if before == outcome {
            return Ok(());
        }
        let what = format!("{id:?} is {outcome:?} for {whose}, and was {before:?} before");
        Err(Broken::new("agreement", what))
    }

    /// The same, of an outcome that stays.
    fn ended(
        &mut self,
        whose: &str,
        id: TransactionId,
        outcome: Outcome<Revision>,
    ) -> Result<(), Broken> {
        self.compare(whose, id, outcome)?;
        self.outcomes.insert(id, outcome);
        Ok(())
    }
}

/// Whether every participant that a commit still waits for has voted for it, and remembers that.
fn has_all_votes(
    members: &Members<'_, two_phase_commit::TwoPhaseCommit>,
    state: &two_phase_commit::TwoPhaseCommit,
) -> Result<(), Broken> {
    for (id, commit) in state.commits().iter() {
        for node in &commit.unacknowledged {
            let Some(participant) = members.state(*node) else { continue };
            checked("unanimity");
            let status = participant.branches().status(id);
            if matches!(status, Status::Unknown | Status::Ended(Outcome::Aborted)) {
                let what = format!("{id:?} is committed, and {node} has not voted for it");
                return Err(Broken::new("unanimity", what));
            }
        }
    }
    Ok(())
}

/// Whether a participant has written as far as the commits that it knows of. What overwrites a key has a greater revision, so
/// some key is always at that of the newest commit, or beyond it.
fn has_done_its_parts(
    node: NodeId,
    state: &two_phase_commit::TwoPhaseCommit,
) -> Result<(), Broken> {
    checked_if("effect", || {
        state.branches().ended().any(|(_, it)| matches!(it, Outcome::Committed(_)))
    });
    let newest = state.written().map(|(_, revision, _)| revision).max();
    for (id, outcome) in state.branches().ended() {
        if let Outcome::Committed(revision) = outcome
            && newest < Some(*revision)
        {
            let what = format!("{node} knows that {id:?} is committed, and has not done its part");
            return Err(Broken::new("effect", what));
        }
    }
    Ok(())
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        "agreement",
        "No two nodes and no client know of different outcomes of a transaction, and none changes.",
    ),
    Claim::new(
        "unanimity",
        "A transaction is committed only if every participant has voted for it, and none forgets its vote.",
    ),
    Claim::new("effect", "A participant that knows of a commit has applied its writes."),
    Claim::new(
        "order",
        "Two transactions that write the same key have revisions in the order in which they write it.",
    ),
    Claim::new(
        "termination",
        "In the end every transaction has ended at all nodes, and no coordinator has to remember one.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "tells_before_durable" breaks "agreement" in "crashes=6": "A coordinator announces a commit before it is durable.";
    "answers_before_durable" breaks "agreement" in "crashes=6":
        "A coordinator answers its client before the commit is durable.";
    "forgets_after_one_acknowledgement" breaks "agreement" in "loss=30":
        "A coordinator forgets a commit that some participants do not know of, and later takes it for aborted.";
    "calls_a_commit_over" breaks "agreement" in "loss=30&requests=20":
        "A coordinator lets participants forget a commit while others are in doubt.";
    "advises_without_refusing" breaks "agreement" in "loss=30&requests=20":
        "A participant that knows nothing of a transaction says that it aborted, and votes to commit it later.";
    "commits_on_the_first_vote" breaks "unanimity": "A coordinator does not wait for all votes.";
    "forgets_its_vote" breaks "unanimity" in "crashes=6": "A participant does not persist its vote.";
    "skips_its_part" breaks "effect": "A participant records a commit, acknowledges it, and does not write its key.";
    "ignores_locks" breaks "order" in "keys=1&requests=20": "A participant votes for two transactions that write the same key.";
    "waits_to_be_told" breaks "termination": "A participant in doubt does not ask the others.";
};

const PARAMETERS: &[Parameter] =
    &[Parameter::new("keys", 1..=1_000, 3, "how many keys each node has"), COORDINATORS];

const SCENARIOS: &[Scenario] = scenarios! {
    "coordinator_dies_after_one_commit" in "asks=n1@0&delay=10-10&lasts=500&faults=link:n1.n3@21+470,crash:n1@31+460":
        "The coordinator dies when it has told one participant of the commit. The other is in doubt, asks, and learns it from the first.";
    "coordinator_dies_in_doubt" breaks "termination" in "asks=n1@0&delay=10-10&lasts=500&patience=0&faults=crash:n1@15+9000":
        "The coordinator dies before it has the votes. Both participants have voted to commit, neither may abort alone, and they hold their locks.";
    "a_vote_outlives_a_crash" in "asks=n1@0&delay=10-10&lasts=500&faults=crash:n2@15+100":
        "A participant crashes when it has voted. It comes back in doubt, votes as before when it is asked again, and does its part.";
    "two_coordinators_one_key" in "asks=n1@0,n2@5&delay=10-10&lasts=500":
        "Two transactions write the same key of n3. It votes for the first to arrive, and so the other aborts.";
};

const ONE: &[Goal<TwoPhaseCommit>] = &[
    ("it commits", |cluster| {
        cluster.facts().outcomes.values().any(|outcome| matches!(outcome, Outcome::Committed(_)))
    }),
    ("it aborts", |cluster| {
        cluster.facts().outcomes.values().any(|outcome| *outcome == Outcome::Aborted)
    }),
];

const TWO: &[Goal<TwoPhaseCommit>] = &[
    ("both commit, one after the other", |cluster| {
        cluster.facts().written.values().any(|written| written.contains_key(&Revision(2)))
    }),
    ("one is refused", |cluster| {
        cluster.facts().outcomes.values().any(|outcome| *outcome == Outcome::Aborted)
    }),
];

const ENDS: &[Eventually<TwoPhaseCommit>] = &[Eventually {
    name: "termination: each transaction that has begun ends at all nodes",
    after: Some(|cluster| !cluster.states().all(two_phase_commit::TwoPhaseCommit::is_idle)),
    comes: |cluster| cluster.states().all(two_phase_commit::TwoPhaseCommit::is_idle),
}];

impl Harness for TwoPhaseCommit {
    type Protocol = two_phase_commit::TwoPhaseCommit;
    type Facts = Facts;

    const ABOUT: About =
        about!(Transaction, "two_phase_commit", "transaction/two_phase_commit/mod.rs")
            .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    fn setup() -> Setup {
        Setup { nodes: 3, requests: 8, ..Setup::faulty() }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "nodes=5", "keys=1", "keys=1&nodes=2"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < 2 {
            return Err("nodes=1: a coordinator and a participant are two".to_owned());
        }
        let parameter = setup.counts(&Self::ABOUT);
        Ok(TwoPhaseCommit {
            nodes: setup.ids().collect(),
            last_coordinator: last_coordinator(setup, &Self::ABOUT),
            keys: parameter("keys"),
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.nodes.clone(),
            reply_timeout: ms(100)..ms(150),
            doubt_timeout: ms(100)..ms(150),
            mutants: self.mutants,
        }
    }

    /// One that writes the same key at all other nodes.
    fn requests(&self, _: u32, node: NodeId) -> Vec<SortedMap<NodeId, Key>> {
        if node > self.last_coordinator {
            return Vec::new();
        }
        let others = self.nodes.iter().filter(|other| **other != node);
        vec![others.map(|other| (*other, Key(1))).collect()]
    }

    /// One that writes some key at some other nodes.
    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, SortedMap<NodeId, Key>)> {
        let node = NodeId(asking.rng.below(self.last_coordinator.0) + 1);
        let mut others: Vec<NodeId> =
            self.nodes.iter().copied().filter(|other| *other != node).collect();
        // The first request writes at all, so that a run of one shows what it costs.
        if asking.asked > 0 {
            let left_out = asking.rng.below(others.len() as u64);
            for _ in 0..left_out {
                others.swap_remove(asking.rng.below(others.len() as u64) as usize);
            }
        }
        let writes = others.into_iter().map(|other| (other, Key(asking.rng.below(self.keys) + 1)));
        Some((node, writes.collect()))
    }

    fn observe(
        &self,
        members: &Members<'_, two_phase_commit::TwoPhaseCommit>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(state) = members.state(moved) else { return Ok(()) };
        for (id, commit) in state.commits().iter() {
            facts.compare(&moved.to_string(), id, Outcome::Committed(commit.decision))?;
        }
        for (id, outcome) in state.branches().ended() {
            match outcome {
                Outcome::Committed(_) => facts.ended(&moved.to_string(), id, *outcome)?,
                Outcome::Aborted => facts.compare(&moved.to_string(), id, *outcome)?,
            }
        }
        for (key, revision, id) in state.written() {
            let written = facts.written.entry((moved, key)).or_default();
            // A node that has crashed may write the last ones again.
            if written.get(&revision) == Some(&id) {
                continue;
            }
            checked_if("order", || !written.is_empty());
            if let Some((before, other)) = written.last_key_value()
                && *before >= revision
            {
                let what = format!(
                    "{id:?} writes {key:?} of {moved} at {revision:?}, after {other:?} at {before:?}"
                );
                return Err(Broken::new("order", what));
            }
            written.insert(revision, id);
        }
        has_done_its_parts(moved, state)?;
        has_all_votes(members, state)
    }

    fn judges_durable_states(&self) -> bool {
        true
    }

    fn answered(
        &self,
        _: NodeId,
        _: RequestId,
        (id, outcome): &(TransactionId, Outcome<Revision>),
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        facts.ended("its client", *id, *outcome)
    }

    fn settled(
        &self,
        members: &Members<'_, two_phase_commit::TwoPhaseCommit>,
        _: &Facts,
    ) -> Result<(), Broken> {
        match members.live().find(|(_, state)| !state.is_idle()) {
            Some((node, state)) => {
                let (id, what) = match state.branches().prepared().next() {
                    Some((id, _)) => (Some(id), "in doubt about"),
                    None => (state.commits().iter().map(|(id, _)| id).next(), "not done with"),
                };
                let which = id.map_or("a transaction".to_owned(), |id| format!("{id:?}"));
                Err(Broken::new("termination", format!("{node} is {what} {which}")))
            }
            None => members.are_answered("termination"),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, bounds, goals| Scope {
            timers: vec![(Timer::Retry, 1), (Timer::Doubt, 1)],
            goals,
            ..Scope::new(what, setup, bounds)
        };
        vec![
            scope(
                "one transaction, one crash, one question in doubt",
                "nodes=3&coordinators=1",
                Bounds::new(1, 0, 1),
                ONE,
            ),
            scope(
                "two transactions of one coordinator, one repeated message",
                "nodes=2&coordinators=1",
                Bounds::new(0, 1, 2),
                TWO,
            ),
            scope(
                "two transactions of one coordinator, one crash",
                "nodes=2&coordinators=1",
                Bounds::new(1, 0, 2),
                TWO,
            ),
            Scope {
                timers: vec![(Timer::Doubt, 1)],
                ..scope(
                    "two coordinators that write the same key",
                    "nodes=3&coordinators=2",
                    Bounds::new(0, 0, 2),
                    TWO,
                )
            },
            Scope {
                timers: vec![(Timer::Retry, UNBOUNDED), (Timer::Doubt, UNBOUNDED)],
                awaited: ENDS,
                ..scope(
                    "one participant, one crash, and all is said again without end",
                    "nodes=2&coordinators=1",
                    Bounds::new(1, 0, 1),
                    ONE,
                )
            },
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((4.0, 4 * (nodes - 1)))
    }
}
