//! Finds the members that do not answer at the peer URLs that the cluster knows.
//!
//! A node that is started at another address calls the others, and tells them where to call it back. So it may serve as before,
//! but the list of members is out of date. If the node cannot say where it is, because it listens at `0.0.0.0`, the others never
//! reach it, and it finds no leader.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_duties::LocalNode;
use quorate_duties::peers::PeerError;
use quorate_duties::service::Member;

use crate::calls::ReadClock;
use crate::known_members;

const CHECK_PEERS_EVERY: Duration = Duration::from_secs(10);
/// How often a node checks whether it is at its own peer URL, until it is.
const FIND_SELF_EVERY: Duration = Duration::from_secs(3);

/// Knows the node's connections and listeners, and takes the findings of the check.
pub trait AddressWatch: Send + Sync {
    /// Whether the node listens for its peers. If not, another program may have the port of its peer URL.
    fn is_listening(&self) -> bool;

    /// Whether a peer is connected to this node.
    fn is_calling(&self, peer: NodeId) -> bool;

    /// The addresses of a member's peer URLs.
    fn known_addresses(&self, member: &Member) -> Vec<String>;

    /// A member calls this node, and cannot be reached at its peer URLs.
    fn on_unreachable(&self, member: &Member);

    /// This node does not answer at its own peer URLs.
    fn on_own_unreachable(&self, own: &Member);
}

pub(crate) fn start(node: &LocalNode, watch: Arc<dyn AddressWatch>) {
    node.spawn("peer addresses", check_peers(node.clone(), watch.clone()));
    if watch.is_listening() {
        node.spawn("own address", find_self(node.clone(), watch));
    }
}

/// Root's leader checks the members that call it.
async fn check_peers(node: LocalNode, watch: Arc<dyn AddressWatch>) {
    while let Ok(status) = node.status().await {
        if status.leader == Some(node.me()) {
            for member in known_members(&node).await.iter().filter(|it| it.node != node.me()) {
                // A member that starts during the calls has not moved.
                if watch.is_calling(member.node) && !is_reachable(&node, member).await {
                    watch.on_unreachable(member);
                }
            }
        }
        node.next_round(CHECK_PEERS_EVERY).await;
    }
}

async fn is_reachable(node: &LocalNode, member: &Member) -> bool {
    for address in node.peer_addresses(member) {
        let answer = node.call_address(&address, &ReadClock {}).await;
        if !matches!(answer, Err(PeerError::Unreachable(_))) {
            return true;
        }
    }
    false
}

/// The node may have been started at another peer URL than the cluster knows, or that URL may have been changed.
async fn find_self(node: LocalNode, watch: Arc<dyn AddressWatch>) {
    let mut found_at = Vec::new();
    while node.status().await.is_ok() {
        node.next_round(FIND_SELF_EVERY).await;
        let members = known_members(&node).await;
        let Some(own) = members.iter().find(|it| it.node == node.me()) else { continue };
        if found_at == own.info.peer_urls {
            continue;
        }
        if is_own(&node, &watch.known_addresses(own)).await {
            found_at.clone_from(&own.info.peer_urls);
        } else {
            watch.on_own_unreachable(own);
        }
    }
}

/// Whether this very process answers at one of these addresses.
async fn is_own(node: &LocalNode, addresses: &[String]) -> bool {
    let ticket = node.open_ticket();
    for address in addresses {
        if node.confirm_ticket(address, ticket.number).await == Ok(Some(true)) {
            return true;
        }
    }
    false
}
