//! Counts the traffic of one connection, stream or request, and makes it wait.
//!
//! | the client sends | the API calls |
//! |---|---|
//! | requests in order, on a connection or a stream | [`QuotaMeter::unmuted`] before each, and [`QuotaMeter::charge`] |
//! | independent requests | [`QuotaMeter::admit`] before each, and [`QuotaMeter::charge`] for its reply |

use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate_core::lock;
use quorate_duties::BoxFuture;
use quorate_kv::auth::Principal;
use quorate_kv::auth::quota::{ANONYMOUS, QuotaKind};
use tokio::time::{Instant, sleep, timeout};

use super::NodeQuotas;
use super::buckets::{QUEUED_BYTES_MAX, QuotaBucket};

/// About the memory that a short request takes in a queue.
pub(super) const QUEUED_BYTES_MIN: usize = 4 << 10;

/// The facts about a client that choose its quotas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuotaClient {
    /// The user's name.
    pub user: String,
    /// The client id, if the API has such ids.
    pub id: String,
    /// A further kind of quota that counts the client's bytes.
    pub topic_kind: Option<QuotaKind>,
    /// Whether the API [counts the time](QuotaMeter::charge_time) of requests.
    pub is_timed: bool,
}

/// A request was not executed, because the queue of its quota is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the user is over its quota, and too many of its requests are waiting")]
pub struct QuotaRefusal;

/// A client's access to its buckets. It follows the changes of the quotas, also during a wait.
#[derive(Debug)]
pub struct QuotaMeter {
    quotas: Arc<NodeQuotas>,
    client: QuotaClient,
    limits: Mutex<MeterLimits>,
}

/// A client's quotas as of one version.
#[derive(Clone, Debug, Default)]
struct MeterLimits {
    version: u64,
    list: Vec<MeterLimit>,
}

#[derive(Clone, Debug)]
struct MeterLimit {
    kind: QuotaKind,
    bucket: Arc<QuotaBucket>,
    /// The end of the debt after this meter's last charge. Later charges of other meters do not move it, so none starves.
    muted_until: Instant,
}

impl QuotaMeter {
    /// A meter that is muted while the client's buckets have their present debt. So a client gains nothing by reconnecting.
    pub fn new(quotas: &Arc<NodeQuotas>, client: QuotaClient) -> Arc<Self> {
        Arc::new(QuotaMeter { quotas: quotas.clone(), client, limits: Mutex::default() })
    }

    /// The same for one of the cluster's users, or for a client that has not logged in.
    pub fn of_user(quotas: &Arc<NodeQuotas>, user: Option<&Principal>) -> Arc<Self> {
        let user = user.map_or(ANONYMOUS, |it| &it.user).to_owned();
        Self::new(quotas, QuotaClient { user, ..QuotaClient::default() })
    }

    /// The client that is counted.
    pub fn client(&self) -> &QuotaClient {
        &self.client
    }

    /// The client's quota of requests.
    pub fn requests_per_second(&self) -> Option<usize> {
        self.lowest_rate(|kind| kind == QuotaKind::Requests)
    }

    /// The client's lowest quota of bytes.
    pub fn bytes_per_second(&self) -> Option<usize> {
        self.lowest_rate(|kind| !matches!(kind, QuotaKind::Requests | QuotaKind::RequestMicros))
    }

    /// Counts traffic, and mutes the meter if that leaves a bucket in debt.
    pub fn charge(&self, requests: usize, bytes: usize) {
        self.take(requests, bytes, 0);
    }

    /// The same for the time that the node has worked on a request.
    pub fn charge_time(&self, time: Duration) {
        self.take(0, 0, time.as_nanos().div_ceil(1_000).try_into().unwrap_or(usize::MAX));
    }

    /// Whether the client has a quota of time.
    pub fn limits_time(&self) -> bool {
        self.lowest_rate(|kind| kind == QuotaKind::RequestMicros).is_some()
    }

