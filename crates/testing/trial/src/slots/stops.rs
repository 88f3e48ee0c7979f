//! Planned stops: an operator restarts one machine after another, and waits until all are ready before each stop.
//!
//! Half of the runs have no other fault. There, no client of another machine may get an error on any API, and a machine leads
//! nothing when it stops. The other runs have all faults, and only the trial's usual rules apply.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{Mutants, NodeId, RequestId, SortedSet};
use quorate_duties::event_loops::Drain;
use quorate_duties::event_loops::GetVotes;
use quorate_duties::root_calls::Execute;
use quorate_kafka_keyspace::AskCoordinator;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, LeaseId, PutRequest};
use quorate_node::error::Error;
use quorate_node::service::{NodeRequest, NodeResponse, RequestBody};
use quorate_node::{Config, DEFAULT_GROUP, Failure, Node};
use quorate_raft::Raft;
use quorate_redis::Slot;
use quorate_redis_duties::SlotCommand;
use quorate_sim::{Clients, Cluster, Fault, Machines, Outcome, Plan, Ppm, Workload};

use super::{KEYS, ask, has_keyspace, machines, run_beside};
use crate::all_duties::AllDuties;
use crate::ensemble::{Part, Tallies};
use crate::{members, outages};

/// The token of this workload's wake-ups.
const POLL: u64 = 0;
const POLL_EVERY: Duration = Duration::from_millis(10);
/// How long a machine may drain before it is killed.
const DRAIN_WITHIN: Duration = Duration::from_secs(3);

/// The workload of one run.
pub(crate) struct PlannedStops {
    machines: Machines,
    is_calm: bool,
    /// No stop begins later, because no machine can stop once everything has healed.
    last_stop_at: Duration,
    /// The machine that is stopping, or was stopped last.
    machine: Option<NodeId>,
    /// When the present stop began.
    stopping_since: Option<Duration>,
    /// The event loops that have yet to drain, or to be ready.
    awaited: SortedSet<NodeId>,
    /// If set, the duties drain the machine.
    duties: Option<AllDuties>,
    sends_puts: bool,
    puts: SortedSet<RequestId>,
    violation: Option<String>,
    /// How many machines have drained and stopped.
    stops: u64,
}

/// Runs one plan with planned stops, and judges it.
pub fn judge_stops(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let seed = plan.replay.seed;
    let is_calm = seed % 7 < 5 && !outages::are_drawn(seed);
    let plan = &if is_calm { PlannedStops::calm_plan(plan) } else { plan.clone() };
    run_beside(
        mutants,
        plan,
        PlannedStops::configure,
        PlannedStops::new(plan, machines(plan), is_calm),
    )
}

impl PlannedStops {
    pub(crate) fn new(plan: &Plan, machines: Machines, is_calm: bool) -> Self {
        PlannedStops {
            machines,
            is_calm,
            last_stop_at: plan.bounds.safety.saturating_sub(DRAIN_WITHIN + 2 * POLL_EVERY),
            machine: None,
            stopping_since: None,
            awaited: (1..=plan.bounds.nodes as u64).map(NodeId).collect(),
            duties: None,
            sends_puts: true,
            puts: SortedSet::new(),
            violation: None,
            stops: 0,
        }
    }

    /// For a run in which another part has etcd clients, and must know all writes.
    pub(crate) fn without_puts(self) -> Self {
        PlannedStops { sends_puts: false, ..self }
    }

    pub(crate) fn drained_by(self, duties: Option<AllDuties>) -> Self {
        PlannedStops { duties, ..self }
    }

    /// A plan without faults, on a network like TCP.
    pub(crate) fn calm_plan(plan: &Plan) -> Plan {
        let mut calm =
            Plan { replay: plan.replay.clone(), ..Plan::calm(plan.replay.seed, &plan.bounds) };
        calm.mix.network.delay = Duration::from_micros(100)..Duration::from_millis(8);
        (calm.mix.network.in_order, calm.mix.hints) = (true, Ppm::percent(100));
        calm
    }

    /// A former leader that is sent a snapshot can't tell what became of its proposals. Production keeps thousands of entries.
    pub(crate) fn configure(config: &mut Config) {
        config.raft.entries_kept = 1_000;
    }

    fn loops(&self) -> Vec<NodeId> {
        let machines = self.machines;
        (0..machines.loops)
            .filter_map(|number| Some(machines.node(self.machine?, number)))
            .collect()
    }

