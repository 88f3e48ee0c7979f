//! SWIM on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, SortedMap, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::detector::swim::{self, Config, Incarnation, Opinion, Timer};
use quorate_sim::Fault;

use super::watch::{Demands, Detector, Watch};
use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked_if};
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

pub(crate) struct Swim {
    nodes: Vec<NodeId>,
    helpers: u32,
    suspicion: u64,
    is_guarded: bool,
    strict: i64,
    /// How many periods a message may take.
    under_way: u64,
    mutants: LabMutants,
}

/// What the judge has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    watch: Watch,
    /// Incarnations, which outlive a crash.
    incarnations: SortedMap<NodeId, Incarnation>,
    /// The latest incarnation that the first node knows of the second, if that is not its first.
    heard: SortedMap<(NodeId, NodeId), Incarnation>,
}

impl Facts {
    /// News of a later incarnation overrides a confirmation, however old that news is: a paused node may have kept it. So
    /// detection starts again. A node that is down has no further incarnations, so that cannot go on.
    fn note_news(&mut self, observer: NodeId, state: &swim::Swim) {
        let row = (observer, NodeId(0))..=(observer, NodeId(u64::MAX));
        let before: SortedMap<_, _> = self.heard.extract_if(row, |_, _| true).collect();
        for (node, _, incarnation) in state.known().filter(|known| known.2 > Incarnation(0)) {
            if before.get(&(observer, node)).is_none_or(|before| *before < incarnation) {
                self.watch.start_again(observer, node);
            }
            self.heard.insert((observer, node), incarnation);
        }
    }
}

/// How long a period is, in milliseconds.
const PERIOD_MS: u64 = 100;
/// How many periods news may take to reach every node.
const SPREAD: u64 = 10;
/// How many periods a node may be up before the others have heard that it is back.
const KNOWN: u64 = 25;
/// How long there must be no mistake before there is said to be none any more, in periods.
const QUIET: u64 = 10;

impl Detector for swim::Swim {
    fn now(&self) -> u64 {
        self.period()
    }

    fn suspects(&self) -> SortedSet<NodeId> {
        let confirmed = self.known().filter(|(_, opinion, _)| *opinion == Opinion::Confirmed);
        confirmed.map(|(node, ..)| node).collect()
    }
}

const GOALS: &[Goal<Swim>] = &[
    ("a node is suspected", |cluster| {
        cluster.states().any(|state| state.known().any(|(_, held, _)| held == Opinion::Suspect))
    }),
    ("a suspicion is refuted, and the node that had it accepts that", |cluster| {
        cluster.states().any(|state| {
            state.suspicions() > 0
                && state.known().any(|(_, held, incarnation)| {
                    held == Opinion::Alive && incarnation > Incarnation(0)
                })
        })
    }),
    ("a node is confirmed", |cluster| {
        cluster.states().any(|state| !Detector::suspects(state).is_empty())
    }),
];

const HELPED: &[Goal<Swim>] = &[
    ("a node probes for another", |cluster| cluster.states().any(|state| state.errands() > 0)),
    ("a node is suspected although a third was asked", |cluster| {
        cluster.states().any(|state| state.suspicions() > 0)
            && cluster.states().any(|state| state.errands() > 0)
    }),
];

const CLAIMS: &[Claim] = &[
    Claim::new(
        "completeness",
        "A node that is down is confirmed by all running nodes within a round, a suspicion and the spreading of news, once none of its messages is under way. The time starts again at a node that hears of a later incarnation of it.",
    ),
    Claim::new(
        "accuracy",
        "No running node is confirmed. Claimed with strict=1, where helpers and refutations get through in time.",
    ),
    Claim::new(
        "one_bad_link",
        "A single broken link causes no suspicion. Claimed with strict=2, where there is no other fault.",
    ),
    Claim::new(
        "incarnation",
        "No node knows of an incarnation of another that the other has not reached itself.",
    ),
    Claim::new(
        "refutation",
        "Once there are no more faults, every node has refuted all suspicions, and all consider it alive.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "no_indirect_probe" breaks "one_bad_link" in "strict=2&loss=0&crashes=0&lasts=3000&faults=link:n1.n2@500+2000":
        "A node suspects another that does not answer directly, and asks no helpers.";
    "refutes_without_a_higher_incarnation" breaks "refutation" in "strict=0&loss=0&crashes=0&nodes=3&lasts=2500&patience=10000&faults=cut:n1@500+2000":
        "A node refutes a suspicion under the incarnation that is suspected.";
    "accuses_a_later_incarnation" breaks "incarnation" in "nodes=3&crashes=0&lasts=2000":
        "A node suspects another in an incarnation that only the other may begin.";
    "never_confirms" breaks "completeness" in "nodes=3&loss=0&crashes=0": "A node never confirms a suspicion.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new(
        "helpers",
        0..=10,
        3,
        "how many others are asked to probe if there was no answer",
    ),
    Parameter::new(
        "suspicion",
        1..=100,
        8,
        "how long a suspicion lasts at least, in periods of 100 ms",
    ),
    Parameter::new("lifeguard", 0..=1, 1, "1 if Lifeguard is on, 0 if not"),
    Parameter::new(
        "strict",
        0..=2,
        1,
        "0 if running nodes may be confirmed, 1 if they may only be suspected, 2 if not even that",
    ),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "slow_member" in "nodes=3&seed=2&faults=pause:n1@300+600&lasts=2000":
        "A member is paused for 600 ms and suspected. It learns that, and refutes the suspicion in time.";
    "too_slow_to_refute" breaks "accuracy" in "nodes=3&seed=2&faults=pause:n1@300+3000&lasts=4000":
        "It is paused for three seconds, and confirmed although it is up: the others cannot distinguish a pause from a crash.";
    "old_news_revives_a_dead_member" in "nodes=5&seed=3&strict=0&lifeguard=0&lasts=12000&faults=crash:n2@1000+4000,pause:n1@3291+8042,cut:n3@5434+4103,crash:n3@6486+74,crash:n2@8258+3936":
        "n3 has confirmed n2 without knowing that n2 had come back in between. A member that was paused then tells it of that later incarnation, and n3 has to suspect n2 once more.";
    "one_bad_link" in "nodes=3&strict=2&faults=link:n1.n2@200+1000&lasts=1200":
        "Two members can't reach each other. The third probes for them, and no node is suspected.";
    "asymmetric_partition" in "nodes=3&seed=1&strict=0&faults=unheard:n1@200+2500&lasts=3000":
        "One member's messages are lost, though it receives those of the others. It is confirmed, its refutations are lost too, and it is trusted again once its messages arrive.";
};

