//! Groups with the consumer protocol, and the first request of a share group's member, which brokers refuse.

use crate::{ErrorCode, Uuid};

/// The feature whose level 1 means that brokers serve the consumer protocol.
pub const GROUP_VERSION: &str = "group.version";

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

    /// The answer to [`ConsumerGroupHeartbeatRequest`].
    ConsumerGroupHeartbeatResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
        error_message: Option<String>,
        member_id: Option<String>,
        member_epoch: i32,
        heartbeat_interval_ms: i32,
        assignment: Option<ConsumerAssignment>,
    }

    /// See [`ConsumerGroupHeartbeatResponse::assignment`].
    ConsumerAssignment {
        topic_partitions: Vec<OwnedPartitions>,
    }

    /// Asks for the state and the members of groups with the consumer protocol.
    ConsumerGroupDescribeRequest {
        group_ids: Vec<String>,
        include_authorized_operations: bool,
    }

    /// The answer to [`ConsumerGroupDescribeRequest`].
    ConsumerGroupDescribeResponse {
        throttle_time_ms: i32,
        groups: Vec<DescribedConsumerGroup>,
    }

    /// An element of [`ConsumerGroupDescribeResponse::groups`].
    DescribedConsumerGroup {
        error_code: ErrorCode,
        error_message: Option<String>,
        group_id: String,
        group_state: String,
        group_epoch: i32,
        assignment_epoch: i32,
        assignor_name: String,
        members: Vec<DescribedConsumer>,
        authorized_operations: i32 = i32::MIN,
    }

    /// An element of [`DescribedConsumerGroup::members`].
    DescribedConsumer {
        member_id: String,
        instance_id: Option<String>,
        rack_id: Option<String>,
        member_epoch: i32,
        client_id: String,
        client_host: String,
        subscribed_topic_names: Vec<String>,
        subscribed_topic_regex: Option<String>,
        assignment: DescribedAssignment,
        target_assignment: DescribedAssignment,
        /// 0 for a classic member, and 1 for one with the consumer protocol.
        member_type: i8 [1..] = -1,
    }

    /// See [`DescribedConsumer::assignment`].
    DescribedAssignment {
        topic_partitions: Vec<DescribedPartitions>,
    }

    /// An element of [`DescribedAssignment::topic_partitions`].
    DescribedPartitions {
        topic_id: Uuid,
        topic_name: String,
        partitions: Vec<i32>,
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

nullable_struct!(ConsumerAssignment);