    fn poll(&mut self, clients: &mut Clients<'_, Node>) {
        if self.machine.is_none() && !has_keyspace(clients) {
            return;
        }
        let now = clients.now().since_start();
        let (loops, request) = match self.stopping_since {
            Some(since) if now > since + DRAIN_WITHIN => {
                self.complain("a stop takes too long".into());
                return self.stop(clients);
            }
            Some(_) => {
                self.write(clients);
                if let Some((duties, machine)) = self.duties.as_ref().zip(self.machine) {
                    // The duty has seen the loops a moment ago, so one that leads by now is waited for.
                    let is_drained = |it: &NodeId| !clients.cluster().state(*it).is_some_and(leads);
                    let has_drained = duties.drain(machine) && self.loops().iter().all(is_drained);
                    let drained = if has_drained { self.loops() } else { Vec::new() };
                    return drained.into_iter().for_each(|node| self.on_drained(node, clients));
                }
                (self.loops(), RequestBody::from(Drain))
            }
            None if self.awaited.is_empty() && now < self.last_stop_at => {
                self.machine = Some(clients.any_machine());
                self.stopping_since = Some(now);
                return self.awaited.extend(self.loops());
            }
            None => {
                if let Some(root) = members::committed(DEFAULT_GROUP, &clients.cluster()) {
                    let is_member = |node| root.get(self.machines.machine_of(node)).is_some();
                    self.awaited.retain(|node| is_member(*node) && !clients.is_retired(*node));
                }
                let versions = clients.cluster().live().map(|(_, node)| node.directory().version);
                let directory_version = versions.max().unwrap_or(0).max(1);
                (self.awaited.iter().copied().collect(), GetVotes { directory_version }.into())
            }
        };
        for node in loops {
            clients.ask(node, NodeRequest::new(DEFAULT_GROUP, request.clone()));
        }
    }

    /// Keeps writes of both APIs in flight.
    fn write(&mut self, clients: &mut Clients<'_, Node>) {
        let (node, tag) = (clients.any_node(), *clients.rng().pick(&KEYS));
        let increment =
            quorate_redis::Command::Increment { key: format!("{{{tag}}}count").into(), by: 1 };
        ask(node, Slot::of(tag.as_bytes()), increment, clients);
        if !self.sends_puts {
            return;
        }
        let put = Command::Put(PutRequest {
            key: tag.into(),
            value: tag.into(),
            lease: LeaseId(0),
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        });
        let request = NodeRequest::new(DEFAULT_GROUP, Execute(put).into());
        self.puts.extend(clients.ask(self.machines.machine_of(node), request));
    }

    fn on_drained(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        if self.stopping_since.is_none() || !self.awaited.remove(&node) {
            return;
        }
        if clients.cluster().state(node).is_some_and(leads) {
            self.complain(format!("{node} has drained, and still leads"));
        }
        if self.awaited.is_empty() {
            self.stops += 1;
            self.stop(clients);
        }
    }

    fn stop(&mut self, clients: &mut Clients<'_, Node>) {
        let node = self.machine.expect("a machine is stopping");
        let down = clients.rng().duration(&(POLL_EVERY..Duration::from_millis(800)));
        clients.inflict(Fault::Crash { node, down, mid_write: false });
        (self.stopping_since, self.awaited) = (None, clients.cluster().nodes().collect());
    }

    fn complain(&mut self, what: String) {
        if self.is_calm {
            self.violation.get_or_insert(what);
        }
    }
}

fn leads(node: &Node) -> bool {
    node.rafts().any(Raft::is_leader)
}

impl Part for PlannedStops {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let calm = if self.is_calm { self.stops } else { 0 };
        vec![
            ("planned stops without faults", calm),
            ("planned stops under faults", self.stops - calm),
        ]
    }

    fn is_etcd_client(&self, _: NodeId, id: RequestId) -> bool {
        self.puts.contains(&id)
    }

    fn observe(&mut self, node: NodeId, response: &NodeResponse, is_etcd_client: bool) {
        if self.machine.is_none_or(|stopping| stopping == self.machines.machine_of(node)) {
            return;
        }
        match response {
            _ if let Some(Err(error)) = response.reply::<SlotCommand>() => {
                self.complain(format!("a Redis client of {node} is told: {error}"))
            }
            _ if let Some(response) = response.reply::<AskCoordinator>() => {
                // An event loop may have yet to hear of new coordinators. Clients repeat such a request, as they do with Kafka.
                if let Err(failure) = response
                    && *failure != Failure::NoShard
                {
                    self.complain(format!("a group's member at {node} is told: {failure:?}"));
                }
            }
            // The part that has sent the request checks the store's reason.
            NodeResponse::Failed(Error::Store(reason))
                if !self.sends_puts && *reason != StoreError::Conflict => {}
            NodeResponse::Failed(error) if is_etcd_client => {
                self.complain(format!("an etcd client of {node} is told: {error}"));
            }
            _ => {}
        }
    }
}

impl Workload<Node> for PlannedStops {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(POLL_EVERY, POLL);
    }

    fn wake(&mut self, _: u64, clients: &mut Clients<'_, Node>) {
        self.poll(clients);
        clients.wake_after(POLL_EVERY, POLL);
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        self.puts.remove(&id);
        match (response.reply::<Drain>(), response.reply::<GetVotes>()) {
            (Some(remaining), _) if remaining.is_empty() => self.on_drained(node, clients),
            (_, Some(votes)) if votes.missing.is_empty() && self.stopping_since.is_none() => {
                self.awaited.remove(&node);
            }
            _ => {}
        }
    }

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.violation.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.awaited.is_empty()
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.awaited.first().map_or(Ok(()), |node| Err(format!("{node} never becomes ready")))
    }
}
