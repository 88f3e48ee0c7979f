//! Planned stops: an operator restarts one machine after another, and waits until all are ready before each stop.
//!
//! Half of the runs have no other fault. There, no client of another machine may get an error on either API, and a machine leads
//! nothing when it stops. The other runs have all faults, and only the trial's usual rules apply.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{Mutants, NodeId, RequestId};
use quorate_kv::request::{Command, LeaseId, PutRequest};
use quorate_node::event_loops::LoopRequest;
use quorate_node::service::{NodeRequest, NodeResponse, RequestBody};
use quorate_node::{Config, DEFAULT_GROUP, Node};
use quorate_redis::Slot;
use quorate_sim::{Clients, Cluster, Fault, Outcome, Plan, Ppm, Workload};

use super::timed::ask;
use super::{KEYS, SlotTrial, outages, run_configured};

/// The token of this workload's wake-ups. The trial's own are lower.
const POLL: u64 = 100;
const POLL_EVERY: Duration = Duration::from_millis(10);
/// How long a machine may drain before it is killed.
const DRAIN_WITHIN: Duration = Duration::from_secs(3);

/// The workload of one run.
pub struct PlannedStops {
    trial: SlotTrial,
    is_calm: bool,
    /// No stop begins later, because no machine can stop once everything has healed.
    last_stop_at: Duration,
    /// The machine that is stopping, or was stopped last.
    machine: Option<NodeId>,
    /// When the present stop began.
    stopping_since: Option<Duration>,
    /// The event loops that have yet to drain, or to be ready.
    awaited: BTreeSet<NodeId>,
    puts: BTreeSet<RequestId>,
    violation: Option<String>,
    /// How many machines have drained and stopped in a run without other faults.
    pub calm_stops: u64,
}

/// Runs one plan with planned stops, and judges it.
pub fn judge_stops(mutants: Mutants, plan: &Plan) -> Outcome<PlannedStops> {
    let seed = plan.replay.seed;
    let is_calm = seed % 7 < 5 && !outages::are_drawn(seed);
    let mut plan = plan.clone();
    if is_calm {
        plan = Plan::calm(seed, &plan.bounds);
        plan.mix.network.delay = Duration::from_micros(100)..Duration::from_millis(8);
        (plan.mix.network.in_order, plan.mix.hints) = (true, Ppm::percent(100));
    }
    // A former leader that is sent a snapshot can't tell what became of its proposals. Production keeps thousands of entries.
    let configure = |config: &mut Config| config.raft.entries_kept = 1_000;
    run_configured(mutants, &plan, None, configure, |trial| PlannedStops {
        trial,
        is_calm,
        last_stop_at: plan.bounds.safety.saturating_sub(DRAIN_WITHIN + 2 * POLL_EVERY),
        machine: None,
        stopping_since: None,
        awaited: (1..=plan.bounds.nodes as u64).map(NodeId).collect(),
        puts: BTreeSet::new(),
        violation: None,
        calm_stops: 0,
    })
}

impl PlannedStops {
    fn loops(&self) -> Vec<NodeId> {
        let machines = self.trial.machines;
        (0..machines.loops)
            .filter_map(|number| Some(machines.node(self.machine?, number)))
            .collect()
    }

    fn poll(&mut self, clients: &mut Clients<'_, Node>) {
        let now = clients.now().since_start();
        let (loops, request) = match self.stopping_since {
            Some(since) if now > since + DRAIN_WITHIN => {
                self.complain("a stop takes too long".into());
                return self.stop(clients);
            }
            Some(_) => {
                self.write(clients);
                (self.loops(), LoopRequest::Drain)
            }
            None if self.awaited.is_empty() && now < self.last_stop_at => {
                self.machine = Some(self.trial.machines.machine_of(clients.any_node()));
                self.stopping_since = Some(now);
                return self.awaited.extend(self.loops());
            }
            None => {
                let versions = clients.cluster().live().map(|(_, node)| node.directory().version);
                let directory_version = versions.max().unwrap_or(0).max(1);
                (self.awaited.iter().copied().collect(), LoopRequest::Votes { directory_version })
            }
        };
        for node in loops {
            clients.ask(node, NodeRequest::new(DEFAULT_GROUP, RequestBody::Loops(request.clone())));
        }
    }

    /// Keeps writes of both APIs in flight.
    fn write(&mut self, clients: &mut Clients<'_, Node>) {
        let (node, tag) = (clients.any_node(), *clients.rng().pick(&KEYS));
        let increment =
            quorate_redis::Command::Increment { key: format!("{{{tag}}}count").into(), by: 1 };
        ask(node, Slot::of(tag.as_bytes()), increment, clients);
        let put = Command::Put(PutRequest {
            key: tag.into(),
            value: tag.into(),
            lease: LeaseId(0),
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        });
        let request = NodeRequest::new(DEFAULT_GROUP, RequestBody::Command(put));
        self.puts.extend(clients.ask(self.trial.machines.machine_of(node), request));
    }

    fn on_drained(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        if self.stopping_since.is_none() || !self.awaited.remove(&node) {
            return;
        }
        if clients.cluster().state(node).is_some_and(leads) {
            self.complain(format!("{node} has drained, and still leads"));
        }
        if self.awaited.is_empty() {
            self.calm_stops += u64::from(self.is_calm);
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
    node.shards().any(|(_, root)| root.raft().is_leader())
        || node.slot_shards().any(|(_, shard)| shard.raft().is_leader())
}

impl Workload<Node> for PlannedStops {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.trial.start(clients);
        clients.wake_after(POLL_EVERY, POLL);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if token != POLL {
            return self.trial.wake(token, clients);
        }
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
        let is_put = self.puts.remove(&id);
        let is_other = self.machine.is_some_and(|it| it != self.trial.machines.machine_of(node));
        match &response {
            NodeResponse::Draining(remaining) if remaining.is_empty() => {
                self.on_drained(node, clients)
            }
            NodeResponse::Votes(votes)
                if votes.missing.is_empty() && self.stopping_since.is_none() =>
            {
                self.awaited.remove(&node);
            }
            NodeResponse::Slot(Err(error)) if is_other => {
                self.complain(format!("a Redis client of {node} is told: {error}"))
            }
            NodeResponse::Done { outcome: Err(error), .. } if is_other && is_put => {
                self.complain(format!("an etcd client of {node} is told: {error}"));
            }
            _ => {}
        }
        self.trial.reply(node, id, response, clients);
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        self.trial.crashed(node, orphans, clients);
    }

    fn healed(&mut self, clients: &mut Clients<'_, Node>) {
        self.trial.healed(clients);
    }

    fn invariant(&mut self, stepped: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.violation.take().map_or_else(|| self.trial.invariant(stepped, cluster), Err)
    }

    fn is_done(&self) -> bool {
        self.trial.is_done() && self.awaited.is_empty()
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.trial.verdict(cluster)?;
        self.awaited.first().map_or(Ok(()), |node| Err(format!("{node} never becomes ready")))
    }
}
