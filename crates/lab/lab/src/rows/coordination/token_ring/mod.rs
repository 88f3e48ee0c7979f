//! The token ring on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId};
use quorate_explore::Bounds;
use quorate_protocols::coordination::token_ring::{self, Config, Timer};

use super::exclusion::{self, STAYS};
use crate::about::{About, Parameter, about, mutants};
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Broken, Eventually, Goal, Harness, Members, Moment, Scope, each_node};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct TokenRing {
    nodes: u64,
    stays: Duration,
    /// When the token is taken to be lost.
    watch: Option<Duration>,
    mutants: LabMutants,
}

const GOALS: &[Goal<TokenRing>] = &[
    ("one is inside while another waits", |cluster| {
        let wanting = cluster.states().filter(|state| state.wants()).count();
        wanting == 2 && cluster.states().any(token_ring::TokenRing::is_inside)
    }),
    ("the last on the ring is inside", |cluster| cluster.state(2).is_inside()),
];

/// The more want to enter, the fewer messages for each; in the end one.
fn messages_fall_to_one_an_entry(lines: &[Points]) -> Result<(), String> {
    let per_entry: Vec<f64> = lines[0].iter().map(|(requests, sent)| sent / requests).collect();
    let falls = per_entry.windows(2).all(|pair| pair[1] < pair[0]);
    match (falls, per_entry.last()) {
        (true, Some(last)) if *last < 1.5 => Ok(()),
        _ => Err(format!("messages for each that enters: {per_entry:?}")),
    }
}

/// Whether a node has asked to enter and has not left since.
fn is_waiting(cluster: &Moment<'_, TokenRing>, node: usize) -> bool {
    cluster.state(node).wants()
}

const AWAITED: &[Eventually<TokenRing>] = each_node!(is_waiting, "no_starvation: ", [0 "n1", 1 "n2", 2 "n3"], " enters and leaves once it has asked");

impl Harness for TokenRing {
    type Protocol = token_ring::TokenRing;
    type Facts = ();

    const ABOUT: About = About {
        claims: &[exclusion::EXCLUSION, exclusion::NO_STARVATION],
        mutants: mutants! {
            "passes_on_what_it_uses" breaks "exclusion" in "loss=0&crashes=0":
                "A node passes the token on when it enters, not when it leaves.";
            "keeps_it_when_idle" breaks "no_starvation" in "loss=0&crashes=0&watched=0":
                "A node keeps the token until it wants to enter.";
        },
        parameters: &[
            STAYS,
            Parameter::new(
                "watched",
                0..=1,
                1,
                "1 if the first node creates another token when the old one has not returned in time, 0 if not",
            ),
        ],
        scenarios: scenarios! {
            "once_round" in "watched=0&asks=n3@1,n2@5&delay=10-10&stays=15&lasts=60":
                "The token circulates. n3 and n2 want to enter, and do so when the token reaches them, regardless of who asked first.";
            "the_token_is_lost" in "asks=n2@120,n3@130&delay=10-10&stays=30&lasts=310&faults=crash:n2@150+40":
                "n2 crashes with the token. The first node waits for the longest time of a round, and creates another.";
            "nobody_watches" breaks "no_starvation" in "watched=0&asks=n2@1,n3@5&delay=10-10&stays=30&lasts=400&faults=crash:n2@20+40":
                "n2 crashes with the token, and no node creates another.";
            "a_late_token" breaks "exclusion" in "asks=n2@1,n1@100&delay=10-10&stays=15&lasts=600&faults=pause:n2@95+400":
                "n2 is paused inside. The first node takes the token for lost, creates another, and enters too.";
        },
        curves: &[Curve {
            name: "messages",
            what: "How many messages it takes until so many have entered, which ask at nearly the same time: the busier the ring, the fewer for each.",
            vary: "requests",
            x: "requests",
            values: &[1, 4, 16, 64, 256],
            measure: "messages",
            y: "messages",
            lines: &[Series { label: "eight nodes", setup: "watched=0&nodes=8&lasts=1&stays=1" }],
            seeds: 50,
            holds: messages_fall_to_one_an_entry,
        }],
        ..about!(Coordination, "token_ring", "coordination/token_ring.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> =
        Some(Portrayal { describe: exclusion::describe, ..portrayal::PORTRAYAL });

    fn setup() -> Setup {
        Setup { requests: 8, lasts_ms: 1_000, loss: 1, crashes: 2, ..Setup::default() }
    }

    /// With its watch the ring is synchronous, and no message comes twice.
    fn allowed() -> Allowed {
        Allowed {
            delay_max_ms: 10,
            duplicates: false,
            pauses: false,
            clocks: false,
            ..Allowed::default()
        }
    }

    /// The watch waits for the longest delay of the setup. Without it, nothing may be lost.
    fn model(setup: &Setup) -> Allowed {
        match setup.parameter(&Self::ABOUT, "watched") {
            1 => Allowed { delay_max_ms: setup.delay_ms.1, ..Self::allowed() },
            _ => Allowed::reliable(),
        }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < 2 {
            return Err(format!("nodes={}: a ring needs two nodes", setup.nodes));
        }
        let stays = exclusion::stays(setup, &Self::ABOUT);
        let is_watched = setup.parameter(&Self::ABOUT, "watched") == 1;
        let round = (Duration::from_millis(setup.delay_ms.1 + 2) + stays) * setup.nodes as u32;
        let watch = is_watched.then_some(round);
        Ok(TokenRing { nodes: setup.nodes, stays, watch, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            next: NodeId(me.0 % self.nodes + 1),
            stays: self.stays..self.stays,
            watch: self.watch.map(|after| after..after),
            mutants: self.mutants,
        }
    }

    fn requests(&self, _: u32, _: NodeId) -> Vec<()> {
        vec![()]
    }

    fn observe(
        &self,
        members: &Members<'_, token_ring::TokenRing>,
        _: NodeId,
        (): &mut (),
    ) -> Result<(), Broken> {
        exclusion::judge(members.live().filter(|(_, state)| state.is_inside()))
    }

    fn settled(&self, members: &Members<'_, token_ring::TokenRing>, (): &()) -> Result<(), Broken> {
        exclusion::nobody_waits(members, |state| state.wants())
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, crashes, repeats, makes, breaks| Scope {
            timers: vec![(Timer::Leave, 4), (Timer::Make, makes)],
            breaks,
            goals: GOALS,
            awaited: AWAITED,
            ..Scope::new(what, setup, Bounds { crashes, repeats, requests: 4, hints: 0 })
        };
        let broken = Some("exclusion");
        vec![
            scope("four requests", "watched=0", 0, 0, 1, None),
            scope("four requests, the token comes twice", "watched=0", 0, 1, 1, broken),
            scope("four requests, the token is late", "watched=1", 0, 0, 2, broken),
            scope(
                "no monitoring, four requests, n2 crashes",
                "watched=0&faults=crash:n2@0+0",
                1,
                0,
                1,
                Some("no_starvation"),
            ),
        ]
    }
}
