//! Egalitarian Paxos on show.

mod portrayal;

use std::ops::Bound::{Excluded, Included};

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::consensus::epaxos::{Attributes, Command, Config, EPaxos, Instance, Timer};

use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::{checked, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Answer, Broken, Eventually, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::{Setup, ms};

pub(crate) struct Egalitarian {
    nodes: Vec<NodeId>,
    keys: u64,
    is_in_turn: bool,
    recoverer: Option<NodeId>,
    mutants: LabMutants,
}

/// What replicas may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// What was committed where, as far as two have known it at one time, so that one had told the other. What one alone
    /// knows it may have learnt a moment ago, and forget in a crash before it could tell.
    committed: SortedMap<Instance, Attributes>,
    /// The commands of each key in the order in which they were executed, as far as two have come.
    order: SortedMap<u64, Vec<Command>>,
    /// When clients asked for each command, as a number: the first is 1. Only simulations tell.
    asked: SortedMap<Command, usize>,
    /// How much had been asked when two first knew a command to be committed.
    committed_after: SortedMap<Command, usize>,
}

impl Facts {
    /// That a command which was asked for when another was committed is executed after it.
    fn is_linear(&self, moved: NodeId, order: &[Command]) -> Result<(), Broken> {
        let mut latest: Option<(usize, Command)> = None;
        for command in order {
            checked_if("linearizability", || {
                self.committed_after.get(command).is_some_and(|then| {
                    order.iter().any(|other| self.asked.get(other) > Some(then))
                })
            });
            if let (Some((asked, first)), Some(then)) = (latest, self.committed_after.get(command))
                && asked > *then
            {
                let what = format!(
                    "{moved} executes {first:?} before {command:?}, which was committed when {first:?} was asked for"
                );
                return Err(Broken::new("linearizability", what));
            }
            let asked = self.asked.get(command).copied().unwrap_or_default();
            latest = latest.max(Some((asked, *command)));
        }
        Ok(())
    }
}

/// Whether of two orders of commands one is the beginning of the other.
fn agree(moved: NodeId, order: &[Command], other: &[Command]) -> Result<(), Broken> {
    checked_if("consistency", || order.len().min(other.len()) > 1);
    let differs = order.iter().zip(other).find(|(one, other)| one != other);
    differs.map_or(Ok(()), |(one, other)| {
        let what = format!("{moved} has executed {one:?} where another executed {other:?}");
        Err(Broken::new("consistency", what))
    })
}

/// The commands of a key in the order in which a replica has executed them.
fn order(replica: &EPaxos, key: u64) -> Vec<Command> {
    replica.executed().iter().copied().filter(|command| command.key == key).collect()
}

const GOALS: &[Goal<Egalitarian>] = &[
    ("every replica has executed two commands", |cluster| {
        cluster.states().all(|replica| replica.executed().len() == 2)
    }),
    ("two commands depend on each other", |cluster| {
        let committed = &cluster.facts().committed;
        committed.iter().any(|(instance, attributes)| {
            let mut deps = attributes.deps.iter().filter_map(|dep| committed.get(dep));
            deps.any(|other| other.deps.contains(instance))
        })
    }),
];

const RECOVERED: &[Goal<Egalitarian>] =
    &[("a command is recovered, and executed by every replica", |cluster| {
        cluster.states().all(|replica| !replica.executed().is_empty())
    })];

const AWAITED: &[Eventually<Egalitarian>] = &[Eventually {
    name: "termination: all have executed what a client waits for",
    after: Some(|cluster| cluster.states().any(|replica| replica.waiting() > 0)),
    comes: |cluster| {
        let executed = cluster.state(0).executed().len();
        cluster.states().all(|replica| {
            replica.waiting() == 0
                && replica.open().is_empty()
                && replica.executed().len() == executed
        })
    },
}];

