//! Work that runs off the event loop, on a bounded number of threads however many partitions there are.

#![expect(
    clippy::disallowed_types,
    reason = "the queue is shared with the threads that work it off"
)]

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::sync::{Arc, Mutex, RwLock};
use std::task::Poll;

use quorate_core::{ignore_poison, lock};
use quorate_engine::EngineError;

/// Runs a function on another thread.
pub type Spawn = fn(Box<dyn FnOnce() + Send>);

pub(crate) type Work = Box<dyn FnOnce() + Send>;

/// A queue of work. A clone is a handle on the same.
#[derive(Clone)]
pub(crate) struct Pool(Arc<Shared>);

struct Shared {
    spawn: Spawn,
    workers_max: usize,
    queue: Mutex<Queue>,
    /// Work runs under the read lock.
    is_stopped: RwLock<bool>,
    queued_bytes: AtomicUsize,
}

/// Bytes that wait to be written. They [count](Pool::queued_bytes) until they are dropped.
pub(crate) struct Queued {
    pub(crate) bytes: Vec<u8>,
    pool: Pool,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Work>,
    workers: usize,
}

/// Work whose result is awaited.
pub(crate) struct Job<T>(Receiver<Result<T, EngineError>>);

impl Pool {
    pub(crate) fn new(spawn: Spawn, workers_max: usize) -> Self {
        let (queue, is_stopped, queued_bytes) = Default::default();
        Pool(Arc::new(Shared { spawn, workers_max, queue, is_stopped, queued_bytes }))
    }

    pub(crate) fn queue(&self, bytes: &[u8]) -> Queued {
        self.0.queued_bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        Queued { bytes: bytes.to_vec(), pool: self.clone() }
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        self.0.queued_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn submit(&self, work: impl FnOnce() + Send + 'static) {
        let mut queue = lock(&self.0.queue);
        queue.waiting.push_back(Box::new(work));
        if queue.workers < self.0.workers_max {
            queue.workers += 1;
            drop(queue);
            let shared = self.0.clone();
            (self.0.spawn)(Box::new(move || shared.work()));
        }
    }

    pub(crate) fn start<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, EngineError> + Send + 'static,
    ) -> Job<T> {
        let (job, work) = Job::of(work);
        self.submit(work);
        job
    }

    /// Waits for the work that is running. All other work is dropped.
    pub(crate) fn stop(&self) {
        *ignore_poison(self.0.is_stopped.write()) = true;
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        self.pool.0.queued_bytes.fetch_sub(self.bytes.len(), Ordering::Relaxed);
    }
}

impl Shared {
    fn work(&self) {
        while let Some(work) = self.next() {
            let is_stopped = ignore_poison(self.is_stopped.read());
            if !*is_stopped {
                work();
            }
        }
    }

    fn next(&self) -> Option<Work> {
        let mut queue = lock(&self.queue);
        let work = queue.waiting.pop_front();
        queue.workers -= usize::from(work.is_none());
        work
    }
}

impl<T> Job<T> {
    /// A job, and the work that is yet to be submitted for it.
    pub(crate) fn of(work: impl FnOnce() -> Result<T, EngineError> + Send + 'static) -> (Self, Work)
    where
        T: Send + 'static,
    {
        let (sender, receiver) = mpsc::sync_channel(1);
        (Job(receiver), Box::new(move || drop(sender.send(work()))))
    }

    pub(crate) fn poll(&self) -> Poll<Result<T, EngineError>> {
        match self.0.try_recv() {
            Ok(result) => Poll::Ready(result),
            Err(TryRecvError::Empty) => Poll::Pending,
            Err(TryRecvError::Disconnected) => {
                let (what, why) = ("a partition".into(), "its thread has ended".into());
                Poll::Ready(Err(EngineError::Io { action: "write", what, why }))
            }
        }
    }
}
