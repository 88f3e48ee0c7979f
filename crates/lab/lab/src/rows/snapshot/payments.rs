//! The payments that clients ask for in the rows of snapshots.

use quorate_core::NodeId;
use quorate_protocols::snapshot::bank::Payment;

use crate::harness::Asking;
use crate::setup::Setup;

/// The nodes of a bank, or why it has too few or too many.
pub(super) fn nodes(setup: &Setup) -> Result<Vec<NodeId>, String> {
    if setup.nodes < 2 {
        return Err("nodes=1: a payment needs two accounts".to_owned());
    }
    if setup.nodes > 50 {
        return Err(format!("nodes={}: each pair exchanges markers, so 50 at most", setup.nodes));
    }
    Ok(setup.ids().collect())
}

/// All nodes but one.
pub(super) fn peers(nodes: &[NodeId], me: NodeId) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| *node != me).collect()
}

/// A payment to each other node. The amount tells the payer.
pub(super) fn to_each(nodes: &[NodeId], asked: u32, from: NodeId) -> Vec<Payment> {
    let payment = |to| Payment { number: asked + 1, from, to, amount: 10 * from.0 as u32 };
    peers(nodes, from).into_iter().map(payment).collect()
}

/// Any payment between two nodes.
pub(super) fn any(asking: &mut Asking<'_>) -> Payment {
    let from = asking.any_node();
    let to = NodeId((from.0 + asking.rng.below(asking.nodes - 1)) % asking.nodes + 1);
    Payment { number: asking.asked + 1, from, to, amount: asking.rng.below(40) as u32 + 1 }
}

/// A request for a payment, in words.
pub(super) fn told(payment: &Payment) -> String {
    format!("pay ${} to {}", payment.amount, payment.to)
}
