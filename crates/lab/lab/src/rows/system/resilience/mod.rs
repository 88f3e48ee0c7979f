//! Resilience patterns on show.

mod judge;
mod portrayal;
mod watched;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap};
use quorate_explore::Bounds;
use quorate_protocols::system::resilience::{Balancer, Breaker, Config, Outcome, Request, Timer};

use self::judge::JITTER_MAX;
use self::watched::Watched as Node;
use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked_if};
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

const BALANCERS: [Balancer; 4] =
    [Balancer::RoundRobin, Balancer::LeastConnections, Balancer::TwoChoices, Balancer::BoundedHash];

pub(crate) struct Resilience {
    /// Of each node, in order.
    configs: Vec<Config>,
    servers: u64,
    lasts: Duration,
    judges_once: bool,
}

/// What nodes forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    successes: u32,
    /// The attempt by which each call was executed. Only if that is judged.
    executed: SortedMap<u32, u32>,
}

const CLAIMS: &[Claim] = &[
    Claim::new("attempts", "No call has more attempts than are allowed."),
    Claim::new(
        "backoff",
        "A retry waits for one of `jitter` evenly spaced pauses. The longest doubles with each retry, four times at most.",
    ),
    Claim::new(
        "jitter",
        "With `jitter=32` and a backoff, ten first retries in a row do not all wait equally long. Ten do by chance with a probability of 32^-9.",
    ),
    Claim::new(
        "breaker",
        "After too many failures in a row a server gets no attempt until the cool-down is over, and then one at a time until one succeeds.",
    ),
    Claim::new(
        "bulkhead",
        "A caller has no more attempts under way to a server than its bulkhead allows.",
    ),
    Claim::new(
        "no_needless_rejection",
        "A call is rejected only if breakers and bulkheads allow no server.",
    ),
    Claim::new(
        "balance",
        "Of the servers that may be called, round robin picks the next, least connections the least busy, two choices never one that is busier than all others, and bounded hashing one below 5/4 of the average load, which includes the new attempt.",
    ),
    Claim::new(
        "progress",
        "In the end every call has ended, and no breaker is open. Many retries with long pauses need more `patience`.",
    ),
    Claim::unpromised(
        "once",
        "Only with `once=1`, since it does not hold: no two attempts of a call are executed.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "no_jitter" breaks "jitter" in "loss=50&breaker=0": "Every retry waits for the whole backoff.";
    "does_not_double" breaks "backoff" in "loss=50&breaker=0": "Every retry picks among the pauses of the first.";
    "retries_without_end" breaks "attempts" in "loss=50&breaker=0": "A call is retried until it succeeds or is rejected.";
    "probes_with_all" breaks "breaker": "A breaker that is half open lets every attempt pass.";
    "trusts_a_late_reply" breaks "breaker" in "nodes=2&delay=1-150": "A reply that comes after its timeout ends the cool-down.";
    "counts_old_failures" breaks "no_needless_rejection" in "nodes=2&requests=10&lasts=2000": "A success does not reset the count of failures.";
    "stays_open" breaks "progress": "A breaker that has opened never lets a probe pass.";
    "retries_skip_the_bulkhead" breaks "bulkhead": "The bulkhead limits only first attempts.";
    "has_one_choice" breaks "balance" in "balancer=2": "The balancer of two choices takes the first without comparing.";
    "ignores_the_bound" breaks "balance" in "balancer=3": "Consistent hashing sends all calls of a hot key to one server.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new(
        "servers",
        1..=100,
        3,
        "how many nodes are servers; the nodes after them are callers, and at least one is left for that",
    ),
    Parameter::new(
        "balancer",
        0..=3,
        0,
        "0 round robin, 1 least connections, 2 two choices, 3 bounded hashing",
    ),
    Parameter::new(
        "attempts",
        1..=100,
        3,
        "the most attempts of a call; each times out after 100 ms",
    ),
    Parameter::new("backoff", 0..=10_000, 64, "the longest pause before the first retry, in ms"),
    Parameter::new(
        "jitter",
        1..=JITTER_MAX as i64,
        JITTER_MAX as i64,
        "among how many pauses a retry picks one",
    ),
    Parameter::new(
        "breaker",
        0..=100,
        2,
        "after how many failures in a row a breaker opens for 200 ms; 0 for none",
    ),
    Parameter::new(
        "bulkhead",
        0..=1_000,
        2,
        "the most attempts of a caller under way to a server; 0 for any number",
    ),
    Parameter::new("work", 1..=1_000, 4, "how long a server works on an attempt, in ms"),
    Parameter::new("once", 0..=1, 0, "1 to demand that no two attempts of a call are executed"),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "the_breaker_opens" in "nodes=2&attempts=1&asks=n2@0,n2@20,n2@160,n2@340,n2@400&delay=10-10&lasts=450&faults=crash:n1@5+250":
        "The server is down, and two calls time out. The breaker opens, so the third fails immediately. After the cool-down a probe succeeds, and the breaker closes.";
    "a_retry_storm" in "nodes=2&breaker=0&bulkhead=0&backoff=0&work=40&asks=n2@0,n2@45,n2@90,n2@135,n2@180,n2@225&delay=10-10&lasts=900&faults=pause:n1@5+100":
        "The server could keep up with the calls, but it stalls for 100 ms. Retries fill its queue, and it works on attempts that have timed out already. No call succeeds, long after the stall is over.";
    "the_backoff_doubles" in "nodes=2&breaker=0&attempts=7&jitter=1&backoff=10&asks=n2@0&delay=10-10&lasts=1200&faults=crash:n1@5+1000":
        "The server is down. Without jitter, the pauses are 10, 20, 40, 80 and 160 ms, and then stay at 160 ms. The seventh attempt succeeds.";
    "a_bulkhead_confines_a_stall" in "nodes=3&bulkhead=1&asks=n3@0,n3@10,n3@40,n3@70&delay=10-10&attempts=1&lasts=300&faults=pause:n1@5+250":
        "n1 stalls with one attempt, which fills its bulkhead. So the next three calls all go to n2, and succeed.";
    "a_retry_is_executed_twice" breaks "once" in "nodes=2&once=1&asks=n2@0&delay=10-10&lasts=300&faults=unheard:n1@12+20":
        "The server executes a call, and its reply is lost. The caller cannot tell that from a lost request, and the server executes the retry too.";
};

