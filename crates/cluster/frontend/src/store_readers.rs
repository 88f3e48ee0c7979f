//! Reads answers from the store on threads for blocking work, a limited number at one time.
//!
//! A *permit to read* is held for as long as a piece of an answer is read. A *long answer* is under way from its first piece
//! until its client has the last. A client that does not read its answer holds no thread, so the answers of others go on.
//!
//! The system shares the cores equally among threads. So with a thread for each of many long answers, an event loop would get
//! as little time as one of them. Long answers therefore [take turns](ReaderTurns), and only a few threads work at a time.

use std::sync::Arc;
use std::time::Duration;

use quorate_duties::LocalNode;
use quorate_root::error::Error;
use quorate_runtime::fair::{FairClient, FairConnection, FairGate, FairPermit};
use quorate_runtime::memory::MemoryPool;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How many answers are read at one time, unless the node is told otherwise.
pub const READERS_MAX: usize = 128;
/// How many long answers may be under way, unless the node is told otherwise.
pub const LONG_ANSWERS_MAX: usize = 1024;

/// How long a new request waits for a permit to read.
const PERMIT_WITHIN: Duration = Duration::from_secs(2);

/// So many turns run for each core. More than one, because a thread may wait for the disk, or for its next turn.
const TURNS_PER_CORE: usize = 2;
/// The cost of a turn at the gate. No turn is light enough to pass without waiting.
const TURN_BYTES: usize = 64 << 10;

/// One whole answer is built at a time for so many bytes of the pool for replies.
const POOL_BYTES_PER_WHOLE_ANSWER: usize = 24 << 20;
/// How long a whole answer waits for a shortage to end. Then it is built anyway, because its command may have taken effect.
const ROOM_WITHIN: Duration = Duration::from_secs(10);

/// Limits the answers that are built whole and whose size is unknown until then, such as those of transactions.
#[derive(Clone, Debug)]
pub(crate) struct WholeAnswers {
    permits: Arc<Semaphore>,
    replies: Arc<MemoryPool>,
}

/// The limits of one node. Clones share them.
#[derive(Clone, Debug)]
pub struct StoreReaders {
    readers: Arc<Semaphore>,
    long_answers: Arc<Semaphore>,
}

/// Lets one client's long answers take turns with those of the others, among APIs, then users, then connections.
#[derive(Debug)]
pub struct ReaderTurns {
    gate: Arc<FairGate>,
    api: &'static str,
    user: String,
    connection: Arc<FairConnection>,
}

/// The gate that all APIs of a node share.
struct ReaderGate(Arc<FairGate>);

/// A turn of a long answer. It ends when it is dropped.
#[derive(Debug)]
pub struct ReaderTurn(Option<FairPermit>);

impl ReaderTurns {
    /// The turns of a user's connection to an API.
    pub fn new(
        node: &LocalNode,
        api: &'static str,
        user: &str,
        connection: Arc<FairConnection>,
    ) -> Self {
        ReaderTurns {
            gate: node.state::<ReaderGate>().0.clone(),
            api,
            user: user.into(),
            connection,
        }
    }

    /// Waits for the next turn. A turn must not wait for its client.
    pub async fn next(&self) -> ReaderTurn {
        let client = FairClient { api: self.api, user: &self.user, connection: &self.connection };
        ReaderTurn(Some(self.gate.enter(client, TURN_BYTES).await))
    }
}

impl Default for ReaderGate {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        ReaderGate(FairGate::fixed(TURNS_PER_CORE * cores * TURN_BYTES))
    }
}

impl Drop for ReaderTurn {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(FairPermit::finish);
    }
}

impl Default for StoreReaders {
    fn default() -> Self {
        StoreReaders::new(READERS_MAX, LONG_ANSWERS_MAX)
    }
}

impl StoreReaders {
    /// At most `readers_max` answers are read at one time, and `long_answers_max` long ones are under way.
    pub fn new(readers_max: usize, long_answers_max: usize) -> Self {
        StoreReaders {
            readers: Arc::new(Semaphore::new(readers_max)),
            long_answers: Arc::new(Semaphore::new(long_answers_max)),
        }
    }

    /// Counts a long answer for as long as the permit is held.
    ///
    /// # Errors
    /// [`Error::TooManyRequests`] if there are too many.
    pub fn begin_long_answer(&self) -> Result<OwnedSemaphorePermit, Error> {
        self.long_answers.clone().try_acquire_owned().map_err(|_| Error::TooManyRequests)
    }

    /// A permit to read a piece of an answer. Each is held for a short time.
    ///
    /// # Errors
    /// [`Error::TooManyRequests`] if none is free for a while.
    pub async fn begin_to_read(&self) -> Result<OwnedSemaphorePermit, Error> {
        let permit = self.readers.clone().acquire_owned();
        let permit = tokio::time::timeout(PERMIT_WITHIN, permit).await;
        permit.ok().and_then(Result::ok).ok_or(Error::TooManyRequests)
    }

    /// The same, however long that takes: for an answer that has begun, or to a command that has taken effect.
    pub async fn await_permit(&self) -> Option<OwnedSemaphorePermit> {
        // The semaphore is never closed.
        self.readers.clone().acquire_owned().await.ok()
    }

    /// Does work that reads from the store, on a thread for blocking work, and then gives the permit back.
    ///
    /// # Errors
    /// [`Error::Stopped`] if the process is ending.
    pub async fn run<T: Send + 'static>(
        &self,
        permit: impl Send + 'static,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let working = tokio::task::spawn_blocking(move || {
            let done = work();
            drop(permit);
            done
        });
        working.await.map_err(|_| Error::Stopped)
    }
}

impl WholeAnswers {
    pub(crate) fn new(replies: Arc<MemoryPool>) -> Self {
        let permits = Semaphore::new(replies.bytes().div_ceil(POOL_BYTES_PER_WHOLE_ANSWER).max(1));
        WholeAnswers { permits: Arc::new(permits), replies }
    }

    /// A permit to build an answer, once the pool has some room.
    pub(crate) async fn await_permit(&self) -> Option<OwnedSemaphorePermit> {
        let permit = self.permits.clone().acquire_owned().await.ok();
        let _ = self.replies.reservation().wait_for(self.replies.bytes() / 8, ROOM_WITHIN).await;
        permit
    }
}
