//! Tendermint on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, SortedMap};
use quorate_explore::Bounds;
use quorate_protocols::bft::tendermint::{
    Config, Log, Offence, Tactic, Tendermint, Timer, Validator, Value,
};

use super::coalition::{Coalition, FIRST_LIAR, FORKS};
use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::{applies, checked, checked_if};
use crate::curve::{Curve, Series};
use crate::drawn::Allowed;
use crate::harness::{Broken, Eventually, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct OneHeight {
    coalition: Coalition,
    tactic: Tactic,
    /// Whether there are too many Byzantine nodes, and only accountability is judged.
    may_fork: bool,
    are_liars_deaf: bool,
    mutants: LabMutants,
}

/// The first decision of each correct node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    decided: SortedMap<NodeId, Value>,
    /// Whether the logs were examined after a fork.
    is_audited: bool,
}

const FORKS_ALLOWED: &str =
    "With forks=1 correct nodes may decide differently, and the run checks who is to blame.";

const DECIDES: &[Goal<OneHeight>] =
    &[("a node decides", |cluster| !cluster.facts().decided.is_empty())];

const FORKED: &[Goal<OneHeight>] = &[
    ("two nodes decide differently", |cluster| cluster.facts().is_audited),
    ("a node has proof of amnesia", |cluster| {
        let mut offences =
            cluster.states().filter_map(Tendermint::validator).flat_map(|it| it.log().offences());
        offences.any(|(_, offence)| *offence == Offence::Amnesia)
    }),
];

const ALL_DECIDE: &[Eventually<OneHeight>] = &[Eventually {
    name: "termination: the three correct nodes decide",
    after: None,
    comes: |cluster| cluster.facts().decided.len() == 3,
}];

impl Facts {
    fn is_forked(&self) -> bool {
        self.decided.values().min() != self.decided.values().max()
    }
}

fn validators<'a>(
    members: &Members<'a, Tendermint>,
) -> impl Iterator<Item = (NodeId, &'a Validator)> {
    members.live().filter_map(|(id, node)| Some((id, node.validator()?)))
}

impl OneHeight {
    /// Compares the verdict of a log with the truth, which only the harness knows.
    fn judge(
        &self,
        whose: &dyn std::fmt::Display,
        log: &Log,
        is_forked: bool,
    ) -> Result<(), Broken> {
        let culprits = log.culprits();
        checked_if("accountability", || is_forked || log.signed().next().is_some());
        let what = match culprits.iter().find(|node| !self.coalition.lies(**node)) {
            Some(node) => format!("the log of {whose} blames {node}, which is correct"),
            None if is_forked && culprits.len() <= (self.coalition.nodes.len() - 1) / 3 => {
                format!("after a fork, the log of {whose} proves only {} guilty", culprits.len())
            }
            None => return Ok(()),
        };
        Err(Broken::new("accountability", what))
    }

    /// The proof must exist when the fork does, without further help from the Byzantine nodes.
    fn audit(&self, members: &Members<'_, Tendermint>, facts: &mut Facts) -> Result<(), Broken> {
        if facts.is_audited || validators(members).count() < self.coalition.correct().count() {
            return Ok(());
        }
        facts.is_audited = true;
        let (config, mut all) = (self.config(NodeId(1)), Log::default());
        for signed in validators(members).flat_map(|(_, node)| node.log().signed()) {
            all.add(&config, signed);
        }
        self.judge(&"all correct nodes together", &all, true)
    }
}

