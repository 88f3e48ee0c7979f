//! A cache of keys with invalidation, for both keyspaces. Its reads may be stale, never go back, and see the client's own writes.
//!
//! | rule | without it |
//! |---|---|
//! | Each key has one read in flight. | Of two reads, the one with the older value could end last, and stay. |
//! | A read is not kept if its key is invalidated meanwhile. | An invalidation could overtake the reply, and no other would follow. |
//! | The client invalidates a key when its own write ends. | The node's invalidation may come after the next read. |
//! | The cache is emptied when a connection is lost or silent. | Invalidations would be missed. |

mod entries;
mod prefix;
pub(crate) mod writes;

use std::collections::HashMap;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::lock;

use crate::error::ClientError;
pub(crate) use entries::Source;
use entries::{Entries, Keys};
pub use prefix::PrefixCache;

/// The bounds of a cache. Begin with the default, and set fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CacheOptions {
    /// The most bytes of keys and values, with 256 added for each key. The key that was used longest ago makes room.
    pub bytes_max: usize,
    /// How long a connection may be silent before the cache is emptied: between 30 ms and a day, or else the nearer of them.
    /// The client probes it three times as often.
    pub silence_max: Duration,
}

impl Default for CacheOptions {
    fn default() -> Self {
        CacheOptions { bytes_max: 64 << 20, silence_max: Duration::from_secs(3) }
    }
}

/// What a cache has done, and what it holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CacheStats {
    /// Reads that were answered from memory.
    pub hits: u64,
    /// Reads that were sent to the cluster.
    pub misses: u64,
    /// The keys that it holds, including those known to be missing.
    pub keys: usize,
    /// What they count against [`CacheOptions::bytes_max`].
    pub bytes: usize,
}

/// What the cluster has answered to a read.
pub(crate) struct Fetched<V> {
    pub(crate) value: V,
    pub(crate) bytes: usize,
    /// The connection that will tell of the next change, if there is one.
    pub(crate) source: Option<Source>,
}

/// Held while a key is read. Has the last read of the key: the number that it drew before it was sent, and its result.
type Turn<V> = tokio::sync::Mutex<Option<(u64, Result<V, ClientError>)>>;

/// For each key that is being read: how many callers want it, and their turn.
type Turns<V> = HashMap<Bytes, (usize, Arc<Turn<V>>)>;

pub(crate) struct Cache<V> {
    entries: Mutex<Entries<V>>,
    turns: Mutex<Turns<V>>,
    /// Orders the arrivals of callers and the starts of reads.
    numbers: AtomicU64,
    pub(crate) silence_max: Duration,
}

impl<V: Clone> Cache<V> {
    pub(crate) fn new(options: CacheOptions) -> Self {
        let (least, most) = (Duration::from_millis(30), Duration::from_secs(86_400));
        Cache {
            entries: Mutex::new(Entries::new(options.bytes_max)),
            turns: Mutex::default(),
            numbers: AtomicU64::new(0),
            silence_max: options.silence_max.clamp(least, most),
        }
    }

    /// The cached value, or else the result of `fetch`, which must be a linearizable read. Concurrent misses share reads.
    pub(crate) async fn get(
        &self,
        key: &[u8],
        fetch: impl Future<Output = Result<Fetched<V>, ClientError>>,
    ) -> Result<V, ClientError> {
        let hit = || lock(&self.entries).hit(key, Instant::now());
        if let Some(value) = hit() {
            return Ok(value);
        }
        let arrival = self.numbers.fetch_add(1, Ordering::SeqCst);
        let caller = Caller::join(self, key);
        let mut last = caller.turn.lock().await;
        if let Some(value) = hit() {
            return Ok(value);
        }
        // A read that began before this call may lack a write that has ended before this call.
        if let Some((began, result)) = &*last
            && *began > arrival
        {
            return result.clone();
        }
        let began = self.numbers.fetch_add(1, Ordering::SeqCst);
        lock(&self.entries).begin_read(caller.key.clone());
        let result = fetch.await.map(|Fetched { value, bytes, source }| {
            if let Some(source) = source {
                lock(&self.entries).finish_read(key, value.clone(), bytes, source);
            }
            value
        });
        *last = Some((began, result.clone()));
        result
    }

