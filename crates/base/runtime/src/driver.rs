//! The event loop of a node.
//!
//! A turn has these steps: take all messages that have arrived, then all requests; fire the timers that are due, including
//! those for the end of the batch; send the messages that may leave early; append all records of the turn and sync once;
//! send the messages that waited for the sync. Messages are taken first because they complete older requests, whose answers
//! then need not wait for the disk because of newer ones. Under overload, requests wait for later turns (`intake.rs`).
//!
//! The clock is read once for the timers of a turn, after its inputs were taken and before any of its timers fires: a
//! timer for the end of the batch comes after every timer whose deadline has passed by then.
//!
//! Under load, requests, messages and syncs wait briefly so that their batches are larger. [`crate::batching`] decides that.
//!
//! A quick sync happens in the loop, unless the loop has other work: then the log's thread does it (`journal.rs`). Meanwhile,
//! requests gather for the next sync, so slower disks get larger batches. A node whose disk stalls stops sending messages, so its
//! peers notice it. A node whose disk is full still takes inputs, and messages that depend on the disk wait until there is room.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, Hasher, RandomState};
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use crate::tasks;
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_core::{Host, Input, NodeId, Protocol, RequestId, SortedMap, Visible, World};
use quorate_storage::log::Log;
use quorate_storage::vfs::Vfs;
use tokio::sync::{mpsc, oneshot};

use crate::Identity;
use crate::batching::{Forwards, Pacer, QUIET_YIELDS, SyncPlan, SyncPlanner, Writer, gather};
use crate::beat;
use crate::codec::{Codec, Roster};
use crate::error::DriverError;
use crate::handle::{Handle, Question};
use crate::intake::{BATCH_MAX, Intake};
use crate::journal::Journal;
use crate::metrics::Metrics;
use crate::peer::PeerEvent;
use crate::peer::answering::Answerer;
use crate::peer::connections::Connections;
use crate::peer::incoming::{Acceptor, Caller, PeerListener};
use crate::peer::port::PeerPort;
use crate::peer::routes::Routes;
use crate::recovered::Recovered;
use crate::timers::Timers;
use crate::trace::{Observed, Observer};

/// How much may wait for the disk until messages are lost.
const WAITING_MAX: usize = 1 << 16;
/// Messages that were read from connections and that the loop has not taken; beyond, connections are left unread.
const PEER_EVENTS_MAX: usize = 1024;

/// How a node is driven.
#[derive(Debug)]
pub struct Options {
    /// Who it is to its peers.
    pub identity: Identity,
    /// Who its peers are, and where they listen, as [`Identity`] has it, until the protocol knows (see [`Roster`]).
    pub addresses: SortedMap<NodeId, Vec<String>>,
    /// How long the connection to a former peer stays open, so that the peer can still be told that it was removed.
    pub hang_up_after: Duration,
    /// How long a call for an event loop waits for that loop to start.
    pub loop_starts_within: Duration,
    /// Answers requests from processes that are no peers.
    pub enquiries: Handle<Bytes, Bytes>,
    /// Who says whether a certificate is that of the peer that shows it, or why not.
    pub callers: Handle<Caller, Result<(), String>>,
    /// Where it listens for them.
    pub listeners: Vec<PeerListener>,
    /// How it connects to them.
    pub routes: Routes,
}

/// Asks a node that runs the protocol `P`.
pub type NodeHandle<P> = Handle<<P as Protocol>::Request, <P as Protocol>::Response>;

/// A node that has started, and its event loop, which is yet to run.
pub struct Driver<P: Protocol, C, V: Vfs> {
    config: P::Config,
    host: Host<P>,
    world: Running<P, C, V>,
    questions: mpsc::UnboundedReceiver<Question<P::Request, P::Response>>,
    peer_events: mpsc::Receiver<PeerEvent<P::Message>>,
    next_request: u64,
    pacer: Pacer,
    /// What [`Roster::writers`] said last.
    writers: Vec<Writer>,
    /// When the log needs the next turn.
    sync_at: Option<Instant>,
    /// What [`Roster::version`] said last.
    roster_version: u64,
    /// What [`Roster::level`] said last.
    level: Arc<AtomicU32>,
    port: PeerPort<P::Message>,
}

/// Both ends of the channel from connections to their loop.
type PeerEvents<M> = (mpsc::Sender<PeerEvent<M>>, mpsc::Receiver<PeerEvent<M>>);

