//! Repeats a request while the store is busy, or has gone away.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use quorate_archive::{StoreError, StoreFuture};
use tokio::time::{Instant, sleep};

use crate::store::Backend;

const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// How a request waits for a store that is unavailable.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// A request that has been failing for so long is not repeated.
    pub limit: Duration,
    /// Gets the failure and the remaining time before each pause.
    pub on_wait: fn(&StoreError, Duration),
}

impl Patience {
    /// Runs attempts until one gives an answer or an error that would stay. Each request of a store can be repeated.
    pub(crate) async fn repeat<'a, T>(
        self,
        backend: &dyn Backend,
        attempt: &(dyn Fn() -> StoreFuture<'a, T> + Sync),
    ) -> Result<T, StoreError> {
        let (began, mut pause) = (Instant::now(), PAUSE_MIN);
        loop {
            let error = match attempt().await {
                Err(error @ StoreError::Unavailable(_)) if backend.may_recover() => error,
                outcome => return outcome,
            };
            let left = self.limit.saturating_sub(began.elapsed());
            if left.is_zero() {
                return Err(error);
            }
            (self.on_wait)(&error, left);
            // Requests that were refused together must not come back together.
            let percent = 50 + (RandomState::new().hash_one(pause) % 51) as u32;
            sleep(left.min(pause * percent / 100)).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
    }
}
