//! One consumer group on the first coordinator. Its members send each request through any node.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{NodeId, RequestId, SortedMap, SortedSet};
use quorate_kafka_catalog::TopicDirectory;
use quorate_kafka_keyspace::AskCoordinator;
use quorate_kafka_keyspace::groups::{
    Command, Description, Fetch, GroupShard, Membership, Offset, Phase, Reply, Request,
};
use quorate_node::service::NodeResponse;
use quorate_node::{Failure, Node};
use quorate_raft::Index;
use quorate_sim::{Clients, Cluster, Fault, Machines, Time, Workload};

use super::consumer::{Consumer, Next, assignment_of};
use super::operator::{ask, loop_for};
use crate::ensemble::Part;
use crate::replicas::Replicas;

const CONSUMERS: usize = 4;
/// The token of the reader's wake-ups. Those below are the consumers'.
const READER: u64 = CONSUMERS as u64;

/// What the members do while faults strike.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scenario {
    /// They stall, leave and restart, and their old requests arrive late.
    Churn,
    /// They stay. Once the group has settled, it must not rebalance.
    Steady,
    /// The same, while the coordinator is killed again and again.
    Failovers,
    /// One of them dies with the first of these coordinators.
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

/// See the module.
pub(super) struct Group {
    machines: Machines,
    scenario: Scenario,
    consumers: Vec<Consumer>,
    open: SortedMap<RequestId, Open>,
    unique: i64,
    /// Requests that an old connection may deliver again.
    late: Vec<Command>,
    /// Each consumer commits rising offsets to a partition of its own.
    acknowledged: [i64; CONSUMERS],
    /// Once everything has healed, each consumer commits until it has passed this offset.
    last_offset: i64,
    undecided: SortedSet<i64>,
    refused: SortedSet<i64>,
    seen: SortedMap<NodeId, (Index, Seen)>,
    /// The generation in which a group without churn has settled.
    settled_in: Option<i32>,
    next_kill: Time,
    violation: Option<String>,
    is_done: bool,
    tally: GroupTally,
}

#[derive(Default)]
struct GroupTally {
    commits: u64,
    fenced: u64,
    assignments: u64,
    /// The terms in which a settled group had a coordinator.
    terms: SortedSet<u64>,
}

pub(super) fn request(command: Command) -> Request {
    Request { shard: 0, group: "group".into(), command }
}

pub(super) fn replica(node: &Node) -> Option<&GroupShard> {
    node.coordinator(node.directory().coordinators().first()?.group())
}

fn consumer(index: usize) -> Consumer {
    Consumer::new((index == CONSUMERS - 1).then(|| "static".into()))
}

/// As a broker does, a node takes no request before it knows the coordinators.
pub(super) fn ask_any_node(
    command: Command,
    machines: Machines,
    clients: &mut Clients<'_, Node>,
) -> Option<RequestId> {
    let (machine, cluster) = (clients.any_machine(), clients.cluster());
    let node = cluster.state(machine).map(Node::directory).and_then(|directory| {
        Some(loop_for(directory.coordinators().first()?, directory, machines, machine))
    });
    node.and_then(|node| ask(node, AskCoordinator(request(command)), clients))
}

pub(super) fn pause(token: usize, clients: &mut Clients<'_, Node>) {
    let pause = Duration::from_millis(clients.rng().below(200));
    clients.wake_after(pause, token as u64);
}

