//! Three-phase commit on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId, Protocol, RequestId, SortedMap};
use quorate_explore::Bounds;
use quorate_protocols::transaction::three_phase_commit::{
    self, Config, Outcome, State, Timer, TransactionId,
};

use super::asked::{COORDINATORS, last_coordinator};
use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::checked_if;
use crate::drawn::{Allowed, Crashes};
use crate::harness::{Answer, Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::{Setup, ms};

pub(crate) struct ThreePhaseCommit {
    nodes: Vec<NodeId>,
    last_coordinator: NodeId,
    /// Whether explorations leave out what the model excludes.
    is_synchronous: bool,
    mutants: LabMutants,
}

/// What clients were told.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    told: SortedMap<TransactionId, Outcome>,
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        "agreement",
        "No two nodes and no client know of different outcomes of a transaction.",
    ),
    Claim::new("unanimity", "A transaction is committed only if every node has voted for it."),
    Claim::new(
        "termination",
        "Every transaction ends at every live node, although its coordinator may be dead, and those that come back cannot help.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "skips_the_second_phase" breaks "agreement": "A coordinator commits when all have voted, as in two-phase commit, and the others still decide without it.";
    "answers_with_the_votes" breaks "agreement": "A coordinator tells its client of the commit before the others know that all have voted.";
    "aborts_if_one_is_uncertain" breaks "agreement": "A new coordinator aborts although a node knows that all have voted.";
    "commits_if_one_has_precommitted" breaks "agreement":
        "A new coordinator commits before all live nodes know that all have voted.";
    "listens_to_the_dead" breaks "agreement": "A node takes a late message of an earlier coordinator.";
    "takes_part_after_a_crash" breaks "agreement": "A node that has crashed answers for what it knew before.";
    "takes_silence_for_a_yes" breaks "unanimity" in "crashes=3": "A coordinator goes on without the votes of dead nodes.";
    "waits_for_the_coordinator" breaks "termination" in "crashes=3": "Nodes wait until their coordinator is back.";
};

const PARAMETERS: &[Parameter] = &[
    COORDINATORS,
    Parameter::new(
        "within",
        0..=1,
        0,
        "1 if explorations leave out that a live node is taken for dead, since the model excludes that",
    ),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "the_coordinator_dies" in "asks=n1@0&delay=10-10&lasts=500&patience=0&faults=crash:n1@15+9000":
        "The coordinator dies before it has the votes, and does not come back. In two-phase commit the others would wait for it. Here n2 asks how far they are, and they abort.";
    "it_dies_after_pre_commit" in "asks=n1@0&delay=10-10&lasts=500&patience=0&faults=crash:n1@25+9000":
        "The coordinator dies when it has told the others that all have voted. It may have committed, so they commit.";
    "one_cannot" in "asks=n1.1@0&delay=10-10&lasts=300": "n2 cannot do its part, and the transaction is aborted.";
    "partition_after_pre_commit" breaks "agreement" in "asks=n1@0&delay=10-10&lasts=500&faults=cut:n3@21+400":
        "n3 is cut off when it has voted. The others take it for dead, and commit. It takes them for dead, and aborts.";
};

/// Whether a node takes part in a transaction, and has done so since before it voted.
fn is_live(
    members: &Members<'_, three_phase_commit::ThreePhaseCommit>,
    node: NodeId,
    id: TransactionId,
) -> bool {
    let part = members.state(node).and_then(|state| state.parts().get(&id));
    part.is_some_and(|part| part.state != State::Recovering)
}

const ONE: &[Goal<ThreePhaseCommit>] = &[
    ("all commit", |cluster| {
        let has_committed = |state: &three_phase_commit::ThreePhaseCommit| {
            state.ended().values().any(|outcome| *outcome == Outcome::Committed)
        };
        cluster.states().all(has_committed)
    }),
    ("another coordinator aborts", |cluster| {
        let mut parts = cluster.states().flat_map(|state| state.parts().values());
        parts.any(|part| part.round > 0 && part.state == State::Ended(Outcome::Aborted))
    }),
    ("another coordinator commits", |cluster| {
        let mut parts = cluster.states().flat_map(|state| state.parts().values());
        parts.any(|part| part.round > 0 && part.state == State::Ended(Outcome::Committed))
    }),
];

impl Harness for ThreePhaseCommit {
    type Protocol = three_phase_commit::ThreePhaseCommit;
    type Facts = Facts;

    const ABOUT: About =
        about!(Transaction, "three_phase_commit", "transaction/three_phase_commit.rs")
            .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<three_phase_commit::ThreePhaseCommit>> =
        Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// n1 stands for the node that lives throughout.
    const TOLERATES: Option<Tolerates<Self>> =
        Some(|_, down| down.members.state(NodeId(1)).is_some());

    fn setup() -> Setup {
        Setup { nodes: 4, requests: 8, duplicates: 10, crashes: 2, ..Setup::default() }
    }

