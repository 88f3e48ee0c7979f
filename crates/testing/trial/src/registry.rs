//! The service registry: the server's agent with its view and duties on all machines, and its clients.
//!
//! | file | what it has |
//! |---|---|
//! | `registry/clients.rs` | the requests: registrations, sessions, heartbeats, locks, check-and-set and blocking reads |
//! | `registry/ledger.rs` | what has been acknowledged, and the rules |
//!
//! A request is a task of the machine that serves it, so it pauses and crashes with that machine.

mod clients;
mod ledger;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use quorate_agent::{Agent, ViewRunner};
use quorate_core::{Mutants, NodeId, RequestId, SortedMap};
use quorate_duties::service::{Alarm, MemberChange};
use quorate_duties::{BoxFuture, LocalNode};
use quorate_etcd_keyspace::client::RangesClient;
use quorate_kv::request::{Command, CompactRequest};
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_registry::DEFAULT_DATACENTER;
use quorate_sim::{Clients, Cluster, Fault, Outcome, Plan, Workload};

use crate::access::UserLeases;
use crate::access::grants::Grants;
use crate::administrator::Administrator;
use crate::duties::{Duties, lock};
use crate::ensemble::{Ensemble, Part, Tallies};
use crate::members;
use crate::slots::{self, SlotTrial};
use crate::testbed::Testbed;
use clients::Client;
use ledger::{Kind, LEASE, Ledger, Stage, TOPICS};

const TICK: u64 = 0;
const TICK_EVERY: Duration = Duration::from_millis(100);
/// The machines with `--consul`. Any other loads its view only when it leads root.
const SERVING: [NodeId; 3] = [NodeId(1), NodeId(3), NodeId(4)];
/// How many tenants are renewed at the same time.
const TENANTS_MAX: usize = 4;
/// The renewals stop so long before the faults do, so that the run need not wait for many leases.
const LAST_RENEWAL_BEFORE: Duration = Duration::from_millis(1_500);

/// See the module.
pub(crate) struct Registry {
    duties: Duties,
    /// The agent of each machine's newest process.
    agents: Arc<Mutex<SortedMap<NodeId, Arc<Agent>>>>,
    ledger: Arc<Mutex<Ledger>>,
    grants: Grants,
    /// For each tenant that its client still looks after: when it does so next, and how many renewals it has yet to send.
    schedule: SortedMap<usize, (Duration, u64)>,
    renews_until: Duration,
    /// Whether this part itself fills the store, compacts it, and moves its keys into shards.
    disturbs_store: bool,
    is_done: bool,
}

/// Runs one plan with only the registry, the grants and a few Redis clients, and checks it. Odd seeds disturb the store.
pub fn judge_alone(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let (seed, testbed) = (plan.replay.seed, Testbed::new(plan, 1, LEVEL));
    let users = UserLeases::new(mutants, slots::election_timeout(seed)).with_grants(true);
    let registry = Registry::new(plan, mutants, users.grants());
    let parts = Ensemble::of(SlotTrial::new(20, 3, None, testbed.machines))
        .with(Registry { disturbs_store: seed % 2 == 1, ..registry })
        .with(users);
    testbed.run(parts, &|config| {
        crate::ranges::configure(seed, mutants, config);
        slots::configure(seed, mutants, config);
    })
}

impl Registry {
    /// Each linearizable read also checks the agent's users against `grants`.
    pub(crate) fn new(plan: &Plan, mutants: Mutants, grants: Grants) -> Self {
        let agents = Arc::<Mutex<SortedMap<_, _>>>::default();
        let booted = agents.clone();
        let mut duties = Duties::new(mutants, move |node, services| {
            let serves = SERVING.contains(&node.me());
            let agent = Agent::start(node, ViewRunner::Task, serves, DEFAULT_DATACENTER);
            agent.report_heartbeats(services);
            lock(&booted).insert(node.me(), agent);
        });
        duties.sorts_wake_ups = true;
        Registry {
            duties,
            agents,
            ledger: Arc::new(Mutex::new(Ledger::new(certain_life(plan)))),
            grants,
            schedule: SortedMap::new(),
            renews_until: plan.bounds.safety.saturating_sub(LAST_RENEWAL_BEFORE),
            disturbs_store: false,
            is_done: false,
        }
    }

    /// Sends a request to any machine that serves the registry. The request is lost if that machine is down.
    fn send(
        &self,
        clients: &mut Clients<'_, Node>,
        request: &dyn Fn(Client) -> BoxFuture<'static, Option<()>>,
    ) {
        let machines = serving(clients);
        let machine = *clients.rng().pick(&machines);
        if let Some(node) = self.duties.node(machine) {
            let agent = lock(&self.agents)[&machine].clone();
            node.spawn("registry client", request(Client { agent, ledger: self.ledger.clone() }));
        }
    }

