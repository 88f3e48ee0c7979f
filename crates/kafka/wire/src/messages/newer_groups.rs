//! The first request of a member of Kafka's newer kinds of groups. Brokers need it to refuse them.

use crate::{ErrorCode, Uuid};

structs! {
    /// Joins a group with the consumer protocol of Kafka 4, or stays in it.
    ConsumerGroupHeartbeatRequest {
        group_id: String,
        member_id: String,
        member_epoch: i32,
        instance_id: Option<String>,
        rack_id: Option<String>,
        rebalance_timeout_ms: i32 = -1,
        subscribed_topic_names: Option<Vec<String>>,
        subscribed_topic_regex: Option<String> [1..],
        server_assignor: Option<String>,
        topic_partitions: Option<Vec<OwnedPartitions>>,
    }

    /// An element of [`ConsumerGroupHeartbeatRequest::topic_partitions`].
    OwnedPartitions {
        topic_id: Uuid,
        partitions: Vec<i32>,
    }

    /// The answer to [`ConsumerGroupHeartbeatRequest`], if it has no assignment.
    ConsumerGroupHeartbeatResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
        error_message: Option<String>,
        member_id: Option<String>,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        assignment: i8 = -1,
    }

    /// Joins a share group, or stays in it.
    ShareGroupHeartbeatRequest {
        group_id: String,
        member_id: String,
        member_epoch: i32,
        rack_id: Option<String>,
        subscribed_topic_names: Option<Vec<String>>,
    }

    /// The answer to [`ShareGroupHeartbeatRequest`], if it has no assignment.
    ShareGroupHeartbeatResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
        error_message: Option<String>,
        member_id: Option<String>,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        assignment: i8 = -1,
    }
}
