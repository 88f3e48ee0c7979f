//! Ricart–Agrawala mutual exclusion on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId};
use quorate_explore::Bounds;
use quorate_protocols::coordination::ricart_agrawala::{self, Config, Leave, Stamp};

use super::exclusion::{self, STAYS};
use crate::about::{About, Claim, about, mutants};
use crate::check::checked_if;
use crate::drawn::{Allowed, Crashes};
use crate::harness::{Broken, Eventually, Goal, Harness, Members, Moment, Scope, each_node};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct RicartAgrawala {
    nodes: Vec<NodeId>,
    stays: Duration,
    mutants: LabMutants,
}

const GOALS: &[Goal<RicartAgrawala>] = &[
    ("two ask at one time, and one of them is inside", |cluster| {
        let first = |state: &&ricart_agrawala::RicartAgrawala| state.asked_at() == Some(Stamp(1));
        cluster.states().filter(first).count() == 2
            && cluster.states().any(ricart_agrawala::RicartAgrawala::is_inside)
    }),
    ("one asks after another", |cluster| {
        cluster.states().any(|state| state.asked_at() == Some(Stamp(2)) && state.is_inside())
    }),
];

/// Whether a node has asked to enter and has not left since.
fn is_waiting(cluster: &Moment<'_, RicartAgrawala>, node: usize) -> bool {
    cluster.state(node).asked_at().is_some()
}

const AWAITED: &[Eventually<RicartAgrawala>] = each_node!(is_waiting, "no_starvation: ", [0 "n1", 1 "n2", 2 "n3"], " enters and leaves once it has asked");

impl Harness for RicartAgrawala {
    type Protocol = ricart_agrawala::RicartAgrawala;
    type Facts = ();

    const ABOUT: About = About {
        claims: &[
            exclusion::EXCLUSION,
            Claim::new(
                "in_turn",
                "Of the waiting nodes, the one with the earliest request, by stamp and then by id, enters first.",
            ),
            exclusion::NO_STARVATION,
        ],
        mutants: mutants! {
            "replies_while_inside" breaks "exclusion": "A node agrees to another's request while it is inside itself.";
            "forgets_the_time" breaks "in_turn": "A node does not take the maximum of its clock and a request's stamp.";
            "knows_no_names" breaks "no_starvation": "Of two nodes with the same stamp, each makes the other wait.";
        },
        parameters: &[STAYS],
        scenarios: scenarios! {
            "two_at_one_time" in "asks=n1@0,n3@0&delay=10-10&stays=15&lasts=100":
                "n1 and n3 ask at one moment of Lamport's time: the lower name goes first, and the other is answered when it leaves.";
            "who_asks_while_another_is_inside_waits" in "asks=n3@0,n1@15&delay=10-10&stays=40&lasts=100":
                "n1 asks while n3 is inside, and waits for n3 alone.";
            "a_silent_node_stops_all" breaks "no_starvation" in "asks=n1@10&delay=10-10&lasts=200&faults=crash:n2@0+100":
                "n2 is down when n1 asks, and so keeps n1 out, although it doesn't want to enter itself.";
        },
        ..about!(Coordination, "ricart_agrawala", "coordination/ricart_agrawala.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> =
        Some(Portrayal { describe: exclusion::describe, ..portrayal::PORTRAYAL });

    fn setup() -> Setup {
        Setup { nodes: 4, requests: 12, lasts_ms: 100, duplicates: 20, ..Setup::default() }
    }

    /// No message is lost, and no node crashes.
    fn allowed() -> Allowed {
        Allowed { losses: false, cuts: false, crashes: Crashes::None, ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let stays = exclusion::stays(setup, &Self::ABOUT);
        Ok(RicartAgrawala { nodes: setup.ids().collect(), stays, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        let stays = self.stays..self.stays;
        Config { me, nodes: self.nodes.clone(), stays, mutants: self.mutants }
    }

    fn requests(&self, _: u32, _: NodeId) -> Vec<()> {
        vec![()]
    }

    fn observe(
        &self,
        members: &Members<'_, ricart_agrawala::RicartAgrawala>,
        moved: NodeId,
        (): &mut (),
    ) -> Result<(), Broken> {
        exclusion::judge(members.live().filter(|(_, state)| state.is_inside()))?;
        let Some(inside) = members.state(moved).filter(|state| state.is_inside()) else {
            return Ok(());
        };
        checked_if("in_turn", || {
            members.live().any(|(node, state)| node != moved && state.asked_at().is_some())
        });
        let entered = (inside.asked_at(), moved);
        let waits_since = |node, state: &ricart_agrawala::RicartAgrawala| {
            state.asked_at().map(|stamp| (Some(stamp), node))
        };
        let is_first = |(node, state)| waits_since(node, state).is_some_and(|it| it < entered);
        match members.live().find(|(node, state)| is_first((*node, *state))) {
            Some((first, _)) => {
                Err(Broken::new("in_turn", format!("{moved} is inside, and {first} asked first")))
            }
            None => Ok(()),
        }
    }

    fn settled(
        &self,
        members: &Members<'_, ricart_agrawala::RicartAgrawala>,
        (): &(),
    ) -> Result<(), Broken> {
        exclusion::nobody_waits(members, |state| state.asked_at().is_some())
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, breaks| Scope {
            timers: vec![(Leave, 3)],
            breaks,
            goals: GOALS,
            awaited: AWAITED,
            ..Scope::new(what, setup, Bounds { requests: 3, repeats: 1, ..Bounds::default() })
        };
        vec![
            scope("three requests, one repeated message", "nodes=3", None),
            scope("a silent node", "nodes=3&faults=cut:n2@0+0", Some("no_starvation")),
        ]
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((2.0, 2 * (nodes - 1)))
    }
}
