//! The harness of the causal store. The checkers of `quorate check history` judge what its clients saw.

mod portrayal;
mod sessions;

use std::time::Duration;

use quorate_check::Limits;
use quorate_check::judge::causal::{self, Variant};
use quorate_check::judge::{Findings, sequential};
use quorate_core::{LabMutants, NodeId, RequestId, SortedMap};
use quorate_explore::Bounds;
use quorate_protocols::replication::causal_store::{Command, Config, KEYS, Poll, Replica};
use quorate_protocols::replication::{Request, Response, Value};

use self::sessions::Sessions;
use super::clients::{Clients, LINEARIZABILITY};
use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::{Portrayal, listed};
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

pub(crate) struct CausalStore {
    nodes: Vec<NodeId>,
    checks_sequential: bool,
    checks_linearizable: bool,
    mutants: LabMutants,
}

/// What the clients saw.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    sessions: Sessions,
    /// The operations on each key in real time, if linearizability is checked. Only that model can be checked key by key.
    registers: SortedMap<char, Clients>,
}

const CAUSAL: &str = "causal_consistency";
const SEQUENTIAL: &str = "sequential_consistency";

const CLAIMS: &[Claim] = &[
    Claim::new(
        CAUSAL,
        "A client sees its own writes, the writes that it saw before, and all writes that led to them.",
    ),
    Claim::new("availability", "Every request is answered, unless its replica has crashed."),
    Claim::new("convergence", "In the end all replicas have the same writes and the same values."),
    Claim::unpromised(
        SEQUENTIAL,
        "One order of all requests explains the answers, and keeps the order of each client.",
    ),
    Claim::unpromised(LINEARIZABILITY.name, LINEARIZABILITY.what),
];

/// n1 writes x. n2 reads x and writes y. n3 reads y and then x, while x is still on its way there.
const OVERTAKEN: &str = "asks=n1@5,n2.2@20,n2.1@30,n3.3@50,n3.2@60&faults=slow:n1.n3-80@0+100";

const MUTANTS: &[Mutant] = mutants! {
    "applies_on_arrival" breaks "causal_consistency" in OVERTAKEN: "A replica applies a write without waiting for its dependencies.";
    "keeps_only_fifo_order" breaks "causal_consistency" in OVERTAKEN: "A write waits only for the earlier writes of its own replica.";
    "clock_ignores_other_nodes" breaks "causal_consistency" in "asks=n2@0,n1.2@20,n1@30,n1.2@40":
        "A replica's clock counts only its own writes, so a write may lose against the value that it replaces.";
    "forgets_remote_writes" breaks "causal_consistency" in "asks=n1@0,n2.2@20,n2.2@80&faults=crash:n2@30+20":
        "A replica keeps the writes of others in memory only. After a crash, its client misses a value that it has read.";
    "drops_reads_while_behind" breaks "availability" in OVERTAKEN: "A read gets no answer if its replica is holding a write back.";
    "the_last_to_arrive_wins" breaks "convergence" in "asks=n1@0,n2@0": "Of two concurrent writes to a key, each replica keeps the one that it applies last.";
    "never_polls" breaks "convergence": "A write that was lost is never sent again.";
};

const PARAMETERS: &[Parameter] = &[Parameter::new(
    "beyond",
    0..=2,
    0,
    "0 checks causal consistency, 1 also sequential consistency, 2 also linearizability",
)];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_question_and_its_answer" in "asks=n1@5,n2.2@20,n2.1@30,n3.3@50,n3.2@60&delay=10-10&lasts=100":
        "n1 writes a question to x. n2 reads it, and writes an answer to y. n3 reads both. No request waits for a message.";
    "an_answer_waits_for_its_question" in "asks=n1@5,n2.2@20,n2.1@30,n3.3@50,n3.3@110,n3.2@120&delay=10-10&lasts=150&faults=slow:n1.n3-80@0+100":
        "The answer in y reaches n3 before the question in x. n3 hides the answer until it has the question.";
    "an_answer_without_its_question" breaks "causal_consistency" in "mutant=applies_on_arrival&asks=n1@5,n2.2@20,n2.1@30,n3.3@50,n3.2@60&delay=10-10&lasts=150&faults=slow:n1.n3-80@0+100":
        "With a deliberate bug, n3 applies each write when it arrives. Its client reads the answer, and finds no question.";
    "both_sides_of_a_partition" in "nodes=2&asks=n1@10,n2@20,n1.2@30,n2.2@40,n1.2@380&delay=10-10&lasts=400&faults=cut:n2@0+100":
        "Both sides write x, and read their own value. After the partition, both keep the write with the greater timestamp.";
    "each_misses_the_other" breaks "sequential_consistency" in "nodes=2&beyond=1&asks=n1@0,n2.1@5,n1.3@15,n2.2@20&delay=40-40&lasts=100":
        "n1 writes x and reads y, while n2 writes y and reads x. Both find nothing. In any single order, one of them would find a value.";
    "a_stale_read" breaks "linearizability" in "nodes=2&beyond=2&asks=n1@0,n2.2@20&delay=40-40&lasts=100":
        "n1 has answered a write of x, and a later read at n2 finds nothing. That is sequentially consistent, but not linearizable.";
};

const HELD_BACK: &[Goal<CausalStore>] = &[("a replica holds a write back", |cluster| {
    cluster.states().any(|replica| replica.pending().next().is_some())
})];

