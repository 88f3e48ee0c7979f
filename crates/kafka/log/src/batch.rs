//! A record batch with its place in a partition.

use bytes::Bytes;
use quorate_kafka_wire::batch::{self, BatchHeader};

/// A batch. Its bytes may be those of a log entry, so the offset and the epoch are put into them only when they are copied.
#[derive(Clone)]
pub(crate) struct Batch {
    pub(crate) base_offset: i64,
    /// The offset after its last record.
    pub(crate) end_offset: i64,
    pub(crate) leader_epoch: i32,
    pub(crate) max_timestamp: i64,
    bytes: Bytes,
}

impl Batch {
    /// No stored batch is longer, also after a compaction has compressed it again.
    pub(crate) const BYTES_MAX: usize = 2 * batch::INFLATED_BYTES_MAX;

    /// A batch that has its offset and epoch in its bytes.
    pub(crate) fn parse(bytes: Bytes) -> Option<Self> {
        let header = Batch::header_of(&bytes)?;
        Some(Batch::new(bytes, &header, header.base_offset, header.leader_epoch))
    }

    pub(crate) fn new(bytes: Bytes, header: &BatchHeader, base_offset: i64, epoch: i32) -> Self {
        let end_offset = base_offset.saturating_add(i64::from(header.last_offset_delta) + 1);
        let max_timestamp = header.max_timestamp;
        Batch { base_offset, end_offset, leader_epoch: epoch, max_timestamp, bytes }
    }

    /// The header, if the bytes are exactly one batch.
    pub(crate) fn header_of(bytes: &[u8]) -> Option<BatchHeader> {
        let header = BatchHeader::parse(bytes).ok()?;
        let has_length = header.size_bytes == bytes.len() && bytes.len() <= Batch::BYTES_MAX;
        (has_length && header.last_offset_delta >= 0).then_some(header)
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Adds the batch as a fetch returns it.
    pub(crate) fn write_to(&self, output: &mut Vec<u8>) {
        let begin = output.len();
        output.extend_from_slice(&self.bytes);
        batch::assign(&mut output[begin..], self.base_offset, self.leader_epoch)
            .expect("a batch has a header");
    }

    pub(crate) fn to_vec(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.len());
        self.write_to(&mut bytes);
        bytes
    }
}
