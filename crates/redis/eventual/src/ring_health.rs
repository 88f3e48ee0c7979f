//! The health of eventual keys. They have no shards, so their ring counts as one, with a replica on each of its members.

use quorate_core::{NodeId, SortedMap, SortedSet};
use quorate_multiraft::health::{
    Health, KeyspaceHealth, NodeReport, ReplicaReport, ShardHealth, by_group,
};
use quorate_multiraft::member::holders;
use quorate_raft::Membership;

use crate::{Directory, EVENTUAL, EventualCatalog, PrefixDirectory};

/// The name of eventual keys among the keyspaces of a [`Health`].
pub const EVENTUAL_KEYSPACE: &str = quorate_catalog::GUEST_KEYSPACE;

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

/// What a node has seen of the ring since its start. A member that is down says nothing, and after a change of the ring all
/// others say that they are incomplete.
#[derive(Clone, Debug, Default)]
pub struct RingMemory {
    /// The members that were on the ring since this node last had all its keys, except those that were emptied.
    holders: SortedSet<NodeId>,
    /// The members off the ring that have handed all their keys over.
    emptied: SortedSet<NodeId>,
    /// The members whose disks were being filled when a member was last seen complete.
    refilling: SortedSet<NodeId>,
}

impl RingMemory {
    /// Notes the members of the ring. `is_complete` says that this node has all its keys.
    pub fn note_ring(&mut self, keys: &EventualCatalog, is_complete: bool) {
        self.holders.retain(|node| !is_complete && !self.emptied.contains(node));
        self.holders.extend(keys.members());
    }

    /// Notes the result of a survey.
    pub fn note_health(&mut self, keys: &EventualCatalog, health: &Health) {
        let Some(seen) = health.keyspaces.iter().find(|it| it.name == EVENTUAL_KEYSPACE) else {
            return;
        };
        self.emptied.extend(seen.emptied.iter().copied().map(NodeId));
        self.emptied.retain(|node| keys.off_ring().any(|it| it == *node));
        if seen.unavailable.iter().chain(&seen.under_replicated).all(|ring| ring.working > 0) {
            self.refilling = seen.refilling.iter().copied().map(NodeId).collect();
        }
    }
}

