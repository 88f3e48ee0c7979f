//! Token buckets, and the rule that says which bucket counts a client.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{SortedMap, lock};
use quorate_kv::auth::quota::{QuotaKey, QuotaKind, QuotaRates};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::QuotaClient;

/// A full bucket holds the tokens of this time.
const BURST: Duration = Duration::from_secs(1);
/// The most debt of a bucket.
const DEBT_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// The same for a quota of time, with the burst. It delays a request by a second at most: a pause of the process
/// counts as work, and must not lock a client out.
const TIME_DEBT_MAX: Duration = Duration::from_secs(2);
/// With so many buckets, the further clients of a default quota share one bucket.
pub(super) const BUCKETS_MAX: usize = 16_384;
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// The most bytes of requests in the queue of one bucket.
pub(super) const QUEUED_BYTES_MAX: usize = 8 << 20;

/// A token bucket. It stores the time at which it is full again, so no timer has to refill it.
#[derive(Debug)]
pub(super) struct QuotaBucket {
    pub(super) per_second: u64,
    debt_max: Duration,
    full_at: Mutex<Instant>,
    /// Admits waiting requests in the order of their arrival.
    pub(super) queue: tokio::sync::Mutex<()>,
    pub(super) queue_bytes: Semaphore,
}

/// The quotas, and the buckets of the clients that were active lately.
#[derive(Debug, Default)]
pub(super) struct QuotaBuckets {
    pub(super) rates: Arc<QuotaRates>,
    /// The key is a hash, because a client may choose a long id.
    pub(super) by_hash: SortedMap<u64, Arc<QuotaBucket>>,
    swept_at: Option<Instant>,
}

impl QuotaBucket {
    fn full(kind: QuotaKind, per_second: u64, now: Instant) -> Arc<Self> {
        let queue_bytes = Semaphore::new(QUEUED_BYTES_MAX);
        Arc::new(QuotaBucket {
            per_second,
            debt_max: if kind == QuotaKind::RequestMicros { TIME_DEBT_MAX } else { DEBT_MAX },
            full_at: Mutex::new(now),
            queue: Default::default(),
            queue_bytes,
        })
    }

    /// The time until the bucket is out of debt.
    pub(super) fn debt(&self, now: Instant) -> Duration {
        lock(&self.full_at).saturating_duration_since(now + BURST)
    }

    /// Takes tokens, whether or not the bucket has them.
    pub(super) fn take(&self, tokens: usize, now: Instant) {
        let nanos = (tokens as u64).saturating_mul(1_000_000_000) / self.per_second.max(1);
        let mut full_at = lock(&self.full_at);
        *full_at = (now.max(*full_at) + Duration::from_nanos(nanos)).min(now + self.debt_max);
    }
}

impl QuotaBuckets {
    /// The bucket that counts a client; none if the client has no quota of this kind.
    pub(super) fn of(
        &mut self,
        client: &QuotaClient,
        kind: QuotaKind,
        now: Instant,
    ) -> Option<Arc<QuotaBucket>> {
        let (key, per_second) = self.quota_of(client, kind)?;
        // The rate is a part of the hash, so a changed quota begins without debt.
        let hash_of =
            |names| BuildHasherDefault::<DefaultHasher>::new().hash_one((&key, per_second, names));
        let mut hash = hash_of((
            key.user.as_ref().map(|_| &client.user),
            key.client_id.as_ref().map(|_| &client.id),
        ));
        if !self.by_hash.contains_key(&hash) {
            self.sweep(now);
            if self.by_hash.len() >= BUCKETS_MAX {
                hash = hash_of((key.user.as_ref(), key.client_id.as_ref()));
            }
        }
        Some(
            self.by_hash
                .entry(hash)
                .or_insert_with(|| QuotaBucket::full(kind, per_second, now))
                .clone(),
        )
    }

    /// The most specific quota. A name goes before the default, and the user decides before the client id.
    fn quota_of(&self, client: &QuotaClient, kind: QuotaKind) -> Option<(QuotaKey, u64)> {
        let all_ids = [Some(client.id.as_str()), Some(""), None];
        let ids = if kind.is_for_topics() { &all_ids[..] } else { &[None] };
        for user in [Some(client.user.as_str()), Some(""), None] {
            for id in ids {
                let key = QuotaKey {
                    user: user.map(String::from),
                    client_id: id.map(String::from),
                    kind: kind.into(),
                };
                if let Some(per_second) = self.rates.get(&key) {
                    return Some((key, *per_second));
                }
            }
        }
        None
    }

    /// Drops the buckets that are unused and full. A new bucket is equal to them.
    fn sweep(&mut self, now: Instant) {
        if self.swept_at.is_none_or(|at| now >= at + SWEEP_EVERY) {
            self.swept_at = Some(now);
            self.by_hash.retain(|_, it| Arc::strong_count(it) > 1 || *lock(&it.full_at) > now);
        }
    }
}