    pub(crate) fn stats(&self) -> CacheStats {
        lock(&self.entries).stats()
    }

    pub(crate) fn invalidate(&self, key: &[u8]) {
        self.invalidate_range((Bound::Included(key), Bound::Included(key)));
    }

    pub(crate) fn invalidate_all(&self) {
        self.invalidate_range((Bound::Unbounded, Bound::Unbounded));
    }

    fn invalidate_range(&self, keys: Keys<'_>) {
        lock(&self.entries).invalidate(keys);
    }

    /// Adds a connection that has just begun to send invalidations.
    pub(crate) fn add_source(&self) -> Source {
        lock(&self.entries).add_source(Instant::now() + self.silence_max)
    }

    /// Notes that a connection has answered a probe. Time counts from the request, since an answer can wait in a buffer.
    pub(crate) fn confirm(&self, source: Source, asked: Instant) {
        lock(&self.entries).confirm(source, asked + self.silence_max);
    }

    /// Notes that a connection is lost or silent.
    pub(crate) fn lose(&self, source: Source) {
        lock(&self.entries).lose(source);
    }
}

/// A caller that has missed a key. The last one to leave removes all traces of the reads.
struct Caller<'a, V: Clone> {
    cache: &'a Cache<V>,
    key: Bytes,
    turn: Arc<Turn<V>>,
}

impl<'a, V: Clone> Caller<'a, V> {
    fn join(cache: &'a Cache<V>, key: &[u8]) -> Self {
        let key = Bytes::copy_from_slice(key);
        let mut turns = lock(&cache.turns);
        let (callers, turn) = turns.entry(key.clone()).or_default();
        *callers += 1;
        Caller { cache, key, turn: turn.clone() }
    }
}

impl<V: Clone> Drop for Caller<'_, V> {
    fn drop(&mut self) {
        let mut turns = lock(&self.cache.turns);
        let Some((callers, _)) = turns.get_mut(&self.key) else { return };
        *callers -= 1;
        if *callers == 0 {
            turns.remove(&self.key);
            lock(&self.cache.entries).cancel_read(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Poll, Waker};

    use tokio::sync::oneshot;

    use super::*;

    fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    fn cache() -> (Cache<u8>, Option<Source>) {
        let cache = Cache::new(CacheOptions { silence_max: Duration::MAX, ..Default::default() });
        let source = cache.add_source();
        (cache, Some(source))
    }

    #[test]
    fn callers_share_a_read_only_if_it_began_after_them() {
        let (cache, source) = cache();
        let fetch = |reply: oneshot::Receiver<u8>| async move {
            Ok(Fetched { value: reply.await.expect("this read is not sent"), bytes: 1, source })
        };
        let ((old, first), (new, second)) = (oneshot::channel(), oneshot::channel());
        let mut first = pin!(cache.get(b"k", fetch(first)));
        assert!(poll(first.as_mut()).is_pending());
        // The client's own write ends here.
        cache.invalidate(b"k");
        let mut second = pin!(cache.get(b"k", fetch(second)));
        let mut third = pin!(cache.get(b"k", fetch(oneshot::channel().1)));
        assert!(poll(second.as_mut()).is_pending() && poll(third.as_mut()).is_pending());
        old.send(1).unwrap();
        assert_eq!(poll(first), Poll::Ready(Ok(1)));
        assert!(poll(second.as_mut()).is_pending());
        cache.invalidate(b"k");
        new.send(2).unwrap();
        assert_eq!([poll(second), poll(third)], [Poll::Ready(Ok(2)), Poll::Ready(Ok(2))]);
        assert_eq!((cache.stats().misses, cache.stats().keys), (2, 0));
    }

    #[test]
    fn a_dropped_read_leaves_nothing_behind() {
        let (cache, _) = cache();
        assert!(poll(pin!(cache.get(b"k", std::future::pending()))).is_pending());
        assert!(lock(&cache.turns).is_empty());
    }
}
