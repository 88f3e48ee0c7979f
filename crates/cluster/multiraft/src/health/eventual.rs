//! The health of eventual keys. They have no shards, so their ring counts as one, with a replica on each of its members.

use std::collections::BTreeMap;

use quorate_core::NodeId;

use super::{KeyspaceHealth, ReplicaReport, ShardHealth};
use crate::EVENTUAL;
use crate::directory::Directory;

/// The name of eventual keys among the keyspaces of a [`Health`](super::Health).
pub const EVENTUAL_KEYSPACE: &str = "eventual";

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