const CURVES: &[Curve] = &[Curve {
    name: "goodput",
    what: "The calls that succeed in a second, by those that are offered, at a server that can do 100. Beyond that its queue outgrows the timeout, and goodput collapses, with retries sooner. A breaker saves a part of it, and a bulkhead all.",
    vary: "requests",
    x: "calls offered in 2 s; the server can do 200",
    values: &[50, 100, 150, 200, 300, 400],
    measure: "goodput",
    y: "calls that succeed, per second",
    lines: &[
        Series { label: "bulkhead", setup: "nodes=2&work=10&lasts=2000&breaker=0&bulkhead=6" },
        Series { label: "breaker", setup: "nodes=2&work=10&lasts=2000&bulkhead=0" },
        Series {
            label: "no retries",
            setup: "nodes=2&work=10&lasts=2000&breaker=0&bulkhead=0&attempts=1",
        },
        Series { label: "retries alone", setup: "nodes=2&work=10&lasts=2000&breaker=0&bulkhead=0" },
    ],
    seeds: 3,
    holds: overload_collapses,
}];

fn overload_collapses(lines: &[Points]) -> Result<(), String> {
    let last = |line: usize| lines[line].last().map_or(f64::NAN, |(_, goodput)| *goodput);
    let total = |line: usize| lines[line].iter().map(|(_, goodput)| goodput).sum::<f64>();
    if last(0) > 90.0 && last(1) > 2.0 * last(3) && last(3) < 20.0 && total(3) < total(2) {
        return Ok(());
    }
    Err("goodput is to collapse with retries alone, and to stay with a bulkhead".to_owned())
}

const GOALS: &[Goal<Resilience>] = &[
    ("a call succeeds", |cluster| cluster.facts().successes > 0),
    ("a breaker lets a probe pass", |cluster| {
        let mut breakers = cluster.states().flat_map(|it| it.node.breakers().values());
        breakers.any(|breaker| matches!(breaker, Breaker::Probing(_)))
    }),
];

impl Harness for Resilience {
    type Protocol = Node;
    type Facts = Facts;

