//! What the clients of one partition have learned, and whether it is consistent.
//!
//! Each record has an id of its own, which decides its key and whether it is a tombstone. The id is its timestamp.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use quorate_kafka_wire::batch::{self, Builder, Compression, Records};

const KEYS: i64 = 23;

#[derive(Default)]
pub(crate) struct History {
    pub(crate) is_compacted: bool,
    ids: BTreeMap<i64, i64>,
    offsets: BTreeMap<i64, i64>,
    refused: BTreeSet<i64>,
    /// The highest end offset that a client was told.
    pub(crate) end_offset: i64,
    /// The offset and the leader epoch of the record that was fetched last.
    pub(crate) last_fetched: Option<(i64, i32)>,
}

/// A record as it was fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fetched {
    pub(crate) offset: i64,
    pub(crate) id: i64,
    pub(crate) leader_epoch: i32,
}

fn is_tombstone(id: i64) -> bool {
    id % 5 == 0
}

/// A batch with these records, and with a producer's id and sequence number.
pub(crate) fn batch_of(ids: Range<i64>, producer: Option<(i64, i32)>, scale: usize) -> Bytes {
    let (mut builder, value) = (Builder::default(), vec![0; 40 * scale - 35]);
    producer.into_iter().for_each(|(id, sequence)| _ = builder.producer(id, 0, sequence));
    for id in ids {
        builder.record(id, Some(&[(id % KEYS) as u8]), (!is_tombstone(id)).then_some(&value));
    }
    builder.finish(Compression::None).into()
}

pub(crate) fn records_in(bytes: &[u8]) -> Vec<Fetched> {
    let mut all = Vec::new();
    for batch in batch::split(bytes) {
        let (header, bytes) = batch.expect("a fetch has whole batches");
        batch::verify(bytes).expect("a fetched batch is sound");
        for record in Records::of(bytes).expect("it is sound").iter() {
            let batch::Record { offset, timestamp: id, .. } = record.expect("it is sound");
            all.push(Fetched { offset, id, leader_epoch: header.leader_epoch });
        }
    }
    all
}

impl History {
    pub(crate) fn offset_of(&self, id: i64) -> Option<i64> {
        self.offsets.get(&id).copied()
    }

    pub(crate) fn see(&mut self, offset: i64, id: i64) -> Result<(), String> {
        self.end_offset = self.end_offset.max(offset + 1);
        if *self.ids.entry(offset).or_insert(id) != id {
            return Err(format!("a record has changed at offset {offset}"));
        }
        if *self.offsets.entry(id).or_insert(offset) != offset {
            return Err(format!("a producer's record appears twice, once at offset {offset}"));
        }
        self.check_refused(id)
    }

    pub(crate) fn refuse(&mut self, id: i64) -> Result<(), String> {
        self.refused.insert(id);
        self.check_refused(id)
    }

    /// Takes the records of a fetch from an offset before the end.
    pub(crate) fn see_fetch(&mut self, from: i64, records: &[Fetched]) -> Result<(), String> {
        let offsets: Vec<i64> =
            records.iter().map(|it| it.offset).filter(|it| *it >= from).collect();
        let has_no_gap = offsets.iter().copied().eq((from..).take(offsets.len().max(1)));
        if records.is_empty() || !offsets.is_sorted() || !(self.is_compacted || has_no_gap) {
            return Err(format!("a fetch from {from} skips records: {offsets:?}"));
        }
        self.last_fetched = records.last().map(|it| (it.offset, it.leader_epoch));
        records.iter().try_for_each(|it| self.see(it.offset, it.id))
    }

    /// Checks all records of a replica, once every append has its answer. Returns how many were compacted away.
    pub(crate) fn check_all(&mut self, start: i64, records: &[Fetched]) -> Result<usize, String> {
        records.iter().try_for_each(|it| self.see(it.offset, it.id))?;
        let present: BTreeSet<i64> = records.iter().map(|it| it.offset).collect();
        let missing = self.ids.range(start..).filter(|(offset, _)| !present.contains(offset));
        let missing: Vec<i64> = missing.map(|(offset, _)| *offset).collect();
        if !self.is_compacted && !missing.is_empty() {
            return Err(format!("acknowledged records are lost: {missing:?}"));
        }
        let last_written: BTreeMap<_, _> = self.ids.values().map(|id| (id % KEYS, *id)).collect();
        let last_present: BTreeMap<_, _> = records.iter().map(|it| (it.id % KEYS, it.id)).collect();
        for (key, id) in last_written.into_iter().filter(|_| self.is_compacted) {
            if last_present.get(&key).map_or(!is_tombstone(id), |it| *it != id) {
                return Err(format!("key {key} has lost its last value"));
            }
        }
        Ok(missing.len())
    }

    fn check_refused(&self, id: i64) -> Result<(), String> {
        match self.offset_of(id).filter(|_| self.refused.contains(&id)) {
            Some(offset) => Err(format!("a refused record appears at offset {offset}")),
            None => Ok(()),
        }
    }
}
