//! The Lamport clock on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId};
use quorate_explore::Bounds;
use quorate_protocols::clock::lamport_clock::{self, Config, Request};

use super::others;
use crate::about::{About, Claim, about, mutants};
use crate::check::checked_if;
use crate::harness::{Answer, Broken, Goal, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct Lamport {
    nodes: u64,
    mutants: LabMutants,
}

const GOALS: &[Goal<Lamport>] = &[("an event happened after one of another node", |cluster| {
    cluster.states().any(|state| state.events().iter().any(|event| event.past.len() > 1))
})];

impl Harness for Lamport {
    type Protocol = lamport_clock::Lamport;
    type Facts = ();

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "clock_condition",
                "If one event happened before another, its stamp is the smaller.",
            ),
            Claim::new("total_order", "No two events have the same stamp and node."),
        ],
        mutants: mutants! {
            "ignores_what_it_hears" breaks "clock_condition": "A node does not take the maximum of its counter and a message's stamp.";
            "keeps_its_stamp" breaks "total_order": "A node does not increment its counter between two events of its own.";
        },
        scenarios: scenarios! {
            "transfers_in_order" in "seed=4&requests=6&lasts=60":
                "Three branches of a bank tell each other of transfers; a transfer that depends on another has the later stamp.";
        },
        ..about!(Clock, "lamport_clock", "clock/lamport_clock.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    fn setup() -> Setup {
        Setup { requests: 12, loss: 20, duplicates: 20, crashes: 2, ..Setup::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        Ok(Lamport { nodes: setup.nodes, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config { me, mutants: self.mutants }
    }

    fn requests(&self, _: u32, node: NodeId) -> Vec<Request> {
        others(self.nodes, node).map(Request::Tell).chain([Request::Happen]).collect()
    }

    fn observe(
        &self,
        members: &Members<'_, lamport_clock::Lamport>,
        _: NodeId,
        (): &mut (),
    ) -> Result<(), Broken> {
        let nodes: Vec<_> = members.live().collect();
        let events = || nodes.iter().flat_map(|(_, state)| state.events());
        checked_if("total_order", || events().count() > 1);
        checked_if("clock_condition", || {
            events().any(|event| event.past.values().sum::<u64>() > 1)
        });
        lamport_clock::judge(nodes.into_iter()).map_err(|(claim, what)| Broken::new(claim, what))
    }

    fn vouch(
        &self,
        answer: &Answer<'_, lamport_clock::Lamport>,
        _: &Self::Facts,
    ) -> Result<(), Broken> {
        answer.demand(
            "clock_condition",
            answer.state.events().iter().any(|event| event.stamp == *answer.response),
        )
    }

    fn scopes() -> Vec<Scope<Self>> {
        vec![Scope {
            goals: GOALS,
            ..Scope::new(
                "three requests, one crash, one repeated message",
                "nodes=3",
                Bounds { crashes: 1, repeats: 1, requests: 3, hints: 0 },
            )
        }]
    }
}