/// The sizes of the cluster in the curves.
const SIZES: &[i64] = &[4, 8, 16, 32];

const CURVES: &[Curve] = &[
    Curve {
        name: "load",
        what: "What a node has to send in a period does not grow with the number of nodes.",
        vary: "nodes",
        x: "nodes",
        values: &[10, 100, 1_000],
        measure: "load",
        y: "messages a node a period",
        lines: &[
            Series { label: "no loss", setup: "strict=0&faults=&lasts=600&patience=0" },
            Series { label: "10 % lost", setup: "strict=0&faults=&lasts=600&patience=0&loss=10" },
        ],
        seeds: 1,
        holds: load_is_flat,
    },
    Curve {
        name: "detection",
        what: "How long a crash goes unnoticed hardly grows with the number of nodes: as long as a suspicion and a few periods.",
        vary: "nodes",
        x: "nodes",
        values: SIZES,
        measure: "detection",
        y: "periods until confirmed, on average",
        lines: &[Series {
            label: "no loss",
            setup: "strict=0&lasts=6000&patience=0&faults=crash:n1@1000+5000",
        }],
        seeds: 2,
        holds: detection_is_bounded,
    },
    Curve {
        name: "false_suspicions",
        what: "The more messages are lost, the more running nodes are suspected. Helpers prevent most of that, and Lifeguard still more.",
        vary: "loss",
        x: "lost (%)",
        values: &[5, 10, 20],
        measure: "suspicions",
        y: "suspicions in 5 s",
        lines: &[
            Series {
                label: "no helpers",
                setup: "nodes=8&strict=0&faults=&helpers=0&lifeguard=0&lasts=5000&patience=0",
            },
            Series {
                label: "SWIM",
                setup: "nodes=8&strict=0&faults=&lifeguard=0&lasts=5000&patience=0",
            },
            Series {
                label: "with Lifeguard",
                setup: "nodes=8&strict=0&faults=&lasts=5000&patience=0",
            },
        ],
        seeds: 3,
        holds: helpers_help,
    },
];

fn load_is_flat(lines: &[Points]) -> Result<(), String> {
    for line in lines {
        let least = line.iter().map(|(_, load)| *load).fold(f64::INFINITY, f64::min);
        let most = line.iter().map(|(_, load)| *load).fold(0.0, f64::max);
        let is_flat = least > 1.0 && most < 1.5 * least;
        if !is_flat {
            return Err("the load depends on the number of nodes".into());
        }
    }
    Ok(())
}

fn detection_is_bounded(lines: &[Points]) -> Result<(), String> {
    let line = lines.first().ok_or("no line")?;
    let (first, last) = line.first().zip(line.last()).ok_or("no point")?;
    if last.1 < 2.0 * first.1 { Ok(()) } else { Err("it grows with the number of nodes".into()) }
}

fn helpers_help(lines: &[Points]) -> Result<(), String> {
    let [alone, plain, guarded] = lines else { return Err("three lines were expected".into()) };
    let is_ordered = alone.iter().zip(plain).all(|(alone, plain)| alone.1 > 2.0 * plain.1);
    let sum = |line: &Points| line.iter().map(|(_, suspicions)| suspicions).sum::<f64>();
    if !is_ordered {
        return Err("helpers don't help".into());
    }
    if sum(guarded) >= sum(plain) { Err("Lifeguard doesn't guard".into()) } else { Ok(()) }
}

