//! The control record that ends a transaction in a partition.

use super::header::CONTROL;
use super::{BatchError, Builder, Compression, Records};

/// The version of a control record's key, and of a marker's value.
const VERSION: [u8; 2] = [0, 0];

/// The end of a transaction. It is a batch of one record, so it takes one offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The producer whose transaction ends.
    pub producer_id: i64,
    /// The producer's epoch.
    pub producer_epoch: i16,
    /// Whether the transaction commits. Otherwise it aborts.
    pub commits: bool,
    /// The epoch of the coordinator that decided.
    pub coordinator_epoch: i32,
}

impl Marker {
    /// Where the note of [`Marker::to_batch_with`] begins in the record's value.
    pub const NOTE_AT: usize = 6;

    /// The marker in the batch at the start of `batch`. None for other batches, and for a marker that compaction has emptied.
    ///
    /// # Errors
    /// If the batch is malformed.
    pub fn of(batch: &[u8]) -> Result<Option<Self>, BatchError> {
        let header = super::BatchHeader::parse(batch)?;
        if !header.is_control() {
            return Ok(None);
        }
        let records = Records::of(batch)?;
        let Some(record) = records.iter().next().transpose()? else { return Ok(None) };
        let malformed = BatchError::Invalid("a control record is malformed");
        let commits = match record.key {
            Some([_, _, 0, kind @ (0 | 1), ..]) => *kind == 1,
            Some([_, _, _, _, ..]) => return Ok(None),
            _ => return Err(malformed),
        };
        let epoch = record.value.and_then(|it| it.get(2..)?.first_chunk()).ok_or(malformed)?;
        Ok(Some(Self {
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            commits,
            coordinator_epoch: i32::from_be_bytes(*epoch),
        }))
    }

    /// The batch, with the base offset 0.
    pub fn to_batch(self, timestamp_ms: i64) -> Vec<u8> {
        self.to_batch_with(timestamp_ms, &[])
    }

    /// The same, with a note at the end of the record's value. Clients do not read it.
    pub fn to_batch_with(self, timestamp_ms: i64, note: &[u8]) -> Vec<u8> {
        self.build((0, 0), timestamp_ms, note)
    }

    /// A batch that covers several offsets. The marker has the last.
    pub(super) fn spanning(self, base_offset: i64, last_delta: i32, timestamp_ms: i64) -> Vec<u8> {
        self.build((base_offset, last_delta), timestamp_ms, &[])
    }

    /// A batch that takes the offsets of lost records, and has none for a consumer. It is no part of a transaction.
    pub fn for_lost(base_offset: i64, last_delta: i32) -> Vec<u8> {
        let marker =
            Marker { producer_id: -1, producer_epoch: -1, commits: true, coordinator_epoch: 0 };
        let mut batch = marker.spanning(base_offset, last_delta, -1);
        // A consumer ignores this leader epoch.
        super::assign(&mut batch, base_offset, -1).expect("a marker is a batch");
        batch
    }

    /// The same for a batch that is yet to be appended. It keeps the producer's sequence, so that the next batch follows it.
    pub fn in_place_of(lost: &super::BatchHeader) -> Vec<u8> {
        let mut batch = Marker::for_lost(0, lost.last_offset_delta);
        let mut header = super::BatchHeader::parse(&batch).expect("a marker is a batch");
        (header.producer_id, header.producer_epoch) = (lost.producer_id, lost.producer_epoch);
        header.base_sequence = lost.base_sequence;
        header.seal(&mut batch);
        batch
    }

    fn build(
        self,
        (base_offset, last_delta): (i64, i32),
        timestamp_ms: i64,
        note: &[u8],
    ) -> Vec<u8> {
        let key = [VERSION, [0, self.commits.into()]].concat();
        let value = [&VERSION[..], &self.coordinator_epoch.to_be_bytes(), note].concat();
        let mut builder = Builder::default();
        builder.producer(self.producer_id, self.producer_epoch, -1);
        if self.producer_id >= 0 {
            builder.transactional();
        }
        builder.header.attributes |= CONTROL;
        (builder.header.base_offset, builder.header.last_offset_delta) =
            (base_offset, last_delta - 1);
        builder.record(timestamp_ms, Some(&key), Some(&value)).finish(Compression::None)
    }
}
