//! What a broker checks before it appends a producer's batch.

use bytes::Bytes;

use super::compression::GZIP_LEVEL;
use super::header::{DELETE_HORIZON, LOG_APPEND_TIME};
use super::writing::assemble;
use super::{BatchError, BatchHeader, Compression, Records, USUAL_INFLATED_BYTES_MAX, verify};

/// The most records that a rejection names. A small compressed batch can hold millions.
const NAMED_RECORDS_MAX: usize = 1 << 15;
/// The timestamp of a record that has none.
const NO_TIMESTAMP: i64 = -1;

/// What a topic's configs demand of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The largest batch as it is sent, and as it is stored: `max.message.bytes`.
    pub batch_bytes_max: usize,
    /// The most that a compressed batch holds, up to [`INFLATED_BYTES_MAX`](super::INFLATED_BYTES_MAX).
    pub inflated_bytes_max: usize,
    /// Whether every record needs a key, as in a compacted topic.
    pub keys_required: bool,
    /// The largest record in a compressed batch: `max.decompressed.message.bytes`.
    pub inflated_record_bytes_max: usize,
    /// The earliest timestamp of a record.
    pub timestamp_min: i64,
    /// The latest timestamp of a record.
    pub timestamp_max: i64,
    /// The compression that the batch is stored with; none keeps the producer's.
    pub compression: Option<Compression>,
    /// The level for a batch that is converted to gzip, from 1 to 9.
    pub gzip_level: u32,
}

/// The rule of a topic that one record breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordFault {
    /// See [`Rules::keys_required`].
    #[error("has no key, which a compacted topic requires")]
    MissingKey,
    /// See [`Rules::timestamp_min`].
    #[error("has an earlier timestamp than message.timestamp.before.max.ms allows")]
    TooEarly,
    /// See [`Rules::timestamp_max`].
    #[error("has a later timestamp than message.timestamp.after.max.ms allows")]
    TooLate,
}

/// Why a batch may not be appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejected {
    /// The error for the whole batch.
    pub error: BatchError,
    /// The indexes of the records that break a rule, in order. It is empty if the fault is the batch's.
    pub records: Vec<(i32, RecordFault)>,
}

/// A batch that may be appended: it has at least one record, its offsets count up from 0, and its header tells the truth.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Validated {
    /// The header of `bytes`.
    pub header: BatchHeader,
    /// The batch in its topic's compression. A wrong maximum timestamp or timestamp type has been corrected.
    pub bytes: Bytes,
}

impl Rules {
    /// The rules that accept every sound batch of a usual size as it is.
    pub const NONE: Rules = Rules {
        batch_bytes_max: usize::MAX,
        inflated_bytes_max: USUAL_INFLATED_BYTES_MAX,
        keys_required: false,
        inflated_record_bytes_max: usize::MAX,
        timestamp_min: i64::MIN,
        timestamp_max: i64::MAX,
        compression: None,
        gzip_level: GZIP_LEVEL,
    };
}

impl From<BatchError> for Rejected {
    fn from(error: BatchError) -> Self {
        Rejected { error, records: Vec::new() }
    }
}

/// Checks that `bytes` are exactly one batch that a producer may send, and reads all its records.
///
/// The caller still decides about the producer's id and sequence, and about [`BatchHeader::is_transactional`].
///
/// # Errors
/// The first rule that the batch breaks, or else the records that break one.
pub fn validate(mut bytes: Bytes, rules: Rules) -> Result<Validated, Rejected> {
    let size_bytes = BatchHeader::parse(&bytes)?.size_bytes;
    if size_bytes < bytes.len() {
        return Err(BatchError::Invalid(
            "a request has one batch for each partition, and nothing after it",
        )
        .into());
    }
    if size_bytes == bytes.len() && size_bytes > rules.batch_bytes_max {
        return Err(BatchError::TooLarge.into());
    }
    let mut header = verify(&bytes)?;
    check_header(&header)?;
    // The topic decides whose time counts, so Kafka ignores a producer's flag.
    if header.has_log_append_time() {
        header.attributes &= !LOG_APPEND_TIME;
        bytes = resealed(&mut header, &bytes);
    }
    let (records, sent) =
        (Records::within(&bytes, rules.inflated_bytes_max)?, header.compression()?);
    let max_timestamp = check_records(&records, &rules, sent != Compression::None)?;
    if let Some(wanted) = rules.compression.filter(|wanted| *wanted != sent) {
        // No reader here could decompress such a batch.
        if records.bytes.len() > rules.inflated_bytes_max {
            return Err(BatchError::InflatesTooFar.into());
        }
        header.max_timestamp = max_timestamp;
        let mut converted = assemble(header, &records.bytes, wanted, rules.gzip_level);
        if converted.len() > rules.batch_bytes_max {
            return Err(BatchError::TooLarge.into());
        }
        converted.shrink_to_fit();
        return Ok(Validated { header: BatchHeader::parse(&converted)?, bytes: converted.into() });
    }
    drop(records);
    // Older Sarama leaves the maximum unset. Retention and searches by time rely on it.
    if header.max_timestamp != max_timestamp {
        header.max_timestamp = max_timestamp;
        bytes = resealed(&mut header, &bytes);
    }
    Ok(Validated { header, bytes })
}

/// Returns the highest timestamp.
fn check_records(records: &Records<'_>, rules: &Rules, is_inflated: bool) -> Result<i64, Rejected> {
    let (mut max_timestamp, mut faults) = (i64::MIN, Vec::new());
    let limits_records = is_inflated && records.bytes.len() > rules.inflated_record_bytes_max;
    for (record, index) in records.iter().zip(0_i32..) {
        let record = record?;
        if record.offset != i64::from(index) {
            return Err(BatchError::Invalid("its offset deltas do not count up from 0").into());
        }
        if limits_records && record.body_bytes() > rules.inflated_record_bytes_max {
            let why = "a record is larger than max.decompressed.message.bytes";
            return Err(BatchError::Invalid(why).into());
        }
        max_timestamp = max_timestamp.max(record.timestamp);
        let fault = match record.timestamp {
            _ if rules.keys_required && record.key.is_none() => RecordFault::MissingKey,
            time if time < rules.timestamp_min && time != NO_TIMESTAMP => RecordFault::TooEarly,
            time if time > rules.timestamp_max => RecordFault::TooLate,
            _ => continue,
        };
        faults.push((index, fault));
        if faults.len() == NAMED_RECORDS_MAX {
            break;
        }
    }
    // As in Kafka, a wrong timestamp decides the error code, wherever its record is.
    match faults.iter().copied().min_by_key(|(_, fault)| *fault == RecordFault::MissingKey) {
        Some((index, fault)) => {
            Err(Rejected { error: BatchError::Record(index, fault), records: faults })
        }
        None => Ok(max_timestamp),
    }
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
