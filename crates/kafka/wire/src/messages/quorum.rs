//! The Raft group that holds the metadata.

use crate::{ErrorCode, Uuid};

structs! {
    /// Asks for the members of the metadata log, and how far they are.
    DescribeQuorumRequest {
        topics: Vec<QuorumTopic>,
    }

    /// An element of [`DescribeQuorumRequest::topics`].
    QuorumTopic {
        topic_name: String,
        partitions: Vec<QuorumPartition>,
    }

    /// An element of [`QuorumTopic::partitions`].
    QuorumPartition {
        partition_index: i32,
    }

    /// The answer to [`DescribeQuorumRequest`].
    DescribeQuorumResponse {
        error_code: ErrorCode,
        error_message: Option<String> [2..],
        topics: Vec<QuorumTopicState>,
        nodes: Vec<QuorumNode> [2..],
    }

    /// An element of [`DescribeQuorumResponse::topics`].
    QuorumTopicState {
        topic_name: String,
        partitions: Vec<QuorumState>,
    }

    /// An element of [`QuorumTopicState::partitions`].
    QuorumState {
        partition_index: i32,
        error_code: ErrorCode,
        error_message: Option<String> [2..],
        leader_id: i32,
        leader_epoch: i32,
        high_watermark: i64,
        current_voters: Vec<QuorumReplica>,
        observers: Vec<QuorumReplica>,
    }

    /// A voter or an observer in a [`QuorumState`].
    QuorumReplica {
        replica_id: i32,
        replica_directory_id: Uuid [2..],
        log_end_offset: i64 = -1,
        last_fetch_timestamp: i64 [1..] = -1,
        last_caught_up_timestamp: i64 [1..] = -1,
    }

    /// An element of [`DescribeQuorumResponse::nodes`].
    QuorumNode {
        node_id: i32,
        listeners: Vec<QuorumListener>,
    }

    /// An element of [`QuorumNode::listeners`].
    QuorumListener {
        name: String,
        host: String,
        port: u16,
    }
}
