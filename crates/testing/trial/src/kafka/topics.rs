//! Runs the clients of all partitions, and checks the replicas in the end.
//!
//! The load goes on after healing, until each replica has caught up. Then producers only retry, and replicas must become equal.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{GroupId, NodeId, RequestId, SortedMap, UnixMillis};
use quorate_kafka_catalog::TopicKeyspace;
use quorate_kafka_keyspace::AskPartitions;
use quorate_kafka_keyspace::log::{Partition, Reply, Request};
use quorate_kafka_wire::batch;
use quorate_multiraft::model::Storage as _;
use quorate_node::Node;
use quorate_node::directory::{Directory, ShardEntry};
use quorate_node::service::NodeResponse;
use quorate_raft::Index;
use quorate_sim::{Clients, Cluster, Machines, Workload};

use super::clients::{Asked, PartitionClients};
use super::history::{Fetched, History, records_in};
use super::operator::{ask, loop_for};
use super::policy::Policy;
use crate::ensemble::Part;
use crate::members;
use crate::replicas::Replicas;

/// The tokens of the wake-ups.
const LOOK: u64 = 0;
const CLIENT: u64 = 1;
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// See the module.
pub(super) struct Topics {
    machines: Machines,
    scale: usize,
    /// How many fetches followers have answered with records; none if consumers ask only leaders.
    follower_fetches: Option<u64>,
    /// The newest that any node has had.
    directory: Directory,
    /// Also those of deleted topics, whose last answers are still checked.
    partitions: SortedMap<GroupId, Watched>,
    open: SortedMap<RequestId, (GroupId, Asked)>,
    violation: Option<String>,
    /// What was yet to happen at the last look.
    unsettled: Option<String>,
}

struct Watched {
    clients: PartitionClients,
    stage: Stage,
    trimmed: u64,
    compacted: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Faults strike.
    Loaded,
    /// Each replica must reach this entry by the next look, and the end offset must pass this one.
    CatchingUp(Index, i64),
    /// There are only retries. The replicas were last found to be right at this entry.
    Ending(Option<Index>),
}

impl Topics {
    pub(super) fn new(machines: Machines, scale: usize, reads_followers: bool) -> Self {
        let follower_fetches = reads_followers.then_some(0);
        let (directory, partitions, open, violation) = Default::default();
        let unsettled = Some("there is no topic".into());
        Topics {
            machines,
            scale,
            follower_fetches,
            directory,
            partitions,
            open,
            violation,
            unsettled,
        }
    }

    fn shards(&self) -> Vec<ShardEntry> {
        Policy::plain_topics(&self.directory)
            .flat_map(|topic| topic.shards.iter().cloned())
            .collect()
    }

    fn follow_directory(&mut self, cluster: &Cluster<'_, Node>) {
        let directory = members::directory(cluster);
        if directory.version <= self.directory.version {
            return;
        }
        for topic in Policy::plain_topics(&directory) {
            let policy = topic.topic_name().and_then(Policy::named).expect("the operator made it");
            for group in topic.shards.iter().map(ShardEntry::group) {
                self.partitions.entry(group).or_insert_with(|| {
                    let clients = PartitionClients::new(group, History::new(policy, self.scale));
                    Watched { clients, stage: Stage::Loaded, trimmed: 0, compacted: 0 }
                });
            }
        }
        self.directory = directory;
    }

