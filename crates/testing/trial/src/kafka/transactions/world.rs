//! Runs clients as tasks. They ask nodes and sleep through a shared state, which the workload connects to the simulator.

use std::cell::{RefCell, RefMut};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_core::{GroupId, NodeId, SortedMap, UnixMillis};
use quorate_duties::service::{NodeResponse, RequestBody};
use quorate_duties::{Call, LocalNode};
use quorate_kafka_catalog::TopicDirectory;
use quorate_kafka_keyspace::KafkaClient;
use quorate_kafka_keyspace::groups::transactions::Participant;
use quorate_node::directory::Directory;
use quorate_sim::{Fault, Rng, Time};
use tokio::sync::oneshot;

use super::ledger::Ledger;
use crate::kafka::policy::Policy;

type Task = Pin<Box<dyn Future<Output = ()>>>;

#[derive(Clone)]
pub(super) struct World(Rc<RefCell<State>>);

pub(super) struct State {
    pub(super) rng: Rng,
    pub(super) now: Time,
    pub(super) is_healed: bool,
    /// The newest that any node has had.
    pub(super) directory: Directory,
    /// The machines that are up.
    pub(super) nodes: Vec<LocalNode>,
    pub(super) ledger: Ledger,
    /// How many producers have made their last transaction.
    pub(super) stopped: usize,
    /// Whether all transactions have ended, and whether the offsets were read since.
    pub(super) is_quiet: bool,
    pub(super) has_read_quiet: bool,
    pub(super) spawned: Vec<Task>,
    calls: Vec<(u64, Effect)>,
    last_call: u64,
    answers: SortedMap<u64, Option<NodeResponse>>,
}

/// What a task asks of the simulator.
pub(super) enum Effect {
    Ask(Target, Box<RequestBody>),
    Sleep(Duration),
    Inflict(Fault),
}

#[derive(Clone, Copy)]
pub(super) enum Target {
    /// The event loop of a shard on any machine.
    Any(GroupId),
    /// A node that takes itself for the leader of a shard.
    Leader(GroupId),
    Node(NodeId),
}

#[derive(Default)]
pub(super) struct Tasks(Vec<Task>);

impl World {
    pub(super) fn new() -> Self {
        World(Rc::new(RefCell::new(State {
            rng: Rng::new(0),
            now: Time::ZERO,
            is_healed: false,
            directory: Directory::default(),
            nodes: Vec::new(),
            ledger: Ledger::default(),
            stopped: 0,
            is_quiet: false,
            has_read_quiet: false,
            spawned: Vec::new(),
            calls: Vec::new(),
            last_call: 0,
            answers: SortedMap::new(),
        })))
    }

    pub(super) fn state(&self) -> RefMut<'_, State> {
        self.0.borrow_mut()
    }

    pub(super) fn below(&self, bound: u64) -> u64 {
        self.state().rng.below(bound)
    }

    /// True once in so many calls, while faults strike.
    pub(super) fn misbehaves(&self, one_in: u64) -> bool {
        self.below(one_in) == 0 && !self.is_healed()
    }

    pub(super) fn is_healed(&self) -> bool {
        self.state().is_healed
    }

    pub(super) fn now(&self) -> UnixMillis {
        UnixMillis(self.state().now.0 / 1_000_000)
    }

    /// The partition of a topic, by its place in [`Policy::TRANSACTED`].
    pub(super) fn partition(&self, place: usize) -> (Participant, GroupId) {
        let (state, name) = (self.state(), Policy::TRANSACTED[place].name());
        let topic = state.directory.topic(name).expect("it is never deleted");
        let participant = Participant { serial: topic.serial, index: 0, topic: name.into() };
        (participant, topic.shards[0].group())
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.state().spawned.push(Box::pin(task));
    }

    /// Sends a request now. The answer is none if the node is down, or crashes.
    pub(super) fn ask<C: Call>(
        &self,
        target: Target,
        call: C,
    ) -> impl Future<Output = Option<C::Reply>> + use<C> {
        let response = self.call(Effect::Ask(target, Box::new(call.into())));
        async { response.await?.into_reply::<C>().ok() }
    }

    /// Runs the server's code on any machine. The result is none if all machines are down, or that machine crashes.
    pub(super) async fn on_any_node<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        work: impl FnOnce(KafkaClient) -> F,
    ) -> Option<T> {
        let nodes = self.state().nodes.clone();
        let node = nodes.get(self.below(nodes.len().max(1) as u64) as usize)?;
        let (work, (sender, result)) = (work(KafkaClient::new(node)), oneshot::channel());
        node.spawn("Kafka request", async move { sender.send(work.await) });
        // A runtime around the simulation must not decide when a task yields.
        tokio::task::coop::unconstrained(result).await.ok()
    }

    pub(super) fn inflict(&self, fault: Fault) {
        drop(self.call(Effect::Inflict(fault)));
    }

    pub(super) async fn sleep(&self, time: Duration) {
        self.call(Effect::Sleep(time)).await;
    }

    /// Sleeps for up to so many milliseconds.
    pub(super) async fn pause(&self, ms_max: u64) {
        self.sleep(Duration::from_micros(1 + self.below(ms_max * 1_000))).await;
    }

    pub(super) fn answer(&self, call: u64, answer: Option<NodeResponse>) {
        self.state().answers.insert(call, answer);
    }

    fn call(&self, call: Effect) -> impl Future<Output = Option<NodeResponse>> + use<> {
        let (world, mut state) = (self.clone(), self.state());
        state.last_call += 1;
        let number = state.last_call;
        state.calls.push((number, call));
        poll_fn(move |_| world.state().answers.remove(&number).map_or(Poll::Pending, Poll::Ready))
    }
}

impl Tasks {
    /// Polls all tasks, and returns their new calls.
    pub(super) fn run(&mut self, world: &World) -> Vec<(u64, Effect)> {
        let cx = &mut Context::from_waker(Waker::noop());
        self.0.retain_mut(|task| task.as_mut().poll(cx).is_pending());
        let next = || world.state().spawned.pop();
        while let Some(mut task) = next() {
            self.0.extend(task.as_mut().poll(cx).is_pending().then_some(task));
        }
        std::mem::take(&mut world.state().calls)
    }
}
