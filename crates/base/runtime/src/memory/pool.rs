//! A share of the memory budget, from which clients reserve bytes.
//!
//! Clients that stop reading or sending must not keep the pool from the others. So a connection that holds a reservation
//! and waits for its client also awaits [`MemoryPool::evicts_stalled`], and closes when that ends.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Duration;

use thiserror::Error;
use tokio::sync::{Mutex, Notify};
use tokio::time::{sleep, timeout};

/// How long a client may make no progress while other clients need its memory.
const STALLED_AFTER: Duration = Duration::from_secs(2);

/// The bytes that all clients of a node may reserve for one purpose.
#[derive(Debug)]
pub struct MemoryPool {
    limit: MemoryRefusal,
    reserved: AtomicUsize,
    /// Counts the attempts to reserve that did not fit.
    shortages: AtomicU64,
    /// Serves waiting reservations in order. Only the holder waits for `released`.
    queue: Mutex<()>,
    released: Notify,
}

/// A reservation did not fit. The text names the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the node's {} MiB for {name} are used up (--memory {}MiB)", .pool_bytes >> 20, .budget_bytes >> 20)]
pub struct MemoryRefusal {
    name: &'static str,
    pool_bytes: usize,
    budget_bytes: usize,
}

/// Bytes of a pool. Dropping the reservation releases them.
#[derive(Debug)]
pub struct Reservation {
    pool: Arc<MemoryPool>,
    bytes: usize,
}

impl MemoryPool {
    /// A pool of `pool_bytes`. Refusals mention its `name` and the whole budget.
    pub fn new(name: &'static str, pool_bytes: usize, budget_bytes: usize) -> Arc<Self> {
        Arc::new(MemoryPool {
            limit: MemoryRefusal { name, pool_bytes, budget_bytes },
            reserved: AtomicUsize::new(0),
            shortages: AtomicU64::new(0),
            queue: Mutex::new(()),
            released: Notify::new(),
        })
    }

    /// An empty reservation.
    pub fn reservation(self: &Arc<Self>) -> Reservation {
        Reservation { pool: self.clone(), bytes: 0 }
    }

    /// The pool's size.
    pub fn bytes(&self) -> usize {
        self.limit.pool_bytes
    }

    /// The sum of all reservations.
    pub fn reserved_bytes(&self) -> usize {
        self.reserved.load(Relaxed)
    }

    /// How often a reservation did not fit.
    pub fn shortages(&self) -> u64 {
        self.shortages.load(Relaxed)
    }

    /// Ends after a period in which some reservation was refused or had to wait. Call it again after each progress of the client.
    pub async fn evicts_stalled(&self) -> MemoryRefusal {
        let before = self.shortages();
        loop {
            sleep(STALLED_AFTER).await;
            if self.shortages() != before || self.queue.try_lock().is_err() {
                return self.limit;
            }
        }
    }
}

impl Reservation {
    /// The reserved bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Reserves at least `bytes` in total.
    ///
    /// # Errors
    /// If the pool lacks the room. The reservation is then unchanged.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), MemoryRefusal> {
        let (pool, more) = (&self.pool, bytes.saturating_sub(self.bytes));
        let grown = |reserved: usize| reserved.checked_add(more).filter(|sum| *sum <= pool.bytes());
        if more > 0 && pool.reserved.fetch_update(SeqCst, SeqCst, grown).is_err() {
            pool.shortages.fetch_add(1, Relaxed);
            return Err(pool.limit);
        }
        self.bytes += more;
        Ok(())
    }

    /// As [`grow_to`](Self::grow_to), but waits for room.
    ///
    /// # Errors
    /// If there is no room within `patience`, or the whole pool is too small.
    pub async fn wait_for(
        &mut self,
        bytes: usize,
        patience: Duration,
    ) -> Result<(), MemoryRefusal> {
        if bytes > self.pool.bytes() {
            return Err(self.pool.limit);
        }
        let Err(refusal) = self.grow_to(bytes) else { return Ok(()) };
        let pool = self.pool.clone();
        let granted = async {
            let _first = pool.queue.lock().await;
            while self.grow_to(bytes).is_err() {
                pool.released.notified().await;
            }
        };
        timeout(patience, granted).await.map_err(|_| refusal)
    }

    /// Releases the bytes beyond `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        let less = self.bytes.saturating_sub(bytes);
        if less > 0 {
            self.pool.reserved.fetch_sub(less, SeqCst);
            self.bytes -= less;
            self.pool.released.notify_one();
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}