    /// Mostly asks a node that takes itself for the leader, which need not be the only one.
    fn act(&mut self, clients: &mut Clients<'_, Node>) {
        let shards: Vec<&ShardEntry> =
            Policy::plain_topics(&self.directory).flat_map(|it| &it.shards).collect();
        if shards.is_empty() {
            return;
        }
        let shard = *clients.rng().pick(&shards);
        let rafts = members::rafts(shard.group(), &clients.cluster()).into_iter();
        let mut nodes: Vec<NodeId> = rafts.filter(|it| it.1.is_leader()).map(|it| it.0).collect();
        if nodes.is_empty() || clients.rng().below(10) == 0 {
            nodes = vec![loop_for(shard, &self.directory, self.machines, clients.any_machine())];
        }
        let (node, at) = (*clients.rng().pick(&nodes), UnixMillis(clients.now().0 / 1_000_000));
        let watched = self.partitions.get_mut(&shard.group()).expect("it is in the directory");
        let is_ending = matches!(watched.stage, Stage::Ending(_));
        for (request, asked) in watched.clients.next(clients.rng(), is_ending) {
            let id = ask(node, AskPartitions { request, at }, clients);
            self.open.extend(id.map(|id| (id, (shard.group(), asked))));
        }
        if self.follower_fetches.is_some() && !is_ending {
            let nearby = loop_for(shard, &self.directory, self.machines, clients.any_machine());
            let choice = Request::ChooseFollowers(vec![(shard.group(), shard.nodes().collect())]);
            let fetch = watched.clients.fetch_nearby(clients.rng());
            for (node, (request, asked)) in [(node, (choice, Asked::Other)), (nearby, fetch)] {
                let id = ask(node, AskPartitions { request, at }, clients);
                self.open.extend(id.map(|id| (id, (shard.group(), asked))));
            }
        }
    }

    /// The history shows an uncommitted record only if a later leader replaces it. This check needs no such luck: some replica
    /// must have applied each record that a follower offers.
    fn check_follower(
        &mut self,
        node: NodeId,
        group: GroupId,
        reply: &Reply,
        cluster: &Cluster<'_, Node>,
    ) {
        let (Some(count), Reply::Fetched { end_offset, records, .. }) =
            (&mut self.follower_fetches, reply)
        else {
            return;
        };
        let replica = cluster.state(node).and_then(|it| it.partition(group));
        if replica.is_none_or(|it| it.raft().is_leader() || it.why_unusable().is_some()) {
            return;
        }
        *count += u64::from(!records.is_empty());
        let mut replicas = cluster.live().filter_map(|(_, it)| it.partition(group));
        if replicas.all(|it| it.state.end_offset() < *end_offset) {
            self.violation
                .get_or_insert(format!("{group}: {node} serves a record that is not committed"));
        }
    }

    /// Takes each partition a stage further if it can. Returns what is yet to happen.
    fn settle(&mut self, cluster: &Cluster<'_, Node>) -> Result<Option<String>, String> {
        let mut unsettled = None;
        for shard in self.shards() {
            let group = shard.group();
            let why =
                self.settle_partition(&shard, cluster).map_err(|it| format!("{group}: {it}"))?;
            unsettled = unsettled.or(why.map(|why| format!("{group} {why}")));
        }
        let stray = cluster.live().find_map(|(id, node)| {
            let (group, _) =
                node.partitions().find(|(group, _)| self.directory.was_dropped(*group))?;
            Some(format!("{id} still has {group} of a deleted topic"))
        });
        let open = self.open.values().next().map(|(group, _)| format!("{group} owes an answer"));
        let none = self.shards().is_empty().then(|| "there is no topic".into());
        Ok(unsettled.or(stray).or(open).or(none))
    }

    fn settle_partition(
        &mut self,
        shard: &ShardEntry,
        cluster: &Cluster<'_, Node>,
    ) -> Result<Option<&'static str>, String> {
        let group = shard.group();
        let replicas = cluster.live().filter_map(|(id, node)| Some((id, node.partition(group)?)));
        let (nodes, replicas): (Vec<_>, Vec<_>) = replicas.unzip();
        let is_in_place = !shard.is_moving()
            && self.machines.machines_of(nodes).eq(shard.nodes())
            && replicas.iter().all(|it| it.why_unusable().is_none());
        let all_reach = |index| is_in_place && replicas.iter().all(|it| it.applied() >= index);
        // A leader that is short of memory applies late on purpose. The end offset shows that it advances.
        let keep_up = |index| {
            is_in_place && replicas.iter().all(|it| it.applied() >= index || it.raft().is_leader())
        };
        let watched = self.partitions.get_mut(&group).expect("it is in the directory");
        let end_offset = watched.clients.history.end_offset;
        let checked = match watched.stage {
            Stage::CatchingUp(index, before) if keep_up(index) && end_offset > before => None,
            Stage::Ending(checked) => checked,
            Stage::Loaded | Stage::CatchingUp(..) => {
                let commit = replicas.iter().map(|it| it.raft().commit()).max().unwrap_or_default();
                watched.stage = Stage::CatchingUp(commit, end_offset);
                return Ok(Some("does not catch up under load"));
            }
        };
        watched.stage = Stage::Ending(checked);
        if !watched.clients.is_done() || self.open.values().any(|(it, _)| *it == group) {
            return Ok(Some("has yet to answer its clients"));
        }
        let last = replicas.iter().map(|it| it.raft().log().last_index()).max().unwrap_or_default();
        if !all_reach(last) || replicas.iter().any(|it| it.state.size().is_merging) {
            return Ok(Some("has a replica that is behind, unusable or out of place"));
        }
        if checked != Some(last) {
            // All are read, because a read that meets damage has its replica repaired.
            let states: Vec<_> = replicas.iter().map(|it| contents(&it.state)).collect();
            let Some(states) = states.into_iter().collect::<Option<Vec<_>>>() else {
                return Ok(Some("has a replica that cannot be read"));
            };
            watched.check(&states)?;
            watched.stage = Stage::Ending(Some(last));
        }
        Ok(None)
    }
}

