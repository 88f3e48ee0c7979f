//! Writes that others keep disturbing, over slow links. Each request must end, and soon.
//!
//! A few *victims* send one kind of request, while many *rivals* write without a pause. The rivals stop only when the victims
//! are done, so no victim gets through by waiting for a calm.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Mutants, NodeId, RequestId, SortedMap};
use quorate_duties::root_calls::{Execute, Tick};
use quorate_etcd_keyspace::client::BeginRanges;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{
    Command, Compare, CompareTarget, DeleteRangeRequest, KeyRange, LeaseGrantRequest, LeaseId,
    Operation, PutRequest, RangeEnd, Relation, Revision, TxnRequest,
};
use quorate_node::error::Error;
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_sim::{Bounds, Clients, Cluster, Failure, Fault, Plan, Workload};

use super::requests::put;
use super::{ask, operator};
use crate::testbed::Testbed;

const RIVALS: u64 = 9;
/// The token of the timer that tells the nodes that time has passed. Those below it are the clients.
const CLOCK: u64 = 1000;
const TICK: Duration = Duration::from_millis(100);
/// At which ticks the keys go into shards, the rivals begin, and the victims.
const SHARDS_AT: u32 = 20;
const RIVALS_AT: u32 = 45;
const VICTIMS_AT: u32 = 50;
/// Clients of all versions wait so long, and so does a request without shards.
const PATIENCE: Duration = Duration::from_secs(5);
const LEASE: LeaseId = LeaseId(1);

/// Who contends for what.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Case {
    /// A lease is not renewed, while the rivals put and delete keys on it.
    LeaseOfAWriter,
    /// Keys are created between those of leases that the rivals revoke. That is no reason for a reservation.
    CreationAmongLeases,
    /// A prefix is deleted, while the rivals put and delete its first keys.
    DeletionOfAPrefix,
    /// A value is compared that the rivals write again and again.
    RewrittenValue,
    /// Each victim compares two of three keys, and writes one of them. The rivals write them all.
    Circle,
    /// As `RewrittenValue`, and the node of the first holder of a reservation dies.
    DeadHolder,
    /// The conditions of a transaction take longer than root keeps its commits.
    SlowConditions,
}

/// Runs a case. The seed decides the delays, and how many nodes there are.
///
/// # Errors
/// If a request is refused or takes too long, or a lease or a reservation does not end.
pub fn run(case: Case, mutants: Mutants, seed: u64) -> Result<(), Failure> {
    // Links are slow, and a node stays down, only until everything heals.
    let safety = Duration::from_secs(if case == Case::SlowConditions { 31 } else { 14 });
    let liveness = Duration::from_secs(1);
    let nodes = [3, 5][seed as usize % 2];
    let mut plan = Plan::calm(seed, &Bounds { nodes, safety, liveness, ..Bounds::default() });
    let delay = Duration::from_millis(if case == Case::SlowConditions { 30 } else { 10 });
    plan.mix.network.delay = delay..delay * 3 / 2;
    plan.mix.network.in_order = true;
    let contest = Contest {
        case,
        ticks: 0,
        steps: SortedMap::new(),
        open: SortedMap::new(),
        has_reserved: false,
        broken: None,
        is_over: false,
    };
    let testbed = Testbed::new(&plan, 1, LEVEL);
    testbed.simulate(contest, &|config| config.raft.mutants = mutants).result.map(drop)
}

struct Contest {
    case: Case,
    ticks: u32,
    /// How many requests each client has sent, until it has stopped.
    steps: SortedMap<u64, u64>,
    /// The client of each request, and the tick at which it was sent.
    open: SortedMap<RequestId, (u64, u32)>,
    has_reserved: bool,
    broken: Option<String>,
    is_over: bool,
}

impl Case {
    /// How many victims there are, and how many requests each sends.
    fn victims(self) -> (u64, u64) {
        match self {
            Case::LeaseOfAWriter => (0, 0),
            Case::SlowConditions => (1, 1),
            Case::Circle => (9, 1),
            _ => (2, 4),
        }
    }

