//! A simulated cluster that can have shards: its machines, disks and versions.

use quorate_core::{NodeId, SortedMap};
use quorate_keyspaces::KEYSPACES;
use quorate_kv::request::Level;
use quorate_node::event_loops::EventLoop;
use quorate_node::{Config, DEFAULT_GROUP, Node};
use quorate_raft as raft;
use quorate_sim::{Machines, Outcome, Plan, Simulation, Workload};
use quorate_storage::MemoryVfs;
use quorate_storage::log::{LogId, LogOptions};

use crate::disk::{NodeDisk, Word};
use crate::engine_disks::Disks;
use crate::ensemble::{Ensemble, Tallies};
use crate::kafka::files;
use crate::loops::{InLoops, layout_of};
use crate::outages::Outages;
use crate::versions::Versions;
use crate::words;

/// A cluster before its run.
pub(crate) struct Testbed {
    plan: Plan,
    pub(crate) machines: Machines,
    /// How many machines are initial members. The others know no peer until they are added, as in production.
    pub(crate) initial_members: usize,
    /// The length of a segment of the log. A record must fit into one.
    pub(crate) segment_bytes: u64,
    pub(crate) is_traced: bool,
    pub(crate) loses_parcels: bool,
    pub(crate) word: Word,
    pub(crate) versions: Versions,
    disks: SortedMap<NodeId, Disks>,
    /// Empty in a cluster without Kafka.
    partition_disks: SortedMap<NodeId, MemoryVfs>,
}

impl Testbed {
    /// The plan's nodes as machines with so many event loops, in a cluster that begins at a feature level.
    pub(crate) fn new(plan: &Plan, loops: usize, level: Level) -> Self {
        let machines = Machines::alike(plan.bounds.nodes / loops, loops);
        let disks = |node| match machines.loop_of(node) {
            0 => (node, Disks::at_level(level)),
            _ => (node, Disks::default()),
        };
        Testbed {
            plan: plan.clone(),
            machines,
            initial_members: machines.count,
            segment_bytes: 64 << 10,
            is_traced: false,
            loses_parcels: false,
            word: Word::default(),
            versions: Versions::new(plan.replay.seed),
            disks: (1..=plan.bounds.nodes as u64).map(NodeId).map(disks).collect(),
            partition_disks: SortedMap::new(),
        }
    }

    /// Outages of this cluster's engines.
    pub(crate) fn outages(&self) -> Outages {
        Outages::new(self.plan.replay.seed, self.disks.clone())
    }

    /// Handles on the engines of each node.
    pub(crate) fn engines(&self) -> SortedMap<NodeId, Disks> {
        self.disks.clone()
    }

    /// Has the copy for a new replica take so many ticks more.
    pub(crate) fn slow_down_copies(&self, ticks: u32) {
        self.disks.values().for_each(|disks| disks.slow_down(ticks));
    }

    /// Handles on the engines of each node.
    pub(crate) fn engine_disks(&self) -> SortedMap<NodeId, Disks> {
        self.disks.clone()
    }

    /// Gives each node a disk for Kafka's partitions, and returns handles on them.
    pub(crate) fn add_partition_disks(&mut self) -> SortedMap<NodeId, MemoryVfs> {
        self.partition_disks = self.disks.keys().map(|node| (*node, MemoryVfs::new())).collect();
        self.partition_disks.clone()
    }

    /// Runs some parts together.
    pub(crate) fn run(&self, parts: Ensemble, configure: &dyn Fn(&mut Config)) -> Outcome<Tallies> {
        let in_loops = InLoops::new(parts, self.machines, self.loses_parcels);
        let Outcome { result, trace, workload } = self.simulate(in_loops, configure);
        Outcome { result, trace, workload: workload.workload.tallies() }
    }

    /// Runs one workload. A node of the next version knows a later feature level than its configuration says.
    pub(crate) fn simulate<W: Workload<Node>>(
        &self,
        mut workload: W,
        configure: &dyn Fn(&mut Config),
    ) -> Outcome<W> {
        let Outcome { result, trace, .. } = self.simulate_borrowed(&mut workload, configure);
        Outcome { result, trace, workload }
    }

    fn simulate_borrowed<'a>(
        &self,
        workload: &'a mut dyn Workload<Node>,
        configure: &dyn Fn(&mut Config),
    ) -> Outcome<&'a mut dyn Workload<Node>> {
        let mut configs: Vec<Config> = self.disks.keys().map(|node| self.config(*node)).collect();
        configs.iter_mut().for_each(configure);
        let upgrade = |config: &Config| {
            let mut next = config.clone();
            next.level = crate::levels::after_upgrade(config.level);
            next
        };
        let next_configs = configs.iter().map(upgrade).collect();
        let disk = |node| {
            let mut options = LogOptions::new(LogId(1));
            options.segment_bytes = self.segment_bytes;
            options.first_segment_bytes =
                crate::reads::is_sparing(self.plan.replay.seed).then_some(1024);
            let engines = self.disks[&node].clone();
            NodeDisk::new(node, options, engines, self.word.clone(), self.versions.clone())
                .with_shards(self.partition_disks.get(&node).cloned())
        };
        let mut plan = self.plan.clone();
        crate::reads::restrict(&mut plan);
        let simulation = Simulation::new(plan, configs, disk, workload)
            .on(self.machines)
            .upgraded_with(next_configs)
            .over(self.versions.clone())
            .stamping(|envelope, now| envelope.stamp(|| now.0 / 1_000_000));
        let outcome =
            if self.is_traced { simulation.tracing(words::describe()) } else { simulation }.run();
        // The threads of this run must not be left for the next.
        files::run_threads();
        outcome
    }

    fn config(&self, node: NodeId) -> Config {
        let me = self.machines.machine_of(node);
        let event_loop = EventLoop(self.machines.loop_of(node) as u32);
        let initial = 1..=self.initial_members as u64;
        let known =
            if initial.contains(&me.0) { initial.map(NodeId).collect() } else { Vec::new() };
        let mut raft = raft::Config::new(me, known);
        raft.append_bytes_max = 2 << 10;
        raft.awaits_founders = true;
        raft.is_thrifty = crate::campaign::is_thrifty(self.plan.replay.seed, me);
        crate::reads::configure(&self.plan, &mut raft);
        let mut config = Config::new(KEYSPACES, vec![DEFAULT_GROUP], raft);
        config.deferral = crate::reads::deferral(self.plan.replay.seed, &config.raft);
        config.ends_leases_on_time = config.raft.is_thrifty;
        (config.event_loop, config.event_loops) = (event_loop, self.machines.loops as u32);
        config.layout = Some(layout_of(self.machines, me));
        config.groups.retain(|_| event_loop == EventLoop::FIRST);
        config
    }
}
