//! Tasks, sagas and an event store, as an application uses them. All rules are checked on what its clients were told.
//!
//! The clients run in the nodes' processes, beside those of [`transactions`], and die with them.
//!
//! | file | what it has |
//! |---|---|
//! | `actors.rs` | producers, workers that pause beyond their leases, appenders, and the auditor |
//! | `commands.rs` | their commands and replies |
//! | `history.rs` | what they have sent, and what they were told |
//! | `task_rules.rs`, `event_rules.rs` | the checks |
//! | `managed.rs` | a queue with priorities, limits and cancellations, and its checks |
//! | `workflows.rs` | sagas with a timer, a signal and endless undos, and their checks |

mod actors;
mod commands;
mod event_rules;
mod history;
mod managed;
mod task_rules;
mod workflows;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate_core::{Mutants, NodeId, RequestId};
use quorate_node::Node;
use quorate_node::service::NodeResponse;
use quorate_sim::{Bounds, Clients, Cluster, Outcome, Plan, Rng, Workload};

use super::transactions::{self, Profile, Transactions};
use crate::ensemble::{Part, Tallies};
use actors::{Actor, Role};
use history::{History, Queue};

/// The token of this workload's wake-up. Those of [`Transactions`] begin at 1.
const START_ACTORS: u64 = 0;
const START_EVERY: Duration = Duration::from_millis(40);
/// How often the producers, and the appenders, act at most, and how often once all is well.
const TURNS: u32 = 30;
const TURNS_WHEN_HEALED: u32 = 5;
/// How many periods must be finished once all is well. Only the due time wakes their workers.
const PERIODS_WHEN_CALM: usize = 3;
const ROLES: [Role; 18] = [
    Role::Producer,
    Role::Producer,
    Role::Worker(Queue::Jobs),
    Role::Worker(Queue::Jobs),
    Role::Worker(Queue::Jobs),
    Role::Worker(Queue::Ticks),
    Role::Worker(Queue::Ticks),
    Role::Appender,
    Role::Appender,
    Role::Appender,
    Role::Auditor,
    Role::ManagedWorker,
    Role::ManagedWorker,
    Role::ManagedWorker,
    Role::WorkflowProducer,
    Role::WorkflowProducer,
    Role::WorkflowWorker(false),
    Role::WorkflowWorker(true),
];

/// The frame of a seed's plan.
pub fn bounds(seed: u64, command: &str) -> Bounds {
    Bounds { liveness: Duration::from_secs(60), ..super::bounds(seed, command) }
}

/// Runs one plan with only the Redis keyspace, and checks it.
pub fn judge(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let plan = &transactions::with_fewer_faults_at_times(plan);
    let profile = Profile::of(plan).without_requests();
    transactions::run(mutants, plan, profile, Services::new)
}

/// The workload of one run.
pub(crate) struct Services {
    transactions: Transactions,
    history: Rc<RefCell<History>>,
    /// One for each of [`ROLES`]. A running actor holds a clone, which ends with it or with its node.
    running: [Rc<()>; ROLES.len()],
    producer_turns: u32,
    appender_turns: u32,
    calm_since: Option<Duration>,
}

impl Services {
    pub(crate) fn new(transactions: Transactions) -> Self {
        Services {
            transactions,
            history: Rc::default(),
            running: Default::default(),
            producer_turns: TURNS,
            appender_turns: TURNS,
            calm_since: None,
        }
    }

    fn start_actors(&mut self, clients: &mut Clients<'_, Node>) {
        if self.history.borrow().audit.is_some() {
            return;
        }
        clients.wake_after(START_EVERY, START_ACTORS);
        if clients.is_calm() {
            self.calm_since.get_or_insert(clients.now().since_start());
        }
        for (place, role) in ROLES.into_iter().enumerate() {
            if self.is_running(place) || !self.is_wanted(role) {
                continue;
            }
            let (history, running) = (self.history.clone(), self.running[place].clone());
            let rng = Rng::new(clients.rng().bits());
            let has_started = self.transactions.start_client(clients, move |client| async move {
                Actor { client, history, rng }.act(role).await;
                drop(running);
            });
            self.producer_turns -= u32::from(has_started && role == Role::Producer);
            self.appender_turns -= u32::from(has_started && role == Role::Appender);
        }
    }

