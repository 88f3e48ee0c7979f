//! The FLP adversary on show: a row that is all boundary.

use quorate_core::{LabMutants, NodeId};
use quorate_explore::Bounds;
use quorate_protocols::consensus::ben_or::{Bit, Phase, Tie};
use quorate_protocols::consensus::flp::{Config, Scheduled};

use super::ben_or::{Decided, HOSTILE, INPUTS, LAST, Vote};
use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Eventually, Goal, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::rows::consensus::ben_or::portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

pub(crate) struct Flp {
    vote: Vote,
    /// After so many rounds, all of whose votes were delivered, some node must have decided; 0 if none ever has to.
    rounds: u32,
}

const GOALS: &[Goal<Flp>] = &[
    ("0 is decided", |cluster| *cluster.facts() == Some(Bit(false))),
    ("no node has heard a majority", |cluster| {
        cluster.states().all(|state| {
            let process = state.process();
            process.stage().is_some_and(|stage| stage.phase == Phase::Propose)
                && process.vote().is_none()
        })
    }),
];

const AWAITED: &[Eventually<Flp>] = &[Eventually {
    name: "termination: a node decides once all have proposed",
    after: Some(|cluster| cluster.states().all(|state| state.process().round() > 0)),
    comes: |cluster| cluster.facts().is_some(),
}];

