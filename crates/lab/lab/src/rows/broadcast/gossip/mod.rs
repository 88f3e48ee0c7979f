//! Epidemic gossip on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::broadcast::gossip::{self, Config, Round, Rumour, Way};

use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::checked;
use crate::curve::{Curve, Points, Series};
use crate::drawn::{Allowed, Crashes};
use crate::harness::{Broken, Goal, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct Gossip {
    nodes: u64,
    way: Way,
    fan_out: u32,
    mutants: LabMutants,
}

/// How far the rumour has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// The nodes that know the rumour.
    informed: SortedSet<NodeId>,
    /// The last round in which a node learnt it.
    last_round: u64,
}

/// The only rumour there is. It starts at n1, before the first round.
const RUMOUR: Rumour = Rumour(7);
const ROUND: Duration = Duration::from_millis(50);

/// The rounds after which all know with high probability, even if a fifth of all messages are lost.
fn rounds_max(nodes: u64) -> f64 {
    4.0 * (nodes as f64).log2() + 10.0
}

const GOALS: &[Goal<Gossip>] = &[("every node knows the rumour", |cluster| {
    cluster.states().all(|node| node.rumour().is_some())
})];

/// From ten nodes to a thousand.
const SIZES: &[i64] = &[10, 32, 100, 320, 1000];

const WAYS: &[Series] = &[
    Series { label: "push", setup: "way=0&lasts=0" },
    Series { label: "pull", setup: "way=1&lasts=0" },
    Series { label: "push and pull", setup: "way=2&lasts=0" },
    Series { label: "push, a fifth is lost", setup: "way=0&loss=20&lasts=1500" },
];

/// From ten nodes to a thousand, which is a hundred times as many, and not quite seven doublings, the rounds grow by some for
/// each doubling; and what both ways do together takes fewer than either.
fn grows_like_the_logarithm(lines: &[Points]) -> Result<(), String> {
    for points in lines {
        for (nodes, rounds) in points {
            let doublings = nodes.log2();
            if !(0.5 * doublings..=2.5 * doublings + 2.0).contains(rounds) {
                return Err(format!("{rounds} rounds for {nodes} nodes"));
            }
        }
    }
    let last = |line: usize| lines[line].last().map_or(f64::NAN, |(_, rounds)| *rounds);
    let (push, pull, both, lossy) = (last(0), last(1), last(2), last(3));
    if both < pull && pull < push && push < lossy {
        Ok(())
    } else {
        Err(format!("{push} rounds of push, {pull} of pull, {both} of both, {lossy} with loss"))
    }
}

/// A message a node in each round at the most, and of pull twice that.
fn costs_n_log_n(lines: &[Points]) -> Result<(), String> {
    let all = lines.iter().flatten();
    let mut dear = all.filter(|(nodes, messages)| *messages > 2.5 * nodes * nodes.log2());
    match dear.next() {
        Some((nodes, messages)) => Err(format!("{messages} messages for {nodes} nodes")),
        None => Ok(()),
    }
}

