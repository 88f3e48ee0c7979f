//! Runs clients as tasks. They ask nodes and sleep through a shared state, which the workload connects to the simulator.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use quorate_core::{GroupId, NodeId, UnixMillis};
use quorate_kafka_catalog::TopicDirectory;
use quorate_node::directory::Directory;
use quorate_node::event_loops::EventLoop;
use quorate_node::kafka::groups::transactions::Participant;
use quorate_node::kafka::{KafkaRequest, KafkaResponse};
use quorate_sim::{Rng, Time};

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
    pub(super) ledger: Ledger,
    /// How many producers have made their last transaction.
    pub(super) stopped: usize,
    /// Whether all transactions have ended, and whether the offsets were read since.
    pub(super) is_quiet: bool,
    pub(super) has_read_quiet: bool,
    pub(super) spawned: Vec<Task>,
    calls: Vec<(u64, Call)>,
    last_call: u64,
    answers: BTreeMap<u64, Option<KafkaResponse>>,
}

/// What a task waits for.
pub(super) enum Call {
    Ask(Target, Box<KafkaRequest>),
    Sleep(Duration),
}

#[derive(Clone, Copy)]
pub(super) enum Target {
    /// This event loop of any machine.
    Any(EventLoop),
    /// A node that takes itself for the leader of a shard.
    Leader(EventLoop, GroupId),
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
            ledger: Ledger::default(),
            stopped: 0,
            is_quiet: false,
            has_read_quiet: false,
            spawned: Vec::new(),
            calls: Vec::new(),
            last_call: 0,
            answers: BTreeMap::new(),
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
    pub(super) fn partition(&self, place: usize) -> (Participant, GroupId, EventLoop) {
        let (state, name) = (self.state(), Policy::TRANSACTED[place].name());
        let topic = state.directory.topic(name).expect("it is never deleted");
        let participant = Participant { serial: topic.serial, index: 0, topic: name.into() };
        (participant, topic.shards[0].group(), state.directory.event_loop_of(&topic.shards[0]))
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.state().spawned.push(Box::pin(task));
    }

    /// Sends a request now. The answer is none if the node is down, or crashes.
    pub(super) fn ask(
        &self,
        target: Target,
        request: KafkaRequest,
    ) -> impl Future<Output = Option<KafkaResponse>> + use<> {
        self.call(Call::Ask(target, Box::new(request)))
    }

    /// Sleeps for up to so many milliseconds.
    pub(super) async fn pause(&self, ms_max: u64) {
        let time = Duration::from_micros(1 + self.below(ms_max * 1_000));
        self.call(Call::Sleep(time)).await;
    }

    pub(super) fn answer(&self, call: u64, answer: Option<KafkaResponse>) {
        self.state().answers.insert(call, answer);
    }

    fn call(&self, call: Call) -> impl Future<Output = Option<KafkaResponse>> + use<> {
        let (world, mut state) = (self.clone(), self.state());
        state.last_call += 1;
        let number = state.last_call;
        state.calls.push((number, call));
        poll_fn(move |_| world.state().answers.remove(&number).map_or(Poll::Pending, Poll::Ready))
    }
}

impl Tasks {
    /// Polls all tasks, and returns their new calls.
    pub(super) fn run(&mut self, world: &World) -> Vec<(u64, Call)> {
        let cx = &mut Context::from_waker(Waker::noop());
        self.0.retain_mut(|task| task.as_mut().poll(cx).is_pending());
        let next = || world.state().spawned.pop();
        while let Some(mut task) = next() {
            self.0.extend(task.as_mut().poll(cx).is_pending().then_some(task));
        }
        std::mem::take(&mut world.state().calls)
    }
}
