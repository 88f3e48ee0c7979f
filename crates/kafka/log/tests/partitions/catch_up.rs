//! A follower catches up under load, though no transfer lasts long enough to bring the whole partition.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{GroupId, Mutants, NodeId, RequestId, UnixMillis};
use quorate_kafka_log::{self as log, Command};
use quorate_kafka_wire::batch::{Builder, Compression};
use quorate_multiraft::directory::{Directory, NewTopic};
use quorate_multiraft::{Config, EventLoop, LEVEL, RootState};
use quorate_raft::{self as raft, Membership};
use quorate_sim::{Bounds, Clients, Cluster, Fault, Plan, RecordDisk, Simulation, Workload};

use crate::node::{Machine, Node, Request, Response, run_thread};

pub(crate) const MUTANT: &str = "transfer_restarts_from_zero";

const FOLLOWER: NodeId = NodeId(3);
const LARGE_BYTES: usize = 50_000;
/// The follower misses so many large records. Small ones follow for as long as the run lasts.
const MISSED: i64 = 50;
const INTERRUPTED_AFTER_BYTES: usize = 500_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    /// The leader and the follower crash again and again.
    Crashes,
    /// The follower pauses again and again, and the leader keeps no entries for it.
    NoBacklog,
}

struct CatchUp {
    obstacle: Obstacle,
    root: RootState,
    group: GroupId,
    machines: Vec<Machine>,
    wakes: u64,
    has_left: bool,
    interruptions: usize,
    has_caught_up: bool,
}

impl CatchUp {
    fn new(obstacle: Obstacle) -> Self {
        let members = Arc::new(Membership::of_voters((1..=3).map(NodeId)));
        let settings = [("segment.bytes".into(), "900000".into())].into();
        let topic = NewTopic { name: "t".into(), partitions: 1, replicas: 3, settings };
        let directory = Directory::default().create_topic(&topic, [1; 16], &members).unwrap();
        let group = directory.topic("t").unwrap().shards[0].group();
        let root = RootState {
            members,
            level: LEVEL,
            directory_version: directory.version,
            directory: directory.to_bytes(),
            ..RootState::default()
        };
        let machines = (0..3).map(|_| Machine::default()).collect();
        let (wakes, has_left, interruptions, has_caught_up) = Default::default();
        CatchUp { obstacle, root, group, machines, wakes, has_left, interruptions, has_caught_up }
    }

    fn received_bytes(&self) -> usize {
        self.machines[2].chunk_bytes.get()
    }

    fn end_at(&self, node: NodeId, cluster: &Cluster<'_, Node>) -> Option<i64> {
        Some(cluster.state(node)?.partitions.shards.get(self.group)?.state.end_offset())
    }

    fn leader(&self, cluster: &Cluster<'_, Node>) -> Option<NodeId> {
        let leads =
            |it: &Node| it.partitions.shards.get(self.group).is_some_and(|it| it.raft.is_leader());
        cluster.live().find(|(_, it)| leads(it)).map(|(id, _)| id)
    }

    fn append(&self, leader: NodeId, bytes: usize, clients: &mut Clients<'_, Node>) {
        let mut builder = Builder::default();
        builder.record(0, None, Some(&vec![7; bytes]));
        let command = Command::Append(builder.finish(Compression::None).into());
        clients.ask(leader, Request::Log(log::Request::Partition(self.group, command)));
    }
}

