//! Rate limiters on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId};
use quorate_explore::Bounds;
use quorate_protocols::system::rate_limiters::{Algorithm, Config, RateLimiter, Timer, Verdict};

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked};
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

const LIMITER: NodeId = NodeId(1);

const ALGORITHMS: [Algorithm; 6] = [
    Algorithm::TokenBucket,
    Algorithm::LeakyBucket,
    Algorithm::FixedWindow,
    Algorithm::SlidingLog,
    Algorithm::SlidingCounter,
    Algorithm::Gcra,
];

pub(crate) struct RateLimiters {
    /// That of the limiter.
    config: Config,
    gateways: u64,
    /// Whether every span of a window's length is to keep the limit, without any error.
    is_exact: bool,
}

/// What the limiter forgets. Times are its ticks, counted on through its restarts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    now: u64,
    /// When the limiter last started, and how many requests had been admitted by then.
    started: (u64, usize),
    /// When each request was admitted.
    admitted: Vec<u64>,
    /// The answers of the step that is judged next.
    verdicts: Vec<Verdict>,
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        "limit",
        "In no span of time are more requests admitted than the bound of the algorithm, and one batch for each gateway.",
    ),
    Claim::new(
        "no_needless_refusal",
        "Without gateways, a request is refused only if it would break the bound; by a leaky bucket, only if that is full; by a fixed window, only if that has used up its limit; by a sliding counter, only if the last two windows have used up one.",
    ),
    Claim::new("progress", "In the end every request is admitted or refused."),
];

const MUTANTS: &[Mutant] = mutants! {
    "bucket_of_any_size" breaks "limit" in "nodes=1&requests=20": "A token bucket keeps all tokens that flow in while it is idle.";
    "catches_up" breaks "limit" in "nodes=1&algorithm=1": "A leaky bucket makes up for the time in which it was empty.";
    "saves_up_idle_time" breaks "limit" in "nodes=1&algorithm=5&requests=20": "GCRA lets the theoretical arrival time fall behind the present.";
    "starts_with_its_full_limit" breaks "limit" in "nodes=1&requests=20": "A limiter that restarts assumes that it has admitted nothing.";
    "uses_every_grant" breaks "limit" in "duplicates=50": "A gateway takes the permits of a grant that arrives twice.";
    "logs_refused_requests" breaks "no_needless_refusal" in "nodes=1&algorithm=3": "A sliding log also counts the requests that it refuses.";
    "resets_every_other_window" breaks "no_needless_refusal" in "nodes=1&algorithm=2": "A fixed window keeps its count for two windows.";
    "asks_only_once" breaks "progress": "A gateway does not ask again when its request or the grant is lost.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new(
        "algorithm",
        0..=5,
        0,
        "0 token bucket, 1 leaky bucket, 2 fixed window, 3 sliding log, 4 sliding counter, 5 GCRA",
    ),
    Parameter::new("limit", 1..=1_000, 3, "how many requests one window has"),
    Parameter::new(
        "spacing",
        1..=100,
        2,
        "the ticks of 20 ms for one request; a window has limit times as many",
    ),
    Parameter::new("batch", 1..=1_000, 2, "how many permits a gateway asks for at a time"),
    Parameter::new("exact", 0..=1, 0, "1 to demand the limit in every span of a window's length"),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_burst_at_the_edge" breaks "limit" in "nodes=1&algorithm=2&exact=1&asks=n1@230,n1@232,n1@234,n1@246,n1@248,n1@250&lasts=300":
        "The limit is 3 requests in 120 ms. Three come just before a window ends. The counter is reset, and the next is admitted a moment later.";
    "twice_the_limit" in "nodes=1&algorithm=2&asks=n1@230,n1@232,n1@234,n1@246,n1@248,n1@250,n1@252&lasts=300":
        "The same burst, judged by the bound of a fixed window. Six requests pass in 20 ms, which is twice the limit. The seventh is refused.";
    "a_sliding_log_has_no_edge" in "nodes=1&algorithm=3&exact=1&asks=n1@230,n1@232,n1@234,n1@246,n1@248,n1@250&lasts=300":
        "The same requests at a sliding log: it admits three, and refuses the others.";
    "a_leaky_bucket_spreads_a_burst" in "nodes=1&algorithm=1&asks=n1@50,n1@52,n1@54,n1@56,n1@58&lasts=200":
        "Of five requests one passes, three wait and leave 40 ms apart, and one finds the bucket full.";
    "gateways_share_a_quota" in "nodes=3&asks=n2@125,n3@128,n2@150,n3@152&delay=10-10&lasts=200":
        "The bucket has three tokens. n2 gets a batch of two, and admits its second request without a message. n3 gets the one that is left, and has to ask again.";
};

