//! Clock synchronisation on show, in three ways.

mod portrayal;

use std::ops::Range;
use std::time::Duration;

use quorate_core::{LabMutants, NodeId};
use quorate_explore::Bounds;
use quorate_protocols::clock::clock_sync::{Clock, Config, Micros, Sync, Timer, Way};
use quorate_sim::Rng;

use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::{checked_if, lapsed};
use crate::curve::{Curve, Points, Series};
use crate::drawn::{Allowed, Crashes};
use crate::harness::{Broken, Eventually, Goal, Harness, Members, Moment, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct Synchronisation {
    nodes: u64,
    way: Way,
    /// What each node's clock shows at the start.
    starts: Vec<Micros>,
    /// How fast each node's oscillator is, in parts per million.
    drifts: Vec<i64>,
    drift_most: i64,
    every: Duration,
    /// The longest that a message takes.
    delay: Micros,
    /// How much of the bound is granted, in hundredths.
    bound: i64,
    is_within: bool,
    mutants: LabMutants,
}

/// Whether oscillators have been further apart than the model allows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    is_off: bool,
}

const MORNING: Micros = Micros(1_000_000);
const TICK: Micros = Micros(1_000);
/// The stream of chance from which clocks are drawn.
const CLOCKS: u64 = 0x636c_6f63;

const GOALS: &[Goal<Synchronisation>] = &[
    ("a clock is set by a round trip of four ticks", |cluster| {
        let mut applied = cluster.states().filter_map(Clock::applied);
        !cluster.facts().is_off && applied.any(|sample| sample.round_trip.0 == 4 * TICK.0)
    }),
    ("the error is half of a round trip of four ticks", |cluster| {
        let server = cluster.state(0).shows().0;
        let is_off_by_half = |clock: &Clock| {
            let is_slow = clock.applied().is_some_and(|sample| sample.round_trip.0 == 4 * TICK.0);
            is_slow && (clock.shows().0 - server).abs() == 2 * TICK.0
        };
        !cluster.facts().is_off && cluster.states().any(is_off_by_half)
    }),
];

/// How far apart the clocks of these nodes are.
fn apart(cluster: &Moment<'_, Synchronisation>, nodes: Range<usize>) -> i64 {
    let shown = || nodes.clone().map(|node| cluster.state(node).shows().0);
    shown().max().unwrap_or(0) - shown().min().unwrap_or(0)
}

/// What comes of questions to a server, while clocks stand.
const SERVED: &[Eventually<Synchronisation>] = &[Eventually {
    name: "convergence: n2's clock comes to show what n1's does, once it has asked",
    after: Some(|cluster| cluster.state(1).is_waiting()),
    comes: |cluster| !cluster.state(1).is_waiting() && apart(cluster, 0..2) == 0,
}];

/// What comes of a master's questions, while clocks stand. Averages are rounded.
const MASTERED: &[Eventually<Synchronisation>] = &[Eventually {
    name: "convergence: all clocks come to show the same, once n1 has asked",
    after: Some(|cluster| cluster.state(0).is_waiting()),
    comes: |cluster| !cluster.state(0).is_waiting() && apart(cluster, 0..3) <= 3,
}];

const SET: &[Goal<Synchronisation>] =
    &[("a clock is set twice", |cluster| cluster.states().any(|clock| clock.times_set() == 2))];

impl Synchronisation {
    /// How far apart two clocks may drift in some time by their own reckoning.
    fn drift(&self, elapsed: Micros) -> i64 {
        2 * self.drift_most * elapsed.0 / 1_000_000 + i64::from(self.drift_most > 0)
    }

    /// How far a client may be from its server, by its own knowledge; none if it was never set by one.
    fn granted(&self, clock: &Clock) -> Option<i64> {
        let sample = clock.applied()?;
        let since_question = Micros(clock.oscillator().0 - sample.at.0 + sample.round_trip.0);
        let whole = sample.round_trip.0 / 2 + self.drift(since_question) + 2 * TICK.0;
        Some(whole * self.bound / 100)
    }

    /// How far apart any two clocks may be in the end.
    fn close(&self) -> i64 {
        let since = Micros(9 * self.every.as_micros() as i64 + 10 * self.delay.0);
        2 * self.delay.0 + 2 * self.drift(since) + 4 * TICK.0
    }
}

fn spread(members: &Members<'_, Clock>) -> i64 {
    let shown = || members.live().map(|(_, clock)| clock.shows().0);
    shown().max().unwrap_or(0) - shown().min().unwrap_or(0)
}