    /// A synchronous network, and one node that never fails.
    fn allowed() -> Allowed {
        Allowed {
            crashes: Crashes::Last(3),
            settings: &["", "nodes=5", "nodes=6"],
            ..Allowed::synchronous()
        }
    }

    /// Which node never fails does not matter.
    fn model(_: &Setup) -> Allowed {
        Allowed { crashes: Crashes::AllButOne, ..Allowed::synchronous() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < 2 {
            return Err("nodes=1: a coordinator and a participant are two".to_owned());
        }
        Ok(ThreePhaseCommit {
            nodes: setup.ids().collect(),
            last_coordinator: last_coordinator(setup, &Self::ABOUT),
            is_synchronous: setup.parameter(&Self::ABOUT, "within") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.nodes.clone(),
            answer_timeout: ms(25)..ms(30),
            silence_timeout: ms(60)..ms(70),
            mutants: self.mutants,
        }
    }

    /// One that all can commit, and one that a node cannot.
    fn requests(&self, _: u32, node: NodeId) -> Vec<Option<NodeId>> {
        if node > self.last_coordinator {
            return Vec::new();
        }
        vec![None, self.nodes.iter().copied().find(|other| *other != node)]
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Option<NodeId>)> {
        let node = NodeId(asking.rng.below(self.last_coordinator.0) + 1);
        // The first can be committed, so that a run of one shows what it costs.
        let is_possible = asking.asked == 0 || asking.rng.below(4) > 0;
        Some((node, if is_possible { None } else { Some(asking.any_node()) }))
    }

    fn observe(
        &self,
        members: &Members<'_, three_phase_commit::ThreePhaseCommit>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(state) = members.state(moved) else { return Ok(()) };
        for (id, outcome) in state.ended() {
            if let Some(told) = facts.told.get(id).filter(|told| *told != outcome) {
                let what =
                    format!("{id:?} is {outcome:?} for {moved}, and its client was told {told:?}");
                return Err(Broken::new("agreement", what));
            }
            for (node, other) in members.live() {
                checked_if("agreement", || node != moved && other.ended().contains_key(id));
                checked_if("unanimity", || *outcome == Outcome::Committed);
                if let Some(known) = other.ended().get(id).filter(|known| *known != outcome) {
                    let what =
                        format!("{id:?} is {outcome:?} for {moved}, and {known:?} for {node}");
                    return Err(Broken::new("agreement", what));
                }
                if *outcome == Outcome::Committed && !other.has_voted(*id) {
                    let what = format!("{id:?} is committed, and {node} has not voted for it");
                    return Err(Broken::new("unanimity", what));
                }
            }
        }
        Ok(())
    }

    /// A client whose transaction some node cannot do is never told of a commit.
    fn vouch(
        &self,
        answer: &Answer<'_, three_phase_commit::ThreePhaseCommit>,
        _: &Self::Facts,
    ) -> Result<(), Broken> {
        answer
            .demand("unanimity", answer.request.is_none() || answer.response.1 == Outcome::Aborted)
    }

    fn answered(
        &self,
        _: NodeId,
        _: RequestId,
        (id, outcome): &(TransactionId, Outcome),
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        facts.told.insert(*id, *outcome);
        Ok(())
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn settled(
        &self,
        members: &Members<'_, three_phase_commit::ThreePhaseCommit>,
        _: &Facts,
    ) -> Result<(), Broken> {
        match members.live().find(|(_, state)| !state.is_idle()) {
            Some((node, state)) => {
                let what =
                    format!("{node} does not know how each transaction ended: {}", state.view());
                Err(Broken::new("termination", what))
            }
            None => members.are_answered("termination"),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let id = TransactionId { of: NodeId(1), run: 1, number: 1 };
        let scope = |what, setup, crashes, silences, breaks| Scope {
            timers: vec![(Timer::Answers(id), 2), (Timer::Silence(id), silences)],
            goals: ONE,
            breaks,
            ..Scope::new(what, setup, Bounds { crashes, requests: 1, ..Bounds::default() })
        };
        vec![
            scope(
                "one transaction, two crashes, and only the dead are taken for dead",
                "nodes=3&coordinators=1&within=1",
                2,
                3,
                None,
            ),
            Scope {
                goals: &ONE[..1],
                ..scope(
                    "one transaction of two nodes, which both crash",
                    "nodes=2&coordinators=1&within=1",
                    2,
                    2,
                    None,
                )
            },
            scope(
                "no crash, and messages as late as you like",
                "nodes=3&coordinators=1",
                0,
                3,
                Some("agreement"),
            ),
        ]
    }

    /// Not if a live node is taken for dead.
    fn is_within(&self, members: &Members<'_, three_phase_commit::ThreePhaseCommit>) -> bool {
        let mut parts = members.live().flat_map(|(_, state)| state.parts());
        !self.is_synchronous
            || !parts.any(|(id, part)| part.dead.iter().any(|node| is_live(members, *node, *id)))
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((5.0, 5 * (nodes - 1)))
    }
}
