//! The bully election on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::coordination::bully_election::{self, Config, Role, Timer};

use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::{checked, checked_if};
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Eventually, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::rows::coordination::election;
use crate::scenario::scenarios;
use crate::setup::{Setup, ms};

pub(crate) struct Bully {
    nodes: Vec<NodeId>,
    /// Whom the first request is put to.
    first: NodeId,
    mutants: LabMutants,
}

/// Who could have answered whom.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// Of each node that asks, the higher ones that have been up ever since it began.
    up_since: SortedMap<NodeId, SortedSet<NodeId>>,
}

const GOALS: &[Goal<Bully>] = &[
    ("all follow the highest", |cluster| {
        let highest = Role::Follows(Some(NodeId(3)));
        cluster.states().filter(|bully| bully.role() == highest).count() == 2
    }),
    ("two ask at the same time", |cluster| {
        cluster.states().filter(|bully| bully.role() == Role::Asks).count() == 2
    }),
];

const HIGHEST: NodeId = NodeId(3);

const AWAITED: &[Eventually<Bully>] = &[
    Eventually {
        name: "one_leader: n1 follows the highest",
        after: Some(|cluster| cluster.state(0).role() != Role::Follows(Some(HIGHEST))),
        comes: |cluster| cluster.state(0).role() == Role::Follows(Some(HIGHEST)),
    },
    Eventually {
        name: "one_leader: n2 follows the highest",
        after: Some(|cluster| cluster.state(1).role() != Role::Follows(Some(HIGHEST))),
        comes: |cluster| cluster.state(1).role() == Role::Follows(Some(HIGHEST)),
    },
    Eventually {
        name: "one_leader: the highest leads",
        after: Some(|cluster| cluster.state(2).role() != Role::Leads),
        comes: |cluster| cluster.state(2).role() == Role::Leads,
    },
];

/// What a curve of messages must be, for a line of each kind of beginning.
fn messages_are_as_in_the_header(lines: &[Points]) -> Result<(), String> {
    let expected: [fn(f64) -> f64; 2] = [|n| n * n - 1.0, |n| n - 1.0];
    for (line, expected) in lines.iter().zip(expected) {
        for (nodes, messages) in line {
            if *messages != expected(*nodes) {
                return Err(format!("{messages} messages among {nodes} nodes"));
            }
        }
    }
    Ok(())
}

