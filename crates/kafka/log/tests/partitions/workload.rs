//! Runs the clients, a stand-in for root that moves replicas, and the faults of the disks that hold the segments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, RequestId, UnixMillis};
use quorate_kafka_log::Partition;
use quorate_multiraft::directory::{Directory, NewTopic};
use quorate_multiraft::model::{EngineError, Storage};
use quorate_multiraft::{Failure, LEVEL, RootState};
use quorate_raft::Membership;
use quorate_sim::{Clients, Cluster, Fault, Rng, Workload};
use quorate_storage::vfs::MemoryVfs;

use crate::clients::{Asked, PartitionClients};
use crate::history::{Fetched, records_in};
use crate::node::{Machine, Node, Request, Response, run_thread};

/// The tokens of the wakes.
const ROOT: u64 = 0;
const CLIENT: u64 = 1;
const DISK: u64 = 2;
/// The only node whose files rot, so that each shard keeps a sound replica.
const ROTTING: NodeId = NodeId(1);

const TRIMMED: &[(&str, &str)] = &[("segment.bytes", "400"), ("retention.bytes", "2000")];
const COMPACTED: &[(&str, &str)] = &[
    ("segment.bytes", "300"),
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "0.1"),
    ("delete.retention.ms", "1500"),
];

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) appended: i64,
    pub(crate) trimmed: i64,
    pub(crate) compacted: usize,
    pub(crate) moves: u32,
    pub(crate) crashes: u32,
    pub(crate) disk_errors: u64,
    pub(crate) rotten: u64,
}

pub(crate) struct Topics {
    members: Arc<Membership>,
    directory: Directory,
    pub(crate) machines: Vec<Machine>,
    partitions: Vec<PartitionClients>,
    open: BTreeMap<RequestId, (usize, Asked)>,
    may_rot: bool,
    wrong: Option<String>,
    is_done: bool,
    pub(crate) tally: Tally,
}

impl Topics {
    /// With a large `scale` a snapshot has several chunks, and a segment has an index.
    pub(crate) fn new(nodes: u64, may_rot: bool, scale: usize) -> Self {
        let members = Arc::new(Membership::of_voters((1..=nodes).map(NodeId)));
        let (mut directory, mut partitions) = (Directory::default(), Vec::new());
        for (id, settings) in [(1, TRIMMED), (2, COMPACTED)] {
            let scaled = |name: &str, value: &str| match value.parse::<usize>() {
                Ok(bytes) if name.ends_with(".bytes") => (bytes * scale).to_string(),
                _ => value.to_string(),
            };
            let settings = settings.iter().map(|(name, it)| (name.to_string(), scaled(name, it)));
            let (name, settings) = (format!("t{id}"), settings.collect());
            let topic = NewTopic { name, partitions: 1, replicas: 3, settings };
            directory = directory.create_topic(&topic, [id; 16], &members).expect("it is new");
            let group = directory.topic(&topic.name).expect("it is there").shards[0].group();
            partitions.push(PartitionClients::new(group, id == 2, scale));
        }
        let machines = (0..nodes).map(|_| Machine::default()).collect();
        let (open, tally) = Default::default();
        let (wrong, is_done) = (None, false);
        Topics { members, directory, machines, partitions, open, may_rot, wrong, is_done, tally }
    }

    fn disk(&self, node: NodeId) -> MemoryVfs {
        self.machines[node.0 as usize - 1].disk.clone()
    }

    fn operate(&mut self, clients: &mut Clients<'_, Node>) {
        let group = self.partitions[clients.rng().below(2) as usize].group;
        let (from, to) = (clients.any_node(), clients.any_node());
        if !clients.is_healed()
            && clients.rng().below(20) == 0
            && let Ok(next) = self.directory.plan_move(group, from, to)
        {
            self.directory = next;
        }
        let root = RootState {
            members: self.members.clone(),
            level: LEVEL,
            directory_version: self.directory.version,
            directory: self.directory.to_bytes(),
            ..RootState::default()
        };
        // Each clock is off by another second.
        let now = UnixMillis(clients.now().since_start().as_millis() as u64 + 1_000 * from.0);
        clients.ask(from, Request::Follow(root, now));
    }

    /// Asks a node that takes itself for the leader, which need not be the only one.
    fn ask(&mut self, clients: &mut Clients<'_, Node>) {
        let (number, is_ending) = (clients.rng().below(2) as usize, clients.is_healed());
        let partition = &mut self.partitions[number];
        let leads = |it: &Node| {
            it.partitions.shards.get(partition.group).is_some_and(|it| it.raft.is_leader())
        };
        let mut nodes: Vec<NodeId> =
            clients.cluster().live().filter(|(_, it)| leads(it)).map(|(id, _)| id).collect();
        if nodes.is_empty() || clients.rng().below(10) == 0 {
            nodes = vec![clients.any_node()];
        }
        let node = *clients.rng().pick(&nodes);
        if let Some((request, asked)) = partition.next(clients.rng(), is_ending)
            && let Some(id) = clients.ask(node, Request::Log(request))
        {
            self.open.insert(id, (number, asked));
        }
    }

