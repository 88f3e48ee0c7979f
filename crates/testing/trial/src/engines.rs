//! Faults of the stores' engines: one node's engine is damaged or has no space left; or the engines of all nodes can't be
//! read or written for a while, as in a shortage that affects all members.
//!
//! A replica whose engine can't be read still votes, and serves again once it has another replica's state. One whose engine
//! is full refuses requests that take space, until there is some again.

use std::ops::Range;
use std::time::Duration;

use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_node::Node;
use quorate_sim::{Clients, Cluster};

use crate::engine_disks::Disks;

/// How long nothing happens to an engine.
const PEACE: Range<Duration> = Duration::from_millis(20)..Duration::from_secs(2);
/// How long an engine is full, or fails.
const PASSES: Range<Duration> = Duration::from_millis(50)..Duration::from_secs(2);
/// How often a rotten engine is looked at.
const LOOK: Duration = Duration::from_millis(50);

/// What happened to engines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EngineTally {
    /// Engines that rotted.
    pub rotten: u64,
    /// The engines that were replaced by another replica's state.
    pub restored: u64,
    /// Spells in which an engine was full.
    pub full: u64,
    /// Requests that were refused because of it.
    pub refused: u64,
    /// Spells in which no node could read or write its engine.
    pub failing: u64,
}

/// What is done to engines.
pub(crate) struct Engines {
    /// The token of its wake-ups.
    token: u64,
    groups: Vec<GroupId>,
    disks: SortedMap<NodeId, Disks>,
    ill: Option<(NodeId, GroupId, Illness)>,
    pub(crate) tally: EngineTally,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Illness {
    Rotten,
    Full,
    /// At all nodes.
    Failing,
}

impl Engines {
    pub(crate) fn new(token: u64, groups: Vec<GroupId>, disks: SortedMap<NodeId, Disks>) -> Self {
        Engines { token, groups, disks, ill: None, tally: EngineTally::default() }
    }

    pub(crate) fn pause(&self, clients: &mut Clients<'_, Node>) {
        let after = clients.rng().duration_by_magnitude(&PEACE);
        clients.wake_after(after, self.token);
    }

    /// Begins or ends a fault. Without `may_rot`, it is one that passes.
    pub(crate) fn act(&mut self, may_rot: bool, clients: &mut Clients<'_, Node>) {
        if clients.is_healed() {
            return;
        }
        match self.ill {
            None => self.strike(may_rot, clients),
            Some((node, group, Illness::Rotten)) => {
                if self.is_restored(node, group, &clients.cluster()) {
                    self.tally.restored += 1;
                    self.ill = None;
                    self.pause(clients);
                } else {
                    clients.wake_after(LOOK, self.token);
                }
            }
            Some((_, _, Illness::Full | Illness::Failing)) => {
                self.relent();
                self.pause(clients);
            }
        }
    }

    fn strike(&mut self, may_rot: bool, clients: &mut Clients<'_, Node>) {
        let (node, groups) = (clients.any_node(), self.groups.clone());
        let group = *clients.rng().pick(&groups);
        let Some(disk) = self.disks.get(&node).and_then(|disks| disks.of(group)) else { return };
        let all = [Illness::Rotten, Illness::Full, Illness::Failing];
        let illness = *clients.rng().pick(if may_rot { &all } else { &all[1..] });
        self.ill = Some((node, group, illness));
        let after = match illness {
            Illness::Rotten => {
                self.tally.rotten += 1;
                disk.rot();
                LOOK
            }
            Illness::Full => {
                self.tally.full += 1;
                disk.set_full(true);
                clients.rng().duration_by_magnitude(&PASSES)
            }
            Illness::Failing => {
                self.tally.failing += 1;
                self.set_failing(group, true);
                clients.rng().duration_by_magnitude(&PASSES)
            }
        };
        clients.wake_after(after, self.token);
    }

    fn set_failing(&self, group: GroupId, is_failing: bool) {
        for disk in self.disks.values().filter_map(|disks| disks.of(group)) {
            disk.set_failing(is_failing);
        }
    }

    /// Ends what passes.
    fn relent(&mut self) {
        match self.ill.take_if(|(_, _, illness)| *illness != Illness::Rotten) {
            Some((_, group, Illness::Failing)) => self.set_failing(group, false),
            Some((node, group, _)) => {
                if let Some(disk) = self.disks.get(&node).and_then(|disks| disks.of(group)) {
                    disk.set_full(false);
                }
            }
            None => {}
        }
    }

    fn is_restored(&self, node: NodeId, group: GroupId, cluster: &Cluster<'_, Node>) -> bool {
        let is_rotten = self
            .disks
            .get(&node)
            .and_then(|disks| disks.of(group))
            .is_some_and(|disk| disk.is_rotten());
        let shard = cluster.state(node).and_then(|node| node.shard(group));
        !is_rotten && shard.is_some_and(|s| s.failure().is_none() && !s.raft().needs_snapshot())
    }

    /// Everything is well from here on. What is rotten stays so until there is another's state to take its place.
    pub(crate) fn healed(&mut self) {
        self.relent();
    }

    /// The end of the run: what was rotten was restored by then, if its replica takes part.
    pub(crate) fn settle(&mut self, cluster: &Cluster<'_, Node>) {
        if let Some((node, group, Illness::Rotten)) = self.ill {
            self.tally.restored += u64::from(self.is_restored(node, group, cluster));
        }
    }
}
