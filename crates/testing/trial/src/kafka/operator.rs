//! Changes the directory as brokers and their operator do: creates the coordinators and the topics, registers brokers, grows and
//! deletes topics, and moves replicas. A deleted topic is created again under its name.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{GroupId, NodeId, RequestId, SortedMap, SortedSet};
use quorate_duties::event_loops::GetLeaders;
use quorate_duties::event_loops::Propose;
use quorate_duties::root_calls::{MoveReplica, Tick};
use quorate_kafka_catalog::{
    BrokerDirectory, COORDINATOR_KEYSPACE, COORDINATORS, TOPIC_REPLICAS, TopicDirectory,
};
use quorate_multiraft::host::Leader;
use quorate_node::directory::{Directory, Kind, ShardEntry};
use quorate_node::levels::KAFKA;
use quorate_node::service::{NodeRequest, NodeResponse, RequestBody};
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_raft::properties::Properties;
use quorate_raft::{Membership, Term};
use quorate_sim::{Clients, Cluster, Machines, Workload};

use super::Setting;
use super::policy::Policy;
use crate::ensemble::Part;
use crate::members;
use crate::replicas::Replicas;

const ACT_EVERY: Duration = Duration::from_millis(100);
/// No topic grows once there are so many more partitions than topics.
const GROWN_MAX: usize = 2;

/// See the module.
pub(super) struct Operator {
    machines: Machines,
    policies: Vec<Policy>,
    scale: usize,
    coordinators: u32,
    /// Whether topics change and replicas move while faults strike.
    has_changes: bool,
    last_topic_id: u128,
    /// The newest that any node has had.
    directory: Directory,
    /// Where the replicas of each shard were last.
    places: SortedMap<GroupId, Vec<NodeId>>,
    properties: SortedMap<GroupId, Properties>,
    /// The groups of recovered coordinators. [`Properties`] cannot check them, because their logs begin at a late index.
    recovered: SortedSet<GroupId>,
    /// The nodes that have named the right leaders in their last answer.
    informed: SortedSet<NodeId>,
    /// What was yet to happen at the last look.
    unsettled: Option<String>,
    moves: u64,
    grown: u64,
    deleted: u64,
}

/// Sends a request to an event loop, unless that is down.
pub(super) fn ask(
    node: NodeId,
    request: impl Into<RequestBody>,
    clients: &mut Clients<'_, Node>,
) -> Option<RequestId> {
    clients.ask(node, NodeRequest::new(DEFAULT_GROUP, request.into()))
}

/// The event loop of a machine that takes the requests for a shard.
pub(super) fn loop_for(
    shard: &ShardEntry,
    directory: &Directory,
    machines: Machines,
    machine: NodeId,
) -> NodeId {
    machines.node(
        machine,
        crate::loops::layout_of(machines, machine).of_partition(directory, shard).0 as usize,
    )
}

impl Operator {
    pub(super) fn new(machines: Machines, setting: &Setting, has_changes: bool) -> Self {
        Operator {
            machines,
            policies: setting.policies.clone(),
            scale: setting.scale,
            coordinators: setting.coordinators,
            has_changes,
            last_topic_id: 0,
            directory: Directory::default(),
            places: SortedMap::new(),
            properties: SortedMap::new(),
            recovered: SortedSet::new(),
            informed: SortedSet::new(),
            unsettled: None,
            moves: 0,
            grown: 0,
            deleted: 0,
        }
    }

    fn shards(&self) -> impl Iterator<Item = &ShardEntry> {
        self.directory.topics().flat_map(|it| &it.shards).chain(self.directory.coordinators())
    }

    /// Counts what has changed.
    fn follow_directory(&mut self, cluster: &Cluster<'_, Node>) {
        let next = members::directory(cluster);
        if next.version <= self.directory.version {
            return;
        }
        for before in self.directory.topics() {
            match next.topics().find(|it| it.topic_id() == before.topic_id()) {
                Some(after) => self.grown += u64::from(after.shards.len() > before.shards.len()),
                None => self.deleted += 1,
            }
        }
        self.directory = next;
        let still = self.shards().filter(|it| !it.is_moving());
        for (group, nodes) in
            Vec::from_iter(still.map(|it| (it.group(), Vec::from_iter(it.nodes()))))
        {
            let before = self.places.insert(group, nodes.clone());
            self.moves += u64::from(before.is_some_and(|before| before != nodes));
        }
    }

    /// As in production, the next directory is made from that of the node which proposes it.
    fn change(&mut self, machine: NodeId, clients: &mut Clients<'_, Node>) -> Option<RequestBody> {
        let node = clients.cluster().state(machine).filter(|node| node.level() >= KAFKA)?;
        let root = node.shard(DEFAULT_GROUP)?.raft().committed_membership().clone();
        let directory = node.directory().clone();
        let missing = self.policies.iter().find(|it| directory.topic(it.name()).is_none());
        let next = if directory.coordinators().is_empty() {
            self.with_coordinators(directory, &root)?
        } else if let Some(policy) = missing {
            self.last_topic_id += 1;
            let id = self.last_topic_id.to_be_bytes();
            directory.create_topic(&policy.topic(self.scale), id, &root).ok()?
        } else if let Some(next) =
            directory.register_broker(machine, ("localhost", 9092), &[], &root)
        {
            next
        } else if clients.is_healed() || !self.has_changes {
            return None;
        } else if clients.rng().below(8) == 0 {
            return self.draw_move(clients);
        } else {
            draw_topic_change(&directory, &root, clients)?
        };
        Some(Propose(next).into())
    }

