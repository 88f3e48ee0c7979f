//! Refuses the members of share groups, as a Kafka broker does on which those are switched off.

use quorate_kafka_wire::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use quorate_kafka_wire::{ApiKey, ErrorCode};

use crate::context::Context;
use crate::errors::Refused;

/// They are advertised only to librdkafka, which would otherwise retry in silence. Other clients fail by themselves.
pub(crate) const APIS: [ApiKey; 1] = [ApiKey::ShareGroupHeartbeat];

pub(crate) async fn share(
    cx: &Context,
    _: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let refused = Refused::new(ErrorCode::UNSUPPORTED_VERSION, "Quorate has no share groups");
    let (error_code, error_message) = cx.report(Some(refused));
    ShareGroupHeartbeatResponse { error_code, error_message, ..Default::default() }
}
