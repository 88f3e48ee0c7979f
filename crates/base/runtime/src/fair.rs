//! A gate that shares an event loop among APIs, then users, then connections.
//!
//! Behind the gate all queues are first come, first served: the thread's tasks, the loop's intake, the log, and the connections
//! to peers. So the gate keeps those queues short, and makes the excess wait before it, where the order can be chosen.
//!
//! | file | what it decides |
//! |---|---|
//! | `fair/queue.rs` | which waiting request is next, and whether a client has sent so little that it need not wait |
//! | `fair/room.rs` | whether another request may be in flight, and when a stuck request stops counting |
//! | `fair/window.rs` | how much in flight keeps the loop busy without a long queue |
//!
//! A request *costs* its bytes, those of its expected reply, and [`REQUEST_COST`]. Without overload the gate only adds and
//! subtracts that cost. The gate refuses no request.
//!
//! An API [enters](FairGate::enter) once it has the whole request and knows the user, and ends the permit when the node has
//! answered. A permit must not wait for its client. A connection that [is backlogged](FairConnection::is_backlogged) should pause
//! its reading. Renewals, probes and calls that wait without a limit do not pass the gate.

mod queue;
mod room;
mod window;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime};

use quorate_core::lock;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::tasks;
use queue::FairQueue;
use room::{Room, Seat};
use window::Window;

/// What a request costs beside its bytes. The node works about as long for a short request as for so many further bytes.
pub const REQUEST_COST: usize = 1 << 10;
/// A connection whose waiting requests cost so much has enough for its next turns.
const BACKLOG_COST: usize = 256 << 10;
/// A longer reply is built on another thread, and costs the loop no more.
const REPLY_BYTES_MAX: usize = 256 << 10;

/// See the module.
#[derive(Debug)]
pub struct FairGate {
    state: Mutex<GateState>,
    /// One moment, on the steady clock and since the Unix epoch. The gates of all nodes [probe](window) at the same time.
    started: (Instant, Duration),
    hasher: RandomState,
}

/// The gates of a node's event loops. All APIs must use the same value of this type.
#[derive(Debug, Default)]
pub struct LoopGates(Mutex<BTreeMap<u32, Arc<FairGate>>>);

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub struct FairClient<'a> {
    /// The name of the API.
    pub api: &'static str,
    /// The name of the user; empty without a login.
    pub user: &'a str,
    /// The connection that the request has come on.
    pub connection: &'a Arc<FairConnection>,
}

/// What the gates know of one connection.
#[derive(Debug)]
pub struct FairConnection {
    id: u64,
    /// The cost of the requests that have had to wait, and have not gone on yet.
    waiting: AtomicUsize,
    /// The number of those requests.
    waiting_requests: AtomicUsize,
    /// The moving average of its replies.
    reply_bytes: AtomicUsize,
}

/// Counts a request as in flight. A permit that is dropped without [`FairPermit::finish`] is that of a failed request.
#[derive(Debug)]
pub struct FairPermit {
    gate: Arc<FairGate>,
    seat: Seat,
    has_succeeded: bool,
}

/// The future of [`FairGate::enter`]. Dropping it gives the request's place up.
#[derive(Debug)]
#[must_use]
pub struct Entering(Result<Option<FairPermit>, Waiting>);

#[derive(Debug)]
struct Waiting {
    gate: Arc<FairGate>,
    connection: Arc<FairConnection>,
    cost: usize,
    seat: oneshot::Receiver<Seat>,
    /// Whether the request got its seat immediately, but earlier ones of its connection have yet to go on.
    must_yield: bool,
}

#[derive(Debug)]
struct GateState {
    queue: FairQueue<(usize, oneshot::Sender<Seat>)>,
    room: Room,
    has_timer: bool,
}

impl FairGate {
    /// A gate that finds out how much should be in flight.
    pub fn adaptive() -> Arc<Self> {
        Self::new(Window::adaptive())
    }

    /// A gate that admits requests while those in flight cost less than `cost`.
    pub fn fixed(cost: usize) -> Arc<Self> {
        Self::new(Window::fixed(cost))
    }

