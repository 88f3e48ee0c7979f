//! Bracha's reliable broadcast on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::broadcast::bracha_broadcast::{self, Config, Repeat, Value};

use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::{applies, checked_if};
use crate::curve::{Curve, Series};
use crate::drawn::Allowed;
use crate::harness::{
    Answer, Broken, Eventually, Goal, Harness, Members, Moment, Scope, Tolerates,
};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::{Setup, ms};

pub(crate) struct Bracha {
    nodes: Vec<NodeId>,
    f: usize,
    liars: Vec<NodeId>,
    is_capricious: bool,
    mutants: LabMutants,
}

/// Who broadcasts.
const SENDER: NodeId = NodeId(1);
/// What a correct sender broadcasts, and what liars say otherwise.
const VALUES: [Value; 2] = [Value(1), Value(2)];

const DELIVERS: Goal<Bracha> =
    ("a correct node delivers", |cluster| cluster.states().any(|node| node.delivered().is_some()));
const GOALS: &[Goal<Bracha>] = &[DELIVERS];

/// Of a correct sender, where n1, n2 and n3 are correct.
const ALL_DELIVER: &[Eventually<Bracha>] = &[
    Eventually {
        name: "validity: n1 delivers what it has sent",
        after: Some(is_sent),
        comes: |cluster| cluster.state(0).delivered().is_some(),
    },
    Eventually {
        name: "validity: n2 delivers what n1 has sent",
        after: Some(is_sent),
        comes: |cluster| cluster.state(1).delivered().is_some(),
    },
    Eventually {
        name: "validity: n3 delivers what n1 has sent",
        after: Some(is_sent),
        comes: |cluster| cluster.state(2).delivered().is_some(),
    },
];
const BOTH_DELIVER: &[Eventually<Bracha>] = ALL_DELIVER.split_at(2).0;

/// Of a sender that lies, where n2, n3 and n4 are correct.
const ALL_OR_NONE: &[Eventually<Bracha>] = &[
    Eventually {
        name: "totality: n2 delivers if another does",
        after: Some(is_delivered),
        comes: |cluster| cluster.state(1).delivered().is_some(),
    },
    Eventually {
        name: "totality: n3 delivers if another does",
        after: Some(is_delivered),
        comes: |cluster| cluster.state(2).delivered().is_some(),
    },
    Eventually {
        name: "totality: n4 delivers if another does",
        after: Some(is_delivered),
        comes: |cluster| cluster.state(3).delivered().is_some(),
    },
];

fn is_sent(cluster: &Moment<'_, Bracha>) -> bool {
    cluster.state(0).broadcast().is_some()
}

fn is_delivered(cluster: &Moment<'_, Bracha>) -> bool {
    cluster.states().any(|node| node.delivered().is_some())
}

impl Bracha {
    fn is_correct(&self, node: NodeId) -> bool {
        !self.liars.contains(&node)
    }
}

impl Harness for Bracha {
    type Protocol = bracha_broadcast::Bracha;
    type Facts = ();

