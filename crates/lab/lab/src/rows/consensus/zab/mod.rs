//! ZAB on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::consensus::zab::{
    Change, Config, Epoch, Message, Timer, Transaction, Zab, Zxid,
};

use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::checked_if;
use crate::drawn::Allowed;
use crate::harness::{
    Answer, Asking, Broken, Eventually, Goal, Harness, Members, Scope, Tolerates,
};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::{Setup, ms};

pub(crate) struct Broadcast {
    nodes: Vec<NodeId>,
    /// Whether explorations begin when the first node leads.
    is_led: bool,
    epochs_max: u64,
    mutants: LabMutants,
}

/// One epoch follows another, while copies of old messages keep arriving.
const OLD_EPOCHS_RETURN: &str = "requests=30&lasts=4000&late=50&duplicates=50&loss=0&crashes=0&partitions=0&faults=cut:n3@945+401,cut:n2@1135+666,cut:n1@1433+458,cut:n1@2355+939,cut:n2@2869+845,cut:n3@3513+599";

/// What nodes may forget: all that any of them has delivered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    delivered: Vec<Transaction>,
}

const GOALS: &[Goal<Broadcast>] = &[("two nodes deliver", |cluster| {
    cluster.states().filter(|node| !node.delivered().is_empty()).count() >= 2
})];

const EPOCHS: &[Goal<Broadcast>] = &[
    ("a second epoch begins", |cluster| {
        cluster.states().any(|node| node.broadcasts() == Some(Epoch(2)))
    }),
    ("the second epoch begins with a transaction of the first", |cluster| {
        let mut states = cluster.states();
        states.any(|node| node.broadcasts() == Some(Epoch(2)) && !node.history().is_empty())
    }),
];

const OLD_LEADER: &[Goal<Broadcast>] = &[
    ("n3 leads the second epoch while n1 leads the first", |cluster| {
        cluster.state(0).broadcasts() == Some(Epoch(1))
            && cluster.state(2).broadcasts() == Some(Epoch(2))
    }),
    ("a transaction of the first epoch is delivered", |cluster| {
        !cluster.facts().delivered.is_empty()
    }),
];

const AWAITED: &[Eventually<Broadcast>] = &[Eventually {
    name: "progress: every node delivers each change that a client waits for",
    after: Some(|cluster| cluster.states().any(|node| node.awaited().next().is_some())),
    comes: |cluster| {
        let delivered = cluster.facts().delivered.len();
        cluster
            .states()
            .all(|node| node.awaited().next().is_none() && node.delivered().len() == delivered)
    },
}];

/// Whether a transaction may be delivered right after another.
fn follows(before: Zxid, next: Zxid) -> bool {
    match before.0 == next.0 {
        true => next.1 == before.1 + 1,
        false => next.0 > before.0 && next.1 == 1,
    }
}

