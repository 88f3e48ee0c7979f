//! Shards lose their majority, and an operator keeps asking for their recovery. The nodes that rebuild them crash meanwhile.
//!
//! The lost nodes come back with their disks and an old directory, and run the old groups again for a while.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, RequestId, SortedMap, SortedSet};
use quorate_multiraft::directory::Directory;
use quorate_multiraft::health::NodeReport;
use quorate_multiraft::member::holders;
use quorate_multiraft::recovery::{self, LEVEL};
use quorate_multiraft::{Failure, Groups, Model, RootState};
use quorate_placement::balancer::{self, Health, Rules};
use quorate_raft::Membership;
use quorate_sim::{Clients, Cluster, Fault, Time, Workload};

use crate::model::{Counter, KEYSPACE};
use crate::node::{Node, Request, Response};
use crate::workload::Bits;

const COUNTERS: usize = 3;
const REPLICAS: usize = 3;
/// The tokens of the wakes.
const ROOT: u64 = 0;
const CLIENT: u64 = 1;
const LOSS: u64 = 2;

/// Clients pause before the loss, so that each survivor's log has all writes that were acknowledged.
const PAUSE_AT: Duration = Duration::from_millis(2_200);
const LOSS_AT: Duration = Duration::from_millis(2_500);
const LOST_FOR: Duration = Duration::from_secs(4);
/// Until then the lost nodes are told only the first directory.
const INFORMED_AT: Duration = Duration::from_secs(9);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) recovered: u32,
    pub(crate) emptied: u32,
    pub(crate) crashes: u32,
    /// The writes that an old group has acknowledged after its shard was recovered.
    pub(crate) stray_writes: u32,
}

struct Open {
    counter: usize,
    amount: u64,
    seen_before: u64,
    /// Whether it was sent to a node with an old directory, which in the server has no lease and takes no request.
    is_stray: bool,
}

#[derive(Default)]
pub(crate) struct Losses {
    members: Arc<Membership>,
    /// All versions, the newest last.
    directories: Vec<Directory>,
    lost: SortedSet<NodeId>,
    /// The version that has begun the recovery of each counter.
    recovered_in: SortedMap<usize, u64>,
    crashes_left: u64,
    bits: [Bits; COUNTERS],
    open: SortedMap<RequestId, Open>,
    wrong: Option<String>,
    is_done: bool,
    pub(crate) tally: Tally,
}

impl Losses {
    /// So many nodes of the first shard are lost.
    pub(crate) fn new(nodes: u64, lost: usize) -> Self {
        let members = Arc::new(Membership::of_voters((1..=nodes).map(NodeId)));
        let directory = Directory::default().with_placement(REPLICAS as u32);
        let directory = directory
            .create_keyspace((KEYSPACE, Counter::KIND), COUNTERS as u32, REPLICAS as u32, &members)
            .expect("the name is new");
        let lost = directory.placed().flat_map(|it| it.nodes()).take(lost).collect();
        Losses { members, directories: vec![directory], lost, ..Losses::default() }
    }

    fn directory(&self) -> &Directory {
        self.directories.last().expect("there is a first one")
    }

    fn tell(&self, node: NodeId, directory: &Directory, clients: &mut Clients<'_, Node>) {
        let is_cut_off = self.lost.contains(&node) && clients.now() < Time(0) + INFORMED_AT;
        let directory = if is_cut_off { &self.directories[0] } else { directory };
        let root = RootState {
            members: self.members.clone(),
            level: LEVEL,
            directory_version: directory.version,
            directory: directory.clone().into(),
            ..RootState::default()
        };
        clients.ask(node, Request::Follow(root));
    }

    /// The survivors crash too, and forget that their last entries are committed.
    fn lose(&mut self, clients: &mut Clients<'_, Node>) {
        self.crashes_left = clients.rng().below(4);
        for node in self.members.nodes() {
            let down = match self.lost.contains(&node) {
                true => LOST_FOR,
                false => Duration::from_millis(100),
            };
            clients.inflict(Fault::Crash { node, down, mid_write: false });
        }
    }

    /// Asks for the recovery of all shards, and runs the balancer if none needs it.
    fn operate(&mut self, clients: &Clients<'_, Node>) {
        let (cluster, mut members) = (clients.cluster(), holders(&self.members));
        let is_cut_off = clients.now() < Time(0) + INFORMED_AT;
        let is_lost = |node| is_cut_off && self.lost.contains(&node);
        members.iter_mut().filter(|it| is_lost(it.node)).for_each(|it| it.health = Health::Down);
        let started =
            cluster.live().filter(|(id, it)| !is_lost(*id) && it.host.members_version() > 0);
        let reports =
            started.map(|(id, it)| (id, NodeReport::Replicas(it.counters.report_replicas())));
        let request = recovery::Request {
            shards: &SortedSet::new(),
            allows_empty: true,
            level: LEVEL,
            members: &self.members,
            reports: &reports.collect(),
        };
        let directory = self.directory().clone().with_health(&members);
        let plan = recovery::plan(&directory, request).expect("the level is right");
        for finding in &plan.findings {
            let Ok(successor) = &finding.outcome else { continue };
            let counter = directory.placed().position(|it| it.group() == finding.group);
            self.note_recovery(counter.expect("it is a shard"), successor.remains.is_none());
        }
        let steps = balancer::next_steps(&members, &directory.for_balancer(), &Rules::DEFAULT);
        let balanced = directory.begin_steps(&steps, &self.members);
        let balanced = balanced.filter(|_| !self.recovered_in.is_empty());
        self.directories.extend(plan.directory.or(balanced));
    }