impl Watched {
    /// Checks replicas that have applied all entries.
    fn check(&mut self, states: &[(i64, Vec<Fetched>)]) -> Result<(), String> {
        for (start, records) in states {
            self.compacted = self.clients.history.check_all(*start, records)? as u64;
            self.trimmed = start.unsigned_abs();
        }
        if states.iter().any(|it| *it != states[0]) {
            return Err("the replicas differ".into());
        }
        self.clients.check_producers()
    }
}

impl Part for Topics {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let of = |Watched { clients, trimmed, compacted, .. }: &Watched| {
            [
                ("Kafka records appended", clients.history.end_offset.unsigned_abs()),
                ("Kafka records trimmed", *trimmed),
                ("Kafka records compacted", *compacted),
                ("Kafka batches that came twice", clients.duplicates),
                ("Kafka batches fenced", clients.fenced),
            ]
        };
        let of_followers = self.follower_fetches.map(|it| ("Kafka fetches from followers", it));
        self.partitions.values().flat_map(of).chain(of_followers).collect()
    }
}

impl Workload<Node> for Topics {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(LOOK_EVERY, LOOK);
        clients.wake_after(LOOK_EVERY, CLIENT);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if token == CLIENT {
            self.act(clients);
            let pause = Duration::from_micros(clients.rng().below(25_000));
            return clients.wake_after(pause, CLIENT);
        }
        self.follow_directory(&clients.cluster());
        if clients.is_calm() {
            match self.settle(&clients.cluster()) {
                Ok(unsettled) => self.unsettled = unsettled,
                Err(violation) => self.violation = Some(violation),
            }
        }
        clients.wake_after(LOOK_EVERY, LOOK);
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let (group, asked) = self.open.remove(&id).expect("a request is answered once");
        let Some(answer) = response.reply::<AskPartitions>().cloned() else {
            panic!("{group} answers {response:?}")
        };
        if let Ok(reply) = &answer {
            self.check_follower(node, group, reply, &clients.cluster());
        }
        let watched = self.partitions.get_mut(&group).expect("it was asked");
        if let Err(violation) = watched.clients.on_answer(asked, answer) {
            self.violation.get_or_insert(format!("{group}: {violation}"));
        }
    }

    fn crashed(&mut self, _: NodeId, orphans: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {
        self.open.retain(|id, _| !orphans.contains(id));
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.violation.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.unsettled.is_none()
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.violation.take().map_or(Ok(()), Err)?;
        self.unsettled.as_ref().map_or(Ok(()), |why| Err(members::stalled(why, cluster)))
    }
}

/// The start offset, and all records from it on; none if they cannot be read.
fn contents(state: &Partition) -> Option<(i64, Vec<Fetched>)> {
    const BYTES: u32 = 64 << 10;
    let (mut all, mut offset) = (Vec::new(), state.start_offset());
    while offset < state.end_offset() {
        let bytes = state.records(offset, BYTES).read(BYTES as usize, true).ok()?;
        offset = batch::split(&bytes).flatten().last()?.0.last_offset() + 1;
        all.extend(records_in(&bytes));
    }
    Some((state.start_offset(), all))
}