impl Harness for Broadcast {
    type Protocol = Zab;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "total_order",
                "Of the sequences that any two nodes have delivered, one is a prefix of the other.",
            ),
            Claim::new(
                "prefix",
                "Nodes deliver one epoch after the other, and of each epoch a prefix without gaps.",
            ),
            Claim::new(
                "primary_integrity",
                "A primary that broadcasts in an epoch has all transactions of earlier ones that any node has delivered.",
            ),
            Claim::new(
                "progress",
                "Once there are no more faults, every node delivers every change that a client waits for.",
            ),
        ],
        mutants: mutants! {
            "skips_synchronisation" breaks "total_order": "A follower acknowledges a new leader without taking over its history.";
            "delivers_what_it_proposes" breaks "primary_integrity":
                "A leader delivers a proposal before a majority has it.";
            "accepts_with_a_gap" breaks "prefix": "A follower accepts a proposal though it lacks the one before.";
            "accepts_after_a_later_promise" breaks "primary_integrity" in OLD_EPOCHS_RETURN:
                "A follower that has promised a new epoch still accepts proposals of the one before.";
            "keeps_its_own_history" breaks "primary_integrity":
                "A new leader begins with its own history, not with the newest that a majority told.";
            "forgets_who_was_not_heard" breaks "progress" in "loss=0&duplicates=0&crashes=0&partitions=0&delay=10-10&asks=n1@0&lasts=200&faults=link:n1.n3@51+15":
                "A leader repeats no message to a follower whose first acknowledgement was lost.";
            "proposes_once" breaks "progress": "A leader doesn't repeat proposals that were not acknowledged.";
        },
        parameters: &[
            Parameter::new(
                "led",
                0..=1,
                1,
                "1 if explorations begin when n1 leads, 0 if they begin with its election, and clients ask only n1",
            ),
            Parameter::new("epochs", 1..=1_000, 1_000, "the epoch after which explorations stop"),
        ],
        scenarios: scenarios! {
            "the_leader_dies_between_propose_and_commit" in "asks=n1@0&delay=10-10&lasts=700&faults=crash:n1@75+500":
                "n1 dies when the others have accepted its proposal, before their acknowledgements arrive. The others cannot know whether it was committed, so the next leader adopts it and delivers it.";
            "a_lone_proposal_is_forgotten" in "asks=n1@0,n2@500&delay=10-10&lasts=800&faults=cut:n1@65+500":
                "n1 is cut off before another node has its proposal 1.1. The next epoch begins without that proposal. When n1 is back, the history of n2 or n3 replaces its own, and c1 is proposed again.";
        },
        ..about!(Consensus, "zab", "consensus/zab/mod.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.is_minority());

    fn setup() -> Setup {
        Setup {
            requests: 6,
            loss: 10,
            duplicates: 10,
            crashes: 3,
            partitions: 2,
            ..Setup::default()
        }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "nodes=5"], harsh: &[OLD_EPOCHS_RETURN], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = |name| setup.parameter(&Self::ABOUT, name);
        let (is_led, epochs_max) = (parameter("led") == 1, parameter("epochs") as u64);
        Ok(Broadcast { nodes: setup.ids().collect(), is_led, epochs_max, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.nodes.clone(),
            leader_timeout: ms(250)..ms(400),
            beat: ms(100)..ms(120),
            mutants: self.mutants,
        }
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Change> {
        let is_asked = self.is_led || Some(&node) == self.nodes.first();
        is_asked.then_some(Change(u64::from(asked) + 1)).into_iter().collect()
    }

    /// The first of the node that leads first, so that a run of one request shows what it costs.
    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Change)> {
        let any = asking.any_node();
        let node = if asking.asked == 0 { NodeId(1) } else { any };
        self.requests(asking.asked, node).pop().map(|change| (node, change))
    }

    fn observe(
        &self,
        members: &Members<'_, Zab>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(zab) = members.state(moved) else { return Ok(()) };
        let delivered = zab.delivered();
        checked_if("prefix", || !delivered.is_empty());
        checked_if("total_order", || {
            members.live().filter(|(_, it)| !it.delivered().is_empty()).count() > 1
        });
        let start = [Transaction(Zxid::default(), Change(0))];
        let before = start.iter().chain(delivered);
        if let Some((before, next)) = before.zip(delivered).find(|(a, b)| !follows(a.0, b.0)) {
            let what = format!("{moved} delivered {next:?} right after {before:?}");
            return Err(Broken::new("prefix", what));
        }
        if let Some(epoch) = zab.broadcasts() {
            checked_if("primary_integrity", || {
                facts.delivered.first().is_some_and(|it| it.0.0 < epoch)
            });
            let mut earlier = facts.delivered.iter().take_while(|it| it.0.0 < epoch);
            let mut own = zab.history().iter();
            if let Some(lacks) = earlier.find(|it| own.next() != Some(it)) {
                let what = format!("{moved} leads {epoch:?} without {lacks:?}, which is delivered");
                return Err(Broken::new("primary_integrity", what));
            }
        }
        let both = delivered.iter().zip(&facts.delivered);
        if let Some((own, other)) = both.into_iter().find(|(own, other)| own != other) {
            let what = format!("{moved} delivered {own:?} where another had {other:?}");
            return Err(Broken::new("total_order", what));
        }
        if delivered.len() > facts.delivered.len() {
            facts.delivered = delivered.to_vec();
        }
        Ok(())
    }

    fn vouch(&self, answer: &Answer<'_, Zab>, _: &Self::Facts) -> Result<(), Broken> {
        answer.demand(
            "total_order",
            answer.state.delivered().contains(&Transaction(*answer.response, *answer.request)),
        )
    }

    fn judges_durable_states(&self) -> bool {
        true
    }

    fn settled(&self, members: &Members<'_, Zab>, facts: &Facts) -> Result<(), Broken> {
        let delivered = members.live().map(|(_, zab)| zab.delivered().len());
        let most = delivered.max().max(Some(facts.delivered.len()));
        for (node, zab) in members.live() {
            if let Some(change) = zab.awaited().next() {
                let what = format!("a client waits for {change:?} at {node}");
                return Err(Broken::new("progress", what));
            }
            if Some(zab.delivered().len()) < most {
                return Err(Broken::new("progress", format!("{node} has not delivered all")));
            }
        }
        members.are_answered("progress")
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, requests, timers, goals, awaited| Scope {
            timers,
            goals,
            awaited,
            ..Scope::new(what, "nodes=3", Bounds { requests, ..Bounds::default() })
        };
        vec![
            scope("one epoch, two requests", 2, vec![], GOALS, &[]),
            scope("two epochs, one request", 1, vec![(Timer::LeaderTimeout, 2)], EPOCHS, &[]),
            Scope {
                setup: "nodes=3&faults=crash:n2@0+1",
                bounds: Bounds { requests: 1, crashes: 1, ..Bounds::default() },
                ..scope(
                    "one epoch, one request, a follower's crash, and all is said again without end",
                    1,
                    vec![(Timer::Beat, UNBOUNDED)],
                    GOALS,
                    AWAITED,
                )
            },
            // Every message of the first epoch and of each election may still be under way.
            Scope {
                setup: "nodes=3&led=0&epochs=2&faults=link:n1.n3@0+1",
                bounds: Bounds { requests: 1, repeats: 1, ..Bounds::default() },
                ..scope(
                    "two leaders that hear each other through a third node alone, a repeated message",
                    1,
                    vec![(Timer::LeaderTimeout, 2)],
                    OLD_LEADER,
                    &[],
                )
            },
        ]
    }

    fn begins_settled(&self) -> bool {
        self.is_led
    }

    /// Where explorations begin with the election, what only hastens things is lost.
    fn may_arrive(&self, message: &Message) -> bool {
        self.is_led || !matches!(message, Message::Commit(..) | Message::Forward(_))
    }

    fn is_within(&self, members: &Members<'_, Zab>) -> bool {
        members.live().all(|(_, zab)| zab.promised().0 <= self.epochs_max)
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((9.0, 10 * (nodes - 1)))
    }
}
