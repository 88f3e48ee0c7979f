//! Delays the requests of a user that is over its [quota](quorate_access::quotas).

use std::sync::Arc;

use http::StatusCode;
use quorate_access::quotas::QuotaMeter;
use quorate_frontend::load_samples;
use quorate_kv::auth::Principal;

use crate::call::Call;
use crate::caller::Caller;
use crate::failure::ConsulError;
use crate::service::Service;

/// The traffic of one request.
pub(crate) struct QuotaUsage {
    pub(crate) request_bytes: usize,
    /// None unless the request is counted.
    meter: Option<Arc<QuotaMeter>>,
}

impl QuotaUsage {
    pub(crate) fn new(request_bytes: usize) -> Self {
        QuotaUsage { request_bytes, meter: None }
    }

    /// Waits for the request's turn. A quota must not end a session, or fail a host, a check or a probe, so those calls are free.
    pub(crate) async fn admit(
        &mut self,
        service: &Service,
        call: &Call,
        caller: &Caller,
    ) -> Result<(), ConsulError> {
        if load_samples::is_due() {
            load_samples::record("consul", &caller.name(), &[], 0);
        }
        let is_free = matches!(call, Call::Cluster(_) | Call::Heartbeat { .. } | Call::Rights(_))
            || matches!(call, Call::Write(write) if write.is_renewal());
        if is_free || !service.quotas.is_active() {
            return Ok(());
        }
        let user = (*caller != Caller::Anonymous).then(|| Principal::new(caller.name(), None));
        let meter = self.meter.insert(QuotaMeter::of_user(&service.quotas, user.as_ref()));
        let mut stopped = service.stopped.clone();
        let admitted = tokio::select! {
            biased;
            admitted = meter.admit(self.request_bytes) => admitted.map_err(|refusal| refusal.to_string()),
            _ = stopped.changed() => Err("the user is over its quota, and the node is stopping".into()),
        };
        admitted.map_err(|why| ConsulError::new(StatusCode::TOO_MANY_REQUESTS, why))
    }

    pub(crate) fn charge_reply(self, bytes: usize) {
        if let Some(meter) = self.meter {
            meter.charge(0, bytes);
        }
    }
}
