//! What the first state of a new shard stands for, and what a new replica remembers.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_protocols::consensus::raft::{self, Index, Log, Membership, Snapshot, Term};

use crate::wire::{decode_snapshot, encode_snapshot};

/// The index that the first state of a shard stands for.
pub(crate) const FIRST: Index = Index(1);

/// What a store keeps of the first entry of a shard's log.
pub(crate) fn first_marker(membership: Arc<Membership>) -> Vec<u8> {
    encode_snapshot(&Snapshot { index: FIRST, term: Term(1), membership })
}

/// A member whose log knows nothing speaks for this node's memory in the root group, which has this incarnation. If the marker
/// of its state names another, this node has lost its memory since then, and perhaps what it has promised in this shard.
pub(crate) fn remember(
    marker: Option<Bytes>,
    me: NodeId,
    incarnation: u64,
    durable: &mut raft::Durable,
) {
    if durable.log != Log::default() || durable.memory_lost || durable.incarnation > 0 {
        return;
    }
    let state = marker.and_then(|marker| decode_snapshot(marker).ok());
    let member = state.and_then(|state| state.membership.get(me).cloned());
    if member.is_none_or(|member| member.incarnation == incarnation) {
        durable.incarnation = incarnation;
    } else {
        durable.memory_lost = true;
    }
}
