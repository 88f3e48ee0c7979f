//! Transactions: their participants, their end, and what an operator asks about them.

use crate::ErrorCode;

structs! {
    /// Makes partitions part of a transaction. Later versions pass only between Kafka's brokers.
    AddPartitionsToTxnRequest {
        transactional_id: String,
        producer_id: i64,
        producer_epoch: i16,
        topics: Vec<AddPartitionsToTxnTopic>,
    }

    /// An element of [`AddPartitionsToTxnRequest::topics`].
    AddPartitionsToTxnTopic {
        name: String,
        partitions: Vec<i32>,
    }

    /// The answer to [`AddPartitionsToTxnRequest`].
    AddPartitionsToTxnResponse {
        throttle_time_ms: i32,
        results_by_topic: Vec<AddPartitionsToTxnTopicResult>,
    }

    /// An element of [`AddPartitionsToTxnResponse::results_by_topic`].
    AddPartitionsToTxnTopicResult {
        name: String,
        results_by_partition: Vec<AddPartitionsToTxnPartitionResult>,
    }

    /// An element of [`AddPartitionsToTxnTopicResult::results_by_partition`].
    AddPartitionsToTxnPartitionResult {
        partition_index: i32,
        partition_error_code: ErrorCode,
    }

    /// Makes a group's offsets part of a transaction.
    AddOffsetsToTxnRequest {
        transactional_id: String,
        producer_id: i64,
        producer_epoch: i16,
        group_id: String,
    }

    /// The answer to [`AddOffsetsToTxnRequest`].
    AddOffsetsToTxnResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
    }

    /// Commits or aborts a transaction.
    EndTxnRequest {
        transactional_id: String,
        producer_id: i64,
        producer_epoch: i16,
        committed: bool,
    }

    /// The answer to [`EndTxnRequest`]. From version 5 it has the id and the epoch for the next transaction.
    EndTxnResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
        producer_id: i64 [5..] = -1,
        producer_epoch: i16 [5..] = -1,
    }

    /// Stores a group's offsets, which take effect when the transaction commits.
    TxnOffsetCommitRequest {
        transactional_id: String,
        group_id: String,
        producer_id: i64,
        producer_epoch: i16,
        generation_id: i32 [3..] = -1,
        member_id: String [3..],
        group_instance_id: Option<String> [3..],
        topics: Vec<TxnOffsetCommitRequestTopic>,
    }

    /// An element of [`TxnOffsetCommitRequest::topics`].
    TxnOffsetCommitRequestTopic {
        name: String,
        partitions: Vec<TxnOffsetCommitRequestPartition>,
    }

    /// An element of [`TxnOffsetCommitRequestTopic::partitions`].
    TxnOffsetCommitRequestPartition {
        partition_index: i32,
        committed_offset: i64,
        committed_leader_epoch: i32 [2..] = -1,
        committed_metadata: Option<String>,
    }

    /// The answer to [`TxnOffsetCommitRequest`]. Its elements are those of a plain commit.
    TxnOffsetCommitResponse {
        throttle_time_ms: i32,
        topics: Vec<super::OffsetCommitResponseTopic>,
    }

    /// Asks for the producers that partitions remember.
    DescribeProducersRequest {
        topics: Vec<DescribeProducersTopic>,
    }

    /// An element of [`DescribeProducersRequest::topics`].
    DescribeProducersTopic {
        name: String,
        partition_indexes: Vec<i32>,
    }

    /// The answer to [`DescribeProducersRequest`].
    DescribeProducersResponse {
        throttle_time_ms: i32,
        topics: Vec<DescribeProducersTopicResponse>,
    }

    /// An element of [`DescribeProducersResponse::topics`].
    DescribeProducersTopicResponse {
        name: String,
        partitions: Vec<DescribeProducersPartitionResponse>,
    }

    /// An element of [`DescribeProducersTopicResponse::partitions`].
    DescribeProducersPartitionResponse {
        partition_index: i32,
        error_code: ErrorCode,
        error_message: Option<String>,
        active_producers: Vec<ProducerState>,
    }

    /// An element of [`DescribeProducersPartitionResponse::active_producers`].
    ProducerState {
        producer_id: i64,
        producer_epoch: i32,
        last_sequence: i32 = -1,
        last_timestamp: i64 = -1,
        coordinator_epoch: i32,
        current_txn_start_offset: i64 = -1,
    }

    /// Asks for the state of transactional ids.
    DescribeTransactionsRequest {
        transactional_ids: Vec<String>,
    }

    /// The answer to [`DescribeTransactionsRequest`].
    DescribeTransactionsResponse {
        throttle_time_ms: i32,
        transaction_states: Vec<DescribedTransaction>,
    }

    /// An element of [`DescribeTransactionsResponse::transaction_states`].
    DescribedTransaction {
        error_code: ErrorCode,
        transactional_id: String,
        transaction_state: String,
        transaction_timeout_ms: i32,
        transaction_start_time_ms: i64,
        producer_id: i64,
        producer_epoch: i16,
        topics: Vec<DescribedTransactionTopic>,
    }

    /// An element of [`DescribedTransaction::topics`].
    DescribedTransactionTopic {
        topic: String,
        partitions: Vec<i32>,
    }

    /// Lists the transactional ids that a broker coordinates. An empty filter lets all pass.
    ListTransactionsRequest {
        state_filters: Vec<String>,
        producer_id_filters: Vec<i64>,
        duration_filter: i64 [1..] = -1,
    }

    /// The answer to [`ListTransactionsRequest`].
    ListTransactionsResponse {
        throttle_time_ms: i32,
        error_code: ErrorCode,
        unknown_state_filters: Vec<String>,
        transaction_states: Vec<ListedTransaction>,
    }

    /// An element of [`ListTransactionsResponse::transaction_states`].
    ListedTransaction {
        transactional_id: String,
        producer_id: i64,
        transaction_state: String,
    }
}
