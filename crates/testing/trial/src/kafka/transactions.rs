//! Transactions over two topics and a group's offsets.
//!
//! | file | what it has |
//! |---|---|
//! | `producer.rs` | producers together with the API's handlers, and each process's task that finishes transactions |
//! | `ledger.rs` | what they were told, and whether consumers agree with it |
//! | `world.rs` | runs them as tasks in virtual time |
//!
//! Consumers read the replicas directly, followers too: each has a state that some leader has served.

mod ledger;
mod producer;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::{NodeId, RequestId};
use quorate_kafka_catalog::TopicDirectory;
use quorate_node::Node;
use quorate_node::kafka::KafkaRequest;
use quorate_node::kafka::groups::transactions::State;
use quorate_node::kafka::groups::{Command, Reply, Request};
use quorate_node::levels::KAFKA_TRANSACTIONS;
use quorate_node::service::NodeResponse;
use quorate_sim::{Clients, Cluster, Machines, Rng, Workload};

use super::operator::ask;
use super::policy::Policy;
use crate::ensemble::Part;
use crate::members;
use producer::Style;
use world::{Call, Target, Tasks, World};

/// The token of the regular look. The others are those of sleeping tasks.
const LOOK: u64 = 0;
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// One for each task. Two tasks with the same style share a transactional id, and fence each other.
const STYLES: [Style; 5] = [Style::New, Style::New, Style::Old, Style::Old, Style::Vanishing];

/// See the module.
pub(super) struct Transactions {
    machines: Machines,
    world: World,
    tasks: Tasks,
    has_started: bool,
    /// The requests in flight, with their numbers in the world.
    open: BTreeMap<RequestId, u64>,
    /// What was yet to happen at the last look.
    unsettled: Option<String>,
}

impl Transactions {
    pub(super) fn new(machines: Machines) -> Self {
        let unsettled = Some("transactions cannot begin".into());
        let (world, tasks, open) = (World::new(), Tasks::default(), BTreeMap::new());
        Transactions { machines, world, tasks, has_started: false, open, unsettled }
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
            for (place, style) in STYLES.into_iter().enumerate() {
                let is_second = STYLES[..place].contains(&style);
                self.world.spawn(producer::run(self.world.clone(), style, is_second));
            }
            clients
                .cluster()
                .nodes()
                .for_each(|it| self.world.spawn(producer::finish(self.world.clone(), it)));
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
        loop {
            (self.world.state().now, self.world.state().is_healed) =
                (clients.now(), clients.is_healed());
            let (calls, mut has_failed) = (self.tasks.run(&self.world), false);
            for (number, call) in calls {
                let (target, request) = match call {
                    Call::Sleep(time) => {
                        clients.wake_after(time, number);
                        continue;
                    }
                    Call::Ask(target, request) => (target, request),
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
                return;
            }
        }
    }

    fn node_for(&self, target: Target, clients: &mut Clients<'_, Node>) -> NodeId {
        let (event_loop, group) = match target {
            Target::Node(node) => return node,
            Target::Any(event_loop) => (event_loop, None),
            Target::Leader(event_loop, group) => (event_loop, Some(group)),
        };
        let rafts = group.map(|it| members::rafts(it, &clients.cluster())).unwrap_or_default();
        let leaders: Vec<_> =
            rafts.into_iter().filter(|it| it.1.is_leader()).map(|it| it.0).collect();
        match leaders.is_empty() {
            true => self.machines.node(clients.any_machine(), event_loop.0 as usize),
            false => *clients.rng().pick(&leaders),
        }
    }
}

impl Part for Transactions {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        self.world.state().ledger.tally()
    }
}

impl Workload<Node> for Transactions {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(LOOK_EVERY, LOOK);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if token == LOOK {
            self.look(clients);
            clients.wake_after(LOOK_EVERY, LOOK);
        } else {
            self.world.answer(token, None);
        }
        self.run(clients);
    }

    fn reply(
        &mut self,
        _: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let Some(response) = response.reply::<KafkaRequest>().cloned() else {
            panic!("Kafka answers {response:?}")
        };
        self.world
            .answer(self.open.remove(&id).expect("a request is answered once"), Some(response));
        self.run(clients);
    }

    fn crashed(&mut self, _: NodeId, orphans: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {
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
