//! Remote procedure calls on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::system::rpc::{self, Argument, Config, Outcome, Position, Retry, Semantics};

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

const SERVER: NodeId = NodeId(1);

pub(crate) struct Rpc {
    semantics: Semantics,
    judges_beyond: bool,
    mutants: LabMutants,
}

/// What nodes may forget. Calls are known by their arguments, which differ, and not by the names that the protocol gives them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    waiting: SortedMap<(NodeId, RequestId), Argument>,
    ended: SortedMap<Argument, Outcome>,
    /// The length of the server's list when it was last seen.
    seen: usize,
    /// The calls that have run, also those whose effect a crash has undone.
    ran: SortedSet<Argument>,
    /// How often each node has crashed. Only simulations count this.
    crashes: SortedMap<NodeId, u32>,
    /// How many calls of each client have ended without a result.
    refusals: SortedMap<NodeId, u32>,
}

const CLAIMS: &[Claim] = &[
    Claim::new("own_result", "A call that returns has taken effect, and the result is its own."),
    Claim::new(
        "effect_once",
        "No call takes effect twice. Judged for at-least-once calls only with `beyond=1`, since it does not hold there.",
    ),
    Claim::new(
        "runs_once",
        "No at-most-once call runs twice, even if a crash has undone its effect. With `beyond=1` this is asked of all calls.",
    ),
    Claim::new(
        "termination",
        "Every call ends, unless its client crashes. Only an at-most-once call may end without a result: one for each crash of the server or of its client.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "loses_its_table" breaks "effect_once" in "loss=30&crashes=6": "The duplicate table is not written to disk, and a restart erases it.";
    "logs_the_entry_apart" breaks "effect_once" in "loss=30&crashes=6":
        "The effect and the entry of the table are two records, and a crash may keep only the first.";
    "executes_older_calls" breaks "effect_once" in "duplicates=50&late=20": "The server takes only the last call of a client for a duplicate.";
    "ignores_the_incarnation" breaks "effect_once" in "semantics=1&loss=30&crashes=6":
        "A server whose table was in memory executes calls from before its crash.";
    "repeats_a_refused_call" breaks "effect_once" in "semantics=1&loss=30&crashes=6":
        "A client sends a refused call again, to the new incarnation of the server.";
    "keeps_the_old_binding" breaks "termination" in "semantics=1":
        "A client does not learn the new incarnation of the server, so all its later calls are refused.";
    "reuses_call_names" breaks "own_result" in "loss=30&crashes=6": "A client numbers its calls from 1 again after a crash, and gets an old result.";
    "takes_any_result" breaks "own_result" in "duplicates=50&late=20": "A client does not check which call a result belongs to.";
    "returns_before_durable" breaks "own_result" in "loss=30&crashes=6": "The server sends the result before the effect is durable.";
    "drops_a_repeated_call" breaks "termination": "The server ignores a duplicate instead of sending the result again.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new("semantics", 0..=2, 2, "0: at least once; 1: at most once; 2: exactly once"),
    Parameter::new("beyond", 0..=1, 0, "1 to judge also what the semantics do not promise"),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "reply_lost_and_server_restarts" in "nodes=2&asks=n2@0&delay=10-10&lasts=200&faults=unheard:n1@5+20,crash:n1@40+30":
        "The result is lost, and the server restarts. It finds the repeated call in the table on its disk, and sends the same result again.";
    "at_least_once_is_twice" breaks "effect_once" in "nodes=2&semantics=0&beyond=1&asks=n2@0&delay=10-10&lasts=200&faults=unheard:n1@5+20":
        "The result is lost. The server has no table, and executes the repeated call again.";
    "at_most_once_cannot_tell" in "nodes=2&semantics=1&asks=n2@0,n2@150&delay=10-10&lasts=200&faults=unheard:n1@5+20,crash:n1@40+30":
        "The result is lost, and a restart erases the table. The server refuses the repeated call, and the client does not learn that it has taken effect.";
    "it_runs_twice_for_one_effect" breaks "runs_once" in "nodes=2&beyond=1&sync=40&asks=n2@50&delay=10-10&lasts=300&faults=crash:n1@61+30":
        "The server executes a call, and crashes before the record is durable. The repeated call runs again: one effect, but two executions.";
};

const BOTH_RETURN: &[Goal<Rpc>] = &[("both calls return", |cluster| {
    cluster.facts().ended.values().filter(|outcome| **outcome != Outcome::Unknown).count() == 2
})];

const IN_DOUBT: &[Goal<Rpc>] = &[("a call that has run is refused", |cluster| {
    let Facts { ended, ran, .. } = cluster.facts();
    ran.iter().any(|argument| ended.get(argument) == Some(&Outcome::Unknown))
})];

impl Rpc {
    /// Counts the executions that are new in the server's list.
    fn count_executions(&self, list: &[Argument], facts: &mut Facts) -> Result<(), Broken> {
        let has_table = self.semantics != Semantics::AtLeastOnce;
        let why = "These semantics do not promise it. It is checked with beyond=1.";
        let has_one_effect = applies("effect_once", has_table || self.judges_beyond, why);
        let runs_once = applies(
            "runs_once",
            self.semantics == Semantics::AtMostOnce || self.judges_beyond,
            why,
        );
        for (place, argument) in list.iter().enumerate().skip(facts.seen) {
            checked("effect_once");
            checked("runs_once");
            if has_one_effect && list[..place].contains(argument) {
                let what = format!("the call with {argument:?} has taken effect twice");
                return Err(Broken::new("effect_once", what));
            }
            if runs_once && !facts.ran.insert(*argument) {
                let what = format!("the call with {argument:?} runs for the second time");
                return Err(Broken::new("runs_once", what));
            }
        }
        facts.seen = list.len();
        Ok(())
    }
}

impl Harness for Rpc {
    type Protocol = rpc::Rpc;
    type Facts = Facts;

    const ABOUT: About =
        about!(System, "rpc", "system/rpc.rs").with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<rpc::Rpc>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spares(SERVER));

    fn setup() -> Setup {
        let usual = Setup { requests: 8, lasts_ms: 1_000, ..Setup::default() };
        Setup { loss: 10, duplicates: 10, crashes: 2, ..usual }
    }

    fn allowed() -> Allowed {
        Allowed { settings: &["", "nodes=2", "semantics=1", "semantics=0"], ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < 2 {
            return Err("nodes=1: a server and a client are two".to_owned());
        }
        let semantics = match setup.parameter(&Self::ABOUT, "semantics") {
            0 => Semantics::AtLeastOnce,
            1 => Semantics::AtMostOnce,
            _ => Semantics::ExactlyOnce,
        };
        Ok(Rpc { semantics, judges_beyond: setup.parameter(&Self::ABOUT, "beyond") == 1, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            server: SERVER,
            semantics: self.semantics,
            reply_timeout: Duration::from_millis(100)..Duration::from_millis(120),
            mutants: self.mutants,
        }
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Argument> {
        if node == SERVER { Vec::new() } else { vec![Argument(u64::from(asked) + 1)] }
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Argument)> {
        let client = NodeId(2 + asking.rng.below(asking.nodes - 1));
        Some((client, Argument(u64::from(asking.asked) + 1)))
    }

    fn observe(
        &self,
        members: &Members<'_, rpc::Rpc>,
        _: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(rpc::Rpc::Server(server)) = members.state(SERVER) else { return Ok(()) };
        self.count_executions(&server.list, facts)?;
        checked_if("own_result", || facts.ended.values().any(|it| *it != Outcome::Unknown));
        for (argument, outcome) in &facts.ended {
            if let Outcome::Returned(Position(at)) = *outcome
                && server.list.get((at as usize).wrapping_sub(1)) != Some(argument)
            {
                let what =
                    format!("the call with {argument:?} has returned {at}, and is not there");
                return Err(Broken::new("own_result", what));
            }
        }
        Ok(())
    }

    fn asked(&self, node: NodeId, id: RequestId, argument: &Argument, facts: &mut Facts) {
        facts.waiting.insert((node, id), *argument);
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        outcome: &Outcome,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        if *outcome == Outcome::Unknown {
            if self.semantics != Semantics::AtMostOnce {
                return Err(Broken::new("termination", format!("a call of {node} has no result")));
            }
            *facts.refusals.entry(node).or_default() += 1;
        }
        facts.ended.extend(facts.waiting.remove(&(node, id)).map(|argument| (argument, *outcome)));
        Ok(())
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, facts: &mut Facts) {
        facts.waiting.retain(|(client, _), _| *client != node);
        *facts.crashes.entry(node).or_default() += 1;
    }

    fn settled(&self, _: &Members<'_, rpc::Rpc>, facts: &Facts) -> Result<(), Broken> {
        checked_if("termination", || !facts.ended.is_empty());
        // Otherwise a server that refuses every call would keep all claims.
        let crashes = |node| facts.crashes.get(&node).copied().unwrap_or_default();
        for (client, refusals) in &facts.refusals {
            if crashes(SERVER) == 0 || *refusals > crashes(SERVER) + crashes(*client) {
                let what = format!("more calls of {client} are refused than crashes explain");
                return Err(Broken::new("termination", what));
            }
        }
        let Some(argument) = facts.waiting.values().next() else { return Ok(()) };
        Err(Broken::new("termination", format!("the call with {argument:?} has not ended")))
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, crashes, goals| Scope {
            timers: vec![(Retry, 2)],
            goals,
            ..Scope::new(what, setup, Bounds { crashes, repeats: 1, requests: 2, hints: 0 })
        };
        vec![
            scope(
                "exactly once: two calls, two crashes, two retries, one repeated message",
                "nodes=2",
                2,
                BOTH_RETURN,
            ),
            scope(
                "exactly once: the same with two clients and one crash",
                "nodes=3",
                1,
                BOTH_RETURN,
            ),
            scope("at most once: one client, two crashes", "nodes=2&semantics=1", 2, IN_DOUBT),
            scope("at least once: one client, one crash", "nodes=2&semantics=0", 1, BOTH_RETURN),
            Scope {
                breaks: Some("runs_once"),
                ..scope("exactly once, and executions are counted", "nodes=2&beyond=1", 1, &[])
            },
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn cost(_: u64) -> Option<(f64, u64)> {
        Some((2.0, 2))
    }
}
