//! Flexible Paxos on show: the Paxos of its neighbour, with other quorums.

mod portrayal;

use quorate_core::quorum::majority;
use quorate_core::{LabMutants, NodeId, RequestId};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::consensus::flexible_paxos::{Quorum, Quorums};
use quorate_protocols::consensus::paxos::{Config, Paxos, Timer, Value};

use super::paxos::{self, Facts};
use crate::about::{About, Claim, Parameter, about, mutants};
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Answer, Broken, Eventually, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct Flexible {
    nodes: Vec<NodeId>,
    quorums: Quorums,
    mutants: LabMutants,
}

const GOALS: &[Goal<Flexible>] = &[
    ("the first value is decided", |cluster| cluster.facts().decided() == Some(Value(1))),
    ("the second value is decided", |cluster| cluster.facts().decided() == Some(Value(2))),
];

const AWAITED: &[Eventually<Flexible>] = &[Eventually {
    name: "termination: every node decides once one has proposed",
    after: Some(|cluster| cluster.states().any(|paxos| paxos.proposal().is_some())),
    comes: |cluster| paxos::all_have_decided(cluster.states()),
}];

/// The same where n3 is cut off from the others.
const AWAITED_OF_TWO: &[Eventually<Flexible>] = &[Eventually {
    name: "termination: n1 and n2 decide once one of them has proposed",
    after: Some(|cluster| cluster.states().take(2).any(|paxos| paxos.proposal().is_some())),
    comes: |cluster| paxos::all_have_decided(cluster.states().take(2)),
}];

/// What is explored: with each of these agreement is kept if the quorums meet, and broken if they don't.
const SETUPS: &[(&str, &str)] = &[
    ("phase 1 of two, phase 2 of two", "nodes=3&phase_1=2&phase_2=2"),
    ("phase 1 of all, phase 2 of one", "nodes=3&phase_1=3&phase_2=1"),
    ("phase 1 of one, phase 2 of all", "nodes=3&phase_1=1&phase_2=3"),
    ("phase 1 of one, phase 2 of one", "nodes=3&phase_1=1&phase_2=1"),
    ("phase 1 of one, phase 2 of two", "nodes=3&phase_1=1&phase_2=2"),
    ("phase 1 of two, phase 2 of one", "nodes=3&phase_1=2&phase_2=1"),
    ("phase 1 of two, phase 2 of two", "nodes=4&phase_1=2&phase_2=2"),
    ("phase 1 a row, phase 2 a row", "nodes=4&grid=2"),
];

/// Small quorums of phase 2 are fast; and what phase 1 costs for it.
fn small_quorums_are_fast(lines: &[Points]) -> Result<(), String> {
    let [all, least] = lines else { return Err("there are two lines".to_owned()) };
    if !all.is_sorted_by(|(_, less), (_, more)| less < more) {
        return Err("a larger quorum of phase 2 is not slower".to_owned());
    }
    match (all.first(), all.last(), least.last()) {
        (Some((_, one)), Some((_, nine)), _) if nine - one < 40.0 => {
            Err("a quorum of all costs hardly more than one of one".to_owned())
        }
        (_, Some((_, nine)), Some((_, least))) if nine - least < 40.0 => {
            Err("with phase 2 of all, phase 1 is not spared".to_owned())
        }
        _ => Ok(()),
    }
}

