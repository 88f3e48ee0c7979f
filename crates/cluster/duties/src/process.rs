//! All that a duty needs from the world.

use std::fmt::Debug;
use std::pin::{Pin, pin};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, Either, select};
use quorate_core::{Mutants, NodeId, UnixMillis};
use quorate_kv::auth::Principal;
use quorate_multiraft::EventLoop;
use quorate_root::error::Error;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::peers::PeerError;
use crate::service::{Member, NodeResponse, RequestBody};

/// One run of a node's process, real or simulated. Duties use it through a [`LocalNode`](crate::LocalNode).
pub trait Process: Debug + Send + Sync {
    /// This node's id.
    fn me(&self) -> NodeId;

    /// The id of the node's cluster.
    fn cluster_id(&self) -> u64;

    /// The deliberate bugs that are switched on.
    fn mutants(&self) -> Mutants;

    /// Sends a request to an event loop now. Returns none if that loop does not run yet.
    fn post_to(
        &self,
        event_loop: EventLoop,
        user: Option<Principal>,
        body: RequestBody,
    ) -> Option<oneshot::Receiver<NodeResponse>>;

    /// Asks the first loop from work of [`Process::spawn_blocking`], and blocks that thread. Returns none if the node stops.
    fn ask_blocking(&self, body: RequestBody) -> Option<NodeResponse>;

    /// How many event loops run, the first included.
    fn loop_count(&self) -> u32;

    /// Waits until the number of event loops is fixed, and all of them run.
    fn loops_started(&self) -> BoxFuture<'_, ()>;

    /// The addresses at which a member's peer port is dialled.
    fn peer_addresses(&self, member: &Member) -> Vec<String>;

    /// Sends a question to a member on a connection that exists. Returns none, and sends nothing, if there is no such connection.
    fn ask_connected<'a>(
        &'a self,
        _member: &'a Member,
        _question: &'a [u8],
    ) -> BoxFuture<'a, Option<Result<Bytes, PeerError>>> {
        Box::pin(std::future::ready(None))
    }

    /// Sends a question to a peer port, on a connection of its own. Returns the answer with the time of the round trip.
    fn ask_peer<'a>(
        &'a self,
        address: &'a str,
        question: Vec<u8>,
    ) -> BoxFuture<'a, Result<(Bytes, Duration), PeerError>>;

    /// As [`Process::ask_peer`], for a question that measures a link and may be asked twice. The lane is an address, and whether
    /// the question is large. Returns none if the peer takes longer than `within`; the time to find it does not count.
    fn probe_peer<'a>(
        &'a self,
        (address, _is_large): (&'a str, bool),
        question: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Option<(Bytes, Duration)>, PeerError>> {
        Box::pin(async move {
            until(self.sleep(within), self.ask_peer(address, question)).await.transpose()
        })
    }

    /// The monotonic time since some moment in this run.
    fn uptime(&self) -> Duration;

    /// The node's [steady time](quorate_multiraft::clock).
    fn steady_time(&self) -> UnixMillis;

    /// Cluster time, as this node knows it.
    fn cluster_time(&self) -> UnixMillis;

    /// The [held time](quorate_multiraft::Host::held_time), as of the last reading of the clocks.
    fn held_time(&self) -> Option<UnixMillis> {
        None
    }

    /// Waits for at least `duration`.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;

    /// Waits between two rounds of a duty. The wait may be up to a quarter shorter than `period`, so that duties wake together.
    fn next_round(&self, period: Duration) -> BoxFuture<'static, ()> {
        self.sleep(period)
    }

    /// A number that other processes cannot guess.
    fn random(&self) -> u64;

    /// Runs a task on the thread of an event loop. A panic in the task ends the process.
    fn spawn_on(&self, event_loop: EventLoop, name: &'static str, task: BoxFuture<'static, ()>);

    /// Runs work on a thread that may block.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>);

    /// Waits until one more thread may read an answer from the store. Returns none if their number is not limited.
    fn await_reader(&self) -> BoxFuture<'_, Option<OwnedSemaphorePermit>>;

    /// Waits until there is memory to build one more long answer whole. Returns none if memory is not limited.
    fn await_answer_room(&self) -> BoxFuture<'_, Option<OwnedSemaphorePermit>> {
        Box::pin(std::future::ready(None))
    }

    /// Whether this node's own disk is full.
    fn is_disk_full(&self) -> bool;

    /// Counts a linearizable read that has failed, for the metrics.
    fn count_failed_read(&self, error: &Error);
}

/// The result of some work, unless `end` comes first. Unlike tokio's `select!`, this draws no random number.
pub async fn until<T>(end: impl Future, work: impl Future<Output = T>) -> Option<T> {
    match select(pin!(work), pin!(end)).await {
        Either::Left((result, _)) => Some(result),
        Either::Right(_) => None,
    }
}

/// Makes a future in a box, for a rare branch of a frequent one. Neither the size of the caller's future nor that of its stack
/// frame then depends on it.
#[inline(never)]
pub fn boxed<F: Future>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::pin(make())
}
