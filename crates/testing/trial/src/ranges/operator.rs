//! The operator of a keyspace with shards: has the level raised and the shards begin, and then splits some, and moves
//! replicas there and back.

use std::time::Duration;

use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_duties::root_calls::{ChangeMembers, ChangePlacement, GetStatus, MoveReplica, Tick};
use quorate_etcd_keyspace::KeyMap;
use quorate_etcd_keyspace::client::{BeginRanges, SplitRange};
use quorate_node::directory::{Directory, PlacementChange, ShardEntry};
use quorate_node::service::{NodeResponse, RequestBody};
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_sim::{Clients, Cluster, Fault};

use super::{ask, requests};
use crate::members::directory;
use crate::replicas::Replicas;

/// How many splits and moves it asks for.
const CHANGES: u32 = 8;
/// Some shards are larger than this.
const SPLIT_BYTES: u64 = 150;

pub(super) struct Operator {
    /// With how many shards and replicas the keyspace begins.
    first: (u32, u32),
    changes_left: u32,
    /// Where the replicas of each shard were last.
    places: SortedMap<GroupId, Vec<NodeId>>,
    moves: u64,
    /// The shard whose move is to be disturbed once it has begun.
    hold_back: Option<GroupId>,
    /// Whether the keys went into shards while faults struck.
    began_under_faults: bool,
    is_at_rest: bool,
    pub(super) disturbs_moves: bool,
}

/// What is yet to happen by itself, if anything.
pub(super) fn unsettled(cluster: &Cluster<'_, Node>) -> Option<String> {
    let directory = directory(cluster);
    if directory.ranges().is_empty() {
        return Some("there are no shards".into());
    }
    for shard in directory.ranges() {
        let has = |node: &Node| node.range_shards().any(|(group, _)| group == shard.group());
        let holders = cluster.live().filter(|(_, node)| has(node)).map(|(id, _)| id);
        if !shard.is_idle() || !cluster.layout().machines_of(holders).eq(shard.nodes()) {
            return Some(format!("a shard is not in its place: {shard:?}"));
        }
        let mut replicas = cluster.live().flat_map(|(_, node)| node.range_shards());
        if !replicas.any(|(group, it)| group == shard.group() && it.raft().is_leader()) {
            return Some(format!("a shard has no leader: {shard:?}"));
        }
    }
    cluster.live().find_map(|(id, node)| {
        if node.range_shards().any(|(group, _)| directory.keys_of(group).is_none()) {
            return Some(format!("at {id}, a shard that was split is still there"));
        }
        let root = node.shard(DEFAULT_GROUP)?.store();
        let why = if root.live_keys() > 0 {
            "root has keys of its own"
        } else if root.ledger().is_none_or(|ledger| !ledger.is_empty()) {
            "the ledger is not empty"
        } else if root.ledger().is_some_and(|ledger| ledger.holders().next().is_some()) {
            "a reservation has not ended"
        } else if root.first_expired(root.lease_clock_ms()).is_some() {
            "a lease has not ended"
        } else {
            return None;
        };
        Some(format!("at {id}, {why}"))
    })
}

impl Operator {
    pub(super) fn new(shards: u32, replicas: u32) -> Self {
        Operator {
            first: (shards, replicas),
            changes_left: CHANGES,
            places: SortedMap::new(),
            moves: 0,
            hold_back: None,
            began_under_faults: false,
            is_at_rest: false,
            disturbs_moves: true,
        }
    }

