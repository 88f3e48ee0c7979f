//! Members come and go while the balancer runs, and what must hold of placement in the end.
//!
//! The cluster begins with some of its nodes, and an operator adds the others. One member goes. Either it is lost for good, at a
//! moment when all groups can do without it, or the operator keeps asking for its removal whatever state it is in, and stops it
//! as soon as that is granted. So a removal that is granted too early costs a shard its data.

use std::time::Duration;

use quorate_core::{GroupId, NodeId, SortedSet};
use quorate_duties::root_calls::{ChangeMembers, ChangePlacement, Tick};
use quorate_kafka_catalog::TopicDirectory;
use quorate_node::directory::{Directory, Kind, PlacementChange, REPLICAS, ShardEntry};
use quorate_node::service::{MemberChange, RequestBody};
use quorate_node::{Config, DEFAULT_GROUP, Node, PlacementConfig};
use quorate_raft::{Index, Membership, Raft};
use quorate_sim::{Clients, Cluster, Machines};

use crate::member_checks::WantedRemoval;
use crate::replicas::Replicas;
use crate::{members, zones};

/// So impatient that all of it happens within a run.
const PLACEMENT: PlacementConfig = PlacementConfig {
    interval: Duration::from_millis(100),
    down_after: Duration::from_millis(600),
    lost_after: Duration::from_secs(3),
    split_after: Duration::from_secs(1),
    shards_max: 6,
    split_writes_per_second: u32::MAX,
    commit_within: Duration::from_secs(2),
    split_directly_bytes: u64::MAX,
};
/// Some shards are larger than this.
const SPLIT_BYTES: u64 = 400;

/// With zones, the machines after these join as data nodes.
const VOTERS_WITH_ZONES: usize = 4;

/// How a member goes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Departure {
    /// It is lost, and is removed with its replicas.
    LostAndRemoved,
    /// It is lost, and is removed only after the balancer has replaced its replicas.
    LostAndReplaced,
    /// It is drained.
    Drained,
    /// It is drained only once all is well. Until then, it can be removed only while it is silent.
    DrainedLate,
    /// It is drained, and its removal is asked for only after that. So no shard loses a replica.
    DrainedFirst,
}

/// The operator of the members.
pub(crate) struct Growth {
    machines: Machines,
    /// How many nodes the cluster begins with.
    pub(crate) founders: usize,
    /// How many replicas the keyspace is created with.
    pub(super) replicas: u32,
    departure: Departure,
    has_zones: bool,
    /// Whether shards split by themselves. None is split or moved by hand then.
    pub(super) has_small_shards: bool,
    /// The member that goes, once it is chosen, and whether it has been removed.
    leaver: Option<NodeId>,
    has_left: bool,
    /// If set, the removal goes through the server's duty instead of straight to root.
    checked_removal: Option<WantedRemoval>,
    /// Whether the duties promote the learners.
    has_all_duties: bool,
    /// The newest entry of root that the operator has seen committed.
    commit: Index,
    tally: GrowthTally,
}

/// What became of the members in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct GrowthTally {
    /// Members that were lost while they were being given a replica.
    lost_while_joining: u32,
    /// Members that were removed while they had replicas.
    removed_with_replicas: u32,
    /// Members that were removed after all their replicas had gone.
    removed_empty: u32,
    /// Shards that have split by themselves.
    split_by_size: u32,
    /// The most replicas that data nodes had at one time while faults struck.
    on_data_nodes: u32,
    data_nodes_removed: u32,
}

impl Growth {
    pub(crate) fn new(seed: u64, machines: Machines) -> Self {
        let (departure, replicas) = [
            (Departure::LostAndRemoved, 3),
            (Departure::LostAndRemoved, 0),
            (Departure::LostAndReplaced, 3),
            (Departure::Drained, 0),
            (Departure::Drained, 2),
            (Departure::DrainedLate, 1),
            (Departure::DrainedLate, 3),
        ][(seed % 7) as usize];
        Growth {
            machines,
            founders: [1, 3, 4][(seed / 11 % 3) as usize],
            replicas,
            departure,
            has_small_shards: seed.is_multiple_of(5),
            has_zones: false,
            leaver: None,
            has_left: false,
            checked_removal: None,
            has_all_duties: false,
            commit: Index(0),
            tally: GrowthTally::default(),
        }
    }