const CURVES: &[Curve] = &[Curve {
    name: "peak",
    what: "The most requests that are admitted within the length of one window, with a limit of 10, by the load. A sliding log never exceeds the limit. A fixed window exceeds it at its edges, and a token bucket after a quiet time.",
    vary: "requests",
    x: "requests in 2 s",
    values: &[25, 50, 100, 200, 400],
    measure: "peak",
    y: "most admitted in 400 ms",
    lines: &[
        Series { label: "token bucket", setup: "nodes=1&limit=10&lasts=2000" },
        Series { label: "fixed window", setup: "nodes=1&limit=10&lasts=2000&algorithm=2" },
        Series { label: "sliding counter", setup: "nodes=1&limit=10&lasts=2000&algorithm=4" },
        Series { label: "sliding log", setup: "nodes=1&limit=10&lasts=2000&algorithm=3" },
    ],
    seeds: 10,
    holds: only_the_log_is_exact,
}];

fn only_the_log_is_exact(lines: &[Points]) -> Result<(), String> {
    let exceeds = |line: &Points| line.iter().any(|(_, peak)| *peak > 10.0);
    if exceeds(&lines[3]) || !lines[..2].iter().all(exceeds) {
        return Err(
            "bucket and fixed window are to exceed the limit, and the log is not".to_owned()
        );
    }
    Ok(())
}

const GOALS: &[Goal<RateLimiters>] =
    &[("two requests are admitted", |cluster| cluster.facts().admitted.len() >= 2)];

impl RateLimiters {
    /// The most requests that may be admitted from one tick to that so many later. None if shorter spans say all.
    fn bound(&self, ticks: u64) -> Option<u64> {
        let Config { limit, spacing, batch, algorithm, .. } = self.config;
        let in_a_window = |most| (ticks < self.config.window()).then_some(most);
        let most = match algorithm {
            _ if self.is_exact => return in_a_window(limit),
            Algorithm::TokenBucket | Algorithm::Gcra => limit + ticks / spacing,
            Algorithm::LeakyBucket => 1 + ticks / spacing,
            Algorithm::FixedWindow => in_a_window(2 * limit)?,
            Algorithm::SlidingLog => in_a_window(limit)?,
            Algorithm::SlidingCounter => in_a_window(2 * limit - 1)?,
        };
        Some(most + self.gateways * batch)
    }

    /// The requests and the ticks of a span that breaks the bound if one more is admitted now.
    fn excess(&self, admitted: &[u64], now: u64) -> Option<(u64, u64)> {
        let mut spans = (2..).zip(admitted.iter().rev().map(|time| now - time));
        spans.find(|(count, ticks)| self.bound(*ticks).is_some_and(|most| *count > most))
    }

    /// Whether the limiter has a reason to refuse. A start counts as a whole limit of requests.
    fn may_refuse(&self, limiter: &RateLimiter, facts: &Facts) -> bool {
        let (limit, (start, earlier)) = (self.config.limit as usize, facts.started);
        let times = [&vec![start; limit], &facts.admitted[earlier..]].concat();
        // In which window the last `limit` requests began.
        let window = |time: u64| (time - start) / self.config.window();
        let windows_ago = window(facts.now) - window(times[times.len() - limit]);
        match self.config.algorithm {
            Algorithm::LeakyBucket => limiter.waiting() >= limit,
            Algorithm::FixedWindow => windows_ago == 0,
            Algorithm::SlidingCounter => windows_ago <= 1,
            _ => self.excess(&times, facts.now).is_some(),
        }
    }
}

impl Harness for RateLimiters {
    type Protocol = RateLimiter;
    type Facts = Facts;

