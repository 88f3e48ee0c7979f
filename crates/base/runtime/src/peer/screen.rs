//! A check of peers that the runtime does not understand, such as whether their disks belong to this cluster.

use std::fmt::Debug;

use quorate_core::NodeId;

/// What a node shows a peer in its greeting. A version without a [`Screen`] shows zeros.
pub type Badge = [u64; 2];

/// Decides which peers a node exchanges messages with. See [`Routes::set_screen`](crate::Routes::set_screen).
pub trait Screen: Debug + Send + Sync {
    /// What this node shows a peer now.
    fn badge_for(&self, peer: NodeId) -> Badge;

    /// Why a peer's new connection is refused, if it is.
    fn objection(&self, peer: NodeId, badge: Badge) -> Option<String>;

    /// Whether a connection that was accepted must end. It is asked after each read, and so must be cheap.
    fn is_revoked(&self, badge: Badge) -> bool;
}