    const ABOUT: About = About {
        claims: &[
            Claim::new("agreement", "No two correct nodes deliver different values."),
            Claim::new(
                "totality",
                "Once there are no more faults, if one correct node has delivered, all have.",
            ),
            Claim::new(
                "validity",
                "If the sender is correct, all correct nodes deliver its value, and no other.",
            ),
        ],
        mutants: mutants! {
            "echo_quorum_of_half" breaks "agreement" in "nodes=5":
                "A node is ready once half of the nodes have echoed a value, so two values may each have half of the echoes.";
            "never_joins" breaks "totality": "A node waits for echoes, however many nodes are ready.";
            "joins_whoever_is_ready" breaks "validity" in "sender_lies=0":
                "A node is ready as soon as one other node is, which may be Byzantine.";
            "leaves_out_its_echo" breaks "validity" in "sender_lies=0":
                "A sender that crashed before it echoed its own value never does.";
        },
        parameters: &[
            Parameter::new("f", 0..=5, 1, "how many Byzantine nodes the thresholds allow for"),
            Parameter::new("liars", 0..=5, 1, "how many nodes are Byzantine"),
            Parameter::new(
                "sender_lies",
                0..=1,
                1,
                "1 if the sender is Byzantine, 0 if it is correct",
            ),
            Parameter::new(
                "caprice",
                0..=1,
                1,
                "1 if a Byzantine node may send each node either value or none, 0 if it chooses only for the last node",
            ),
        ],
        scenarios: scenarios! {
            "equivocating_sender" in "delay=10-10&lasts=35&seed=3":
                "n1 sends one value to n2 and n3, and another to n4. n4 joins the nodes that are ready, and all deliver the same value.";
            "a_liar_cannot_stop_it" in "delay=10-10&lasts=35&sender_lies=0":
                "The sender is correct, and the Byzantine node n4 sends arbitrary messages.";
            "one_liar_among_three" breaks "validity" in "nodes=3&sender_lies=0&delay=10-10&lasts=35&patience=200":
                "Of three nodes, n3 is Byzantine or silent. n1 and n2 cannot know which, and are too few to proceed.";
            "two_liars_among_four" breaks "agreement" in "liars=2&delay=10-10&lasts=35&seed=24":
                "There are two Byzantine nodes, and the thresholds allow for one: each of the two correct nodes delivers the value that it was sent.";
        },
        curves: &[Curve {
            name: "messages",
            what: "The cost of a broadcast without Byzantine nodes: (n − 1)(2n + 1) messages.",
            vary: "nodes",
            x: "nodes",
            values: &[4, 7, 10, 13],
            measure: "messages",
            y: "messages",
            lines: &[Series { label: "all nodes are correct", setup: "liars=0" }],
            seeds: 5,
            holds: |lines| {
                let mut points = lines.iter().flatten();
                match points.find(|(n, messages)| *messages != (n - 1.0) * (2.0 * n + 1.0)) {
                    Some((n, messages)) => Err(format!("{n} nodes send {messages} messages")),
                    None => Ok(()),
                }
            },
        }],
        ..about!(Broadcast, "bracha_broadcast", "broadcast/bracha_broadcast.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    /// Liars and nodes that are down are at most f together.
    const TOLERATES: Option<Tolerates<Self>> = Some(|bracha, down| {
        let faulty =
            bracha.liars.len() + down.nodes.iter().filter(|node| bracha.is_correct(**node)).count();
        faulty <= bracha.f && bracha.nodes.len() > 3 * bracha.f
    });

    fn setup() -> Setup {
        let asks = vec![(Duration::ZERO, SENDER, 0)];
        Setup {
            nodes: 4,
            requests: 1,
            asks,
            lasts_ms: 400,
            patience_ms: 5_000,
            loss: 20,
            duplicates: 20,
            crashes: 1,
            partitions: 1,
            ..Setup::default()
        }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "sender_lies=0", "nodes=7&f=2&liars=2"], ..Allowed::default() }
    }

