//! Record batches in format 2, as producers send them, partitions store them and consumers fetch them.
//!
//! | bytes | field | under the CRC |
//! |---|---|---|
//! | 0..8 | base offset | no |
//! | 8..12 | length of the rest | no |
//! | 12..16 | leader epoch | no |
//! | 16 | format, always 2 | no |
//! | 17..21 | CRC-32C | no |
//! | 21..23 | attributes: compression, timestamp type, transactional, control, delete horizon | yes |
//! | 23..27 | last offset delta | yes |
//! | 27..35, 35..43 | base timestamp, maximum timestamp | yes |
//! | 43..51, 51..53, 53..57 | producer id, producer epoch, base sequence | yes |
//! | 57..61 | record count | yes |
//! | 61.. | records, possibly compressed | yes |
//!
//! [`validate`], [`Records::of`], [`retain`] and [`copy`] may decompress, so they do not belong on an event loop.

mod compression;
mod copy;
mod header;
mod marker;
mod partitioner;
mod records;
mod validation;
mod writing;

pub use compression::{Compression, INFLATED_BYTES_MAX, USUAL_INFLATED_BYTES_MAX};
pub use copy::copy;
pub use header::{BatchHeader, HEADER_BYTES, assign, set_log_append_time, split, verify};
pub use marker::Marker;
pub use partitioner::partition_of_key;
pub use records::{Headers, Record, Records};
pub use validation::{RecordFault, Rejected, Rules, Validated, validate};
pub use writing::{Builder, retain};

use crate::ErrorCode;

/// Why bytes are not an acceptable batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The bytes end before the batch does.
    #[error("the record batch is incomplete")]
    Truncated,
    /// The batch is damaged.
    #[error("the record batch is corrupt: {0}")]
    Corrupt(&'static str),
    /// The batch is intact, but breaks a rule.
    #[error("the record batch is invalid: {0}")]
    Invalid(&'static str),
    /// The record with this index breaks a rule of its topic.
    #[error("record {0} {1}")]
    Record(i32, RecordFault),
    /// See [`Rules::batch_bytes_max`].
    #[error("the record batch is larger than max.message.bytes")]
    TooLarge,
    /// See [`Rules::inflated_bytes_max`].
    #[error("the record batch decompresses to more than max.message.bytes and --memory allow")]
    InflatesTooFar,
}

impl BatchError {
    /// The error that a producer gets.
    pub const fn code(self) -> ErrorCode {
        match self {
            Self::Corrupt(_) => ErrorCode::CORRUPT_MESSAGE,
            Self::Record(_, RecordFault::TooEarly | RecordFault::TooLate) => {
                ErrorCode::INVALID_TIMESTAMP
            }
            Self::Truncated | Self::Invalid(_) | Self::Record(_, RecordFault::MissingKey) => {
                ErrorCode::INVALID_RECORD
            }
            Self::TooLarge | Self::InflatesTooFar => ErrorCode::MESSAGE_TOO_LARGE,
        }
    }
}
