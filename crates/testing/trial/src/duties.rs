//! Runs the server's duties on simulated machines.
//!
//! A machine's tasks begin when all its event loops are up, wait while it is paused, and are dropped when it crashes. Their calls
//! to peers suffer the faults of the simulated network.

mod process;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
pub(crate) use quorate_core::lock;
use quorate_core::{Mutants, NodeId, RequestId, SortedMap, SortedSet, StableSort};
use quorate_duties::peers::PeerError;
use quorate_duties::service::{NodeRequest, NodeResponse, RequestBody};
use quorate_duties::table::CallTable;
use quorate_duties::{LocalNode, rest};
use quorate_etcd_keyspace::client::RangeReader;
use quorate_node::Node;
use quorate_node::error::Error;
use quorate_sim::{Clients, Cluster, Workload};
use tokio::sync::oneshot;

use crate::ensemble::Part;
use crate::reads::THRIFTY_READS_FROM;
use process::{CLUSTER_ID, SimulatedProcess};

/// The tokens of the duties' wake-ups begin here. A part that contains duties has the lower ones.
pub(crate) const FIRST_TOKEN: u64 = 1 << 24;

/// Starts the duties of a process, and adds the calls that it answers.
type Boot = Box<dyn Fn(&LocalNode, &mut CallTable)>;
type PeerAnswer = Result<Bytes, PeerError>;

/// The processes of all machines. A part that contains them passes on its callbacks; unknown tokens and replies are ignored.
pub(crate) struct Duties {
    /// One in how many of such requests fails at once while faults strike. Half of those happen anyway.
    pub(crate) requests_per_failure: fn(&RequestBody) -> Option<u64>,
    /// If set, each sleep takes a time from this range instead.
    pub(crate) sleeps: Option<Range<Duration>>,
    /// If set, each message to a peer takes a time from this range longer.
    pub(crate) peer_delays: Option<Range<Duration>>,
    /// By how many milliseconds cluster time is ahead for all duties.
    pub(crate) clock_ahead_ms: Arc<Mutex<u64>>,
    /// If set, the processes keep these gauges.
    pub(crate) gauges: Option<Arc<Mutex<Gauges>>>,
    /// Must be set if several tasks wait for one `watch` channel, because tokio wakes them in a random order.
    pub(crate) sorts_wake_ups: bool,
    /// Whether the boot function starts all duties of a server. They include the one that lets the others rest.
    pub(crate) has_all: bool,
    mutants: Mutants,
    boot: Boot,
    running: SortedMap<NodeId, Running>,
    requests: SortedMap<RequestId, oneshot::Sender<NodeResponse>>,
    events: SortedMap<u64, Event>,
    /// Numbers both wake-ups and tasks.
    last_token: u64,
}

/// What the processes of all machines share with their part.
#[derive(Default)]
pub(crate) struct Gauges {
    /// The machines whose disks count as full.
    pub(crate) full_disks: SortedSet<NodeId>,
    /// How often the tasks of each name were woken after their start.
    pub(crate) wake_ups: SortedMap<&'static str, u64>,
}

struct Running {
    process: Arc<SimulatedProcess>,
    node: LocalNode,
    services: Arc<CallTable>,
    tasks: SortedMap<u64, (BoxFuture<'static, ()>, Waker)>,
    is_resume_due: bool,
}

/// What a task asks of the simulator.
enum Effect {
    Spawn(BoxFuture<'static, ()>),
    Poll(u64),
    Ask(NodeId, Box<NodeRequest>, oneshot::Sender<NodeResponse>),
    Sleep(Duration, oneshot::Sender<()>),
    /// The event happens when a message has reached this machine.
    Send(NodeId, Event),
}

enum Event {
    Timer(oneshot::Sender<()>),
    Resume(NodeId),
    Question { from: NodeId, to: NodeId, question: Bytes, caller: oneshot::Sender<PeerAnswer> },
    Answer(PeerAnswer, oneshot::Sender<PeerAnswer>),
}

struct TaskWaker(Weak<SimulatedProcess>, u64);

impl Duties {
    pub(crate) fn new(
        mutants: Mutants,
        boot: impl Fn(&LocalNode, &mut CallTable) + 'static,
    ) -> Self {
        let (running, requests, events) = Default::default();
        Duties {
            requests_per_failure: |_| None,
            sleeps: None,
            peer_delays: None,
            clock_ahead_ms: Arc::default(),
            gauges: None,
            sorts_wake_ups: false,
            has_all: false,
            mutants,
            boot: Box::new(boot),
            running,
            requests,
            events,
            last_token: FIRST_TOKEN,
        }
    }

    /// Whether a duty waits for the reply to a request.
    pub(crate) fn has_sent(&self, id: RequestId) -> bool {
        self.requests.contains_key(&id)
    }

    /// The node of a machine that is up. Tasks that are spawned on it begin at the next [`Duties::run`].
    pub(crate) fn node(&self, machine: NodeId) -> Option<&LocalNode> {
        self.running.get(&machine).map(|running| &running.node)
    }

    /// Polls the tasks until all of them wait.
    pub(crate) fn run(&mut self, clients: &mut Clients<'_, Node>) {
        self.running.values().for_each(|it| it.process.set_time(clients.now()));
        let is_due =
            |(_, it): &(&NodeId, &mut Running)| !it.is_resume_due && it.process.has_effects();
        while let Some((&machine, running)) = self.running.iter_mut().find(is_due) {
            if let Some(rest) = clients.paused_for(machine) {
                running.is_resume_due = true;
                self.schedule(rest, Event::Resume(machine), clients);
                continue;
            }
            let mut effects = running.process.take_effects();
            if self.sorts_wake_ups {
                effects
                    .stable_sort_by_key(|it| if let Effect::Poll(task) = it { *task } else { 0 });
            }
            for effect in effects {
                self.execute(machine, effect, clients);
            }
        }
    }

