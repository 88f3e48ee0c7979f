//! Byzantine agreement with a common coin on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId};
use quorate_explore::Bounds;
use quorate_protocols::bft::common_coin::{Bit, CommonCoin, Config, Message, Tactic, Voter, Word};
use quorate_sim::Rng;

use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::checked_if;
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Broken, Eventually, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct Agreement {
    /// The configuration of all nodes, but for their names and proposals.
    shared: Config,
    /// What the correct nodes propose, from n1 on. The nodes after them are Byzantine.
    proposals: Vec<Bit>,
    do_votes_arrive: bool,
}

/// What nodes may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// What was decided first.
    decided: Option<Bit>,
    /// The earliest round at whose end a correct node has decided.
    round: Option<u32>,
}

/// The stream of chance from which coins and proposals are drawn.
const DEALER: u64 = 0x636f_696e;

const PARAMETERS: &[Parameter] = &[
    Parameter::new("liars", 0..=5, 1, "how many nodes are Byzantine: the last ones"),
    Parameter::new(
        "inputs",
        -1..=65_535,
        -1,
        "what nodes propose, one bit each, that of n1 the least; -1 if the seed draws it",
    ),
    Parameter::new(
        "confirm",
        0..=1,
        1,
        "1 with the confirm step, 0 without it, as in the paper of 2014",
    ),
    Parameter::new("hostile", 0..=1, 0, "1 if the scheduler uses the coin against four nodes"),
    Parameter::new(
        "tactic",
        0..=2,
        0,
        "0 if a Byzantine node sends each node a random choice, 1 if it sends everything to all, 2 if it takes two sides",
    ),
    Parameter::new(
        "coins",
        -1..=65_535,
        -1,
        "the coins, one bit a round, that of round 1 the least; -1 if the seed draws them, as termination needs",
    ),
    Parameter::new(
        "last",
        0..=1_000,
        0,
        "the last round, so that an exploration ends; 0 if there is none, as termination needs",
    ),
    Parameter::new(
        "votes",
        0..=1,
        1,
        "1 if all messages arrive in an exploration, 0 if only estimates do",
    ),
];

const CURVES: &[Curve] = &[
    Curve {
        name: "rounds",
        what: "With a common coin, few rounds are enough, however many nodes there are.",
        vary: "nodes",
        x: "nodes",
        values: &[4, 7, 10],
        measure: "rounds",
        y: "rounds until all have decided",
        lines: &[Series { label: "one Byzantine node", setup: "lasts=10" }],
        seeds: 30,
        holds: rounds_are_few,
    },
    Curve {
        name: "messages",
        what: "The cost of one round with equal estimates: 4n(n − 1) messages, and up to n(n − 1) that announce the decision.",
        vary: "nodes",
        x: "nodes",
        values: &[4, 7, 10],
        measure: "messages",
        y: "messages",
        lines: &[Series {
            label: "all nodes are correct",
            setup: "liars=0&inputs=0&coins=0&last=1&delay=10-10&lasts=10",
        }],
        seeds: 2,
        holds: |lines| match lines
            .iter()
            .flatten()
            .all(|(n, y)| (4.0..=5.0).contains(&(y / n / (n - 1.0))))
        {
            true => Ok(()),
            false => {
                Err("4n(n − 1) messages were expected, and up to n(n − 1) announcements".to_owned())
            }
        },
    },
];

/// Estimates become equal in two rounds on average, at the most, and the coin shows that bit after two more.
fn rounds_are_few(lines: &[Points]) -> Result<(), String> {
    match lines.iter().flatten().find(|(_, rounds)| *rounds > 4.0) {
        Some((nodes, rounds)) => Err(format!("{nodes} nodes take {rounds} rounds")),
        None => Ok(()),
    }
}

const VOTES: &[Goal<Agreement>] = &[("every correct node votes", |cluster| {
    cluster.states().filter_map(CommonCoin::correct).all(|voter| votes(voter).next().is_some())
})];

const AWAITED: &[Eventually<Agreement>] = &[Eventually {
    name: "termination: every correct node decides",
    after: None,
    comes: |cluster| {
        cluster.states().filter_map(CommonCoin::correct).all(|it| it.decided().is_some())
    },
}];

/// The bits that a node has voted for, in any round.
fn votes(voter: &Voter) -> impl Iterator<Item = Bit> {
    voter.said().iter().filter_map(|message| match message {
        Message::Round(_, Word::Vote(bit)) => Some(*bit),
        _ => None,
    })
}

