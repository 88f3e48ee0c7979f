//! Quorate's own request, with which `quorate topic follow` writes another cluster's records at their offsets.

use bytes::Bytes;

use crate::ErrorCode;

/// The config of a topic that follows a topic of another cluster. Its value names that topic.
pub const FOLLOWS_CONFIG: &str = "quorate.follows";

structs! {
    /// Continues partitions of followed topics. It may be repeated.
    CopyRecordsRequest {
        timeout_ms: i32,
        partitions: Vec<CopiedPartition>,
    }

    /// An element of [`CopyRecordsRequest::partitions`]. It takes effect only if it begins where the partition ends, or if it
    /// begins later, at the source's start.
    CopiedPartition {
        topic: String,
        /// The topic's value of [`FOLLOWS_CONFIG`].
        origin: String,
        index: i32,
        /// The source's start offset. The records before it are deleted.
        start_offset: i64,
        base_offset: i64,
        end_offset: i64,
        /// The source's batches with all committed records from the base offset up to the end offset.
        records: Bytes,
    }

    /// The answer to [`CopyRecordsRequest`], in its order.
    CopyRecordsResponse {
        partitions: Vec<CopiedPartitionResult>,
    }

    /// An element of [`CopyRecordsResponse::partitions`].
    CopiedPartitionResult {
        error_code: ErrorCode,
        error_message: Option<String>,
        /// Where the next copy must begin, whether all, some or none of the records were taken.
        end_offset: i64 = -1,
    }
}