    fn note_recovery(&mut self, counter: usize, is_empty: bool) {
        if self.recovered_in.insert(counter, self.directory().version + 1).is_some() {
            self.wrong = Some("a shard was recovered twice".into());
        }
        self.tally.recovered += 1;
        if is_empty {
            self.tally.emptied += 1;
            self.bits[counter].seen = 0;
            let open = self.open.values_mut().filter(|it| it.counter == counter);
            open.for_each(|it| it.seen_before = 0);
        }
    }

    fn ask(&mut self, clients: &mut Clients<'_, Node>) {
        let (node, counter) = (clients.any_node(), clients.rng().below(COUNTERS as u64) as usize);
        let known = clients.cluster().state(node).map_or(0, |it| it.host.directory().version);
        let is_stray = self.recovered_in.get(&counter).is_some_and(|version| known < *version);
        let is_recovering = self.directory().placed().any(|it| it.recovery().is_some());
        if is_stray && (is_recovering || !self.lost.contains(&node)) {
            return;
        }
        let bits = &mut self.bits[counter];
        let amount = bits.sent.wrapping_add(1);
        if let Some(id) = clients.ask(node, Request::Add { counter, amount }) {
            bits.sent |= amount;
            self.open.insert(id, Open { counter, amount, seen_before: bits.seen, is_stray });
        }
    }

    /// Checks that each shard has all its replicas and all writes, and that no replica of an old group is left.
    fn check_settled(&self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        for (id, node) in cluster.live() {
            let wanted = self.directory().placed().filter(|it| it.is_at(id));
            let wanted: SortedSet<_> = wanted.map(|it| it.group()).collect();
            if !node.counters.iter().map(|(group, _)| group).eq(wanted) {
                return Err(format!("{id} has other replicas than it should"));
            }
        }
        for (shard, bits) in self.directory().placed().zip(self.bits) {
            let group = shard.group();
            let replicas = shard.nodes().filter_map(|it| cluster.state(it)?.counters.get(group));
            let values: SortedSet<u64> = replicas.map(|it| it.state.value).collect();
            if !shard.is_idle() || shard.nodes().len() != REPLICAS || values.len() != 1 {
                return Err(format!("{group} has not settled"));
            }
            values.into_iter().try_for_each(|value| bits.check(value, bits.seen))?;
        }
        if self.open.is_empty() { Ok(()) } else { Err("a request has no answer".into()) }
    }
}

impl Workload<Node> for Losses {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(Duration::ZERO, ROOT);
        clients.wake_after(Duration::from_secs(1), CLIENT);
        clients.wake_after(LOSS_AT, LOSS);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        let is_after_loss = clients.now() > Time(0) + LOSS_AT;
        match token {
            LOSS => return self.lose(clients),
            ROOT => {
                if is_after_loss {
                    self.operate(clients);
                }
                self.tell(clients.any_node(), self.directory(), clients);
                self.is_done = clients.is_calm() && self.check_settled(&clients.cluster()).is_ok();
            }
            _ if clients.is_healed() => return,
            _ if is_after_loss || clients.now() < Time(0) + PAUSE_AT => self.ask(clients),
            _ => {}
        }
        let pause = clients.rng().below(if token == ROOT { 40_000 } else { 120_000 });
        clients.wake_after(Duration::from_micros(pause), token);
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: Response,
        clients: &mut Clients<'_, Node>,
    ) {
        let known = clients.cluster().state(node).map_or(0, |it| it.host.directory().version);
        match (response, self.open.remove(&id)) {
            (Response::DueDirectory(next), _) => {
                let version = self.directory().version + 1;
                self.directories.extend(next.map(|it| *it).filter(|it| it.version == version));
            }
            (Response::Value(Ok(_)), Some(open)) if open.is_stray => {
                if known < self.recovered_in[&open.counter] {
                    self.bits[open.counter].refused |= open.amount;
                    self.tally.stray_writes += 1;
                }
            }
            (Response::Value(Ok(value)), Some(Open { counter, amount, seen_before, .. })) => {
                let wrong = self.bits[counter].check(value, seen_before | amount).err();
                self.wrong = self.wrong.take().or(wrong);
                self.bits[counter].seen |= value;
            }
            (Response::Value(Err(Failure::Unknown | Failure::ReplyLost)), Some(_)) => {}
            (Response::Value(Err(_)), Some(open)) => self.bits[open.counter].refused |= open.amount,
            (Response::Value(_), None) => self.wrong = Some("a request was answered twice".into()),
        }
    }

    fn stepped(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        let is_rebuilding = clients.cluster().state(node).is_some_and(|it| {
            it.host.directory().placed().any(|it| it.recovery().is_some() && it.is_at(node))
        });
        if is_rebuilding
            && self.crashes_left > 0
            && !clients.is_healed()
            && clients.rng().below(8) == 0
        {
            self.crashes_left -= 1;
            self.tally.crashes += 1;
            let (down, mid_write) = (Duration::from_millis(50), clients.rng().below(2) == 0);
            clients.inflict(Fault::Crash { node, down, mid_write });
        }
    }

    /// After a restart, the node's replica of root may be behind.
    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        let directory = clients.rng().pick(&self.directories);
        self.tell(node, directory, clients);
    }

    fn crashed(&mut self, _: NodeId, orphans: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {
        self.open.retain(|id, _| !orphans.contains(id));
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.wrong.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.is_done
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.check_settled(cluster)
    }
}