impl Harness for Flexible {
    type Protocol = Paxos;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "agreement",
                "No two nodes decide different values, if every quorum of phase 1 intersects every quorum of phase 2.",
            ),
            Claim::new("validity", "The decided value was proposed."),
            Claim::new(
                "termination",
                "Once a quorum of each phase is up, every node decides if any has proposed.",
            ),
        ],
        mutants: mutants! {
            "ignores_what_was_accepted" breaks "agreement": "A proposer proposes its own value although a promise carried another.";
            "forgets_its_proposal" breaks "validity": "A proposer proposes 0 if no value was accepted before.";
            "tries_once" breaks "termination": "A proposer without an answer doesn't repeat its message.";
        },
        parameters: &[
            Parameter::new(
                "phase_1",
                0..=16,
                0,
                "how many nodes are a quorum of phase 1; 0 for the fewest that intersect every quorum of phase 2",
            ),
            Parameter::new(
                "phase_2",
                0..=16,
                2,
                "how many nodes are a quorum of phase 2; 0 for a majority",
            ),
            Parameter::new(
                "grid",
                0..=2,
                0,
                "1 if the nodes stand in a square, and a column is a quorum of phase 1, a row one of phase 2; 2 if a row is one of either; 0 if quorums are counted",
            ),
        ],
        scenarios: scenarios! {
            "a_row_of_three_decides" in "nodes=9&grid=1&asks=n1@0&delay=10-10&lasts=500&faults=crash:n4@21+400,crash:n5@21+400,crash:n6@21+400,crash:n7@21+400,crash:n8@21+400,crash:n9@21+400":
                "Nine nodes in a grid of 3×3. A column promises; then six of the nine crash, and the row that is left decides, as no majority of nine could.";
            "a_column_meets_the_row" in "nodes=9&grid=1&asks=n1@0,n9@25&delay=10-10&lasts=200":
                "The first row has accepted a value, and then n9 proposes another. Any column that promises has a node of that row, which reports the value.";
            "rows_on_either_side" breaks "agreement" in "nodes=9&grid=2&asks=n1@0,n9@5&delay=10-10&lasts=200&faults=cut:n1.n2.n3@0+100":
                "With rows for quorums of both phases, the first row decides on one side of a partition and the last row on the other: they don't intersect.";
            "too_few_for_phase_1" breaks "termination" in "nodes=5&phase_2=2&asks=n1@10&delay=10-10&lasts=300&patience=0&faults=crash:n4@0+3000,crash:n5@0+3000":
                "The cost of small quorums in phase 2: two of five nodes are gone, and the three that are left are too few for a phase 1 of four.";
        },
        curves: &[Curve {
            name: "small_quorums_of_phase_2",
            what: "How long it takes until all of nine nodes know the decision. Along the first line, the wait for phase 2 grows; the second has the smallest phase 1 that is safe.",
            vary: "phase_2",
            x: "nodes in a quorum of phase 2",
            values: &[1, 3, 5, 7, 9],
            measure: "settled_ms",
            y: "ms until all know",
            lines: &[
                Series {
                    label: "phase 1 of all nine",
                    setup: "nodes=9&phase_1=9&requests=1&delay=1-40",
                },
                Series {
                    label: "the smallest phase 1 that is safe",
                    setup: "nodes=9&phase_1=0&requests=1&delay=1-40",
                },
            ],
            seeds: 40,
            holds: small_quorums_are_fast,
        }],
        ..about!(Consensus, "flexible_paxos", "consensus/flexible_paxos.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// A quorum of each phase is up.
    const TOLERATES: Option<Tolerates<Self>> = Some(|Flexible { nodes, quorums, .. }, down| {
        [quorums.phase_1, quorums.phase_2]
            .iter()
            .all(|it| it.is_met(nodes, |node| down.spares(*node)))
    });

    fn setup() -> Setup {
        Setup { nodes: 5, ..paxos::SingleDecree::setup() }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "phase_2=1", "nodes=9&grid=1"], ..Allowed::default() }
    }

    /// Of counts, rows and columns, two quorums that do not meet are found by cutting the list of nodes in two.
    fn excess(setup: &Setup) -> Option<String> {
        let Flexible { nodes, quorums, .. } = Self::new(setup, LabMutants::default()).ok()?;
        let parts_them = |last: &NodeId| {
            quorums.phase_1.is_met(&nodes, |node| node <= last)
                && quorums.phase_2.is_met(&nodes, |node| node > last)
        };
        nodes
            .iter()
            .any(parts_them)
            .then(|| "the quorums of the two phases need not meet".to_owned())
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let nodes: Vec<NodeId> = setup.ids().collect();
        let parameter = |name| setup.parameter(&Self::ABOUT, name) as usize;
        let columns = nodes.len().isqrt();
        let quorums = match parameter("grid") {
            0 => counted(nodes.len(), parameter("phase_1"), parameter("phase_2"))?,
            _ if columns * columns != nodes.len() => {
                return Err(format!("nodes={}: so many make no square", nodes.len()));
            }
            1 => Quorums { phase_1: Quorum::Column(columns), phase_2: Quorum::Row(columns) },
            _ => Quorums { phase_1: Quorum::Row(columns), phase_2: Quorum::Row(columns) },
        };
        Ok(Flexible { nodes, quorums, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config { quorums: self.quorums, ..paxos::config(me, &self.nodes, true, self.mutants) }
    }

    fn requests(&self, asked: u32, _: NodeId) -> Vec<Value> {
        vec![Value(u64::from(asked) + 1)]
    }

    fn observe(
        &self,
        members: &Members<'_, Paxos>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        facts.judge(members, moved)
    }

    fn asked(&self, _: NodeId, _: RequestId, value: &Value, facts: &mut Facts) {
        facts.asked.insert(*value);
    }

    fn vouch(&self, answer: &Answer<'_, Paxos>, _: &Self::Facts) -> Result<(), Broken> {
        answer.demand("agreement", answer.state.decided() == Some(*answer.response))
    }

    fn judges_durable_states(&self) -> bool {
        true
    }

    fn settled(&self, members: &Members<'_, Paxos>, _: &Facts) -> Result<(), Broken> {
        paxos::has_terminated(members)
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |(what, setup): &(&'static str, &'static str)| {
            let read = Self::setup().read(setup, &Self::ABOUT).expect("the setup is sound");
            let harness = Self::new(&read, LabMutants::NONE).expect("the setup is sound");
            Scope {
                breaks: (!harness.quorums.meet(&harness.nodes)).then_some("agreement"),
                goals: GOALS,
                ..Scope::new(what, setup, Bounds { crashes: 0, repeats: 0, requests: 2, hints: 0 })
            }
        };
        let alone = |what, setup, crashes, breaks, awaited| Scope {
            timers: vec![(Timer::Retry, UNBOUNDED), (Timer::Ask, UNBOUNDED)],
            breaks,
            awaited,
            ..Scope::new(what, setup, Bounds { crashes, requests: 1, ..Bounds::default() })
        };
        let mut scopes: Vec<Scope<Self>> = SETUPS.iter().map(scope).collect();
        scopes.extend([
            alone(
                "phase 1 of both, phase 2 of one, one proposer, one crash, and all is said again without end",
                "nodes=2&phase_1=2&phase_2=1",
                1,
                None,
                AWAITED,
            ),
            alone("the same with phase 1 of one, phase 2 of both", "nodes=2&phase_1=1&phase_2=2", 1, None, AWAITED),
            alone(
                "phase 1 of all and phase 2 of one, with one node cut off",
                "nodes=3&phase_1=3&phase_2=1&faults=cut:n3@0+1",
                1,
                Some("termination"),
                AWAITED_OF_TWO,
            ),
        ]);
        scopes
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        paxos::SingleDecree::cost(nodes)
    }
}

/// Quorums of these sizes. A size of 0 stands for the default that the parameter describes.
fn counted(nodes: usize, phase_1: usize, phase_2: usize) -> Result<Quorums, String> {
    let phase_2 = if phase_2 == 0 { majority(nodes) } else { phase_2 };
    if phase_1.max(phase_2) > nodes {
        return Err(format!("nodes={nodes}: a quorum cannot have more"));
    }
    let phase_1 = if phase_1 == 0 { nodes + 1 - phase_2 } else { phase_1 };
    Ok(Quorums { phase_1: Quorum::Any(phase_1), phase_2: Quorum::Any(phase_2) })
}