    /// With at least three members and three replicas throughout, which other hazards rely on. Where disks are lost, the member
    /// that leaves takes no replica with it.
    pub(crate) fn with_redundancy(self, are_disks_lost: bool) -> Self {
        let departure = if are_disks_lost { Departure::DrainedFirst } else { self.departure };
        Growth { founders: self.founders.max(3), replicas: 3, departure, ..self }
    }

    /// Whether members get zones, and the last ones join as data nodes.
    pub(crate) fn with_zones(self, has_zones: bool) -> Self {
        Growth { has_zones, ..self }
    }

    pub(crate) fn with_checked_removal(self, checked_removal: Option<WantedRemoval>) -> Self {
        Growth { checked_removal, ..self }
    }

    pub(crate) fn with_all_duties(self, has_all_duties: bool) -> Self {
        Growth { has_all_duties, ..self }
    }

    pub(crate) fn configure(config: &mut Config) {
        config.placement = PLACEMENT;
    }

    pub(super) fn tally(&self) -> Vec<(&'static str, u32)> {
        let mut tally = vec![
            ("Redis shards split by size", self.tally.split_by_size),
            ("members lost while joining", self.tally.lost_while_joining),
            ("members removed with replicas", self.tally.removed_with_replicas),
            ("members removed empty", self.tally.removed_empty),
        ];
        if self.has_zones {
            tally.push(("replicas on data nodes under faults", self.tally.on_data_nodes));
            tally.push(("data nodes removed", self.tally.data_nodes_removed));
        }
        tally
    }

    /// Whether all nodes have joined, and one has left.
    pub(super) fn is_done(&self, cluster: &Cluster<'_, Node>) -> bool {
        let Some(root) = root(cluster).map(Raft::committed_membership) else { return false };
        self.has_left
            && zones::holders(root).len() == self.machines.count - 1
            && self.zone_change(root).is_none()
    }

    /// What the operator asks of root's leader now, and which node that is.
    pub(super) fn act(
        &mut self,
        directory: &Directory,
        clients: &mut Clients<'_, Node>,
    ) -> Option<(NodeId, Vec<RequestBody>)> {
        let rafts = members::rafts(DEFAULT_GROUP, &clients.cluster());
        let leaders = rafts.into_iter().filter(|(_, raft)| raft.is_leader());
        let (leader, _) = leaders.max_by_key(|(_, raft)| raft.term())?;
        let (commit, members) =
            root(&clients.cluster()).map(|it| (it.commit(), it.committed_membership().clone()))?;
        self.commit = self.commit.max(commit);
        let mut bodies = vec![Tick.into()];
        // After crashes, the nodes that are up may know less than the operator has seen.
        let placement = directory.placement().filter(|_| commit == self.commit);
        let Some(placement) = placement else { return Some((leader, bodies)) };
        if self.has_small_shards {
            let children = directory.shards().iter().filter(|shard| shard.bootstrap().is_none());
            self.tally.split_by_size = children.count() as u32;
        }
        let mut changes = Vec::new();
        if self.has_small_shards && placement.split_bytes != SPLIT_BYTES {
            changes.push(PlacementChange::SplitBytes(SPLIT_BYTES));
        }
        let pinned = directory.placed().find(|it| it.is_pinned() && clients.is_healed());
        changes.extend(pinned.map(|shard| PlacementChange::Unpin(shard.group())));
        let is_drained = matches!(self.departure, Departure::Drained | Departure::DrainedFirst)
            || (self.departure == Departure::DrainedLate && clients.is_healed());
        let leaver =
            self.leaver.filter(|it| is_drained && !self.has_left && !placement.is_draining(*it));
        changes.extend(leaver.map(PlacementChange::Drain));
        bodies.extend(changes.into_iter().map(|it| ChangePlacement(it).into()));
        bodies.extend(self.let_go(directory, &members, clients).map(|it| ChangeMembers(it).into()));
        bodies.extend(self.take_in(&members, clients).map(|it| ChangeMembers(it).into()));
        if clients.cluster().state(leader)?.level() >= zones::LEVEL {
            bodies.extend(self.zone_change(&members).map(|it| ChangeMembers(it).into()));
        }
        if !clients.is_healed() {
            let replicas = directory
                .placed()
                .flat_map(ShardEntry::nodes)
                .filter(|node| self.is_data_node(*node));
            self.tally.on_data_nodes = self.tally.on_data_nodes.max(replicas.count() as u32);
        }
        Some((leader, bodies))
    }

