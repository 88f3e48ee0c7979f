//! Transactions over two topics and a group's offsets.
//!
//! | file | what it has |
//! |---|---|
//! | `producer.rs` | producers together with the API's handlers |
//! | `lost_verdict.rs` | a scenario with the recovery of a coordinator |
//! | `ledger.rs` | what they were told, and whether consumers agree with it |
//! | `world.rs` | runs them as tasks in virtual time |
//!
//! The server's duties register the brokers and deliver the verdicts.
//!
//! Consumers read the replicas directly, followers too: each has a state that some leader has served.

mod ledger;
mod lost_verdict;
mod producer;
mod world;

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{Mutants, NodeId, RequestId, SortedMap};
use quorate_duties::LocalNode;
use quorate_kafka_catalog::TopicDirectory;
use quorate_kafka_keyspace::brokers::{self, BrokerSettings};
use quorate_kafka_keyspace::groups::transactions::State;
use quorate_kafka_keyspace::groups::{Command, Reply, Request};
use quorate_kafka_keyspace::{AskCoordinator, AskPartitions, GetUnfinished, verdicts};
use quorate_node::Node;
use quorate_node::levels::KAFKA_TRANSACTIONS;
use quorate_node::service::NodeResponse;
use quorate_sim::{Clients, Cluster, Machines, Rng, Workload};

use super::operator::ask;
use super::policy::Policy;
use crate::duties::{Duties, FIRST_TOKEN};
use crate::ensemble::Part;
use crate::members;
use crate::replicas::Replicas;
use producer::Style;
use world::{Effect, Target, Tasks, World};

/// The token of the regular look. The others are those of sleeping tasks.
const LOOK: u64 = 0;
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// One in so many requests of the duties to shards fails immediately.
const REQUESTS_PER_FAILURE: u64 = 20;
/// One for each task. Two tasks with the same style share a transactional id, and fence each other.
const STYLES: [Style; 5] = [Style::New, Style::New, Style::Old, Style::Old, Style::Vanishing];

/// See the module.
pub(super) struct Transactions {
    machines: Machines,
    world: World,
    tasks: Tasks,
    duties: Duties,
    /// Whether the scenario of [`lost_verdict`] runs in place of the producers.
    loses_verdict: bool,
    /// How often a recovered coordinator has given out an abort that participants had yet to confirm.
    tentative_aborts: u64,
    has_started: bool,
    /// The requests in flight, with their numbers in the world.
    open: SortedMap<RequestId, u64>,
    /// What was yet to happen at the last look.
    unsettled: Option<String>,
}

impl Transactions {
    pub(super) fn new(machines: Machines) -> Self {
        let unsettled = Some("transactions cannot begin".into());
        let (world, tasks, open) = (World::new(), Tasks::default(), SortedMap::new());
        let mut duties = Duties::new(Mutants::NONE, |node, _| {
            node.spawn("broker", become_broker(node.clone()));
            verdicts::start(node);
        });
        duties.requests_per_failure = |body| {
            let is_to_a_shard =
                body.call::<AskPartitions>().is_some() || body.call::<AskCoordinator>().is_some();
            is_to_a_shard.then_some(REQUESTS_PER_FAILURE)
        };
        Transactions {
            machines,
            world,
            tasks,
            duties,
            loses_verdict: false,
            tentative_aborts: 0,
            has_started: false,
            open,
            unsettled,
        }
    }

    /// The scenario starts the delivery of verdicts itself.
    pub(super) fn of_lost_verdict(machines: Machines, mutants: Mutants) -> Self {
        let mut part = Transactions::new(machines);
        part.duties =
            Duties::new(mutants, |node, _| node.spawn("broker", become_broker(node.clone())));
        part.loses_verdict = true;
        part
    }

