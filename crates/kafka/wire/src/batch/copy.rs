//! Turns the batches of another cluster into batches that can be stored here at the same offsets.
//!
//! A partition's batches cover all offsets. So each gap in the source gets a commit marker without a producer, whose batch spans
//! the gap. An empty batch would be shorter, but librdkafka takes a fetch without any record for a sign of too small a buffer.

use std::ops::Range;

use super::compression::GZIP_LEVEL;
use super::header::{DELETE_HORIZON, TRANSACTIONAL};
use super::writing::{assemble, put_bytes, put_signed};
use super::{BatchError, BatchHeader, Marker, Records, split, verify};

/// The most offsets in one batch.
const SPAN_MAX: i64 = i32::MAX as i64;
/// A copy ends before the batch with which it would have more bytes, unless that is its first,
const STORED_BYTES_MAX: usize = 6 << 20;
/// and after the batch with which it has decompressed so many.
const INFLATED_BYTES_MAX: usize = 32 << 20;

/// Batches without producers that cover `offsets`, or a beginning of them if that is much work. They have the records of `source`
/// from the first offset on, with their offsets, timestamps and compression.
///
/// # Errors
/// If a batch is damaged, is a control batch, is out of order, reaches beyond `offsets`, or decompresses beyond `bytes_max`.
pub fn copy(source: &[u8], offsets: Range<i64>, bytes_max: usize) -> Result<Vec<u8>, BatchError> {
    if offsets.start < 0 || offsets.end < offsets.start {
        return Err(BatchError::Invalid("its offsets are no range"));
    }
    let (mut output, mut next, mut inflated) = (Vec::new(), offsets.start, 0);
    for batch in split(source) {
        let (_, bytes) = batch?;
        let header = verify(bytes)?;
        let overlaps = header.base_offset < next && next > offsets.start;
        if header.is_control() {
            return Err(BatchError::Invalid("it has a flag that only a broker may set"));
        }
        if overlaps
            || header.base_offset < 0
            || header.last_offset_delta < 0
            || !(next..offsets.end).contains(&header.last_offset())
        {
            return Err(BatchError::Invalid("its offsets are out of order"));
        }
        fill(&mut output, next..header.base_offset);
        let is_full = !output.is_empty() && output.len() + bytes.len() > STORED_BYTES_MAX;
        if is_full || inflated >= INFLATED_BYTES_MAX {
            return Ok(output);
        }
        next = next.max(header.base_offset);
        match adopt(bytes, next, bytes_max, &mut inflated)? {
            Some(batch) => output.extend_from_slice(&batch),
            None => fill(&mut output, next..header.last_offset() + 1),
        }
        next = header.last_offset() + 1;
    }
    fill(&mut output, next..offsets.end);
    Ok(output)
}

/// The batch from an offset on, without its producer, whose id may be another's here. None if it has no records there.
fn adopt(
    batch: &[u8],
    from: i64,
    bytes_max: usize,
    inflated: &mut usize,
) -> Result<Option<Vec<u8>>, BatchError> {
    let records = Records::within(batch, bytes_max)?;
    let old = *records.header();
    let mut header = BatchHeader {
        base_offset: from,
        attributes: old.attributes & !(TRANSACTIONAL | DELETE_HORIZON),
        last_offset_delta: (old.last_offset() - from) as i32,
        max_timestamp: i64::MIN,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        record_count: 0,
        ..old
    };
    let (is_cut, mut kept, mut next) = (from > old.base_offset, Vec::new(), old.base_offset);
    for record in records.iter() {
        let record = record?;
        if !(next..=old.last_offset()).contains(&record.offset) {
            return Err(BatchError::Invalid("its offsets are out of order"));
        }
        next = record.offset + 1;
        *inflated += record.encoded.len();
        if record.offset < from {
            continue;
        }
        header.record_count += 1;
        header.max_timestamp = header.max_timestamp.max(record.timestamp);
        if is_cut {
            let mut fields = vec![0];
            put_signed(&mut fields, record.timestamp.wrapping_sub(old.base_timestamp));
            put_signed(&mut fields, record.offset - from);
            put_bytes(&mut fields, record.key);
            put_bytes(&mut fields, record.value);
            put_signed(&mut fields, record.headers().count() as i64);
            fields.extend_from_slice(record.headers);
            put_bytes(&mut kept, Some(&fields));
        }
    }
    Ok(match header.record_count {
        0 => None,
        _ if is_cut => Some(assemble(header, &kept, old.compression()?, GZIP_LEVEL)),
        _ => {
            let mut whole = batch.to_vec();
            header.seal(&mut whole);
            Some(whole)
        }
    })
}

/// Covers a gap, unless the output gets too long.
fn fill(output: &mut Vec<u8>, mut gap: Range<i64>) {
    let marker =
        Marker { producer_id: -1, producer_epoch: -1, commits: true, coordinator_epoch: 0 };
    while !gap.is_empty() && output.len() < STORED_BYTES_MAX {
        let span = SPAN_MAX.min(gap.end - gap.start);
        output.extend_from_slice(&marker.spanning(gap.start, (span - 1) as i32, -1));
        gap.start += span;
    }
}