impl Seen {
    fn of(replica: &GroupShard) -> Self {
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
    pub(super) fn new(machines: Machines, scenario: Scenario) -> Self {
        Group {
            machines,
            scenario,
            consumers: (0..CONSUMERS).map(consumer).collect(),
            open: SortedMap::new(),
            unique: 0,
            late: Vec::new(),
            acknowledged: [0; CONSUMERS],
            last_offset: i64::MAX,
            undecided: SortedSet::new(),
            refused: SortedSet::new(),
            seen: SortedMap::new(),
            settled_in: None,
            next_kill: Time::ZERO,
            violation: None,
            is_done: false,
            tally: GroupTally::default(),
        }
    }

    fn is_dead(&self, index: usize) -> bool {
        index == 0 && self.scenario == Scenario::Death && self.settled_in.is_some()
    }

    fn has_churn(&self, clients: &Clients<'_, Node>) -> bool {
        self.scenario == Scenario::Churn && !clients.is_healed()
    }

    /// Notes whether the group has settled, and kills its coordinator if that is due.
    fn look(&mut self, clients: &mut Clients<'_, Node>) {
        let cluster = clients.cluster();
        if clients.is_healed() {
            self.is_done = clients.is_calm() && self.check_done(&cluster).is_ok();
            return;
        }
        if self.scenario != Scenario::Churn && self.settled_in.is_none() {
            self.settled_in = self.check_settled(&cluster).ok();
        }
        let replicas = cluster.live().filter_map(|(id, node)| Some((id, replica(node)?.raft())));
        let leader =
            replicas.filter(|(_, raft)| raft.is_leader()).max_by_key(|(_, raft)| raft.term());
        let Some((node, raft)) = leader.filter(|_| self.settled_in.is_some()) else { return };
        self.tally.terms.insert(raft.term().0);
        if self.scenario != Scenario::Steady && self.next_kill <= clients.now() {
            self.next_kill = clients.now() + Duration::from_secs(3);
            clients.inflict(Fault::Crash { node, down: Duration::from_secs(1), mid_write: false });
        }
    }

    /// Returns whether the request was sent.
    fn ask(
        &mut self,
        command: Command,
        open: Option<Open>,
        clients: &mut Clients<'_, Node>,
    ) -> bool {
        let id = ask_any_node(command, self.machines, clients);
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
        let may_commit =
            consumer.next == Next::Heartbeat && self.acknowledged[index] <= self.last_offset;
        let (command, open) = if may_commit && clients.rng().below(2) == 0 {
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
            pause(index, clients);
        }
        if self.has_churn(clients) && !self.late.is_empty() {
            let late = clients.rng().pick(&self.late[self.late.len().saturating_sub(8)..]).clone();
            self.ask(late, None, clients);
        }
    }

    fn on_reply(&mut self, open: &Open, result: Result<Reply, Failure>) -> Result<(), String> {
        match (open, result) {
            (Open::Step(index), Ok(reply)) => {
                let Membership { who, generation } = &self.consumers[*index].membership;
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
                self.tally.fenced += u64::from(refusal.is_ok());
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
            let own = offsets.iter().find(|it| it.partition.index == index as i32);
            let read = own.map_or(0, |it| it.offset);
            if self.refused.contains(&read) || (read < *least && !self.undecided.contains(&read)) {
                return Err(format!("a wrong offset: {read}, after {least} was acknowledged"));
            }
        }
        Ok(())
    }

    /// Checks that the group is stable with just the live consumers, on all replicas. Returns its generation.
    fn check_settled(&self, cluster: &Cluster<'_, Node>) -> Result<i32, String> {
        let replicas = cluster.live().filter_map(|(_, node)| replica(node));
        let states: Vec<_> = replicas.map(Seen::of).collect();
        let first = states.first().ok_or("the group has not settled: there is no replica")?;
        if states.iter().any(|it| it != first) {
            return Err("the replicas of the coordinator differ".into());
        }
        let live = self.consumers.iter().enumerate().filter(|(index, _)| !self.is_dead(*index));
        let group = &first.group;
        let is_member = |(_, consumer): (_, &Consumer)| {
            let Membership { who, generation } = &consumer.membership;
            let assignment = assignment_of(who, *generation);
            (&consumer.next, *generation) == (&Next::Heartbeat, group.generation)
                && group.members.iter().any(|it| it.who == *who && it.assignment == assignment)
        };
        if group.summary.phase() != Phase::Stable
            || group.members.len() != live.clone().count()
            || !live.clone().all(is_member)
        {
            return Err(format!("the group has not settled: {group:?}"));
        }
        self.check_offsets(&self.acknowledged, &first.offsets).map(|()| group.generation)
    }

    fn check_done(&self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.check_settled(cluster)?;
        match (0..CONSUMERS)
            .find(|it| !self.is_dead(*it) && self.acknowledged[*it] <= self.last_offset)
        {
            Some(index) => Err(format!("consumer {index} cannot commit")),
            None => Ok(()),
        }
    }
}

impl Part for Group {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let GroupTally { commits, fenced, assignments, ref terms } = self.tally;
        let own = match self.scenario {
            Scenario::Churn => ("commits fenced", fenced),
            _ => ("new coordinators of a settled group", terms.len().saturating_sub(1) as u64),
        };
        vec![("offsets committed", commits), ("assignments received", assignments), own]
    }
}

impl Workload<Node> for Group {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        (0..=READER).for_each(|token| clients.wake_after(Duration::ZERO, token));
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if token == READER && !self.is_done {
            self.look(clients);
            self.ask(
                Command::Fetch(Fetch::default()),
                Some(Open::Fetch(self.acknowledged)),
                clients,
            );
            pause(READER as usize, clients);
        } else if token < READER && !self.is_dead(token as usize) {
            self.act(token as usize, clients);
        }
    }

    fn reply(
        &mut self,
        _: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let (Some(result), Some(open)) =
            (response.reply::<AskCoordinator>().cloned(), self.open.remove(&id))
        else {
            return;
        };
        if let Err(violation) = self.on_reply(&open, result) {
            self.violation.get_or_insert(violation);
        }
        if let Open::Step(index) | Open::Commit(index, _) = open {
            pause(index, clients);
        }
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        for (_, open) in self.open.extract_if(.., |id, _| orphans.contains(id)) {
            if let Open::Step(index) | Open::Commit(index, _) = open {
                pause(index, clients);
            }
        }
        self.seen.remove(&node);
    }

    fn healed(&mut self, _: &mut Clients<'_, Node>) {
        self.last_offset = self.unique;
    }

    fn invariant(&mut self, node: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.violation.take().map_or(Ok(()), Err)?;
        let Some(replica) = cluster.state(node).and_then(replica) else {
            self.seen.remove(&node);
            return Ok(());
        };
        let (applied, seen) = self.seen.entry(node).or_default();
        if std::mem::replace(applied, replica.applied()) != replica.applied() {
            std::mem::replace(seen, Seen::of(replica)).check_next(seen)?;
        }
        let settled_in = self.settled_in.filter(|_| self.scenario != Scenario::Death);
        if settled_in.is_some_and(|it| seen.group.generation > it) {
            return Err("a change of coordinator has caused a rebalance".into());
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.is_done
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        if self.is_done { Ok(()) } else { self.check_done(cluster) }
    }
}
