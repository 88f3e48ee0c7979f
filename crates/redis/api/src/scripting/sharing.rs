//! Puts the scripts of `EVAL` into the registry, so that `EVALSHA` finds them at every node.
//!
//! The call itself does not need the registry, so it never fails for it. The first call of a text waits briefly until the
//! registry has the text. Later calls check in the background that it still does.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::lock;
use quorate_redis::script::Script;
use quorate_redis::{Reply, Slot};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::source;
use crate::keyspace::Keyspace;

/// How often the registry is asked about one text. Another node may have flushed it.
const CHECK_EVERY: Duration = Duration::from_secs(1);
const TEXTS_MAX: usize = 4096;
const IN_FLIGHT_MAX: u32 = 32;
/// How long all calls together wait in one period. This bounds the cost of generated scripts, and of a registry that is down.
const WAIT_MAX: Duration = Duration::from_secs(2);
const PERIOD: Duration = Duration::from_secs(30);

pub(crate) struct Sharing {
    keyspace: Arc<dyn Keyspace>,
    in_flight: Arc<Semaphore>,
    hasher: foldhash::quality::RandomState,
    history: Mutex<History>,
}

struct History {
    /// When each text was last checked, by its hash.
    checked: HashMap<u64, Instant>,
    period_began: Instant,
    waited: Duration,
}

impl Sharing {
    pub(super) fn new(keyspace: Arc<dyn Keyspace>) -> Self {
        let history = History {
            checked: HashMap::new(),
            period_began: Instant::now(),
            waited: Duration::ZERO,
        };
        Sharing {
            keyspace,
            in_flight: Arc::new(Semaphore::new(IN_FLIGHT_MAX as usize)),
            hasher: Default::default(),
            history: Mutex::new(history),
        }
    }

    /// Shares the text of an `EVAL`, unless that was done lately.
    pub(crate) async fn share(&self, text: &[u8]) {
        let Ok(permit) = self.in_flight.clone().try_acquire_owned() else { return };
        let (hash, began) = (self.hasher.hash_one(text), Instant::now());
        let Some(patience) = lock(&self.history).begin_check(hash, began) else { return };
        // A copy, so that the buffer of the request is not kept.
        let (keyspace, source) = (self.keyspace.clone(), Bytes::copy_from_slice(text));
        let task = tokio::spawn(async move {
            let (_permit, digest) = (permit, source::sha1_hex(&source));
            let fetch = Script::Fetch { digest: digest.clone() };
            if let Ok(Reply::Missing) = keyspace.ask(Slot::FIRST, fetch.into()).await {
                keyspace.ask(Slot::FIRST, Script::Remember { digest, source }.into()).await.ok();
            }
        });
        if !patience.is_zero() {
            timeout(patience, task).await.ok();
            lock(&self.history).waited += began.elapsed();
        }
    }

    /// Forgets all texts, and shares none until the result is dropped. So no earlier call undoes a `SCRIPT FLUSH`.
    pub(super) async fn pause(&self) -> Option<SemaphorePermit<'_>> {
        let all = self.in_flight.acquire_many(IN_FLIGHT_MAX).await.ok();
        lock(&self.history).checked.clear();
        all
    }
}

impl History {
    /// How long a call waits for the check of its text. None if no check is due.
    fn begin_check(&mut self, hash: u64, now: Instant) -> Option<Duration> {
        if self.checked.get(&hash).is_some_and(|last| now < *last + CHECK_EVERY) {
            return None;
        }
        if self.checked.len() >= TEXTS_MAX {
            self.checked.clear();
        }
        if now > self.period_began + PERIOD {
            (self.period_began, self.waited) = (now, Duration::ZERO);
        }
        let is_new = self.checked.insert(hash, now).is_none();
        Some(if is_new { WAIT_MAX.saturating_sub(self.waited) } else { Duration::ZERO })
    }
}
