//! Reads answers from the store on threads for blocking work, a limited number at one time.
//!
//! A *permit to read* is held for as long as a piece of an answer is read. A *long answer* is under way from its first piece
//! until its client has the last. A client that does not read its answer holds no thread, so the answers of others go on.

use std::sync::Arc;
use std::time::Duration;

use quorate_root::error::Error;
use quorate_runtime::memory::MemoryPool;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How many answers are read at one time, unless the node is told otherwise.
pub const READERS_MAX: usize = 128;
/// How many long answers may be under way, unless the node is told otherwise.
pub const LONG_ANSWERS_MAX: usize = 1024;

/// How long a new request waits for a permit to read.
const PERMIT_WITHIN: Duration = Duration::from_secs(2);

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
