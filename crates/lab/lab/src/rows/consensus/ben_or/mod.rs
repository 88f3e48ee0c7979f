//! Ben-Or's randomised consensus on show, and what it shares with the victim of the FLP adversary.

pub(crate) mod portrayal;

use quorate_core::{LabMutants, NodeId, RequestId};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::consensus::ben_or::{self, Bit, Phase, Remind, Tie};
use quorate_protocols::consensus::flp::{Config, Scheduled, Timer};

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked_if};
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Eventually, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::{Setup, ms};

/// A vote on bits, under a scheduler.
pub(super) struct Vote {
    nodes: Vec<NodeId>,
    inputs: Vec<Bit>,
    is_hostile: bool,
    /// A process votes in no later round.
    rounds_max: u32,
    /// Whether it is noted which votes were delivered.
    pub(super) is_noted: bool,
    /// Whether rounds are counted modulo something, and those before forgotten.
    pub(super) forgets_rounds: bool,
    mutants: LabMutants,
}

/// What nodes may forget: what was decided first.
pub(crate) type Decided = Option<Bit>;

/// What the nodes propose, as a number: one bit a node, that of n1 first; −1 has the seed draw it.
pub(super) const INPUTS: Parameter = Parameter::new(
    "inputs",
    -1..=65_535,
    -1,
    "what nodes propose, one bit each, that of n1 the least; -1 if the seed draws it",
);
pub(super) const HOSTILE: Parameter = Parameter::new(
    "hostile",
    0..=1,
    0,
    "1 if the scheduler chooses which votes arrive in time, 0 if they are counted in the order of arrival",
);
pub(super) const LAST: Parameter = Parameter::new(
    "last",
    0..=1_000_000,
    0,
    "the last round in which nodes vote, so that an exploration ends; 0 if there is none",
);

impl Vote {
    pub(super) fn new(setup: &Setup, about: &About, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes > 16 {
            return Err(format!("nodes={}: at most 16 vote", setup.nodes));
        }
        let inputs = match setup.parameter(about, "inputs") {
            -1 => (setup.seed.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) as i64,
            inputs => inputs,
        };
        let last = setup.parameter(about, "last") as u32;
        Ok(Vote {
            nodes: setup.ids().collect(),
            inputs: (0..setup.nodes).map(|place| Bit(inputs >> place & 1 == 1)).collect(),
            is_hostile: setup.parameter(about, "hostile") == 1,
            rounds_max: if last == 0 { u32::MAX } else { last },
            is_noted: false,
            forgets_rounds: false,
            mutants,
        })
    }

    pub(super) fn config(&self, me: NodeId, tie: Tie) -> Config {
        Config {
            process: ben_or::Config {
                me,
                nodes: self.nodes.clone(),
                tie,
                impatience: ms(400)..ms(600),
                rounds_max: self.rounds_max,
                mutants: self.mutants,
            },
            is_hostile: self.is_hostile,
            relents_after: ms(1_000),
            forgets_rounds: self.forgets_rounds,
            is_noted: self.is_noted,
        }
    }

    /// Each node is asked once, in order: each proposes its own value, and the order makes no difference.
    pub(super) fn requests(&self, asked: u32, node: NodeId) -> Vec<Bit> {
        if node.0 == u64::from(asked) % self.nodes.len() as u64 + 1 {
            vec![self.inputs[node.0 as usize - 1]]
        } else {
            Vec::new()
        }
    }

    pub(super) fn ask(&self, asking: &Asking<'_>) -> Option<(NodeId, Bit)> {
        let node = NodeId(u64::from(asking.asked) % asking.nodes + 1);
        Some((node, self.inputs[node.0 as usize - 1]))
    }

    pub(super) fn agree(
        members: &Members<'_, Scheduled>,
        moved: NodeId,
        decided: &mut Decided,
    ) -> Result<(), Broken> {
        let bit = members.state(moved).and_then(|state| state.process().decided());
        checked_if("agreement", || {
            members.live().filter_map(|(_, it)| it.process().decided()).count() > 1
        });
        match (bit, *decided) {
            (Some(bit), Some(before)) if bit != before => {
                let what = format!("{moved} decided {bit:?}, and {before:?} was decided before");
                Err(Broken::new("agreement", what))
            }
            (Some(bit), _) => {
                *decided = Some(bit);
                Ok(())
            }
            (None, _) => Ok(()),
        }
    }

