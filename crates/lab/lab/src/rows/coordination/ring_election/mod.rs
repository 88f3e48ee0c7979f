//! The ring election on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::coordination::ring_election::{self, Begin, Config};
use quorate_sim::Rng;

use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::checked_if;
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{
    Answer, Asking, Broken, Eventually, Goal, Harness, Members, Moment, Scope, each_node,
};
use crate::portrayal::Portrayal;
use crate::rows::coordination::election;
use crate::scenario::scenarios;
use crate::setup::{Setup, ms};

/// The stream of chance from which the order of names is drawn.
const ORDER: u64 = 0x7269_6e67;

pub(crate) struct Ring {
    /// The nodes as they follow each other; the first follows the last.
    order: Vec<NodeId>,
    all_begin: bool,
    mutants: LabMutants,
}

const GOALS: &[Goal<Ring>] = &[
    ("every node knows the leader", |cluster| {
        cluster.states().all(|ring| ring.leader() == Some(NodeId(3)))
    }),
    ("one knows the leader, another does not yet", |cluster| {
        let known = cluster.states().filter(|ring| ring.leader().is_some()).count();
        known > 0 && known < 3
    }),
];

/// Whether a node does not know the leader yet.
fn is_waiting(cluster: &Moment<'_, Ring>, node: usize) -> bool {
    cluster.state(node).leader().is_none()
}

const AWAITED: &[Eventually<Ring>] =
    each_node!(is_waiting, "everybody_knows: ", [0 "n1", 1 "n2", 2 "n3"], " knows of a leader");

/// What a curve of messages must be: the names' way, and n more for the news.
fn messages_are_as_in_the_header(lines: &[Points]) -> Result<(), String> {
    let harmonic = |n: f64| (1..=n as u32).map(|k| 1.0 / f64::from(k)).sum::<f64>();
    for (line, points) in lines.iter().enumerate() {
        for (n, messages) in points {
            let (due, tolerance) = match line {
                0 => (2.0 * n - 1.0 + n, 0.0),
                1 => (n * (n + 1.0) / 2.0 + n, 0.0),
                _ => (n * harmonic(*n) + n, 0.05),
            };
            if (messages - due).abs() > due * tolerance {
                return Err(format!("{messages} messages among {n} nodes, not {due}"));
            }
        }
    }
    Ok(())
}

impl Harness for Ring {
    type Protocol = ring_election::Ring;
    type Facts = ();

