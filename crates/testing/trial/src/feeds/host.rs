//! A simulated machine as the host of relays and duties, and the executor of their tasks.
//!
//! The executor of `quorate-multiraft` does not do here: these tasks need wakers, and are dropped at any moment.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use quorate_core::{GroupId, Mutants, NodeId, RequestId, UnixMillis};
use quorate_duties::event_loops::GetCluster;
use quorate_duties::event_loops::Propose;
use quorate_feed_relay::{DirectoryChange, Host, Interruption};
use quorate_kafka_catalog::Feed;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, Query, Response};
use quorate_kv::watch::{History, Known};
use quorate_node::directory::Directory;
use quorate_node::error::Error;
use quorate_node::event_loops::EventLoop;
use quorate_node::kafka::log::{self, Routed};
use quorate_node::kafka::{KafkaRequest, KafkaResponse};
use quorate_node::ranges::remote::{self, Fetch};
use quorate_node::ranges::{RangesReply, RangesRequest};
use quorate_node::service::{NodeRequest, NodeResponse, RequestBody, Status};
use quorate_node::{DEFAULT_GROUP, Failure, Node};
use quorate_redis::Slot;
use quorate_redis_duties::SlotCommand;
use quorate_sim::{Clients, Machines};
use tokio::sync::oneshot;

/// The tokens of the executor's wake-ups begin here.
const FIRST_TOKEN: u64 = 16;
/// A node gives a request up only after seconds of faults. So one in so many fails at once, and half of those happen anyway.
const REQUESTS_PER_FAILURE: u64 = 20;
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// The tasks of all machines, each with a name.
pub(super) struct Executor<Name> {
    machines: Machines,
    mutants: Mutants,
    shared: Arc<Mutex<Shared>>,
    tasks: BTreeMap<(NodeId, Name), Task>,
    requests: BTreeMap<RequestId, oneshot::Sender<NodeResponse>>,
    timers: BTreeMap<u64, oneshot::Sender<()>>,
    next_token: u64,
}

struct Task {
    work: Pin<Box<dyn Future<Output = ()>>>,
    is_woken: Arc<Flag>,
}

struct Flag(AtomicBool);

#[derive(Default)]
struct Shared {
    now: UnixMillis,
    requests: Vec<(NodeId, RequestBody, oneshot::Sender<NodeResponse>)>,
    timers: Vec<(Duration, oneshot::Sender<()>)>,
    retries: u64,
}

/// The host of one task.
pub(super) struct Machine {
    id: NodeId,
    machines: Machines,
    mutants: Mutants,
    shared: Arc<Mutex<Shared>>,
    fetched: Arc<Mutex<Fetched>>,
}

/// In production, a thread blocks while it reads etcd's shards. Here its work fails at the first request that has no answer yet,
/// and is run again once that has come.
#[derive(Default)]
struct Fetched {
    answers: Vec<Result<RangesReply, Error>>,
    used: usize,
    missing: Option<RangesRequest>,
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

impl<Name: Copy + Ord> Executor<Name> {
    pub(super) fn new(machines: Machines, mutants: Mutants) -> Self {
        let (shared, tasks, requests, timers) = Default::default();
        Executor { machines, mutants, shared, tasks, requests, timers, next_token: FIRST_TOKEN }
    }

    /// Starts a task, unless the machine has one of this name.
    pub(super) fn start<F: Future<Output = ()> + 'static>(
        &mut self,
        id: NodeId,
        name: Name,
        work: impl FnOnce(Machine) -> F,
    ) {
        let (machines, mutants, shared) = (self.machines, self.mutants, self.shared.clone());
        self.tasks.entry((id, name)).or_insert_with(|| {
            let work = work(Machine { id, machines, mutants, shared, fetched: Arc::default() });
            // A runtime around the simulation must not decide when a task yields.
            Task {
                work: Box::pin(tokio::task::coop::unconstrained(work)),
                is_woken: Arc::new(Flag(true.into())),
            }
        });
    }

    /// Drops a task. Its requests may still happen.
    pub(super) fn end(&mut self, id: NodeId, name: Name) {
        self.tasks.remove(&(id, name));
    }

