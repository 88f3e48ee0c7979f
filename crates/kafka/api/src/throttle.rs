//! Slows down a client that is over its [quota](quorate_access::quotas), as Kafka does (KIP-219).
//!
//! The request that exceeds the quota is executed, and its response has `throttle_time_ms`. The connection is then *muted* for
//! that time: its next counted request waits, in case the client does not.
//!
//! `request_percentage` counts the time for which the connection's thread works on a request. A wait for a partition, for records
//! or for a quota is no work.

use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use quorate_access::quotas::{QuotaClient, QuotaMeter};
use quorate_core::lock;
use quorate_duties::BoxFuture;
use quorate_kafka_wire::{ApiKey, Response};
use quorate_kv::auth::quota::{ANONYMOUS, QuotaKind};

use crate::context::Context;
use crate::errors::Close;
use crate::frames::SMALL_BYTES;

/// The meter of a connection's last counted request.
#[derive(Default)]
pub(crate) struct ConnectionThrottle(Mutex<Option<Arc<QuotaMeter>>>);

/// Charges the work on one request to a quota of time.
pub(crate) struct WorkTimer {
    meter: Arc<QuotaMeter>,
    /// The beginning of the work that is not charged yet.
    since: Mutex<Instant>,
}

impl WorkTimer {
    /// The same future. If there is a timer, each poll is charged.
    pub(crate) fn count<T: 'static>(
        timer: Option<&Arc<Self>>,
        mut work: BoxFuture<'static, T>,
    ) -> BoxFuture<'static, T> {
        let Some(timer) = timer.cloned() else { return work };
        Box::pin(poll_fn(move |context| {
            timer.restart();
            let polled = work.as_mut().poll(context);
            timer.charge();
            polled
        }))
    }

    fn charge(&self) {
        self.meter.charge_time(self.restart().elapsed());
    }

    /// Returns the previous beginning.
    fn restart(&self) -> Instant {
        let mut since = lock(&self.since);
        std::mem::replace(&mut since, Instant::now())
    }
}

impl ConnectionThrottle {
    /// Leaves a large request in the socket while the connection is muted, so that the request holds no memory.
    pub(crate) async fn before_reading(&self, length: usize) {
        let meter = if length > SMALL_BYTES { lock(&self.0).clone() } else { None };
        if let Some(meter) = meter {
            meter.unmuted().await;
        }
    }
}

impl Context {
    /// Waits while the connection is muted, and counts the request.
    pub(crate) async fn await_quota(&mut self, api: ApiKey, bytes: usize) -> Result<(), Close> {
        if !self.session.service.quotas.is_active() || is_free(api) {
            return Ok(());
        }
        let (topic_kind, bytes) = match api {
            ApiKey::Produce | ApiKey::CopyRecords => (Some(QuotaKind::ProducedBytes), bytes),
            // A fetch counts the records of its response.
            ApiKey::Fetch => (Some(QuotaKind::FetchedBytes), 0),
            _ => (None, bytes),
        };
        let meter = self.meter_for(topic_kind);
        if meter.delay().is_some() {
            meter.unmuted().await;
            self.session.confirm().await?;
        }
        meter.charge(1, bytes);
        self.timer = meter.limits_time().then(|| {
            Arc::new(WorkTimer { meter: meter.clone(), since: Mutex::new(Instant::now()) })
        });
        self.meter = Some(meter);
        Ok(())
    }

    /// Limits a fetch to the quota of one second, so that its consumer is never muted for long.
    pub(crate) fn within_quota(&self, bytes: usize) -> usize {
        self.meter
            .as_ref()
            .and_then(|it| it.bytes_per_second())
            .map_or(bytes, |rate| rate.min(bytes))
    }

    pub(crate) fn charge_fetched(&self, bytes: usize) {
        if let Some(meter) = &self.meter {
            meter.charge(0, bytes);
        }
    }

    /// Tells the client for how long its connection is muted.
    pub(crate) fn report_throttle(&self, response: &mut impl Response) {
        if let Some(timer) = &self.timer {
            timer.charge();
        }
        response.set_throttle_time_ms(self.throttle_time_ms());
    }

    fn throttle_time_ms(&self) -> i32 {
        let delay = self.meter.as_ref().and_then(|it| it.delay());
        delay.map_or(0, |it| it.as_millis().try_into().unwrap_or(i32::MAX))
    }

    fn meter_for(&self, topic_kind: Option<QuotaKind>) -> Arc<QuotaMeter> {
        let user = self.session.user_name().unwrap_or_else(|| ANONYMOUS.into());
        let client = QuotaClient { user, id: self.client_id.clone(), topic_kind, is_timed: true };
        let mut last = lock(&self.session.throttle.0);
        last.take_if(|meter| *meter.client() != client);
        last.get_or_insert_with(|| QuotaMeter::new(&self.session.service.quotas, client)).clone()
    }
}

/// A quota must not end a membership or a transaction, or keep an administrator from removing the quota. The requests about
/// offsets are free because heartbeats follow them on the same connection.
fn is_free(api: ApiKey) -> bool {
    use ApiKey::*;
    matches!(api, ApiVersions | SaslHandshake | SaslAuthenticate)
        || matches!(api, FindCoordinator | JoinGroup | SyncGroup | Heartbeat | LeaveGroup)
        || matches!(api, OffsetCommit | OffsetFetch | EndTxn)
        || matches!(api, DescribeClientQuotas | AlterClientQuotas)
}
