//! Leases in the Redis keyspace: how one is kept, and locks with fencing tokens.
//!
//! A lease counts from before the request that has granted or extended it. The cluster began to count later, so the holder stops
//! before another one can begin. One case remains: the holder's process may be paused. The token is for that.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::time::{sleep, sleep_until, timeout_at};

use super::command::Cmd;
use super::replies::{number, optional};
use super::request::Request;
use super::tasks::millis;
use super::{RedisClient, ServiceError, invalid};
use crate::client::{BoxFuture, Repeat};

/// The pause after a request has failed.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The pause before a lock is asked for again.
const LOCK_PAUSE: Duration = Duration::from_millis(50);

/// Extends a lease once.
pub(super) type Extend<'a> = &'a (dyn Fn() -> BoxFuture<'a, Result<(), ServiceError>> + Sync);

/// Extends a lease after each third of its time. Returns the cause once it is lost, or only `margin` is left of it.
pub(super) async fn keep(
    extend: Extend<'_>,
    since: &mut Instant,
    lease: Duration,
    margin: Duration,
) -> String {
    let mut next = *since + lease / 3;
    loop {
        let last_moment = *since + lease.saturating_sub(margin);
        sleep_until(next.min(last_moment).into()).await;
        let asked_at = Instant::now();
        match timeout_at(last_moment.into(), extend()).await {
            Ok(Ok(())) => (*since, next) = (asked_at, asked_at + lease / 3),
            Ok(Err(ServiceError::StaleToken(why))) => return format!("its lease is lost: {why}"),
            Ok(Err(_)) if Instant::now() < last_moment => next = Instant::now() + RETRY_PAUSE,
            _ => return "its lease could not be extended in time".into(),
        }
    }
}

struct HeldLock {
    client: RedisClient,
    key: Bytes,
    token: u64,
    lease: Duration,
}

impl RedisClient {
    /// Waits for a lock, and holds it while `work` runs. Give the fencing token to the resource that the lock protects.
    /// Waiters get the lock in no order. If this future is dropped, the lock ends with its lease.
    ///
    /// # Errors
    /// [`ServiceError::StaleToken`] if the lock could not be renewed in time. The future of `work` is dropped then.
    pub async fn lock<T>(
        &self,
        key: &[u8],
        lease: Duration,
        work: impl AsyncFnOnce(u64) -> T,
    ) -> Result<T, ServiceError> {
        let (held, since) = self.acquire(key, lease).await?;
        let outcome = tokio::select! {
            biased;
            why = held.keep(since) => Err(ServiceError::StaleToken(why)),
            outcome = work(held.token) => Ok(outcome),
        };
        // A lock that cannot be released ends with its lease.
        let _ = held.ask("LOCK.RELEASE", None).await;
        outcome
    }

    /// Returns the lock, and the time from which its lease counts.
    async fn acquire(
        &self,
        key: &[u8],
        lease: Duration,
    ) -> Result<(HeldLock, Instant), ServiceError> {
        let mut owner = [0; 16];
        getrandom::fill(&mut owner)
            .map_err(|error| invalid(format!("no random name for the lock's owner: {error}")))?;
        loop {
            let mut command = Cmd::new("LOCK.ACQUIRE");
            command.arg(key).arg(format!("{:032x}", u128::from_be_bytes(owner))).arg(millis(lease));
            let read = |reply| optional(reply, number);
            if let Some(token) =
                self.ask(key, Request::Shared(command), Repeat::Idempotent, read).await?
            {
                let held = HeldLock {
                    client: self.clone(),
                    key: Bytes::copy_from_slice(key),
                    token,
                    lease,
                };
                // The reply may have taken any time.
                let since = Instant::now();
                if held.ask("LOCK.EXTEND", Some(lease)).await? && since.elapsed() < lease {
                    return Ok((held, since));
                }
            }
            sleep(LOCK_PAUSE).await;
        }
    }
}

impl HeldLock {
    async fn keep(&self, mut since: Instant) -> String {
        let extend = async || match self.ask("LOCK.EXTEND", Some(self.lease)).await? {
            true => Ok(()),
            false => Err(ServiceError::StaleToken("the token no longer holds the lock".into())),
        };
        keep(&|| Box::pin(extend()), &mut since, self.lease, Duration::ZERO).await
    }

    /// Returns whether the token has held the lock.
    async fn ask(&self, name: &str, lease: Option<Duration>) -> Result<bool, ServiceError> {
        let mut command = Cmd::new(name);
        command.arg(&self.key[..]).arg(self.token).arg(lease.map(millis));
        Ok(self.client.ask(&self.key, Request::Shared(command), Repeat::Idempotent, number).await?
            > 0)
    }
}
