//! Clients of the counters, an operator who moves replicas, and a stand-in for root.
//!
//! Each write adds a bit of its own. So a value says exactly which writes it holds, and a write that is applied twice shows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{GroupId, NodeId, RequestId};
use quorate_multiraft::directory::Directory;
use quorate_multiraft::member::MemberInfo;
use quorate_multiraft::{Failure, LEVEL, Model, RootState};
use quorate_raft::Membership;
use quorate_sim::{Clients, Cluster, Fault, Time, Workload};

use crate::disk::Outage;
use crate::model::{Counter, KEYSPACE};
use crate::node::{Node, Request, Response};

const COUNTERS: usize = 3;
/// It is dropped while the faults last.
const SCRATCH: &str = "scratch";
/// The tokens of the wakes.
const ROOT: u64 = 0;
const CLIENT: u64 = 1;

/// What happens beside the faults of the plan.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Scenario {
    /// Shards have three replicas, which move.
    #[default]
    Moves,
    /// Each shard has one replica, which moves as often as it can.
    LoneMoves,
    /// Leaders are killed with writes in flight.
    Kills,
    /// The first writes meet an outage, at replicas that were at rest.
    Outage,
}

/// What the clients of one counter know, as sets of bits.
#[derive(Clone, Copy, Default)]
pub(crate) struct Bits {
    pub(crate) sent: u64,
    pub(crate) seen: u64,
    pub(crate) refused: u64,
}

struct Open {
    counter: usize,
    amount: u64,
    seen_before: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) answered: u32,
    pub(crate) unknown: u32,
    pub(crate) moves: u32,
    pub(crate) crashes: u32,
    /// How often a running replica has begun another incarnation, and so lost its vote.
    pub(crate) rebirths: u32,
}

#[derive(Default)]
pub(crate) struct Counters {
    members: Arc<Membership>,
    directory: Directory,
    bits: [Bits; COUNTERS],
    open: BTreeMap<RequestId, Open>,
    incarnations: BTreeMap<NodeId, BTreeMap<GroupId, u64>>,
    scenario: Scenario,
    next_kill: Time,
    pub(crate) outage: Outage,
    wrong: Option<String>,
    is_done: bool,
    pub(crate) tally: Tally,
}

impl Counters {
    pub(crate) fn new(nodes: u64, scenario: Scenario) -> Self {
        let replicas = if scenario == Scenario::LoneMoves { 1 } else { 3 };
        let mut members = Membership::of_voters((1..=nodes).map(NodeId));
        // A move to a node with a zone is a joint change.
        for (node, member) in members.members.iter_mut().step_by(2) {
            member.context =
                MemberInfo { zone: node.to_string(), ..MemberInfo::default() }.encode_to_bytes();
        }
        let members = Arc::new(members);
        let create = |directory: Directory, name| {
            directory
                .create_keyspace((name, Counter::KIND), COUNTERS as u32, replicas, &members)
                .expect("the name is new")
        };
        let directory = [KEYSPACE, SCRATCH].into_iter().fold(Directory::default(), create);
        Counters { members, directory, scenario, ..Counters::default() }
    }

    fn operate(&mut self, clients: &mut Clients<'_, Node>) {
        let shard =
            clients.rng().pick(&self.directory.placed().cloned().collect::<Vec<_>>()).clone();
        let (from, to) = (clients.any_node(), clients.any_node());
        let next = match clients.rng().below(200) {
            _ if clients.is_healed() => self.directory.drop_keyspace(SCRATCH),
            0 => self.directory.drop_keyspace(SCRATCH),
            draw if self.scenario == Scenario::LoneMoves
                || (self.scenario == Scenario::Moves && draw < 30) =>
            {
                self.directory.plan_move(shard.group(), from, to).ok()
            }
            _ => None,
        };
        if self.scenario == Scenario::LoneMoves && next.is_some() && clients.rng().below(3) == 0 {
            // Only late answers can then suggest that the new replica has caught up.
            clients.inflict(Fault::OneWay { unheard: vec![from], lasts: Duration::from_secs(1) });
        }
        next.into_iter().for_each(|next| self.directory = next);
        let (directory_version, directory) =
            (self.directory.version, self.directory.clone().into());
        let root = RootState {
            members: self.members.clone(),
            level: LEVEL,
            directory_version,
            directory,
            ..RootState::default()
        };
        clients.ask(from, Request::Follow(root));
    }

    fn ask(&mut self, clients: &mut Clients<'_, Node>) {
        let (node, counter) = (clients.any_node(), clients.rng().below(COUNTERS as u64) as usize);
        let bits = &mut self.bits[counter];
        let amount = if clients.rng().below(3) == 0 { 0 } else { bits.sent.wrapping_add(1) };
        if let Some(id) = clients.ask(node, Request::Add { counter, amount }) {
            bits.sent |= amount;
            self.open.insert(id, Open { counter, amount, seen_before: bits.seen });
        }
    }

    fn count_rebirths(&mut self, node: NodeId, cluster: &Cluster<'_, Node>) {
        let replicas = cluster.state(node).into_iter().flat_map(|it| it.counters.iter());
        let now = replicas.map(|(group, it)| (group, it.raft.incarnation())).collect();
        for (group, before) in self.incarnations.insert(node, now).unwrap_or_default() {
            let is_reborn = self.incarnations[&node].get(&group).is_some_and(|it| *it != before);
            self.tally.rebirths += u32::from(is_reborn);
        }
    }