    /// How many machines run a task.
    pub(super) fn count(&self, name: Name) -> usize {
        self.tasks.keys().filter(|(_, it)| *it == name).count()
    }

    /// How often relays have tried again.
    pub(super) fn retries(&self) -> u64 {
        lock(&self.shared).retries
    }

    pub(super) fn on_timer(&mut self, token: u64) {
        self.timers.remove(&token).and_then(|timer| timer.send(()).ok());
    }

    pub(super) fn on_reply(&mut self, id: RequestId, response: NodeResponse) {
        self.requests.remove(&id).and_then(|request| request.send(response).ok());
    }

    pub(super) fn on_crash(&mut self, node: NodeId, orphans: &BTreeSet<RequestId>) {
        self.tasks.retain(|(machine, _), _| *machine != node);
        self.requests.retain(|id, _| !orphans.contains(id));
    }

    /// Polls the tasks until all of them wait.
    pub(super) fn run(&mut self, clients: &mut Clients<'_, Node>) {
        lock(&self.shared).now = UnixMillis(clients.now().0 / 1_000_000);
        while self.tasks.values().any(|task| task.is_woken.0.load(Relaxed)) {
            self.tasks.retain(|_, Task { work, is_woken }| {
                !is_woken.0.swap(false, Relaxed)
                    || work
                        .as_mut()
                        .poll(&mut Context::from_waker(&Waker::from(is_woken.clone())))
                        .is_pending()
            });
            let mut shared = lock(&self.shared);
            for (node, body, sender) in shared.requests.drain(..) {
                let fails = is_to_a_shard(&body)
                    && !clients.is_healed()
                    && clients.rng().below(REQUESTS_PER_FAILURE) == 0;
                if !fails || clients.rng().below(2) == 0 {
                    let id = clients.ask(node, NodeRequest::new(DEFAULT_GROUP, body));
                    self.requests.extend(id.filter(|_| !fails).map(|id| (id, sender)));
                }
            }
            for (after, sender) in shared.timers.drain(..) {
                clients.wake_after(after, self.next_token);
                self.timers.insert(self.next_token, sender);
                self.next_token += 1;
            }
        }
    }
}

impl Machine {
    async fn ask_loop(
        &self,
        EventLoop(number): EventLoop,
        body: RequestBody,
    ) -> Result<NodeResponse, Error> {
        let (sender, answer) = oneshot::channel();
        lock(&self.shared).requests.push((
            self.machines.node(self.id, number as usize),
            body,
            sender,
        ));
        match answer.await.map_err(|_| Error::Stopped)?.put_together() {
            NodeResponse::Done { outcome: Err(error), .. } => Err(error),
            response => Ok(response),
        }
    }

    async fn ask(&self, body: RequestBody) -> Result<NodeResponse, Error> {
        self.ask_loop(EventLoop::FIRST, body).await
    }

    async fn execute(&self, body: RequestBody) -> Result<Response, Error> {
        let read = match self.ask(body).await? {
            NodeResponse::Done { outcome, .. } => return outcome,
            NodeResponse::LongRead(read) => read,
            ref it if let Some(Ok(RangesReply::LongRange(read))) = it.reply::<RangesRequest>() => {
                read.clone().read_by(self.fetch())
            }
            other => panic!("a command or a query is answered with {other:?}"),
        };
        self.with_fetches(move || read.gather()).await.map(Response::Range)
    }

    fn fetch(&self) -> Fetch {
        let fetched = self.fetched.clone();
        Arc::new(move |request| {
            let Fetched { answers, used, missing } = &mut *lock(&fetched);
            *used += 1;
            answers.get(*used - 1).cloned().unwrap_or_else(|| {
                missing.get_or_insert(request);
                Err(Error::Stopped)
            })
        })
    }

    async fn with_fetches<T: Send>(&self, work: impl Fn() -> T + Send) -> T {
        let mut answers = Vec::new();
        loop {
            *lock(&self.fetched) = Fetched { answers: answers.clone(), ..Fetched::default() };
            let result = work();
            let Some(request) = lock(&self.fetched).missing.take() else { return result };
            let answer = self.ask(request.into()).await;
            answers.push(answer.and_then(|it| it.into_reply::<RangesRequest>()?));
        }
    }

