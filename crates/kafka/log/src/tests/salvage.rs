//! The batches behind a lost entry are kept at their offsets, or named.

use super::*;
use crate::entry::{Change, Entry};
use crate::{EntryRemains, PartitionReplay};

/// The entry of a batch of two records.
fn sent(producer: i64, epoch: i16, sequence: i32) -> Bytes {
    let mut builder = Builder::default();
    builder.producer(producer, epoch, sequence).record(0, None, None).record(0, None, None);
    let bytes = builder.finish(Compression::None);
    let append = Append { batch: bytes.into(), segment_ms: u64::MAX, ..Append::default() };
    Entry { time_ms: 0, change: Some(Change::Append(append)) }.to_bytes()
}

/// The position, offset and size of a filler.
type Filled = (usize, i64, i32);

/// The fillers, and the refused batches.
fn mend(entries: Vec<EntryRemains>) -> (Vec<Filled>, Vec<(i64, u64)>) {
    let mended = PartitionReplay::of(&Replica::open(&MemoryVfs::new()).state).mend(entries);
    let fillers = mended.fillers.into_iter().map(|(at, it)| (at, it.offset, it.records));
    (fillers.collect(), mended.refused.into_iter().collect())
}

fn sound(producer: i64, sequence: i32) -> EntryRemains {
    EntryRemains::Sound(sent(producer, 0, sequence))
}

#[test]
fn the_later_batches_of_a_producer_stay_whatever_is_left_of_its_lost_one() {
    for left in [sent(7, 0, 2), Bytes::new(), sent(7, 0, 66), sent(7, 4, 2), sent(71, 0, 2)] {
        let entries = vec![sound(7, 0), EntryRemains::Damaged(left), sound(8, 0), sound(7, 4)];
        assert_eq!(mend(entries), (vec![(1, 2, 2)], Vec::new()));
    }
}

#[test]
fn each_gap_gets_a_lost_entry_and_a_batch_without_one_is_named() {
    let lost = || EntryRemains::Damaged(Bytes::new());
    let both = vec![lost(), lost(), sound(7, 2), sound(8, 4)];
    assert_eq!(mend(both), (vec![(0, 0, 4), (1, 4, 2)], Vec::new()));
    let in_a_row = vec![lost(), EntryRemains::Damaged(sent(7, 0, 2)), sound(7, 4)];
    assert_eq!(mend(in_a_row), (vec![(0, 0, 4)], Vec::new()));
    let too_few = vec![lost(), sound(7, 2), sound(8, 2), sound(8, 4)];
    assert_eq!(mend(too_few), (vec![(0, 0, 2)], vec![(8, 2)]));
}

#[test]
fn a_batch_that_was_refused_before_and_sent_again_shows_no_gap() {
    let entries = vec![EntryRemains::Damaged(Bytes::new()), sound(7, 2), sound(7, 0), sound(7, 2)];
    assert_eq!(mend(entries), (Vec::new(), Vec::new()));
}