    fn rival(self, client: u64, step: u64) -> Command {
        match self {
            Case::LeaseOfAWriter => {
                let key = |step: u64| format!("/held/{step:04}/{client}");
                let range = KeyRange::only(&key(step).into());
                let success = vec![
                    Operation::Put(PutRequest { lease: LEASE, ..set(key(step + 1)) }),
                    Operation::DeleteRange(DeleteRangeRequest { range, prev_kv: false }),
                ];
                Command::Txn(TxnRequest { success, ..TxnRequest::default() })
            }
            Case::CreationAmongLeases => {
                let id = LeaseId((step / 4 * RIVALS + client + 1) as i64);
                match step % 4 {
                    0 => Command::LeaseGrant(LeaseGrantRequest { id, ttl_seconds: 60 }),
                    1 => bind(format!("/alive/{}", id.0), id),
                    2 => bind(format!("/workers/{}", id.0), id),
                    _ => Command::LeaseRevoke(id),
                }
            }
            // The keys of later steps come first.
            Case::DeletionOfAPrefix => match (step % 2, format!("/queue/{}", 9999 - step / 2)) {
                (0, key) => Command::Put(set(key)),
                (_, key) => delete(KeyRange::only(&key.into())),
            },
            Case::RewrittenValue | Case::DeadHolder => Command::Put(set("hot".into())),
            Case::Circle => Command::Put(set(format!("hot{}", (client + step) % 3))),
            Case::SlowConditions => Command::Put(set("other".into())),
        }
    }

    fn victim(self, client: u64, step: u64) -> Command {
        let then_put = |compare, key| {
            let success = vec![Operation::Put(set(key))];
            Command::Txn(TxnRequest { compare, success, failure: Vec::new() })
        };
        let equals = |range, target| Compare { range, relation: Relation::Equal, target };
        let is_same =
            |key: String| equals(KeyRange::only(&key.into()), CompareTarget::Value("same".into()));
        let is_absent = |range| equals(range, CompareTarget::CreateRevision(Revision(0)));
        let own = format!("/config/{client}/{step}");
        match self {
            Case::DeletionOfAPrefix if step.is_multiple_of(2) => {
                Command::Put(set("/queue/z".into()))
            }
            Case::DeletionOfAPrefix => delete(prefix("/queue/")),
            Case::RewrittenValue | Case::DeadHolder => then_put(vec![is_same("hot".into())], own),
            Case::Circle => {
                let next = format!("hot{}", (client + 1) % 3);
                then_put(vec![is_same(format!("hot{}", client % 3)), is_same(next.clone())], next)
            }
            Case::SlowConditions => {
                // Each of these is in another shard.
                let range = |number: usize| {
                    prefix(&format!("{}{number}", ['0', 'C', 'V', 'z'][number % 4]))
                };
                then_put((0..128).map(range).map(is_absent).collect(), own)
            }
            _ => then_put(vec![is_absent(KeyRange::only(&own.clone().into()))], own),
        }
    }
}

impl Contest {
    fn send(&mut self, client: u64, clients: &mut Clients<'_, Node>) {
        let Some(step) = self.steps.remove(&client) else { return };
        let has_victims = self.ticks <= VICTIMS_AT || self.steps.range(RIVALS..).next().is_some();
        let command = match client {
            RIVALS.. if step < self.case.victims().1 => self.case.victim(client, step),
            ..RIVALS if has_victims || has_lease(self.case, clients) => {
                self.case.rival(client, step)
            }
            _ => return,
        };
        let node = NodeId(1 + client % clients.machines().len() as u64);
        if let Some(id) = ask(clients, node, Execute(command).into()) {
            self.steps.insert(client, step + 1);
            self.open.insert(id, (client, self.ticks));
        }
    }

    fn tick(&mut self, clients: &mut Clients<'_, Node>) {
        self.ticks += 1;
        for node in clients.machines() {
            ask(clients, node, Tick.into());
        }
        let beginning = match self.ticks {
            SHARDS_AT => {
                let replicas = if self.case == Case::SlowConditions { 1 } else { 3 };
                let begin = BeginRanges { shards: 4, replicas };
                ask(clients, NodeId(1), begin.into());
                0..0
            }
            // One is enough to raise the revision, and with it the floor.
            RIVALS_AT if self.case == Case::SlowConditions => 0..1,
            RIVALS_AT => 0..RIVALS,
            VICTIMS_AT => RIVALS..RIVALS + self.case.victims().0,
            _ => 0..0,
        };
        for client in beginning {
            self.steps.insert(client, 0);
            // Out of step with each other.
            clients.wake_after(Duration::from_millis(client % RIVALS * 7), client);
        }
        if self.case == Case::LeaseOfAWriter && self.ticks == RIVALS_AT - 5 {
            let grant = Command::LeaseGrant(LeaseGrantRequest { id: LEASE, ttl_seconds: 2 });
            ask(clients, NodeId(1), Execute(grant).into());
        }
        self.check(clients);
    }

