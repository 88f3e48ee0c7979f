//! An overview for operators: the members with their loads, the keyspaces, and the zones that a majority depends on.

use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_multiraft::directory::{Directory, Kind};
use quorate_placement::balancer::critical_zones;
use quorate_raft::Membership;

use crate::members::{Member, listed};

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// In the order of their ids.
    pub members: Vec<MemberLoad>,
    /// The keyspaces that have shards.
    pub keyspaces: Vec<KeyspaceSummary>,
    /// In the order of the zones' names.
    pub risks: Vec<ZoneRisk>,
}

/// What the directory assigns to a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberLoad {
    /// The member.
    pub member: Member,
    /// The number of its replicas.
    pub replicas: u32,
    /// Their reported size.
    pub bytes: u64,
    /// The recorded load of the shards that it should lead.
    pub load: u64,
}

/// One keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyspaceSummary {
    /// Its name.
    pub name: String,
    /// Its data model.
    pub kind: Kind,
    /// Its replica count.
    pub replicas: u32,
    /// The number of its shards.
    pub shards: u32,
}

/// The groups that would have no majority without a zone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ZoneRisk {
    /// The zone.
    pub zone: String,
    /// Whether root is among them.
    pub stops_root: bool,
    /// The shards among them.
    pub shards: Vec<GroupId>,
}

impl Topology {
    /// That of a cluster with these members and shards.
    pub fn of(root: &Membership, directory: &Directory) -> Self {
        let members = listed(root);
        let risks = risks(&members, directory);
        let empty =
            |member: Member| (member.node, MemberLoad { member, replicas: 0, bytes: 0, load: 0 });
        let mut loads: SortedMap<NodeId, MemberLoad> =
            members.into_iter().map(empty).collect::<SortedMap<_, _>>();
        for shard in directory.placed() {
            for node in shard.nodes() {
                let Some(load) = loads.get_mut(&node) else { continue };
                load.replicas += 1;
                load.bytes = load.bytes.saturating_add(shard.bytes());
                if shard.preferred_leader() == Some(node) {
                    load.load += u64::from(shard.load());
                }
            }
        }
        let keyspaces = directory.keyspaces().map(|keyspace| KeyspaceSummary {
            name: keyspace.name.into(),
            kind: keyspace.kind,
            replicas: keyspace.replicas,
            shards: keyspace.shards.len() as u32,
        });
        Topology { members: loads.into_values().collect(), keyspaces: keyspaces.collect(), risks }
    }
}

fn risks(members: &[Member], directory: &Directory) -> Vec<ZoneRisk> {
    let zoned = members.iter().filter(|member| !member.info.zone.is_empty());
    let zones: SortedMap<NodeId, &str> =
        zoned.map(|it| (it.node, &*it.info.zone)).collect::<SortedMap<_, _>>();
    let critical = |voters: &mut dyn Iterator<Item = NodeId>| {
        critical_zones(&voters.map(|node| zones.get(&node).copied()).collect::<Vec<_>>())
    };
    let mut risks: SortedMap<&str, ZoneRisk> = SortedMap::new();
    for zone in critical(&mut members.iter().filter(|it| !it.is_learner).map(|it| it.node)) {
        risks.entry(zone).or_default().stops_root = true;
    }
    for shard in directory.placed() {
        // Until a move is complete, the voters may be those from before it or those after it.
        let settled = shard.nodes().filter(|node| !shard.is_joining(*node));
        let before = critical(&mut settled.chain(shard.leaving()));
        for zone in before.union(&critical(&mut shard.nodes())) {
            risks.entry(zone).or_default().shards.push(shard.group());
        }
    }
    risks.into_iter().map(|(zone, risk)| ZoneRisk { zone: zone.into(), ..risk }).collect()
}
