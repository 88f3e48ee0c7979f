//! A share of the memory budget, from which clients reserve bytes.
//!
//! | the bytes | call |
//! |---|---|
//! | are yet to be allocated, and the client can wait | [`Reservation::wait_for`] |
//! | are yet to be allocated, and a wait would take memory too | [`Reservation::grow_to`] |
//! | exist already, such as the reply to a write | [`Reservation::force`], which may overdraw the pool |
//!
//! Clients that stop reading or sending must not keep the pool from the others. So a connection that holds a reservation
//! and waits for its client also awaits [`MemoryPool::evicts_stalled`], and closes when that ends.

mod accounts;
#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::lock;
use quorate_tls::LogThrottle;
use thiserror::Error;
use tokio::time::{sleep, timeout};

use accounts::{ByteClaim, PoolAccounts};

/// A request or reply of up to this size never waits for a pool.
pub const SMALL_BYTES: usize = 64 << 10;
/// How long a large request or reply usually waits for memory.
pub const MEMORY_WITHIN: Duration = Duration::from_secs(60);
/// How long a client may make no progress while other clients need its memory.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// How often a waiting reservation checks the rules that depend on time.
const REVIEW_EVERY: Duration = Duration::from_secs(1);

/// The bytes that all clients of a node may reserve for one purpose, or [one API's access](MemoryPool::for_api) to them.
#[derive(Debug)]
pub struct MemoryPool {
    limit: MemoryRefusal,
    accounts: Arc<Mutex<PoolAccounts>>,
    account: usize,
    log_throttle: Arc<LogThrottle>,
    stalled_after: Duration,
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

/// [`MemoryPool::evicts_stalled`] for code that polls. It allocates nothing before its first poll.
#[derive(Default)]
pub struct StallTimer(Option<Pin<Box<dyn Future<Output = MemoryRefusal> + Send + Sync>>>);

/// A reservation's place in the queue. Dropping it leaves the queue, or takes the bytes that were granted meanwhile.
struct QueuePlace<'a> {
    reservation: &'a mut Reservation,
    ticket: u64,
    more: usize,
}

struct GuardedBytes {
    bytes: Bytes,
    _guard: Box<dyn Send>,
}

impl MemoryPool {
    /// A pool of `pool_bytes`. Refusals mention its `name` and the whole budget.
    pub fn new(name: &'static str, pool_bytes: usize, budget_bytes: usize) -> Arc<Self> {
        MemoryPool::evicting_after(STALLED_AFTER, name, pool_bytes, budget_bytes)
    }

    /// As [`new`](Self::new), with another time for which a client may [stall](Self::evicts_stalled).
    pub fn evicting_after(
        stalled_after: Duration,
        name: &'static str,
        pool_bytes: usize,
        budget_bytes: usize,
    ) -> Arc<Self> {
        let mut accounts = PoolAccounts::new(pool_bytes);
        Arc::new(MemoryPool {
            limit: MemoryRefusal { name, pool_bytes, budget_bytes },
            account: accounts.open(pool_bytes),
            accounts: Arc::new(Mutex::new(accounts)),
            log_throttle: Arc::default(),
            stalled_after,
        })
    }

    /// The same pool for one API. Its clients get at most three quarters, so that they leave room for the other APIs.
    pub fn for_api(&self) -> Arc<Self> {
        Arc::new(MemoryPool {
            limit: self.limit,
            account: lock(&self.accounts).open(self.bytes() / 4 * 3),
            accounts: self.accounts.clone(),
            log_throttle: self.log_throttle.clone(),
            stalled_after: self.stalled_after,
        })
    }

    /// An empty reservation.
    pub fn reservation(self: &Arc<Self>) -> Reservation {
        Reservation { pool: self.clone(), bytes: 0 }
    }