    fn check(&mut self, clients: &mut Clients<'_, Node>) {
        let patience = |client| match (self.case, client) {
            (Case::SlowConditions, RIVALS..) => 5 * PATIENCE,
            _ => PATIENCE,
        };
        let mut open = self.open.values();
        if let Some((client, _)) = open.find(|(it, at)| TICK * (self.ticks - at) > patience(*it)) {
            self.broken = Some(format!("a request of client {client} has not ended"));
        }
        if TICK * self.ticks.saturating_sub(RIVALS_AT) > PATIENCE && has_lease(self.case, clients) {
            self.broken = Some("the lease has not ended".into());
        }
        if self.has_reserved && self.case == Case::CreationAmongLeases {
            self.broken = Some("requests with different keys have disturbed each other".into());
        }
        self.is_over |= self.ticks > VICTIMS_AT
            && !clients.is_healed()
            && self.steps.is_empty()
            && roots(&clients.cluster()).all(|root| holder_in(root).is_none());
    }
}

impl Workload<Node> for Contest {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(TICK, CLOCK);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if token != CLOCK {
            return self.send(token, clients);
        }
        self.tick(clients);
        clients.wake_after(TICK, CLOCK);
    }

    fn reply(
        &mut self,
        _: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let Some((client, _)) = self.open.remove(&id) else { return };
        match response.outcome() {
            Some(Ok(_)) => {}
            Some(Err(Error::Store(StoreError::LeaseNotFound)))
                if self.case == Case::LeaseOfAWriter => {}
            _ => self.broken = Some(format!("client {client} was answered with {response:?}")),
        }
        self.send(client, clients);
    }

    fn crashed(&mut self, _: NodeId, orphans: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {
        for (client, _) in orphans.iter().filter_map(|id| self.open.remove(id)) {
            self.steps.remove(&client);
        }
    }

    fn stepped(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        let holder = clients.cluster().state(node).and_then(holder_in);
        if let Some(node) = holder
            && !std::mem::replace(&mut self.has_reserved, true)
            && self.case == Case::DeadHolder
        {
            clients.inflict(Fault::Crash { node, down: 100 * PATIENCE, mid_write: false });
        }
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.broken.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.is_over
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        match (self.is_over, self.has_reserved || self.case == Case::CreationAmongLeases) {
            (true, true) => Ok(()),
            (true, false) => Err("no request has met enough conflicts to reserve".into()),
            _ => Err(operator::unsettled(cluster).unwrap_or_else(|| "clients are left".into())),
        }
    }
}

fn roots<'a>(cluster: &Cluster<'a, Node>) -> impl Iterator<Item = &'a Node> + use<'a> {
    cluster.live().map(|(_, node)| node)
}

/// The node of some request that has a reservation, as a node knows it.
pub(super) fn holder_in(node: &Node) -> Option<NodeId> {
    Some(NodeId(node.shard(DEFAULT_GROUP)?.store().ledger()?.holders().next()?.node))
}

fn has_lease(case: Case, clients: &Clients<'_, Node>) -> bool {
    let has = |node: &Node| node.shard(DEFAULT_GROUP).is_some_and(|it| it.store().leases() > 0);
    case == Case::LeaseOfAWriter && roots(&clients.cluster()).any(has)
}

fn set(key: String) -> PutRequest {
    put(key.into(), "same".into())
}

pub(super) fn bind(key: String, lease: LeaseId) -> Command {
    Command::Put(PutRequest { lease, ..set(key) })
}

pub(super) fn delete(range: KeyRange) -> Command {
    Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false })
}

fn prefix(start: &str) -> KeyRange {
    KeyRange {
        start: Bytes::from(start.to_owned()),
        end: RangeEnd::Before(format!("{start}~").into()),
    }
}