/// The world of a production host.
struct Running<P: Protocol, C, V: Vfs> {
    journal: Journal<V>,
    timers: Timers<P::Timer>,
    /// The [paced](Roster::is_paced) timer, while it is set.
    paced: Option<P::Timer>,
    planner: SyncPlanner,
    connections: Connections<P::Message>,
    forwards: Forwards<P::Message>,
    answers: HashMap<RequestId, oneshot::Sender<P::Response>, BuildHasherDefault<IdHasher>>,
    random: u64,
    metrics: Arc<Metrics>,
    observed: Observed<P>,
    codec: std::marker::PhantomData<fn() -> C>,
}

/// Hashes the ids of requests with one multiplication. The loop counts them itself, so no client can make them collide.
#[derive(Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl<P, C, V> Driver<P, C, V>
where
    P: Protocol + 'static,
    P::Message: Send + 'static,
    C: Codec<P> + Roster<P> + 'static,
    V: Vfs + 'static,
    Log<V>: Send,
{
    /// Boots the node with what it found on its disk, and begins to listen for peers and to dial them.
    ///
    /// Must be called within a tokio runtime.
    pub fn start(
        config: P::Config,
        recovered: Recovered<P, V>,
        options: Options,
    ) -> (Self, NodeHandle<P>) {
        let Options { identity, addresses, enquiries, callers, listeners, routes, .. } = options;
        let port = PeerPort::new(identity, options.hang_up_after, routes);
        let (events, peer_events) = mpsc::channel(PEER_EVENTS_MAX);
        let (mut driver, handle) =
            Self::boot(config, recovered, &port, 0, (events.clone(), peer_events));
        driver.world.connections.name(addresses);
        let (pool, level) = (port.routes.answers.clone(), driver.level.clone());
        let acceptor = Acceptor {
            port,
            events,
            metrics: driver.world.metrics.clone(),
            answerer: Answerer { enquiries, pool, level, calls_level: C::CALLS_LEVEL },
            callers,
            loop_starts_within: options.loop_starts_within,
            log_throttle: Arc::default(),
        };
        for listener in listeners {
            tasks::spawn("peer listener", acceptor.clone().run::<P, C>(listener));
        }
        (driver, handle)
    }

    /// Boots another event loop of a process, whose first loop has this [port](Driver::peer_port). It has its own connections
    /// to the peers that its protocol names.
    ///
    /// Must be called within the tokio runtime that is to run it.
    pub fn start_beside(
        config: P::Config,
        recovered: Recovered<P, V>,
        port: &PeerPort<P::Message>,
        event_loop: u32,
    ) -> (Self, NodeHandle<P>) {
        Self::boot(config, recovered, port, event_loop, mpsc::channel(PEER_EVENTS_MAX))
    }

    fn boot(
        config: P::Config,
        Recovered { journal, metrics, durable }: Recovered<P, V>,
        port: &PeerPort<P::Message>,
        event_loop: u32,
        (events, peer_events): PeerEvents<P::Message>,
    ) -> (Self, NodeHandle<P>) {
        let (handle, questions) = Handle::channel();
        port.open(event_loop, events.clone());
        let connections = Connections::new(port, event_loop, events, metrics.clone());
        let mut world = Running {
            journal,
            timers: Timers::new(),
            paced: None,
            planner: SyncPlanner::default(),
            connections,
            forwards: Forwards::new(),
            answers: HashMap::default(),
            // The only randomness is that of timers; the system's hash seed is random enough to tell nodes apart.
            random: RandomState::new().hash_one(0),
            metrics,
            observed: Observed::new(None),
            codec: std::marker::PhantomData,
        };
        world.journal.is_first = event_loop == 0;
        let last = world.journal.last();
        let host = Host::boot(&config, durable, last, &mut world);
        let driver = Driver {
            config,
            host,
            world,
            questions,
            peer_events,
            next_request: 1,
            pacer: Pacer::new(Instant::now()),
            writers: Vec::new(),
            sync_at: None,
            roster_version: 0,
            level: Arc::default(),
            port: port.clone(),
        };
        (driver, handle)
    }

    /// The same, with an observer of the traced requests or without.
    pub fn with_observer(mut self, observer: Option<Box<dyn Observer<P>>>) -> Self {
        self.world.observed = Observed::new(observer);
        self
    }

    /// What further event loops of this process need.
    pub fn peer_port(&self) -> PeerPort<P::Message> {
        self.port.clone()
    }

    /// The node as it is before it runs.
    pub fn node(&self) -> &P {
        self.host.state()
    }

    /// Runs the node until `shutdown` ends or all handles are gone, and gives it back as it is then; or until the log
    /// fails: then the process must end, since what is on the disk is no longer known.
    pub async fn run(mut self, shutdown: impl Future<Output = ()>) -> Result<P, DriverError> {
        // In a set it is polled only when it was woken itself, and not in every turn. It may be a large future.
        let mut shutdown = FuturesUnordered::from_iter([shutdown]);
        let mut messages = Vec::with_capacity(BATCH_MAX);
        let mut questions = Vec::with_capacity(BATCH_MAX);
        let mut intake = Intake::new();
        // Whether the last turn with requests wrote to the log.
        let mut is_writing = false;
        // These two live across turns: to register them with the runtime in each would cost more than most turns' work.
        let on_done = self.world.journal.on_done();
        let mut log_is_back = pin!(on_done.notified());
        let (mut alarm, mut alarm_at) = (pin!(sleep_until(None)), None);
        let Metrics { pulses, watched_pulses, .. } = &*self.world.metrics;
        let pulses = [pulses.register(), watched_pulses.register()];
        let mut has_work = self.settle()?;
        loop {
            let paced_at = self.world.paced.as_ref().map(|_| self.pacer.due_at());
            let wake_at =
                [self.world.timers.next_at(), self.sync_at, paced_at, self.world.forwards.due_at()]
                    .into_iter()
                    .flatten()
                    .min();
            if std::mem::replace(&mut alarm_at, wake_at) != wake_at {
                alarm.set(sleep_until(wake_at));
            }
            pulses.iter().for_each(|it| it.end_turn());
            tokio::select! {
                biased;
                _ = shutdown.next() => break,
                _ = self.peer_events.recv_many(&mut messages, BATCH_MAX) => {}
                taken = self.questions.recv_many(&mut questions, BATCH_MAX) => {
                    if taken == 0 {
                        break;
                    }
                }
                () = std::future::ready(()), if has_work => {}
                () = &mut log_is_back => log_is_back.set(on_done.notified()),
                () = &mut alarm => {
                    alarm.set(sleep_until(None));
                    alarm_at = None;
                }
            }
            Metrics::count(&self.world.metrics.turns);
            pulses.iter().for_each(|it| it.begin_turn());
            if is_writing && intake.is_empty() {
                let inbox = &mut self.questions;
                gather(questions.len(), BATCH_MAX, || take_waiting(inbox, &mut questions)).await;
            }
            while messages.len() < BATCH_MAX
                && let Ok(event) = self.peer_events.try_recv()
            {
                messages.push(event);
            }
            for event in messages.drain(..) {
                self.take_event(event);
            }
            self.queue_questions(&mut questions, &mut intake);
            let (has_requests, persisted) = (!intake.is_empty(), self.host.persisted());
            let began = Instant::now();
            intake.take_turn(began, |question| self.take_question(question));
            has_work = self.settle()? || !intake.is_empty();
            self.world.observed.end_turn(self.host.state());
            if has_requests {
                is_writing = self.host.persisted() > persisted || self.world.paced.is_some();
            }
            let has_input = !self.questions.is_empty() || !self.peer_events.is_empty();
            if intake.must_yield(began, has_work || has_input) {
                for _ in 0..QUIET_YIELDS {
                    tokio::task::yield_now().await;
                }
            }
        }
        self.world.journal.close()?;
        Ok(self.host.into_state())
    }

    /// Queues a batch and the requests behind it. Their order changes only if they may need more than one turn.
    fn queue_questions(
        &mut self,
        batch: &mut Vec<Question<P::Request, P::Response>>,
        intake: &mut Intake<Question<P::Request, P::Response>>,
    ) {
        take_waiting(&mut self.questions, batch);
        let behind = if batch.len() == BATCH_MAX { self.questions.len() } else { 0 };
        let may_wait = !intake.fits_one_turn(batch.len());
        let rest = std::iter::from_fn(|| self.questions.try_recv().ok()).take(behind);
        for question in batch.drain(..).chain(rest) {
            let is_urgent = may_wait && C::is_urgent(&question.request);
            intake.push(question, is_urgent);
        }
    }

    fn take_question(&mut self, question: Question<P::Request, P::Response>) {
        let Question { request, answer, span } = question;
        let id = RequestId(self.next_request);
        self.next_request += 1;
        self.world.answers.insert(id, answer);
        C::visit_carried(&request, &mut |from, message| self.observe_message(from, message));
        let Some(span) = span else {
            return self.host.step(&self.config, Input::Ask { id, request }, &mut self.world);
        };
        self.world.observed.activate(self.host.state());
        if let Some(observer) = &mut self.world.observed.active {
            observer.before_request(id, span);
        }
        self.host.step(&self.config, Input::Ask { id, request }, &mut self.world);
        if let Some(observer) = &mut self.world.observed.active {
            observer.after_request();
        }
    }

    fn observe_message(&mut self, from: NodeId, message: &P::Message) {
        self.world.forwards.on_heard(from);
        if C::is_traced(message) {
            self.world.observed.activate(self.host.state());
        }
        if let Some(observer) = &mut self.world.observed.active {
            observer.on_message(from, message, self.world.journal.last_slow_sync());
        }
    }

    fn take_event(&mut self, event: PeerEvent<P::Message>) {
        match event {
            PeerEvent::Message { from, message } => {
                self.observe_message(from, &message);
                self.host.step(&self.config, Input::Deliver { from, message }, &mut self.world);
            }
            PeerEvent::Called { peer, address } => self.world.connections.called(peer, address),
            PeerEvent::HungUp { peer } => {
                if self.world.connections.hung_up(peer) {
                    self.host.step(&self.config, Input::Lost { peer }, &mut self.world);
                }
            }
            PeerEvent::Connected { peer, connection, links } => {
                self.world.connections.connected(peer, connection, links);
            }
            PeerEvent::Disconnected { peer, connection } => {
                self.world.connections.disconnected(peer, connection)
            }
            PeerEvent::Writable { peer, is_bulk } => self.world.connections.writable(peer, is_bulk),
        }
    }

    /// Ends a turn: timers, what may leave early, the disk, and what waited for it. Returns whether another turn is due now.
    fn settle(&mut self) -> Result<bool, DriverError> {
        self.world.journal.collect()?;
        if self.report_sync() {
            // Before the next sync takes the log, or a log that is synced without a pause would never get to it.
            self.world.journal.prepare()?;
        }
        let now = Instant::now();
        self.send(now)?;
        let mut load = C::load(self.host.state(), self.host.durable());
        let (journal, planner) = (&mut self.world.journal, &mut self.world.planner);
        planner.note_reads(load.reads, self.host.persisted() > self.host.durable());
        let (mut later, mut has_work) = (None, false);
        if self.host.persisted() == self.host.durable() {
            journal.rest(now)?;
        } else if let Some(bytes) = journal.syncable_bytes(now) {
            self.writers.clear();
            C::writers(self.host.state(), self.host.durable(), &mut self.writers);
            let plan = planner.plan(now, load, &self.writers, bytes, journal.last_took());
            if let SyncPlan::Later(at) = plan {
                later = Some(at);
            } else {
                if let Some(observer) = &mut self.world.observed.active {
                    observer.before_sync();
                }
                journal.sync(plan == SyncPlan::Aside)?;
                if self.report_sync() {
                    self.send(Instant::now())?;
                    load = C::load(self.host.state(), self.host.durable());
                    has_work = self.host.persisted() > self.host.durable();
                    self.world.journal.prepare()?;
                }
            }
        }
        self.sync_at = later.or(self.world.journal.wake_at());
        self.pacer.end_turn(load.in_flight);
        Ok(has_work)
    }

    /// Tells the protocol of the records that have become durable. Returns whether there are any.
    fn report_sync(&mut self) -> bool {
        let (before, upto) = (self.host.durable(), self.world.journal.last());
        if upto > before {
            if let Some(observer) = &mut self.world.observed.active {
                observer.after_sync(self.host.state(), upto - before);
            }
            self.host.synced(&self.config, upto, &mut self.world);
        }
        upto > before
    }

    /// Fires the timers that are due, and writes to the connections.
    fn send(&mut self, now: Instant) -> Result<(), DriverError> {
        self.fire_due(now);
        if let Some(why) = C::why_halted(self.host.state()) {
            return Err(DriverError::Halted { why });
        }
        self.follow_roster();
        let Running { forwards, connections, .. } = &mut self.world;
        forwards.end_turn(now, |to, message| push::<P, C>(connections, to, &message));
        connections.flush();
        Ok(())
    }

    /// Opens and closes connections as the protocol's peers change.
    fn follow_roster(&mut self) {
        self.level.store(C::level(self.host.state()), Ordering::Relaxed);
        self.world.journal.allows_blobs = C::allows_blobs(self.host.state());
        self.port.note_loops(|| C::loops(self.host.state()));
        let version = C::version(self.host.state());
        if version != self.roster_version {
            self.roster_version = version;
            self.world.connections.name(C::peers(self.host.state()));
        }
    }

    fn fire_due(&mut self, now: Instant) {
        self.world.timers.discount_absence(now, C::judges_silence);
        loop {
            let held = || C::load(self.host.state(), self.host.durable()).held;
            if let Some(timer) = self.world.paced.take_if(|_| self.pacer.releases(now, held())) {
                // Its messages carry what the other timers would send by themselves.
                self.world.timers.arm_first(timer);
            }
            let Some(timer) = self.world.timers.pop_due(now) else { return };
            self.host.step(&self.config, Input::Fire(timer), &mut self.world);
        }
    }
}

