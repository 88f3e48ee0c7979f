//! A hash of the keys, values and deadlines in a store, to compare replicas.
//!
//! Replicas remove expired keys, expired fields and garbage at different times. So the hash covers only what commands can see
//! at the store's time, and leaves out the indexes that are derived from it. The outboxes of feeds have a hash of their own,
//! because earlier versions compute only the first.

use bytes::Bytes;
use quorate_engine::{AnyView, Engine, EngineError, View};
use sha2::{Digest, Sha256};

use super::Store;
use super::elements::{Elements, NAMES, PACK_OFFSET};
use super::layout::{self, ELEMENT_PREFIX_BYTES, RecordKind};
use super::named::name_in;
use super::value::Value;
use crate::command::{Kind, UnixMillis};
use crate::database::Database;
use crate::slot::Slot;
use crate::wire::Stored;

impl Store {
    /// Prepares the digest of all that is [committed](Store::commit). Computing it reads the whole store, on any thread.
    pub fn prepare_digest(&self) -> impl FnOnce() -> Result<u64, EngineError> + Send + use<> {
        let (view, slots, now) = (self.engine.view(), self.meta.slots.clone(), self.meta.now);
        let databases = self.meta.databases.clone();
        move || {
            let mut walk = Walk { view: &view, now, hash: Sha256::new(), dropped: Vec::new() };
            for record in slots.iter().flat_map(|slots| view.scan(layout::slots(*slots))) {
                let (raw, record) = record?;
                match layout::place(&raw)? {
                    RecordKind::Dropped(slot, _) if !record.is_empty() => {
                        walk.dropped.push((slot, record))
                    }
                    RecordKind::Value(id, position, key) => {
                        let Some(database) = databases.with_id(id) else { continue };
                        walk.dropped.retain(|(slot, _)| *slot == position.slot());
                        let (key, value) = Value::with_key(key, record)?;
                        walk.value(database, &key, &value)?;
                    }
                    _ => {}
                }
            }
            Ok(walk.finish())
        }
    }

    /// The same for the feeds: their states, their undelivered changes, and the large values that they are owed.
    pub fn prepare_outbox_digest(
        &self,
    ) -> impl FnOnce() -> Result<u64, EngineError> + Send + use<> {
        let (view, now, captures) = (self.engine.view(), self.meta.now, &self.meta.captures);
        let (states, mut ranges) = (captures.encode(), Vec::new());
        for outbox in &captures.outboxes {
            ranges.extend(
                (outbox.first < outbox.next).then(|| self.changes_below(outbox, outbox.next)),
            );
            ranges.extend(self.job_bounds(outbox));
        }
        move || {
            let mut walk = Walk { view: &view, now, hash: Sha256::new(), dropped: Vec::new() };
            walk.add([&states, &[], &[]]);
            for record in ranges.into_iter().flat_map(|bounds| view.scan(bounds)) {
                let (raw, record) = record?;
                walk.add([&raw, &record, &[]]);
            }
            Ok(walk.finish())
        }
    }
}

struct Walk<'a> {
    view: &'a AnyView,
    now: UnixMillis,
    hash: Sha256,
    /// The ranges of records that are garbage (`garbage.rs`). In each slot their notes come before the values.
    dropped: Vec<(Slot, Bytes)>,
}

impl Walk<'_> {
    fn add(&mut self, parts: [&[u8]; 3]) {
        for part in parts {
            self.hash.update((part.len() as u64).to_le_bytes());
            self.hash.update(part);
        }
    }

    fn finish(self) -> u64 {
        self.hash.finalize()[..8].iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
    }

    fn value(&mut self, database: Database, key: &[u8], value: &Value) -> Result<(), EngineError> {
        if !value.is_live(self.now) {
            return Ok(());
        }
        self.hash.update(database.suffix());
        let head = Value { data: Bytes::new(), ..*value }.encode();
        let Some(elements) = Elements::apart(key, value)? else {
            let skipped = if value.is_packed { PACK_OFFSET } else { 0 };
            self.add([key, &head, value.data.get(skipped..).unwrap_or_default()]);
            return Ok(());
        };
        self.add([key, &head, &elements.string_bytes.to_le_bytes()]);
        let bounds = match elements.kind {
            Kind::Hash | Kind::Set | Kind::SortedSet => elements.family(NAMES),
            _ => layout::elements(elements.slot, elements.id, None),
        };
        for record in self.view.scan(bounds) {
            let (raw, record) = record?;
            let deadline = match elements.expiring {
                0 => Bytes::new(),
                _ => self
                    .view
                    .get(&elements.deadline_key(name_in(&raw)?.1.borrowed()))?
                    .unwrap_or_default(),
            };
            let has_expired =
                deadline.first_chunk().is_some_and(|it| u64::from_le_bytes(*it) <= self.now.0);
            let covers = |(_, note): &(Slot, Bytes)| {
                let (first, last) = note.split_at(note.len() / 2);
                (first..=last).contains(&&raw[..])
            };
            if !has_expired && !self.dropped.iter().any(covers) {
                self.add([&raw[ELEMENT_PREFIX_BYTES - 1..], &record, &deadline]);
            }
        }
        Ok(())
    }
}