    const ABOUT: About = About {
        claims: &[
            Claim::new("only_the_highest", "Only the highest node of the ring is elected."),
            Claim::new("everybody_knows", "In the end every node knows who is elected."),
        ],
        mutants: mutants! {
            "lets_the_lower_pass" breaks "only_the_highest": "A node forwards lower ids as well as higher ones.";
            "lets_one_name_pass" breaks "everybody_knows":
                "Once a node has forwarded an id, it forwards no other, not even a higher one.";
        },
        parameters: &[
            Parameter::new(
                "order",
                0..=2,
                0,
                "how names follow each other on the ring: 0 rising, 1 falling, 2 as the seed has them",
            ),
            Parameter::new(
                "all",
                0..=1,
                0,
                "1 if every node begins when it starts, 0 if those do that are asked",
            ),
        ],
        scenarios: scenarios! {
            "names_rise_along_the_ring" in "nodes=4&asks=n1@0&delay=10-10&lasts=150":
                "n1 begins; each name is held back by the next node, which is higher; the highest goes round.";
            "names_fall_along_the_ring" in "nodes=4&order=1&all=1&requests=0&delay=10-10&lasts=150":
                "All begin where names fall along the ring: each goes on until it meets the highest.";
            "the_highest_dies_in_the_middle" in "nodes=3&asks=n1@0&delay=10-10&lasts=500&faults=crash:n3@31+200":
                "The highest node dies while its id circulates, and the id is lost when it returns. A waiting node begins again, and the highest is elected once it is back.";
            "a_gap_in_the_ring" breaks "everybody_knows" in "nodes=3&asks=n1@0&delay=10-10&lasts=600&patience=0&faults=crash:n3@5+1000":
                "The highest node is dead for good. No id passes it, and no node is elected.";
            "a_partition_elects_nobody" breaks "everybody_knows" in "nodes=4&asks=n1@0&delay=10-10&lasts=600&patience=0&faults=cut:n1.n2@5+1000":
                "n1 and n2 are cut off from n3 and n4. Neither side elects a leader, so there is no wrong one and no second.";
        },
        curves: &[Curve {
            name: "messages",
            what: "What an election costs that all begin, as names lie along the ring.",
            vary: "nodes",
            x: "nodes",
            values: &[2, 4, 8, 16, 32],
            measure: "messages",
            y: "messages",
            lines: &[
                Series { label: "rising", setup: "order=0&all=1&requests=0&delay=10&lasts=700" },
                Series { label: "falling", setup: "order=1&all=1&requests=0&delay=10&lasts=700" },
                Series { label: "by chance", setup: "order=2&all=1&requests=0&delay=10&lasts=700" },
            ],
            seeds: 200,
            holds: messages_are_as_in_the_header,
        }],
        ..about!(Coordination, "ring_election", "coordination/ring_election.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> =
        Some(Portrayal { describe: election::describe, ..portrayal::PORTRAYAL });

    fn setup() -> Setup {
        Setup { nodes: 4, ..Setup::faulty() }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "order=1&all=1", "order=2"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < 2 {
            return Err(format!("nodes={}: a ring needs two nodes", setup.nodes));
        }
        let mut order: Vec<NodeId> = setup.ids().collect();
        match setup.parameter(&Self::ABOUT, "order") {
            0 => {}
            1 => order.reverse(),
            _ => {
                let mut rng = Rng::for_purpose(setup.seed, ORDER);
                for place in (1..order.len()).rev() {
                    order.swap(place, rng.below(place as u64 + 1) as usize);
                }
            }
        }
        Ok(Ring { order, all_begin: setup.parameter(&Self::ABOUT, "all") == 1, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        let count = self.order.len();
        let place = self.order.iter().position(|node| *node == me).expect("it is on the ring");
        let round = 20 * count as u64;
        Config {
            me,
            next: self.order[(place + 1) % count],
            begins: self.all_begin,
            election_timeout: ms(100 + 2 * round)..ms(100 + 3 * round),
            mutants: self.mutants,
        }
    }

    fn requests(&self, _: u32, _: NodeId) -> Vec<()> {
        vec![()]
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, ())> {
        let node = match asking.asked {
            0 => NodeId(1),
            _ => asking.any_node(),
        };
        Some((node, ()))
    }

    fn observe(
        &self,
        members: &Members<'_, ring_election::Ring>,
        moved: NodeId,
        (): &mut (),
    ) -> Result<(), Broken> {
        let leader = members.state(moved).and_then(ring_election::Ring::leader);
        checked_if("only_the_highest", || leader.is_some());
        match leader {
            Some(leader) if leader != NodeId(members.count()) => {
                let what = format!("{moved} takes {leader} to be elected");
                Err(Broken::new("only_the_highest", what))
            }
            _ => Ok(()),
        }
    }

    fn vouch(
        &self,
        answer: &Answer<'_, ring_election::Ring>,
        _: &Self::Facts,
    ) -> Result<(), Broken> {
        answer.demand("only_the_highest", Some(answer.response) == self.order.iter().max())
    }

    fn settled(&self, members: &Members<'_, ring_election::Ring>, (): &()) -> Result<(), Broken> {
        members.has_one_up("everybody_knows", |_| true)?;
        match members.live().find(|(_, ring)| ring.leader().is_none()) {
            Some((node, _)) => {
                Err(Broken::new("everybody_knows", format!("{node} knows of no leader")))
            }
            None => Ok(()),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, crashes, repeats, breaks| Scope {
            timers: vec![(Begin, UNBOUNDED)],
            breaks,
            goals: GOALS,
            awaited: AWAITED,
            ..Scope::new(what, setup, Bounds { crashes, repeats, requests: 1, hints: 0 })
        };
        let broken = Some("everybody_knows");
        vec![
            scope("one crash, one repeated message, any begins at any time", "nodes=3", 1, 1, None),
            scope("a gap where the highest is", "nodes=3&faults=cut:n3@0+0", 0, 0, broken),
            scope("a partition", "nodes=4&faults=cut:n1.n2@0+0", 0, 0, broken),
        ]
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((3.0 * nodes as f64 - 2.0, 3 * nodes - 1))
    }
}