    fn is_running(&self, place: usize) -> bool {
        Rc::strong_count(&self.running[place]) > 1
    }

    fn is_wanted(&self, role: Role) -> bool {
        // Below the feature level of these commands, turns would be spent on refusals.
        let is_served = self.history.borrow().has_periodic_task();
        match role {
            Role::Worker(Queue::Ticks) => true,
            Role::Worker(Queue::Jobs) => is_served,
            Role::Producer => is_served && self.producer_turns > 0,
            Role::Appender => is_served && self.appender_turns > 0,
            Role::ManagedWorker => is_served && self.history.borrow().turns.len() < managed::TURNS,
            Role::WorkflowProducer => {
                is_served && self.history.borrow().workflows.adds.len() < workflows::SAGAS
            }
            Role::WorkflowWorker(_) => !self.history.borrow().workflows.adds.is_empty(),
            Role::Auditor => self.unfinished().is_none(),
        }
    }

    /// What must happen before the audit.
    fn unfinished(&self) -> Option<&'static str> {
        let is_writing = |(place, role)| {
            matches!(role, Role::Producer | Role::WorkflowProducer | Role::Appender)
                && self.is_running(place)
        };
        let periods = |since| self.history.borrow().periods_finished_since(since);
        if self.calm_since.is_none_or(|since| periods(since) < PERIODS_WHEN_CALM) {
            Some("the periodic task does not reach its blocked workers")
        } else if self.producer_turns + self.appender_turns > 0
            || ROLES.into_iter().enumerate().any(is_writing)
        {
            Some("a task or an event cannot be added")
        } else {
            None
        }
    }
}

impl Part for Services {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let history = self.history.borrow();
        let own = [
            task_rules::tally(&history),
            event_rules::tally(&history),
            managed::tally(&history),
            history.workflows.tally(),
        ]
        .concat();
        let own = own.into_iter().map(|(name, count)| (name, count as u64));
        own.chain(self.transactions.tally()).collect()
    }

    fn handles_locks(&self) -> bool {
        true
    }
}

impl Workload<Node> for Services {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.transactions.start(clients);
        clients.wake_after(START_EVERY, START_ACTORS);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        match token {
            START_ACTORS => self.start_actors(clients),
            token => self.transactions.wake(token, clients),
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        self.transactions.reply(node, id, response, clients);
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        self.transactions.crashed(node, orphans, clients);
    }

    fn healed(&mut self, clients: &mut Clients<'_, Node>) {
        self.transactions.healed(clients);
        self.producer_turns = self.producer_turns.min(TURNS_WHEN_HEALED);
        self.appender_turns = self.appender_turns.min(TURNS_WHEN_HEALED);
    }

    fn invariant(&mut self, stepped: NodeId, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.history.borrow_mut().violation.take().map_or(Ok(()), Err)?;
        self.transactions.invariant(stepped, cluster)
    }

    fn is_done(&self) -> bool {
        self.history.borrow().audit.is_some() && self.transactions.is_done()
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.history.borrow_mut().violation.take().map_or(Ok(()), Err)?;
        let history = self.history.borrow();
        task_rules::check_claims(&history, self.transactions.profile.has_exact_clocks)?;
        let Some((reading, audit)) = history.final_audit() else {
            let what = self.unfinished().unwrap_or("a task has not ended, while workers wait");
            return Err(format!("all has been well for long, yet {what}"));
        };
        task_rules::check_ends(&history, reading, audit)?;
        event_rules::check(&history, audit)?;
        managed::check(&history, self.transactions.profile.has_exact_clocks)?;
        history.workflows.check(self.transactions.profile.has_exact_clocks)?;
        self.transactions.verdict(cluster)
    }
}
