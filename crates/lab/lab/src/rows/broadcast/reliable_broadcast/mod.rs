//! Reliable broadcast on show.

use quorate_core::{LabMutants, NodeId};
use quorate_protocols::broadcast::Line;
use quorate_protocols::broadcast::reliable_broadcast::ReliableBroadcast;

use super::conversation::{self, AGREEMENT, Conversation, INTEGRITY, SENDER_DIES, Said};
use crate::about::{About, about, mutants};
use crate::harness::{Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct Reliable(Conversation);

const GOALS: &[Goal<Reliable>] =
    &[("every node delivers two parcels", conversation::all_deliver_two)];

impl Harness for Reliable {
    type Protocol = ReliableBroadcast<Line>;
    conversation::clients!(0);

    const ABOUT: About = About {
        claims: &[INTEGRITY, AGREEMENT],
        mutants: mutants! {
            "does_not_relay" breaks "agreement" in SENDER_DIES:
                "A node does not relay parcels of others.";
            "never_sends_again" breaks "agreement": "A node assumes that each message that it has sent has arrived.";
            "delivers_every_copy" breaks "integrity": "A node delivers each parcel that arrives, without checking whether it has delivered it before.";
        },
        scenarios: scenarios! {
            "the_sender_dies_half_way" in "asks=n1@0&delay=10-10&faults=cut:n3@0+15,crash:n1@12+5000&lasts=1000&patience=0":
                "n1 sends its parcel only to n2 and dies. n2 relays it to n3.";
            "everything_is_lost_at_first" in "asks=n1@0&delay=10-10&faults=loss:100@0+70&lasts=100":
                "No message arrives for a while. Nodes that have a parcel send it again until every node has it.";
        },
        ..about!(Broadcast, "reliable_broadcast", "broadcast/reliable_broadcast.rs")
    };

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spared() > 0);

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        Ok(Reliable(Conversation::new(setup, mutants)))
    }

    fn observe(
        &self,
        members: &Members<'_, Self::Protocol>,
        moved: NodeId,
        said: &mut Said,
    ) -> Result<(), Broken> {
        let Some(node) = members.state(moved) else { return Ok(()) };
        conversation::integrity(moved, node.delivered().iter().cloned(), node.delivered(), said)
    }

    fn scopes() -> Vec<Scope<Self>> {
        conversation::scopes(GOALS)
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((2.0, nodes * (nodes - 1)))
    }
}
