//! [`Process`] in virtual time. Each method only notes an effect, which [`Duties`](super::Duties) executes.
//!
//! Work that may block gets a real thread, but the simulator waits while that thread runs. So a run stays a function of its seed.

use std::cell::OnceCell;
use std::fmt;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex, Weak, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, pending, poll_fn, ready};
use quorate_core::{Mutants, NodeId, UnixMillis};
use quorate_duties::event_loops::EventLoop;
use quorate_duties::peers::{ANSWER_WITHIN, PeerError};
use quorate_duties::service::{Member, NodeRequest, NodeResponse, RequestBody};
use quorate_duties::{Process, until};
use quorate_kv::auth::Principal;
use quorate_node::error::Error;
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_sim::{Clients, Machines, Rng, Time};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::{Effect, Event, Gauges, lock};

pub(super) const CLUSTER_ID: u64 = 1;

type BlockingRequest = (RequestBody, mpsc::Sender<NodeResponse>);

thread_local! {
    /// On a thread for blocking work: takes its requests, and then none once the work is done.
    static SIMULATOR: OnceCell<mpsc::Sender<Option<BlockingRequest>>> = const { OnceCell::new() };
}

/// One run of one machine.
pub(super) struct SimulatedProcess {
    this: Weak<Self>,
    me: NodeId,
    machines: Machines,
    mutants: Mutants,
    started_at: Time,
    now: Mutex<Time>,
    clock_ahead_ms: Arc<Mutex<u64>>,
    gauges: Option<Arc<Mutex<Gauges>>>,
    rng: Mutex<Rng>,
    /// None after a crash.
    effects: Mutex<Option<Vec<Effect>>>,
}

/// Waits for a thread when dropped, and passes its panic on.
struct Joined(Option<JoinHandle<()>>);

impl SimulatedProcess {
    pub(super) fn start(
        me: NodeId,
        mutants: Mutants,
        clock_ahead_ms: Arc<Mutex<u64>>,
        gauges: Option<Arc<Mutex<Gauges>>>,
        clients: &mut Clients<'_, Node>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|this| SimulatedProcess {
            this: this.clone(),
            me,
            machines: clients.layout(),
            mutants,
            started_at: clients.now(),
            now: Mutex::new(clients.now()),
            clock_ahead_ms,
            gauges,
            rng: Mutex::new(Rng::new(clients.rng().bits())),
            effects: Mutex::new(Some(Vec::new())),
        })
    }

    pub(super) fn set_time(&self, now: Time) {
        *lock(&self.now) = now;
    }

    pub(super) fn push(&self, effect: Effect) {
        if let Some(effects) = &mut *lock(&self.effects) {
            effects.push(effect);
        }
    }

    pub(super) fn has_effects(&self) -> bool {
        lock(&self.effects).as_ref().is_some_and(|it| !it.is_empty())
    }

    pub(super) fn take_effects(&self) -> Vec<Effect> {
        lock(&self.effects).as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// From now on, the tasks have no effect, not even when they are dropped.
    pub(super) fn end(&self) {
        // Dropping an effect may wake a task, so the lock is released first.
        let effects = lock(&self.effects).take();
        drop(effects);
    }

    async fn run_on_thread(self: Arc<Self>, work: Box<dyn FnOnce() + Send>) {
        let mut worker = Joined(None);
        // The receiver is dropped before the thread is joined, so the thread's requests fail after a crash.
        let (sender, requests) = mpsc::channel();
        worker.0 = Some(thread::spawn(move || {
            SIMULATOR.with(|simulator| {
                let sender = simulator.get_or_init(|| sender);
                work();
                // Work on a view of a partition may start that node's workers, and they are queued on this thread.
                crate::kafka::files::run_threads();
                sender.send(None).ok();
            });
        }));
        loop {
            let Ok(Some((body, caller))) = requests.recv() else { return };
            if let Some(answer) = self.post_to(EventLoop::FIRST, None, body)
                && let Ok(response) = answer.await
            {
                caller.send(response).ok();
            }
        }
    }
}

impl Process for SimulatedProcess {
    fn me(&self) -> NodeId {
        self.me
    }

    fn cluster_id(&self) -> u64 {
        CLUSTER_ID
    }

