//! Refuses members of the kinds of groups that are not served, as a Kafka broker does on which they are switched off.

use quorate_kafka_wire::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
};
use quorate_kafka_wire::{ApiKey, ErrorCode};

use crate::context::Context;
use crate::errors::Refused;

/// They are advertised only to librdkafka, which would otherwise retry in silence. Other clients fail by themselves, or use
/// classic groups.
pub(crate) const APIS: [ApiKey; 2] = [ApiKey::ConsumerGroupHeartbeat, ApiKey::ShareGroupHeartbeat];

pub(crate) async fn consumer(
    cx: &Context,
    _: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let (error_code, error_message) =
        refuse(cx, "Quorate has only classic groups; set group.protocol=classic");
    ConsumerGroupHeartbeatResponse { error_code, error_message, ..Default::default() }
}

pub(crate) async fn share(
    cx: &Context,
    _: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let (error_code, error_message) = refuse(cx, "Quorate has no share groups");
    ShareGroupHeartbeatResponse { error_code, error_message, ..Default::default() }
}

fn refuse(cx: &Context, why: &str) -> (ErrorCode, Option<String>) {
    cx.report(Some(Refused::new(ErrorCode::UNSUPPORTED_VERSION, why)))
}
