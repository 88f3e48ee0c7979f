//! What a node knows of its peers' processes.

use std::time::Duration;

use quorate_core::{NodeId, SortedMap};

use crate::Config;

/// For how many election timeouts a peer counts as stopping after it last said so.
const STOPPING_TIMEOUTS: u32 = 4;

/// Which peers are connected, and which are stopping.
#[derive(Debug, Default)]
pub struct Peers {
    /// The sum of this node's tick intervals. It stands still while the node is paused, so a pause is not blamed on a peer.
    now: Duration,
    /// When each connected peer was last heard.
    heard: SortedMap<NodeId, Duration>,
    /// With the run that ends.
    stopping_until: SortedMap<NodeId, (Duration, Option<u64>)>,
}

impl Peers {
    pub(crate) fn now(&self) -> Duration {
        self.now
    }

    /// Whether a peer was heard since its connection last broke.
    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.heard.contains_key(&peer)
    }

    pub(crate) fn was_heard_within(&self, peer: NodeId, time: Duration) -> bool {
        self.heard.get(&peer).is_some_and(|heard| self.now <= *heard + time)
    }

    /// Whether a node has begun a planned stop.
    pub fn is_stopping(&self, peer: NodeId) -> bool {
        self.stopping_until.contains_key(&peer)
    }

    pub(crate) fn on_heard(&mut self, peer: NodeId) {
        self.heard.insert(peer, self.now);
    }

    /// A peer, or this node itself, is stopping.
    pub(crate) fn on_stopping(&mut self, config: &Config, node: NodeId, run: Option<u64>) {
        self.stopping_until
            .insert(node, (self.now + config.raft.election_timeout * STOPPING_TIMEOUTS, run));
    }

    /// A peer has sent a request in this run. Returns whether that shows that it is back from a planned stop.
    pub(crate) fn on_run(&mut self, peer: NodeId, run: u64) -> bool {
        matches!(self.stopping_until.get(&peer), Some((_, Some(ended))) if *ended < run)
            && self.on_back(peer)
    }

    /// A peer runs. Returns whether it counted as stopping.
    pub(crate) fn on_back(&mut self, peer: NodeId) -> bool {
        self.stopping_until.remove(&peer).is_some()
    }

    /// A peer that was stopping still counts so: other nodes may name it as a leader until they have noticed too.
    pub(crate) fn on_lost(&mut self, peer: NodeId) {
        self.heard.remove(&peer);
    }

    /// Returns the peers that no longer count as stopping.
    pub(crate) fn on_tick(&mut self, config: &Config) -> Vec<NodeId> {
        self.now += config.tick_interval;
        let over = self.stopping_until.extract_if(.., |_, (until, _)| *until < self.now);
        over.map(|(peer, _)| peer).collect()
    }
}
