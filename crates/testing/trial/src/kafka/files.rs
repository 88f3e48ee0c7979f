//! The disks that hold partitions, their faults, and the threads that write to them.
//!
//! A thread runs as a whole, some time after it was spawned. To crash in the middle of one, the disk stops after a few changes.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::path::Path;
use std::time::Duration;

use quorate_core::{GroupId, NodeId, RequestId, SortedMap};
use quorate_engine::DiskSpace;
use quorate_kafka_keyspace::log::Folders;
use quorate_node::service::NodeResponse;
use quorate_node::{Durable, EngineError, Failure, Node};
use quorate_sim::{Clients, Cluster, Fault, Machines, Rng, Workload};
use quorate_storage::MemoryVfs;

use crate::ensemble::Part;
use crate::replicas::Replicas;

const FOLDER: &str = "partitions";
/// The only machine whose files rot, so that each shard keeps sound replicas.
const ROTTING: NodeId = NodeId(1);
const RESTART_TAKES: Duration = Duration::from_millis(300);
/// Only the reserve is free, so a step of compaction takes about two small segments.
const TIGHT: DiskSpace = DiskSpace { free_bytes: 16_000, total_bytes: 64_000 };

thread_local! {
    /// The threads of all nodes that have not run yet. A node spawns through a plain function, which has no other place for them.
    static THREADS: RefCell<VecDeque<Box<dyn FnOnce() + Send>>> = RefCell::default();
    /// What the disks of this run say of their space. A node measures through a plain function too.
    static SPACE: Cell<Option<DiskSpace>> = const { Cell::new(None) };
}

/// What happens to the files of partitions, beside crashes. Each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Harm {
    None,
    /// Writes and syncs fail, disks fill up, and nodes crash in the middle of a flush.
    Errors,
    /// Bits flip.
    Rot,
}

/// See the module.
pub(super) struct FileFaults {
    machines: Machines,
    disks: SortedMap<NodeId, MemoryVfs>,
    harm: Harm,
    /// A file that was left behind at the last look.
    stray: Option<String>,
}

/// Adds the partitions on a disk to what a node boots from.
pub(crate) fn open(disk: &MemoryVfs, durable: &mut Durable) {
    disk.relent();
    let spawn = |work| THREADS.with_borrow_mut(|threads| threads.push_back(work));
    let (folders, found) = Folders::find(disk.clone(), |_| SPACE.get(), Path::new(FOLDER), spawn)
        .expect("the disk works");
    durable.put(folders, found);
}

/// Says whether the disks of this thread's nodes seem nearly full.
pub(super) fn set_tight(is_tight: bool) {
    SPACE.set(is_tight.then_some(TIGHT));
}

/// Says whether the disks of this thread's nodes seem full. They take no snapshot then, but all other writes.
pub(super) fn set_full(is_full: bool) {
    SPACE.set(is_full.then_some(DiskSpace { free_bytes: 0, ..TIGHT }));
}

/// Mostly cuts the power. Otherwise only the process dies, and what it has not synced may be lost at the next crash.
pub(crate) fn crash(disk: &MemoryVfs, rng: &mut Rng) {
    if rng.below(4) > 0 {
        disk.crash(&mut |bound| rng.below(bound));
    }
}

/// Runs all threads, also those that they spawn.
pub(crate) fn run_threads() {
    while run_thread() {}
}

/// Runs the thread that has waited longest. Returns whether there was one.
fn run_thread() -> bool {
    THREADS.with_borrow_mut(VecDeque::pop_front).map(|work| work()).is_some()
}

impl FileFaults {
    pub(super) fn new(machines: Machines, disks: SortedMap<NodeId, MemoryVfs>, harm: Harm) -> Self {
        FileFaults { machines, disks, harm, stray: None }
    }

    fn rots(&self, node: NodeId) -> bool {
        self.harm == Harm::Rot && self.machines.machine_of(node) == ROTTING
    }

