//! Multi-Paxos on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId, SortedMap};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::consensus::multi_paxos::{
    Command, Config, Message, MultiPaxos, Replica, Slot, Timer,
};

use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::checked_if;
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{
    Answer, Asking, Broken, Eventually, Goal, Harness, Members, Scope, Tolerates,
};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::{Setup, ms};

pub(crate) struct Commands {
    nodes: Vec<NodeId>,
    leaders: usize,
    retries: u64,
    ballots_max: u64,
    mutants: LabMutants,
}

/// A network on which a message takes as long as a leader waits, and many ballots follow each other.
const SLOW: &str = "delay=1-300&lasts=10000&requests=60";
/// Of the round of ballots, that it has no bound.
const BALLOTS_MAX: u64 = 1_000;

/// What nodes may forget: what any of them has learnt to be chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    chosen: SortedMap<Slot, Command>,
}

const GOALS: &[Goal<Commands>] = &[
    ("two slots are chosen", |cluster| cluster.facts().chosen.len() == 2),
    ("two replicas have performed", |cluster| {
        let has_performed = |node: &&MultiPaxos| !node.replica().performed().is_empty();
        cluster.states().filter(has_performed).count() >= 2
    }),
];

const DUEL: &[Goal<Commands>] = &[
    ("the first leader is preempted by the second", |cluster| {
        cluster.state(1).leads().is_some() && cluster.state(0).leads().is_none()
    }),
    ("both lead, each in its ballot", |cluster| {
        cluster.states().filter(|node| node.leads().is_some()).count() == 2
    }),
    ("a command is performed", |cluster| {
        cluster.states().any(|node| !node.replica().performed().is_empty())
    }),
];

const OLD_BALLOTS: &[Goal<Commands>] = &[
    ("n1 leads in its second ballot", |cluster| {
        cluster.state(0).leads().is_some_and(|ballot| ballot.round == 2)
    }),
    ("n2 leads in a ballot after that", |cluster| {
        cluster.state(1).leads().is_some_and(|ballot| ballot.round >= 2)
            && cluster.state(0).ballot().round >= 2
    }),
    ("a command is chosen", |cluster| !cluster.facts().chosen.is_empty()),
];

const AWAITED: &[Eventually<Commands>] = &[Eventually {
    name: "progress: every replica performs each command that a client waits for",
    after: Some(|cluster| cluster.states().any(|node| node.replica().awaited().next().is_some())),
    comes: |cluster| {
        let performed = cluster.state(0).replica().performed().len();
        cluster.states().map(MultiPaxos::replica).all(|replica| {
            replica.awaited().next().is_none() && replica.performed().len() == performed
        })
    },
}];

/// What a replica ought to have performed, by what it knows to be chosen: slot after slot up to the first gap, and of each
/// command the first time alone.
fn due(replica: &Replica) -> Vec<Command> {
    let slots = (1..).map(Slot);
    let chosen = slots.map_while(|slot| replica.decisions().get(&slot));
    let mut due = Vec::new();
    for command in chosen {
        if !due.contains(command) {
            due.push(*command);
        }
    }
    due
}

fn has_twice(commands: &[Command]) -> Option<Command> {
    let mut seen = commands.iter().enumerate();
    seen.find(|(at, command)| commands[..*at].contains(command)).map(|(_, command)| *command)
}

/// The messages of a command, on average, if it is alone and if many share one phase 1.
fn phase_1_is_shared(lines: &[Points]) -> Result<(), String> {
    let each: Vec<f64> = lines[0].iter().map(|(commands, messages)| messages / commands).collect();
    match each.split_first() {
        Some((alone, shared)) if *alone >= 10.0 && shared.iter().all(|each| *each < 9.0) => Ok(()),
        _ => Err(format!("a command costs {each:?}")),
    }
}

