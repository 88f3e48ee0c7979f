//! The phi accrual failure detector on show.

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::detector::phi_accrual::{Config, PhiAccrual, Tick};

use super::watch::{
    self, DELAY, Demands, Detector, FLAWLESS, INTERVAL, NEVER_FORGIVES, TICK_MS, Watch,
};
use crate::about::{About, Claim, Mutant, Parameter, about};
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::rows::detector::portrayal::portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

pub(crate) struct Phi {
    nodes: Vec<NodeId>,
    interval: u64,
    threshold: f64,
    is_flawless: bool,
    mutants: LabMutants,
}

/// How many arrivals a distribution is taken from.
const WINDOW: usize = 40;
/// A node that has been down for so many ticks must be suspected: no arrivals of the usual setup are spread so far.
const DETECTED: u64 = 80;
/// How long there must be no mistake before there is said to be none any more, in ticks.
const QUIET: u64 = 100;

impl Detector for PhiAccrual {
    fn now(&self) -> u64 {
        PhiAccrual::now(self)
    }

    fn suspects(&self) -> SortedSet<NodeId> {
        self.suspected().collect()
    }
}

const GOALS: &[Goal<Phi>] = &[
    ("a node is suspected", watch::is_anybody_suspected),
    ("a suspect is trusted again", watch::is_a_suspect_trusted_again),
];

const CLAIMS: &[Claim] = &[
    Claim::new(
        "tracking",
        "No running node is suspected while the distribution of delays stays the same, whatever its spread. \
               Claimed with flawless=1.",
    ),
    Claim::new(
        "completeness",
        "A node that has been down for 800 ms is suspected by all running nodes.",
    ),
    Claim::new("eventual_accuracy", "Once there are no more faults, every node is trusted."),
];

const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "assumes_fixed_variance",
        what: "Takes 10 ms for the deviation of arrivals, whatever has arrived.",
        breaks: "tracking",
        setup: "",
    },
    Mutant {
        name: "trusts_strangers",
        what: "The detector never suspects a node from which it has had no heartbeat yet.",
        breaks: "completeness",
        setup: "faults=crash:n2@0+1500",
    },
    Mutant {
        name: "learns_outages",
        what: "Takes the time for which a node was cut off for an ordinary interval between its heartbeats.",
        breaks: "completeness",
        setup: "crashes=0&flawless=0&faults=cut:n1@1000+2000,crash:n2@3500+1500",
    },
    Mutant { setup: "faults=crash:n2@500+1000", ..NEVER_FORGIVES },
];

const PARAMETERS: &[Parameter] = &[
    Parameter::new(
        "threshold",
        3..=200,
        80,
        "the level above which a node is suspected, in tenths",
    ),
    INTERVAL,
    FLAWLESS,
];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_crash_is_noticed" in "nodes=2&faults=crash:n2@1000+800&lasts=2000":
        "A node crashes, and the level of its silence rises above the threshold; back again, it is trusted.";
    "slow_network_at_noon" in "nodes=2&seed=3&faults=clog:80@1000+3000,clog:160@2000+1000&lasts=4500":
        "At noon delays grow twice, by 80 ms and by 160. The level adapts to each, and no node is suspected.";
    "two_outages_are_not_learnt" in "nodes=3&lasts=5000&delay=1-22&flawless=0&faults=unheard:n1@54+342,cut:n1@545+114,cut:n3@820+1642,crash:n1@2541+2416":
        "A node is heard of only a few times between two outages, and then crashes: the other two still notice it in time.";
    "up_and_down_again_during_a_pause" in "nodes=2&lasts=2600&delay=1-5&flawless=0&crashes=0&faults=crash:n2@100+1700,pause:n1@1750+400,crash:n2@2000+400":
        "A node comes back and crashes again while the detector stands still. Its old heartbeats arrive late, so its silence begins again.";
    "noon_comes_too_suddenly" breaks "tracking" in "nodes=2&seed=1&delay=1-10&faults=clog:1000@1000+3000&lasts=4500":
        "Delays suddenly grow by up to a second: the first of the slow heartbeats looks like a crash.";
};

/// The thresholds of the curves, in tenths.
const THRESHOLDS: &[i64] = &[4, 7, 10, 14, 20, 30, 50, 80];