    /// Checks that no leader has given a vote to a node that does not know it is a member. It could not vote for the next leader.
    fn check_voters(&self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        for group in self.directory.placed().map(|it| it.group()) {
            let replicas = cluster.live().filter_map(|(_, node)| node.counters.get(group));
            for leader in replicas.filter(|it| it.raft.is_leader()) {
                for voter in leader.raft.membership().voters().iter() {
                    let replica = cluster.state(*voter).and_then(|it| it.counters.get(group));
                    if replica.is_none_or(|it| it.raft.membership().get(*voter).is_none()) {
                        return Err(format!("{voter} has a vote in {group}, and does not know it"));
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks that each node has just the wanted replicas, that they hold all writes, and that all nodes know each leader.
    fn check_settled(&self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        for (id, node) in cluster.live() {
            let wanted = self.directory.placed().filter(|it| it.is_at(id)).map(|it| it.group());
            if !node.counters.iter().map(|(group, _)| group).eq(wanted)
                || self.directory.keyspace(SCRATCH).is_some()
            {
                return Err(format!("{id} has other replicas than it should"));
            }
            for (shard, bits) in self.directory.placed().zip(self.bits) {
                let group = shard.group();
                let leader = node
                    .counters
                    .leader_of(group, &node.host)
                    .and_then(|it| cluster.state(it.node)?.counters.get(group));
                let leader = leader
                    .filter(|it| it.raft.is_leader())
                    .ok_or(format!("{id} knows no leader of {group}"))?;
                let value = node.counters.get(group).unwrap_or(leader).state.value;
                if shard.is_moving() || value != leader.state.value {
                    return Err(format!("{group} has not settled at {id}"));
                }
                bits.check(value, bits.seen)?;
            }
        }
        if self.open.is_empty() { Ok(()) } else { Err("a request has no answer".into()) }
    }
}

impl Bits {
    pub(crate) fn check(self, value: u64, needed: u64) -> Result<(), String> {
        match (needed & !value, (value | self.seen) & (self.refused | !self.sent)) {
            (0, 0) => Ok(()),
            (lost, extra) => {
                Err(format!("a wrong value: it lacks {lost:#x} and must not have {extra:#x}"))
            }
        }
    }
}

impl Workload<Node> for Counters {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(Duration::ZERO, ROOT);
        clients.wake_after(Duration::from_secs(1), CLIENT);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if token == ROOT {
            self.outage.0.set(
                self.scenario == Scenario::Outage
                    && clients.now() < Time(0) + Duration::from_secs(2),
            );
            self.operate(clients);
            self.is_done = clients.is_calm() && self.check_settled(&clients.cluster()).is_ok();
        } else if !clients.is_healed() {
            self.ask(clients);
        }
        let pause = Duration::from_micros(clients.rng().below(60_000));
        clients.wake_after(pause, token);
    }

    fn reply(&mut self, _: NodeId, id: RequestId, response: Response, _: &mut Clients<'_, Node>) {
        match (response, self.open.remove(&id)) {
            (Response::DueDirectory(Some(next)), _)
                if next.version == self.directory.version + 1 =>
            {
                self.directory = *next;
                self.tally.moves += 1;
            }
            (Response::DueDirectory(_), _) => {}
            (Response::Value(Ok(value)), Some(Open { counter, amount, seen_before })) => {
                self.wrong = self
                    .wrong
                    .take()
                    .or(self.bits[counter].check(value, seen_before | amount).err());
                self.bits[counter].seen |= value;
                self.tally.answered += 1;
            }
            (Response::Value(Err(Failure::Unknown | Failure::ReplyLost)), Some(_)) => {
                self.tally.unknown += 1
            }
            (Response::Value(Err(_)), Some(open)) => self.bits[open.counter].refused |= open.amount,
            (Response::Value(_), None) => self.wrong = Some("a request was answered twice".into()),
        }
    }

    fn stepped(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        let is_writing = clients.cluster().state(node).is_some_and(|it| {
            it.counters.iter().any(|(_, it)| {
                it.raft.is_leader()
                    && it.has_caught_up()
                    && it.raft.log().last_index() > it.applied()
            })
        });
        if is_writing
            && !clients.is_healed()
            && self.scenario == Scenario::Kills
            && self.next_kill <= clients.now()
        {
            self.next_kill = clients.now() + Duration::from_secs(2);
            clients.inflict(Fault::Crash { node, down: Duration::from_secs(1), mid_write: false });
        }
    }

    /// At first root has no directory, as when its replica is damaged.
    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        clients.ask(node, Request::Follow(RootState::default()));
    }

    fn crashed(&mut self, _: NodeId, orphans: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {
        self.open.retain(|id, _| !orphans.contains(id));
        self.tally.crashes += 1;
    }

    fn invariant(&mut self, node: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.count_rebirths(node, cluster);
        if self.scenario == Scenario::LoneMoves && self.tally.crashes == 0 {
            self.check_voters(cluster)?;
        }
        self.wrong.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.is_done
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.check_settled(cluster)
    }
}