    fn excess(setup: &Setup) -> Option<String> {
        let count = setup.counts(&Self::ABOUT);
        let (liars, f) = (count("liars"), count("f"));
        let beyond_f = (liars > f).then(|| format!("{liars} nodes lie, and f is {f}"));
        beyond_f.or_else(|| crate::rows::bft::coalition::too_many_liars(setup, &Self::ABOUT))
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let about = &Self::ABOUT;
        let liars = setup.parameter(about, "liars") as u64;
        if liars >= setup.nodes {
            return Err(format!("liars={liars}: of {} nodes one has to be correct", setup.nodes));
        }
        let first =
            if setup.parameter(about, "sender_lies") == 1 { 1 } else { setup.nodes - liars + 1 };
        Ok(Bracha {
            nodes: setup.ids().collect(),
            f: setup.parameter(about, "f") as usize,
            liars: (first..first + liars).map(NodeId).collect(),
            is_capricious: setup.parameter(about, "caprice") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.nodes.clone(),
            sender: SENDER,
            f: self.f,
            lies: (!self.is_correct(me)).then_some(VALUES),
            is_capricious: self.is_capricious,
            resend_interval: ms(40)..ms(60),
            mutants: self.mutants,
        }
    }

    fn requests(&self, _: u32, node: NodeId) -> Vec<Value> {
        if node == SENDER { vec![VALUES[0]] } else { Vec::new() }
    }

    fn observe(
        &self,
        members: &Members<'_, bracha_broadcast::Bracha>,
        _: NodeId,
        (): &mut (),
    ) -> Result<(), Broken> {
        let correct = || members.live().filter(|(node, _)| self.is_correct(*node));
        let mut delivered = correct().filter_map(|(id, node)| Some((id, node.delivered()?)));
        let Some((one, value)) = delivered.next() else { return Ok(()) };
        checked_if("agreement", || {
            correct().filter(|(_, node)| node.delivered().is_some()).count() > 1
        });
        if let Some((other, theirs)) = delivered.find(|(_, theirs)| *theirs != value) {
            let what = format!("{one} delivered {value:?} and {other} {theirs:?}");
            return Err(Broken::new("agreement", what));
        }
        if self.is_correct(SENDER) && value != VALUES[0] {
            let what = format!("{one} delivered {value:?}, which {SENDER} never sent");
            return Err(Broken::new("validity", what));
        }
        Ok(())
    }

    fn settled(
        &self,
        members: &Members<'_, bracha_broadcast::Bracha>,
        (): &(),
    ) -> Result<(), Broken> {
        let has_delivered =
            members.live().any(|(id, node)| self.is_correct(id) && node.delivered().is_some());
        checked_if("totality", || has_delivered);
        applies("validity", self.is_correct(SENDER), "The sender is a liar.");
        checked_if("validity", || has_delivered);
        let correct = || members.live().filter(|(node, _)| self.is_correct(*node));
        let missing = correct().find(|(_, node)| node.delivered().is_none());
        let Some((missing, _)) = missing else { return Ok(()) };
        if let Some((node, _)) = correct().find(|(_, node)| node.delivered().is_some()) {
            let what = format!("{node} has delivered, and {missing} has not");
            return Err(Broken::new("totality", what));
        }
        let is_due = correct().any(|(_, node)| node.broadcast().is_some());
        if is_due {
            let what = format!("{missing} has not delivered what {SENDER} sent");
            return Err(Broken::new("validity", what));
        }
        Ok(())
    }

    fn vouch(&self, answer: &Answer<'_, Self::Protocol>, _: &Self::Facts) -> Result<(), Broken> {
        let is_delivered = answer.state.delivered() == Some(*answer.response);
        answer.demand("validity", is_delivered || !self.is_correct(answer.node))
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, breaks, awaited| Scope {
            breaks,
            goals: GOALS,
            awaited,
            ..Scope::new(what, setup, Bounds { requests: 1, ..Bounds::default() })
        };
        vec![
            scope(
                "a correct sender, one Byzantine node of three",
                "nodes=3&sender_lies=0",
                None,
                &[],
            ),
            scope("a Byzantine sender", "nodes=4&caprice=0", None, ALL_OR_NONE),
            scope(
                "a correct sender, and a Byzantine node that is silent",
                "nodes=4&sender_lies=0&faults=cut:n4@0+0",
                None,
                ALL_DELIVER,
            ),
            scope(
                "a correct sender, and one of three is silent",
                "nodes=3&sender_lies=0&faults=cut:n3@0+0",
                Some("validity"),
                BOTH_DELIVER,
            ),
            Scope {
                bounds: Bounds { crashes: 1, requests: 1, ..Bounds::default() },
                timers: vec![(Repeat, UNBOUNDED)],
                ..scope(
                    "no Byzantine node, and one crashes",
                    "nodes=2&f=0&liars=0",
                    None,
                    BOTH_DELIVER,
                )
            },
            scope(
                "two Byzantine nodes of four",
                "nodes=4&liars=2&caprice=0",
                Some("agreement"),
                &[],
            ),
        ]
    }
}
