//! Single-decree Paxos on show.

pub(crate) mod portrayal;

use quorate_core::{LabMutants, NodeId, RequestId, SortedSet};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::consensus::flexible_paxos::Quorums;
use quorate_protocols::consensus::paxos::{Config, Paxos, Timer, Value};

use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::{checked, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Answer, Broken, Eventually, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::{Setup, ms};

pub(crate) struct SingleDecree {
    nodes: Vec<NodeId>,
    has_backoff: bool,
    /// After so many rounds, their numbers start again.
    rounds: Option<u64>,
    mutants: LabMutants,
}

/// What nodes may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    proposed: SortedSet<Value>,
    /// The values that clients have sent. Only simulations tell, and then only these count as proposed.
    pub(super) asked: SortedSet<Value>,
    decided: Option<Value>,
}

impl Facts {
    /// What was decided.
    pub(super) fn decided(&self) -> Option<Value> {
        self.decided
    }

    /// Agreement and validity.
    pub(super) fn judge(
        &mut self,
        members: &Members<'_, Paxos>,
        moved: NodeId,
    ) -> Result<(), Broken> {
        let Some(paxos) = members.state(moved) else { return Ok(()) };
        self.proposed.extend(paxos.proposal());
        let Some(decided) = paxos.decided() else { return Ok(()) };
        checked("validity");
        checked_if("agreement", || members.live().filter_map(|(_, it)| it.decided()).count() > 1);
        let proposed = if self.asked.is_empty() { &self.proposed } else { &self.asked };
        if !proposed.contains(&decided) {
            let what = format!("{moved} decided {}, which no node proposed", decided.0);
            return Err(Broken::new("validity", what));
        }
        match self.decided {
            Some(before) if before != decided => {
                let what =
                    format!("{moved} decided {}, and {} was decided before", decided.0, before.0);
                Err(Broken::new("agreement", what))
            }
            _ => {
                self.decided = Some(decided);
                Ok(())
            }
        }
    }
}

/// Termination.
pub(super) fn has_terminated(members: &Members<'_, Paxos>) -> Result<(), Broken> {
    // A proposal that was lost in a crash before it was durable has no effect.
    let is_due = |paxos: &Paxos| paxos.proposal().is_some() || paxos.decided().is_some();
    checked_if("termination", || members.live().any(|(_, paxos)| is_due(paxos)));
    let undecided = members.live().find(|(_, paxos)| paxos.decided().is_none());
    match undecided {
        Some((node, _)) if members.live().any(|(_, paxos)| is_due(paxos)) => {
            Err(Broken::new("termination", format!("{node} has not decided")))
        }
        _ => members.are_answered("termination"),
    }
}

/// What a node is configured with, with majorities for quorums.
pub(super) fn config(
    me: NodeId,
    nodes: &[NodeId],
    has_backoff: bool,
    mutants: LabMutants,
) -> Config {
    Config {
        me,
        nodes: nodes.to_vec(),
        quorums: Quorums::majorities(nodes),
        backoff: has_backoff.then(|| ms(20)..ms(120)),
        reply_timeout: ms(100)..ms(200),
        learn_interval: ms(300)..ms(400),
        rounds: None,
        mutants,
    }
}

/// The same, of a state that is explored.
pub(super) fn all_have_decided<'a>(mut states: impl Iterator<Item = &'a Paxos>) -> bool {
    states.all(|paxos| paxos.decided().is_some())
}

const DECIDED: &[Goal<SingleDecree>] =
    &[("both know the decision", |cluster| all_have_decided(cluster.states().take(2)))];

/// Of n1 and n2, with n3 cut off.
const AWAITED: &[Eventually<SingleDecree>] = &[Eventually {
    name: "termination: n1 and n2 decide once one of them has proposed",
    after: Some(|cluster| cluster.states().take(2).any(|paxos| paxos.proposal().is_some())),
    comes: |cluster| all_have_decided(cluster.states().take(2)),
}];

/// Once both have proposed.
const DUEL: &[Eventually<SingleDecree>] = &[Eventually {
    name: "termination: a node decides once two have proposed",
    after: Some(|cluster| cluster.states().filter(|paxos| paxos.proposal().is_some()).count() == 2),
    comes: |cluster| cluster.facts().decided.is_some(),
}];

const GOALS: &[Goal<SingleDecree>] = &[
    ("the first value is decided", |cluster| cluster.facts().decided == Some(Value(1))),
    ("the second value is decided", |cluster| cluster.facts().decided == Some(Value(2))),
    ("a majority knows the decision", |cluster| {
        cluster.states().filter(|paxos| paxos.decided().is_some()).count() >= 2
    }),
];