    fn is_data_node(&self, node: NodeId) -> bool {
        self.has_zones && node.0 as usize > VOTERS_WITH_ZONES
    }

    /// Adds the next data node, or names the next zone.
    fn zone_change(&self, members: &Membership) -> Option<MemberChange> {
        let nodes = (1..=self.machines.count as u64)
            .map(NodeId)
            .filter(|node| self.has_zones && self.leaver != Some(*node));
        nodes
            .filter(|node| self.is_data_node(*node) || members.get(*node).is_some())
            .find_map(|node| zones::next_change(node, members))
    }

    fn is_loss(&self) -> bool {
        matches!(self.departure, Departure::LostAndRemoved | Departure::LostAndReplaced)
    }

    fn take_in(
        &self,
        members: &Membership,
        clients: &mut Clients<'_, Node>,
    ) -> Option<MemberChange> {
        let mut nodes = clients
            .cluster()
            .nodes()
            .take(self.machines.count)
            .filter(|node| !self.is_data_node(*node));
        let node = nodes.find(|node| !members.is_voter(*node) && self.leaver != Some(*node))?;
        if members.get(node).is_some() {
            return (!self.has_all_duties).then_some(MemberChange::Promote { node });
        }
        let peer_urls = vec![format!("http://{node}")];
        (clients.rng().below(6) == 0).then_some(MemberChange::Add {
            node,
            peer_urls,
            is_learner: !self.has_all_duties,
        })
    }

    fn let_go(
        &mut self,
        directory: &Directory,
        members: &Membership,
        clients: &mut Clients<'_, Node>,
    ) -> Option<MemberChange> {
        let Some(node) = self.leaver else {
            self.choose_leaver(directory, members, clients);
            return None;
        };
        let has_replicas = directory.placed().any(|it| it.nodes().any(|at| at == node));
        if members.get(node).is_some() {
            let mut shards = directory.placed().chain(directory.retired());
            let waits = match self.departure {
                // A shard that is to have a replica on every member has no place for a replacement.
                Departure::LostAndReplaced => directory
                    .keyspaces()
                    .filter(|it| (it.replicas as usize) < zones::holders(members).len())
                    .any(|it| it.shards.iter().any(|shard| shard.nodes().any(|at| at == node))),
                Departure::DrainedFirst => {
                    !directory.placement().is_some_and(|it| it.is_draining(node))
                        || shards.any(|it| it.nodes().chain(it.leaving()).any(|at| at == node))
                }
                _ => false,
            };
            if let Some(wanted) = &self.checked_removal {
                wanted.set((!waits).then_some(node));
                return None;
            }
            return (!waits).then_some(MemberChange::Remove { node });
        }
        if !std::mem::replace(&mut self.has_left, true) {
            self.tally.removed_with_replicas += u32::from(has_replicas);
            self.tally.data_nodes_removed += u32::from(self.is_data_node(node));
            self.tally.removed_empty += u32::from(!has_replicas);
            clients.retire(node);
        }
        None
    }

    fn choose_leaver(
        &mut self,
        directory: &Directory,
        members: &Membership,
        clients: &mut Clients<'_, Node>,
    ) {
        let holders: Vec<NodeId> = zones::holders(members).into_keys().collect();
        if members.voters().len() < 4
            || (self.is_loss() && !can_lose_one(directory, &clients.cluster(), self.machines))
        {
            return;
        }
        let joining = directory.placed().find_map(|shard| shard.joining().next());
        if clients.rng().below(if joining.is_some() { 4 } else { 30 }) > 0 {
            return;
        }
        let node = joining.unwrap_or_else(|| *clients.rng().pick(&holders));
        self.leaver = Some(node);
        if self.is_loss() {
            self.tally.lost_while_joining += u32::from(joining.is_some());
            clients.retire(node);
        }
    }
}

/// The replica of root that knows the most.
fn root<'a>(cluster: &Cluster<'a, Node>) -> Option<&'a Raft> {
    let rafts = cluster.live().filter_map(|(_, node)| Some(node.shard(DEFAULT_GROUP)?.raft()));
    // One that is joining may not know the founders yet.
    let knowing = rafts.filter(|raft| !raft.committed_membership().members.is_empty());
    knowing.max_by_key(|raft| raft.commit())
}

