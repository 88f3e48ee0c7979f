//! The consumers of one group, an operator who moves replicas, and a stand-in for root.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, RequestId};
use quorate_engine::MemoryEngine;
use quorate_kafka_groups::{
    self as groups, Command, Description, Fetch, GroupShard, Offset, Phase, Reply,
};
use quorate_multiraft::directory::{COORDINATOR_KEYSPACE, Directory, Kind};
use quorate_multiraft::{Failure, LEVEL, RootState};
use quorate_raft::{Index, Membership};
use quorate_sim::{Clients, Cluster, Fault, Time, Workload};

use crate::consumer::{Consumer, Next, assignment_of};
use crate::node::{Node, Request, Response};

const CONSUMERS: usize = 4;
/// The tokens of the wakes. Those below are the consumers'.
const ROOT: u64 = 100;
const READER: u64 = 101;

/// What happens beside the faults of the plan.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Scenario {
    /// Consumers stall, leave and restart, old requests arrive late, and replicas move.
    Churn,
    /// The group settles. Then only its coordinator is killed, again and again.
    Failovers,
    /// The same, but one consumer dies with the first coordinator.
    Death,
}

enum Open {
    /// A step of a consumer.
    Step(usize),
    /// A commit of a consumer, and its offset.
    Commit(usize, i64),
    /// A read, and the offsets that were acknowledged before.
    Fetch([i64; CONSUMERS]),
}

/// A replica's state after its last step.
#[derive(Default, PartialEq)]
struct Seen {
    group: Description,
    offsets: Vec<Offset>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) commits: u32,
    pub(crate) fenced: u32,
    pub(crate) assignments: u32,
    pub(crate) moves: u32,
    pub(crate) crashes: u32,
}

pub(crate) struct Group {
    scenario: Scenario,
    members: Arc<Membership>,
    directory: Directory,
    consumers: Vec<Consumer>,
    open: BTreeMap<RequestId, Open>,
    unique: i64,
    /// Requests that an old connection may deliver again.
    late: Vec<Command>,
    /// Each consumer commits rising offsets to a partition of its own.
    acknowledged: [i64; CONSUMERS],
    undecided: BTreeSet<i64>,
    refused: BTreeSet<i64>,
    seen: BTreeMap<NodeId, (Index, Seen)>,
    /// The generation in which the group had settled, and the time of the next kill.
    kills: Option<(i32, Time)>,
    wrong: Option<String>,
    is_done: bool,
    pub(crate) tally: Tally,
}

fn request(command: Command) -> groups::Request {
    groups::Request { shard: 0, group: "group".into(), command }
}

fn replica(node: &Node) -> Option<&GroupShard<MemoryEngine>> {
    node.coordinators.shards.iter().next().map(|(_, replica)| replica)
}

fn consumer(index: usize) -> Consumer {
    Consumer::new((index == CONSUMERS - 1).then(|| "static".into()))
}

impl Seen {
    fn of(replica: &GroupShard<MemoryEngine>) -> Self {
        let read = |command| replica.state.read(&request(command));
        match (read(Command::Describe(())), read(Command::Fetch(Fetch::default()))) {
            (Ok(Reply::Description(group)), Ok(Reply::Offsets(it))) => {
                Seen { group, offsets: it.offsets }
            }
            _ => Seen::default(),
        }
    }

    /// An offset that is new since this state must not be from an earlier generation, or from a member that had left this one.
    fn check_next(&self, next: &Seen) -> Result<(), String> {
        let Description { generation, members, .. } = &self.group;
        let is_fenced = |offset: &&Offset| {
            let is_member = offset.metadata.is_empty()
                || members.iter().any(|it| it.who.member == offset.metadata);
            offset.leader_epoch < *generation || (offset.leader_epoch == *generation && !is_member)
        };
        match next.offsets.iter().filter(|it| !self.offsets.contains(it)).find(is_fenced) {
            Some(offset) => {
                Err(format!("a fenced member has committed {offset:?} in generation {generation}"))
            }
            None => Ok(()),
        }
    }
}

impl Group {
    pub(crate) fn new(nodes: u64, scenario: Scenario) -> Self {
        let members = Arc::new(Membership::of_voters((1..=nodes).map(NodeId)));
        let name = (COORDINATOR_KEYSPACE, Kind::COORDINATORS);
        Group {
            scenario,
            directory: Directory::default()
                .create_keyspace(name, 1, 3, &members)
                .expect("the name is new"),
            members,
            consumers: (0..CONSUMERS).map(consumer).collect(),
            open: BTreeMap::new(),
            unique: 0,
            late: Vec::new(),
            acknowledged: [0; CONSUMERS],
            undecided: BTreeSet::new(),
            refused: BTreeSet::new(),
            seen: BTreeMap::new(),
            kills: None,
            wrong: None,
            is_done: false,
            tally: Tally::default(),
        }
    }