    fn strike(&self, clients: &mut Clients<'_, Node>) {
        let node = clients.any_node();
        let disk = &self.disks[&node];
        // A further event loop opens its replicas when it first hears from root. That is a part of the node's start.
        let has_started =
            clients.cluster().state(node).is_some_and(|it| it.directory().version > 0);
        match clients.rng().below(300) {
            _ if !has_started => {}
            0 | 1 => {
                disk.stop_after(clients.rng().below(8));
                run_threads();
                disk.resume();
                clients.inflict(Fault::Crash { node, down: RESTART_TAKES, mid_write: false });
            }
            2..5 => disk.fail_next_sync(),
            5..8 => disk.fail_next_write(),
            8 => disk.set_writes_left(Some(clients.rng().below(3))),
            9 => disk.set_out_of_files(true),
            10..20 if self.rots(node) => rot(disk, clients.rng()),
            20..70 => disk.relent(),
            _ => {}
        }
    }

    /// A file with data of a replica that its node does not have. After an error, such a file may stay until the next start.
    /// A replica that was moved away before it ever ran leaves its first checkpoint, which has no record and goes with the topic.
    fn find_stray(&self, cluster: &Cluster<'_, Node>) -> Option<String> {
        cluster.live().filter(|(id, _)| self.disks[id].errors() == 0).find_map(|(id, node)| {
            let is_stray = |path: &Path| {
                let folder = path.parent().and_then(|it| it.file_name()?.to_str());
                let group = folder.and_then(|it| it.parse().ok()).map(GroupId);
                folder != Some(FOLDER) && group.is_none_or(|it| node.partition(it).is_none())
            };
            let files = self.disks[&id].files();
            let is_alone =
                |path: &Path| files.iter().all(|it| it.0 == path || it.0.parent() != path.parent());
            let is_first = |path: &Path| {
                path.ends_with("checkpoint")
                    && path.parent().is_some_and(|it| it.extension().is_none())
                    && is_alone(path)
            };
            let (path, _) = files
                .iter()
                .find(|(path, bytes)| *bytes > 0 && is_stray(path) && !is_first(path))?;
            Some(format!("{id} keeps {} of a replica that it does not have", path.display()))
        })
    }
}

fn rot(disk: &MemoryVfs, rng: &mut Rng) {
    let mut files = disk.files();
    // A node does not start if the file beside the replicas' folders is damaged.
    files.retain(|(path, bytes)| *bytes > 0 && path.parent() != Some(Path::new(FOLDER)));
    if !files.is_empty() {
        let (path, bytes) = rng.pick(&files);
        disk.corrupt(path, rng.below(*bytes), 1 << rng.below(8));
    }
}

impl Part for FileFaults {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let sum = |of: fn(&MemoryVfs) -> u64| self.disks.values().map(of).sum();
        let errors = ("errors of partition files", sum(MemoryVfs::errors));
        let rotten = ("bits flipped in partition files", sum(|disk| disk.harm().rotten));
        match self.harm {
            Harm::None => Vec::new(),
            Harm::Errors => vec![errors],
            Harm::Rot => vec![errors, rotten],
        }
    }
}

impl Workload<Node> for FileFaults {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.wake(0, clients);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        let pause = if clients.is_healed() {
            run_threads();
            self.stray = self.find_stray(&clients.cluster());
            Duration::from_millis(50)
        } else {
            if self.harm >= Harm::Errors {
                self.strike(clients);
            }
            (0..clients.rng().below(4)).for_each(|_| _ = run_thread());
            Duration::from_micros(clients.rng().below(25_000))
        };
        clients.wake_after(pause, token);
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn healed(&mut self, _: &mut Clients<'_, Node>) {
        self.disks.values().for_each(MemoryVfs::relent);
    }

    fn invariant(&mut self, stepped: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let node = cluster.state(stepped).filter(|_| !self.rots(stepped));
        for (group, replica) in node.into_iter().flat_map(Node::partitions) {
            if let Some(Failure::Storage(error @ EngineError::Corrupt { .. })) =
                replica.why_unusable()
            {
                return Err(format!(
                    "{stepped} has lost records of {group} on a sound disk: {error}"
                ));
            }
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.stray.is_none()
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.stray.take().map_or(Ok(()), Err)
    }
}