    const ABOUT: About = About {
        curves: CURVES,
        ..about!(System, "resilience", "system/resilience.rs")
            .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS)
    };

    const PORTRAYAL: Option<Portrayal<Node>> = Some(portrayal::PORTRAYAL);

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spared() > 0);

    fn setup() -> Setup {
        Setup {
            nodes: 4,
            requests: 30,
            lasts_ms: 600,
            loss: 20,
            duplicates: 10,
            crashes: 1,
            pauses: 2,
            ..Setup::default()
        }
    }

    fn allowed() -> Allowed {
        let settings = &[
            "",
            "balancer=1&nodes=5",
            "balancer=2",
            "balancer=3&bulkhead=0",
            "nodes=2&breaker=1",
            "breaker=0&bulkhead=0",
        ];
        Allowed { settings, ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < 2 {
            return Err("nodes=1: a server and a caller are two".to_owned());
        }
        let parameter = setup.counts(&Self::ABOUT);
        let servers = parameter("servers").min(setup.nodes - 1);
        let config = |me| Config {
            me,
            servers: (1..=servers).map(NodeId).collect(),
            balancer: BALANCERS[parameter("balancer") as usize],
            work: Duration::from_millis(parameter("work")),
            timeout: Duration::from_millis(100),
            attempts_max: parameter("attempts") as u32,
            backoff: Duration::from_millis(parameter("backoff")),
            jitter: parameter("jitter") as u32,
            failures_max: Some(parameter("breaker") as u32).filter(|most| *most > 0),
            cool_down: Duration::from_millis(200),
            bulkhead: Some(parameter("bulkhead") as usize).filter(|most| *most > 0),
            mutants,
        };
        Ok(Resilience {
            configs: setup.ids().map(config).collect(),
            servers,
            lasts: Duration::from_millis(setup.lasts_ms.max(1)),
            judges_once: parameter("once") == 1,
        })
    }

    fn config(&self, node: NodeId) -> Config {
        self.configs[node.0 as usize - 1].clone()
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Request> {
        (node.0 > self.servers).then_some(Request { call: asked + 1, key: 0 }).into_iter().collect()
    }

    /// Half of all calls are about one hot key.
    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        let caller = NodeId(asking.nodes - asking.rng.below(asking.nodes - self.servers));
        let key = asking.rng.below(2) * asking.rng.below(1_000);
        Some((caller, Request { call: asking.asked + 1, key }))
    }

    fn observe(
        &self,
        members: &Members<'_, Node>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(state) = members.state(moved) else { return Ok(()) };
        if let Some((claim, what)) = &state.broken {
            return Err(Broken::new(claim, what));
        }
        state.account.note_subjects(&self.configs[moved.0 as usize - 1]);
        let judges_once =
            applies("once", self.judges_once, "It is not promised, and checked with once=1.");
        checked_if("once", || state.node.executed().is_some());
        match state.node.executed().filter(|_| judges_once) {
            Some((call, attempt)) if *facts.executed.entry(call).or_insert(attempt) != attempt => {
                Err(Broken::new("once", format!("call {call} is executed twice")))
            }
            _ => Ok(()),
        }
    }

    fn answered(
        &self,
        _: NodeId,
        _: RequestId,
        outcome: &Outcome,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        checked_if("no_needless_rejection", || *outcome == Outcome::Rejected);
        facts.successes += u32::from(*outcome == Outcome::Succeeded);
        Ok(())
    }

    fn settled(&self, members: &Members<'_, Node>, _: &Facts) -> Result<(), Broken> {
        for (_, Node { node, .. }) in members.live() {
            if !node.calls().is_empty() {
                return Err(Broken::new("progress", "a call has not ended"));
            }
            if node.breakers().values().any(|breaker| *breaker == Breaker::Open) {
                return Err(Broken::new("progress", "a breaker stays open"));
            }
        }
        members.are_answered("progress")
    }

    /// No node crashes here: a caller keeps nothing, and to a caller a crashed server is a lost message.
    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, requests, goals| Scope {
            timers: vec![
                (Timer::Work, 2),
                (Timer::Timeout(1), 2),
                (Timer::Timeout(2), 1),
                (Timer::Backoff(1), 1),
                (Timer::CoolDown(NodeId(1)), 1),
            ],
            goals,
            ..Scope::new(what, setup, Bounds { requests, ..Bounds::default() })
        };
        vec![
            scope(
                "one server, three calls, three timeouts, one retry, a breaker and a bulkhead of two",
                "nodes=2&attempts=2&jitter=1&breaker=1",
                3,
                GOALS,
            ),
            scope(
                "two servers and two choices, two calls, three timeouts, one retry with jitter",
                "nodes=3&attempts=2&jitter=2&breaker=1&balancer=2",
                2,
                GOALS,
            ),
            Scope {
                breaks: Some("once"),
                ..scope("one call that is to be executed once", "nodes=2&jitter=1&once=1", 1, &[])
            },
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn measures(&self, _: &Members<'_, Node>, facts: &Facts) -> Vec<(&'static str, f64)> {
        vec![("goodput", f64::from(facts.successes) / self.lasts.as_secs_f64())]
    }

    fn cost(_: u64) -> Option<(f64, u64)> {
        Some((2.0, 2))
    }
}
