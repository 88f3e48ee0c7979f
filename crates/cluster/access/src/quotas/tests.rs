use futures_util::FutureExt;
use quorate_kv::auth::quota::QuotaKey;
use quorate_kv::auth::quota::QuotaKind::{self, Bytes, ProducedBytes};
use tokio::task::coop::unconstrained;
use tokio::time::Instant;

use super::buckets::{BUCKETS_MAX, QUEUED_BYTES_MAX};
use super::meter::QUEUED_BYTES_MIN;
use super::*;

fn key(user: Option<&str>, id: Option<&str>, kind: QuotaKind) -> QuotaKey {
    QuotaKey { user: user.map(String::from), client_id: id.map(String::from), kind: kind.into() }
}

fn client(user: &str, id: &str) -> QuotaClient {
    QuotaClient {
        user: user.into(),
        id: id.into(),
        topic_kind: Some(ProducedBytes),
        is_timed: false,
    }
}

fn with(key: QuotaKey, per_second: u64) -> Arc<NodeQuotas> {
    let quotas = Arc::<NodeQuotas>::default();
    quotas.set_rates(1, &Arc::new([(key, per_second)].into_iter().collect()));
    quotas
}

#[test]
fn a_bucket_holds_one_second_and_pays_its_debt_at_its_rate() {
    let (quotas, start) = (with(key(Some("ann"), None, Bytes), 100), Instant::now());
    let bucket = lock(&quotas.buckets).of(&client("ann", ""), Bytes, start).unwrap();
    let at = |seconds| start + Duration::from_secs(seconds);
    bucket.take(100, at(60));
    assert_eq!(bucket.debt(at(60)), Duration::ZERO);
    bucket.take(300, at(60));
    assert_eq!([60, 62, 63].map(|it| bucket.debt(at(it)).as_secs()), [3, 1, 0]);
}

#[test]
fn the_most_specific_quota_applies() {
    let (ann, app, any) = (Some("ann"), Some("app"), Some(""));
    let order = [
        (ann, app),
        (ann, any),
        (ann, None),
        (any, app),
        (any, any),
        (any, None),
        (None, app),
        (None, any),
    ];
    let quotas = Arc::<NodeQuotas>::default();
    let meter = QuotaMeter::new(&quotas, client("ann", "app"));
    for first in 0..order.len() {
        let rates = order.iter().map(|(user, id)| key(*user, *id, ProducedBytes)).zip(1..);
        quotas.set_rates(first as u64 + 1, &Arc::new(rates.skip(first).collect()));
        assert_eq!(meter.bytes_per_second(), Some(first + 1));
    }
}

#[test]
fn a_default_quota_gives_each_user_one_bucket_for_all_its_clients() {
    let quotas = with(key(Some(""), None, ProducedBytes), 1);
    QuotaMeter::new(&quotas, client("ann", "first")).charge(1, 10_000);
    assert!(QuotaMeter::new(&quotas, client("ann", "second")).delay().is_some());
    assert!(QuotaMeter::new(&quotas, client("bob", "first")).delay().is_none());
    assert_eq!(quotas.throttles(), 1);
}

#[test]
fn buckets_are_bounded_and_idle_ones_are_dropped() {
    let (quotas, now) = (with(key(None, Some(""), ProducedBytes), 1), Instant::now());
    let mut buckets = lock(&quotas.buckets);
    for id in 0..BUCKETS_MAX + 100 {
        buckets.of(&client("ann", &id.to_string()), ProducedBytes, now).unwrap().take(1, now);
    }
    assert_eq!(buckets.by_hash.len(), BUCKETS_MAX + 1);
    buckets.of(&client("ann", "late"), ProducedBytes, now + Duration::from_secs(10));
    assert_eq!(buckets.by_hash.len(), 2, "only the shared bucket is still in debt");
}

#[tokio::test]
async fn a_full_queue_refuses_and_a_removed_quota_ends_all_waits() {
    let quotas = with(key(Some("ann"), None, Bytes), 1);
    let meter = QuotaMeter::new(&quotas, client("ann", ""));
    meter.admit(10_000).await.unwrap();
    let mut waiting =
        Vec::from_iter((0..QUEUED_BYTES_MAX / QUEUED_BYTES_MIN).map(|_| meter.admit(1)));
    assert!(waiting.iter_mut().all(|it| unconstrained(it).now_or_never().is_none()));
    assert_eq!(meter.admit(1).await, Err(QuotaRefusal));
    let mut muted = meter.unmuted();
    assert!((&mut muted).now_or_never().is_none());
    quotas.set_rates(2, &Arc::default());
    muted.await;
    for request in waiting {
        request.await.unwrap();
    }
}