    fn is_dead(&self, index: usize) -> bool {
        index == 0 && self.scenario == Scenario::Death && self.kills.is_some()
    }

    fn has_churn(&self, clients: &Clients<'_, Node>) -> bool {
        self.scenario == Scenario::Churn && !clients.is_healed()
    }

    fn operate(&mut self, clients: &mut Clients<'_, Node>) {
        let (from, to) = (clients.any_node(), clients.any_node());
        if self.has_churn(clients)
            && clients.rng().below(30) == 0
            && let Ok(next) =
                self.directory.plan_move(self.directory.coordinators()[0].group(), from, to)
        {
            self.directory = next;
        }
        self.tell_root(from, clients);
        if self.scenario == Scenario::Churn || clients.is_healed() {
            return;
        }
        if self.kills.is_none() && self.check_settled(&clients.cluster()).is_ok() {
            self.kills = Some((self.consumers[0].membership.generation, clients.now()));
        }
        let leads = |node: &Node| replica(node).is_some_and(|it| it.raft.is_leader());
        let leader = clients.cluster().live().find(|(_, node)| leads(node)).map(|(id, _)| id);
        if let (Some((_, due)), Some(node)) =
            (self.kills.as_mut().filter(|it| it.1 <= clients.now()), leader)
        {
            *due = clients.now() + Duration::from_secs(3);
            clients.inflict(Fault::Crash { node, down: Duration::from_secs(1), mid_write: false });
        }
    }

    fn tell_root(&self, node: NodeId, clients: &mut Clients<'_, Node>) {
        let (directory_version, directory) = (self.directory.version, self.directory.to_bytes());
        let members = self.members.clone();
        let root = RootState {
            members,
            level: LEVEL,
            directory_version,
            directory,
            ..RootState::default()
        };
        clients.ask(node, Request::Follow(root));
    }

    fn ask(
        &mut self,
        command: Command,
        open: Option<Open>,
        clients: &mut Clients<'_, Node>,
    ) -> bool {
        let node = clients.any_node();
        let id = clients.ask(node, Request::Group(request(command)));
        self.open.extend(id.zip(open));
        id.is_some()
    }

    fn act(&mut self, index: usize, clients: &mut Clients<'_, Node>) {
        self.unique += 1;
        let draw = if self.has_churn(clients) { clients.rng().below(100) } else { u64::MAX };
        match draw {
            0 => return clients.wake_after(Duration::from_secs(7), index as u64),
            1 => self.consumers[index] = consumer(index),
            2..=3 => {
                self.ask(self.consumers[index].leave(), None, clients);
            }
            4..=9 => self.consumers[index].next = Next::Join,
            _ => {}
        }
        let consumer = &mut self.consumers[index];
        let (command, open) = if consumer.next == Next::Heartbeat && clients.rng().below(2) == 0 {
            self.undecided.insert(self.unique);
            (consumer.commit(index as i32, self.unique), Open::Commit(index, self.unique))
        } else {
            (consumer.command(self.unique), Open::Step(index))
        };
        // A late commit goes to a partition that no reader checks.
        match &command {
            Command::Sync(sync) if !sync.assignments.is_empty() => self.late.push(command.clone()),
            Command::Commit(_) => self.late.push(consumer.commit(CONSUMERS as i32, self.unique)),
            _ => {}
        }
        if !self.ask(command, Some(open), clients) {
            Self::pause(index, clients);
        }
        if self.has_churn(clients) && !self.late.is_empty() {
            let late = clients.rng().pick(&self.late[self.late.len().saturating_sub(8)..]).clone();
            self.ask(late, None, clients);
        }
    }

    fn pause(index: usize, clients: &mut Clients<'_, Node>) {
        let pause = Duration::from_millis(clients.rng().below(200));
        clients.wake_after(pause, index as u64);
    }

    fn on_reply(&mut self, open: &Open, result: Result<Reply, Failure>) -> Result<(), String> {
        match (open, result) {
            (Open::Step(index), Ok(reply)) => {
                let groups::Membership { who, generation } = &self.consumers[*index].membership;
                if let Reply::Assigned(it) = &reply {
                    self.tally.assignments += 1;
                    if it.assignment != assignment_of(who, *generation) {
                        return Err(format!(
                            "a wrong assignment for {who:?} in {generation}: {it:?}"
                        ));
                    }
                }
                self.consumers[*index].on_reply(reply);
            }
            (Open::Commit(index, offset), Ok(Reply::Done(()))) => {
                self.undecided.remove(offset);
                self.acknowledged[*index] = *offset;
                self.tally.commits += 1;
            }
            (Open::Commit(..), Err(Failure::Unknown | Failure::ReplyLost)) => {}
            (Open::Commit(_, offset), refusal) => {
                self.refused.insert(*offset);
                self.tally.fenced += u32::from(refusal.is_ok());
            }
            (Open::Fetch(before), Ok(Reply::Offsets(it))) => {
                self.check_offsets(before, &it.offsets)?
            }
            (Open::Fetch(_), Ok(other)) => return Err(format!("a read got {other:?}")),
            (_, Err(_)) => {}
        }
        Ok(())
    }