    fn new(window: Window) -> Arc<Self> {
        let state =
            GateState { queue: FairQueue::new(), room: Room::new(window), has_timer: false };
        let started = (Instant::now(), SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        Arc::new(FairGate { state: Mutex::new(state), started, hasher: RandomState::new() })
    }

    /// Takes a place for a request of so many bytes now. The requests of one connection and user are admitted in this order.
    ///
    /// Must be called within a tokio runtime.
    pub fn enter(self: &Arc<Self>, client: FairClient<'_>, bytes: usize) -> Entering {
        let FairClient { api, user, connection } = client;
        let cost = REQUEST_COST + bytes + connection.reply_bytes.load(Relaxed);
        let (now, mut state) = (self.now(), lock(&self.state));
        state.advance(now);
        let is_first = connection.waiting.load(Relaxed) == 0;
        if is_first && state.room.is_open(now) {
            return Entering(Ok(Some(self.permit(state.room.take(cost, now)))));
        }
        let path = [self.hasher.hash_one(api), self.hasher.hash_one(user), connection.id];
        if is_first && state.room.has_reserve() && state.queue.pass_if_light(&path, cost) {
            return Entering(Ok(Some(self.permit(state.room.take_reserve(cost, now)))));
        }
        let (sender, seat) = oneshot::channel();
        connection.waiting.fetch_add(cost, Relaxed);
        connection.waiting_requests.fetch_add(1, Relaxed);
        state.queue.push(&path, (cost, sender));
        state.advance(now);
        let needs_timer = !std::mem::replace(&mut state.has_timer, true);
        drop(state);
        if needs_timer {
            tasks::spawn("fair gate", self.clone().advance_while_requests_wait());
        }
        let (gate, connection, must_yield) = (self.clone(), connection.clone(), !seat.is_empty());
        Entering(Err(Waiting { gate, connection, cost, seat, must_yield }))
    }

    fn permit(self: &Arc<Self>, seat: Seat) -> FairPermit {
        FairPermit { gate: self.clone(), seat, has_succeeded: false }
    }

    fn now(&self) -> Duration {
        self.started.1 + self.started.0.elapsed()
    }

    /// If all requests in flight are stuck, only the passing time makes room.
    async fn advance_while_requests_wait(self: Arc<Self>) {
        loop {
            let pause = {
                let (now, mut state) = (self.now(), lock(&self.state));
                state.advance(now);
                state.has_timer = !state.queue.is_empty();
                if !state.has_timer {
                    return;
                }
                state.room.generation_ends().saturating_sub(now)
            };
            tokio::time::sleep(pause).await;
        }
    }
}

impl GateState {
    /// Admits waiting requests while there is room. So afterwards the room is open only if none waits.
    fn advance(&mut self, now: Duration) {
        let GateState { queue, room, .. } = self;
        if room.age(now) && queue.is_empty() {
            queue.forget();
        }
        while !queue.is_empty() && room.is_open(now) {
            queue.pop(room.turn_cost(), &mut |(cost, sender)| {
                if sender.is_closed() {
                    return 0;
                }
                if let Err(seat) = sender.send(room.take(cost, now)) {
                    room.release(seat, false, now);
                }
                cost
            });
        }
    }
}

impl LoopGates {
    /// The gate of the event loop with this number. Root's loop has the number 0. The loop need not run.
    pub fn of(&self, event_loop: u32) -> Arc<FairGate> {
        lock(&self.0).entry(event_loop).or_insert_with(FairGate::adaptive).clone()
    }
}

impl FairConnection {
    /// A connection that has sent nothing yet.
    pub fn new() -> Arc<Self> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let id = NEXT_ID.fetch_add(1, Relaxed);
        let (waiting, waiting_requests, reply_bytes) = Default::default();
        Arc::new(FairConnection { id, waiting, waiting_requests, reply_bytes })
    }

    /// Whether further requests should stay in the socket. That ends only when a waiting request is polled or dropped.
    pub fn is_backlogged(&self) -> bool {
        self.waiting.load(Relaxed) >= BACKLOG_COST
    }

    /// How many of its requests wait at a gate.
    pub fn waiting_requests(&self) -> usize {
        self.waiting_requests.load(Relaxed)
    }

    /// Notes the size of a reply. The connection's next requests are expected to have similar ones.
    pub fn note_reply(&self, bytes: usize) {
        let average = self.reply_bytes.load(Relaxed).midpoint(bytes.min(REPLY_BYTES_MAX));
        self.reply_bytes.store(average, Relaxed);
    }
}

impl FairPermit {
    /// Ends a request that the node has executed. Only such requests tell how fast the node is.
    pub fn finish(mut self) {
        self.has_succeeded = true;
    }
}

