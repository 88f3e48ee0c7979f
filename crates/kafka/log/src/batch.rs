//! A record batch with its place in a partition.

use bytes::{Buf, Bytes};
use quorate_kafka_wire::batch::{self, BatchHeader, Marker, Records};

/// A shorter batch is never in a blob, because a file and its sync would cost more than a second write. Readers rely on this
/// bound, so it must not rise.
pub(crate) const BLOB_BYTES_MIN: usize = 512 << 10;

/// A batch. Its bytes may be those of a log entry, so the offset and the epoch are put into them only when they are copied.
#[derive(Clone)]
pub(crate) struct Batch {
    pub(crate) base_offset: i64,
    /// The offset after its last record.
    pub(crate) end_offset: i64,
    pub(crate) leader_epoch: i32,
    pub(crate) max_timestamp: i64,
    /// Whether it is the marker of an [`Aborted`] transaction.
    pub(crate) is_abort: bool,
    bytes: Bytes,
}

/// A transaction that has records in a partition, and was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aborted {
    /// Its producer.
    pub producer_id: i64,
    /// The offset of its first record.
    pub first_offset: i64,
    /// The offset of its marker.
    pub marker_offset: i64,
    /// All transactions that have begun below this offset had ended with that marker.
    pub(crate) stable_offset: i64,
}

impl Aborted {
    /// What the marker holds beside Kafka's fields.
    pub(crate) fn note(first_offset: i64, stable_offset: i64) -> Vec<u8> {
        [first_offset, stable_offset].map(i64::to_be_bytes).concat()
    }

    /// The marker, in the place of a lost one.
    pub(crate) fn to_marker(self) -> Vec<u8> {
        let Aborted { producer_id, first_offset, marker_offset, stable_offset } = self;
        let marker =
            Marker { producer_id, producer_epoch: 0, commits: false, coordinator_epoch: 0 };
        let mut bytes = marker.to_batch_with(-1, &Aborted::note(first_offset, stable_offset));
        batch::assign(&mut bytes, marker_offset, -1).expect("a batch has a header");
        bytes
    }

    fn in_marker(bytes: &[u8], marker_offset: i64) -> Option<Self> {
        let records = Records::of(bytes).ok()?;
        let mut note = records.iter().next()?.ok()?.value?.get(Marker::NOTE_AT..)?;
        let (first_offset, stable_offset) = (note.try_get_i64().ok()?, note.try_get_i64().ok()?);
        let producer_id = records.header().producer_id;
        Some(Aborted { producer_id, first_offset, marker_offset, stable_offset })
    }
}

impl Batch {
    /// No stored batch is longer, also after a compaction has compressed it again.
    ///
    /// Members below feature level 19 take 125 MiB. Only a feed's record of a large Redis element is longer than that.
    pub(crate) const BYTES_MAX: usize = 200 << 20;

    /// A batch that has its offset and epoch in its bytes.
    pub(crate) fn parse(bytes: Bytes) -> Option<Self> {
        let header = Batch::header_of(&bytes)?;
        Some(Batch::new(bytes, &header, header.base_offset, header.leader_epoch))
    }

    pub(crate) fn new(bytes: Bytes, header: &BatchHeader, base_offset: i64, epoch: i32) -> Self {
        let end_offset = base_offset.saturating_add(i64::from(header.last_offset_delta) + 1);
        let max_timestamp = header.max_timestamp;
        let is_abort = header.is_control() && Aborted::in_marker(&bytes, base_offset).is_some();
        Batch { base_offset, end_offset, leader_epoch: epoch, max_timestamp, is_abort, bytes }
    }

    /// The header, if the bytes are exactly one batch.
    pub(crate) fn header_of(bytes: &[u8]) -> Option<BatchHeader> {
        let header = BatchHeader::parse(bytes).ok()?;
        let has_length = header.size_bytes == bytes.len() && bytes.len() <= Batch::BYTES_MAX;
        (has_length && header.last_offset_delta >= 0).then_some(header)
    }

    /// The transaction that this marker aborts, if that has records.
    pub(crate) fn aborted(&self) -> Option<Aborted> {
        self.is_abort.then(|| Aborted::in_marker(&self.bytes, self.base_offset))?
    }

    pub(crate) fn is_marker(&self) -> bool {
        BatchHeader::parse(&self.bytes).is_ok_and(|it| it.is_control())
    }

    /// The producer, if these are records of a transaction.
    pub(crate) fn transactional_producer(&self) -> Option<i64> {
        let header = BatchHeader::parse(&self.bytes).ok()?;
        (header.is_transactional() && !header.is_control()).then_some(header.producer_id)
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// The bytes as their entry has them, without the offset and the epoch.
    pub(crate) fn as_logged(&self) -> &[u8] {
        &self.bytes
    }

    /// Adds the batch as a fetch returns it.
    pub(crate) fn write_to(&self, output: &mut Vec<u8>) {
        output.reserve(self.len());
        let records = self.write_header_to(output);
        output.extend_from_slice(records);
    }

    /// Adds only the header, and returns the bytes that must follow it.
    pub(crate) fn write_header_to(&self, output: &mut Vec<u8>) -> &[u8] {
        let (header, records) = self.bytes.split_at(batch::HEADER_BYTES);
        let begin = output.len();
        output.extend_from_slice(header);
        batch::assign(&mut output[begin..], self.base_offset, self.leader_epoch)
            .expect("a batch has a header");
        records
    }

    pub(crate) fn to_vec(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.len());
        self.write_to(&mut bytes);
        bytes
    }
}
