//! TrueTime and its commit wait on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::clock::truetime::{self, Begin, Config, Moment, Timer};

use super::others;
use super::uncertainty::{self, EPSILON, FAST, MORNING_MS, WITHIN, WORST, are_too_far_apart};
use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::{checked_if, lapsed};
use crate::curve::{Curve, Points, Series};
use crate::drawn::{Allowed, Crashes};
use crate::harness::{Broken, Eventually, Goal, Harness, Members, Scope, each_node};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct TrueTime {
    /// What each node's clock shows at the start.
    starts: Vec<u64>,
    epsilon_ms: u64,
    wait_ms: u64,
    /// How much of a hundred the first node's clock is fast.
    fast: u64,
    /// Whether runs are left unjudged from when clocks are further apart than the model allows.
    is_within: bool,
    /// What clocks show at the most.
    ends_at: Moment,
    mutants: LabMutants,
}

/// The end of time in explorations, in milliseconds after the start: the parameter `ends`.
const ENDS_MS: u64 = 6;

/// Whether a node has an open transaction that can commit before time ends. With an epsilon of 1 ms it commits when the node's
/// clock is 2 ms past the timestamp.
fn waits_before_the_end(state: &truetime::TrueTime) -> bool {
    let mut pending = state.transactions().values().filter(|it| it.took_ms.is_none());
    pending.any(|it| it.timestamp.0 + 2 <= MORNING_MS + ENDS_MS)
}

/// Whether a node has a transaction that must still commit.
fn is_waiting(cluster: &crate::harness::Moment<'_, TrueTime>, node: usize) -> bool {
    waits_before_the_end(cluster.state(node))
}

const AWAITED: &[Eventually<TrueTime>] =
    each_node!(is_waiting, "commits: what ", [0 "n1", 1 "n2"], " begins in time commits");

const COMMITS: &[Goal<TrueTime>] =
    &[("a transaction has committed", |cluster| cluster.facts().newest.is_some())];

/// What has been committed and begun.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// The transaction with the greatest timestamp of those that have committed.
    newest: Option<(Moment, NodeId)>,
    /// How many transactions have begun at each node.
    begun: SortedMap<NodeId, u64>,
    /// Clocks have been further apart than the model allows.
    is_off: bool,
    /// The greatest timestamp that a client was told. Only simulations tell.
    told: Option<Moment>,
    /// What that was when each open request began.
    open: SortedMap<(NodeId, RequestId), Option<Moment>>,
}

const GOALS: &[Goal<TrueTime>] = &[
    ("a transaction began after another had committed", |cluster| {
        let mut nodes = cluster.states().map(|state| state.transactions().values());
        let facts = cluster.facts();
        let committed = facts.newest.map(|(timestamp, _)| timestamp);
        let is_later = |timestamp| !facts.is_off && Some(timestamp) > committed;
        committed.is_some() && nodes.any(|mut all| all.any(|it| is_later(it.timestamp)))
    }),
    ("the clocks are as far apart as they may be", |cluster| {
        let clocks = || cluster.states().map(|state| state.clock().0);
        let apart = clocks().max().unwrap_or(0) - clocks().min().unwrap_or(0);
        !cluster.facts().is_off && apart == 2
    }),
];

