//! Chained HotStuff on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::bft::hotstuff::{
    Branch, Certificate, Command, Config, HotStuff, Message, Replica, Timer, View,
};

use super::coalition::{Coalition, FIRST_LIAR};
use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::checked_if;
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{
    Answer, Asking, Broken, Eventually, Goal, Harness, Members, Moment, Scope, Tolerates,
};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct Chained {
    coalition: Coalition,
    tenure: u64,
    timeout: Duration,
    is_capricious: bool,
    backtracks: bool,
    views_max: View,
    mutants: LabMutants,
}

/// What nodes may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// The longest branch that a correct node has committed, and the longest log.
    committed: Branch,
    executed: Vec<Command>,
    certified: SortedMap<View, Certificate>,
    /// The requests to correct nodes that have no answer yet.
    waiting: SortedSet<(NodeId, RequestId)>,
}

const CERTIFIED: &[Goal<Chained>] =
    &[("a block is certified", |cluster| cluster.facts().certified.len() > 1)];

const COMMITTED: &[Goal<Chained>] =
    &[("a node executes the command", |cluster| !cluster.facts().executed.is_empty())];

const NEW_LEADER: &[Goal<Chained>] =
    &[("a node votes for a block of the second leader", |cluster| {
        replicas(cluster).any(|node| node.voted() == 5)
    })];

const EXECUTED: &[Eventually<Chained>] = &[Eventually {
    name: "progress: every node executes the command",
    after: Some(|cluster| replicas(cluster).any(|node| node.voted() > 0)),
    comes: |cluster| replicas(cluster).all(|node| !node.executed().is_empty()),
}];

const CURVES: &[Curve] = &[
    Curve {
        name: "linearity",
        what: "The messages for one command grow linearly with the nodes, also if the leader is dead and must be replaced.",
        vary: "nodes",
        x: "nodes",
        values: &[4, 7, 10, 16, 31],
        measure: "messages",
        y: "messages",
        lines: &[
            Series { label: "correct leader", setup: "asks=n2@0&lasts=100" },
            Series { label: "dead leader", setup: "asks=n2@0&lasts=700&faults=crash:n1@0+700" },
        ],
        seeds: 3,
        holds: is_linear,
    },
    Curve {
        name: "responsiveness",
        what: "With a correct leader a command takes seven message delays, however long the timeout is.",
        vary: "delay",
        x: "message delay, ms",
        values: &[5, 10, 20, 40],
        measure: "settled_ms",
        y: "until all have executed, ms",
        lines: &[
            Series { label: "timeout 250 ms", setup: "requests=1&lasts=400" },
            Series { label: "timeout 10 s", setup: "requests=1&lasts=400&timeout=10000" },
        ],
        seeds: 3,
        holds: |lines| match lines.iter().flatten().find(|(x, y)| (y / x).round() != 7.0) {
            Some((delay, took)) => Err(format!("{took} ms with a delay of {delay} ms")),
            None => Ok(()),
        },
    },
];

fn is_linear(lines: &[Points]) -> Result<(), String> {
    match lines
        .iter()
        .flatten()
        .find(|(nodes, messages)| !(0.0..15.0).contains(&(messages / nodes)))
    {
        Some((nodes, messages)) => Err(format!("{nodes} nodes send {messages} messages")),
        None => Ok(()),
    }
}

fn replicas<'a>(cluster: &Moment<'a, Chained>) -> impl Iterator<Item = &'a Replica> {
    cluster.states().filter_map(HotStuff::replica)
}

impl Facts {
    fn certify(&mut self, certificate: &Certificate) -> Result<(), Broken> {
        checked_if("one_block_per_view", || certificate.view() > 0);
        let view = certificate.view();
        let known = self.certified.entry(view).or_insert_with(|| certificate.clone());
        if known == certificate {
            return Ok(());
        }
        let (one, other) = (known.branch(), certificate.branch());
        let what = format!("{one:?} and {other:?} both have a certificate of view {view}");
        Err(Broken::new("one_block_per_view", what))
    }

    fn commit(&mut self, node: NodeId, replica: &Replica) -> Result<(), Broken> {
        let (committed, executed) = (replica.committed(), replica.executed());
        checked_if("at_most_once", || !executed.is_empty());
        if committed.conflicts_with(&self.committed) {
            let what = format!(
                "{node} committed {committed:?}, which conflicts with {:?}",
                self.committed
            );
            return Err(Broken::new("agreement", what));
        }
        if let Some((own, other)) = executed.iter().zip(&self.executed).find(|(a, b)| a != b) {
            let what = format!("{node} executed {own:?} where another node executed {other:?}");
            return Err(Broken::new("agreement", what));
        }
        self.committed = committed.max(&self.committed).clone();
        for command in executed.iter().skip(self.executed.len()) {
            if self.executed.contains(command) {
                return Err(Broken::new(
                    "at_most_once",
                    format!("{node} executed {command:?} twice"),
                ));
            }
            self.executed.push(*command);
        }
        Ok(())
    }
}

