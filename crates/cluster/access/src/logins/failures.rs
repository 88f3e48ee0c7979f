//! Delays the answer to a failed login.
//!
//! The delay begins after the check, and holds no lock or place in a queue. So it never refuses or delays a right password.
//! It doubles with each new guess for a name. A client that repeats an outdated password does not raise it.

use std::hash::{BuildHasher, RandomState};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_core::{SortedMap, lock};
use quorate_duties::BoxFuture;

const DELAY_MIN: Duration = Duration::from_millis(10);
const DELAY_MAX: Duration = Duration::from_secs(1);
const FORGET_AFTER: Duration = Duration::from_secs(60);
/// Names share this many records by their hashes. That bounds the memory, and also slows down one guess for each of many names.
const RECORDS_MAX: u64 = 1024;

/// The recent failures on all ports of a node.
#[derive(Default)]
pub struct FailedLogins {
    hasher: RandomState,
    records: Mutex<SortedMap<u64, LastGuess>>,
    count: AtomicU64,
}

struct LastGuess {
    /// Too short to recover a mistyped password from.
    hash: u16,
    at: Instant,
    delay: Duration,
}

impl FailedLogins {
    /// Counts a failed login, and returns the wait before its answer.
    pub fn delay(&self, name: &[u8], secret: &[u8]) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(self.record(name, secret, Instant::now())))
    }

    /// How many logins have failed.
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    fn record(&self, name: &[u8], secret: &[u8], now: Instant) -> Duration {
        self.count.fetch_add(1, Ordering::Relaxed);
        let (place, hash) =
            (self.hasher.hash_one(name) % RECORDS_MAX, self.hasher.hash_one((name, secret)) as u16);
        let mut records = lock(&self.records);
        let delay = match records.get(&place).filter(|last| now < last.at + FORGET_AFTER) {
            Some(last) if last.hash == hash => return last.delay,
            Some(last) => DELAY_MAX.min(2 * last.delay),
            None => DELAY_MIN,
        };
        records.insert(place, LastGuess { hash, at: now, delay });
        delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_rises_with_new_guesses_up_to_a_bound_and_is_forgotten() {
        let (failures, now) = (FailedLogins::default(), Instant::now());
        assert!((0..20).all(|_| failures.record(b"ann", b"outdated", now) == DELAY_MIN));
        assert_eq!(
            (0..50).map(|guess| failures.record(b"ann", &[guess], now)).max(),
            Some(DELAY_MAX)
        );
        assert_eq!(failures.record(b"ann", b"later", now + FORGET_AFTER), DELAY_MIN);
    }
}