impl Workload<Node> for CatchUp {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(Duration::ZERO, 0);
    }

    fn wake(&mut self, _: u64, clients: &mut Clients<'_, Node>) {
        clients.wake_after(Duration::from_millis(5), 0);
        self.wakes += 1;
        run_thread();
        if self.wakes % 20 == 1 {
            for node in (1..=3).map(NodeId) {
                clients.ask(node, Request::Follow(self.root.clone(), UnixMillis(0)));
            }
        }
        let Some(leader) = self.leader(&clients.cluster()) else { return };
        let end = self.end_at(leader, &clients.cluster()).unwrap_or(0);
        let crash =
            |node, ms| Fault::Crash { node, down: Duration::from_millis(ms), mid_write: false };
        if !std::mem::replace(&mut self.has_left, true) {
            clients.inflict(crash(FOLLOWER, 3_000));
        } else if self.wakes.is_multiple_of(4) {
            self.append(leader, if end < MISSED { LARGE_BYTES } else { 100 }, clients);
        }
        if self.received_bytes() / INTERRUPTED_AFTER_BYTES > self.interruptions {
            self.interruptions += 1;
            let node = if self.interruptions % 3 == 2 { FOLLOWER } else { leader };
            clients.inflict(match self.obstacle {
                Obstacle::Crashes => crash(node, 100),
                Obstacle::NoBacklog => {
                    Fault::Pause { node: FOLLOWER, lasts: Duration::from_millis(300) }
                }
            });
        }
        let own_end = self.end_at(FOLLOWER, &clients.cluster());
        self.has_caught_up |=
            !clients.is_healed() && end > MISSED && own_end.is_some_and(|it| it >= end - 1);
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: Response, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, node: NodeId, _: &BTreeSet<RequestId>, clients: &mut Clients<'_, Node>) {
        self.machines[node.0 as usize - 1].disk.crash(&mut |bound| clients.rng().below(bound));
    }

    fn is_done(&self) -> bool {
        self.has_caught_up
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let records = |node| {
            let replica = cluster.state(node)?.partitions.shards.get(self.group)?;
            replica.state.records(0, u32::MAX).read(MISSED as usize * LARGE_BYTES, true).ok()
        };
        let (received, missed) = (self.received_bytes(), MISSED as usize * LARGE_BYTES);
        match self.has_caught_up {
            false => Err(format!("the follower has not caught up after {received} bytes")),
            true if !(missed..2 * missed).contains(&received) => Err(format!("{received} bytes")),
            true if (1..=2).all(|it| records(NodeId(it)) != records(FOLLOWER)) => {
                Err("the replicas differ".into())
            }
            true => Ok(()),
        }
    }
}

fn run(obstacle: Obstacle, mutants: Mutants) -> Result<(), String> {
    let (safety, liveness) = (Duration::from_secs(12), Duration::from_secs(1));
    let plan = Plan::calm(1, &Bounds { nodes: 3, safety, liveness, ..Bounds::default() });
    let workload = CatchUp::new(obstacle);
    let config = |(me, machine): (u64, &Machine)| {
        let mut raft = raft::Config::new(NodeId(me), Vec::new());
        (raft.entries_kept, raft.chunk_bytes_in_flight_max, raft.mutants) = (3, 1, mutants);
        if obstacle == Obstacle::NoBacklog {
            raft.backlog_bytes_max = 0;
        }
        let config = Config {
            raft,
            event_loop: EventLoop::FIRST,
            tick_interval: Duration::from_millis(50),
            flush_entries: 1,
            flush_bytes: u64::MAX,
            log_bytes_max: 1 << 20,
            quota_bytes: None,
        };
        (config, machine.clone())
    };
    let configs = (1..).zip(&workload.machines).map(config).collect();
    let outcome = Simulation::new(plan, configs, |_| RecordDisk::<Node>::new(), workload).run();
    let result = outcome.result.as_ref().map(drop).map_err(|it| it.to_string());
    drop(outcome);
    while run_thread() {}
    result
}

fn check(obstacle: Obstacle) {
    assert_eq!(run(obstacle, Mutants::NONE), Ok(()));
    let failure = run(obstacle, Mutants::only(MUTANT)).unwrap_err();
    assert!(failure.contains("has not caught up"), "{failure}");
}

#[test]
fn received_batches_outlast_crashes_of_the_leader_and_of_the_follower() {
    check(Obstacle::Crashes);
}

#[test]
fn rounds_repeat_until_the_log_takes_over() {
    check(Obstacle::NoBacklog);
}