    const ABOUT: About = About {
        curves: CURVES,
        ..about!(System, "rate_limiters", "system/rate_limiters.rs")
            .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS)
    };

    const PORTRAYAL: Option<Portrayal<RateLimiter>> = Some(portrayal::PORTRAYAL);

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spares(LIMITER));

    fn setup() -> Setup {
        Setup {
            requests: 40,
            lasts_ms: 1_000,
            patience_ms: 10_000,
            loss: 10,
            duplicates: 10,
            crashes: 1,
            pauses: 1,
            ..Setup::default()
        }
    }

    fn allowed() -> Allowed {
        let settings = &[
            "",
            "algorithm=1",
            "algorithm=2&nodes=2",
            "algorithm=3&batch=1",
            "algorithm=4&nodes=2&batch=1",
            "algorithm=5&batch=5",
            "nodes=1",
            "nodes=1&algorithm=1",
            "nodes=1&algorithm=2",
            "nodes=1&algorithm=3",
            "nodes=1&algorithm=4",
            "nodes=1&algorithm=5",
        ];
        Allowed { settings, ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = setup.counts(&Self::ABOUT);
        let config = Config {
            me: LIMITER,
            limiter: LIMITER,
            algorithm: ALGORITHMS[parameter("algorithm") as usize],
            limit: parameter("limit"),
            spacing: parameter("spacing"),
            batch: parameter("batch"),
            tick: Duration::from_millis(20),
            retry: Duration::from_millis(50),
            mutants,
        };
        let waiting = config.limit.min(setup.requests.into());
        let drains_ms = waiting * config.spacing * config.tick.as_millis() as u64;
        let has_queue = config.algorithm == Algorithm::LeakyBucket && setup.nodes == 1;
        if has_queue && (1..drains_ms).contains(&setup.patience_ms) {
            return Err(format!(
                "patience={}: this leaky bucket may need {drains_ms} ms to drain",
                setup.patience_ms
            ));
        }
        Ok(RateLimiters { config, gateways: setup.nodes - 1, is_exact: parameter("exact") == 1 })
    }

    fn config(&self, me: NodeId) -> Config {
        Config { me, ..self.config }
    }

    /// If there are gateways, all requests come through them.
    fn requests(&self, asked: u32, node: NodeId) -> Vec<u32> {
        if node == LIMITER && self.gateways > 0 { Vec::new() } else { vec![asked + 1] }
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, u32)> {
        let node = asking.nodes - asking.rng.below(self.gateways.max(1));
        Some((NodeId(node), asking.asked + 1))
    }

    fn observe(
        &self,
        members: &Members<'_, RateLimiter>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(state) = members.state(moved) else { return Ok(()) };
        if let Some(ticks) = state.now() {
            if facts.started.0 + ticks < facts.now {
                facts.started = (facts.now, facts.admitted.len());
            }
            facts.now = facts.started.0 + ticks;
        }
        applies(
            "no_needless_refusal",
            self.gateways == 0,
            "Gateways do not promise it. It is checked with nodes=1.",
        );
        for verdict in std::mem::take(&mut facts.verdicts) {
            checked(if verdict == Verdict::Admitted { "limit" } else { "no_needless_refusal" });
            if verdict == Verdict::Admitted {
                if let Some((count, ticks)) = self.excess(&facts.admitted, facts.now) {
                    let (first, last) = (facts.now - ticks, facts.now);
                    let what = format!("{count} requests are admitted from tick {first} to {last}");
                    return Err(Broken::new("limit", what));
                }
                facts.admitted.push(facts.now);
            } else if self.gateways == 0 && !self.may_refuse(state, facts) {
                let what = format!("a request is refused at tick {}, within the limit", facts.now);
                return Err(Broken::new("no_needless_refusal", what));
            }
        }
        Ok(())
    }

    fn answered(
        &self,
        _: NodeId,
        _: RequestId,
        verdict: &Verdict,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        facts.verdicts.push(*verdict);
        Ok(())
    }

    fn settled(&self, members: &Members<'_, RateLimiter>, _: &Facts) -> Result<(), Broken> {
        match members.live().find(|(_, state)| state.waiting() > 0) {
            Some((node, _)) => Err(Broken::new("progress", format!("a request waits at {node}"))),
            None => members.are_answered("progress"),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, (crashes, repeats, requests), ticks| Scope {
            timers: vec![(Timer::Tick, ticks), (Timer::Retry, 1)],
            goals: GOALS,
            ..Scope::new(what, setup, Bounds { crashes, repeats, requests, hints: 0 })
        };
        let alone = |what, setup| scope(what, setup, (1, 0, 4), 9);
        vec![
            alone("a token bucket, four requests in nine ticks, one crash", "nodes=1&limit=2"),
            alone("the same with a leaky bucket", "nodes=1&limit=2&algorithm=1"),
            alone("the same with a fixed window", "nodes=1&limit=2&algorithm=2"),
            alone("the same with a sliding log", "nodes=1&limit=2&algorithm=3"),
            alone("the same with a sliding counter", "nodes=1&limit=2&algorithm=4"),
            alone("the same with GCRA", "nodes=1&limit=2&algorithm=5"),
            scope(
                "a gateway, three requests in two ticks, a crash and a repeated message",
                "nodes=2&limit=1&spacing=1&batch=1",
                (1, 1, 3),
                2,
            ),
            Scope {
                breaks: Some("limit"),
                ..alone("a fixed window that is to be exact", "nodes=1&limit=2&algorithm=2&exact=1")
            },
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn measures(&self, _: &Members<'_, RateLimiter>, facts: &Facts) -> Vec<(&'static str, f64)> {
        let (times, window) = (&facts.admitted, self.config.window());
        let from =
            |first: usize| times[first..].partition_point(|time| *time < times[first] + window);
        vec![("peak", (0..times.len()).map(from).max().unwrap_or(0) as f64)]
    }

    fn cost(_: u64) -> Option<(f64, u64)> {
        Some((2.0, 2))
    }
}