impl Harness for TrueTime {
    type Protocol = truetime::TrueTime;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "external_consistency",
                "A transaction that begins after another has committed has the greater timestamp.",
            ),
            Claim::new("commits", "In the end every transaction has committed."),
        ],
        mutants: mutants! {
            "no_commit_wait" breaks "external_consistency" in "epsilon=20": "A transaction commits as soon as a majority has a copy.";
            "takes_the_earliest" breaks "external_consistency" in "epsilon=20":
                "The timestamp is the earliest possible time, not the latest.";
            "sends_once" breaks "commits": "A coordinator doesn't send its writes again when too few nodes have answered.";
        },
        parameters: &[
            EPSILON,
            Parameter::new(
                "wait",
                0..=200,
                100,
                "how long transactions wait, in hundredths of 2 epsilon",
            ),
            FAST,
            WORST,
            WITHIN,
            Parameter::new(
                "ends",
                0..=1_000_000,
                0,
                "after how many ms clocks stop, so that explorations may have unlimited ticks; 0 if they never stop",
            ),
        ],
        scenarios: scenarios! {
            "one_after_the_other" in "epsilon=20&worst=1&asks=n1@5,n2@50&delay=5-5&lasts=60":
                "n1's clock is 20 ms ahead, n2's 20 ms behind. n1's transaction waits for 40 ms, and n2's, which begins then, is stamped later.";
            "commit_wait_left_out" breaks "external_consistency" in "epsilon=20&worst=1&wait=0&asks=n1@5,n2@30&delay=5-5&lasts=60":
                "The same without the wait: n1's client is answered after a round trip, and n2 stamps the next transaction earlier.";
            "half_a_wait" breaks "external_consistency" in "epsilon=20&worst=1&wait=50&asks=n1@5,n2@30&delay=5-5&lasts=60":
                "Half of the wait is not enough: n2's transaction begins 25 ms after n1's.";
            "one_bad_oscillator" breaks "external_consistency" in "epsilon=20&worst=1&fast=10&asks=n1@1000,n2@1050&delay=5-5&lasts=1100":
                "n1's clock is a tenth too fast, and no node knows it: after a second it is 120 ms ahead, and a wait of 40 ms is too short.";
        },
        curves: &[Curve {
            name: "latency_and_uncertainty",
            what: "How long a transaction takes, against the uncertainty of clocks: the longer of 2 epsilon and the copies' round trip, since it waits for both at the same time.",
            vary: "epsilon",
            x: "epsilon, ms",
            values: &[1, 5, 10, 20, 40],
            measure: "latency_ms",
            y: "latency, ms",
            lines: &[
                Series { label: "5 ms to a copy", setup: "requests=5&lasts=300&delay=5-5" },
                Series { label: "20 ms to a copy", setup: "requests=5&lasts=300&delay=20-20" },
            ],
            seeds: 5,
            holds: is_the_longer_of_both,
        }],
        ..about!(Clock, "truetime", "clock/truetime.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    fn setup() -> Setup {
        Setup {
            requests: 12,
            lasts_ms: 300,
            patience_ms: 3_000,
            loss: 20,
            duplicates: 20,
            partitions: 1,
            ..Setup::default()
        }
    }

    /// Nodes do not fail, and their clocks keep to ε.
    fn allowed() -> Allowed {
        Allowed { crashes: Crashes::None, pauses: false, clocks: false, ..Allowed::default() }
    }

    fn excess(setup: &Setup) -> Option<String> {
        uncertainty::too_fast(setup, &Self::ABOUT)
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = |name| setup.parameter(&Self::ABOUT, name) as u64;
        let epsilon_ms = parameter("epsilon");
        Ok(TrueTime {
            starts: uncertainty::starts(setup, &Self::ABOUT),
            epsilon_ms,
            wait_ms: 2 * epsilon_ms * parameter("wait") / 100,
            fast: parameter("fast"),
            is_within: parameter("within") == 1,
            ends_at: match parameter("ends") {
                0 => Moment(u64::MAX),
                ends => Moment(MORNING_MS + ends),
            },
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        let fast = if me == NodeId(1) { self.fast } else { 0 };
        let tick = Duration::from_nanos(100_000_000 / (100 + fast));
        Config {
            me,
            others: others(self.starts.len() as u64, me).collect(),
            starts_at: Moment(self.starts[me.0 as usize - 1]),
            ends_at: self.ends_at,
            tick_ms: 1,
            tick: tick..tick,
            epsilon_ms: self.epsilon_ms,
            wait_ms: self.wait_ms,
            resend_interval: Duration::from_millis(100)..Duration::from_millis(150),
            mutants: self.mutants,
        }
    }

    fn requests(&self, _: u32, _: NodeId) -> Vec<Begin> {
        vec![Begin]
    }

    fn observe(
        &self,
        members: &Members<'_, truetime::TrueTime>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        if self.is_within {
            let clocks = members.live().map(|(_, state)| state.clock().0);
            facts.is_off |= are_too_far_apart(clocks, self.epsilon_ms);
        }
        if facts.is_off {
            lapsed(&["external_consistency"], uncertainty::TOO_FAR_APART);
        }
        let Some(state) = members.state(moved).filter(|_| !facts.is_off) else { return Ok(()) };
        let begun = facts.begun.entry(moved).or_default();
        for (number, transaction) in state.transactions().range(*begun + 1..) {
            *begun = *number;
            checked_if("external_consistency", || facts.newest.is_some());
            let timestamp = transaction.timestamp;
            if let Some((before, node)) = facts.newest.filter(|(before, _)| timestamp <= *before) {
                let what = format!(
                    "{moved} begins a transaction at {timestamp:?}, and one of {node} at {before:?} has committed"
                );
                return Err(Broken::new("external_consistency", what));
            }
        }
        let committed = state.transactions().values().filter(|it| it.took_ms.is_some());
        let newest = committed.map(|transaction| (transaction.timestamp, moved)).max();
        facts.newest = facts.newest.max(newest);
        Ok(())
    }

    fn asked(&self, node: NodeId, id: RequestId, _: &Begin, facts: &mut Facts) {
        facts.open.insert((node, id), facts.told);
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        &truetime::Committed(at): &truetime::Committed,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        facts.told = facts.told.max(Some(at));
        match facts.open.remove(&(node, id)).flatten() {
            Some(before) if at <= before && !facts.is_off => {
                let what = format!(
                    "a client of {node} is told {at:?}, and began when another had been told {before:?}"
                );
                Err(Broken::new("external_consistency", what))
            }
            _ => Ok(()),
        }
    }

    fn settled(&self, members: &Members<'_, truetime::TrueTime>, _: &Facts) -> Result<(), Broken> {
        for (node, state) in members.live() {
            let mut all = state.transactions().iter();
            if let Some((number, _)) = all.find(|(_, transaction)| transaction.took_ms.is_none()) {
                let what = format!("transaction {number} of {node} has not committed");
                return Err(Broken::new("commits", what));
            }
        }
        members.are_answered("commits")
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, breaks| Scope {
            timers: vec![(Timer::Tick, 8)],
            breaks,
            goals: GOALS,
            ..Scope::new(what, setup, Bounds { crashes: 0, repeats: 0, requests: 2, hints: 0 })
        };
        let endless = |what, setup, breaks| Scope {
            bounds: Bounds { crashes: 0, repeats: 0, requests: 1, hints: 0 },
            timers: vec![(Timer::Tick, UNBOUNDED), (Timer::Retry, UNBOUNDED)],
            goals: COMMITS,
            awaited: AWAITED,
            ..scope(what, setup, breaks)
        };
        vec![
            scope(
                "two transactions, epsilon a tick, eight ticks in any order within it",
                "nodes=2&epsilon=1&worst=1&within=1",
                None,
            ),
            scope(
                "a wait that is one tick short of 2 epsilon",
                "nodes=2&epsilon=1&worst=1&within=1&wait=50",
                Some("external_consistency"),
            ),
            endless(
                "one transaction, and clocks with unlimited ticks that show at most six",
                "nodes=2&epsilon=1&worst=1&within=1&ends=6",
                None,
            ),
            endless(
                "two nodes that are cut off from each other for good",
                "nodes=2&epsilon=1&worst=1&within=1&ends=6&faults=cut:n1@0+1000",
                Some("commits"),
            ),
        ]
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((2.0, 2 * (nodes - 1)))
    }

    fn measures(
        &self,
        members: &Members<'_, truetime::TrueTime>,
        _: &Facts,
    ) -> Vec<(&'static str, f64)> {
        let all = members.live().flat_map(|(_, state)| state.transactions().values());
        let took: Vec<f64> = all.filter_map(|it| it.took_ms).map(|took| took as f64).collect();
        if took.is_empty() {
            return Vec::new();
        }
        vec![("latency_ms", took.iter().sum::<f64>() / took.len() as f64)]
    }
}

/// The longer of 2ε and a round trip, give or take two ticks.
fn is_the_longer_of_both(lines: &[Points]) -> Result<(), String> {
    for (points, round_trip) in lines.iter().zip([10.0, 40.0]) {
        for (epsilon, latency) in points {
            let expected = f64::max(2.0 * epsilon, round_trip);
            if (latency - expected).abs() > 2.0 {
                return Err(format!(
                    "{latency} ms with an epsilon of {epsilon} ms, for {expected}"
                ));
            }
        }
    }
    Ok(())
}