    /// Counts a large reply that is already built, until its last clone is dropped.
    pub fn count(self: &Arc<Self>, reply: Bytes) -> Bytes {
        if reply.len() <= SMALL_BYTES {
            return reply;
        }
        let mut reservation = self.reservation();
        reservation.force(reply.len());
        guarded(reply, Box::new(reservation))
    }

    /// Sets whether [`Reservation::wait_for`] fills only half of the pool. A larger reservation then waits until it is alone.
    pub fn set_halved(&self, is_halved: bool) {
        let mut accounts = lock(&self.accounts);
        if std::mem::replace(&mut accounts.is_halved, is_halved) && !is_halved {
            accounts.grant(Instant::now());
        }
    }

    /// Sets whether [`Reservation::wait_for`] delays claims of more than a quarter of the pool, even if they fit.
    pub fn pause_largest(&self, is_paused: bool) {
        let mut accounts = lock(&self.accounts);
        accounts.pauses_largest = is_paused;
        accounts.grant(Instant::now());
    }

    /// The pool's size.
    pub fn bytes(&self) -> usize {
        self.limit.pool_bytes
    }

    /// The sum of the reservations of all APIs.
    pub fn reserved_bytes(&self) -> usize {
        lock(&self.accounts).reserved
    }

    /// How often a reservation did not fit.
    pub fn shortages(&self) -> u64 {
        lock(&self.accounts).shortages
    }

    /// Whether a reservation waits, or this API has passed its limit.
    pub fn is_short(&self) -> bool {
        lock(&self.accounts).is_short(self.account)
    }

    /// Whether forced reservations have passed the pool's size by more than a quarter.
    pub fn is_overdrawn(&self) -> bool {
        lock(&self.accounts).would_overdraw(0)
    }

    /// Counts and logs a shortage, which evicts the stalled clients.
    pub fn refuse(&self) -> MemoryRefusal {
        lock(&self.accounts).shortages += 1;
        self.log("further large ones wait, or are refused")
    }

    /// Ends after a period with a shortage. Call it again after each progress of the client.
    pub async fn evicts_stalled(&self) -> MemoryRefusal {
        let before = self.shortages();
        loop {
            sleep(self.stalled_after).await;
            if self.shortages() != before || self.is_short() {
                return self.log("clients that have stopped reading or sending are cut off");
            }
        }
    }

    fn log(&self, effect: &str) -> MemoryRefusal {
        if self.log_throttle.is_news(effect) {
            tracing::warn!("{}: {effect}", self.limit);
        }
        self.limit
    }
}

impl Reservation {
    /// The reserved bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The pool that the bytes come from.
    pub fn pool(&self) -> &Arc<MemoryPool> {
        &self.pool
    }

    /// Reserves at least `bytes` in total. Up to [`SMALL_BYTES`] fit even into a pool that large reservations have filled.
    ///
    /// # Errors
    /// If the pool lacks the room. The reservation is then unchanged.
    pub fn grow_to(&mut self, bytes: usize) -> Result<(), MemoryRefusal> {
        if self.grow_if(bytes, PoolAccounts::fits) { Ok(()) } else { Err(self.pool.refuse()) }
    }

    /// Reserves for the worst case, but only while half of the pool stays free. A failure is no shortage.
    pub fn grow_if_ample(&mut self, bytes: usize) -> bool {
        self.grow_if(bytes, PoolAccounts::is_ample)
    }

    /// Sets the reserved bytes, whether the pool has room or not. One reservation counts as the whole pool at most.
    pub fn force(&mut self, bytes: usize) {
        self.grow_if(bytes.min(self.pool.bytes()), |_, _| true);
        self.shrink_to(bytes);
    }