    fn take(&self, requests: usize, bytes: usize, micros: usize) {
        let mut is_over = false;
        for limit in &mut self.limits().list {
            let tokens = match limit.kind {
                QuotaKind::Requests => requests,
                QuotaKind::RequestMicros => micros,
                QuotaKind::Bytes | QuotaKind::ProducedBytes | QuotaKind::FetchedBytes => bytes,
            };
            if tokens > 0 {
                let now = Instant::now();
                limit.bucket.take(tokens, now);
                limit.muted_until = now + limit.bucket.debt(now);
                is_over |= limit.muted_until > now;
            }
        }
        if is_over {
            self.quotas.throttles.fetch_add(1, Relaxed);
        }
    }

    /// For how long the meter is still muted; none if it is not.
    pub fn delay(&self) -> Option<Duration> {
        let until = self.limits().list.iter().map(|it| it.muted_until).max()?;
        Some(until.saturating_duration_since(Instant::now())).filter(|it| !it.is_zero())
    }

    /// Waits until the meter is not muted. The future can be dropped without losing anything.
    pub fn unmuted(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            loop {
                let version = self.quotas.version.load(Acquire);
                let Some(delay) = self.delay() else { return };
                timeout(delay, self.quotas.changed_since(version)).await.ok();
            }
        })
    }

    /// Waits for the turn of a request with so many bytes, and counts it. A request that is cancelled before costs nothing.
    pub fn admit(&self, bytes: usize) -> BoxFuture<'_, Result<(), QuotaRefusal>> {
        Box::pin(async move {
            loop {
                let MeterLimits { version, list } = self.limits().clone();
                tokio::select! {
                    biased;
                    outcome = self.queue_up(&list, bytes) => return outcome,
                    () = self.quotas.changed_since(version) => {}
                }
            }
        })
    }

    async fn queue_up(&self, limits: &[MeterLimit], bytes: usize) -> Result<(), QuotaRefusal> {
        // All requests of a user have the same buckets, so the first bucket's queue orders them.
        let Some(MeterLimit { bucket: first, .. }) = limits.first() else { return Ok(()) };
        let room = bytes.clamp(QUEUED_BYTES_MIN, QUEUED_BYTES_MAX / 2) as u32;
        let Ok(_room) = first.queue_bytes.try_acquire_many(room) else {
            self.quotas.refusals.fetch_add(1, Relaxed);
            return Err(QuotaRefusal);
        };
        let _turn = first.queue.lock().await;
        let now = Instant::now();
        let debt = limits.iter().map(|it| it.bucket.debt(now)).max().unwrap_or_default();
        if !debt.is_zero() {
            sleep(debt).await;
        }
        self.charge(1, bytes);
        Ok(())
    }

    fn lowest_rate(&self, is_wanted: fn(QuotaKind) -> bool) -> Option<usize> {
        let limits = self.limits();
        let rates =
            limits.list.iter().filter(|it| is_wanted(it.kind)).map(|it| it.bucket.per_second);
        rates.min()?.try_into().ok()
    }

    fn limits(&self) -> MutexGuard<'_, MeterLimits> {
        let (mut limits, version) = (lock(&self.limits), self.quotas.version.load(Acquire));
        if limits.version != version {
            let (mut buckets, now) = (lock(&self.quotas.buckets), Instant::now());
            let kinds =
                [QuotaKind::Requests, QuotaKind::Bytes].into_iter().chain(self.client.topic_kind);
            let kinds = kinds.chain(self.client.is_timed.then_some(QuotaKind::RequestMicros));
            let list = kinds.filter_map(|kind| {
                let bucket = buckets.of(&self.client, kind, now)?;
                Some(MeterLimit { kind, muted_until: now + bucket.debt(now), bucket })
            });
            *limits = MeterLimits { version, list: list.collect() };
        }
        limits
    }
}