/// When a checker gives up. Few histories take a thousand steps.
const LIMITS: Limits<'static> = Limits { steps_max: 20_000, ..Limits::NONE };

impl Harness for CausalStore {
    type Protocol = Replica;
    type Facts = Facts;

    const ABOUT: About = about!(Replication, "causal_store", "replication/causal_store.rs")
        .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<Replica>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spared() > 0);

    fn setup() -> Setup {
        Setup { requests: 20, lasts_ms: 1_000, ..Setup::faulty() }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "", "nodes=2", "nodes=5"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let beyond = setup.parameter(&Self::ABOUT, "beyond");
        Ok(CausalStore {
            nodes: setup.ids().collect(),
            checks_sequential: beyond >= 1,
            checks_linearizable: beyond >= 2,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        let peers = self.nodes.iter().copied().filter(|node| *node != me).collect();
        let poll_interval = Duration::from_millis(200)..Duration::from_millis(300);
        Config { me, peers, poll_interval, mutants: self.mutants }
    }

    /// Write x, write y, read x, read y. Each write has a value of its own, so the checkers know which write a read saw.
    fn requests(&self, asked: u32, _: NodeId) -> Vec<Command> {
        let requests = [Request::Write(Value(u64::from(asked) + 1)), Request::Read];
        requests.into_iter().flat_map(|request| KEYS.map(|key| Command { key, request })).collect()
    }

    /// The first request is a write, so that a run of one request shows its cost.
    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Command)> {
        let node = asking.any_node();
        let commands = self.requests(asking.asked, node);
        let which = if asking.asked == 0 { 0 } else { asking.rng.below(commands.len() as u64) };
        Some((node, commands[which as usize]))
    }

    /// The claims of safety speak only of what clients see.
    fn observe(&self, _: &Members<'_, Replica>, _: NodeId, _: &mut Facts) -> Result<(), Broken> {
        applies(
            SEQUENTIAL,
            self.checks_sequential,
            "A causal store does not promise it. It is checked with beyond=1.",
        );
        applies(
            LINEARIZABILITY.name,
            self.checks_linearizable,
            "A causal store does not promise it. It is checked with beyond=2.",
        );
        Ok(())
    }

    fn asked(&self, node: NodeId, id: RequestId, command: &Command, facts: &mut Facts) {
        facts.sessions.asked(node, id, *command);
        if self.checks_linearizable {
            facts.registers.entry(command.key).or_default().asked(node, id, command.request);
        }
    }

    /// Checks the weakest model first. So a run that breaks one model has kept the weaker ones until then.
    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        response: &Response,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(key) = facts.sessions.answered(node, id, *response) else { return Ok(()) };
        if let Response::Holds(value) = *response {
            let history = facts.sessions.history();
            let broken = |claim: &str, why: &str| {
                Broken::new(claim, format!("{node} finds {} in {key}, {why}", listed(value)))
            };
            if is_violation(CAUSAL, &causal::judge_within(&history, Variant::Convergence, &LIMITS))
            {
                return Err(broken(CAUSAL, "although a newer write causally precedes this read"));
            }
            if self.checks_sequential
                && is_violation(SEQUENTIAL, &sequential::judge_within(&history, &LIMITS))
            {
                return Err(broken(
                    SEQUENTIAL,
                    "and no single order of all requests explains the answers",
                ));
            }
        }
        facts
            .registers
            .get_mut(&key)
            .map_or(Ok(()), |clients| clients.answered(node, id, *response))
    }

    fn settled(&self, members: &Members<'_, Replica>, _: &Facts) -> Result<(), Broken> {
        members.are_answered("availability")?;
        if !members.kept_down().is_empty() {
            // Convergence speaks of all replicas.
            return Ok(());
        }
        checked_if("convergence", || members.live().any(|(_, it)| it.applied().entries() > 0));
        let copy = |node: NodeId| {
            members.state(node).map(|it| (it.applied(), KEYS.map(|key| it.get(key))))
        };
        let first = copy(NodeId(1)).ok_or_else(|| Broken::new("convergence", "n1 is down"))?;
        match self.nodes.iter().find(|node| copy(**node) != Some(first)) {
            Some(node) => {
                Err(Broken::new("convergence", format!("the copies of n1 and {node} differ")))
            }
            None => Ok(()),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let four = |what, setup| Scope::<Self>::new(what, setup, Bounds::new(0, 0, 4));
        vec![
            Scope { goals: HELD_BACK, ..four("any four requests", "nodes=2") },
            Scope {
                timers: vec![(Poll, 1)],
                ..Scope::new(
                    "any two requests, one crash, one poll",
                    "nodes=2",
                    Bounds::new(1, 0, 2),
                )
            },
            Scope {
                breaks: Some(SEQUENTIAL),
                ..four("sequential consistency is checked", "nodes=2&beyond=1")
            },
            Scope {
                breaks: Some(LINEARIZABILITY.name),
                ..Scope::new("linearizability is checked", "nodes=2&beyond=2", Bounds::new(0, 0, 2))
            },
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn cost(replicas: u64) -> Option<(f64, u64)> {
        Some((1.0, replicas - 1))
    }
}

/// Whether a checker has found a violation. A checker that gave up leaves the claim not checked.
fn is_violation(claim: &str, findings: &Findings) -> bool {
    applies(claim, findings.undecided.is_none(), "The checker gave up on this history.");
    checked(claim);
    !findings.wrong.is_empty()
}