const CLAIMS: &[Claim] = &[
    Claim::new("agreement", "No two nodes decide different values, whatever the scheduler does."),
    Claim::new(
        "termination",
        "Once every vote of a given number of rounds is delivered, some node has decided. This is false for every number.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "decides_at_once" breaks "agreement" in "loss=0&duplicates=0&delay=10-10&inputs=4&asks=n1@0,n2@0,n3@0":
        "A node decides the first value that it hears, so no scheduler can keep it undecided.";
};

const SCENARIOS: &[Scenario] = scenarios! {
    "the_scheduler_as_adversary" breaks "termination" in "hostile=1&rounds=4&inputs=4&delay=10-10&asks=n1@0,n2@0,n3@0&patience=0":
        "In every round, each node gets two different votes before the third. Every message is delivered, no node crashes, and no node decides.";
    "one_is_down" breaks "termination" in "inputs=1&delay=10-10&faults=crash:n3@0+10000&asks=n1@0,n2@0&lasts=200&patience=0":
        "A node is down from the start, and the other two can't wait for it. They swap their estimates without end, even without a hostile scheduler.";
    "a_scheduler_that_means_no_harm" in "inputs=4&delay=10-10&asks=n1@0,n2@0,n3@0":
        "The same three inputs, with votes counted in the order of arrival: the nodes see a majority, and all decide.";
    "the_other_value_from_the_same_inputs" in "seed=6&inputs=4&delay=1-10&asks=n1@0,n2@0,n3@0":
        "The same inputs again, with another order of votes: 1 is decided. So both decisions are possible from this start.";
    "no_choice_left" in "hostile=1&inputs=7&delay=10-10&asks=n1@0,n2@0,n3@0":
        "All propose 1: only 1 can be decided, and the scheduler cannot prevent it.";
};

const CURVES: &[Curve] = &[Curve {
    name: "as_long_as_you_like",
    what: "The hostile scheduler keeps the protocol undecided for any length of the run; under another, it soon ends.",
    vary: "lasts",
    x: "time (ms)",
    values: &[200, 1_000, 5_000, 10_000],
    measure: "rounds",
    y: "rounds",
    lines: &[
        Series {
            label: "hostile",
            setup: "hostile=1&inputs=4&delay=10-10&asks=n1@0,n2@0,n3@0&patience=0",
        },
        Series {
            label: "as they come",
            setup: "inputs=4&delay=1-10&asks=n1@0,n2@0,n3@0&patience=0",
        },
    ],
    seeds: 8,
    holds: never_ends,
}];

fn never_ends(lines: &[Points]) -> Result<(), String> {
    let [hostile, fair] = lines else { return Err("two lines were expected".into()) };
    if hostile.iter().any(|(ms, rounds)| *rounds < ms / 30.0) {
        return Err("the hostile scheduler lets it end".into());
    }
    if fair.iter().any(|(_, rounds)| *rounds > 10.0) {
        return Err("it does not end without an adversary either".into());
    }
    Ok(())
}

impl Harness for Flp {
    type Protocol = Scheduled;
    type Facts = Decided;

    const ABOUT: About = About {
        claims: CLAIMS,
        mutants: MUTANTS,
        parameters: &[
            INPUTS,
            HOSTILE,
            LAST,
            Parameter::new(
                "rounds",
                0..=1_000_000,
                0,
                "after so many rounds, all of whose votes were delivered, some node must have decided; 0 for never",
            ),
            Parameter::new(
                "modulo",
                0..=1,
                0,
                "1 if rounds are counted modulo two, so that a run may come back to where it was; needs hostile=1 and that nothing is lost",
            ),
        ],
        scenarios: SCENARIOS,
        curves: CURVES,
        ..about!(Consensus, "flp", "consensus/flp.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    fn setup() -> Setup {
        Setup { loss: 10, duplicates: 10, lasts_ms: 300, ..Setup::default() }
    }

    /// As in the paper, every message arrives in the end, and only once. No node crashes.
    fn allowed() -> Allowed {
        Allowed::reliable()
    }

    /// The nodes send again what was lost, and ignore what comes twice.
    fn model(_: &Setup) -> Allowed {
        Allowed { losses: true, cuts: true, duplicates: true, ..Allowed::reliable() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let rounds = setup.parameter(&Self::ABOUT, "rounds") as u32;
        let mut vote = Vote::new(setup, &Self::ABOUT, mutants)?;
        vote.is_noted = rounds > 0;
        vote.forgets_rounds = setup.parameter(&Self::ABOUT, "modulo") == 1;
        let keeps_step = setup.parameter(&Self::ABOUT, HOSTILE.name) == 1;
        let is_lossless = (setup.loss, setup.duplicates, setup.crashes) == (0, 0, 0);
        if vote.forgets_rounds && !(keeps_step && is_lossless) {
            return Err(
                "modulo=1: who forgets a round needs hostile=1, loss=0, duplicates=0 and crashes=0"
                    .into(),
            );
        }
        Ok(Flp { vote, rounds })
    }

    fn config(&self, me: NodeId) -> Config {
        self.vote.config(me, Tie::Turn)
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Bit> {
        self.vote.requests(asked, node)
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Bit)> {
        self.vote.ask(asking)
    }

    fn observe(
        &self,
        members: &Members<'_, Scheduled>,
        moved: NodeId,
        decided: &mut Decided,
    ) -> Result<(), Broken> {
        Vote::agree(members, moved, decided)?;
        let votes = 2 * self.rounds as usize * (members.count() as usize - 1);
        let has_all = |state: &Scheduled| state.delivered(self.rounds) == votes;
        let is_over = self.rounds > 0 && decided.is_none();
        if is_over && members.live().all(|(_, state)| has_all(state)) {
            let what = format!(
                "every vote of {} rounds is delivered, and no node has decided",
                self.rounds
            );
            return Err(Broken::new("termination", what));
        }
        Ok(())
    }

    fn settled(&self, members: &Members<'_, Scheduled>, _: &Decided) -> Result<(), Broken> {
        Vote::settled(members)
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, breaks, goals, awaited| Scope {
            breaks,
            goals,
            awaited,
            ..Scope::new(what, setup, Bounds { crashes: 0, repeats: 0, requests: 3, hints: 0 })
        };
        vec![
            scope(
                "any order of the votes of one round",
                "nodes=3&inputs=4&rounds=1&last=1",
                Some("termination"),
                &[],
                &[],
            ),
            scope(
                "the same, and no node has to decide",
                "nodes=3&inputs=4&last=1",
                None,
                GOALS,
                &[],
            ),
            scope(
                "the hostile scheduler, and rounds without end",
                "nodes=3&inputs=4&hostile=1&modulo=1&loss=0&duplicates=0",
                Some("termination"),
                &[],
                AWAITED,
            ),
            scope(
                "the hostile scheduler, where all propose 1",
                "nodes=3&inputs=7&hostile=1&modulo=1&loss=0&duplicates=0",
                None,
                &[],
                AWAITED,
            ),
        ]
    }

    fn measures(&self, members: &Members<'_, Scheduled>, _: &Decided) -> Vec<(&'static str, f64)> {
        vec![("rounds", Vote::rounds(members))]
    }
}