impl<P: Protocol, C, V: Vfs> Running<P, C, V>
where
    P::Message: Send + 'static,
{
    /// SplitMix64 (Steele, Lea and Flood, "Fast splittable pseudorandom number generators", 2014).
    fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.random;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

impl<P, C, V> World<P> for Running<P, C, V>
where
    P: Protocol,
    P::Message: Send + 'static,
    C: Codec<P> + Roster<P>,
    V: Vfs,
{
    fn persist(&mut self, record: P::Record) {
        if let Some(observer) = &mut self.observed.active {
            observer.on_record(&record);
        }
        self.journal.append::<P, C>(&record);
    }

    fn emit(&mut self, visible: Visible<P>) {
        match visible {
            Visible::Send { to, mut message } => {
                if let Some(observer) = &mut self.observed.active {
                    observer.on_send(to, &mut message);
                }
                let leaving = match C::merge_of_forward(&message) {
                    Some(merge) => [self.forwards.add(to, message, merge), None],
                    None => [self.forwards.take(to), Some(message)],
                };
                for message in leaving.iter().flatten() {
                    push::<P, C>(&mut self.connections, to, message);
                }
            }
            Visible::Reply { id, response } => {
                if let Some(observer) = &mut self.observed.active {
                    observer.on_reply(id);
                }
                if let Some(answer) = self.answers.remove(&id) {
                    // The client may have left; the answer is dropped then.
                    let _ = answer.send(response);
                }
            }
        }
    }

    fn arm(&mut self, timer: P::Timer, after: Range<Duration>) {
        if after.end.is_zero() {
            match C::is_paced(&timer) {
                true => self.paced = Some(timer),
                false => self.timers.arm_now(timer),
            }
            return;
        }
        if let Some(catch_up) = C::catch_up(&timer) {
            let (now, last) = (Instant::now(), self.journal.last());
            return self.timers.arm_periodic(timer, now, after.start, catch_up, last);
        }
        if C::is_heartbeat(&timer) {
            return self.timers.arm(timer, beat::end_of_period(Instant::now(), after.start));
        }
        let spread = after.end.saturating_sub(after.start).as_nanos() as u64;
        let drawn = if spread == 0 { 0 } else { self.next_random() % spread };
        let mut at = Instant::now() + after.start + Duration::from_nanos(drawn);
        if C::awaits_sync_of_peer(&timer) {
            at += self.planner.delay_of_peers();
        }
        self.timers.arm(timer, at);
    }

    fn disarm(&mut self, timer: P::Timer) {
        self.paced.take_if(|paced| *paced == timer);
        self.timers.disarm(&timer);
    }

    fn release(&mut self, before: u64) {
        self.journal.release(before);
    }

    fn choose(&mut self, bound: u32) -> u32 {
        (self.next_random() % u64::from(bound)) as u32
    }

    fn waiting_max(&self) -> usize {
        WAITING_MAX
    }
}

fn push<P, C>(connections: &mut Connections<P::Message>, to: NodeId, message: &P::Message)
where
    P: Protocol,
    P::Message: Send + 'static,
    C: Codec<P>,
{
    connections.push(to, C::is_bulk(message), |buffer| C::encode_message(message, buffer));
}

/// Adds what waits in an inbox to a batch, as far as it has room. Returns the size of the batch.
fn take_waiting<T>(inbox: &mut mpsc::UnboundedReceiver<T>, batch: &mut Vec<T>) -> usize {
    let room = BATCH_MAX - batch.len();
    batch.extend(std::iter::from_fn(|| inbox.try_recv().ok()).take(room));
    batch.len()
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => beat::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