    fn look(&mut self, clients: &mut Clients<'_, Node>) {
        let directory = members::directory(&clients.cluster());
        let is_ready = Policy::TRANSACTED.iter().all(|it| directory.topic(it.name()).is_some())
            && clients.cluster().live().any(|(_, node)| node.level() >= KAFKA_TRANSACTIONS);
        if directory.version > self.world.state().directory.version {
            self.world.state().directory = directory;
        }
        if is_ready && !std::mem::replace(&mut self.has_started, true) {
            self.world.state().rng = Rng::new(clients.rng().bits());
            if self.loses_verdict {
                self.world.spawn(lost_verdict::run(self.world.clone()));
            } else {
                for (place, style) in STYLES.into_iter().enumerate() {
                    let is_second = STYLES[..place].contains(&style);
                    self.world.spawn(producer::run(self.world.clone(), style, is_second));
                }
            }
            self.world.spawn(producer::read_offsets(self.world.clone()));
        }
        if self.has_started {
            let checked = if clients.is_calm() {
                self.settle(&clients.cluster())
            } else {
                self.consume(clients)
            };
            self.world.state().ledger.note(checked);
        }
    }

    /// Reads one replica from its start.
    fn consume(&mut self, clients: &mut Clients<'_, Node>) -> Result<(), String> {
        let (node, place) = (clients.any_node(), clients.rng().below(2) as usize);
        let bytes_max = clients.rng().within(1..1_500) as u32;
        let group = self.world.partition(place).1;
        let replica = clients.cluster().state(node).and_then(|it| it.partition(group));
        let Some(replica) = replica.filter(|it| it.why_unusable().is_none()) else { return Ok(()) };
        self.world.state().ledger.consume(place, &replica.state, bytes_max).map(drop)
    }

    fn settle(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        if self.unsettled.is_some() {
            self.unsettled = self.why_unsettled(cluster)?.map(Into::into);
        }
        Ok(())
    }

