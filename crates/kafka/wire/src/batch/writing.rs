//! Writing batches: new ones for a producer, and thinner ones for compaction.

use super::compression::GZIP_LEVEL;
use super::header::{COMPRESSION, TRANSACTIONAL};
use super::{BatchError, BatchHeader, Compression, HEADER_BYTES, Record, Records, verify};
use crate::codec::put_varint;

/// Builds a batch as a producer sends it.
#[derive(Clone, Debug)]
pub struct Builder {
    pub(super) header: BatchHeader,
    records: Vec<u8>,
}

impl Default for Builder {
    fn default() -> Self {
        let header = BatchHeader {
            base_offset: 0,
            size_bytes: HEADER_BYTES,
            leader_epoch: -1,
            crc: 0,
            attributes: 0,
            last_offset_delta: -1,
            base_timestamp: -1,
            max_timestamp: -1,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            record_count: 0,
        };
        Self { header, records: Vec::new() }
    }
}

impl Builder {
    /// Makes the batch an idempotent producer's.
    pub fn producer(&mut self, id: i64, epoch: i16, base_sequence: i32) -> &mut Self {
        self.header =
            BatchHeader { producer_id: id, producer_epoch: epoch, base_sequence, ..self.header };
        self
    }

    /// Makes the batch part of its producer's transaction.
    pub fn transactional(&mut self) -> &mut Self {
        self.header.attributes |= TRANSACTIONAL;
        self
    }

    /// Adds a record without headers.
    pub fn record(
        &mut self,
        timestamp_ms: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> &mut Self {
        let header = &mut self.header;
        if header.record_count == 0 {
            (header.base_timestamp, header.max_timestamp) = (timestamp_ms, timestamp_ms);
        }
        header.max_timestamp = header.max_timestamp.max(timestamp_ms);
        header.last_offset_delta += 1;
        header.record_count += 1;

        let (attributes, header_count) = (0, 0);
        let mut fields = vec![attributes];
        put_signed(&mut fields, timestamp_ms.wrapping_sub(header.base_timestamp));
        put_signed(&mut fields, header.last_offset_delta.into());
        put_bytes(&mut fields, key);
        put_bytes(&mut fields, value);
        put_signed(&mut fields, header_count);
        put_bytes(&mut self.records, Some(&fields));
        self
    }

    /// The batch with the records added so far.
    pub fn finish(&self, compression: Compression) -> Vec<u8> {
        assemble(self.header, &self.records, compression, GZIP_LEVEL)
    }
}

/// The batch at the start of `batch`, with only the records that `keep` accepts.
///
/// Offsets, timestamps and the producer's fields stay, so a consumer moves past the removed records even if none is left. The
/// maximum timestamp becomes that of the records left, if there are any. If all are kept, so are the batch's bytes. Otherwise
/// the records are compressed again, and another version of the library may give other bytes for them.
///
/// # Errors
/// If the batch is damaged.
pub fn retain(
    batch: &[u8],
    mut keep: impl FnMut(&Record<'_>) -> bool,
) -> Result<Vec<u8>, BatchError> {
    let old = verify(batch)?;
    let (mut kept, mut record_count, mut max_timestamp) = (Vec::new(), 0, None);
    for record in Records::of(batch)?.iter() {
        let record = record?;
        if keep(&record) {
            kept.extend_from_slice(record.encoded);
            record_count += 1;
            max_timestamp = max_timestamp.max(Some(record.timestamp));
        }
    }
    if record_count == old.record_count {
        return Ok(batch[..old.size_bytes].to_vec());
    }
    let header = BatchHeader {
        record_count,
        max_timestamp: max_timestamp.unwrap_or(old.max_timestamp),
        ..old
    };
    Ok(assemble(header, &kept, old.compression()?, GZIP_LEVEL))
}

pub(super) fn assemble(
    mut header: BatchHeader,
    records: &[u8],
    mut compression: Compression,
    gzip_level: u32,
) -> Vec<u8> {
    let mut batch = vec![0; HEADER_BYTES];
    // Clients expect an empty batch to be uncompressed. Records on which the encoder fails stay uncompressed too.
    if records.is_empty() || compression.compress(records, gzip_level, &mut batch).is_err() {
        compression = Compression::None;
        batch.truncate(HEADER_BYTES);
        batch.extend_from_slice(records);
    }
    header.attributes = header.attributes & !COMPRESSION | compression as i16;
    header.seal(&mut batch);
    batch
}

pub(super) fn put_bytes(output: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_signed(output, bytes.map_or(-1, |bytes| bytes.len() as i64));
    output.extend_from_slice(bytes.unwrap_or_default());
}

/// A varint in zigzag encoding.
pub(super) fn put_signed(output: &mut Vec<u8>, value: i64) {
    put_varint(output, ((value << 1) ^ (value >> 63)) as u64);
}