const CURVES: &[Curve] = &[
    Curve {
        name: "mistakes",
        what: "The higher the threshold, the fewer mistakes, however delays are spread; not so if the spread is assumed.",
        vary: "threshold",
        x: "threshold (tenths)",
        values: THRESHOLDS,
        measure: "mistakes",
        y: "mistakes in 10 s",
        lines: &[
            Series { label: "1 to 90 ms", setup: "delay=1-90&flawless=0&lasts=10000&patience=0" },
            Series { label: "1 to 45 ms", setup: "delay=1-45&flawless=0&lasts=10000&patience=0" },
            Series {
                label: "1 to 90, assumed",
                setup: "delay=1-90&flawless=0&lasts=10000&patience=0&mutant=assumes_fixed_variance",
            },
        ],
        seeds: 6,
        holds: mistakes_fall,
    },
    Curve {
        name: "detection",
        what: "The higher the threshold, the longer a crash goes unnoticed, and longer where delays are spread more.",
        vary: "threshold",
        x: "threshold (tenths)",
        values: THRESHOLDS,
        measure: "detection_ms",
        y: "time to notice (ms)",
        lines: &[
            Series {
                label: "1 to 90 ms",
                setup: "delay=1-90&flawless=0&lasts=6000&patience=0&faults=crash:n3@5000+1000",
            },
            Series {
                label: "1 to 10 ms",
                setup: "delay=1-10&flawless=0&lasts=6000&patience=0&faults=crash:n3@5000+1000",
            },
        ],
        seeds: 12,
        holds: detection_rises,
    },
];

fn mistakes_fall(lines: &[Points]) -> Result<(), String> {
    let [wide, narrow, assumed] = lines else { return Err("three lines were expected".into()) };
    for line in [wide, narrow] {
        if !line.is_sorted_by(|a, b| a.1 >= b.1) || line[0].1 < 50.0 {
            return Err("mistakes do not fall as the threshold rises".into());
        }
        if line.last().is_none_or(|(_, mistakes)| *mistakes > 0.0) {
            return Err("there are mistakes at a level of 8".into());
        }
    }
    let at_four = assumed.iter().find(|(threshold, _)| *threshold == 50.0);
    if at_four.is_none_or(|(_, mistakes)| *mistakes < 10.0) {
        return Err("a spread that is assumed does as well as one that is measured".into());
    }
    Ok(())
}

fn detection_rises(lines: &[Points]) -> Result<(), String> {
    let [wide, narrow] = lines else { return Err("two lines were expected".into()) };
    let is_rising = |line: &Points| line.first().map(|at| at.1 + 20.0) < line.last().map(|at| at.1);
    let is_slower = wide.iter().zip(narrow).skip(4).all(|(wide, narrow)| wide.1 > narrow.1);
    if is_rising(wide) && is_rising(narrow) && is_slower {
        Ok(())
    } else {
        Err("the time to notice does not follow the threshold and the spread".into())
    }
}

impl Harness for Phi {
    type Protocol = PhiAccrual;
    type Facts = Watch;

    const ABOUT: About = About {
        curves: CURVES,
        ..about!(Detector, "phi_accrual", "detector/phi_accrual.rs")
            .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS)
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal());

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spared() > 0);

    fn setup() -> Setup {
        Setup { requests: 0, crashes: 1, lasts_ms: 5_000, delay_ms: (1, 90), ..Setup::default() }
    }

    /// Delays have a distribution that changes slowly. A node that is cut off for a time is suspected, and rightly.
    fn allowed() -> Allowed {
        Allowed { delay_max_ms: 90, settings: &["flawless=0"], ..Allowed::default() }
    }

    /// Delays have no fixed bound.
    fn model(_: &Setup) -> Allowed {
        Allowed::default()
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = |name| setup.parameter(&Self::ABOUT, name);
        Ok(Phi {
            nodes: setup.ids().collect(),
            interval: (parameter("interval") as u64).div_ceil(TICK_MS),
            threshold: parameter("threshold") as f64 / 10.0,
            is_flawless: parameter("flawless") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            peers: watch::peers(&self.nodes, me),
            tick: Duration::from_millis(TICK_MS),
            interval: self.interval,
            threshold: self.threshold,
            window: WINDOW,
            mutants: self.mutants,
        }
    }

    fn observe(
        &self,
        members: &Members<'_, PhiAccrual>,
        moved: NodeId,
        watch: &mut Watch,
    ) -> Result<(), Broken> {
        // Where there are outages, silences of several intervals are learnt.
        let within = if self.is_flawless { DETECTED } else { 2 * DETECTED };
        let demands = Demands {
            detects_within: &|_: &PhiAccrual, _| within,
            known_after: self.interval + DELAY,
            is_timed: true,
            accuracy: "tracking",
            is_flawless: self.is_flawless,
        };
        watch.observe(members, moved, &demands)
    }

    fn settled(&self, members: &Members<'_, PhiAccrual>, watch: &Watch) -> Result<(), Broken> {
        watch.is_accurate_in_the_end(members, QUIET)
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, ticks, breaks, goals| Scope {
            timers: vec![(Tick, ticks)],
            breaks,
            goals,
            ..Scope::new(what, setup, Bounds { crashes: 0, repeats: 0, requests: 0, hints: 0 })
        };
        vec![
            scope(
                "messages that take any time",
                "nodes=2&interval=20&threshold=10",
                24,
                Some("tracking"),
                &[],
            ),
            scope(
                "the same, and mistakes are allowed",
                "nodes=2&interval=20&threshold=4&flawless=0",
                8,
                None,
                GOALS,
            ),
        ]
    }

    fn measures(&self, _: &Members<'_, PhiAccrual>, watch: &Watch) -> Vec<(&'static str, f64)> {
        watch.measures()
    }
}