    /// A commit without an answer may take effect after a later one.
    fn check_offsets(
        &self,
        acknowledged: &[i64; CONSUMERS],
        offsets: &[Offset],
    ) -> Result<(), String> {
        for (index, least) in acknowledged.iter().enumerate() {
            let read = offsets
                .iter()
                .find(|it| it.partition.index == index as i32)
                .map_or(0, |it| it.offset);
            if self.refused.contains(&read) || (read < *least && !self.undecided.contains(&read)) {
                return Err(format!("a wrong offset: {read}, after {least} was acknowledged"));
            }
        }
        Ok(())
    }

    /// Checks that the group is stable with just the live consumers, on all replicas.
    fn check_settled(&self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let replicas = cluster.live().filter_map(|(_, node)| replica(node));
        let states: Vec<_> = replicas.map(Seen::of).collect();
        let first = states.first().ok_or("the group has not settled: there is no replica")?;
        if states.iter().any(|it| it != first) {
            return Err("the replicas differ".into());
        }
        let live = self.consumers.iter().enumerate().filter(|(index, _)| !self.is_dead(*index));
        let group = &first.group;
        let is_member = |(_, consumer): (_, &Consumer)| {
            let groups::Membership { who, generation } = &consumer.membership;
            (&consumer.next, *generation) == (&Next::Heartbeat, group.generation)
                && group
                    .members
                    .iter()
                    .any(|it| it.who == *who && it.assignment == assignment_of(who, *generation))
        };
        if group.summary.phase() != Phase::Stable
            || group.members.len() != live.clone().count()
            || !live.clone().all(is_member)
        {
            return Err(format!("the group has not settled: {group:?}"));
        }
        self.check_offsets(&self.acknowledged, &first.offsets)
    }
}

impl Workload<Node> for Group {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        for token in (0..CONSUMERS as u64).chain([ROOT, READER]) {
            clients.wake_after(Duration::ZERO, token);
        }
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        match token {
            ROOT => {
                self.operate(clients);
                self.is_done = clients.is_calm() && self.check_settled(&clients.cluster()).is_ok();
            }
            READER => {
                self.ask(
                    Command::Fetch(Fetch::default()),
                    Some(Open::Fetch(self.acknowledged)),
                    clients,
                );
            }
            _ if self.is_dead(token as usize) => return,
            _ => return self.act(token as usize, clients),
        }
        Self::pause(token as usize, clients);
    }

    fn reply(
        &mut self,
        _: NodeId,
        id: RequestId,
        response: Response,
        clients: &mut Clients<'_, Node>,
    ) {
        match (response, self.open.remove(&id)) {
            (Response::DueDirectory(Some(next)), _)
                if next.version == self.directory.version + 1 =>
            {
                self.directory = next;
                self.tally.moves += 1;
            }
            (Response::Group(result), Some(open)) => {
                let wrong = self.on_reply(&open, result).err();
                self.wrong = self.wrong.take().or(wrong);
                if let Open::Step(index) | Open::Commit(index, _) = open {
                    Self::pause(index, clients);
                }
            }
            _ => {}
        }
    }

    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.seen.remove(&node);
        self.tell_root(node, clients);
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        for (_, open) in self.open.extract_if(.., |id, _| orphans.contains(id)) {
            if let Open::Step(index) | Open::Commit(index, _) = open {
                Self::pause(index, clients);
            }
        }
        self.seen.remove(&node);
        self.tally.crashes += 1;
    }

    fn invariant(&mut self, node: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.wrong.take().map_or(Ok(()), Err)?;
        let Some(replica) = cluster.state(node).and_then(replica) else {
            self.seen.remove(&node);
            return Ok(());
        };
        let (applied, seen) = self.seen.entry(node).or_default();
        if std::mem::replace(applied, replica.applied()) != replica.applied() {
            std::mem::replace(seen, Seen::of(replica)).check_next(seen)?;
        }
        match self.kills {
            Some((settled, _))
                if self.scenario == Scenario::Failovers && seen.group.generation > settled =>
            {
                Err("a change of coordinator has caused a rebalance".into())
            }
            _ => Ok(()),
        }
    }

    fn is_done(&self) -> bool {
        self.is_done
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        if self.is_done { Ok(()) } else { self.check_settled(cluster) }
    }
}
