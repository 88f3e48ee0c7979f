//! Causal broadcast on show.

use quorate_core::{LabMutants, NodeId};
use quorate_protocols::broadcast::Line;
use quorate_protocols::broadcast::causal_broadcast::CausalBroadcast;

use super::conversation::{self, AGREEMENT, Conversation, INTEGRITY, SENDER_DIES, Said};
use crate::about::{About, Claim, about, mutants};
use crate::harness::{Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct Causal(Conversation);

const GOALS: &[Goal<Causal>] = &[
    ("every node delivers two parcels", conversation::all_deliver_two),
    ("a parcel is held back", |cluster| cluster.states().any(|node| node.held_back() > 0)),
];

const CAUSAL_ORDER: Claim = Claim::new(
    "causal_order",
    "No node delivers a parcel before the parcels that its origin had delivered when it broadcast it.",
);

impl Harness for Causal {
    type Protocol = CausalBroadcast<Line>;
    conversation::clients!(0);

    const ABOUT: About = About {
        claims: &[INTEGRITY, AGREEMENT, CAUSAL_ORDER],
        mutants: mutants! {
            "delivers_before_the_dependency" breaks "causal_order":
                "A node delivers a parcel as soon as it arrives, whatever its origin had delivered before.";
            "does_not_relay" breaks "agreement" in SENDER_DIES:
                "A node does not relay parcels of others.";
            "takes_the_last_for_the_next" breaks "integrity": "The check for the next parcel of an origin is off by one.";
        },
        scenarios: scenarios! {
            "a_reply_waits_for_its_question" in "asks=n1@0,n2@25&delay=10-10&faults=cut:n3@0+24&lasts=100":
                "n1 asks and n2 replies; n3 misses the question, and holds the reply back until the question is sent again.";
        },
        ..about!(Broadcast, "causal_broadcast", "broadcast/causal_broadcast.rs")
    };

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spared() > 0);

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        Ok(Causal(Conversation::new(setup, mutants)))
    }

    fn observe(
        &self,
        members: &Members<'_, Self::Protocol>,
        moved: NodeId,
        said: &mut Said,
    ) -> Result<(), Broken> {
        let Some(node) = members.state(moved) else { return Ok(()) };
        conversation::integrity(moved, node.delivered().iter().cloned(), node.delivered(), said)?;
        conversation::causal_order(CAUSAL_ORDER.name, moved, node.delivered(), said)
    }

    fn scopes() -> Vec<Scope<Self>> {
        conversation::scopes(GOALS)
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((2.0, nodes * (nodes - 1)))
    }
}
