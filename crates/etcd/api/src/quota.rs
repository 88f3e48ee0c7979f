//! Delays the calls of a user that is over its [quota](quorate_access::quotas). `watch.rs` counts its own stream.

use std::sync::Arc;

use quorate_access::quotas::QuotaMeter;
use quorate_root::error::Error as NodeError;

use crate::error::Error;
use crate::face::EtcdService;
use crate::grpc::Payload;
use crate::method::Method;

const OVER_QUOTA: &str = "the user's quota is used up";

/// Waits for the turn of a call with a request of so many bytes. Returns the meter for its answer, if the call is counted.
pub(crate) async fn admit(
    caller: &EtcdService,
    method: Method,
    bytes: usize,
) -> Result<Option<Arc<QuotaMeter>>, Error> {
    if !is_counted(method) {
        return Ok(None);
    }
    let meter = QuotaMeter::of_user(&caller.quotas, caller.node.user());
    let refusal = tokio::select! {
        biased;
        admitted = meter.admit(bytes) => admitted.is_err().then(|| Error::Limit(OVER_QUOTA.into())),
        () = caller.admin.port.stopping() => Some(Error::Node(NodeError::TooManyRequests)),
    };
    refusal.map_or(Ok(Some(meter)), Err)
}

/// Counts an answer. It is not delayed, because a long answer holds one of the node's few views of the store.
pub(crate) fn charge(meter: Arc<QuotaMeter>, answer: &mut Payload) {
    match answer {
        Payload::Whole { data, .. } => meter.charge(0, data.len()),
        Payload::Stream { messages, .. } => messages.meter = Some(meter),
    }
}

/// A quota must not end a lease, fail a probe, or keep an administrator from removing the quota. So only calls on data count.
fn is_counted(method: Method) -> bool {
    method != Method::LeaseKeepAlive
        && matches!(
            method.service(),
            "etcdserverpb.KV" | "etcdserverpb.Lease" | "v3lockpb.Lock" | "v3electionpb.Election"
        )
}
