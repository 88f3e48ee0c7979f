//! What a calm cluster costs in messages as it grows: five voters and any number of data nodes, in three zones.
//!
//! The load of a node is the same at every size: two Redis shards, and one client that increments random keys. Timers are the
//! server's defaults.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{NodeId, RequestId};
use quorate_duties::event_loops::SetClocks;
use quorate_duties::root_calls::{ChangeMembers, Tick};
use quorate_node::clock::Reading;
use quorate_node::levels::LEVEL;
use quorate_node::service::RequestBody;
use quorate_node::service::{NodeRequest, NodeResponse};
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_redis::command::UnixMillis;
use quorate_redis::{Command, Reply, Slot};
use quorate_redis_duties::CreateSlots;
use quorate_redis_duties::SlotCommand;
use quorate_sim::{Bounds, Clients, Cluster, Machines, Plan, Workload};

use crate::slots::{ask, unbalanced};
use crate::testbed::Testbed;
use crate::{members, zones};

const VOTERS: usize = 5;
const SHARDS_PER_NODE: u32 = 2;
const REPLICAS: u32 = 3;
const WRITES_PER_NODE: usize = 200;
/// Longer than a shard stays awake.
const SETTLES_IN: Duration = Duration::from_secs(8);
const IDLE_FOR: Duration = Duration::from_secs(4);

/// The tokens of the wake-ups.
const SET_UP: u64 = 0;
const BEGIN_IDLE: u64 = 1;
const BEGIN_WRITES: u64 = 2;
const READ_CLOCKS: u64 = 3;
const TICK: u64 = 4;

/// The messages that nodes have sent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// Per second without clients, by an average node.
    pub idle_mean: f64,
    /// The same by the busiest node, which leads root.
    pub idle_max: f64,
    /// Per write, by all nodes together. Heartbeats in that time are included.
    pub per_write: f64,
    /// The same by the busiest node.
    pub per_write_max: f64,
}

/// Measures a cluster of so many nodes.
///
/// # Panics
/// If the cluster does not become balanced, or a write fails.
pub fn measure(nodes: usize) -> Traffic {
    let bounds = Bounds {
        nodes,
        safety: Duration::ZERO,
        liveness: Duration::from_secs(120),
        ..Bounds::default()
    };
    let mut plan = Plan::calm(1, &bounds);
    plan.mix.network.in_order = true;
    let mut testbed = Testbed::new(&plan, 1, LEVEL);
    testbed.initial_members = VOTERS;
    // A new member gets all earlier memberships in one record.
    testbed.segment_bytes = 1 << 20;
    let meter = Meter {
        machines: testbed.machines,
        counted: vec![0; nodes],
        answered: 0,
        traffic: Traffic::default(),
    };
    let outcome = testbed.simulate(meter, &|config| {
        config.shards_sleep_after = Some(10);
        config.has_clock_readings = true;
    });
    outcome.result.unwrap_or_else(|failure| panic!("{failure}"));
    outcome.workload.traffic
}

struct Meter {
    machines: Machines,
    /// What each node had sent at the last count.
    counted: Vec<u64>,
    answered: usize,
    traffic: Traffic,
}

impl Meter {
    /// Adds the data nodes, names the zones, creates the keyspace, and waits for the balancer.
    fn set_up(&self, clients: &mut Clients<'_, Node>) {
        let cluster = clients.cluster();
        if let Some((leader, root)) =
            members::rafts(DEFAULT_GROUP, &cluster).into_iter().find(|(_, it)| it.is_leader())
        {
            let change = cluster
                .nodes()
                .find_map(|node| zones::next_change(node, root.committed_membership()));
            let shards = SHARDS_PER_NODE * self.machines.count as u32;
            let body = match change {
                Some(change) => ChangeMembers(change).into(),
                None if members::directory(&cluster).is_empty() => {
                    CreateSlots { shards, replicas: REPLICAS }.into()
                }
                None if unbalanced(&cluster, self.machines, REPLICAS).is_some() => Tick.into(),
                None => return clients.wake_after(SETTLES_IN, BEGIN_IDLE),
            };
            clients.ask(leader, NodeRequest::new(DEFAULT_GROUP, body));
        }
        clients.wake_after(Duration::from_millis(20), SET_UP);
    }

    /// The messages since the last count, divided by `per`: of all nodes, and of the busiest.
    fn count(&mut self, per: f64, clients: &Clients<'_, Node>) -> (f64, f64) {
        let before = std::mem::replace(
            &mut self.counted,
            clients.cluster().nodes().map(|node| clients.sent_by(node)).collect(),
        );
        let sent = self.counted.iter().zip(before).map(|(now, before)| (now - before) as f64 / per);
        sent.fold((0.0, 0.0), |(sum, max), sent| (sum + sent, sent.max(max)))
    }
}

impl Workload<Node> for Meter {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        [SET_UP, READ_CLOCKS, TICK].into_iter().for_each(|token| self.wake(token, clients));
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        let now = UnixMillis(clients.now().0 / 1_000_000);
        let (body, every_ms): (RequestBody, _) = match token {
            SET_UP => return self.set_up(clients),
            BEGIN_IDLE => {
                self.count(1.0, clients);
                return clients.wake_after(IDLE_FOR, BEGIN_WRITES);
            }
            BEGIN_WRITES => {
                let (all, max) = self.count(IDLE_FOR.as_secs_f64(), clients);
                (self.traffic.idle_mean, self.traffic.idle_max) =
                    (all / self.machines.count as f64, max);
                return clients.cluster().nodes().for_each(|node| write(node, clients));
            }
            READ_CLOCKS => (SetClocks(Reading { steady: now, system: now }).into(), 100),
            _ => (Tick.into(), 250),
        };
        for node in clients.cluster().nodes() {
            clients.ask(node, NodeRequest::new(DEFAULT_GROUP, body.clone()));
        }
        clients.wake_after(Duration::from_millis(every_ms), token);
    }

    fn reply(
        &mut self,
        node: NodeId,
        _: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let Some(outcome) = response.reply::<SlotCommand>() else { return };
        assert!(matches!(outcome, Ok(Reply::Integer(_))), "a write was answered with {outcome:?}");
        self.answered += 1;
        if self.answered == WRITES_PER_NODE * self.machines.count {
            (self.traffic.per_write, self.traffic.per_write_max) =
                self.count(self.answered as f64, clients);
        }
        write(node, clients);
    }

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn is_done(&self) -> bool {
        self.traffic.per_write > 0.0
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        unbalanced(cluster, self.machines, REPLICAS).map_or(Ok(()), Err)?;
        self.is_done()
            .then_some(())
            .ok_or_else(|| format!("only {} writes were answered", self.answered))
    }
}

fn write(node: NodeId, clients: &mut Clients<'_, Node>) {
    let key = clients.rng().below(1 << 20).to_string();
    ask(node, Slot::of(key.as_bytes()), Command::Increment { key: key.into(), by: 1 }, clients);
}