impl Harness for Commands {
    type Protocol = MultiPaxos;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "one_command_per_slot",
                "No two replicas learn of different commands for a slot, however often they crash.",
            ),
            Claim::new(
                "in_order",
                "A replica performs chosen commands slot by slot, and none beyond a gap.",
            ),
            Claim::new(
                "exactly_once",
                "No replica performs a command twice, however often the client asks.",
            ),
            Claim::new(
                "progress",
                "Once there are no more faults, every replica performs every command that a client waits for.",
            ),
        ],
        mutants: mutants! {
            "skips_adopted_values" breaks "one_command_per_slot":
                "A leader proposes its own command although acceptors had accepted another for the slot.";
            "adopts_the_oldest" breaks "one_command_per_slot" in "loss=0&duplicates=0&crashes=0&partitions=0&delay=10-10&lasts=1200&asks=n1@0,n1@200,n2@250&faults=loss:100@200+3,cut:n1@204+500":
                "A scout takes for each slot what was accepted in the oldest ballot, not in the newest.";
            "takes_a_late_refusal_for_a_vote" breaks "one_command_per_slot" in "loss=0&duplicates=0&crashes=0&partitions=0&delay=1-300&lasts=10000&requests=60":
                "A leader counts the refusal of an old proposal as a vote, if the refusal names its present ballot.";
            "performs_as_they_come" breaks "in_order": "A replica performs a decision though an earlier slot is open.";
            "performs_a_retry_again" breaks "exactly_once": "A replica performs a command once for each slot that has it.";
            "forgets_what_lost_its_slot" breaks "progress":
                "A replica whose proposal lost its slot to another doesn't propose it again.";
        },
        parameters: &[
            Parameter::new("leaders", 1..=9, 9, "how many of the nodes may lead, n1 first"),
            Parameter::new(
                "retries",
                0..=100,
                30,
                "how many of a hundred requests repeat the previous command",
            ),
            Parameter::new(
                "ballots",
                1..=BALLOTS_MAX as i64,
                BALLOTS_MAX as i64,
                "the round of ballots after which explorations stop; with 1000 there is no limit, otherwise replicas don't tell each other decisions",
            ),
        ],
        scenarios: scenarios! {
            "a_new_leader_finishes_what_the_old_began" in "asks=n1@0,n3@25&delay=10-10&lasts=400&faults=crash:n1@25+250":
                "n1 dies between phase 2 and the decision. n3 proposed c2 for the same slot, but must adopt c1 from the acceptors: c1 has slot 1, and c2 gets slot 2.";
            "two_leaders" in "asks=n1@0,n3@5&delay=10-10&lasts=200":
                "n1 and n3 begin at nearly the same time: n3's ballot is higher and preempts n1's. n1 waits, and is told the decision.";
            "a_client_asks_two_replicas" in "asks=n2@0,n1@2,n2.1@4&delay=10-10&leaders=1&lasts=100":
                "A client without an answer sends c2 again, to another node. The command is chosen for two slots, s1 and s2, and performed once; both requests get the same ticket.";
        },
        curves: &[Curve {
            name: "phase_1_is_paid_once",
            what: "The messages of all commands together. The first command includes phase 1. Each of the others costs a proposal, another one if its slot was taken, and phase 2.",
            vary: "requests",
            x: "commands",
            values: &[1, 2, 4, 8, 16, 32],
            measure: "messages",
            y: "messages",
            lines: &[Series {
                label: "one leader, three nodes",
                setup: "leaders=1&retries=0&lasts=200",
            }],
            seeds: 10,
            holds: phase_1_is_shared,
        }],
        ..about!(Consensus, "multi_paxos", "consensus/multi_paxos/mod.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// A majority is up, and every node that may lead or else n1.
    const TOLERATES: Option<Tolerates<Self>> = Some(|commands, down| {
        down.is_minority() && (commands.leaders >= commands.nodes.len() || down.spares(NodeId(1)))
    });

    fn setup() -> Setup {
        Setup { requests: 6, lasts_ms: 1_000, ..Setup::faulty() }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "nodes=5", SLOW], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let leaders = setup.parameter(&Self::ABOUT, "leaders") as usize;
        let retries = setup.parameter(&Self::ABOUT, "retries") as u64;
        let ballots_max = setup.parameter(&Self::ABOUT, "ballots") as u64;
        Ok(Commands { nodes: setup.ids().collect(), leaders, retries, ballots_max, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.nodes.clone(),
            leaders: self.nodes.iter().copied().take(self.leaders).collect(),
            window: 5,
            reply_timeout: ms(100)..ms(200),
            learn_interval: ms(300)..ms(400),
            mutants: self.mutants,
        }
    }

    /// A new command, or the last one again.
    fn requests(&self, asked: u32, _: NodeId) -> Vec<Command> {
        let next = u64::from(asked) + 1;
        let last = (asked > 0).then(|| Command(next - 1));
        [Command(next)].into_iter().chain(last).collect()
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Command)> {
        let node = asking.any_node();
        let is_retry = asking.rng.below(100) < self.retries;
        let mut requests = self.requests(asking.asked, node);
        requests.truncate(if is_retry { 2 } else { 1 });
        requests.pop().map(|command| (node, command))
    }

    fn observe(
        &self,
        members: &Members<'_, MultiPaxos>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(node) = members.state(moved) else { return Ok(()) };
        let replica = node.replica();
        for (slot, command) in replica.decisions() {
            let before = *facts.chosen.entry(*slot).or_insert(*command);
            if before != *command {
                let what = format!("{moved} learnt {command:?} for {slot:?}, which was {before:?}");
                return Err(Broken::new("one_command_per_slot", what));
            }
        }
        let performed = replica.performed();
        checked_if("one_command_per_slot", || !replica.decisions().is_empty());
        checked_if("in_order", || !performed.is_empty());
        checked_if("exactly_once", || !performed.is_empty());
        if let Some(command) = has_twice(performed) {
            let what = format!("{moved} performed {command:?} twice");
            return Err(Broken::new("exactly_once", what));
        }
        let due = due(replica);
        if performed != due {
            let what = format!("{moved} performed {performed:?} instead of {due:?}");
            return Err(Broken::new("in_order", what));
        }
        Ok(())
    }

    fn vouch(&self, answer: &Answer<'_, MultiPaxos>, _: &Self::Facts) -> Result<(), Broken> {
        let performed =
            answer.state.replica().performed().get((*answer.response as usize).wrapping_sub(1));
        answer.demand("in_order", performed == Some(answer.request))
    }

    fn judges_durable_states(&self) -> bool {
        true
    }

    fn settled(&self, members: &Members<'_, MultiPaxos>, _: &Facts) -> Result<(), Broken> {
        let most = members.live().map(|(_, node)| node.replica().performed().len()).max();
        for (node, state) in members.live() {
            let replica = state.replica();
            if let Some(command) = replica.awaited().next() {
                let what = format!("a client waits for {command:?} at {node}");
                return Err(Broken::new("progress", what));
            }
            if Some(replica.performed().len()) < most {
                return Err(Broken::new("progress", format!("{node} has not performed all")));
            }
        }
        members.are_answered("progress")
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, requests, timers, goals, awaited| Scope {
            timers,
            goals,
            awaited,
            ..Scope::new(what, setup, Bounds { crashes: 0, repeats: 0, requests, hints: 0 })
        };
        vec![
            scope("two requests, one leader", "leaders=1", 2, vec![], GOALS, &[]),
            scope("one request, two leaders", "leaders=2", 1, vec![(Timer::Lead, 1)], DUEL, &[]),
            scope(
                "two requests of two nodes, one leader that says all again without end",
                "nodes=2&leaders=1",
                2,
                vec![(Timer::Lead, UNBOUNDED)],
                GOALS,
                AWAITED,
            ),
            Scope {
                bounds: Bounds { crashes: 1, requests: 1, ..Bounds::default() },
                ..scope(
                    "one request, one leader, the crash of the other, and all is said again without end",
                    "nodes=2&leaders=1&faults=crash:n2@0+1",
                    1,
                    vec![(Timer::Lead, UNBOUNDED), (Timer::Ask, UNBOUNDED)],
                    &[],
                    AWAITED,
                )
            },
            // Of the first ballots everything may still be under way when the next begin.
            Scope {
                bounds: Bounds { requests: 2, repeats: 1, ..Bounds::default() },
                ..scope(
                    "two requests, two leaders that hear each other through a third node alone, and two ballots of each",
                    "leaders=2&ballots=3&faults=link:n1.n2@0+1",
                    2,
                    vec![(Timer::Lead, 2)],
                    OLD_BALLOTS,
                    &[],
                )
            },
        ]
    }

    /// Where ballots are what is explored, replicas keep to themselves: who leads tells its own of each decision, and that is
    /// judged.
    fn may_arrive(&self, message: &Message) -> bool {
        let is_of_replicas =
            matches!(message, Message::Propose(..) | Message::Decision(..) | Message::Learn(_));
        !is_of_replicas || self.ballots_max == BALLOTS_MAX
    }

    fn is_within(&self, members: &Members<'_, MultiPaxos>) -> bool {
        members.live().all(|(_, node)| node.ballot().round <= self.ballots_max)
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((5.0, 6 * (nodes - 1)))
    }
}
