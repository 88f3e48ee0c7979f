//! The placement of replicas and leaders. Structs of the same shape are shared between the APIs.

use crate::ErrorCode;

structs! {
    /// Some partitions of a topic.
    TopicIndexes {
        name: String,
        partitions: Vec<i32>,
    }

    /// The outcomes for some partitions of a topic.
    TopicOutcomes {
        name: String,
        partitions: Vec<PartitionOutcome>,
    }

    /// An element of [`TopicOutcomes::partitions`].
    PartitionOutcome {
        partition_index: i32,
        error_code: ErrorCode,
        error_message: Option<String>,
    }

    /// Asks for elections. A null list means all partitions.
    ElectLeadersRequest {
        election_type: i8 [1..],
        topics: Option<Vec<TopicIndexes>>,
        timeout_ms: i32 = 60_000,
    }

    /// The answer to [`ElectLeadersRequest`].
    ElectLeadersResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode [1..],
        results: Vec<TopicOutcomes>,
    }

    /// Begins or cancels reassignments.
    AlterPartitionReassignmentsRequest {
        timeout_ms: i32 = 60_000,
        allow_replication_factor_change: bool [1..] = true,
        topics: Vec<ReassignableTopic>,
    }

    /// An element of [`AlterPartitionReassignmentsRequest::topics`].
    ReassignableTopic {
        name: String,
        partitions: Vec<ReassignablePartition>,
    }

    /// An element of [`ReassignableTopic::partitions`]. Null replicas cancel.
    ReassignablePartition {
        partition_index: i32,
        replicas: Option<Vec<i32>>,
    }

    /// The answer to [`AlterPartitionReassignmentsRequest`].
    AlterPartitionReassignmentsResponse {
        throttle_time_ms: i32,
        allow_replication_factor_change: bool [1..] = true,
        error_code: ErrorCode,
        error_message: Option<String>,
        responses: Vec<TopicOutcomes>,
    }

    /// Asks for the reassignments in progress. A null list means all partitions.
    ListPartitionReassignmentsRequest {
        timeout_ms: i32 = 60_000,
        topics: Option<Vec<TopicIndexes>>,
    }

    /// The answer to [`ListPartitionReassignmentsRequest`].
    ListPartitionReassignmentsResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
        error_message: Option<String>,
        topics: Vec<OngoingTopicReassignment>,
    }

    /// An element of [`ListPartitionReassignmentsResponse::topics`].
    OngoingTopicReassignment {
        name: String,
        partitions: Vec<OngoingPartitionReassignment>,
    }

    /// An element of [`OngoingTopicReassignment::partitions`].
    OngoingPartitionReassignment {
        partition_index: i32,
        replicas: Vec<i32>,
        adding_replicas: Vec<i32>,
        removing_replicas: Vec<i32>,
    }

    /// Moves replicas between the log directories of a broker.
    AlterReplicaLogDirsRequest {
        dirs: Vec<AlterReplicaLogDir>,
    }

    /// An element of [`AlterReplicaLogDirsRequest::dirs`].
    AlterReplicaLogDir {
        path: String,
        topics: Vec<TopicIndexes>,
    }

    /// The answer to [`AlterReplicaLogDirsRequest`].
    AlterReplicaLogDirsResponse {
        throttle_time_ms: i32,
        results: Vec<AlterReplicaLogDirTopicResult>,
    }

    /// An element of [`AlterReplicaLogDirsResponse::results`].
    AlterReplicaLogDirTopicResult {
        topic_name: String,
        partitions: Vec<AlterReplicaLogDirPartitionResult>,
    }

    /// An element of [`AlterReplicaLogDirTopicResult::partitions`].
    AlterReplicaLogDirPartitionResult {
        partition_index: i32,
        error_code: ErrorCode,
    }

    /// Quorate's own request, which changes a topic's replica count and leaves the choice of brokers to the cluster.
    SetReplicaCountRequest {
        topic: String,
        replicas: i16,
        timeout_ms: i32,
    }

    /// The answer to [`SetReplicaCountRequest`].
    SetReplicaCountResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
        error_message: Option<String>,
    }
}