/// A machine's replica of a shard, in whichever event loop it is.
fn replica<'a>(
    cluster: &Cluster<'a, Node>,
    machines: Machines,
    machine: NodeId,
    group: GroupId,
) -> Option<&'a Raft> {
    let mut loops = (0..machines.loops).filter_map(|at| cluster.state(machines.node(machine, at)));
    loops.find_map(|node| node.raft(group))
}

/// Whether each shard has three voters, and is to keep them.
fn can_lose_one(directory: &Directory, cluster: &Cluster<'_, Node>, machines: Machines) -> bool {
    let has_three = |shard: &ShardEntry| {
        let settled = || shard.nodes().filter(|node| !shard.is_joining(*node));
        let knows_all = |node: NodeId| {
            let replica = replica(cluster, machines, node, shard.group());
            replica.is_some_and(|it| settled().all(|at| it.membership().is_voter(at)))
        };
        // A node that leaves keeps its vote only until another has one. Without another, it may have lost it already.
        let is_replaced = shard.leaving().len() == 1 && shard.joining().next().is_some();
        settled().count() + usize::from(is_replaced) >= 3 && settled().all(knows_all)
    };
    directory.placed().chain(directory.retired()).all(has_three)
}

/// What is not as the balancer should leave it, if anything.
pub(crate) fn unbalanced(
    cluster: &Cluster<'_, Node>,
    machines: Machines,
    replicas: u32,
) -> Option<String> {
    let directories = cluster.live().map(|(_, node)| node.directory());
    let directory = directories.max_by_key(|directory| directory.version)?;
    for (node, state) in cluster.live() {
        if let Some((group, _)) =
            state.slot_shards().find(|it| it.1.state.store.frozen_for().is_some())
        {
            return Some(format!("{node} has a frozen replica of {group}"));
        }
    }
    if let Some(shard) = directory.former().first() {
        return Some(format!("a former shard is not dropped: {shard:?}"));
    }
    let zone_of = zones::holders(root(cluster)?.committed_membership());
    let given = if replicas == 0 { REPLICAS } else { replicas };
    let zones: SortedSet<&String> = zone_of.values().collect();
    for shard in directory.placed() {
        // The cluster may give Kafka's shards more replicas than they were created with.
        let keyspace = directory.keyspaces().find(|it| it.shards.contains(shard));
        let kafka = keyspace.filter(|it| [Kind::COORDINATORS, Kind::TOPIC].contains(&it.kind));
        let replicas = zone_of.len().min(kafka.map_or(given, |it| given.max(it.replicas)) as usize);
        let nodes: SortedSet<NodeId> = shard.nodes().collect();
        let holders = cluster.live().filter(|(_, node)| node.raft(shard.group()).is_some());
        let preferred = shard.preferred_leader();
        let raft = preferred.and_then(|node| replica(cluster, machines, node, shard.group()));
        let why = if shard.is_moving() || shard.plan().is_some() || shard.merge().is_some() {
            "is still changing"
        } else if nodes.len() != replicas || !nodes.iter().all(|node| zone_of.contains_key(node)) {
            "has the wrong replicas"
        } else if nodes.iter().map(|node| &zone_of[node]).collect::<SortedSet<_>>().len()
            < zones.len().min(replicas)
        {
            "has two replicas in one zone"
        } else if !machines.machines_of(holders.map(|(id, _)| id)).eq(shard.nodes()) {
            "is not where the directory says"
        } else if !raft.is_some_and(|it| it.is_leader() && it.membership().voters() == nodes) {
            "is not led by its preferred leader, with all its replicas"
        } else {
            continue;
        };
        return Some(format!("a shard {why}: {shard:?}"));
    }
    // With Kafka there are so many shards, of such different sizes, that the balancer need not even out their numbers.
    // Neither need it while shards differ in their load.
    if !directory.coordinators().is_empty() || directory.placed().any(|it| it.load() > 0) {
        return None;
    }
    let shards = || directory.placed();
    let load = |node: &NodeId| shards().filter(|it| it.nodes().any(|at| at == *node)).count();
    zones.into_iter().find_map(|zone| {
        let loads: Vec<usize> =
            zone_of.keys().filter(|node| zone_of[node] == *zone).map(load).collect();
        let is_even = loads.iter().max()? - loads.iter().min()? <= 1;
        (!is_even && !shards().any(ShardEntry::is_pinned))
            .then(|| format!("the members of a zone have {loads:?} replicas"))
    })
}