    fn with_coordinators(&self, mut directory: Directory, root: &Membership) -> Option<Directory> {
        let loops = self.machines.loops as u32;
        if self.coordinators == COORDINATORS {
            // Another keyspace comes first, or these would choose five replicas for it.
            directory.placement()?;
            return directory.create_coordinators(loops, root).ok();
        }
        if directory.shards().is_empty() {
            directory = directory.with_event_loops(loops);
        }
        if directory.version == 0 {
            directory = directory.with_placement(TOPIC_REPLICAS);
        }
        let name = (COORDINATOR_KEYSPACE, Kind::COORDINATORS);
        directory.create_keyspace(name, self.coordinators, TOPIC_REPLICAS, root).ok()
    }

    fn draw_move(&self, clients: &mut Clients<'_, Node>) -> Option<RequestBody> {
        let busy = self.directory.topics().flat_map(|it| &it.shards);
        let busy: Vec<_> = busy.chain(self.directory.coordinators().first()).collect();
        let shard = *busy.get(clients.rng().below(busy.len().max(1) as u64) as usize)?;
        let (with, without): (Vec<NodeId>, Vec<NodeId>) =
            clients.machines().into_iter().partition(|node| shard.is_at(*node));
        if with.is_empty() || without.is_empty() {
            return None;
        }
        let (from, to) = (*clients.rng().pick(&with), *clients.rng().pick(&without));
        Some(MoveReplica { group: shard.group(), from, to }.into())
    }

    /// The shards that an event loop is asked about.
    fn groups_in(&self, node: NodeId) -> Vec<GroupId> {
        let machine = self.machines.machine_of(node);
        let is_here =
            |it: &&ShardEntry| loop_for(it, &self.directory, self.machines, machine) == node;
        self.shards().filter(is_here).map(ShardEntry::group).collect()
    }

    fn is_leader(&self, group: GroupId, named: Leader, cluster: &Cluster<'_, Node>) -> bool {
        members::rafts(group, cluster).into_iter().any(|(node, raft)| {
            raft.is_leader()
                && (self.machines.machine_of(node), raft.term().0) == (named.node, named.term)
        })
    }

    fn unsettled(&self, clients: &Clients<'_, Node>) -> Option<String> {
        let is_missing = |policy: &Policy| self.directory.topic(policy.name()).is_none();
        if self.directory.coordinators().is_empty() || self.policies.iter().any(is_missing) {
            return Some("a topic or the coordinators cannot be created".into());
        }
        let (node, _) = clients.cluster().live().find(|(node, _)| !self.informed.contains(node))?;
        Some(format!("{node} does not know the leaders of Kafka's shards"))
    }
}

fn draw_topic_change(
    directory: &Directory,
    root: &Membership,
    clients: &mut Clients<'_, Node>,
) -> Option<Directory> {
    let topics: Vec<_> = Policy::plain_topics(directory).collect();
    let topic = topics.get(clients.rng().below(topics.len().max(1) as u64) as usize)?;
    let grown: usize = topics.iter().map(|it| it.shards.len() - 1).sum();
    match clients.rng().below(100) {
        0 | 1 => directory.delete_topic(topic.topic_id()).ok(),
        2..6 if grown < GROWN_MAX => {
            directory.grow_topic(topic.topic_id(), topic.shards.len() as u32 + 1, root).ok()
        }
        _ => None,
    }
}

impl Part for Operator {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let mut tally = vec![("Kafka replicas moved", self.moves)];
        if self.policies.iter().any(Policy::is_plain) {
            tally.extend([("topics grown", self.grown), ("topics deleted", self.deleted)]);
        }
        tally
    }
}

impl Workload<Node> for Operator {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.wake(0, clients);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        self.follow_directory(&clients.cluster());
        let machine = clients.any_machine();
        let change = self.change(machine, clients).map(|body| (machine, body));
        let ticks = clients.machines().into_iter().map(|machine| (machine, Tick.into()));
        for (machine, body) in change.into_iter().chain(ticks) {
            clients.ask(machine, NodeRequest::new(DEFAULT_GROUP, body));
        }
        if clients.is_healed() {
            for node in clients.cluster().nodes() {
                ask(node, GetLeaders(self.groups_in(node)), clients);
            }
        }
        self.unsettled = self.unsettled(clients);
        clients.wake_after(ACT_EVERY, token);
    }

    fn reply(
        &mut self,
        node: NodeId,
        _: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let Some(leaders) = response.reply::<GetLeaders>() else { return };
        let cluster = clients.cluster();
        let is_known =
            |group| leaders.get(&group).is_some_and(|it| self.is_leader(group, *it, &cluster));
        if self.groups_in(node).into_iter().all(is_known) {
            self.informed.insert(node);
        } else {
            self.informed.remove(&node);
        }
    }

    fn crashed(&mut self, node: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {
        let machine = self.machines.machine_of(node);
        self.properties.values_mut().for_each(|properties| properties.forget(machine));
    }

    fn invariant(&mut self, stepped: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let Some(node) = cluster.state(stepped) else { return Ok(()) };
        let recovering =
            node.directory().coordinators().iter().filter(|it| it.recovery().is_some());
        self.recovered.extend(recovering.map(ShardEntry::group));
        let coordinators = node.coordinators().filter(|it| !self.recovered.contains(&it.0));
        let partitions = node.partitions().map(|(group, it)| (group, it.raft()));
        for (group, raft) in partitions.chain(coordinators.map(|(group, it)| (group, it.raft()))) {
            let begin = || Properties::beginning_with(Term(1));
            let properties = self.properties.entry(group).or_insert_with(begin);
            let observed = properties.observe_member(self.machines.machine_of(stepped), raft);
            observed.map_err(|broken| format!("{group}: {broken}"))?;
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.unsettled.is_none()
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.unsettled.as_ref().map_or(Ok(()), |why| Err(members::stalled(why, cluster)))
    }
}