impl Harness for Swim {
    type Protocol = swim::Swim;
    type Facts = Facts;

    const ABOUT: About = About {
        curves: CURVES,
        ..about!(Detector, "swim", "detector/swim.rs").with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS)
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spared() > 1);

    fn setup() -> Setup {
        let down = Duration::from_secs(4);
        let crash = Fault::Crash { node: NodeId(2), down, mid_write: false };
        Setup {
            nodes: 5,
            requests: 0,
            loss: 5,
            crashes: 1,
            lasts_ms: 6_000,
            faults: vec![(Duration::from_secs(1), crash)],
            ..Setup::default()
        }
    }

    /// Who stands still for longer than a suspicion lasts is confirmed though up: that is the row's boundary.
    fn allowed() -> Allowed {
        Allowed {
            settings: &["strict=0", "strict=0&lifeguard=0", "strict=0&helpers=0&nodes=3"],
            ..Allowed::default()
        }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = |name| setup.parameter(&Self::ABOUT, name);
        let latest_ms = if setup.late > 0 { setup.lasts_ms } else { 0 };
        let under_way_ms = setup.delay_ms.1 + latest_ms + setup.sync_ms;
        Ok(Swim {
            under_way: under_way_ms / PERIOD_MS,
            nodes: setup.ids().collect(),
            helpers: parameter("helpers") as u32,
            suspicion: parameter("suspicion") as u64,
            is_guarded: parameter("lifeguard") == 1,
            strict: parameter("strict"),
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.nodes.clone(),
            period: Duration::from_millis(PERIOD_MS),
            reply_timeout: Duration::from_millis(PERIOD_MS * 3 / 10),
            helpers: self.helpers,
            suspicion: self.suspicion,
            is_guarded: self.is_guarded,
            mutants: self.mutants,
        }
    }

    fn observe(
        &self,
        members: &Members<'_, swim::Swim>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(state) = members.state(moved) else { return Ok(()) };
        if state.incarnation() > Incarnation(0) {
            facts.incarnations.insert(moved, state.incarnation());
        }
        for (node, _, incarnation) in state.known() {
            checked_if("incarnation", || incarnation > Incarnation(0));
            let reached = facts.incarnations.get(&node).copied().unwrap_or_default();
            if incarnation > reached {
                let what =
                    format!("{moved} has heard of {node}.{incarnation:?}, which is at {reached:?}");
                return Err(Broken::new("incarnation", what));
            }
        }
        facts.note_news(moved, state);
        checked_if("one_bad_link", || state.period() > 0);
        if applies("one_bad_link", self.strict == 2, "It is checked with strict=2.")
            && state.suspicions() > 0
        {
            return Err(Broken::new("one_bad_link", format!("{moved} suspects a node")));
        }
        let round = 2 * members.count();
        let longest = swim::Swim::suspicion_max(&self.config(moved));
        let demands = Demands {
            // What it said last may still be under way, and then what others said of that.
            detects_within: &|_: &swim::Swim, _| round + longest + SPREAD + 2 * self.under_way,
            known_after: KNOWN,
            is_timed: true,
            accuracy: "accuracy",
            is_flawless: self.strict > 0,
        };
        facts.watch.observe(members, moved, &demands)
    }

    fn settled(&self, members: &Members<'_, swim::Swim>, facts: &Facts) -> Result<(), Broken> {
        checked_if("refutation", || members.live().count() > 1);
        let settled = facts.watch.settled(members, QUIET);
        settled.map_err(|what| Broken::new("refutation", what))
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, breaks, goals| Scope {
            timers: vec![(Timer::Period, 3)],
            breaks,
            goals,
            ..Scope::new(what, setup, Bounds::default())
        };
        vec![
            scope(
                "two members, messages that take any time",
                "nodes=2&faults=&strict=0&suspicion=2",
                None,
                GOALS,
            ),
            scope(
                "the same, and no node may be confirmed",
                "nodes=2&faults=&strict=1&suspicion=1",
                Some("accuracy"),
                &[],
            ),
            Scope {
                timers: vec![(Timer::Period, 2), (Timer::ReplyTimeout, 1)],
                ..scope(
                    "three members, of whom one is asked to help",
                    "nodes=3&faults=&strict=0&suspicion=1",
                    None,
                    HELPED,
                )
            },
        ]
    }

    fn measures(
        &self,
        members: &Members<'_, swim::Swim>,
        facts: &Facts,
    ) -> Vec<(&'static str, f64)> {
        let sum =
            |of: fn(&swim::Swim) -> u64| members.live().map(|(_, state)| of(state)).sum::<u64>();
        let periods = sum(swim::Swim::period).max(1);
        let mut measures = vec![
            ("load", sum(swim::Swim::sent) as f64 / periods as f64),
            ("suspicions", sum(swim::Swim::suspicions) as f64),
        ];
        measures.extend(facts.watch.notice().map(|periods| ("detection", periods)));
        measures
    }
}
