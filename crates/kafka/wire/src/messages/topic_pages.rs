//! The metadata of topics, in pages.

use crate::{ErrorCode, Uuid};

structs! {
    /// Asks for a page of partitions. An empty list means all topics.
    DescribeTopicPartitionsRequest {
        topics: Vec<PagedTopicName>,
        response_partition_limit: i32 = 2_000,
        cursor: Option<PageCursor>,
    }

    /// An element of [`DescribeTopicPartitionsRequest::topics`].
    PagedTopicName {
        name: String,
    }

    /// The first partition of a page.
    PageCursor {
        topic_name: String,
        partition_index: i32,
    }

    /// The answer to [`DescribeTopicPartitionsRequest`].
    DescribeTopicPartitionsResponse {
        throttle_time_ms: i32,
        topics: Vec<PagedTopic>,
        next_cursor: Option<PageCursor>,
    }

    /// An element of [`DescribeTopicPartitionsResponse::topics`].
    PagedTopic {
        error_code: ErrorCode,
        name: Option<String>,
        topic_id: Uuid,
        is_internal: bool,
        partitions: Vec<PagedPartition>,
        topic_authorized_operations: i32 = i32::MIN,
    }

    /// An element of [`PagedTopic::partitions`].
    PagedPartition {
        error_code: ErrorCode,
        partition_index: i32,
        leader_id: i32,
        leader_epoch: i32 = -1,
        replica_nodes: Vec<i32>,
        isr_nodes: Vec<i32>,
        eligible_leader_replicas: Option<Vec<i32>>,
        last_known_elr: Option<Vec<i32>>,
        offline_replicas: Vec<i32>,
    }
}

nullable_struct!(PageCursor);
