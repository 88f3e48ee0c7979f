//! A group that changes between the classic and the consumer protocol. No two of its members may read the same partition.
//!
//! The check goes by what the clients do, not by the coordinator's records. A client that was removed does not count: it cannot
//! know that yet, and its commits are fenced.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{NodeId, RequestId, SortedMap};
use quorate_kafka_keyspace::AskCoordinator;
use quorate_kafka_keyspace::groups::{Command, Description, GroupShard, Phase, Reply};
use quorate_node::Node;
use quorate_node::service::NodeResponse;
use quorate_raft::Index;
use quorate_sim::{Clients, Cluster, Machines, Workload};

use super::group::{ask_any_node, pause, replica, request};
use super::reader::{Kind, PARTITIONS, Reader};
use crate::ensemble::Part;

const KINDS: [Kind; 5] = [Kind::Classic, Kind::Classic, Kind::Dynamic, Kind::Dynamic, Kind::Static];
/// The token of the wake-up that comes each second. Those below are the readers'.
const CLOCK: u64 = KINDS.len() as u64;

/// See the module.
pub(super) struct Owners {
    machines: Machines,
    readers: [Reader; KINDS.len()],
    open: SortedMap<RequestId, usize>,
    unique: u64,
    seconds: u64,
    /// The group after the newest entry that any replica has applied.
    group: Description,
    applied: Index,
    conversions: u64,
    is_done: bool,
}

impl Owners {
    pub(super) fn new(machines: Machines) -> Self {
        Owners {
            machines,
            readers: KINDS.map(Reader::new),
            open: SortedMap::new(),
            unique: 0,
            seconds: 0,
            group: Description::default(),
            applied: Index::default(),
            conversions: 0,
            is_done: false,
        }
    }

    fn act(&mut self, index: usize, clients: &mut Clients<'_, Node>) {
        let reader = &mut self.readers[index];
        if !clients.is_healed() {
            // The members with the consumer protocol come late, and all leave for a while.
            let is_away = reader.kind != Kind::Classic && matches!(self.seconds, 0..=1 | 6..=7);
            match clients.rng().below(400) {
                _ if is_away && reader.is_outside() => return pause(index, clients),
                _ if is_away => reader.leave(false),
                0 => return clients.wake_after(Duration::from_secs(7), index as u64),
                1 => *reader = Reader::new(reader.kind),
                2..=17 => reader.leave(true),
                _ => {}
            }
        }
        self.unique += 1;
        let command = reader.command(self.unique, clients.rng().below(4) > 0);
        match ask_any_node(command, self.machines, clients) {
            Some(id) => self.open.extend([(id, index)]),
            None => self.finish(index, None, clients),
        }
    }

    fn finish(&mut self, index: usize, reply: Option<Reply>, clients: &mut Clients<'_, Node>) {
        self.readers[index].on_reply(reply);
        pause(index, clients);
    }

    /// The member that reads each partition.
    fn owners(&self) -> Result<SortedMap<i32, &str>, String> {
        let mut owners = SortedMap::new();
        for Reader { membership, reading, .. } in &self.readers {
            let id = membership.who.member.as_str();
            let is_member = self.group.members.iter().any(|it| it.who.member == id);
            for partition in reading.iter().filter(|_| is_member) {
                if let Some(other) = owners.insert(*partition, id) {
                    return Err(format!("partition {partition} has two owners: {other} and {id}"));
                }
            }
        }
        Ok(owners)
    }

    fn check_settled(&self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        let is_settled = self.group.summary.phase() == Phase::Stable
            && self.group.members.len() == KINDS.len()
            && self.owners()?.len() == PARTITIONS as usize
            && self.readers.iter().all(|it| (1..=2).contains(&it.reading.len()));
        if !is_settled {
            return Err(format!("the group has not settled: {:?}", self.group));
        }
        match cluster
            .live()
            .filter_map(|(_, node)| replica(node))
            .all(|it| describe(it) == self.group)
        {
            true => Ok(()),
            false => Err("the replicas of the coordinator differ".into()),
        }
    }
}

impl Part for Owners {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("upgrades of a group", self.conversions.div_ceil(2)),
            ("downgrades of a group", self.conversions / 2),
        ]
    }
}

impl Workload<Node> for Owners {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        (0..=CLOCK).for_each(|token| clients.wake_after(Duration::ZERO, token));
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if token < CLOCK {
            self.act(token as usize, clients);
        } else if !self.is_done {
            // The seconds count from the group's first generation.
            self.seconds += u64::from(self.group.generation > 0);
            self.is_done = clients.is_healed()
                && clients.is_calm()
                && self.check_settled(&clients.cluster()).is_ok();
            clients.wake_after(Duration::from_secs(1), CLOCK);
        }
    }

    fn reply(
        &mut self,
        _: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        if let Some(index) = self.open.remove(&id) {
            self.finish(
                index,
                response.reply::<AskCoordinator>().cloned().and_then(Result::ok),
                clients,
            );
        }
    }

    fn crashed(
        &mut self,
        _: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        for id in orphans {
            if let Some(index) = self.open.remove(id) {
                self.finish(index, None, clients);
            }
        }
    }

    fn invariant(&mut self, node: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        if let Some(replica) =
            cluster.state(node).and_then(replica).filter(|it| it.applied() > self.applied)
        {
            let group = describe(replica);
            self.conversions += u64::from(
                group.summary.has_consumer_protocol != self.group.summary.has_consumer_protocol,
            );
            (self.applied, self.group) = (replica.applied(), group);
        }
        self.owners().map(drop)
    }

    fn is_done(&self) -> bool {
        self.is_done
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        if self.is_done { Ok(()) } else { self.check_settled(cluster) }
    }
}

fn describe(replica: &GroupShard) -> Description {
    match replica.state.read(&request(Command::Describe(()))) {
        Ok(Reply::Description(group)) => group,
        _ => Description::default(),
    }
}
