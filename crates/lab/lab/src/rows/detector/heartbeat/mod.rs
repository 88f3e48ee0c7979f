//! The heartbeat failure detector on show.

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, SortedSet};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::detector::heartbeat::{Config, Heartbeat, Tick};

use super::watch::{
    self, DELAY, Demands, Detector, FLAWLESS, INTERVAL, NEVER_FORGIVES, TICK_MS, Watch,
};
use crate::about::{About, Claim, Mutant, Parameter, about};
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Broken, Eventually, Goal, Harness, Members, Moment, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::rows::detector::portrayal::portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

pub(crate) struct Heartbeats {
    nodes: Vec<NodeId>,
    timeout: u64,
    interval: u64,
    is_timed: bool,
    is_adaptive: bool,
    is_flawless: bool,
    mutants: LabMutants,
}

/// How long there must be no mistake before there is said to be none any more, in ticks.
const QUIET: u64 = 200;

impl Detector for Heartbeat {
    fn now(&self) -> u64 {
        Heartbeat::now(self)
    }

    fn suspects(&self) -> SortedSet<NodeId> {
        self.suspected().collect()
    }
}

const GOALS: &[Goal<Heartbeats>] = &[
    ("a node is suspected", watch::is_anybody_suspected),
    ("a suspect is trusted again, and for longer", |cluster| {
        watch::is_a_suspect_trusted_again(cluster)
            && cluster.state(0).timeout(NodeId(2)) > cluster.state(1).timeout(NodeId(1))
    }),
];

/// What a node comes to that hears of nothing that the last does. It hears of the other, sooner or later.
const AWAITED: &[Eventually<Heartbeats>] = &[
    Eventually {
        name: "completeness: n1 comes to suspect n3, which it doesn't hear",
        after: Some(|cluster| !suspects(cluster, 1, 3)),
        comes: |cluster| suspects(cluster, 1, 3),
    },
    Eventually {
        name: "completeness: n2 comes to suspect n3, which it doesn't hear",
        after: Some(|cluster| !suspects(cluster, 2, 3)),
        comes: |cluster| suspects(cluster, 2, 3),
    },
    TRUSTS_AGAIN,
];

/// What is not to be had of a node that is up, but not heard.
const TRUSTS_AGAIN: Eventually<Heartbeats> = Eventually {
    name: "eventual_accuracy: n1 comes to trust n2 again, which is up",
    after: Some(|cluster| suspects(cluster, 1, 2)),
    comes: |cluster| !suspects(cluster, 1, 2),
};

fn suspects(cluster: &Moment<'_, Heartbeats>, node: usize, other: u64) -> bool {
    cluster.state(node - 1).suspected().any(|suspect| suspect == NodeId(other))
}

const ENDLESS_GOALS: &[Goal<Heartbeats>] = &[
    ("n1 suspects n2 as well", |cluster| suspects(cluster, 1, 2) && suspects(cluster, 1, 3)),
    ("the others suspect the one that is cut off, and not each other", |cluster| {
        let is_right = |node, other| suspects(cluster, node, 3) && !suspects(cluster, node, other);
        is_right(1, 2) && is_right(2, 1)
    }),
];

const CLAIMS: &[Claim] = &[
    Claim::new(
        "completeness",
        "A node that has been down for a timeout, an interval and a delay is suspected by all running nodes.",
    ),
    Claim::new(
        "accuracy",
        "No running node is suspected. Claimed with flawless=1, where a fixed timeout is longer than every delay.",
    ),
    Claim::new(
        "eventual_accuracy",
        "Once there are no more faults, every node is trusted, and there are no more mistakes.",
    ),
];

const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "waits_for_the_first_heartbeat",
        what: "A detector measures the silence of a node only after its first heartbeat.",
        breaks: "completeness",
        setup: "faults=crash:n2@0+1500",
    },
    NEVER_FORGIVES,
];

const PARAMETERS: &[Parameter] = &[
    Parameter::new(
        "timeout",
        TICK_MS as i64..=10_000,
        250,
        "how long a node may be silent before it is suspected, in ms",
    ),
    INTERVAL,
    Parameter::new(
        "timed",
        0..=1,
        1,
        "0 if neither times nor mistakes are counted, for explorations with unlimited ticks",
    ),
    Parameter::new(
        "adaptive",
        0..=1,
        0,
        "1 if the timeout grows by half an interval with each mistake, 0 if it is fixed",
    ),
    FLAWLESS,
];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_crash_is_noticed" in "faults=crash:n2@300+500&lasts=1000":
        "A node crashes; the others suspect it after the timeout, and trust it again once it is back.";
    "delay_spike" breaks "accuracy" in "seed=1&faults=clog:600@300+1000&lasts=1500":
        "Messages take up to 600 ms longer for a while, and running nodes are suspected.";
    "short_timeout" breaks "eventual_accuracy" in "nodes=2&timeout=120&delay=1-90&flawless=0&lasts=4000&patience=0":
        "Delays are spread over 90 ms, an interval is 100, and the timeout 120: mistakes never end.";
    "timeouts_that_learn" in "nodes=2&timeout=120&adaptive=1&delay=1-90&flawless=0&lasts=4000&patience=0":
        "The same, but each mistake makes a timeout longer, until it is long enough.";
};