/// Announcements spread a decision so fast that a wrong one seldom meets its opposite. This claim shows it earlier.
fn stable(node: NodeId, voter: &Voter, facts: &mut Facts) -> Result<(), Broken> {
    facts.round = facts.round.into_iter().chain(voter.decided_in()).min();
    let (Some(bit), Some(decided_in)) = (facts.decided, facts.round) else { return Ok(()) };
    checked_if("stability", || voter.round() > decided_in);
    let strays = |message: &&Message| matches!(message, Message::Round(round, Word::Estimate(it)) if *round > decided_in && *it != bit);
    voter.said().iter().find(strays).map_or(Ok(()), |message| {
        let what =
            format!("{bit:?} was decided in round {decided_in}, and {node} sends {message:?}");
        Err(Broken::new("stability", what))
    })
}

impl Harness for Agreement {
    type Protocol = CommonCoin;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "agreement",
                "No two correct nodes decide different bits, whatever the coins show.",
            ),
            Claim::new(
                "validity",
                "A correct node votes for and decides only a bit that a correct node has proposed.",
            ),
            Claim::new(
                "stability",
                "After a round in which a correct node decides, no correct node has the other bit as its estimate.",
            ),
            Claim::new("termination", "Every correct node decides, with probability 1."),
        ],
        mutants: mutants! {
            "decides_without_the_coin" breaks "stability" in "inputs=5&loss=30":
                "A node decides as soon as it sees one bit alone, although others may see both and take the coin.";
            "echoes_any_estimate" breaks "validity": "A node repeats an estimate that one node has sent, which may be Byzantine.";
            "never_echoes" breaks "termination" in "liars=0&patience=5000":
                "A node sends only its own estimate, so neither bit may get 2f + 1 senders.";
        },
        parameters: PARAMETERS,
        scenarios: scenarios! {
            "the_coin_breaks_a_tie" in "liars=0&inputs=3&coins=3&delay=10-10&lasts=10":
                "Two nodes propose 1 and two propose 0. All end the first round with the same estimate, and decide when the coin shows it.";
            "the_scheduler_sees_the_coin" breaks "termination" in "confirm=0&hostile=1&inputs=3&coins=21844&delay=10-10&lasts=600&patience=0":
                "The protocol of 2014. In every round n1 and n2 take the coin, and the scheduler then shows n3 only the other bit.";
            "the_confirm_step_stops_it" in "hostile=1&inputs=3&coins=21844&delay=10-10&lasts=600&patience=0":
                "The same adversary, coins and time. n1 and n2 have confirmed both bits, so n3 cannot end the round with one, and takes the coin too.";
            "two_liars_among_four" breaks "agreement" in "liars=2&inputs=1&tactic=2&delay=10-10&lasts=10":
                "Two Byzantine nodes are f + 1: each correct node believes the decision that they announce to it.";
        },
        curves: CURVES,
        ..about!(Bft, "common_coin", "bft/common_coin/mod.rs")
    };

    const PORTRAYAL: Option<Portrayal<CommonCoin>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    const TOLERATES: Option<Tolerates<Self>> = Some(|agreement, down| {
        let nodes = &agreement.shared.nodes;
        super::coalition::is_within_a_third(
            nodes.len(),
            &nodes[agreement.proposals.len()..],
            down.nodes,
        )
    });

    fn setup() -> Setup {
        let faults = Setup { loss: 10, duplicates: 10, crashes: 2, ..Setup::default() };
        Setup { nodes: 4, requests: 0, lasts_ms: 300, ..faults }
    }

    fn allowed() -> Allowed {
        let settings = &[
            "",
            "inputs=3",
            "tactic=1",
            "inputs=0",
            "tactic=1&inputs=7",
            "tactic=2&inputs=5",
            "hostile=1&inputs=3",
            "liars=0",
            "nodes=2&liars=0",
            "nodes=6",
            "nodes=7&liars=2",
        ];
        Allowed { settings, ..Allowed::default() }
    }

    fn excess(setup: &Setup) -> Option<String> {
        super::coalition::too_many_liars(setup, &Self::ABOUT)
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let number = |name| setup.parameter(&Self::ABOUT, name);
        let (nodes, liars, is_hostile) =
            (setup.nodes, number("liars") as u64, number("hostile") == 1);
        if !(2..=16).contains(&nodes) {
            return Err(format!("nodes={nodes}: 2 to 16 nodes vote"));
        }
        if liars >= nodes {
            return Err(format!("liars={liars}: of {nodes} nodes one has to be correct"));
        }
        if is_hostile && (nodes, liars) != (4, 1) {
            return Err("hostile=1: the scheduler's attack is for nodes=4 and liars=1".to_owned());
        }
        let mut rng = Rng::for_purpose(setup.seed, DEALER);
        let mut bits = |name| {
            let drawn = rng.below(u64::MAX);
            u64::try_from(number(name)).unwrap_or(drawn)
        };
        let (inputs, coins) = (bits("inputs"), bits("coins"));
        let shared = Config {
            me: NodeId(1),
            nodes: setup.ids().collect(),
            proposal: None,
            coins,
            confirms: number("confirm") == 1,
            tactic: match number("tactic") {
                0 if !is_hostile => Tactic::Arbitrary,
                2 if !is_hostile => Tactic::TwoFaced,
                _ => Tactic::Everything,
            },
            is_hostile,
            rounds_max: Some(number("last") as u32).filter(|last| *last > 0).unwrap_or(u32::MAX),
            resend_interval: Duration::from_millis(200)..Duration::from_millis(300),
            mutants,
        };
        let proposals = (0..nodes - liars).map(|place| Bit(inputs >> place & 1 == 1)).collect();
        Ok(Agreement { shared, proposals, do_votes_arrive: number("votes") == 1 })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            proposal: self.proposals.get(me.0 as usize - 1).copied(),
            ..self.shared.clone()
        }
    }

    fn observe(
        &self,
        members: &Members<'_, CommonCoin>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(voter) = members.state(moved).and_then(CommonCoin::correct) else { return Ok(()) };
        checked_if("validity", || votes(voter).chain(voter.decided()).next().is_some());
        checked_if("agreement", || {
            members.live().filter_map(|(_, it)| it.correct()?.decided()).count() > 1
        });
        if let Some(bit) =
            votes(voter).chain(voter.decided()).find(|it| !self.proposals.contains(it))
        {
            let what = format!("{moved} has chosen {bit:?}, which no correct node proposed");
            return Err(Broken::new("validity", what));
        }
        match voter.decided().map(|bit| (bit, *facts.decided.get_or_insert(bit))) {
            Some((bit, first)) if bit != first => {
                let what = format!("{moved} decided {bit:?}, and another correct node {first:?}");
                Err(Broken::new("agreement", what))
            }
            _ => stable(moved, voter, facts),
        }
    }

    fn settled(&self, members: &Members<'_, CommonCoin>, facts: &Facts) -> Result<(), Broken> {
        members.has_one_up("termination", |node| node.correct().is_some())?;
        let mut correct = members.live().filter_map(|(node, it)| Some((node, it.correct()?)));
        // A decision is judged once it is durable. A run must not end before that with two different ones.
        let is_open = |voter: &Voter| voter.decided().is_none() || voter.decided() != facts.decided;
        correct.find(|(_, voter)| is_open(voter)).map_or(Ok(()), |(node, voter)| {
            let what = format!("{node} is still undecided in round {}", voter.round());
            Err(Broken::new("termination", what))
        })
    }

    fn judges_durable_states(&self) -> bool {
        true
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup| Scope::new(what, setup, Bounds::default());
        vec![
            Scope {
                goals: VOTES,
                ..scope(
                    "the estimates of a round, all correct nodes propose 1, and the liar says everything",
                    "inputs=7&tactic=1&votes=0&last=1",
                )
            },
            Scope {
                awaited: AWAITED,
                ..scope(
                    "a whole round whose coin is 1, proposals differ, and the liar is silent",
                    "inputs=3&coins=1&last=1&faults=cut:n4@0+0",
                )
            },
            Scope {
                breaks: Some("agreement"),
                ..scope("two Byzantine nodes of four", "liars=2&inputs=1&tactic=2&last=1")
            },
        ]
    }

    fn begins_settled(&self) -> bool {
        false
    }

    fn may_arrive(&self, message: &Message) -> bool {
        self.do_votes_arrive || matches!(message, Message::Round(_, Word::Estimate(_)))
    }

    fn measures(&self, members: &Members<'_, CommonCoin>, _: &Facts) -> Vec<(&'static str, f64)> {
        // A node that decides by the coin has begun the next round.
        let rounds = members.live().filter_map(|(_, node)| Some(node.correct()?.round() - 1));
        vec![("rounds", f64::from(rounds.max().unwrap_or(0)))]
    }
}
