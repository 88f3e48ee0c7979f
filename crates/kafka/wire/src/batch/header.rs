//! The header of a batch, and what can be done without reading its records.

use bytes::{Buf, BufMut};

use super::{BatchError, Compression};

/// The size of a batch without records.
pub const HEADER_BYTES: usize = 61;

/// The base offset and the length are not counted in the length.
const LENGTH_END: usize = 12;
const FORMAT_AT: usize = 16;
const CRC_END: usize = 21;
const FORMAT: u8 = 2;

pub(super) const COMPRESSION: i16 = 0b111;
pub(super) const LOG_APPEND_TIME: i16 = 1 << 3;
pub(super) const TRANSACTIONAL: i16 = 1 << 4;
pub(super) const CONTROL: i16 = 1 << 5;
pub(super) const DELETE_HORIZON: i16 = 1 << 6;

/// The fields before a batch's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// The offset that the batch's first record had when it was appended.
    pub base_offset: i64,
    /// The size of the whole batch, at least [`HEADER_BYTES`].
    pub size_bytes: usize,
    /// The epoch of the leader that appended the batch.
    pub leader_epoch: i32,
    /// The CRC-32C of everything after it.
    pub crc: u32,
    /// The compression and the flags, which the methods decode.
    pub attributes: i16,
    /// The last offset minus the base offset. Compaction does not change it.
    pub last_offset_delta: i32,
    /// What the records' timestamps are relative to, in milliseconds since 1970.
    pub base_timestamp: i64,
    /// The largest timestamp of a record, in milliseconds since 1970.
    pub max_timestamp: i64,
    /// -1 unless the producer is idempotent.
    pub producer_id: i64,
    /// -1 unless the producer is idempotent.
    pub producer_epoch: i16,
    /// The sequence number of the first record. -1 unless the producer is idempotent.
    pub base_sequence: i32,
    /// The number of records.
    pub record_count: i32,
}

impl BatchHeader {
    /// Reads the first [`HEADER_BYTES`] of `bytes`. The records need not follow, and the CRC is not checked.
    ///
    /// # Errors
    /// If the header is incomplete, has another format, or has an impossible length.
    pub fn parse(mut bytes: &[u8]) -> Result<Self, BatchError> {
        // A message in an older format can be shorter than this header.
        if bytes.get(FORMAT_AT).is_some_and(|&format| format != FORMAT) {
            return Err(BatchError::Invalid("only format 2 is supported"));
        }
        if bytes.len() < HEADER_BYTES {
            return Err(BatchError::Truncated);
        }
        let base_offset = bytes.get_i64();
        let size_bytes = usize::try_from(bytes.get_i32()).unwrap_or(0) + LENGTH_END;
        if size_bytes < HEADER_BYTES {
            return Err(BatchError::Corrupt("it is shorter than its header"));
        }
        let leader_epoch = bytes.get_i32();
        bytes.advance(1);
        Ok(Self {
            base_offset,
            size_bytes,
            leader_epoch,
            crc: bytes.get_u32(),
            attributes: bytes.get_i16(),
            last_offset_delta: bytes.get_i32(),
            base_timestamp: bytes.get_i64(),
            max_timestamp: bytes.get_i64(),
            producer_id: bytes.get_i64(),
            producer_epoch: bytes.get_i16(),
            base_sequence: bytes.get_i32(),
            record_count: bytes.get_i32(),
        })
    }

    /// The last offset that the batch covers.
    pub const fn last_offset(&self) -> i64 {
        self.base_offset.saturating_add(self.last_offset_delta as i64)
    }

    /// The sequence number at the last offset, or -1. Sequences wrap to 0 after `i32::MAX`.
    pub const fn last_sequence(&self) -> i32 {
        if self.base_sequence < 0 {
            -1
        } else {
            self.base_sequence.wrapping_add(self.last_offset_delta) & i32::MAX
        }
    }

    /// How the records are compressed.
    ///
    /// # Errors
    /// If the attributes name no known compression.
    pub const fn compression(&self) -> Result<Compression, BatchError> {
        Compression::from_code(self.attributes & COMPRESSION)
    }

