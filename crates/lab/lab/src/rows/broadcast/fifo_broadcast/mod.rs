//! FIFO broadcast on show.

use quorate_core::{LabMutants, NodeId};
use quorate_protocols::broadcast::Line;
use quorate_protocols::broadcast::fifo_broadcast::FifoBroadcast;

use super::conversation::{self, AGREEMENT, Conversation, INTEGRITY, SENDER_DIES, Said};
use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::applies;
use crate::harness::{Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct Fifo {
    conversation: Conversation,
    judges_causal: bool,
}

const GOALS: &[Goal<Fifo>] = &[
    ("every node delivers two parcels", conversation::all_deliver_two),
    ("a parcel came before an earlier one of its origin", |cluster| {
        cluster.states().any(|node| node.held_back() > 0)
    }),
];

const FIFO_ORDER: Claim =
    Claim::new("fifo_order", "No node delivers a parcel before all earlier ones of its origin.");

const CAUSAL_ORDER: Claim = Claim::unpromised(
    "causal_order",
    "No node delivers a parcel before those that its origin had delivered.",
);

impl Harness for Fifo {
    type Protocol = FifoBroadcast<Line>;
    conversation::clients!(conversation);

    const ABOUT: About = About {
        claims: &[INTEGRITY, AGREEMENT, FIFO_ORDER, CAUSAL_ORDER],
        mutants: mutants! {
            "delivers_out_of_turn" breaks "fifo_order": "A node delivers a parcel as soon as it arrives.";
            "does_not_relay" breaks "agreement" in SENDER_DIES:
                "A node does not relay parcels of others.";
            "takes_the_last_for_the_next" breaks "integrity": "The check for the next parcel of an origin is off by one.";
        },
        parameters: &[Parameter::new(
            "judges_causal",
            0..=1,
            0,
            "1 if causal order is judged as well, which is not promised",
        )],
        scenarios: scenarios! {
            "the_second_overtakes_the_first" in "asks=n1@0,n1@25&delay=10-10&faults=cut:n3@0+24&lasts=100":
                "n3 misses the first of two parcels; it holds the second back until the first is sent again.";
            "a_reply_seen_before_its_question" breaks "causal_order" in "asks=n1@0,n2@25&delay=10-10&faults=cut:n3@0+24&lasts=100&judges_causal=1":
                "n1 asks and n2 replies; n3 misses the question, and delivers the reply first. FIFO order allows that.";
        },
        ..about!(Broadcast, "fifo_broadcast", "broadcast/fifo_broadcast.rs")
    };

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spared() > 0);

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let judges_causal = setup.parameter(&Self::ABOUT, "judges_causal") == 1;
        Ok(Fifo { conversation: Conversation::new(setup, mutants), judges_causal })
    }

    fn observe(
        &self,
        members: &Members<'_, Self::Protocol>,
        moved: NodeId,
        said: &mut Said,
    ) -> Result<(), Broken> {
        let Some(node) = members.state(moved) else { return Ok(()) };
        conversation::integrity(moved, node.delivered().iter().cloned(), node.delivered(), said)?;
        if applies(
            CAUSAL_ORDER.name,
            self.judges_causal,
            "FIFO order does not promise it. It is checked with judges_causal=1.",
        ) {
            conversation::causal_order(CAUSAL_ORDER.name, moved, node.delivered(), said)?;
        }
        conversation::fifo_order(FIFO_ORDER.name, moved, node.delivered())
    }

    fn scopes() -> Vec<Scope<Self>> {
        conversation::scopes(GOALS)
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((2.0, nodes * (nodes - 1)))
    }
}
