//! How a replica begins: opening its store, the first state of a new shard, and the incarnation of a new replica.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_engine::EngineError;
use quorate_raft::{self as raft, Index, Log, Membership, Snapshot, Term};

use super::state_machine::StateMachine;
use crate::node::Config;
use crate::wire::{decode_snapshot, encode_snapshot};

/// The index that the first state of a shard stands for.
pub(crate) const FIRST: Index = Index(1);

/// The store that a replica begins with.
pub(crate) struct Opened<S> {
    pub(super) store: S,
    /// Why it could not be read, if so. Then the replica waits for another's state.
    pub(super) failed: Option<EngineError>,
}

impl<S: StateMachine> Opened<S> {
    /// Opens a store while the node starts. Any error other than damage keeps the node from running.
    pub(crate) fn at_start(engine: S::Engine, config: &Config) -> Self {
        let (store, failed) = S::open(engine, config);
        Opened { store, failed }
    }

    /// Opens the store of a new replica while the node runs. After a transient error the caller tries again later. If all
    /// founders of a shard gave up their states instead, none would have a snapshot to send.
    pub(crate) fn at_birth(engine: S::Engine, config: &Config) -> Result<Self, EngineError> {
        match Opened::at_start(engine, config) {
            Opened { failed: Some(error), .. } if !error.is_damage() => Err(error),
            opened => Ok(opened),
        }
    }

    /// What the store keeps of the last entry that it has applied; none if it has no state.
    pub(crate) fn marker(&self) -> Option<Bytes> {
        Some(Bytes::copy_from_slice(self.store.applied())).filter(|marker| !marker.is_empty())
    }
}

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