    /// Once the producers have stopped, each transaction must end, and each replica must show just the committed ones.
    fn why_unsettled(&self, cluster: &Cluster<'_, Node>) -> Result<Option<&'static str>, String> {
        if self.world.state().stopped < STYLES.len() {
            return Ok(Some("a producer cannot commit"));
        }
        for (_, replica) in cluster.live().flat_map(|(_, node)| node.coordinators()) {
            let Ok(Reply::Transactions(all)) =
                replica.state.read(&Request::for_shard(0, Command::ListTransactions(())))
            else {
                return Ok(Some("a coordinator cannot be read"));
            };
            let is_active = |state| {
                matches!(state, State::Ongoing | State::PrepareCommit | State::PrepareAbort)
            };
            if all.each.iter().any(|it| is_active(it.state())) {
                return Ok(Some("a transaction does not end"));
            }
        }
        for place in 0..Policy::TRANSACTED.len() {
            let group = self.world.partition(place).1;
            let replicas: Vec<_> =
                cluster.live().filter_map(|(_, node)| node.partition(group)).collect();
            let last = replicas.iter().map(|it| it.raft().log().last_index()).max();
            for replica in replicas {
                let (state, ledger) = (&replica.state, &mut self.world.state().ledger);
                if Some(replica.applied()) != last || state.stable_offset() < state.end_offset() {
                    return Ok(Some("a last stable offset does not reach the end"));
                }
                let Some(read) = ledger.consume(place, state, 64 << 10)? else {
                    return Ok(Some("a replica cannot be read"));
                };
                ledger.check_whole(place, &read)?;
            }
        }
        let mut state = self.world.state();
        let is_read = std::mem::replace(&mut state.is_quiet, true) && state.has_read_quiet;
        Ok((!is_read).then_some("a group's offsets are not stable"))
    }

    /// Lets the tasks go on until they all wait.
    fn run(&mut self, clients: &mut Clients<'_, Node>) {
        let nodes = clients.machines().into_iter().filter_map(|it| self.duties.node(it).cloned());
        self.world.state().nodes = nodes.collect();
        loop {
            (self.world.state().now, self.world.state().is_healed) =
                (clients.now(), clients.is_healed());
            let (calls, mut has_failed) = (self.tasks.run(&self.world), false);
            for (number, call) in calls {
                let (target, request) = match call {
                    Effect::Sleep(time) => {
                        clients.wake_after(time, number);
                        continue;
                    }
                    Effect::Inflict(fault) => {
                        clients.inflict(fault);
                        continue;
                    }
                    Effect::Ask(target, request) => (target, request),
                };
                match ask(self.node_for(target, clients), *request, clients) {
                    Some(id) => drop(self.open.insert(id, number)),
                    None => {
                        self.world.answer(number, None);
                        has_failed = true;
                    }
                }
            }
            if !has_failed {
                return self.duties.run(clients);
            }
        }
    }

    fn node_for(&self, target: Target, clients: &mut Clients<'_, Node>) -> NodeId {
        let (group, rafts) = match target {
            Target::Node(node) => return node,
            Target::Any(group) => (group, Vec::new()),
            Target::Leader(group) => (group, members::rafts(group, &clients.cluster())),
        };
        let leaders: Vec<_> =
            rafts.into_iter().filter(|it| it.1.is_leader()).map(|it| it.0).collect();
        match leaders.is_empty() {
            true => {
                let machine = clients.any_machine();
                let layout = crate::loops::layout_of(self.machines, machine);
                let home = layout.of_group(&self.world.state().directory, group);
                self.machines.node(machine, home.unwrap_or_default().0 as usize)
            }
            false => *clients.rng().pick(&leaders),
        }
    }
}

/// Waits for the operator's coordinators first, because a broker would create many more of them.
async fn become_broker(node: LocalNode) {
    while node.cluster(false).await.is_ok_and(|it| it.directory.coordinators().is_empty()) {
        node.sleep(LOOK_EVERY).await;
    }
    let (host, event_loops) = ("localhost".into(), node.loop_count());
    drop(brokers::start(
        &node,
        Some(BrokerSettings {
            host,
            port: 9092,
            listeners: Vec::new(),
            event_loops,
            has_zone: false,
            for_cluster: [].into(),
            ids: Default::default(),
        }),
    ));
}

impl Part for Transactions {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let mut tally = self.world.state().ledger.tally();
        tally.extend(self.loses_verdict.then_some(("tentative aborts", self.tentative_aborts)));
        tally
    }
}

impl Workload<Node> for Transactions {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(LOOK_EVERY, LOOK);
        self.duties.start(clients);
    }

    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.duties.booted(node, clients);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if token == LOOK {
            self.look(clients);
            clients.wake_after(LOOK_EVERY, LOOK);
        } else if token >= FIRST_TOKEN {
            self.duties.wake(token, clients);
        } else {
            self.world.answer(token, None);
        }
        self.run(clients);
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        for ending in response.reply::<GetUnfinished>().into_iter().flat_map(|it| &it.endings) {
            self.world.state().ledger.count("Kafka transactions finished by a coordinator's node");
            self.tentative_aborts += u64::from(ending.is_tentative && !ending.verdict.commits);
        }
        match self.open.remove(&id) {
            Some(number) => self.world.answer(number, Some(response)),
            None => self.duties.reply(node, id, response, clients),
        }
        self.run(clients);
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        self.duties.crashed(node, orphans, clients);
        let lost = self.open.extract_if(.., |id, _| orphans.contains(id));
        lost.for_each(|(_, number)| self.world.answer(number, None));
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.world.state().ledger.violation.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.unsettled.is_none()
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.invariant(NodeId(0), cluster)?;
        self.unsettled.as_ref().map_or(Ok(()), |why| Err(members::stalled(why, cluster)))
    }
}

impl Drop for Transactions {
    /// A task that has not begun holds the world that holds it.
    fn drop(&mut self) {
        let waiting = std::mem::take(&mut self.world.state().spawned);
        drop(waiting);
    }
}