    fn execute(&mut self, machine: NodeId, effect: Effect, clients: &mut Clients<'_, Node>) {
        let Some(Running { process, tasks, .. }) = self.running.get_mut(&machine) else { return };
        match effect {
            Effect::Spawn(task) => {
                self.last_token += 1;
                let waker =
                    Waker::from(Arc::new(TaskWaker(Arc::downgrade(process), self.last_token)));
                waker.wake_by_ref();
                // A runtime around the simulation must not decide when a task yields.
                let task = Box::pin(tokio::task::coop::unconstrained(task));
                tasks.insert(self.last_token, (task, waker));
            }
            Effect::Poll(number) => {
                if let Some((task, waker)) = tasks.get_mut(&number)
                    && task.as_mut().poll(&mut Context::from_waker(waker)).is_ready()
                {
                    tasks.remove(&number);
                }
            }
            Effect::Ask(node, request, mut caller) => {
                let rate =
                    (self.requests_per_failure)(&request.body).filter(|_| !clients.is_healed());
                if rate.is_some_and(|rate| clients.rng().below(rate) == 0) {
                    caller.send(NodeResponse::Failed(Error::TimedOut)).ok();
                    if clients.rng().below(2) == 0 {
                        return;
                    }
                    caller = oneshot::channel().0;
                }
                self.requests.extend(clients.ask(node, *request).map(|id| (id, caller)));
            }
            Effect::Sleep(after, timer) => {
                let drawn = self.sleeps.as_ref().map(|it| clients.rng().duration_by_magnitude(it));
                self.schedule(drawn.unwrap_or(after), Event::Timer(timer), clients);
            }
            Effect::Send(to, event) => {
                if let Some(delay) = clients.carry(machine, to) {
                    let more =
                        self.peer_delays.as_ref().map(|it| clients.rng().duration_by_magnitude(it));
                    self.schedule(delay + more.unwrap_or_default(), event, clients);
                }
            }
        }
    }

    fn schedule(&mut self, after: Duration, event: Event, clients: &mut Clients<'_, Node>) {
        self.last_token += 1;
        self.events.insert(self.last_token, event);
        clients.wake_after(after, self.last_token);
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Timer(timer) => timer.send(()).unwrap_or_default(),
            Event::Resume(machine) => {
                self.running.entry(machine).and_modify(|it| it.is_resume_due = false);
            }
            Event::Answer(answer, caller) => drop(caller.send(answer)),
            Event::Question { from, to, question, caller } => {
                let Some(Running { process, node, services, .. }) = self.running.get(&to) else {
                    return drop(caller.send(Err(PeerError::Unreachable("it is down".into()))));
                };
                let (process, answering) = (process.clone(), services.answer(CLUSTER_ID, question));
                node.spawn("peer request", async move {
                    let answer = match answering {
                        Some(answering) => Ok(answering.await),
                        None => Err(PeerError::invalid_answer()),
                    };
                    process.push(Effect::Send(from, Event::Answer(answer, caller)));
                });
            }
        }
    }
}

impl Workload<Node> for Duties {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.machines().into_iter().for_each(|machine| self.booted(machine, clients));
    }

    fn booted(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        let machines = clients.layout();
        let machine = machines.machine_of(node);
        let is_up = |number| clients.cluster().state(machines.node(machine, number)).is_some();
        if self.node(machine).is_none() && (0..machines.loops).all(is_up) {
            let process = SimulatedProcess::start(
                machine,
                self.mutants,
                self.clock_ahead_ms.clone(),
                self.gauges.clone(),
                clients,
            );
            let (node, mut services) = (LocalNode::new(process.clone()), CallTable::default());
            node.set_key_shards(&RangeReader);
            quorate_redis_changes::register(&node);
            quorate_duties::tickets::serve(&node, &mut services);
            let rests = self.has_all || clients.seed() >= THRIFTY_READS_FROM;
            // All resting duties of a process wait for one channel.
            self.sorts_wake_ups |= rests;
            if rests && !self.has_all {
                rest::start(&node);
            }
            (self.boot)(&node, &mut services);
            let (services, tasks) = (node.take_calls(services), SortedMap::new());
            self.running
                .insert(machine, Running { process, node, services, tasks, is_resume_due: false });
            self.run(clients);
        }
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        if let Some(event) = self.events.remove(&token) {
            self.running.values().for_each(|it| it.process.set_time(clients.now()));
            self.on_event(event);
            self.run(clients);
        }
    }

    fn reply(
        &mut self,
        _: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        if let Some(caller) = self.requests.remove(&id) {
            caller.send(response).ok();
            self.run(clients);
        }
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        self.running.remove(&clients.layout().machine_of(node));
        self.requests.retain(|id, _| !orphans.contains(id));
        self.run(clients);
    }

    fn is_done(&self) -> bool {
        true
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        Ok(())
    }
}

impl Part for Duties {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    fn handles_locks(&self) -> bool {
        true
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.process.end();
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        if let Some(process) = self.0.upgrade() {
            process.push(Effect::Poll(self.1));
        }
    }
}
