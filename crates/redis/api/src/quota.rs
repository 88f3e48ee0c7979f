//! Counts a connection's commands and replies for its user's [quota](quorate_access::quotas).
//!
//! Pushes are free. A delayed message would hold up its publisher, and a delayed invalidation would leave a cache stale.

use std::sync::Arc;

use bytes::Bytes;
use quorate_access::quotas::{NodeQuotas, QuotaClient, QuotaMeter};

use crate::acl::DEFAULT;
use crate::clients::Gauge;
use crate::run::Arrived;
use crate::session::state::Session;

/// The commands that may change the connection's user.
const LOGINS: &[&str] = &["auth", "hello", "reset"];
/// The commands that keep a lease.
const RENEWALS: &[&str] = &["lock.extend", "task.extend"];
/// A pipeline is executed in batches that take about this fraction of a second's quota.
const BATCHES_PER_SECOND: usize = 10;
/// The bytes that a command and its reply are assumed to have, before the reply is known.
const COMMAND_BYTES: usize = 1 << 10;

/// One connection's view of the quotas.
pub(crate) struct ConnectionQuota {
    quotas: Arc<NodeQuotas>,
    meter: Option<Arc<QuotaMeter>>,
}

/// A batch of commands that is counted when it has been executed.
pub(crate) struct MeteredBatch {
    pub(crate) meter: Arc<QuotaMeter>,
    commands: usize,
    request_bytes: usize,
    earlier_reply_bytes: u64,
}

impl ConnectionQuota {
    pub(crate) fn new(session: &Session) -> Self {
        let quotas = session.service.acl.as_ref().map(|acl| acl.quotas()).unwrap_or_default();
        ConnectionQuota { quotas, meter: None }
    }

    /// The most commands in the next batch; none if the cluster has no quotas.
    pub(crate) fn batch_max(&mut self, session: &Session) -> Option<usize> {
        let meter = self.meter(session)?;
        let by_bytes = meter.bytes_per_second().map(|bytes| bytes / COMMAND_BYTES);
        let per_second = by_bytes.into_iter().chain(meter.requests_per_second()).min();
        Some(per_second.unwrap_or(usize::MAX).div_ceil(BATCHES_PER_SECOND).max(1))
    }

    /// Begins to count a batch, unless it is free. Without requests, it counts the reply of a blocked command.
    pub(crate) fn begin(
        &mut self,
        session: &Session,
        arrived: Option<&Arrived>,
    ) -> Option<MeteredBatch> {
        let meter = self.meter(session)?;
        (!arrived.is_some_and(is_free)).then(|| MeteredBatch {
            meter: meter.clone(),
            commands: arrived.map_or(0, Arrived::count),
            request_bytes: arrived.map_or(0, Arrived::bytes),
            earlier_reply_bytes: reply_bytes(session),
        })
    }

    /// The meter of the connection's user. A client that has yet to log in must not use up the quota of `default`.
    fn meter(&mut self, session: &Session) -> Option<&Arc<QuotaMeter>> {
        if !self.quotas.is_active() || !session.may_ask() {
            return None;
        }
        let login = session.access.login();
        let user = login.as_ref().map_or(DEFAULT, |login| &login.user);
        self.meter.take_if(|meter| meter.client().user != user);
        let client = || QuotaClient { user: user.to_owned(), ..QuotaClient::default() };
        Some(self.meter.get_or_insert_with(|| QuotaMeter::new(&self.quotas, client())))
    }
}

impl MeteredBatch {
    /// Counts the batch and its replies. The `postponed` commands are counted with their next batch.
    pub(crate) fn end(self, session: &Session, postponed: &[Vec<Bytes>]) {
        let replied = reply_bytes(session).saturating_sub(self.earlier_reply_bytes) as usize;
        let requested = self.request_bytes.saturating_sub(bytes_of(postponed));
        self.meter.charge(self.commands.saturating_sub(postponed.len()), requested + replied);
    }
}

/// Whether a batch takes no more commands. It ends with a login, because the next command may count for another user.
pub(crate) fn is_batch_full(batch: &[Vec<Bytes>], batch_max: usize) -> bool {
    batch.len() >= batch_max || batch.last().is_some_and(|request| is_one_of(LOGINS, request))
}

/// Whether the requests only log in, or keep leases.
pub(crate) fn is_free(arrived: &Arrived) -> bool {
    let is_free = |request: &Vec<Bytes>| is_one_of(LOGINS, request) || is_one_of(RENEWALS, request);
    matches!(arrived, Arrived::Requests(requests) if requests.iter().all(is_free))
}

fn is_one_of(names: &[&str], request: &[Bytes]) -> bool {
    request
        .first()
        .is_some_and(|word| names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes())))
}

fn bytes_of(requests: &[Vec<Bytes>]) -> usize {
    requests.iter().flatten().map(Bytes::len).sum()
}

/// The bytes of all replies so far, whether they are sent or not.
pub(crate) fn reply_bytes(session: &Session) -> u64 {
    session.client.gauge(Gauge::WrittenBytes) + session.client.gauge(Gauge::Output)
}