impl Harness for Egalitarian {
    type Protocol = EPaxos;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "agreement",
                "An instance holds the same command with the same dependencies at every replica that knows it committed.",
            ),
            Claim::new("consistency", "Commands that interfere are executed in one order by all."),
            Claim::new(
                "linearizability",
                "If a client sends a command after another that interferes was committed, every replica executes it after that one.",
            ),
            Claim::new(
                "no_livelock",
                "No command depends on a later one of the same replica that interferes; so each is executed, though more keep coming.",
            ),
            Claim::new(
                "termination",
                "Once there are no more faults, every replica executes every command that a client sent to a live replica.",
            ),
        ],
        mutants: mutants! {
            "fast_quorum_too_small" breaks "agreement" in "keys=1&loss=0&duplicates=0&crashes=0&partitions=0&delay=10-10&lasts=1000&asks=n1@0,n4@5&faults=loss:100@20+8,crash:n1@30+900,crash:n3@30+900":
                "A leader commits on the fast path when one peer of the fast quorum has not answered.";
            // n1 forgets its commit, of which n3 hears late, and n2 knows by then of another command.
            "commits_before_durable" breaks "agreement" in "nodes=3&keys=1&recoverer=1&loss=0&duplicates=0&crashes=0&partitions=0&delay=10-10&lasts=2000&asks=n1@0,n2@100&faults=midwrite:n1@15+5,slow:n1.n3-235@18+5,slow:n1.n2-100@24+1900,unheard:n3@250+1500":
                "A replica tells others of a commit before it is durable.";
            "recovery_drops_dependencies" breaks "consistency" in "keys=1&loss=20&lasts=1000":
                "A replica recovers an instance without the dependencies that were found.";
            "ignores_sequence_numbers" breaks "linearizability" in "keys=1&requests=12&delay=1-300&loss=0&duplicates=0&crashes=0&partitions=0":
                "A replica executes commands that depend on each other in the order of their instances' names.";
            "proposes_at_once" breaks "no_livelock" in "keys=1&requests=12&delay=1-300&loss=0&duplicates=0&crashes=0&partitions=0":
                "A replica proposes a command before its own earlier one that interferes is executed.";
            "never_recovers" breaks "termination": "A replica never recovers an instance whose leader is gone.";
        },
        parameters: &[
            Parameter::new(
                "keys",
                1..=100,
                2,
                "how many keys commands are about; those of one key interfere",
            ),
            Parameter::new(
                "in_turn",
                0..=1,
                0,
                "1 if clients ask one replica after the other, 0 if any",
            ),
            Parameter::new(
                "recoverer",
                0..=9,
                0,
                "the only replica that recovers what is left open, by its number; 0 if all do",
            ),
        ],
        scenarios: scenarios! {
            "nothing_interferes" in "keys=2&asks=n1@0,n3@0&delay=10-10&lasts=100":
                "Two clients send two replicas commands that don't interfere: one round trip each.";
            "two_clients_interfere" in "keys=1&asks=n1@0,n3@0&delay=10-10&lasts=100":
                "Two clients send two replicas commands that interfere, at the same time. The fast quorums disagree, both commands need a second round trip, and each depends on the other. All replicas execute them in one order.";
            "recovery" in "nodes=3&keys=1&asks=n1@0,n2@12&delay=10-10&lasts=800&faults=loss:100@15+7,crash:n1@23+700":
                "A leader commits a command and dies before it can tell another replica. A command that depends on the lost one waits until another replica has recovered it.";
        },
        ..about!(Consensus, "epaxos", "consensus/epaxos/mod.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// Some node that is up recovers instances.
    const TOLERATES: Option<Tolerates<Self>> = Some(|epaxos, down| {
        down.is_minority() && epaxos.recoverer.is_none_or(|node| down.spares(node))
    });

    fn setup() -> Setup {
        Setup {
            nodes: 5,
            requests: 6,
            loss: 5,
            duplicates: 5,
            crashes: 2,
            partitions: 1,
            ..Setup::default()
        }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "keys=1", "nodes=3&keys=1"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < 3 || setup.nodes.is_multiple_of(2) {
            return Err(format!("nodes={}: it takes 2f + 1, such as 3 or 5", setup.nodes));
        }
        let keys = setup.parameter(&Self::ABOUT, "keys") as u64;
        let is_in_turn = setup.parameter(&Self::ABOUT, "in_turn") == 1;
        let recoverer = setup.parameter(&Self::ABOUT, "recoverer") as u64;
        let recoverer = (recoverer > 0).then_some(NodeId(recoverer));
        Ok(Egalitarian { nodes: setup.ids().collect(), keys, is_in_turn, recoverer, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.nodes.clone(),
            commit_timeout: ms(100)..ms(400),
            recovers: self.recoverer.is_none_or(|recoverer| recoverer == me),
            announce_interval: ms(300)..ms(400),
            mutants: self.mutants,
        }
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Command> {
        let asked = u64::from(asked);
        if self.is_in_turn && node.0 != asked % self.nodes.len() as u64 + 1 {
            return Vec::new();
        }
        vec![Command { key: asked % self.keys + 1, number: asked + 1 }]
    }

    fn observe(
        &self,
        members: &Members<'_, EPaxos>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(replica) = members.state(moved) else { return Ok(()) };
        let others = || members.live().filter(|(node, _)| *node != moved).map(|(_, other)| other);
        for (instance, attributes) in replica.committed() {
            let elsewhere: Vec<_> = others().filter_map(|other| other.decided(instance)).collect();
            checked_if("agreement", || !elsewhere.is_empty());
            checked("no_livelock");
            let known = facts.committed.get(&instance).into_iter();
            let mut known = known.chain(elsewhere.iter().copied());
            if let Some(first) = known.find(|first| *first != attributes) {
                let what = format!(
                    "{moved} has committed {attributes:?} at {instance:?}, where {first:?} was committed"
                );
                return Err(Broken::new("agreement", what));
            }
            let last = Instance { number: u64::MAX, ..instance };
            let mut later = attributes.deps.range((Excluded(instance), Included(last)));
            if let Some(later) = later.next() {
                let what = format!("{instance:?} waits for {later:?}, which was proposed after it");
                return Err(Broken::new("no_livelock", what));
            }
            if !elsewhere.is_empty() && !facts.committed.contains_key(&instance) {
                facts.committed.insert(instance, attributes.clone());
                let asked = facts.asked.len();
                facts.committed_after.extend(attributes.command.map(|command| (command, asked)));
            }
        }
        let keys: SortedSet<u64> = replica.executed().iter().map(|command| command.key).collect();
        for key in keys {
            let own = order(replica, key);
            facts.is_linear(moved, &own)?;
            let longest = facts.order.entry(key).or_default();
            agree(moved, &own, longest)?;
            for other in others() {
                let other = order(other, key);
                agree(moved, &own, &other)?;
                let both = own.len().min(other.len());
                if both > longest.len() {
                    *longest = own[..both].to_vec();
                }
            }
        }
        Ok(())
    }

    fn vouch(&self, answer: &Answer<'_, EPaxos>, _: &Self::Facts) -> Result<(), Broken> {
        let is_executed = answer.state.executed().contains(answer.request);
        answer.demand("consistency", is_executed && answer.response == answer.request)
    }

    fn asked(&self, _: NodeId, _: RequestId, command: &Command, facts: &mut Facts) {
        let number = facts.asked.len() + 1;
        facts.asked.insert(*command, number);
    }

    fn settled(&self, members: &Members<'_, EPaxos>, _: &Facts) -> Result<(), Broken> {
        let lacks = |what: String| Err(Broken::new("termination", what));
        let mut all: SortedSet<Command> = SortedSet::new();
        for (node, replica) in members.live() {
            all.extend(replica.executed());
            if replica.waiting() > 0 {
                return lacks(format!("{} requests are open at {node}", replica.waiting()));
            }
            if let Some(instance) = replica.open().first() {
                return lacks(format!("{node} waits for {instance:?}"));
            }
        }
        let behind = members.live().find(|(_, replica)| replica.executed().len() < all.len());
        match behind {
            Some((node, _)) => lacks(format!("{node} has not executed all that others have")),
            None => members.are_answered("termination"),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, bounds, timers, goals, awaited| Scope {
            timers,
            goals,
            awaited,
            ..Scope::new(what, setup, bounds)
        };
        let bounds = |requests, crashes| Bounds { requests, crashes, repeats: 0, hints: 0 };
        vec![
            scope(
                "two commands that interfere",
                "nodes=3&keys=1",
                bounds(2, 0),
                vec![],
                GOALS,
                AWAITED,
            ),
            scope(
                "one command, one recovery",
                "nodes=3",
                bounds(1, 0),
                vec![(Timer::Recover, 1)],
                RECOVERED,
                &[],
            ),
            scope(
                "one command, one crash, one recovery",
                "nodes=3&in_turn=1",
                bounds(1, 1),
                vec![(Timer::Recover, 1)],
                RECOVERED,
                &[],
            ),
            scope(
                "two commands that interfere, the crash of a leader, which recovers",
                "nodes=3&keys=1&in_turn=1&recoverer=1&faults=crash:n1@0+1",
                bounds(2, 1),
                vec![(Timer::Recover, 1)],
                &[],
                &[],
            ),
            scope(
                "one command, and another that recovers it, again without end",
                "nodes=3&in_turn=1&recoverer=2",
                bounds(1, 0),
                vec![(Timer::Recover, UNBOUNDED)],
                &[],
                AWAITED,
            ),
        ]
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((3.0, 2 * (nodes - 2) + nodes - 1))
    }
}