impl Harness for Gossip {
    type Protocol = gossip::Gossip;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new("integrity", "Each rumour that a node knows was started by some node."),
            Claim::new("everyone", "In the end every node knows the rumour."),
            Claim::new(
                "log_rounds",
                "No node learns it later than in round 4 log2 n + 10, with a fifth of all messages lost: not for certain, but \
                       in every run that is tried.",
            ),
        ],
        mutants: mutants! {
            "calls_a_fixed_few" breaks "everyone": "Calls only the first three of those it knows.";
            "leaves_it_to_the_first" breaks "log_rounds": "A node that was told doesn't tell others.";
            "makes_one_up" breaks "integrity" in "way=1": "A node answers each request, even if it doesn't know the rumour.";
        },
        parameters: &[
            Parameter::new(
                "way",
                0..=2,
                0,
                "0 if nodes that know the rumour tell it (push), 1 if nodes that don't ask for it (pull), 2 for both",
            ),
            Parameter::new("fan_out", 1..=10, 1, "how many calls a node makes in a round"),
        ],
        scenarios: scenarios! {
            "a_rumour_among_eight" in "nodes=8&lasts=0":
                "Each node that knows the rumour tells it to a random node in each round. Towards the end most know it already.";
            "a_fifth_is_lost" in "nodes=8&loss=20&lasts=600":
                "The same while one message of five is lost, which costs a few rounds more.";
            "push_and_pull_among_eight" in "nodes=8&way=2&lasts=0":
                "Every node calls another. Nodes that don't know the rumour ask for it, so the last ones learn it sooner.";
            "a_thousand_and_a_fifth_is_lost" in "nodes=1000&loss=20&lasts=1500":
                "A thousand nodes and one message of five lost: some twenty rounds, of which these are the first.";
        },
        curves: &[
            Curve {
                name: "rounds",
                what: "Rounds until all know: they grow by some for each doubling of the nodes.",
                vary: "nodes",
                x: "nodes",
                values: SIZES,
                measure: "rounds",
                y: "rounds",
                lines: WAYS,
                seeds: 3,
                holds: grows_like_the_logarithm,
            },
            Curve {
                name: "messages",
                what: "Messages until all know. With push, only nodes that know the rumour call; with pull, only nodes that don't.",
                vary: "nodes",
                x: "nodes",
                values: SIZES,
                measure: "messages",
                y: "messages",
                lines: WAYS,
                seeds: 1,
                holds: costs_n_log_n,
            },
        ],
        ..about!(Broadcast, "gossip", "broadcast/gossip.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    fn setup() -> Setup {
        Setup {
            nodes: 24,
            requests: 1,
            asks: vec![(Duration::ZERO, NodeId(1), 0)],
            lasts_ms: 1_500,
            patience_ms: 3_000,
            loss: 20,
            duplicates: 10,
            ..Setup::default()
        }
    }

    /// All nodes take part, and a round is longer than a call.
    fn allowed() -> Allowed {
        Allowed {
            delay_max_ms: 10,
            cuts: false,
            crashes: Crashes::None,
            pauses: false,
            clocks: false,
            settings: &["", "way=1", "way=2"],
            ..Allowed::default()
        }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let about = &Self::ABOUT;
        let way = match setup.parameter(about, "way") {
            0 => Way::Push,
            1 => Way::Pull,
            _ => Way::PushPull,
        };
        let fan_out = setup.parameter(about, "fan_out") as u32;
        Ok(Gossip { nodes: setup.nodes, way, fan_out, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        let Gossip { nodes, way, fan_out, mutants } = *self;
        Config { me, nodes, way, fan_out, round: ROUND, mutants }
    }

    fn requests(&self, _: u32, node: NodeId) -> Vec<Rumour> {
        if node == NodeId(1) { vec![RUMOUR] } else { Vec::new() }
    }

    fn observe(
        &self,
        members: &Members<'_, gossip::Gossip>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        // Of a thousand nodes, only the one that moved is looked at.
        let Some(node) = members.state(moved) else { return Ok(()) };
        let Some(rumour) = node.rumour() else { return Ok(()) };
        checked("integrity");
        if rumour != RUMOUR {
            let what = format!("{moved} knows {rumour:?}, which no node started");
            return Err(Broken::new("integrity", what));
        }
        facts.informed.insert(moved);
        let Some(round) = node.learnt_in() else { return Ok(()) };
        checked("log_rounds");
        facts.last_round = facts.last_round.max(round);
        if round as f64 > rounds_max(self.nodes) {
            let what = format!("{moved} learnt it in round {round} of {} nodes", self.nodes);
            return Err(Broken::new("log_rounds", what));
        }
        Ok(())
    }

    fn settled(&self, _: &Members<'_, gossip::Gossip>, facts: &Facts) -> Result<(), Broken> {
        checked("everyone");
        let ignorant = self.nodes - facts.informed.len() as u64;
        if ignorant == 0 {
            return Ok(());
        }
        Err(Broken::new("everyone", format!("{ignorant} of {} don't know", self.nodes)))
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup| Scope {
            timers: vec![(Round, 5)],
            goals: GOALS,
            ..Scope::new(what, setup, Bounds { requests: 1, repeats: 1, ..Bounds::default() })
        };
        vec![
            scope("push, five calls, one repeat", "nodes=3&way=0"),
            scope("pull, five calls, one repeat", "nodes=3&way=1"),
            scope("push and pull, five calls, one repeat", "nodes=3&way=2"),
        ]
    }

    fn measures(&self, _: &Members<'_, gossip::Gossip>, facts: &Facts) -> Vec<(&'static str, f64)> {
        vec![("rounds", facts.last_round as f64)]
    }
}