const CURVES: &[Curve] = &[
    Curve {
        name: "mistakes",
        what: "The longer the timeout, the fewer mistakes. An adaptive timeout makes few mistakes, whatever it begins with.",
        vary: "timeout",
        x: "timeout (ms)",
        values: &[100, 120, 140, 160, 180, 200, 220],
        measure: "mistakes",
        y: "mistakes in 10 s",
        lines: &[
            Series { label: "fixed", setup: "delay=1-90&flawless=0&lasts=10000&patience=0" },
            Series {
                label: "adaptive",
                setup: "delay=1-90&adaptive=1&flawless=0&lasts=10000&patience=0",
            },
        ],
        seeds: 8,
        holds: mistakes_fall,
    },
    Curve {
        name: "detection",
        what: "The longer the timeout, the longer a crash goes unnoticed: faster detection costs mistakes.",
        vary: "timeout",
        x: "timeout (ms)",
        values: &[100, 120, 140, 160, 180, 200, 220],
        measure: "detection_ms",
        y: "time to notice (ms)",
        lines: &[Series {
            label: "fixed",
            setup: "flawless=0&lasts=2000&patience=0&faults=crash:n3@1040+1000",
        }],
        seeds: 8,
        holds: detection_rises,
    },
];

fn mistakes_fall(lines: &[Points]) -> Result<(), String> {
    let [fixed, adaptive] = lines else { return Err("two lines were expected".into()) };
    if !fixed.is_sorted_by(|a, b| a.1 >= b.1) || fixed[0].1 < 100.0 {
        return Err("mistakes do not fall as the timeout grows".into());
    }
    if fixed.last().is_none_or(|(_, mistakes)| *mistakes > 0.0) {
        return Err("a timeout beyond an interval and the greatest delay makes mistakes".into());
    }
    if adaptive.iter().any(|(_, mistakes)| *mistakes > 20.0) {
        return Err("a timeout that learns goes on making mistakes".into());
    }
    Ok(())
}

fn detection_rises(lines: &[Points]) -> Result<(), String> {
    let line = lines.first().ok_or("no line")?;
    let is_rising = line.is_sorted_by(|a, b| a.1 < b.1);
    let is_near =
        line.iter().all(|(timeout, took)| (timeout - 100.0..timeout + 50.0).contains(took));
    if is_rising && is_near { Ok(()) } else { Err("it is not as the timeout says".into()) }
}

impl Harness for Heartbeats {
    type Protocol = Heartbeat;
    type Facts = Watch;

    const ABOUT: About = About {
        curves: CURVES,
        ..about!(Detector, "heartbeat", "detector/heartbeat.rs")
            .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS)
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal());

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spared() > 0);

    fn setup() -> Setup {
        Setup { requests: 0, crashes: 2, lasts_ms: 3_000, ..Setup::default() }
    }

    /// There is a bound on delays.
    fn allowed() -> Allowed {
        Allowed { settings: &["", "adaptive=1"], ..Allowed::synchronous() }
    }

    /// A fixed timeout knows the bound on delays. One that adapts does not need to.
    fn model(setup: &Setup) -> Allowed {
        let count = setup.counts(&Self::ABOUT);
        let known = count("timeout").saturating_sub(count("interval"));
        let delay_max_ms =
            if count("adaptive") == 1 { Allowed::default().delay_max_ms } else { known };
        Allowed { delay_max_ms, ..Allowed::synchronous() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = |name| setup.parameter(&Self::ABOUT, name);
        Ok(Heartbeats {
            nodes: setup.ids().collect(),
            timeout: parameter("timeout") as u64 / TICK_MS,
            interval: parameter("interval") as u64 / TICK_MS,
            is_timed: parameter("timed") == 1,
            is_adaptive: parameter("adaptive") == 1,
            is_flawless: parameter("flawless") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            peers: watch::peers(&self.nodes, me),
            tick: Duration::from_millis(TICK_MS),
            interval: self.interval,
            timeout: self.timeout,
            growth: if self.is_adaptive { self.interval / 2 } else { 0 },
            is_timed: self.is_timed,
            mutants: self.mutants,
        }
    }

    fn observe(
        &self,
        members: &Members<'_, Heartbeat>,
        moved: NodeId,
        watch: &mut Watch,
    ) -> Result<(), Broken> {
        let demands = Demands {
            // Its last heartbeat may still have been under way.
            detects_within: &|heartbeat: &Heartbeat, node| heartbeat.timeout(node) + self.interval,
            known_after: DELAY,
            is_timed: self.is_timed,
            accuracy: "accuracy",
            is_flawless: self.is_flawless,
        };
        watch.observe(members, moved, &demands)
    }

    fn settled(&self, members: &Members<'_, Heartbeat>, watch: &Watch) -> Result<(), Broken> {
        watch.is_accurate_in_the_end(members, QUIET)
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, breaks, goals| Scope {
            timers: vec![(Tick, 8)],
            breaks,
            goals,
            ..Scope::new(what, setup, Bounds::default())
        };
        vec![
            scope("messages that take any time", "nodes=2&timeout=30", Some("accuracy"), &[]),
            scope(
                "the same, and mistakes are allowed",
                "nodes=2&timeout=30&adaptive=1&flawless=0",
                None,
                GOALS,
            ),
            Scope {
                timers: vec![(Tick, UNBOUNDED)],
                awaited: AWAITED,
                ..scope(
                    "two that hear each other, one that is cut off for good, unlimited ticks",
                    "nodes=3&timeout=10&interval=10&flawless=0&timed=0&faults=cut:n3@0+1000",
                    None,
                    ENDLESS_GOALS,
                )
            },
            Scope {
                timers: vec![(Tick, UNBOUNDED)],
                awaited: &[TRUSTS_AGAIN],
                ..scope(
                    "two that are up and cut off from each other for good",
                    "nodes=2&timeout=10&interval=10&flawless=0&timed=0&faults=cut:n2@0+1000",
                    Some("eventual_accuracy"),
                    &[],
                )
            },
        ]
    }

    fn measures(&self, _: &Members<'_, Heartbeat>, watch: &Watch) -> Vec<(&'static str, f64)> {
        watch.measures()
    }
}