impl Harness for OneHeight {
    type Protocol = Tendermint;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "agreement",
                "No two correct nodes decide differently, and none changes its decision.",
            ),
            Claim::new("validity", "No correct node decides an invalid value."),
            Claim::new(
                "accountability",
                "If correct nodes decide differently and the liars alone are no quorum, the logs prove f + 1 nodes guilty. No log ever blames a correct node.",
            ),
            Claim::new("termination", "Once there are no more faults, every correct node decides."),
        ],
        mutants: mutants! {
            "unlocks_without_proof" breaks "agreement" in "first_liar=2&tactic=1&delay=10-10&loss=0&crashes=0&partitions=0&faults=link:n1.n4@0+300,unheard:n1@15+285":
                "A locked node prevotes another value without a proof of lock change.";
            "accepts_any_value" breaks "validity": "A node does not check whether a proposed value is valid.";
            "overlooks_amnesia" breaks "accountability" in "liars=2&forks=1&tactic=2":
                "Only two statements in one round count as proof of guilt.";
            "believes_any_polka" breaks "accountability" in "liars=2&forks=1&tactic=3":
                "A prevote counts although the polka that it names is not in the log.";
        },
        parameters: &[
            Parameter::new("liars", 0..=33, 1, "how many nodes are Byzantine"),
            FIRST_LIAR,
            Parameter::new(
                "tactic",
                0..=3,
                0,
                "0 if Byzantine nodes say anything, 1 for equivocation, 2 for amnesia, 3 for amnesia with an invented polka",
            ),
            FORKS,
            Parameter::new(
                "deaf",
                0..=1,
                0,
                "1 if nothing is sent to Byzantine nodes, which saves states in explorations",
            ),
        ],
        scenarios: scenarios! {
            "amnesia" in "liars=2&forks=1&tactic=2&delay=10-10&lasts=220":
                "n1 and n2 precommit one value before one node, and prevote another in the next round before the other. The two decide differently. After gossip, both can prove who did it.";
            "one_round" in "liars=0&delay=10-10&lasts=40":
                "A proposal, a quorum of prevotes, a quorum of precommits.";
            "an_equivocating_proposer" in "tactic=1&delay=10-10&lasts=250&seed=0":
                "n1 proposes different values to different nodes. All decide the same, and gossip exposes n1.";
            "two_liars_among_four" breaks "agreement" in "liars=2&tactic=1&delay=10-10&lasts=100&seed=0":
                "Two Byzantine nodes and one correct node are a quorum, so each correct node decides what it is told.";
            "two_of_four_are_down" breaks "termination" in "liars=0&delay=10-10&lasts=400&patience=0&faults=crash:n3@0+900,crash:n4@0+900":
                "Two nodes are no quorum. They prevote, and wait: Tendermint halts rather than forks.";
        },
        curves: &[Curve {
            name: "messages",
            what: "The cost of a round without faults: (n − 1)(2n + 1) messages, because each vote goes to all nodes.",
            vary: "nodes",
            x: "nodes",
            values: &[4, 7, 10, 16],
            measure: "messages",
            y: "messages",
            lines: &[Series { label: "correct proposer", setup: "liars=0&delay=10-10&lasts=40" }],
            seeds: 2,
            holds: |lines| match lines[0]
                .iter()
                .find(|(n, sent)| *sent != (n - 1.0) * (2.0 * n + 1.0))
            {
                Some((n, sent)) => Err(format!("a round among {n} nodes takes {sent} messages")),
                None => Ok(()),
            },
        }],
        ..about!(Bft, "tendermint", "bft/tendermint/mod.rs")
    };

    const PORTRAYAL: Option<Portrayal<Tendermint>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    const TOLERATES: Option<Tolerates<Self>> =
        Some(|height, down| height.coalition.tolerates(down.nodes));

    fn setup() -> Setup {
        Setup { nodes: 4, requests: 0, lasts_ms: 300, patience_ms: 30_000, ..Setup::faulty() }
    }

    fn allowed() -> Allowed {
        let settings = &[
            "",
            "first_liar=2",
            "first_liar=2&tactic=1",
            "nodes=7&liars=2",
            "liars=2&forks=1",
            "liars=2&forks=1&tactic=2",
            "liars=2&forks=1&tactic=3",
            "nodes=1&liars=0",
            "nodes=6&tactic=1",
            "nodes=7&liars=4&forks=1",
        ];
        Allowed { settings, ..Allowed::default() }
    }

    fn excess(setup: &Setup) -> Option<String> {
        super::coalition::too_many_liars(setup, &Self::ABOUT)
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = |name| setup.parameter(&Self::ABOUT, name) as usize;
        let coalition = Coalition::new(setup, &Self::ABOUT)?;
        let tactics =
            [Tactic::Anything, Tactic::Equivocation, Tactic::Amnesia, Tactic::InventedPolka];
        Ok(OneHeight {
            may_fork: parameter("forks") == 1 && 3 * coalition.liars.len() >= coalition.nodes.len(),
            coalition,
            tactic: tactics[parameter("tactic")],
            are_liars_deaf: parameter("deaf") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        let nodes = self.coalition.nodes.clone();
        let hears =
            |node: &NodeId| *node != me && !(self.are_liars_deaf && self.coalition.lies(*node));
        Config {
            me,
            peers: nodes.iter().copied().filter(hears).collect(),
            nodes,
            timeout: Duration::from_millis(30),
            gossip_interval: Duration::from_millis(150)..Duration::from_millis(200),
            coalition: self.coalition.known_to(me),
            tactic: self.tactic,
            mutants: self.mutants,
        }
    }

    fn observe(
        &self,
        members: &Members<'_, Tendermint>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(node) = members.state(moved).and_then(Tendermint::validator) else {
            return Ok(());
        };
        applies("agreement", !self.may_fork, FORKS_ALLOWED);
        if let Some(value) = node.decision() {
            checked("validity");
            checked_if("agreement", || facts.decided.keys().any(|other| *other != moved));
            if value == Value::INVALID {
                return Err(Broken::new(
                    "validity",
                    format!("{moved} decided the invalid {value:?}"),
                ));
            }
            let differs = facts.decided.iter().find(|(_, other)| **other != value);
            if let (Some((other, theirs)), false) = (differs, self.may_fork) {
                let what = format!("{moved} decided {value:?}, and {other} {theirs:?}");
                return Err(Broken::new("agreement", what));
            }
            facts.decided.entry(moved).or_insert(value);
        }
        if facts.is_forked() {
            self.audit(members, facts)?;
        }
        // Where no fork may happen, blame is judged once all have decided: a broken lock is to show as the fork that it causes.
        let is_over = facts.decided.len() == self.coalition.correct().count();
        if self.may_fork || is_over { self.judge(&moved, node.log(), false) } else { Ok(()) }
    }

    fn judges_durable_states(&self) -> bool {
        true
    }

    fn settled(&self, members: &Members<'_, Tendermint>, facts: &Facts) -> Result<(), Broken> {
        applies("termination", !self.may_fork, FORKS_ALLOWED);
        members.has_one_up("termination", |node| node.validator().is_some())?;
        let undecided = validators(members).find(|(_, node)| node.decision().is_none());
        if let (Some((node, _)), false) = (undecided, self.may_fork) {
            return Err(Broken::new("termination", format!("{node} has not decided")));
        }
        validators(members)
            .try_for_each(|(id, node)| self.judge(&id, node.log(), facts.is_forked()))
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, rounds, goals| Scope {
            timers: vec![(Timer::Lie, rounds)],
            goals,
            ..Scope::new(what, setup, Bounds::default())
        };
        vec![
            scope(
                "two Byzantine nodes of four, two rounds, no timeouts",
                "liars=2&forks=1&tactic=1&deaf=1",
                2,
                FORKED,
            ),
            Scope {
                timers: Vec::new(),
                awaited: ALL_DECIDE,
                ..scope("a silent Byzantine node, no timeouts", "first_liar=4&deaf=1", 0, DECIDES)
            },
            scope(
                "an equivocating proposer, one round, no timeouts",
                "tactic=1&deaf=1",
                1,
                DECIDES,
            ),
            Scope {
                timers: vec![(Timer::Propose, 3), (Timer::Prevote, 2), (Timer::Precommit, 2)],
                ..scope(
                    "a silent first proposer, timeouts for a second round",
                    "deaf=1",
                    0,
                    DECIDES,
                )
            },
            Scope {
                breaks: Some("agreement"),
                ..scope("too many Byzantine nodes, one round", "liars=2&tactic=1&deaf=1", 1, &[])
            },
        ]
    }

    fn begins_settled(&self) -> bool {
        false
    }
}