impl Harness for Bully {
    type Protocol = bully_election::Bully;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "no_usurper",
                "No node proclaims itself leader while a higher node is up that was also up when it asked.",
            ),
            Claim::new(
                "one_leader",
                "In the end every node that is up follows the highest of them.",
            ),
        ],
        mutants: mutants! {
            "answers_late" breaks "no_usurper": "A node answers lower nodes only after they have stopped waiting.";
            "keeps_its_crown" breaks "one_leader": "A leader goes on although a higher node has come back.";
            "leads_in_silence" breaks "one_leader": "A leader announces itself once, and never again.";
        },
        parameters: &[Parameter::new(
            "first",
            1..=2,
            1,
            "the node that holds the first election: 1 for the lowest, 2 for the highest",
        )],
        scenarios: scenarios! {
            "the_lowest_asks" in "nodes=4&asks=n1@0&delay=10-10&lasts=60":
                "The lowest of four holds an election: every higher one answers and holds its own, and the highest leads.";
            "the_leader_dies_in_the_middle" in "asks=n1@0&delay=10-10&lasts=420&faults=crash:n3@5+1000,crash:n2@25+1000":
                "The highest is dead before it is asked, and the next dies when it has answered: the lowest waits in vain, asks again, and leads until they are back.";
            "split_brain" breaks "no_usurper" in "asks=n1@0&delay=10-10&lasts=600&faults=cut:n3@50+500":
                "The leader is cut off. The others take it for dead, and the next node takes over while it still leads.";
            "a_pause_is_no_death" breaks "no_usurper" in "asks=n1@0,n2@60&delay=10-10&lasts=600&faults=pause:n3@50+200":
                "The leader is paused for longer than the others wait for an answer. When it resumes, there are two leaders.";
        },
        curves: &[Curve {
            name: "messages",
            what: "What an election costs: quadratic if the lowest begins, linear if the highest does.",
            vary: "nodes",
            x: "nodes",
            values: &[2, 4, 8, 16, 24],
            measure: "messages",
            y: "messages",
            lines: &[
                Series {
                    label: "the lowest begins",
                    setup: "first=1&requests=1&delay=10&lasts=60",
                },
                Series {
                    label: "the highest begins",
                    setup: "first=2&requests=1&delay=10&lasts=60",
                },
            ],
            seeds: 1,
            holds: messages_are_as_in_the_header,
        }],
        ..about!(Coordination, "bully_election", "coordination/bully_election.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> =
        Some(Portrayal { describe: election::describe, ..portrayal::PORTRAYAL });

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spared() > 0);

    fn setup() -> Setup {
        Setup { requests: 4, duplicates: 10, crashes: 3, ..Setup::default() }
    }

    /// A message arrives within a known time.
    fn allowed() -> Allowed {
        Allowed { settings: &["", "nodes=5", "first=2"], ..Allowed::synchronous() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let first = match setup.parameter(&Self::ABOUT, "first") {
            1 => NodeId(1),
            _ => NodeId(setup.nodes),
        };
        Ok(Bully { nodes: setup.ids().collect(), first, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.nodes.clone(),
            answers: ms(30)..ms(40),
            silence: ms(250)..ms(300),
            beat: ms(100)..ms(100),
            mutants: self.mutants,
        }
    }

    fn requests(&self, _: u32, _: NodeId) -> Vec<()> {
        vec![()]
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, ())> {
        let node = match asking.asked {
            0 => self.first,
            _ => asking.any_node(),
        };
        Some((node, ()))
    }

    fn observe(
        &self,
        members: &Members<'_, bully_election::Bully>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(bully) = members.state(moved) else { return Ok(()) };
        if bully.role() == Role::Asks {
            let higher = members.live().map(|(node, _)| node).filter(|node| *node > moved);
            facts.up_since.entry(moved).or_insert_with(|| higher.collect());
            return Ok(());
        }
        checked_if("no_usurper", || facts.up_since.contains_key(&moved));
        let up_since = facts.up_since.remove(&moved).unwrap_or_default();
        match up_since.last() {
            Some(higher) if bully.role() == Role::Leads => {
                let what = format!("{moved} proclaims itself, and {higher} is up");
                Err(Broken::new("no_usurper", what))
            }
            _ => Ok(()),
        }
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, facts: &mut Facts) {
        facts.up_since.remove(&node);
        for up in facts.up_since.values_mut() {
            up.remove(&node);
        }
    }

    fn settled(
        &self,
        members: &Members<'_, bully_election::Bully>,
        _: &Facts,
    ) -> Result<(), Broken> {
        let Some((highest, _)) = members.live().last() else { return Ok(()) };
        checked("one_leader");
        for (node, bully) in members.live() {
            let due = if node == highest { Role::Leads } else { Role::Follows(Some(highest)) };
            if bully.role() != due {
                let what = format!("{node} does not follow {highest}: {:?}", bully.role());
                return Err(Broken::new("one_leader", what));
            }
        }
        Ok(())
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, crashes, timers, breaks| Scope {
            timers,
            breaks,
            goals: GOALS,
            awaited: AWAITED,
            ..Scope::new(what, "nodes=3", Bounds { crashes, requests: 1, ..Bounds::default() })
        };
        let signs = vec![(Timer::Silence, UNBOUNDED), (Timer::Beat, UNBOUNDED)];
        let answers = vec![(Timer::Answers, 1)];
        vec![
            scope(
                "one crash, leaders that are missed at any time, and all answers come in time",
                1,
                signs,
                None,
            ),
            scope("one election, and answers as late as you like", 0, answers, Some("no_usurper")),
        ]
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((2.0, nodes * nodes - 1))
    }
}