    fn tick(&mut self, clients: &mut Clients<'_, Node>) {
        let (topic, is_healed) = (clients.rng().below(TOPICS as u64) as usize, clients.is_healed());
        let grants = self.grants.clone();
        let read = |client: Client| client.read(topic, grants.clone(), is_healed).boxed();
        if self.disturbs_store {
            let draw = if is_healed { 0 } else { clients.rng().below(24) };
            for node in clients.machines().into_iter().filter_map(|it| self.duties.node(it)) {
                let root = node.on_behalf_of(Administrator::principal());
                node.spawn("hazard of the store", disturb(root, draw));
            }
        }
        if is_healed {
            let root = members::committed(DEFAULT_GROUP, &clients.cluster());
            let settled = lock(&self.ledger).settled.clone();
            let is_due = |it: &NodeId| root.is_none_or(|root| root.is_voter(*it));
            self.is_done =
                serving(clients).into_iter().filter(is_due).all(|it| settled.contains(&it));
            return self.send(clients, &read);
        }
        if clients.now().since_start() < self.renews_until {
            self.tend(clients);
        }
        match clients.rng().below(6) {
            0..2 => self.send(clients, &read),
            2 => (0..2).for_each(|_| self.send(clients, &|client| client.count_up().boxed())),
            3 | 4 => {
                let sessions = lock(&self.ledger).sessions_among(&mut self.schedule.keys());
                for number in sessions {
                    let releases = clients.rng().below(3) == 0;
                    self.send(clients, &|client| client.use_lock(number, releases).boxed());
                }
            }
            _ => {}
        }
    }

    /// Creates tenants, and renews, ends or abandons those that are due.
    fn tend(&mut self, clients: &mut Clients<'_, Node>) {
        let now = clients.now().since_start();
        if self.schedule.len() < TENANTS_MAX {
            let kind = *clients.rng().pick(&Kind::DRAWN);
            let number = lock(&self.ledger).add(kind);
            self.schedule.insert(number, (now + LEASE / 3, clients.rng().below(10)));
            self.send(clients, &|client| client.create(number).boxed());
        }
        for (number, (due_at, renewals)) in std::mem::take(&mut self.schedule) {
            if now < due_at {
                self.schedule.insert(number, (due_at, renewals));
            } else if lock(&self.ledger).known.tenants[number].stage != Stage::Created {
                // Its client has given up waiting, although the tenant may still be created.
            } else if renewals > 0 {
                let pause = if clients.rng().below(12) == 0 { 2 * LEASE } else { LEASE / 3 };
                self.schedule.insert(number, (now + pause, renewals - 1));
                self.send(clients, &|client| client.renew(number).boxed());
            } else if clients.rng().below(2) == 0 {
                self.send(clients, &|client| client.end(number).boxed());
            }
        }
    }

    /// Sets the clock by which the tasks note their requests and answers.
    fn set_time(&self, clients: &Clients<'_, Node>) {
        lock(&self.ledger).now = clients.now().since_start();
    }
}

/// On root's leader, frees or fills the store, compacts all its history, or moves its keys into shards. Most draws do nothing.
async fn disturb(node: LocalNode, draw: u64) -> Option<()> {
    let status = node.status().await.ok().filter(|it| it.leader == Some(node.me()))?;
    match draw {
        0..5 => {
            let (alarm, is_raised) = (Alarm::NoSpace, draw > 2);
            let change = MemberChange::SetAlarm { node: NodeId(1), alarm, is_raised };
            node.change_members(change).await.ok().map(drop)
        }
        5..9 => {
            let request = CompactRequest { revision: status.revision, physical: false };
            node.command(Command::Compact(request)).await.ok().map(drop)
        }
        9 => RangesClient(&node).begin(2).await.ok(),
        _ => None,
    }
}

/// The machines that serve the registry, and have not stopped for good.
fn serving(clients: &Clients<'_, Node>) -> Vec<NodeId> {
    clients.machines().into_iter().filter(|it| SERVING.contains(it)).collect()
}

/// For how long a lease certainly lasts. The leader's clock may run fast, and each jump ahead may shorten a lease by its length.
fn certain_life(plan: &Plan) -> Duration {
    let jumps = plan.faults.iter().map(|scheduled| match scheduled.fault {
        Fault::ClockJump { is_ahead: true, by, .. } => by,
        _ => Duration::ZERO,
    });
    (LEASE * (1_000_000 - plan.mix.drift.0) / 1_000_000).saturating_sub(2 * jumps.sum::<Duration>())
}

impl Workload<Node> for Registry {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.duties.start(clients);
        clients.wake_after(TICK_EVERY, TICK);
    }

    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.set_time(clients);
        self.duties.booted(node, clients);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        self.set_time(clients);
        self.duties.wake(token, clients);
        if token == TICK && !self.is_done {
            self.tick(clients);
            self.duties.run(clients);
            clients.wake_after(TICK_EVERY, TICK);
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        self.set_time(clients);
        self.duties.reply(node, id, response, clients);
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        self.set_time(clients);
        self.duties.crashed(node, orphans, clients);
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        let violation = lock(&self.ledger).violation.take();
        violation.map_or(Ok(()), |why| Err(format!("in the registry, {why}")))
    }

    fn is_done(&self) -> bool {
        self.is_done
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.invariant(NodeId(0), cluster)?;
        let why = format!("in the registry, {}", lock(&self.ledger).unsettled);
        if self.is_done { Ok(()) } else { Err(members::stalled(&why, cluster)) }
    }
}

impl Part for Registry {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        lock(&self.ledger).tally()
    }
}