    fn mutants(&self) -> Mutants {
        self.mutants
    }

    fn post_to(
        &self,
        EventLoop(number): EventLoop,
        user: Option<Principal>,
        body: RequestBody,
    ) -> Option<oneshot::Receiver<NodeResponse>> {
        (number < self.loop_count()).then(|| {
            let (caller, answer) = oneshot::channel();
            let request = Box::new(NodeRequest { shard: DEFAULT_GROUP, user, body });
            self.push(Effect::Ask(self.machines.node(self.me, number as usize), request, caller));
            answer
        })
    }

    fn ask_blocking(&self, body: RequestBody) -> Option<NodeResponse> {
        let (caller, answer) = mpsc::channel();
        SIMULATOR
            .with(|it| it.get().expect("a task does not block").send(Some((body, caller))).ok())?;
        answer.recv().ok()
    }

    fn loop_count(&self) -> u32 {
        self.machines.loops as u32
    }

    fn loops_started(&self) -> BoxFuture<'_, ()> {
        ready(()).boxed()
    }

    fn peer_addresses(&self, member: &Member) -> Vec<String> {
        vec![member.node.0.to_string()]
    }

    fn ask_peer<'a>(
        &'a self,
        address: &'a str,
        question: Vec<u8>,
    ) -> BoxFuture<'a, Result<(Bytes, Duration), PeerError>> {
        Box::pin(async move {
            let to =
                address.parse().ok().filter(|it| (1..=self.machines.count as u64).contains(it));
            let to = NodeId(to.ok_or_else(|| PeerError::Unreachable("no such machine".into()))?);
            let ((caller, answer), began) = (oneshot::channel(), self.uptime());
            let question = question.into();
            self.push(Effect::Send(to, Event::Question { from: self.me, to, question, caller }));
            // Half of the lost messages break the connection. After the others, the caller waits in vain.
            let is_silent = self.random().is_multiple_of(2);
            let answer = async {
                match answer.await {
                    Err(_) if is_silent => pending().await,
                    answer => answer.ok(),
                }
            };
            let answer = until(self.sleep(ANSWER_WITHIN), answer).await.flatten();
            let answer = answer.ok_or_else(|| PeerError::Unanswered("no answer came".into()))??;
            Ok((answer, self.uptime() - began))
        })
    }

    fn uptime(&self) -> Duration {
        *lock(&self.now) - self.started_at
    }

    fn steady_time(&self) -> UnixMillis {
        UnixMillis(lock(&self.now).0 / 1_000_000)
    }

    fn cluster_time(&self) -> UnixMillis {
        UnixMillis(self.steady_time().0 + *lock(&self.clock_ahead_ms))
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let (timer, fired) = oneshot::channel();
        self.push(Effect::Sleep(duration, timer));
        fired.map(drop).boxed()
    }

    fn random(&self) -> u64 {
        lock(&self.rng).bits()
    }

    fn spawn_on(&self, _: EventLoop, name: &'static str, mut task: BoxFuture<'static, ()>) {
        let Some(gauges) = self.gauges.clone() else { return self.push(Effect::Spawn(task)) };
        let mut has_started = false;
        let counted = poll_fn(move |context| {
            if std::mem::replace(&mut has_started, true) {
                *lock(&gauges).wake_ups.entry(name).or_default() += 1;
            }
            task.as_mut().poll(context)
        });
        self.push(Effect::Spawn(counted.boxed()));
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        if let Some(this) = self.this.upgrade() {
            self.push(Effect::Spawn(this.run_on_thread(work).boxed()));
        }
    }

    fn await_reader(&self) -> BoxFuture<'_, Option<OwnedSemaphorePermit>> {
        ready(None).boxed()
    }

    fn is_disk_full(&self) -> bool {
        self.gauges.as_ref().is_some_and(|it| lock(it).full_disks.contains(&self.me))
    }

    fn count_failed_read(&self, _: &Error) {}
}

impl fmt::Debug for SimulatedProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the process of {}", self.me)
    }
}

impl Drop for Joined {
    fn drop(&mut self) {
        if let Some(Err(panic)) = self.0.take().map(JoinHandle::join)
            && !thread::panicking()
        {
            resume_unwind(panic);
        }
    }
}
