//! What the clients of one partition have learned, and whether it is consistent.
//!
//! Each record has an id of its own, which decides its key. The id begins its value, and is the timestamp of a tombstone.

use std::ops::Range;

use bytes::{Buf as _, Bytes};
use quorate_core::{SortedMap, SortedSet};
use quorate_kafka_wire::batch::{self, Builder, Compression, Records};

use super::policy::Policy;

/// How many keys are written again and again.
const KEYS: i64 = 23;

pub(super) struct History {
    pub(super) policy: Policy,
    /// How many times larger than usual the records are.
    scale: usize,
    ids: SortedMap<i64, i64>,
    offsets: SortedMap<i64, i64>,
    refused: SortedSet<i64>,
    /// The highest end offset that a client was told.
    pub(super) end_offset: i64,
    /// The offset and the leader epoch of the record that was fetched last.
    pub(super) last_fetched: Option<(i64, i32)>,
}

/// The fields of an idempotent producer in a batch.
#[derive(Clone, Copy)]
pub(super) struct Sequence {
    pub(super) producer: i64,
    pub(super) epoch: i16,
    pub(super) first: i32,
}

/// A record as it was fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fetched {
    offset: i64,
    id: i64,
    leader_epoch: i32,
}

impl History {
    pub(super) fn new(policy: Policy, scale: usize) -> Self {
        let (ids, offsets, refused) = Default::default();
        History { policy, scale, ids, offsets, refused, end_offset: 0, last_fetched: None }
    }

    /// A batch with these records.
    pub(super) fn batch(&self, ids: Range<i64>, sequence: Option<Sequence>) -> Bytes {
        let (mut builder, mut value) = (Builder::default(), vec![0; 40 * self.scale - 32]);
        if let Some(Sequence { producer, epoch, first }) = sequence {
            builder.producer(producer, epoch, first);
        }
        for id in ids {
            value[..8].copy_from_slice(&id.to_be_bytes());
            let value = (!self.is_tombstone(id)).then_some(&value[..]);
            builder.record(id, Some(&key_of(id).to_be_bytes()), value);
        }
        builder.finish(Compression::None).into()
    }

    pub(super) fn offset_of(&self, id: i64) -> Option<i64> {
        self.offsets.get(&id).copied()
    }

    pub(super) fn see(&mut self, offset: i64, id: i64) -> Result<(), String> {
        self.end_offset = self.end_offset.max(offset + 1);
        if *self.ids.entry(offset).or_insert(id) != id {
            return Err(format!("a record has changed at offset {offset}"));
        }
        if *self.offsets.entry(id).or_insert(offset) != offset {
            return Err(format!("a producer's record appears twice, once at offset {offset}"));
        }
        self.check_refused(id)
    }

    pub(super) fn refuse(&mut self, id: i64) -> Result<(), String> {
        self.refused.insert(id);
        self.check_refused(id)
    }

    /// Takes the records of a fetch from an offset before the end.
    pub(super) fn see_fetch(&mut self, from: i64, records: &[Fetched]) -> Result<(), String> {
        check_order(records)?;
        let offsets: Vec<i64> =
            records.iter().map(|it| it.offset).filter(|it| *it >= from).collect();
        let has_no_gap = offsets.iter().copied().eq((from..).take(offsets.len().max(1)));
        if records.is_empty() || !(self.policy == Policy::Compacted || has_no_gap) {
            return Err(format!("a fetch from {from} skips records: {offsets:?}"));
        }
        self.last_fetched = records.last().map(|it| (it.offset, it.leader_epoch));
        records.iter().try_for_each(|it| self.see(it.offset, it.id))
    }

    /// Checks all records of a replica, once every append has its answer. Returns how many were compacted away.
    pub(super) fn check_all(&mut self, start: i64, records: &[Fetched]) -> Result<usize, String> {
        check_order(records)?;
        records.iter().try_for_each(|it| self.see(it.offset, it.id))?;
        let present: SortedSet<i64> = records.iter().map(|it| it.offset).collect();
        let kept = self.ids.range(if self.policy.trims() { start } else { 0 }..);
        let missing: Vec<i64> = kept.map(|it| *it.0).filter(|it| !present.contains(it)).collect();
        if self.policy == Policy::Compacted {
            self.check_last_values(records)?;
        } else if !missing.is_empty() {
            return Err(format!("acknowledged records are lost: {missing:?}"));
        }
        Ok(missing.len())
    }

    fn check_last_values(&self, records: &[Fetched]) -> Result<(), String> {
        let last_written: SortedMap<_, _> =
            self.ids.values().map(|id| (key_of(*id), *id)).collect();
        let last_present: SortedMap<_, _> =
            records.iter().map(|it| (key_of(it.id), it.id)).collect();
        for (key, id) in last_written {
            if last_present.get(&key).map_or(!self.is_tombstone(id), |it| *it != id) {
                return Err(format!("key {key} has lost its last value"));
            }
        }
        Ok(())
    }

    fn check_refused(&self, id: i64) -> Result<(), String> {
        match self.offset_of(id).filter(|_| self.refused.contains(&id)) {
            Some(offset) => Err(format!("a refused record appears at offset {offset}")),
            None => Ok(()),
        }
    }

    fn is_tombstone(&self, id: i64) -> bool {
        self.policy == Policy::Compacted && id % 5 == 0
    }
}

pub(super) fn records_in(bytes: &[u8]) -> Vec<Fetched> {
    let mut all = Vec::new();
    for batch in batch::split(bytes) {
        let (header, bytes) = batch.expect("a fetch has whole batches");
        batch::verify(bytes).expect("a fetched batch is sound");
        for record in Records::of(bytes).expect("it is sound").iter() {
            let batch::Record { offset, timestamp, value, .. } = record.expect("it is sound");
            let id = value.map_or(timestamp, |mut value| value.get_i64());
            all.push(Fetched { offset, id, leader_epoch: header.leader_epoch });
        }
    }
    all
}

/// Some keys have one value and a later tombstone. No further write hides such a value if a replica has kept it.
fn key_of(id: i64) -> i64 {
    match id % 10 {
        1 => -id,
        5 if id > 34 => 34 - id,
        _ => id % KEYS,
    }
}

fn check_order(records: &[Fetched]) -> Result<(), String> {
    let falls =
        |it: &&[Fetched]| it[0].offset >= it[1].offset || it[0].leader_epoch > it[1].leader_epoch;
    match records.windows(2).find(falls) {
        Some(pair) => Err(format!("a replica's records are out of order: {pair:?}")),
        None => Ok(()),
    }
}
