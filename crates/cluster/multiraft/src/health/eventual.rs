//! The health of eventual keys. They have no shards, so their ring counts as one, with a replica on each of its members.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::NodeId;
use quorate_raft::Membership;

use super::{KeyspaceHealth, NodeReport, ReplicaReport, ShardHealth};
use crate::EVENTUAL;
use crate::directory::{Directory, EventualKeys};
use crate::member::holders;

/// The name of eventual keys among the keyspaces of a [`Health`](super::Health).
pub const EVENTUAL_KEYSPACE: &str = "eventual";

/// What a member of the ring has of the keys whose home it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holding {
    /// It has given no answer.
    Silent,
    /// It has answered without saying.
    Unknown,
    /// Its disk is new or the ring has changed, and not all members have sent it their keys since.
    Incomplete,
    /// All of them.
    Complete,
}

/// How many members of the ring may lack keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RingGaps {
    /// All members of the ring.
    pub members: usize,
    /// Those that have given no answer.
    pub silent: usize,
    /// Those that have answered, and are not known to be complete. After a change of the ring that is all of them.
    pub unsure: usize,
    /// Those of them that are incomplete while another is complete: their disks are being filled.
    pub refilling: usize,
}

impl RingGaps {
    /// Counts the members of a ring.
    pub fn of(keys: &EventualKeys, holding: impl Fn(NodeId) -> Holding) -> Self {
        let count = |wanted| keys.members().filter(|node| holding(*node) == wanted).count();
        let incomplete = count(Holding::Incomplete);
        RingGaps {
            members: keys.members().count(),
            silent: count(Holding::Silent),
            unsure: incomplete + count(Holding::Unknown),
            refilling: if count(Holding::Complete) > 0 { incomplete } else { 0 },
        }
    }
}

impl ReplicaReport {
    /// The report of a node's eventual keys, by a [version](crate::directory::EventualKeys::version) of the ring. They are
    /// settled if the node has all keys whose home it is; or, off the ring, none at all.
    pub fn of_eventual(version: u64, is_settled: bool) -> Self {
        ReplicaReport {
            group: EVENTUAL.0,
            term: version,
            is_sound: is_settled,
            ..ReplicaReport::default()
        }
    }
}

impl EventualKeys {
    /// Whether a member may be removed for the sake of these keys. `recent` has the members that were on the ring since all keys
    /// last were on their homes. A member that `is_draining` may still be on the ring, which follows a moment later.
    ///
    /// # Errors
    /// If it runs and has not handed its keys over, or is silent and may have the last copy of a key.
    pub fn check_removal(
        &self,
        node: NodeId,
        is_draining: bool,
        root: &Membership,
        reports: &BTreeMap<NodeId, NodeReport>,
        recent: &BTreeSet<NodeId>,
    ) -> Result<(), &'static str> {
        let Some(n) = self.active().map(|it| it.n as usize).min() else { return Ok(()) };
        let is_settled =
            |it: &ReplicaReport| it.group == EVENTUAL.0 && it.is_sound && it.term >= self.version;
        // Off the ring, a member is complete once it is empty.
        let holding = |node: NodeId| match reports.get(&node) {
            Some(NodeReport::Replicas(own)) if own.iter().any(is_settled) => Holding::Complete,
            Some(NodeReport::Replicas(_)) => Holding::Incomplete,
            _ => Holding::Silent,
        };
        let is_on_ring = |node: NodeId| self.members().any(|it| it == node);
        let RingGaps { members, silent, refilling, .. } = RingGaps::of(self, holding);
        let removed =
            recent.iter().filter(|it| root.get(**it).is_none() && !is_on_ring(**it)).count();
        let may_be_last = silent + refilling + removed >= n.min(members + removed);
        match (holding(node), is_on_ring(node)) {
            _ if holders(root).iter().all(|it| it.node != node) => Ok(()),
            (Holding::Silent, true) if may_be_last && !is_draining => Err(
                "removing a member that is down and may have the last copy of eventual keys; start it, and run quorate shards \
                 drain --wait. If it is lost for good, drain it without --wait to give those keys up",
            ),
            (Holding::Silent, _) | (Holding::Complete, false) => Ok(()),
            _ => Err(
                "removing a running member that has eventual keys; run quorate shards drain --wait first",
            ),
        }
    }
}

/// None while no prefix is active.
pub(super) fn assess(
    directory: &Directory,
    reports: &BTreeMap<NodeId, &ReplicaReport>,
) -> Option<KeyspaceHealth> {
    let keys = directory.eventual()?;
    let needed = keys.active().map(|it| it.r.max(it.w)).max()?;
    let is_settled =
        |node: &NodeId| reports.get(node).is_some_and(|it| it.is_sound && it.term == keys.version);
    let missing: Vec<u64> = keys.members().filter(|it| !is_settled(it)).map(|it| it.0).collect();
    let wanted = keys.members().count() as u32;
    let ring = ShardHealth {
        group: EVENTUAL.0,
        working: wanted - missing.len() as u32,
        wanted,
        missing,
        ..ShardHealth::default()
    };
    let mut health =
        KeyspaceHealth { name: EVENTUAL_KEYSPACE.into(), shards: 1, ..KeyspaceHealth::default() };
    health.emptied = keys.off_ring().filter(is_settled).map(|it| it.0).collect();
    if keys.members().filter(|it| reports.contains_key(it)).count() < needed as usize {
        health.unavailable.push(ring);
    } else if !ring.missing.is_empty() {
        health.under_replicated.push(ring);
    }
    Some(health)
}
