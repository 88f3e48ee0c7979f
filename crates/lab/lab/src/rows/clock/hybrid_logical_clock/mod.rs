//! The hybrid logical clock on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId};
use quorate_explore::Bounds;
use quorate_protocols::clock::hybrid_logical_clock::{
    Config, Event, Hybrid, Physical, Request, Stamp, Tick,
};

use super::{JUDGED, is_judged, others};
use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::checked;
use crate::curve::{Curve, Points, Series};
use crate::harness::{Answer, Asking, Broken, Goal, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct HybridClock {
    nodes: u64,
    skew_ms: u64,
    tick_ms: u64,
    back_ms: u64,
    /// Of a hundred requests.
    sets_back: u64,
    is_judged: bool,
    mutants: LabMutants,
}

/// What the clock of the first node shows at the start.
const MORNING: Physical = Physical(1_000);

const GOALS: &[Goal<HybridClock>] = &[
    ("a stamp is ahead of its node's clock", |cluster| {
        let mut events = cluster.states().flat_map(Hybrid::events);
        events.any(|event| event.stamp.physical > event.reading)
    }),
    ("a clock has passed a stamp that it was behind", |cluster| {
        cluster.states().any(|state| {
            let is_ahead = |event: &Event| event.stamp.physical > event.reading;
            let level = |event: &Event| event.stamp.physical == event.reading;
            let ahead = state.events().iter().position(is_ahead);
            ahead.is_some_and(|place| state.events()[place..].iter().any(level))
        })
    }),
    ("a clock was set back", |cluster| {
        cluster
            .states()
            .any(|state| state.events().windows(2).any(|pair| pair[1].reading < pair[0].reading))
    }),
];

fn judge(a: (NodeId, &Event), b: (NodeId, &Event)) -> Result<(), Broken> {
    let number = a.1.past.get(a.0);
    let is_same = a.0 == b.0 && number == b.1.past.get(a.0);
    let is_before = !is_same && b.1.past.get(a.0) >= number;
    if !is_before {
        return Ok(());
    }
    let claim = if a.0 == b.0 { "monotone" } else { "clock_condition" };
    checked(claim);
    if a.1.stamp < b.1.stamp {
        return Ok(());
    }
    let (at, other_at) = (a.1.stamp, b.1.stamp);
    let what =
        format!("an event of {} at {at:?} happened before one of {} at {other_at:?}", a.0, b.0);
    Err(Broken::new(claim, what))
}

/// That a counter has counted nothing but events before it with the same physical part. Those of a node that is down cannot be
/// looked at.
fn is_bounded(members: &Members<'_, Hybrid>, moved: NodeId, newest: &Event) -> Result<(), Broken> {
    if members.live().count() as u64 != members.count() {
        return Ok(());
    }
    let Stamp { physical, counter } = newest.stamp;
    let events =
        members.live().flat_map(|(node, state)| state.events().iter().map(move |it| (node, it)));
    let counted = events.filter(|(node, event)| {
        let number = event.past.get(*node);
        let is_before =
            newest.past.get(*node) >= number && (*node, number) != (moved, newest.past.get(moved));
        is_before && event.stamp.physical == physical
    });
    let counted = counted.count() as u64;
    checked("bounded");
    if counter <= counted {
        return Ok(());
    }
    let what = format!(
        "{moved} is at {:?}, and only {counted} events before have that physical part",
        newest.stamp
    );
    Err(Broken::new("bounded", what))
}

impl Harness for HybridClock {
    type Protocol = Hybrid;
    type Facts = ();

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "monotone",
                "The stamps of a node increase, even if its clock is set back or it crashes.",
            ),
            Claim::new(
                "clock_condition",
                "If an event happened before one of another node, its stamp is the smaller.",
            ),
            Claim::new(
                "close",
                "The physical part of a stamp is at least the reading of the node's clock, and at most a reading that some clock has shown before.",
            ),
            Claim::new(
                "bounded",
                "The counter of a stamp is no greater than the number of events that happened before with the same physical part.",
            ),
        ],
        mutants: mutants! {
            "physical_part_only" breaks "clock_condition": "A stamp is the reading of the node's clock.";
            "ignores_what_it_hears" breaks "clock_condition": "A node ignores the stamps of messages.";
            "forgets_its_stamp" breaks "monotone": "After a crash, a node starts again from its physical clock.";
            "counts_on" breaks "bounded": "The counter never starts again at zero, even if the physical part has increased.";
            "counts_in_the_physical_part" breaks "close": "A node adds one to the physical part instead of the counter.";
        },
        parameters: &[
            Parameter::new(
                "skew",
                0..=10_000,
                10,
                "how far the last node's clock is ahead of the first, in ms; the others are between",
            ),
            Parameter::new("tick", 1..=1_000, 1, "the time between two ticks, in ms"),
            Parameter::new(
                "back",
                1..=10_000,
                20,
                "how far a clock is set back, in ms, by those requests that do",
            ),
            Parameter::new(
                "sets_back",
                0..=100,
                20,
                "how many of a hundred requests set a clock back",
            ),
            JUDGED,
        ],
        scenarios: scenarios! {
            "the_clock_jumps_back" in "nodes=2&skew=0&tick=10&back=40&asks=n1@15,n1.1@25,n1@35,n2@55,n1@105&delay=5-5&lasts=120":
                "n1's clock is set back by 40 ms between two events: the counter goes on until the clock has caught up.";
            "a_clock_that_is_ahead" in "nodes=3&skew=30&tick=10&asks=n3@5,n1@15,n2@25,n1@65&delay=5-5&lasts=80":
                "n3's clock is 30 ms ahead. Nodes that hear of it use its physical part, and count, until their own clocks have passed it.";
            "physical_time_alone" breaks "clock_condition" in "nodes=3&skew=30&tick=10&asks=n3@5,n1@15,n2@25,n1@65&delay=5-5&lasts=80&mutant=physical_part_only":
                "The same with only the physical clock as a stamp: a message's receipt has a smaller stamp than its sending.";
        },
        curves: &[
            Curve {
                name: "lead_and_skew",
                what: "How far stamps are ahead of their nodes' clocks, at the most: never further than the clocks are apart.",
                vary: "skew",
                x: "skew, ms",
                values: &[0, 5, 10, 20, 40],
                measure: "lead_ms",
                y: "lead, ms",
                lines: &[Series {
                    label: "hybrid",
                    setup: "requests=60&lasts=200&delay=1-3&sets_back=0",
                }],
                seeds: 10,
                holds: within_the_skew,
            },
            Curve {
                name: "lead_and_load",
                what: "The same against the number of events in 200 ms, with clocks 10 ms apart: the load doesn't matter, unless one counts within the physical part.",
                vary: "requests",
                x: "requests",
                values: &[50, 200, 400],
                measure: "lead_ms",
                y: "lead, ms",
                lines: &[
                    Series { label: "hybrid", setup: "lasts=200&delay=1-3&sets_back=0&judged=0" },
                    Series {
                        label: "counts in the physical part",
                        setup: "lasts=200&delay=1-3&sets_back=0&judged=0&mutant=counts_in_the_physical_part",
                    },
                ],
                seeds: 5,
                holds: load_is_no_matter,
            },
        ],
        ..about!(Clock, "hybrid_logical_clock", "clock/hybrid_logical_clock.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    fn setup() -> Setup {
        Setup {
            requests: 12,
            lasts_ms: 200,
            loss: 20,
            duplicates: 20,
            crashes: 2,
            ..Setup::default()
        }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = |name| setup.parameter(&Self::ABOUT, name) as u64;
        Ok(HybridClock {
            nodes: setup.nodes,
            skew_ms: parameter("skew"),
            tick_ms: parameter("tick"),
            back_ms: parameter("back"),
            sets_back: parameter("sets_back"),
            is_judged: parameter("judged") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        let tick = Duration::from_millis(self.tick_ms);
        let ahead = self.skew_ms * (me.0 - 1) / self.nodes.saturating_sub(1).max(1);
        Config {
            me,
            others: others(self.nodes, me).collect(),
            starts_at: Physical(MORNING.0 + ahead),
            tick_ms: self.tick_ms,
            tick: tick..tick,
            mutants: self.mutants,
        }
    }

    fn requests(&self, _: u32, _: NodeId) -> Vec<Request> {
        vec![Request::Tell, Request::SetBack(self.back_ms)]
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        let node = asking.any_node();
        let is_set_back = asking.rng.below(100) < self.sets_back;
        Some((node, if is_set_back { Request::SetBack(self.back_ms) } else { Request::Tell }))
    }

    fn observe(
        &self,
        members: &Members<'_, Hybrid>,
        moved: NodeId,
        (): &mut (),
    ) -> Result<(), Broken> {
        let newest = members.state(moved).and_then(|state| state.events().last());
        let Some(newest) = newest.filter(|_| is_judged(&Self::ABOUT, self.is_judged)) else {
            return Ok(());
        };
        for (node, state) in members.live() {
            for event in state.events() {
                judge((node, event), (moved, newest))?;
                judge((moved, newest), (node, event))?;
            }
        }
        is_bounded(members, moved, newest)?;
        checked("close");
        if (newest.reading..=newest.newest).contains(&newest.stamp.physical) {
            return Ok(());
        }
        let (stamp, own, all) = (newest.stamp, newest.reading.0, newest.newest.0);
        let what =
            format!("{moved} is at {stamp:?}, its clock at {own}, and no clock was past {all}");
        Err(Broken::new("close", what))
    }

    fn vouch(&self, answer: &Answer<'_, Hybrid>, _: &Self::Facts) -> Result<(), Broken> {
        let is_of_an_event = answer.state.events().iter().any(|it| it.stamp == *answer.response);
        answer.demand("clock_condition", is_of_an_event || !matches!(answer.request, Request::Tell))
    }

    fn scopes() -> Vec<Scope<Self>> {
        vec![Scope {
            timers: vec![(Tick, 2)],
            goals: GOALS,
            ..Scope::new(
                "three requests, two ticks, one crash",
                "nodes=2&skew=2&back=2",
                Bounds { crashes: 1, repeats: 0, requests: 3, hints: 0 },
            )
        }]
    }

    fn measures(&self, members: &Members<'_, Hybrid>, (): &()) -> Vec<(&'static str, f64)> {
        let events = members.live().flat_map(|(_, state)| state.events());
        let lead = events.map(|event| event.stamp.physical.0.saturating_sub(event.reading.0)).max();
        vec![("lead_ms", lead.unwrap_or(0) as f64)]
    }
}

/// Not further ahead than the clocks are apart, give or take a tick, and with some skew at all ahead.
fn within_the_skew(lines: &[Points]) -> Result<(), String> {
    match lines[0].iter().find(|(skew, lead)| *lead > skew + 1.0 || *lead < skew - 1.0) {
        Some((skew, lead)) => Err(format!("a lead of {lead} ms with clocks {skew} ms apart")),
        None => Ok(()),
    }
}

/// The hybrid clock's lead stays within the skew of 10 ms, the other's grows with the load.
fn load_is_no_matter(lines: &[Points]) -> Result<(), String> {
    if let Some((requests, lead)) = lines[0].iter().find(|(_, lead)| *lead > 11.0) {
        return Err(format!("a lead of {lead} ms after {requests} requests"));
    }
    match lines[1].last() {
        Some((_, lead)) if *lead > 100.0 => Ok(()),
        _ => Err("counting in the physical part doesn't run ahead".to_owned()),
    }
}