impl Harness for SingleDecree {
    type Protocol = Paxos;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "agreement",
                "No two nodes decide different values, however often they crash.",
            ),
            Claim::new("validity", "The decided value was proposed."),
            Claim::new(
                "termination",
                "Once there are no more faults, every node decides if any has proposed.",
            ),
        ],
        mutants: mutants! {
            // n3 forgets a promise that n2 has received, and accepts what n1 proposes.
            "promises_before_durable" breaks "agreement" in "loss=0&duplicates=0&crashes=0&partitions=0&delay=10-10&lasts=1000&asks=n1@0,n2@5&faults=link:n1.n2@0+1000,midwrite:n3@12+5":
                "An acceptor sends a promise before it is durable.";
            "ignores_what_was_accepted" breaks "agreement": "A proposer proposes its own value although a promise carried another.";
            "forgets_its_proposal" breaks "validity": "A proposer proposes 0 if no value was accepted before.";
            "tries_once" breaks "termination": "A proposer without an answer doesn't repeat its message.";
        },
        parameters: &[
            Parameter::new(
                "backoff",
                0..=1,
                1,
                "1 if a preempted proposer waits for a random time, 0 if it tries again immediately",
            ),
            Parameter::new(
                "rounds",
                0..=64,
                0,
                "the number of rounds before their numbers start again, and then all propose the same value; 0 if they never do",
            ),
        ],
        scenarios: scenarios! {
            "two_proposers_one_value" in "asks=n1@0,n3@25&delay=10-10&lasts=200":
                "Two nodes propose. The second finds the value that was accepted for the first, and proposes it.";
            "a_promise_outlives_a_crash" in "asks=n1@0,n3@60&delay=10-10&lasts=400&faults=crash:n2@15+30":
                "An acceptor crashes after its promise, comes back, and keeps it.";
            "the_overtaker_dies" in "asks=n2@0,n1@40&delay=10-10&lasts=400&patience=0&faults=link:n1.n2@0+15,crash:n2@15+9000":
                "An acceptor has promised the ballot of a proposer that dies; the next proposer is told of that ballot, and takes a newer one.";
            "duelling_proposers" breaks "termination" in "asks=n1@0,n3@5&delay=10-10&backoff=0&lasts=1000&patience=0":
                "Two proposers that try again immediately whenever they are preempted preempt each other without end.";
            "backoff_ends_the_duel" in "asks=n1@0,n3@5&delay=10-10&backoff=1&lasts=1000&patience=0":
                "The same two, but a preempted proposer waits for a random time.";
        },
        ..about!(Consensus, "paxos", "consensus/paxos.rs")
    };

    const PORTRAYAL: Option<Portrayal<Paxos>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.is_minority());

    fn setup() -> Setup {
        Setup::faulty()
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "nodes=5"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let has_backoff = setup.parameter(&Self::ABOUT, "backoff") == 1;
        let rounds = match setup.parameter(&Self::ABOUT, "rounds") as u64 {
            0 => None,
            rounds if rounds < 3 || rounds.is_multiple_of(2) => {
                let why =
                    "only of an odd number, 3 or more, does one of any two come after the other";
                return Err(format!("rounds={rounds}: {why}"));
            }
            rounds => Some(rounds),
        };
        Ok(SingleDecree { nodes: setup.ids().collect(), has_backoff, rounds, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        let rounds = self.rounds;
        Config { rounds, ..config(me, &self.nodes, self.has_backoff, self.mutants) }
    }

    /// If round numbers start again, agreement does not hold. So in that case all propose the same value, one after the
    /// other.
    fn requests(&self, asked: u32, node: NodeId) -> Vec<Value> {
        match self.rounds {
            None => vec![Value(u64::from(asked) + 1)],
            Some(_) if node.0 == u64::from(asked) + 1 => vec![Value(1)],
            Some(_) => Vec::new(),
        }
    }

    fn observe(
        &self,
        members: &Members<'_, Paxos>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        facts.judge(members, moved)
    }

    fn asked(&self, _: NodeId, _: RequestId, value: &Value, facts: &mut Facts) {
        facts.asked.insert(*value);
    }

    fn vouch(&self, answer: &Answer<'_, Paxos>, _: &Self::Facts) -> Result<(), Broken> {
        answer.demand("agreement", answer.state.decided() == Some(*answer.response))
    }

    fn judges_durable_states(&self) -> bool {
        true
    }

    fn settled(&self, members: &Members<'_, Paxos>, _: &Facts) -> Result<(), Broken> {
        has_terminated(members)
    }

    fn scopes() -> Vec<Scope<Self>> {
        let proposals = || Scope {
            goals: GOALS,
            ..Scope::new(
                "two proposals, one crash",
                "nodes=3",
                Bounds { crashes: 1, repeats: 0, requests: 2, hints: 0 },
            )
        };
        let alone = Scope {
            timers: vec![(Timer::Retry, UNBOUNDED), (Timer::Ask, UNBOUNDED)],
            goals: DECIDED,
            awaited: AWAITED,
            ..Scope::new(
                "a majority, one proposer, one crash, and all is said again without end",
                "nodes=3&faults=cut:n3@0+1",
                Bounds { crashes: 1, requests: 1, ..Bounds::default() },
            )
        };
        let duel = Scope {
            timers: vec![(Timer::Retry, UNBOUNDED)],
            breaks: Some("termination"),
            goals: DECIDED,
            awaited: DUEL,
            ..Scope::new(
                "two nodes that both propose, and round numbers that start again",
                "nodes=2&rounds=3",
                Bounds { requests: 2, ..Bounds::default() },
            )
        };
        // Of the first ballots everything may still be under way.
        let again = Scope {
            what: "two proposers that hear each other through a third node alone, and a second ballot of either",
            setup: "nodes=3&faults=link:n1.n2@0+1",
            bounds: Bounds { requests: 2, ..Bounds::default() },
            timers: vec![(Timer::Retry, 1)],
            ..proposals()
        };
        vec![proposals(), alone, duel, again]
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((5.0, 5 * (nodes - 1)))
    }
}