    /// Checks that every node that has voted has decided. This is not required if too many nodes lost their input in a crash for
    /// n − f votes.
    pub(super) fn settled(members: &Members<'_, Scheduled>) -> Result<(), Broken> {
        let without_input = members.live().filter(|(_, state)| state.process().round() == 0);
        let absent = without_input.count() + members.kept_down().len();
        if !applies(
            "termination",
            absent as u64 <= (members.count() - 1) / 2,
            "Too few nodes had a value to propose.",
        ) {
            return Ok(());
        }
        members.has_one_up("termination", |_| true)?;
        let votes = members.live().map(|(node, state)| (node, state.process()));
        let mut undecided =
            votes.filter(|(_, process)| process.round() > 0 && process.decided().is_none());
        undecided.next().map_or(Ok(()), |(node, process)| {
            let what = format!("{node} is in round {} and has not decided", process.round());
            Err(Broken::new("termination", what))
        })
    }

    pub(super) fn rounds(members: &Members<'_, Scheduled>) -> f64 {
        f64::from(members.live().map(|(_, state)| state.process().round()).max().unwrap_or(0))
    }
}

pub(crate) struct BenOr(Vote);

const GOALS: &[Goal<BenOr>] = &[
    ("0 is decided", |cluster| *cluster.facts() == Some(Bit(false))),
    ("a node sees no common value", |cluster| {
        cluster.states().any(|state| {
            let stage = state.process().stage();
            stage.is_some_and(|stage| stage.phase == Phase::Propose)
                && state.process().vote().is_none()
        })
    }),
];

/// Of n1 and n2, with n3 cut off.
const AWAITED: &[Eventually<BenOr>] = &[Eventually {
    name: "termination: n1 and n2 decide once both have voted",
    after: Some(|cluster| cluster.states().take(2).all(|state| state.process().round() > 0)),
    comes: |cluster| {
        let mut two = cluster.states().take(2);
        two.all(|state| state.process().decided().is_some())
    },
}];

const ALONE: &[Eventually<BenOr>] = &[Eventually {
    name: "termination: all who have voted decide",
    after: Some(|cluster| cluster.states().any(|state| state.process().round() > 0)),
    comes: |cluster| {
        let mut voters = cluster.states().map(Scheduled::process).filter(|it| it.round() > 0);
        voters.all(|process| process.decided().is_some())
    },
}];

const CLAIMS: &[Claim] = &[
    Claim::new("agreement", "No two nodes decide different values, whatever the coins show."),
    Claim::new("validity", "The decided value was proposed."),
    Claim::new("termination", "Every node decides, with probability 1."),
];

/// n1 crashes while its disk is slow, and the only node that knows its vote is then cut off.
const CRASH_BEFORE_SYNC: &str = "sync=50&delay=10-10&loss=0&duplicates=0&crashes=0&inputs=3&lasts=3000&asks=n1@0,n2@0,n3@0&faults=cut:n3@0+100,crash:n1@80+5,cut:n2@80+2900";

const MUTANTS: &[Mutant] = mutants! {
    "common_values_ignored" breaks "agreement" in "loss=0&duplicates=0&crashes=0&delay=10-10&lasts=1000&inputs=4&asks=n1@0,n2@0,n3@0&faults=unheard:n1@20+900":
        "A node tosses its coin although a value was proposed to it.";
    "decides_before_durable" breaks "agreement" in CRASH_BEFORE_SYNC:
        "A node tells a client its decision before the vote on which it rests is durable. After a crash it may vote differently.";
    "reports_a_toss" breaks "validity" in "inputs=7": "A node tosses its coin even before the first round.";
    "waits_for_all" breaks "termination" in "loss=0&crashes=0&lasts=3000&patience=0&faults=crash:n3@0+10000&asks=n1@0,n2@0":
        "A node waits for the votes of all, as if no node could be down.";
};

const SCENARIOS: &[Scenario] = scenarios! {
    "the_schedule_that_blocks_flp" in "hostile=1&inputs=4&delay=10-10&asks=n1@0,n2@0,n3@0":
        "The scheduler that can keep a deterministic protocol undecided without end prevents every node from seeing a majority. In the end the coins agree all the same.";
    "all_propose_the_same" in "hostile=1&inputs=7&delay=10-10&asks=n1@0,n2@0,n3@0":
        "All propose 1: one round, no coin, whatever the scheduler does.";
    "a_majority_is_down" breaks "termination" in "inputs=4&delay=10-10&asks=n1@0,n2@0,n3@0&lasts=1500&patience=0&faults=crash:n2@5+10000,crash:n3@5+10000":
        "Two of three are down, and the third has to wait: the others may have decided.";
};

