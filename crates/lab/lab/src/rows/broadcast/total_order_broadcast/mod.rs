//! Total-order broadcast on show.

use quorate_core::{LabMutants, NodeId};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::broadcast::Line;
use quorate_protocols::broadcast::reliable_broadcast::Resend;
use quorate_protocols::broadcast::total_order_broadcast::TotalOrderBroadcast;

use super::conversation::{self, AGREEMENT, Conversation, INTEGRITY, Said};
use crate::about::{About, Claim, about, mutants};
use crate::harness::{
    Asking, Broken, Eventually, Goal, Harness, Members, Moment, Scope, Tolerates, each_node,
};
use crate::scenario::scenarios;
use crate::setup::Setup;

pub(crate) struct Total(Conversation);

const GOALS: &[Goal<Total>] = &[
    ("every node delivers a parcel", |cluster| {
        cluster.states().all(|node| !node.delivered().is_empty())
    }),
    ("a parcel is held back", |cluster| cluster.states().any(|node| node.held_back() > 0)),
];

/// Whether a node still has to deliver a parcel.
fn is_waiting(cluster: &Moment<'_, Total>, node: usize) -> bool {
    cluster.state(node).held_back() > 0 || conversation::lacks_some(cluster, node)
}

const AWAITED: &[Eventually<Total>] = each_node!(is_waiting, "agreement: ", [0 "n1", 1 "n2", 2 "n3"], " delivers each parcel that has come to it or that another node has delivered");

/// Agreement for n3 alone. It fails while the sequencer is cut off.
const HELD_BACK: &[Eventually<Total>] = &[Eventually {
    name: "agreement: n3 delivers what has come to it",
    after: Some(|cluster| cluster.state(2).held_back() > 0),
    comes: |cluster| cluster.state(2).held_back() == 0,
}];

const TOTAL_ORDER: Claim = Claim::new(
    "total_order",
    "Of the sequences that two nodes have delivered, one is a prefix of the other.",
);

impl Harness for Total {
    type Protocol = TotalOrderBroadcast<Line>;
    conversation::clients!(0);

    const ABOUT: About = About {
        claims: &[INTEGRITY, AGREEMENT, TOTAL_ORDER],
        mutants: mutants! {
            "delivers_as_it_comes" breaks "total_order": "A node doesn't wait for the sequencer's note.";
            "skips_what_is_missing" breaks "total_order": "A node skips a place in the order if its parcel hasn't arrived.";
            "places_anew_after_a_crash" breaks "integrity":
                "After a crash, the sequencer gives every parcel a place, even if it has one already.";
        },
        scenarios: scenarios! {
            "two_speak_at_once" in "asks=n2@0,n3@0&delay=10-10&lasts=100":
                "n2 and n3 broadcast at the same time. The sequencer decides which parcel is first.";
            "no_sequencer_no_order" breaks "agreement" in "asks=n2@10,n3@10&delay=10-10&faults=crash:n1@0+5000&lasts=100&patience=0":
                "The sequencer is down: every node has both parcels, and none may deliver them.";
        },
        ..about!(Broadcast, "total_order_broadcast", "broadcast/total_order_broadcast.rs")
    };

    /// The sequencer is up.
    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spares(NodeId(1)));

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        Ok(Total(Conversation::new(setup, mutants)))
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Line)> {
        // The first to speak is not the sequencer, so that a run of one request shows what it usually costs.
        let any = asking.any_node();
        let node = if asking.asked == 0 { NodeId(asking.nodes) } else { any };
        Some((node, Conversation::line(asking.asked)))
    }

    fn observe(
        &self,
        members: &Members<'_, Self::Protocol>,
        moved: NodeId,
        said: &mut Said,
    ) -> Result<(), Broken> {
        let Some(node) = members.state(moved) else { return Ok(()) };
        conversation::integrity(moved, node.contents(), node.delivered(), said)?;
        let others = members.live().filter(|(other, _)| *other != moved);
        let others = others.map(|(other, state)| (other, state.delivered()));
        conversation::total_order(TOTAL_ORDER.name, (moved, node.delivered()), others)
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, requests, awaited| Scope {
            // No message is lost, so none has to be sent again.
            timers: Vec::new(),
            goals: GOALS,
            awaited,
            ..Scope::new(what, setup, Bounds { requests, ..Bounds::default() })
        };
        let both = AWAITED.split_at(2).0;
        vec![
            scope("two parcels", "nodes=2", 2, both),
            scope("one parcel of three nodes", "nodes=3", 1, AWAITED),
            Scope {
                bounds: Bounds { crashes: 1, requests: 1, ..Bounds::default() },
                timers: vec![(Resend, UNBOUNDED)],
                ..scope("one parcel, a crash", "nodes=2", 1, both)
            },
            Scope {
                breaks: Some("agreement"),
                ..scope("the sequencer is cut off", "nodes=3&faults=cut:n1@0+0", 1, HELD_BACK)
            },
        ]
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((3.0, 2 * nodes * (nodes - 1)))
    }
}