    /// Whether all records have the broker's time, which is in `max_timestamp`.
    pub const fn has_log_append_time(&self) -> bool {
        self.attributes & LOG_APPEND_TIME != 0
    }

    /// Whether the batch belongs to a transaction.
    pub const fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    /// Whether the batch is a broker's marker, which consumers do not deliver.
    pub const fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    /// The bytes of the records, given the bytes that this header was parsed from.
    pub(super) fn payload<'a>(&self, batch: &'a [u8]) -> Result<&'a [u8], BatchError> {
        batch.get(HEADER_BYTES..self.size_bytes).ok_or(BatchError::Truncated)
    }

    /// Overwrites the start of `batch` with this header, with the true size and CRC.
    pub(super) fn seal(&mut self, batch: &mut [u8]) {
        self.size_bytes = batch.len();
        let mut covered = &mut batch[CRC_END..];
        covered.put_i16(self.attributes);
        covered.put_i32(self.last_offset_delta);
        covered.put_i64(self.base_timestamp);
        covered.put_i64(self.max_timestamp);
        covered.put_i64(self.producer_id);
        covered.put_i16(self.producer_epoch);
        covered.put_i32(self.base_sequence);
        covered.put_i32(self.record_count);
        self.crc = crc32c::crc32c(&batch[CRC_END..]);
        let mut start = batch;
        start.put_i64(self.base_offset);
        start.put_i32((self.size_bytes - LENGTH_END) as i32);
        start.put_i32(self.leader_epoch);
        start.put_u8(FORMAT);
        start.put_u32(self.crc);
    }
}

/// Checks the length and the CRC of the batch at the start of `bytes`. Other bytes may follow it.
///
/// # Errors
/// If the batch is incomplete or damaged.
pub fn verify(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
    let header = BatchHeader::parse(bytes)?;
    let covered = bytes.get(CRC_END..header.size_bytes).ok_or(BatchError::Truncated)?;
    if crc32c::crc32c(covered) != header.crc {
        return Err(BatchError::Corrupt("its CRC is wrong"));
    }
    Ok(header)
}

/// The batches in `bytes`, each with its header. CRCs are not checked. An error is the last item.
///
/// Kafka may cut the last batch of a fetch short, which gives [`BatchError::Truncated`].
pub fn split(mut bytes: &[u8]) -> impl Iterator<Item = Result<(BatchHeader, &[u8]), BatchError>> {
    std::iter::from_fn(move || {
        let all = std::mem::take(&mut bytes);
        (!all.is_empty()).then(|| {
            let header = BatchHeader::parse(all)?;
            let (batch, rest) =
                all.split_at_checked(header.size_bytes).ok_or(BatchError::Truncated)?;
            bytes = rest;
            Ok((header, batch))
        })
    })
}

/// Sets the base offset and the leader epoch, which the CRC does not cover. `batch` may be the header alone.
///
/// # Errors
/// If `batch` is shorter than a header.
pub fn assign(batch: &mut [u8], base_offset: i64, leader_epoch: i32) -> Result<(), BatchError> {
    let header = batch.first_chunk_mut::<HEADER_BYTES>().ok_or(BatchError::Truncated)?;
    header[..8].copy_from_slice(&base_offset.to_be_bytes());
    header[LENGTH_END..FORMAT_AT].copy_from_slice(&leader_epoch.to_be_bytes());
    Ok(())
}

/// Gives all records the broker's time, and computes the CRC again. Returns the new header.
///
/// # Errors
/// If the batch is incomplete or damaged: a new CRC would hide the damage.
pub fn set_log_append_time(batch: &mut [u8], timestamp_ms: i64) -> Result<BatchHeader, BatchError> {
    let mut header = verify(batch)?;
    header.attributes |= LOG_APPEND_TIME;
    header.max_timestamp = timestamp_ms;
    let size_bytes = header.size_bytes;
    header.seal(&mut batch[..size_bytes]);
    Ok(header)
}