impl RingGaps {
    /// Counts the members of a ring.
    pub fn of(keys: &EventualCatalog, holding: impl Fn(NodeId) -> Holding) -> Self {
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

/// Compares the reports of the members with the ring.
pub trait RingHealth {
    /// Whether a report says that its node is settled, on this ring or a later one. A settled node has all keys whose home it
    /// is; or, off the ring, no keys at all.
    fn is_settled(&self, report: &ReplicaReport) -> bool;

    /// Whether a member may be removed for the sake of these keys. With `may_lose_keys`, the operator gives up what only a silent
    /// member has.
    ///
    /// # Errors
    /// If the member runs and has not transferred its keys, or is silent and may have the last copy of a key.
    fn check_removal(
        &self,
        node: NodeId,
        may_lose_keys: bool,
        root: &Membership,
        reports: &SortedMap<NodeId, NodeReport>,
        memory: &RingMemory,
    ) -> Result<(), &'static str>;
}

impl RingHealth for EventualCatalog {
    fn is_settled(&self, report: &ReplicaReport) -> bool {
        report.group == EVENTUAL.0 && report.is_sound && report.term >= self.version
    }

    fn check_removal(
        &self,
        node: NodeId,
        may_lose_keys: bool,
        root: &Membership,
        reports: &SortedMap<NodeId, NodeReport>,
        memory: &RingMemory,
    ) -> Result<(), &'static str> {
        let Some(n) = self.active().map(|it| it.n as usize).min() else { return Ok(()) };
        // Off the ring, a member is complete once it is empty.
        let holding = |node: NodeId| match reports.get(&node) {
            Some(NodeReport::Replicas(own)) if own.iter().any(|it| self.is_settled(it)) => {
                Holding::Complete
            }
            Some(NodeReport::Replicas(_)) => Holding::Incomplete,
            _ => Holding::Silent,
        };
        let is_on_ring = |node: NodeId| self.members().any(|it| it == node);
        let is_holder = |node: NodeId| holders(root).iter().any(|it| it.node == node);
        // No member of the ring becomes complete before the drained members have transferred their keys.
        let has_settled = self.members().any(|it| holding(it) == Holding::Complete);
        let has_keys =
            |node: NodeId| is_on_ring(node) || !(has_settled || memory.emptied.contains(&node));
        let has_lost_keys = |node: &NodeId| match reports.get(node) {
            Some(NodeReport::Replicas(own)) => own.iter().any(|it| it.has_lost_keys),
            _ => false,
        };
        let lacks_keys = |node: &NodeId| match holding(*node) {
            Holding::Silent => true,
            Holding::Incomplete => {
                has_settled || memory.refilling.contains(node) || has_lost_keys(node)
            }
            _ => false,
        };
        let is_removed = |node: &&NodeId| root.get(**node).is_none() && !is_on_ring(**node);
        let is_cut_short = |node: &NodeId| {
            is_holder(*node) && holding(*node) == Holding::Silent && has_keys(*node)
        };
        let gone = memory.holders.iter().filter(is_removed).count()
            + self.off_ring().filter(is_cut_short).count();
        let (lacking, members) =
            (self.members().filter(lacks_keys).count(), self.members().count());
        let may_be_last = has_keys(node) && lacking + gone >= n.min(members + gone);
        match (holding(node), is_on_ring(node)) {
            _ if !is_holder(node) => Ok(()),
            (Holding::Silent, _) if may_be_last && !may_lose_keys => Err(
                "removing a member that is down and may have the last copy of eventual keys; start it, and run quorate shards \
                 drain --wait. If it is lost for good, quorate member remove --lose-eventual-keys gives those keys up",
            ),
            (Holding::Silent, _) | (Holding::Complete, false) => Ok(()),
            _ => Err(
                "removing a running member that has eventual keys; run quorate shards drain --wait first",
            ),
        }
    }
}

/// The health of the ring, which follows that of the shards in a [`Health`]. None while no prefix is active.
pub(crate) fn assess_ring(
    directory: &Directory,
    nodes: &SortedMap<NodeId, NodeReport>,
) -> Option<KeyspaceHealth> {
    let keys = directory.eventual()?;
    let needed = keys.active().map(|it| it.r.max(it.w)).max()?;
    let reports = by_group(nodes).remove(&EVENTUAL).unwrap_or_default();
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
    let is_refilling = |node: &u64| ring.working > 0 && reports.contains_key(&NodeId(*node));
    health.refilling = ring.missing.iter().copied().filter(is_refilling).collect();
    if keys.members().filter(|it| reports.contains_key(it)).count() < needed as usize {
        health.unavailable.push(ring);
    } else if !ring.missing.is_empty() {
        health.under_replicated.push(ring);
    }
    Some(health)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EventualPrefix;

    #[test]
    fn a_disk_that_is_emptied_while_the_ring_settles_counts_as_a_lost_copy() {
        let root = Membership::of_voters((1..=3).map(NodeId));
        let prefix = EventualPrefix::new("e".into(), [2, 1, 2]);
        let pending = Directory::default().declare_eventual(&prefix, &root).unwrap().unwrap();
        let active =
            pending.decide_eventual(pending.eventual_overlap(b"e").unwrap(), true).unwrap();
        let keys = active.eventual().unwrap();
        let unsettled = |has_lost_keys| {
            NodeReport::Replicas(vec![ReplicaReport::of_guest(keys.version, false, has_lost_keys)])
        };
        for is_emptied in [false, true] {
            let reports =
                (1..).map(NodeId).zip([unsettled(false), unsettled(is_emptied), NodeReport::Down]);
            let memory = RingMemory::default();
            let outcome = keys.check_removal(NodeId(3), false, &root, &reports.collect(), &memory);
            assert_eq!(outcome.is_err(), is_emptied);
        }
    }
}