const CURVES: &[Curve] = &[Curve {
    name: "rounds",
    what: "Under a hostile scheduler the number of rounds doubles with each node, until all coins agree; otherwise there are few.",
    vary: "nodes",
    x: "nodes",
    values: &[3, 5, 7],
    measure: "rounds",
    y: "rounds until decided",
    lines: &[
        Series { label: "messages as they come", setup: "requests=7&lasts=10" },
        Series {
            label: "hostile scheduler",
            setup: "requests=7&lasts=10&hostile=1&patience=600000",
        },
    ],
    seeds: 30,
    holds: rounds_double,
}];

fn rounds_double(lines: &[Points]) -> Result<(), String> {
    let [fair, hostile] = lines else { return Err("two lines were expected".into()) };
    if fair.iter().any(|(_, rounds)| *rounds > 8.0) {
        return Err("without an adversary there are many rounds".into());
    }
    let as_computed = |(nodes, rounds): &(f64, f64)| {
        let expected = 2f64.powf(nodes - 1.0);
        *rounds > expected / 3.0 && *rounds < expected * 3.0
    };
    if hostile.iter().all(as_computed) { Ok(()) } else { Err("it is not about 2^(n-1)".into()) }
}

impl Harness for BenOr {
    type Protocol = Scheduled;
    type Facts = Decided;

    const ABOUT: About = About {
        claims: CLAIMS,
        mutants: MUTANTS,
        parameters: &[INPUTS, HOSTILE, LAST],
        scenarios: SCENARIOS,
        curves: CURVES,
        ..about!(Consensus, "ben_or", "consensus/ben_or.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.is_minority());

    fn setup() -> Setup {
        Setup { loss: 10, duplicates: 10, crashes: 2, lasts_ms: 300, ..Setup::default() }
    }

    fn allowed() -> Allowed {
        Allowed {
            settings: &["", "nodes=5&requests=5", "hostile=1"],
            harsh: &[CRASH_BEFORE_SYNC],
            ..Allowed::default()
        }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        Vote::new(setup, &Self::ABOUT, mutants).map(BenOr)
    }

    fn config(&self, me: NodeId) -> Config {
        self.0.config(me, Tie::Toss)
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Bit> {
        self.0.requests(asked, node)
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Bit)> {
        self.0.ask(asking)
    }

    fn observe(
        &self,
        members: &Members<'_, Scheduled>,
        moved: NodeId,
        decided: &mut Decided,
    ) -> Result<(), Broken> {
        Vote::agree(members, moved, decided)?;
        checked_if("validity", || decided.is_some());
        match *decided {
            Some(bit) if !self.0.inputs.contains(&bit) => {
                let what = format!("{moved} decided {bit:?}, which no node proposed");
                Err(Broken::new("validity", what))
            }
            _ => Ok(()),
        }
    }

    fn answered(
        &self,
        node: NodeId,
        _: RequestId,
        bit: &Bit,
        decided: &mut Decided,
    ) -> Result<(), Broken> {
        match *decided.get_or_insert(*bit) {
            before if before == *bit => Ok(()),
            before => {
                let what = format!("{node} answered {bit:?}, and {before:?} was decided before");
                Err(Broken::new("agreement", what))
            }
        }
    }

    fn judges_durable_states(&self) -> bool {
        true
    }

    fn settled(&self, members: &Members<'_, Scheduled>, _: &Decided) -> Result<(), Broken> {
        Vote::settled(members)
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, crashes, timers, breaks, goals, awaited| Scope {
            timers,
            breaks,
            goals,
            awaited,
            ..Scope::new(what, setup, Bounds { crashes, requests: 3, ..Bounds::default() })
        };
        let again = || vec![(Timer::Process(Remind), UNBOUNDED)];
        vec![
            scope(
                "a round of three nodes, one of which proposes 1",
                "nodes=3&inputs=4&last=1",
                0,
                vec![],
                None,
                GOALS,
                &[],
            ),
            scope(
                "three rounds of them under the hostile scheduler, and any tosses",
                "nodes=3&inputs=4&hostile=1&last=3",
                0,
                vec![],
                None,
                &[],
                &[],
            ),
            scope(
                "a majority proposes 1, crashes once, and asks for what is missing without end",
                "nodes=3&inputs=7&last=1&faults=cut:n3@0+1,crash:n1@0+1,crash:n2@0+1",
                1,
                again(),
                None,
                &[],
                AWAITED,
            ),
            scope(
                "all propose 1, and two of three are cut off",
                "nodes=3&inputs=7&last=1&faults=cut:n2@0+1,cut:n3@0+1",
                0,
                again(),
                Some("termination"),
                &[],
                ALONE,
            ),
        ]
    }

    fn measures(&self, members: &Members<'_, Scheduled>, _: &Decided) -> Vec<(&'static str, f64)> {
        vec![("rounds", Vote::rounds(members))]
    }
}