    /// Lets the background threads work, perhaps on a disk that fails.
    fn work(&mut self, clients: &mut Clients<'_, Node>) {
        let node = clients.any_node();
        let (disk, is_up) = (self.disk(node), clients.cluster().state(node).is_some());
        match clients.rng().below(300) {
            _ if clients.is_healed() || !is_up => disk.relent(),
            0 => {
                disk.stop_after(clients.rng().below(8));
                while run_thread() {}
                disk.resume();
                let down = Duration::from_millis(300);
                clients.inflict(Fault::Crash { node, down, mid_write: false });
            }
            1..4 => disk.fail_next_sync(),
            4..7 => disk.fail_next_write(),
            7 => disk.set_writes_left(Some(clients.rng().below(3))),
            8 => disk.set_out_of_files(true),
            9..20 if self.may_rot && node == ROTTING => rot(&disk, clients.rng()),
            20..70 => disk.relent(),
            _ => {}
        }
        (0..clients.rng().below(3)).for_each(|_| _ = run_thread());
    }

    /// Checks that each node has just the wanted replicas, that they are equal, and that they agree with what clients have seen.
    fn check_settled(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        if !self.open.is_empty() || !self.partitions.iter().all(PartitionClients::is_done) {
            return Err("a request has no answer".into());
        }
        (self.tally.appended, self.tally.trimmed, self.tally.compacted) = (0, 0, 0);
        for partition in &mut self.partitions {
            let shard = self.directory.shard(partition.group).expect("it is there");
            let mut states = Vec::new();
            for (id, node) in cluster.live() {
                let replica = node.partitions.shards.get(partition.group);
                let is_behind = replica.is_some_and(|it| {
                    it.why_unusable().is_some()
                        || it.applied() < it.raft.log().last_index()
                        || it.state.size().is_merging
                });
                if shard.is_moving() || replica.is_some() != shard.is_at(id) || is_behind {
                    return Err(format!("{} has not settled at {id}", partition.group));
                }
                states.extend(replica.map(|it| contents(&it.state)).transpose()?);
            }
            if states.iter().any(|it| *it != states[0]) {
                return Err(format!("the replicas of {} differ", partition.group));
            }
            let (start, records) = &states[0];
            self.tally.compacted += partition.history.check_all(*start, records)?;
            self.tally.appended += partition.history.end_offset;
            self.tally.trimmed += start;
        }
        Ok(())
    }
}

impl Workload<Node> for Topics {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(Duration::ZERO, ROOT);
        clients.wake_after(Duration::ZERO, DISK);
        clients.wake_after(Duration::from_secs(1), CLIENT);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        match token {
            ROOT => {
                self.operate(clients);
                self.is_done = clients.is_calm() && self.check_settled(&clients.cluster()).is_ok();
            }
            CLIENT => self.ask(clients),
            _ => self.work(clients),
        }
        let pause = clients.rng().below(if token == ROOT { 60_000 } else { 25_000 });
        clients.wake_after(Duration::from_micros(pause), token);
    }

    fn reply(&mut self, _: NodeId, id: RequestId, response: Response, _: &mut Clients<'_, Node>) {
        let result = match (response, self.open.remove(&id)) {
            (Response::DueDirectory(next), _) => {
                if let Some(next) = next.filter(|it| it.version == self.directory.version + 1) {
                    self.directory = *next;
                    self.tally.moves += 1;
                }
                Ok(())
            }
            (Response::Log(answer), Some((number, asked))) => {
                self.partitions[number].on_answer(asked, answer)
            }
            (Response::Log(_), None) => Err("a request was answered twice".into()),
        };
        self.wrong = self.wrong.take().or(result.err());
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        self.open.retain(|id, _| !orphans.contains(id));
        self.tally.crashes += 1;
        // Otherwise only the process has died, and what it has not synced may be lost at the next crash.
        if clients.rng().below(4) > 0 {
            self.disk(node).crash(&mut |bound| clients.rng().below(bound));
        }
    }

    fn invariant(&mut self, stepped: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let node = cluster.state(stepped).filter(|_| !self.may_rot || stepped != ROTTING);
        for (_, replica) in node.iter().flat_map(|it| it.partitions.shards.iter()) {
            if let Some(Failure::Storage(error @ EngineError::Corrupt { .. })) =
                replica.why_unusable()
            {
                return Err(format!("a replica has lost records on a sound disk: {error}"));
            }
        }
        self.wrong.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.is_done
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.tally.disk_errors = self.machines.iter().map(|it| it.disk.errors()).sum();
        self.tally.rotten = self.disk(ROTTING).harm().rotten;
        self.check_settled(cluster)
    }
}

fn rot(disk: &MemoryVfs, rng: &mut Rng) {
    let mut files = disk.files();
    files.retain(|(path, bytes)| *bytes > 0 && !path.ends_with("directory-version"));
    if !files.is_empty() {
        let (path, bytes) = rng.pick(&files);
        disk.corrupt(path, rng.below(*bytes), 1 << rng.below(8));
    }
}

/// The start offset, and all records from it on. A read that meets damage has the replica repaired.
fn contents(state: &Partition) -> Result<(i64, Vec<Fetched>), String> {
    let (mut all, mut offset) = (Vec::new(), state.start_offset());
    while offset < state.end_offset() {
        let bytes = state.records(offset, 4_000).read(4_000, true).map_err(|it| it.to_string())?;
        let batches = quorate_kafka_wire::batch::split(&bytes).flatten();
        offset = batches.last().ok_or("a fetch before the end is empty")?.0.last_offset() + 1;
        all.extend(records_in(&bytes));
    }
    Ok((state.start_offset(), all))
}
