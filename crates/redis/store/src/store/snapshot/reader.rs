//! From a view to chunks.

use std::ops::Bound;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_engine::{AnyView, EngineError, View};

use super::{CHECKSUM_BYTES, HEAD_BYTES, SNAPSHOT_FORMAT, SnapshotInfo};
use crate::slot::{Slot, SlotRange};
use crate::store::databases::Databases;
use crate::store::layout::RecordKind;
use crate::store::meta::Meta;
use crate::store::{layout, lost};

/// Cuts some slots of a view into chunks.
#[derive(Clone, Debug)]
pub struct SnapshotReader {
    view: AnyView,
    info: SnapshotInfo,
    /// The slots whose records are read.
    sources: Vec<SlotRange>,
    /// The slots whose keys are left out; none unless that was asked for.
    skipped: Option<Vec<Slot>>,
    keys_left: Option<u64>,
    databases: Databases,
    /// The slot with the outboxes that the record about the store counts, if it has any.
    outboxes_in: Option<Slot>,
    body_bytes_max: usize,
    at: SnapshotMark,
}

/// A place between two chunks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotMark {
    number: u64,
    checksum: u32,
    /// What did not fit into the chunks before.
    rest: Bytes,
    /// The range of slots that is being read, and the last record of it that was.
    range: usize,
    last_key: Option<Bytes>,
    is_over: bool,
}

impl SnapshotMark {
    /// The number of chunks before it.
    pub fn chunk(&self) -> u64 {
        self.number
    }
}

impl SnapshotReader {
    pub(in crate::store) fn new(
        view: AnyView,
        meta: Meta,
        applied: Bytes,
        chunk_bytes_max: usize,
    ) -> Self {
        let info = SnapshotInfo { now: meta.now, slots: meta.slots.clone(), applied };
        let first_slot = meta.slots.first().map(|it| it.first);
        let outboxes_in = first_slot.filter(|_| !meta.captures.outboxes.is_empty());
        let databases = meta.databases.clone();
        let meta = meta.encode(&info.applied);
        let mut first = BytesMut::with_capacity(4 + meta.len());
        first.put_u32_le(meta.len() as u32);
        first.put_slice(&meta);
        SnapshotReader {
            view,
            sources: info.slots.clone(),
            skipped: None,
            keys_left: None,
            databases,
            outboxes_in,
            info,
            body_bytes_max: chunk_bytes_max.saturating_sub(HEAD_BYTES + CHECKSUM_BYTES).max(1),
            at: SnapshotMark {
                number: 0,
                checksum: 0,
                rest: first.freeze(),
                range: 0,
                last_key: None,
                is_over: false,
            },
        }
    }

    /// What the snapshot is of.
    pub fn info(&self) -> &SnapshotInfo {
        &self.info
    }

    /// Has the damaged slots be empty in the snapshot. It reads the whole view, and must come before the first chunk.
    pub fn skip_damage(&mut self) {
        if self.skipped.is_some() {
            return;
        }
        let (mut sources, mut skipped, mut keys) = (Vec::new(), Vec::new(), 0);
        for slot in self.info.slots.iter().flat_map(|it| it.iter()) {
            let alone = SlotRange { first: slot, last: slot };
            let read = self.count_keys(alone).map(|count| keys += count);
            // A slot without counts has no records.
            let is_empty = || self.view.get(&layout::count_key(slot)) == Ok(None);
            match read.is_err_and(|it| it.is_damage()) {
                true if is_empty() => {}
                true if self.outboxes_in != Some(slot) => skipped.push(slot),
                _ => sources.push(alone),
            }
        }
        (self.sources, self.skipped, self.keys_left) = (sources, Some(skipped), Some(keys));
    }

    /// How many keys the snapshot has without the damaged slots, once those were looked for.
    pub fn keys_left(&self) -> Option<u64> {
        self.keys_left
    }

    fn count_keys(&self, slots: SlotRange) -> Result<u64, EngineError> {
        self.view.scan(layout::slots(slots)).try_fold(0, |count, record| {
            Ok(match layout::place(&record?.0)? {
                RecordKind::Value(id, ..) if self.databases.with_id(id).is_some() => count + 1,
                _ => count,
            })
        })
    }

    /// The keys that are left out, in words.
    pub fn skipped(&self) -> Option<String> {
        let slots = self.skipped.as_ref().filter(|it| !it.is_empty())?;
        Some(lost::in_words(slots.iter().copied()))
    }

    /// Whether the last chunk was read.
    pub fn is_over(&self) -> bool {
        self.at.is_over
    }

    /// The place before the next chunk.
    pub fn mark(&self) -> SnapshotMark {
        self.at.clone()
    }

    /// Goes back to a place that it was at: the same chunks follow again.
    pub fn rewind(&mut self, mark: SnapshotMark) {
        self.at = mark;
    }

    /// The next chunk; none after the last.
    ///
    /// # Errors
    /// What the engine could not read. The reader is where it was.
    pub fn read(&mut self) -> Result<Option<Bytes>, EngineError> {
        if self.at.is_over {
            return Ok(None);
        }
        let mut at = self.at.clone();
        let mut chunk = BytesMut::with_capacity((self.body_bytes_max + 64).min(1 << 20));
        chunk.put_u8(SNAPSHOT_FORMAT);
        chunk.put_u64_le(at.number);
        chunk.put_u8(0);
        self.fill(&mut at, &mut chunk)?;
        chunk[HEAD_BYTES - 1] = u8::from(at.is_over);
        at.checksum = crc32c::crc32c_append(at.checksum, &chunk);
        chunk.put_u32_le(at.checksum);
        at.number += 1;
        self.at = at;
        Ok(Some(chunk.freeze()))
    }

    /// Adds as much as fits.
    fn fill(&self, at: &mut SnapshotMark, chunk: &mut BytesMut) -> Result<(), EngineError> {
        let end = HEAD_BYTES + self.body_bytes_max;
        let mut put = |piece: Bytes| {
            let mut piece = piece;
            let fits = piece.len().min(end - chunk.len());
            chunk.put_slice(&piece.split_to(fits));
            piece
        };
        at.rest = put(at.rest.clone());
        while at.rest.is_empty() {
            let Some(slots) = self.sources.get(at.range) else {
                at.is_over = true;
                return Ok(());
            };
            let (start, end) = layout::slots(*slots);
            let start = at.last_key.clone().map_or(start, Bound::Excluded);
            for record in self.view.scan((start, end)) {
                let (key, value) = record?;
                at.rest = put(encode(&key, &value));
                at.last_key = Some(key);
                if !at.rest.is_empty() {
                    return Ok(());
                }
            }
            (at.range, at.last_key) = (at.range + 1, None);
        }
        Ok(())
    }
}

fn encode(key: &[u8], value: &[u8]) -> Bytes {
    let mut record = BytesMut::with_capacity(8 + key.len() + value.len());
    record.put_u32_le(key.len() as u32);
    record.put_u32_le(value.len() as u32);
    record.put_slice(key);
    record.put_slice(value);
    record.freeze()
}
