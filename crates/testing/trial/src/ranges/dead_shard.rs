//! A scenario: the only replica of one shard is down while leases run out.
//!
//! Only the leases whose keys are all in that shard may wait for it. When it is back, no key is left, and each lease that had
//! keys has taken one revision.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Mutants, NodeId, RequestId, SortedSet};
use quorate_duties::root_calls::{Execute, Tick};
use quorate_etcd_keyspace::client::BeginRanges;
use quorate_kv::request::{Command, KeyRange, LeaseGrantRequest, LeaseId, Response, Revision};
use quorate_kv::store::Store;
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_sim::{Bounds, Clients, Cluster, Failure, Fault, Plan, Workload};

use super::contention::{bind, delete};
use super::{ask, requests};
use crate::members;
use crate::testbed::Testbed;

const TICK: Duration = Duration::from_millis(100);

/// Leases from before the shards: one with keys on both sides of the dead shard, and one without keys.
const OLD: i64 = 1;
const OLD_AND_EMPTY: i64 = 2;
/// Later ones: with keys on both sides, with a key in the dead shard and one outside, and with a deleted key there.
const AROUND: i64 = 3;
const PARTLY_DEAD: i64 = 4;
const EMPTIED: i64 = 5;
/// Each has a key in the dead shard. They run out first, and are more than one tick ends.
const DEAD: Range<i64> = 10..280;

/// The first letters of keys in the first shard, in the second, which dies, and in the last.
const FIRST: char = '0';
const SECOND: char = 'C';
const LAST: char = 'z';

/// Runs it.
///
/// # Errors
/// If a lease ends late, leaves a key, or takes a revision without a change.
pub fn run(mutants: Mutants) -> Result<(), Failure> {
    let (safety, liveness) = (Duration::from_secs(25), Duration::from_secs(5));
    let mut plan = Plan::calm(1, &Bounds { nodes: 5, safety, liveness, ..Bounds::default() });
    plan.mix.network.in_order = true;
    let testbed = Testbed::new(&plan, 1, LEVEL);
    testbed.simulate(Scenario::default(), &|config| config.raft.mutants = mutants).result.map(drop)
}

#[derive(Default)]
struct Scenario {
    ticks: u32,
    /// The dead shard's last commit before it died.
    last: Option<Revision>,
    broken: Option<String>,
    /// The number of keys in the end, and the revision.
    read: Option<(usize, Revision)>,
}

/// The keys, each with its lease.
fn keys() -> impl Iterator<Item = (char, i64)> {
    let some = [(FIRST, OLD), (LAST, OLD), (FIRST, AROUND), (LAST, AROUND), (FIRST, PARTLY_DEAD)];
    let in_second = [PARTLY_DEAD, EMPTIED].into_iter().chain(DEAD).map(|id| (SECOND, id));
    some.into_iter().chain(in_second)
}

fn grant(id: i64, ttl_seconds: i64) -> Command {
    Command::LeaseGrant(LeaseGrantRequest { id: LeaseId(id), ttl_seconds })
}

fn puts(is_old: bool) -> Vec<Command> {
    let keys = keys().filter(|(_, id)| (*id == OLD) == is_old);
    keys.map(|(letter, id)| bind(format!("{letter}{id}"), LeaseId(id))).collect()
}

fn root<'a>(cluster: &Cluster<'a, Node>) -> Option<&'a Store> {
    cluster.live().find_map(|(_, node)| Some(node.shard(DEFAULT_GROUP)?.store()))
}

fn last_of_second(cluster: &Cluster<'_, Node>) -> Option<Revision> {
    root(cluster)?.ledger()?.last(members::directory(cluster).ranges().get(1)?.group().0)
}

impl Scenario {
    fn act(&mut self, clients: &mut Clients<'_, Node>) -> Option<()> {
        let node = clients.cluster().live().next()?.0;
        let commands = match self.ticks {
            20 => vec![grant(OLD, 8), grant(OLD_AND_EMPTY, 8)],
            25 => puts(true),
            60 => {
                let dead = DEAD.chain([EMPTIED]).map(|id| grant(id, 3));
                dead.chain([grant(AROUND, 4), grant(PARTLY_DEAD, 9)]).collect()
            }
            65 => puts(false),
            72 => vec![delete(KeyRange::only(&format!("{SECOND}{EMPTIED}").into()))],
            _ => Vec::new(),
        };
        for command in commands {
            ask(clients, node, Execute(command).into());
        }
        match self.ticks {
            30 => {
                let begin = BeginRanges { shards: 4, replicas: 1 };
                ask(clients, node, begin.into());
            }
            80 => {
                self.last = last_of_second(&clients.cluster());
                let node =
                    members::directory(&clients.cluster()).ranges().get(1)?.nodes().next()?;
                clients.inflict(Fault::Crash { node, down: TICK * 130, mid_write: false });
            }
            150 if last_of_second(&clients.cluster()) != self.last => {
                self.broken = Some("the dead shard was given a commit that is not for it".into());
            }
            150 => self.expect_ended(&[OLD, OLD_AND_EMPTY, AROUND], &clients.cluster()),
            200 => self.expect_ended(&[PARTLY_DEAD], &clients.cluster()),
            260 => drop(ask(clients, node, requests::read_all())),
            _ => {}
        }
        Some(())
    }

    fn expect_ended(&mut self, ids: &[i64], cluster: &Cluster<'_, Node>) {
        let mut leases = root(cluster).into_iter().flat_map(|it| it.all_leases().leases);
        if let Some(id) = leases.find(|id| ids.contains(&id.0)) {
            self.broken = Some(format!("{id:?} has not ended"));
        }
    }
}

impl Workload<Node> for Scenario {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(TICK, 0);
    }

    fn wake(&mut self, _: u64, clients: &mut Clients<'_, Node>) {
        self.ticks += 1;
        for node in clients.machines() {
            ask(clients, node, Tick.into());
        }
        self.act(clients);
        clients.wake_after(TICK, 0);
    }

    fn reply(&mut self, _: NodeId, _: RequestId, it: NodeResponse, _: &mut Clients<'_, Node>) {
        if let Some(Ok(Response::Range(read))) = it.put_together().outcome() {
            self.read = Some((read.count, read.revision));
        }
    }

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.broken.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.read.is_some()
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        // The deletion takes the revision that the end of its lease does not.
        let leases: SortedSet<i64> = keys().map(|(_, id)| id).collect();
        let expected = Revision(1 + (keys().count() + leases.len()) as i64);
        match (self.read, root(cluster).map(Store::leases)) {
            (Some((0, revision)), Some(0)) if revision == expected => Ok(()),
            (read, left) => Err(format!(
                "the keys and the revision are {read:?}, not none at {expected:?}; {left:?} leases are left"
            )),
        }
    }
}