impl Harness for Chained {
    type Protocol = HotStuff;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "agreement",
                "Correct nodes never commit conflicting blocks, and execute commands in the same order.",
            ),
            Claim::new(
                "one_block_per_view",
                "At most one block of a view has a certificate, even among those that Byzantine nodes keep secret.",
            ),
            Claim::new("at_most_once", "No correct node executes a command twice."),
            Claim::new(
                "progress",
                "Once there are no more faults, every correct node executes every command that a client of a correct node waits for.",
            ),
        ],
        mutants: mutants! {
            "two_chain_commit" breaks "agreement" in "liars=1":
                "A node commits a block as soon as its child has a certificate, before a quorum is locked on it.";
            "ignores_its_lock" breaks "agreement" in "liars=1":
                "A node votes for a block that neither extends its lock nor has a higher certificate.";
            "votes_twice" breaks "one_block_per_view" in "liars=1": "A node votes for every block of its view.";
            "executes_replays" breaks "at_most_once" in "liars=1":
                "A node executes a command again if a leader proposes it again.";
            "tells_only_the_leader" breaks "progress":
                "A node tells only the next leader of its timeout, and only once.";
        },
        parameters: &[
            Parameter::new("liars", 0..=33, 0, "how many nodes are Byzantine"),
            FIRST_LIAR,
            Parameter::new("tenure", 1..=100, 4, "for how many views in a row a node leads"),
            Parameter::new("timeout", 10..=10_000, 250, "the shortest timeout of a view, in ms"),
            Parameter::new(
                "withholds",
                0..=1,
                1,
                "1 if Byzantine nodes withhold messages, 0 if that is left to the network and clients ask only n1",
            ),
            Parameter::new(
                "backtracks",
                0..=1,
                1,
                "1 if a Byzantine leader builds on any certificate, 0 if only on its highest, which saves states in explorations",
            ),
            Parameter::new("views", 1..=1_000, 1_000, "the view after which explorations stop"),
        ],
        scenarios: scenarios! {
            "the_leader_goes_silent" in "asks=n3@0&delay=10-10&lasts=600&faults=crash:n1@35+550":
                "n1 dies after its second proposal. The others time out and send their highest certificates to n2, which extends the highest and commits the command.";
            "three_certificates_commit" in "asks=n1@0&delay=10-10&lasts=80":
                "Each block carries the certificate of its parent. The certificate of B3 commits B1.";
            "an_equivocating_leader" in "liars=1&asks=n2@0&lasts=200&seed=1":
                "n1 is Byzantine, and proposes two blocks in each view. At most one of them gets a certificate.";
            "a_new_leader_in_every_view" breaks "progress" in "tenure=1&asks=n1@0&delay=10-10&lasts=3000&patience=0&faults=crash:n4@0+9000":
                "The leader changes in every view, and n4 is dead. A commit needs four correct leaders in a row, and there are only three.";
            "two_liars_among_four" breaks "one_block_per_view" in "liars=2&asks=n1@0&lasts=200":
                "With two Byzantine nodes of four, the vote of one correct node completes a certificate.";
        },
        curves: CURVES,
        ..about!(Bft, "hotstuff", "bft/hotstuff/mod.rs")
    };

    const PORTRAYAL: Option<Portrayal<HotStuff>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// A commit needs a correct leader for four views in a row.
    const TOLERATES: Option<Tolerates<Self>> =
        Some(|chained, down| chained.tenure >= 4 && chained.coalition.tolerates(down.nodes));

    fn setup() -> Setup {
        Setup { nodes: 4, requests: 6, lasts_ms: 1_000, ..Setup::faulty() }
    }

    fn allowed() -> Allowed {
        let settings = &[
            "",
            "liars=1",
            "liars=1&first_liar=2",
            "nodes=5&liars=1",
            "nodes=7&liars=2",
            "nodes=1",
            "nodes=2",
            "liars=1&tenure=2",
            "liars=1&tenure=100",
            "liars=1&timeout=10",
        ];
        Allowed { settings, ..Allowed::default() }
    }

    fn excess(setup: &Setup) -> Option<String> {
        super::coalition::too_many_liars(setup, &Self::ABOUT)
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = |name| setup.parameter(&Self::ABOUT, name) as u64;
        Ok(Chained {
            coalition: Coalition::new(setup, &Self::ABOUT)?,
            tenure: parameter("tenure"),
            timeout: Duration::from_millis(parameter("timeout")),
            is_capricious: parameter("withholds") == 1,
            backtracks: parameter("backtracks") == 1,
            views_max: parameter("views"),
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.coalition.nodes.clone(),
            tenure: self.tenure,
            view_timeout: self.timeout..self.timeout * 8 / 5,
            gossip_interval: Duration::from_millis(100)..Duration::from_millis(120),
            coalition: self.coalition.known_to(me),
            is_capricious: self.is_capricious,
            backtracks: self.backtracks,
            mutants: self.mutants,
        }
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Command> {
        let is_asked = self.is_capricious || node == NodeId(1);
        Vec::from_iter(is_asked.then_some(Command(u64::from(asked) + 1)))
    }

    /// The first request goes to the first leader, so that a run of one request shows what it costs.
    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Command)> {
        let node = if asking.asked == 0 { NodeId(1) } else { asking.any_node() };
        Some((node, self.requests(asking.asked, node).pop()?))
    }

    fn observe(
        &self,
        members: &Members<'_, HotStuff>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        match members.state(moved) {
            Some(HotStuff::Correct(replica)) => {
                let has_executed = |it: &Replica| !it.executed().is_empty();
                checked_if("agreement", || {
                    members.live().filter(|(_, it)| it.replica().is_some_and(has_executed)).count()
                        > 1
                });
                facts.certify(replica.high())?;
                facts.commit(moved, replica)
            }
            Some(HotStuff::Byzantine(liar)) => {
                liar.certificates().try_for_each(|it| facts.certify(it))
            }
            None => Ok(()),
        }
    }

    fn vouch(&self, answer: &Answer<'_, HotStuff>, _: &Self::Facts) -> Result<(), Broken> {
        let Some(replica) = answer.state.replica() else { return Ok(()) };
        let executed = replica.executed().get((*answer.response as usize).wrapping_sub(1));
        answer.demand("agreement", executed == Some(answer.request))
    }

    fn judges_durable_states(&self) -> bool {
        true
    }

    fn asked(&self, node: NodeId, id: RequestId, _: &Command, facts: &mut Facts) {
        if !self.coalition.lies(node) {
            facts.waiting.insert((node, id));
        }
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        _: &u64,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        facts.waiting.remove(&(node, id));
        Ok(())
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, facts: &mut Facts) {
        facts.waiting.retain(|(asked, _)| *asked != node);
    }

    fn settled(&self, members: &Members<'_, HotStuff>, facts: &Facts) -> Result<(), Broken> {
        checked_if("progress", || members.has_answered());
        if let Some((node, _)) = facts.waiting.first() {
            return Err(Broken::new("progress", format!("a client of {node} has no answer")));
        }
        let lags = |node: &Replica| node.executed().len() < facts.executed.len();
        match members.live().find(|(_, node)| node.replica().is_some_and(lags)) {
            Some((node, _)) => Err(Broken::new("progress", format!("{node} has not executed all"))),
            None => Ok(()),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, goals| Scope {
            goals,
            ..Scope::new(what, setup, Bounds { requests: 1, ..Bounds::default() })
        };
        vec![
            Scope {
                awaited: EXECUTED,
                ..scope("no faults, one command", "nodes=3&withholds=0", CERTIFIED)
            },
            Scope {
                bounds: Bounds { requests: 1, crashes: 1, ..Bounds::default() },
                ..scope(
                    "a Byzantine leader, up to the first certificate, a crash of n2",
                    "liars=1&withholds=0&views=1&faults=crash:n2@0+1",
                    CERTIFIED,
                )
            },
            scope(
                "a Byzantine leader, n4 is cut off, up to the second certificate",
                "liars=1&withholds=0&views=2&faults=cut:n4@0+1",
                CERTIFIED,
            ),
            scope(
                "a Byzantine leader that equivocates on its highest certificate, n4 is cut off, up to the first commit",
                "liars=1&withholds=0&backtracks=0&views=4&faults=cut:n4@0+1",
                COMMITTED,
            ),
            Scope {
                timers: vec![(Timer::View, 3)],
                ..scope(
                    "n4 is silent, three timeouts, up to the first block of the second leader",
                    "withholds=0&views=5&faults=cut:n4@0+1",
                    NEW_LEADER,
                )
            },
            Scope {
                breaks: Some("one_block_per_view"),
                ..scope("two Byzantine nodes of four", "liars=2&withholds=0", &[])
            },
        ]
    }

    /// The proposal brings the command too.
    fn may_arrive(&self, message: &Message) -> bool {
        !matches!(message, Message::Request(_))
    }

    fn is_within(&self, members: &Members<'_, HotStuff>) -> bool {
        members.live().all(|(_, node)| match node {
            HotStuff::Correct(replica) => replica.current_view() <= self.views_max,
            HotStuff::Byzantine(liar) => liar.certificates().all(|it| it.view() <= self.views_max),
        })
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((7.0, 8 * (nodes - 1)))
    }
}
