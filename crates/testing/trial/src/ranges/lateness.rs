//! A scenario: ten leases end in every second. Each has a key, and is renewed once.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{NodeId, RequestId, SortedMap, SortedSet};
use quorate_duties::root_calls::{Execute, Tick};
use quorate_etcd_keyspace::client::BeginRanges;
use quorate_kv::request::{Command, LeaseGrantRequest, LeaseId};
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_sim::{Bounds, Clients, Cluster, Fault, Plan, Workload};

use super::ask;
use super::contention::bind;
use crate::testbed::Testbed;

const TICK: Duration = Duration::from_millis(100);
const TTL_SECONDS: i64 = 2;
/// The ticks at which a lease is granted. They are its id too.
const GRANTS: std::ops::Range<i64> = 60..100;

/// What the scenario is run with.
#[derive(Clone, Copy, Debug, Default)]
pub struct Setting {
    /// Whether the keys are in shards.
    pub has_shards: bool,
    /// Whether root's leader crashes while leases end. Then the renewals come just as the time runs out.
    pub crashes: bool,
    /// Whether only the lease clock ends leases, as in earlier versions.
    pub is_by_clock: bool,
}

/// How long each lease has lived beyond its time to live, from the request for its last acknowledged grant or renewal.
///
/// # Panics
/// If a lease ends early, or never.
pub fn measure(setting: Setting) -> Vec<Duration> {
    let (safety, liveness) = (Duration::from_secs(18), Duration::from_secs(1));
    let mut plan = Plan::calm(1, &Bounds { safety, liveness, ..Bounds::default() });
    plan.mix.network.delay = Duration::from_millis(1)..Duration::from_millis(10);
    plan.mix.network.in_order = true;
    let scenario = Scenario { setting, ..Scenario::default() };
    let outcome = Testbed::new(&plan, 1, LEVEL)
        .simulate(scenario, &|config| config.ends_leases_on_time = !setting.is_by_clock);
    outcome.result.unwrap_or_else(|failure| panic!("{failure}"));
    let Scenario { since, ended, .. } = outcome.workload;
    let late = |(id, since): (&LeaseId, &u64)| {
        let ended = ended.get(id).unwrap_or_else(|| panic!("{id:?} has not ended"));
        let lived = Duration::from_nanos(ended.saturating_sub(*since));
        let late = lived.checked_sub(Duration::from_secs(TTL_SECONDS.cast_unsigned()));
        late.unwrap_or_else(|| panic!("{id:?} has ended after {lived:?}"))
    };
    since.iter().map(late).collect()
}

#[derive(Default)]
struct Scenario {
    setting: Setting,
    ticks: i64,
    /// Grants and renewals in flight, and when they were sent.
    open: SortedMap<(NodeId, RequestId), (LeaseId, u64)>,
    since: SortedMap<LeaseId, u64>,
    /// The leases that each node has had at its last step.
    present: SortedMap<NodeId, SortedSet<LeaseId>>,
    /// When each lease has first ended at a node.
    ended: SortedMap<LeaseId, u64>,
}

fn leader(cluster: &Cluster<'_, Node>) -> Option<NodeId> {
    let leads = |node: &Node| node.shard(DEFAULT_GROUP).is_some_and(|it| it.raft().is_leader());
    cluster.live().find(|(_, node)| leads(node)).map(|(id, _)| id)
}

impl Workload<Node> for Scenario {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(TICK, 0);
    }

    fn wake(&mut self, _: u64, clients: &mut Clients<'_, Node>) {
        self.ticks += 1;
        clients.wake_after(TICK, 0);
        for node in clients.machines() {
            ask(clients, node, Tick.into());
        }
        let (node, ticks) = (clients.any_machine(), self.ticks);
        if ticks == 30 && self.setting.has_shards {
            ask(clients, node, BeginRanges { shards: 2, replicas: 3 }.into());
        }
        if let Some(node) =
            leader(&clients.cluster()).filter(|_| ticks == 95 && self.setting.crashes)
        {
            clients.inflict(Fault::Crash { node, down: 20 * TICK, mid_write: false });
        }
        let granted = |ago: i64| GRANTS.contains(&(ticks - ago)).then_some(LeaseId(ticks - ago));
        if let Some(id) = granted(2) {
            ask(clients, node, Execute(bind(format!("key{}", id.0), id)).into());
        }
        let grant =
            |id| (id, Command::LeaseGrant(LeaseGrantRequest { id, ttl_seconds: TTL_SECONDS }));
        let renewed = granted(if self.setting.crashes { 10 * TTL_SECONDS } else { 5 });
        for (id, command) in
            granted(0).map(grant).into_iter().chain(renewed.map(|id| (id, Command::LeaseRenew(id))))
        {
            if let Some(request) = ask(clients, node, Execute(command).into()) {
                self.open.insert((node, request), (id, clients.now().0));
            }
        }
    }

    fn reply(&mut self, node: NodeId, id: RequestId, it: NodeResponse, _: &mut Clients<'_, Node>) {
        if let Some((lease, at)) = self.open.remove(&(node, id))
            && matches!(it.outcome(), Some(Ok(_)))
        {
            let since = self.since.entry(lease).or_default();
            *since = at.max(*since);
        }
    }

    fn crashed(&mut self, node: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {
        self.open.retain(|(of, _), _| *of != node);
        self.present.remove(&node);
    }

    fn stepped(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        let (now, cluster) = (clients.now().0, clients.cluster());
        let Some(root) = cluster.state(node).and_then(|it| it.shard(DEFAULT_GROUP)) else { return };
        let present: SortedSet<LeaseId> = root.store().leases_from(LeaseId(0)).collect();
        for id in self.present.get(&node).into_iter().flat_map(|it| it.difference(&present)) {
            self.ended.entry(*id).or_insert(now);
        }
        self.present.insert(node, present);
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        if self.since.is_empty() { Err("no lease was granted".into()) } else { Ok(()) }
    }
}