    async fn catch_up(&self) -> Result<(), Error> {
        if let NodeResponse::Members(Err(error)) =
            self.ask(RequestBody::Members { is_linearizable: true }).await?
        {
            return Err(error);
        }
        let commit = self.status().await?.commit_index;
        while self.status().await?.applied_index < commit {
            self.sleep(CHECK_EVERY).await;
        }
        Ok(())
    }
}

impl Host for Machine {
    fn mutants(&self) -> Mutants {
        self.mutants
    }

    fn now(&self) -> UnixMillis {
        lock(&self.shared).now
    }

    async fn sleep(&self, duration: Duration) {
        let (sender, timer) = oneshot::channel();
        lock(&self.shared).timers.push((duration, sender));
        timer.await.expect("every timer fires");
    }

    async fn off_loop<T: Send + 'static>(
        &self,
        work: impl Fn() -> Result<T, Interruption> + Send + 'static,
    ) -> Result<T, Interruption> {
        self.with_fetches(work).await
    }

    async fn directory(&self, is_linearizable: bool) -> Result<Arc<Directory>, Error> {
        if is_linearizable {
            self.catch_up().await?;
        }
        Ok(self.ask(GetCluster.into()).await?.into_reply::<GetCluster>()?.directory)
    }

    async fn change_directory(&self, change: DirectoryChange<'_>) -> Result<bool, Error> {
        loop {
            let directory = self.directory(true).await?;
            let Some(next) = change(&directory) else { return Ok(false) };
            match self.execute(Propose(next).into()).await {
                Err(Error::Store(StoreError::DirectoryChanged)) => {}
                outcome => return outcome.map(|_| true),
            }
            self.sleep(CHECK_EVERY).await;
        }
    }

    async fn status(&self) -> Result<Status, Error> {
        match self.ask(RequestBody::Status).await? {
            NodeResponse::Status(status) => Ok(status),
            other => panic!("{other:?} is no status"),
        }
    }

    async fn command(&self, command: Command) -> Result<Response, Error> {
        self.execute(RequestBody::Command(command)).await
    }

    async fn query(&self, query: Query) -> Result<Response, Error> {
        self.execute(RequestBody::Query { query, serializable: false }).await
    }

    async fn history(&self, beyond: Option<Known>) -> Result<History, Error> {
        match self.ask(RequestBody::History { beyond }).await? {
            NodeResponse::History(history) => Ok(remote::history(history?, || self.fetch())),
            other => panic!("{other:?} is no history"),
        }
    }

    async fn command_slot(
        &self,
        slot: Slot,
        command: quorate_redis::Command,
    ) -> Result<quorate_redis::Reply, Error> {
        self.ask(SlotCommand { slot, command, at: self.now() }.into())
            .await?
            .into_reply::<SlotCommand>()?
    }

    async fn command_partition(
        &self,
        (event_loop, group): (EventLoop, GroupId),
        command: Routed,
    ) -> Result<log::Reply, Failure> {
        let request = KafkaRequest::Partition {
            request: log::Request::Routed(group, command),
            at: self.now(),
        };
        let response = self.ask_loop(event_loop, request.into()).await;
        let Ok(response) = response.and_then(NodeResponse::into_reply::<KafkaRequest>) else {
            return Err(Failure::Unknown);
        };
        let KafkaResponse::Partition(reply) = response else {
            panic!("{group} answers {response:?}")
        };
        reply
    }

    async fn check_access(&self, _: &Feed) -> Result<(), Interruption> {
        Ok(())
    }

    fn report_retry(&self, _: u64, _: &str) {
        lock(&self.shared).retries += 1;
    }

    /// The checks read the reason from the directory.
    fn report_stop(&self, _: u64, _: &str) {}
}

fn is_to_a_shard(body: &RequestBody) -> bool {
    matches!(body.call(), Some(KafkaRequest::Partition { .. }))
        || body.call::<SlotCommand>().is_some()
        || body.call::<RangesRequest>().is_some()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("a panic ends the run")
}