    /// As [`grow_to`](Self::grow_to), but waits for room. More than the pool has is granted when the pool is almost idle, and
    /// counts as the whole pool. The caller's other reservations must be able to end meanwhile.
    ///
    /// # Errors
    /// If there is no room within `patience`, or `bytes` is more than twice the pool.
    pub fn wait_for(
        &mut self,
        bytes: usize,
        patience: Duration,
    ) -> Pin<Box<dyn Future<Output = Result<(), MemoryRefusal>> + Send + '_>> {
        Box::pin(async move {
            if bytes <= SMALL_BYTES || bytes / 2 > self.pool.bytes() {
                return self.grow_to(bytes);
            }
            let bytes = bytes.min(self.pool.bytes());
            if self.grow_if(bytes, |accounts, claim| accounts.admits(claim, Instant::now())) {
                return Ok(());
            }
            let (pool, claim) = (self.pool.clone(), self.claim(bytes));
            let refusal = pool.refuse();
            let (ticket, mut granted) = lock(&pool.accounts).enqueue(claim, Instant::now());
            let _place = QueuePlace { reservation: self, ticket, more: claim.more };
            let waiting = async {
                while timeout(REVIEW_EVERY, &mut granted).await.is_err() {
                    lock(&pool.accounts).review(ticket, Instant::now());
                }
            };
            timeout(patience, waiting).await.map_err(|_| refusal)
        })
    }

    /// Awaits the client's next progress.
    ///
    /// # Errors
    /// If the reservation is large, and the pool [evicts](MemoryPool::evicts_stalled) the client first.
    pub async fn unless_stalled<T>(
        &self,
        progress: impl Future<Output = T>,
    ) -> Result<T, MemoryRefusal> {
        let (mut progress, mut timer) = (pin!(progress), StallTimer::default());
        poll_fn(|context| match progress.as_mut().poll(context) {
            Poll::Pending if self.bytes > SMALL_BYTES => timer.poll(&self.pool, context).map(Err),
            polled => polled.map(Ok),
        })
        .await
    }

    /// Releases the bytes beyond `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        if bytes < self.bytes {
            let mut accounts = lock(&self.pool.accounts);
            accounts.release(self.pool.account, self.bytes - bytes);
            self.bytes = bytes;
            if accounts.has_waiters() {
                accounts.grant(Instant::now());
            }
        }
    }

    fn claim(&self, bytes: usize) -> ByteClaim {
        ByteClaim { account: self.pool.account, held: self.bytes, more: bytes - self.bytes }
    }

    fn grow_if(&mut self, bytes: usize, allows: fn(&PoolAccounts, ByteClaim) -> bool) -> bool {
        if bytes > self.bytes {
            let (claim, mut accounts) = (self.claim(bytes), lock(&self.pool.accounts));
            if !allows(&accounts, claim) {
                return false;
            }
            accounts.charge(claim);
            self.bytes = bytes;
        }
        true
    }
}

impl StallTimer {
    /// Starts the timer unless it runs. It is ready, and stops, when the client is to be evicted.
    pub fn poll(
        &mut self,
        pool: &Arc<MemoryPool>,
        context: &mut Context<'_>,
    ) -> Poll<MemoryRefusal> {
        let eviction = self.0.get_or_insert_with(|| {
            let pool = pool.clone();
            Box::pin(async move { pool.evicts_stalled().await })
        });
        let refusal = ready!(eviction.as_mut().poll(context));
        self.stop();
        Poll::Ready(refusal)
    }

    /// Whether the timer was started, and has not stopped.
    pub fn is_running(&self) -> bool {
        self.0.is_some()
    }

    /// Call this when the client has made progress.
    pub fn stop(&mut self) {
        self.0 = None;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

impl Drop for QueuePlace<'_> {
    fn drop(&mut self) {
        if !lock(&self.reservation.pool.accounts).dequeue(self.ticket, Instant::now()) {
            self.reservation.bytes += self.more;
        }
    }
}

impl AsRef<[u8]> for GuardedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The same bytes, which keep a guard such as their reservation until their last clone is dropped.
pub fn guarded(bytes: Bytes, guard: Box<dyn Send>) -> Bytes {
    Bytes::from_owner(GuardedBytes { bytes, _guard: guard })
}