impl Harness for Synchronisation {
    type Protocol = Clock;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "half_the_round_trip",
                "A clock that was set by a server's differs from it by at most half of the round trip, plus the drift since then.",
            ),
            Claim::new("convergence", "In the end all clocks are close to each other."),
        ],
        mutants: mutants! {
            "ignores_rtt" breaks "half_the_round_trip": "A client uses the time in an answer as the time of its arrival.";
            "adjusts_the_wrong_way" breaks "convergence" in "way=1":
                "The master tells the others to set their clocks back when they are behind.";
            "reuses_numbers" breaks "half_the_round_trip" in "delay=1-200&lasts=1000&faults=crash:n2@200+10,crash:n3@400+10,crash:n2@600+10":
                "A client that has restarted numbers its questions from 1 again, and so takes late answers for new ones.";
        },
        parameters: &[
            Parameter::new(
                "way",
                0..=2,
                0,
                "how clocks are set: 0 Cristian's, 1 Berkeley's, 2 NTP's filter",
            ),
            Parameter::new(
                "spread",
                0..=100_000,
                500,
                "how far apart clocks are at the start, at the most, in ms",
            ),
            Parameter::new(
                "drift",
                0..=100_000,
                200,
                "by how much oscillators are fast or slow, at the most, in parts per million",
            ),
            Parameter::new("every", 10..=100_000, 100, "the time between two questions, in ms"),
            Parameter::new(
                "bound",
                1..=100,
                100,
                "how much of the claimed bound is allowed, in hundredths",
            ),
            Parameter::new(
                "within",
                0..=1,
                0,
                "1 if a run is no longer checked once one oscillator is two ticks ahead of another: for explorations, in which they tick at any time",
            ),
        ],
        scenarios: scenarios! {
            "a_server_is_asked" in "nodes=3&asks=n2@10,n3@20&delay=8-8&drift=0&every=1000&lasts=60":
                "n2 and n3 ask n1 for the time, and add half of the round trip.";
            "a_master_averages" in "nodes=3&way=1&asks=n1@10&delay=8-8&drift=0&every=1000&lasts=60":
                "n1 asks n2 and n3 for their time, and tells each how far it is from the average of all three.";
            "asymmetric_delay" in "nodes=2&seed=1&asks=n2@10&delay=1-1&drift=0&every=1000&lasts=300&faults=clog:200@5+8":
                "The question is slow and the answer is fast: the error of n2 is nearly half of the round trip, and no more.";
            "no_better_bound" breaks "half_the_round_trip" in "nodes=2&seed=1&asks=n2@10&delay=1-1&drift=0&every=1000&lasts=300&faults=clog:200@5+8&bound=85":
                "The same with only 85 hundredths of the bound allowed: the bound can't be any tighter.";
        },
        curves: &[Curve {
            name: "error_and_drift",
            what: "How far apart clocks are in the end, against the drift of their oscillators, where messages take from 1 to 40 ms: the filter is best as long as its old samples are good, and worst once they have drifted.",
            vary: "drift",
            x: "drift, ppm",
            values: &[0, 1_000, 10_000, 100_000],
            measure: "spread_ms",
            y: "furthest apart, ms",
            lines: &[
                Series { label: "Cristian", setup: "way=0&requests=20&lasts=1500&delay=1-40" },
                Series { label: "Berkeley", setup: "way=1&requests=20&lasts=1500&delay=1-40" },
                Series { label: "filter", setup: "way=2&requests=20&lasts=1500&delay=1-40" },
            ],
            seeds: 20,
            holds: stays_close,
        }],
        ..about!(Clock, "clock_sync", "clock/clock_sync.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    /// The server is up, and has a client.
    const TOLERATES: Option<Tolerates<Self>> =
        Some(|_, down| down.spares(NodeId(1)) && down.spared() > 1);

    fn setup() -> Setup {
        Setup {
            requests: 6,
            lasts_ms: 500,
            patience_ms: 3_000,
            loss: 10,
            duplicates: 10,
            ..Setup::default()
        }
    }

    /// The last two are clients. Clocks keep to the known drift, which those of nodes that stand still do not: they count ticks.
    fn allowed() -> Allowed {
        Allowed {
            crashes: Crashes::Last(2),
            pauses: false,
            clocks: false,
            settings: &["", "way=1", "way=2"],
            ..Allowed::default()
        }
    }

    /// Every node but the first is a client.
    fn model(setup: &Setup) -> Allowed {
        Allowed { crashes: Crashes::Last(setup.nodes - 1), ..Self::allowed() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = |name| setup.parameter(&Self::ABOUT, name);
        let mut rng = Rng::for_purpose(setup.seed, CLOCKS);
        let most = parameter("spread") * 1_000 / TICK.0;
        let starts =
            setup.ids().map(|_| Micros(MORNING.0 + rng.below(most as u64 + 1) as i64 * TICK.0));
        let starts = starts.collect();
        let drift_most = parameter("drift");
        let drifts =
            setup.ids().map(|_| rng.below(2 * drift_most as u64 + 1) as i64 - drift_most).collect();
        let way = match parameter("way") {
            0 => Way::Cristian,
            1 => Way::Berkeley,
            _ => Way::Filter,
        };
        Ok(Synchronisation {
            nodes: setup.nodes,
            way,
            starts,
            drifts,
            drift_most,
            every: Duration::from_millis(parameter("every") as u64),
            delay: Micros(setup.delay_ms.1 as i64 * 1_000),
            bound: parameter("bound"),
            is_within: parameter("within") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        let place = me.0 as usize - 1;
        let nanos = TICK.0 * 1_000 * 1_000_000 / (1_000_000 + self.drifts[place]);
        let tick = Duration::from_nanos(nanos as u64);
        Config {
            me,
            nodes: (1..=self.nodes).map(NodeId).collect(),
            way: self.way,
            starts_at: self.starts[place],
            tick_step: TICK,
            tick: tick..tick,
            every: self.every..self.every,
            mutants: self.mutants,
        }
    }

    fn requests(&self, _: u32, node: NodeId) -> Vec<Sync> {
        let is_first = node == NodeId(1);
        if is_first == (self.way == Way::Berkeley) { vec![Sync] } else { Vec::new() }
    }

    fn observe(
        &self,
        members: &Members<'_, Clock>,
        _: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        if self.is_within {
            let gone = || {
                let since = |(clock, start): (&Clock, &Micros)| clock.oscillator().0 - start.0;
                members.live().map(|(_, clock)| clock).zip(&self.starts).map(since)
            };
            let apart = gone().max().unwrap_or(0) - gone().min().unwrap_or(0);
            facts.is_off |= apart > TICK.0;
        }
        if facts.is_off {
            lapsed(
                &["half_the_round_trip"],
                "The oscillators were further apart than the model allows.",
            );
        }
        let server = members.state(NodeId(1)).filter(|_| !facts.is_off);
        let Some(server) = server else { return Ok(()) };
        for (node, clock) in members.live().filter(|(node, _)| *node != NodeId(1)) {
            let error = Micros((clock.shows().0 - server.shows().0).abs());
            checked_if("half_the_round_trip", || self.granted(clock).is_some());
            if let Some(granted) = self.granted(clock).filter(|granted| error.0 > *granted) {
                let granted = Micros(granted);
                let what = format!("{node} is off by {error:?}, of {granted:?} granted");
                return Err(Broken::new("half_the_round_trip", what));
            }
        }
        Ok(())
    }

    fn settled(&self, members: &Members<'_, Clock>, _: &Facts) -> Result<(), Broken> {
        checked_if("convergence", || members.live().count() > 1);
        let (spread, close) = (Micros(spread(members)), Micros(self.close()));
        if spread > close {
            let what = format!("clocks are {spread:?} apart, and should be within {close:?}");
            return Err(Broken::new("convergence", what));
        }
        let is_by_server = self.way != Way::Berkeley;
        let is_due = |(node, clock): &(NodeId, &Clock)| {
            clock.times_set() == 0 && !(is_by_server && *node == NodeId(1))
        };
        match members.live().find(is_due) {
            Some((node, _)) => {
                Err(Broken::new("convergence", format!("{node}'s clock was never set")))
            }
            None => Ok(()),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, (questions, ticks), breaks| Scope {
            timers: vec![(Timer::Tick, ticks)],
            breaks,
            goals: GOALS,
            ..Scope::new(what, setup, Bounds { requests: questions, ..Bounds::default() })
        };
        vec![
            scope("one question, fourteen ticks", "nodes=2&drift=0&within=1", (1, 14), None),
            scope(
                "two questions and the filter, nine ticks",
                "nodes=2&drift=0&within=1&way=2",
                (2, 9),
                None,
            ),
            scope(
                "half of the bound",
                "nodes=2&drift=0&within=1&bound=50",
                (1, 14),
                Some("half_the_round_trip"),
            ),
            Scope {
                timers: Vec::new(),
                goals: SET,
                awaited: SERVED,
                ..scope("two questions while clocks stand", "nodes=3&drift=0", (2, 0), None)
            },
            Scope {
                timers: Vec::new(),
                goals: SET,
                awaited: MASTERED,
                ..scope("the same of a master", "nodes=3&drift=0&way=1", (2, 0), None)
            },
        ]
    }

    fn measures(&self, members: &Members<'_, Clock>, _: &Facts) -> Vec<(&'static str, f64)> {
        vec![("spread_ms", spread(members) as f64 / 1e3)]
    }
}

/// Without drift the filter is better than its newest sample; with a great one it is worse; and clocks that are half a second
/// apart at the start never stay so.
fn stays_close(lines: &[Points]) -> Result<(), String> {
    let [cristian, _, filter] = lines else { return Err("there are three ways".to_owned()) };
    if let Some((drift, spread)) = lines.iter().flatten().find(|(_, spread)| *spread > 200.0) {
        return Err(format!("clocks are {spread} ms apart with a drift of {drift} ppm"));
    }
    let (first, last) = (0, filter.len() - 1);
    if filter[first].1 >= cristian[first].1 {
        return Err("the filter is no better without drift".to_owned());
    }
    if filter[last].1 <= cristian[last].1 {
        return Err("the filter doesn't suffer from drift".to_owned());
    }
    Ok(())
}
