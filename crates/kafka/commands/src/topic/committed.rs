//! Picks the committed batches from a fetch with `read_committed`. The broker sends aborted ones too, and lists their producers.

use std::ops::Range;

use quorate_core::{SortedSet, StableSort};
use quorate_kafka_wire::batch::{self, BatchError, BatchHeader, Marker};
use quorate_kafka_wire::messages::PartitionData;

/// Kafka's number for the isolation level.
pub(crate) const READ_COMMITTED: i8 = 1;

/// What a fetch has brought of one partition.
#[derive(Default)]
pub(crate) struct CommittedRecords<'a> {
    /// The batches that a consumer delivers. Their checksums are right.
    pub(crate) batches: Vec<&'a [u8]>,
    /// The last whole batch of any kind.
    pub(crate) last: Option<BatchHeader>,
}

impl<'a> CommittedRecords<'a> {
    pub(crate) fn of(data: &'a PartitionData) -> Result<Self, BatchError> {
        let mut aborted = Vec::from_iter(data.aborted_transactions.iter().flatten());
        aborted.stable_sort_by_key(|it| it.first_offset);
        let (mut aborted, mut aborting) = (aborted.into_iter().peekable(), SortedSet::new());
        let mut committed = CommittedRecords::default();
        for batch in batch::split(data.records.as_deref().unwrap_or_default()) {
            let (header, bytes) = match batch {
                Err(BatchError::Truncated) => break,
                batch => batch?,
            };
            batch::verify(bytes)?;
            while let Some(begun) = aborted.next_if(|it| it.first_offset <= header.last_offset()) {
                aborting.insert(begun.producer_id);
            }
            if header.is_control() {
                if Marker::of(bytes)?.is_some_and(|marker| !marker.commits) {
                    aborting.remove(&header.producer_id);
                }
            } else if !(header.is_transactional() && aborting.contains(&header.producer_id)) {
                committed.batches.push(bytes);
            }
            committed.last = Some(header);
        }
        Ok(committed)
    }

    /// The offset to fetch next, after a fetch from `offset`.
    pub(crate) fn next_offset(&self, offset: i64) -> i64 {
        self.last.map_or(offset, |it| offset.max(it.last_offset().saturating_add(1)))
    }
}

/// The headers of the whole batches in a fetch.
pub(crate) fn headers(data: &PartitionData) -> impl Iterator<Item = BatchHeader> {
    batch::split(data.records.as_deref().unwrap_or_default()).flatten().map(|(header, _)| header)
}

/// An offset after the last record that compaction has removed from a fetch; none if it has all offsets from `offset` on.
pub(crate) fn holes_end(data: &PartitionData, mut offset: i64) -> Option<i64> {
    let mut end = None;
    for header in headers(data) {
        let next = header.last_offset().saturating_add(1);
        if !header.is_control() && header.record_count <= header.last_offset_delta {
            end = Some(next);
        } else if header.base_offset > offset {
            end = Some(header.base_offset);
        }
        offset = offset.max(next);
    }
    end
}

/// The beginning of a fetch, up to the last batch that ends within these offsets; none if no batch does.
pub(crate) fn cut_to(data: &PartitionData, offsets: Range<i64>) -> Option<PartitionData> {
    let records = data.records.as_ref()?;
    let (mut length, mut has_any) = (0, false);
    let batches = batch::split(records).map_while(Result::ok);
    for (header, bytes) in batches.take_while(|(it, _)| it.last_offset() < offsets.end) {
        length += bytes.len();
        has_any |= header.last_offset() >= offsets.start;
    }
    has_any.then(|| PartitionData { records: Some(records.slice(..length)), ..data.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fetch_is_cut_before_the_holes_beyond_an_offset() {
        let marker =
            Marker { producer_id: 1, producer_epoch: 0, commits: true, coordinator_epoch: 0 };
        let at = |offset| {
            let mut bytes = marker.to_batch(0);
            batch::assign(&mut bytes, offset, 0).unwrap();
            bytes
        };
        let records = Some([3, 5, 9].map(at).concat().into());
        let data = PartitionData { records, ..PartitionData::default() };
        assert_eq!(holes_end(&data, 3), Some(9));
        assert_eq!(holes_end(&cut_to(&data, 3..7).unwrap(), 3), Some(5));
        assert!(cut_to(&data, 6..9).is_none() && cut_to(&data, 3..3).is_none());
    }
}
