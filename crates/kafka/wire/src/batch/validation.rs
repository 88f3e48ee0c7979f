//! What a broker checks before it appends a producer's batch.

use bytes::Bytes;

use super::header::{DELETE_HORIZON, LOG_APPEND_TIME};
use super::{BatchError, BatchHeader, Records, verify};

/// What a topic's configs demand of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The largest batch as it is sent: `max.message.bytes`.
    pub batch_bytes_max: usize,
    /// Whether every record needs a key, as in a compacted topic.
    pub keys_required: bool,
}

/// A batch that may be appended: it has at least one record, its offsets count up from 0, and its header tells the truth.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Validated {
    /// The header of `bytes`.
    pub header: BatchHeader,
    /// The batch as it was sent, except that a wrong maximum timestamp or timestamp type has been corrected.
    pub bytes: Bytes,
}

/// Checks that `bytes` are exactly one batch that a producer may send, and reads all its records.
///
/// The caller still decides about the producer's id and sequence, and about [`BatchHeader::is_transactional`].
///
/// # Errors
/// The first rule that the batch breaks.
pub fn validate(mut bytes: Bytes, rules: Rules) -> Result<Validated, BatchError> {
    let size_bytes = BatchHeader::parse(&bytes)?.size_bytes;
    if size_bytes < bytes.len() {
        return Err(BatchError::Invalid(
            "a request has one batch for each partition, and nothing after it",
        ));
    }
    if size_bytes == bytes.len() && size_bytes > rules.batch_bytes_max {
        return Err(BatchError::TooLarge);
    }
    let mut header = verify(&bytes)?;
    check_header(&header)?;
    // The topic decides whose time counts, so Kafka ignores a producer's flag.
    if header.has_log_append_time() {
        header.attributes &= !LOG_APPEND_TIME;
        bytes = resealed(&mut header, &bytes);
    }
    let mut max_timestamp = i64::MIN;
    for (record, index) in Records::of(&bytes)?.iter().zip(0..) {
        let record = record?;
        if record.offset != i64::from(index) {
            return Err(BatchError::Invalid("its offset deltas do not count up from 0"));
        }
        if rules.keys_required && record.key.is_none() {
            return Err(BatchError::MissingKey(index));
        }
        max_timestamp = max_timestamp.max(record.timestamp);
    }
    // Older Sarama leaves the maximum unset. Retention and searches by time rely on it.
    if header.max_timestamp != max_timestamp {
        header.max_timestamp = max_timestamp;
        bytes = resealed(&mut header, &bytes);
    }
    Ok(Validated { header, bytes })
}

fn resealed(header: &mut BatchHeader, batch: &[u8]) -> Bytes {
    let mut corrected = batch.to_vec();
    header.seal(&mut corrected);
    corrected.into()
}

fn check_header(header: &BatchHeader) -> Result<(), BatchError> {
    let broken_rule = if header.base_offset != 0 {
        "its base offset is not 0"
    } else if header.record_count < 1 {
        "it has no records"
    } else if header.last_offset_delta != header.record_count - 1 {
        "its last offset delta does not match its record count"
    } else if header.is_control() || header.attributes & DELETE_HORIZON != 0 {
        "it has a flag that only a broker may set"
    } else if header.producer_id >= 0 && header.base_sequence < 0 {
        "it has a producer id but no sequence number"
    } else {
        return Ok(());
    };
    Err(BatchError::Invalid(broken_rule))
}