impl Drop for FairPermit {
    fn drop(&mut self) {
        let (now, mut state) = (self.gate.now(), lock(&self.gate.state));
        state.room.release(self.seat, self.has_succeeded, now);
        state.advance(now);
    }
}

impl Future for Entering {
    type Output = FairPermit;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<FairPermit> {
        let permit = match &mut self.0 {
            Ok(permit) => return Poll::Ready(permit.take().expect("a future ends only once")),
            Err(waiting) => ready!(waiting.poll(context)),
        };
        self.0 = Ok(None);
        Poll::Ready(permit)
    }
}

impl Waiting {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<FairPermit> {
        if std::mem::take(&mut self.must_yield) {
            // The earlier requests were woken before this one, so they run first.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let seat = ready!(Pin::new(&mut self.seat).poll(context));
        Poll::Ready(self.gate.permit(seat.expect("the gate drops no request that waits")))
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.connection.waiting.fetch_sub(self.cost, Relaxed);
        self.connection.waiting_requests.fetch_sub(1, Relaxed);
        self.seat.close();
        if let Ok(seat) = self.seat.try_recv() {
            drop(self.gate.permit(seat));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    /// A request of this size never counts as light.
    const LARGE: usize = 100 << 10;

    fn enter(gate: &Arc<FairGate>, connection: &Arc<FairConnection>, bytes: usize) -> Entering {
        gate.enter(FairClient { api: "etcd", user: "", connection }, bytes)
    }

    /// A gate for one request at a time, whose requests never count as stuck.
    fn gate_without_time() -> Arc<FairGate> {
        let gate = FairGate::fixed(1);
        lock(&gate.state).room.age(Duration::MAX / 2);
        gate
    }

    #[tokio::test]
    async fn a_flood_waits_in_its_order_and_a_quiet_client_passes() {
        let (gate, flood) = (gate_without_time(), FairConnection::new());
        let first = enter(&gate, &flood, LARGE).await;
        let [mut second, mut third, fourth] = [(); 3].map(|()| enter(&gate, &flood, LARGE));
        assert!(flood.is_backlogged() && (&mut second).now_or_never().is_none());
        assert!(enter(&gate, &FairConnection::new(), 10).now_or_never().is_some());

        first.finish();
        assert!((&mut third).now_or_never().is_none());
        assert!(second.now_or_never().is_some());
        assert!(third.now_or_never().is_some() && fourth.now_or_never().is_some());
        assert!(!flood.is_backlogged());
    }

    #[tokio::test]
    async fn a_request_does_not_overtake_an_admitted_one_that_has_yet_to_run() {
        let (gate, connection) = (gate_without_time(), FairConnection::new());
        let first = enter(&gate, &connection, LARGE).await;
        let _second = enter(&gate, &connection, LARGE);
        lock(&gate.state).room = Room::new(Window::fixed(usize::MAX / 2));
        std::mem::forget(first);
        let mut third = enter(&gate, &connection, 10);
        assert!((&mut third).now_or_never().is_none());
        assert!(third.now_or_never().is_some());
    }

    #[tokio::test]
    async fn a_cancelled_request_leaves_its_room_whether_it_was_admitted_or_not() {
        let (gate, connection) = (gate_without_time(), FairConnection::new());
        let first = enter(&gate, &connection, LARGE).await;
        let [waiting, admitted, last] = [(); 3].map(|()| enter(&gate, &connection, LARGE));
        drop(waiting);
        drop(first);
        drop(admitted);
        assert!(last.now_or_never().is_some());
        assert_eq!((connection.waiting.load(Relaxed), connection.waiting_requests()), (0, 0));
    }

    /// A node without a layout has all partitions in a loop with the highest number.
    #[test]
    fn each_loop_has_one_gate_whatever_its_number() {
        let gates = LoopGates::default();
        assert!(Arc::ptr_eq(&gates.of(u32::MAX), &gates.of(u32::MAX)));
        assert!(!Arc::ptr_eq(&gates.of(0), &gates.of(1)));
    }

    #[tokio::test]
    async fn requests_that_never_end_do_not_close_the_gate() {
        let (gate, connection) = (FairGate::fixed(1), FairConnection::new());
        let _stuck = enter(&gate, &connection, LARGE).await;
        enter(&gate, &connection, LARGE).await.finish();
    }
}