    pub(super) fn tally(&self) -> [(&'static str, u64); 3] {
        let splits = (self.places.len() as u64).saturating_sub(self.first.0.into()) / 2;
        [
            ("etcd shards split", splits),
            ("etcd replicas moved", self.moves),
            ("etcd keyspaces sharded under faults", self.began_under_faults.into()),
        ]
    }

    /// Whether all is well, and nothing was left to happen at the last look.
    pub(super) fn is_at_rest(&self) -> bool {
        self.is_at_rest
    }

    /// Each node is told regularly that time has passed, as in production.
    pub(super) fn act(&mut self, clients: &mut Clients<'_, Node>) {
        let directory = directory(&clients.cluster());
        self.began_under_faults |= !directory.ranges().is_empty() && !clients.is_healed();
        self.is_at_rest = clients.is_healed() && unsettled(&clients.cluster()).is_none();
        for shard in directory.ranges().iter().filter(|shard| !shard.is_moving()) {
            let nodes: Vec<NodeId> = shard.nodes().collect();
            let before = self.places.insert(shard.group(), nodes.clone());
            let Some(before) = before.filter(|before| *before != nodes) else { continue };
            self.moves += 1;
            // The node that has left may not know it yet.
            let from = nodes.iter().find(|node| !before.contains(node));
            let to = before.iter().find(|node| !nodes.contains(node));
            if let (Some(&from), Some(&to), false) = (from, to, clients.is_healed()) {
                let node = clients.any_machine();
                ask(clients, node, MoveReplica { group: shard.group(), from, to }.into());
            }
        }
        let moving = self.hold_back.and_then(|group| directory.shard(group));
        if let Some(shard) = moving.filter(|shard| shard.is_moving() && !clients.is_healed()) {
            self.hold_back = None;
            hold_back_directory(shard, clients);
        }
        for node in clients.machines() {
            ask(clients, node, Tick.into());
            if directory.ranges().is_empty() {
                ask(clients, node, GetStatus.into());
            }
        }
        let (node, (shards, replicas)) = (clients.any_machine(), self.first);
        if directory.ranges().is_empty() {
            ask(clients, node, BeginRanges { shards, replicas }.into());
        } else if self.changes_left > 0 && !clients.is_healed() && clients.rng().below(10) == 0 {
            self.changes_left -= 1;
            let change = draw_change(&directory, clients);
            if let Some(&MoveReplica { group, .. }) = change.call() {
                self.hold_back = self.disturbs_moves.then_some(group);
            }
            ask(clients, node, change);
        }
    }

    /// Passes on to the leader what a node has to announce.
    pub(super) fn hear(response: &NodeResponse, clients: &mut Clients<'_, Node>) {
        if let Some(status) = response.reply::<GetStatus>()
            && let (Some(change), Some(leader)) = (&status.announcement, status.leader)
        {
            ask(clients, leader, ChangeMembers((**change).clone()).into());
        }
    }
}

/// Some nodes of a shard hear root's leader late for a while, and each other in time. So they go by an outdated directory.
fn hold_back_directory(shard: &ShardEntry, clients: &mut Clients<'_, Node>) {
    let leads = |node: &Node| node.shard(DEFAULT_GROUP).is_some_and(|root| root.raft().is_leader());
    let Some((leader, _)) = clients.cluster().live().find(|(_, node)| leads(node)) else { return };
    let lasts = Duration::from_millis(clients.rng().within(500..5_000));
    for node in shard.nodes().chain(shard.leaving()).filter(|node| *node != leader) {
        if clients.rng().below(2) == 0 {
            clients.inflict(Fault::SlowLink { ends: (leader, node), by: lasts, lasts });
        }
    }
}

fn draw_change(directory: &Directory, clients: &mut Clients<'_, Node>) -> RequestBody {
    let shard = clients.rng().pick(directory.ranges());
    let (with, without): (Vec<NodeId>, Vec<NodeId>) =
        clients.machines().into_iter().partition(|node| shard.nodes().any(|other| other == *node));
    let split = |group, at| SplitRange { group, at }.into();
    match clients.rng().below(12) {
        0..5 if !without.is_empty() => {
            let (from, to) = (*clients.rng().pick(&with), *clients.rng().pick(&without));
            MoveReplica { group: shard.group(), from, to }.into()
        }
        5 => ChangePlacement(PlacementChange::SplitBytes(SPLIT_BYTES)).into(),
        6..8 => split(Some(shard.group()), None),
        _ => split(None, Some(requests::any_bound(clients.rng()))),
    }
}
