//! Slots of a store in a [snapshot](quorate_engine::snapshot): for another replica, and for the new shard of a split.
//!
//! The chunks are [numbered](Framing::Numbered). The head is the store's record about itself, and the records are those of the
//! slots.

use std::sync::Arc;

use bytes::Bytes;
use quorate_engine::snapshot::{Contents, Flaw, Framing, KeyRange, Salvage, Salvaged, Writer};
pub use quorate_engine::snapshot::{Reader as SnapshotReader, SnapshotError};
use quorate_engine::{AnyView, EngineError, View};

use super::counts::is_count_record;
use super::databases::Databases;
use super::layout::{self, META_KEY, RecordKind, place};
use super::lost;
use super::meta::Meta;
use super::value::Value;
use crate::large::LARGE_TOTAL_BYTES_MAX;
use crate::slot::{Slot, SlotRange};

/// Fills a map from the chunks of a snapshot.
pub type SnapshotWriter = Writer<SnapshotContents>;

/// What a store learns from a snapshot.
#[derive(Default)]
pub struct SnapshotContents {
    /// The slots that are in it, in order.
    slots: Vec<SlotRange>,
    marker: Option<Bytes>,
}

/// Has the damaged slots be empty in a snapshot.
#[derive(Debug)]
struct SlotSalvage {
    slots: Vec<SlotRange>,
    databases: Databases,
    /// The slot with the outboxes that the record about the store counts, if it has any.
    outboxes_in: Option<Slot>,
}

/// Reads the slots that `meta` names.
pub(super) fn reader(
    view: AnyView,
    meta: &Meta,
    applied: &[u8],
    chunk_bytes_max: usize,
) -> SnapshotReader {
    let mut reader =
        SnapshotReader::new(view, Framing::Numbered, meta.encode(applied), chunk_bytes_max);
    let first_slot = meta.slots.first().map(|it| it.first);
    reader.ranges = meta.held_slots().map(layout::slots).collect();
    reader.salvage = Some(Arc::new(SlotSalvage {
        slots: meta.slots.clone(),
        databases: meta.databases.clone(),
        outboxes_in: first_slot.filter(|_| !meta.captures.outboxes.is_empty()),
    }));
    reader
}

impl Salvage for SlotSalvage {
    fn examine(&self, view: &AnyView) -> (Vec<KeyRange>, Salvaged) {
        let (mut ranges, mut skipped, mut keys_left) = (Vec::new(), Vec::new(), 0);
        for slot in self.slots.iter().flat_map(|it| it.iter()) {
            let alone = SlotRange { first: slot, last: slot };
            let read = self.count_keys(view, alone).map(|count| keys_left += count);
            // A slot without counts has no records.
            let is_empty = || view.get(&layout::count_key(slot)) == Ok(None);
            match read.is_err_and(|it| it.is_damage()) {
                true if is_empty() => {}
                true if self.outboxes_in != Some(slot) => skipped.push(slot),
                _ => ranges.push(layout::slots(alone)),
            }
        }
        let skipped = (!skipped.is_empty()).then(|| lost::in_words(skipped.iter().copied()));
        (ranges, Salvaged { keys_left, skipped })
    }
}

impl SlotSalvage {
    fn count_keys(&self, view: &AnyView, slots: SlotRange) -> Result<u64, EngineError> {
        view.scan(layout::slots(slots)).try_fold(0, |count, record| {
            Ok(match place(&record?.0)? {
                RecordKind::Value(id, ..) if self.databases.with_id(id).is_some() => count + 1,
                _ => count,
            })
        })
    }
}

impl Contents for SnapshotContents {
    fn framing(&self) -> Framing {
        Framing::Numbered
    }

    fn value_bytes_max(&self) -> usize {
        LARGE_TOTAL_BYTES_MAX + 64
    }

    fn take_head(&mut self, head: &Bytes) -> Result<Option<Bytes>, Flaw> {
        let (meta, applied) = Meta::decode(head)?;
        (self.slots, self.marker) = (meta.held_slots().collect(), Some(applied));
        Ok(Some(Bytes::from_static(META_KEY)))
    }

    fn take_record(&mut self, key: &Bytes, value: &Bytes) -> Result<(), Flaw> {
        let slot = match place(key)? {
            RecordKind::Count(slot) if is_count_record(value) => slot,
            RecordKind::Size(slot, _) if matches!(value.len(), 8 | 16) => slot,
            RecordKind::Dropped(slot, _) | RecordKind::Element(slot, _) => slot,
            RecordKind::Import(slot) => slot,
            RecordKind::Watch(_, position) if value.len() == 16 => position.slot(),
            RecordKind::Deadline(slot, ..) => slot,
            RecordKind::Value(_, position, key) => {
                Value::with_key(key, value.clone())?;
                position.slot()
            }
            _ => return Err(Flaw::Inconsistent("a record is of an unknown kind")),
        };
        match self.slots.iter().any(|range| range.contains(slot)) {
            true => Ok(()),
            false => Err(Flaw::Inconsistent("a record is of a slot that is not in it")),
        }
    }

    fn marker(&self) -> Option<Bytes> {
        self.marker.clone()
    }
}
