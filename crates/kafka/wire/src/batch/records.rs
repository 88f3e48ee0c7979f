//! The records inside a batch.

use std::borrow::Cow;

use super::{BatchError, BatchHeader, INFLATED_BYTES_MAX};
use crate::codec::take_varint;

/// The decompressed records of one batch.
#[derive(Clone, Debug)]
pub struct Records<'a> {
    header: BatchHeader,
    pub(super) bytes: Cow<'a, [u8]>,
}

/// One record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The batch's base offset plus the record's delta.
    pub offset: i64,
    /// The time that a consumer sees, in milliseconds since 1970.
    pub timestamp: i64,
    /// The key, which may be null.
    pub key: Option<&'a [u8]>,
    /// The value. Null is a tombstone in a compacted topic.
    pub value: Option<&'a [u8]>,
    pub(super) headers: &'a [u8],
    /// The whole record with its length, as the batch has it.
    pub(super) encoded: &'a [u8],
}

/// The names and values of a record's headers.
#[derive(Clone, Debug)]
pub struct Headers<'a>(&'a [u8]);

impl<'a> Records<'a> {
    /// Decompresses the batch at the start of `batch`. The CRC is not checked: see [`verify`](super::verify).
    ///
    /// # Errors
    /// If the batch is incomplete, or cannot be decompressed within the limit.
    pub fn of(batch: &'a [u8]) -> Result<Self, BatchError> {
        Self::within(batch, INFLATED_BYTES_MAX)
    }

    /// The same, with a lower limit for the records of a compressed batch.
    pub(super) fn within(batch: &'a [u8], bytes_max: usize) -> Result<Self, BatchError> {
        let header = BatchHeader::parse(batch)?;
        let bytes = header.compression()?.decompress(header.payload(batch)?, bytes_max)?;
        Ok(Self { header, bytes })
    }

    /// The batch's header.
    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The records in order. If one is malformed, or their number is not the header's, an error is the last item.
    pub fn iter(&self) -> impl Iterator<Item = Result<Record<'_>, BatchError>> {
        let (mut rest, mut count_left) = (&self.bytes[..], self.header.record_count);
        std::iter::from_fn(move || {
            let record = match (count_left, rest.is_empty()) {
                (0, true) => return None,
                (1.., false) => take_record(&mut rest, &self.header)
                    .ok_or(BatchError::Invalid("a record is malformed")),
                _ => Err(BatchError::Invalid("its record count is wrong")),
            };
            (rest, count_left) = if record.is_ok() { (rest, count_left - 1) } else { (&[][..], 0) };
            Some(record)
        })
    }
}

impl<'a> Record<'a> {
    /// The record's headers.
    pub const fn headers(&self) -> Headers<'a> {
        Headers(self.headers)
    }

    /// The size of the record without the length before it.
    pub(super) fn body_bytes(&self) -> usize {
        let mut encoded = self.encoded;
        take_bytes(&mut encoded).flatten().map_or(0, <[u8]>::len)
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = (&'a [u8], Option<&'a [u8]>);

    fn next(&mut self) -> Option<Self::Item> {
        Some((take_bytes(&mut self.0)??, take_bytes(&mut self.0)?))
    }
}

fn take_record<'a>(input: &mut &'a [u8], header: &BatchHeader) -> Option<Record<'a>> {
    let start = *input;
    let mut fields = take_bytes(input)??;
    let _attributes = fields.split_off_first()?;
    let create_time = header.base_timestamp.wrapping_add(take_signed(&mut fields, i64::BITS)?);
    let offset = header.base_offset.checked_add(take_signed(&mut fields, i32::BITS)?)?;
    let key = take_bytes(&mut fields)?;
    let value = take_bytes(&mut fields)?;
    let header_count = u32::try_from(take_signed(&mut fields, i32::BITS)?).ok()?;
    let mut headers = Headers(fields);
    for _ in 0..header_count {
        headers.next()?;
    }
    headers.0.is_empty().then_some(Record {
        offset,
        timestamp: if header.has_log_append_time() { header.max_timestamp } else { create_time },
        key,
        value,
        headers: fields,
        encoded: &start[..start.len() - input.len()],
    })
}

/// The outer `None` means malformed, the inner one null.
fn take_bytes<'a>(input: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match take_signed(input, i32::BITS)? {
        -1 => Some(None),
        length => input.split_off(..usize::try_from(length).ok()?).map(Some),
    }
}

/// A varint in zigzag encoding.
fn take_signed(input: &mut &[u8], bits: u32) -> Option<i64> {
    take_varint(input, bits).map(|zigzag| (zigzag >> 1) as i64 ^ -((zigzag & 1) as i64))
}
