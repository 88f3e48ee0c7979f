//! The health of eventual keys. They have no shards, so their ring counts as one, with a replica on each of its members.

use std::collections::BTreeMap;

use quorate_core::NodeId;

use super::{KeyspaceHealth, ReplicaReport, ShardHealth};
use crate::EVENTUAL;
use crate::directory::{Directory, EventualKeys};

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
