//! Commands on all keys of a shard, a part at a time.

use bytes::Bytes;
use quorate_engine::EngineError;

use super::budget::STEP_BYTES;
use super::layout::{self, RecordKind, damaged};
use super::value::Value;
use super::{Store, map};
use crate::command::{KEY_BYTES_MAX, ONLY_LIVE, Scan, UnixMillis};
use crate::pattern;
use crate::reply::Reply;
use crate::slot::{Position, Slot, SlotRange};

/// Once a step of a flush has found so many keys, or the bytes of so many short ones, it leaves further expired ones
/// to the background.
const FOUND_MAX: usize = 1 << 14;

impl Store {
    pub(super) fn scan(&self, now: UnixMillis, scan: &Scan) -> Result<Reply, EngineError> {
        let mut keys = Vec::new();
        let next = self.walk(scan.from, scan.upto, scan.limit, |key, value| {
            let is_asked_for = value.is_live(now)
                && scan.kind.is_none_or(|kind| kind == value.kind)
                && scan.pattern.as_ref().is_none_or(|pattern| pattern::matches(pattern, &key));
            if is_asked_for {
                keys.push(Bytes::copy_from_slice(&key));
            }
            true
        })?;
        Ok(Reply::Keys { keys, next })
    }

    pub(super) fn count(&self, from: Slot, upto: Slot) -> Result<Reply, EngineError> {
        let last = self.last_in_a_row(from, upto);
        let slots = SlotRange::new(from, last);
        slots.map_or(Ok(()), |slots| self.pending.lost.check(slots))?;
        let keys = slots.map_or(0, |slots| self.counts.of(self.selected_id(), slots));
        Ok(Reply::Counted { keys, next: behind(last, upto) })
    }

    pub(super) fn clear(
        &mut self,
        from: Position,
        upto: Slot,
        limit: u32,
    ) -> Result<Reply, EngineError> {
        let (mut found, mut key_bytes) = (Vec::new(), 0);
        // How many expired keys are left differs between replicas, so they must not decide where this ends.
        let (now, counts_all) = (self.meta.now, limit & ONLY_LIVE == 0);
        let next = self.walk(from, upto, limit & !ONLY_LIVE, |key, value| {
            let counts = counts_all || value.is_live(now);
            let has_room = found.len() < FOUND_MAX && key_bytes < FOUND_MAX * KEY_BYTES_MAX;
            if counts || value.lease().is_some() || has_room {
                key_bytes += key.len();
                // Copies, so that the records do not stay in memory.
                found.push((Bytes::copy_from_slice(&key), value.summary()));
            }
            counts
        })?;
        for (key, value) in &found {
            self.write(key, Some(value), None)?;
        }
        Ok(Reply::Counted { keys: found.len() as u64, next })
    }

    /// Visits keys from a place on, those included that have expired, until about so many count, or those that count
    /// have many bytes. Returns where to go on.
    pub(super) fn walk(
        &self,
        from: Position,
        upto: Slot,
        limit: u32,
        mut visit: impl FnMut(Bytes, Value) -> bool,
    ) -> Result<Option<Position>, EngineError> {
        let last = self.last_in_a_row(from.slot(), upto);
        let bytes_max = if self.is_bounded() { STEP_BYTES } else { u64::MAX };
        let mut left = limit.max(1);
        let (mut previous, mut bytes) = (None, 0);
        let partitions = self.counts.partitions(self.selected_id(), from.slot());
        let lost = SlotRange::new(from.slot(), last).and_then(|it| self.pending.lost.first_in(it));
        let is_reached = |slot| slot <= last && lost.as_ref().is_none_or(|(lost, _)| slot < *lost);
        for (id, slot) in partitions.take_while(|(_, slot)| is_reached(*slot)) {
            let start = from.max(Position::before_slot(slot));
            for record in map::scan(&self.engine, &self.pending, layout::values_from(id, start)) {
                let (raw, record) = record?;
                let RecordKind::Value(_, position, key) = layout::place(&raw)? else {
                    return Err(damaged("a slot", "a record is in the wrong place"));
                };
                // A cursor can't tell keys of one hash apart, so they come together.
                if (left == 0 || bytes > bytes_max) && previous != Some(position) {
                    return Ok(Some(position));
                }
                let (key, value) = Value::with_key(key, record)?;
                let cost = value.cost(&key);
                if visit(key, value) {
                    left = left.saturating_sub(1);
                    bytes += cost;
                }
                previous = Some(position);
            }
        }
        match lost {
            Some((slot, damage)) if slot == from.slot() => Err(damage),
            Some((slot, _)) => Ok(Some(Position::before_slot(slot))),
            None => Ok(behind(last, upto)),
        }
    }

    /// The last slot up to `upto` that this store owns together with all those from `first` on.
    fn last_in_a_row(&self, first: Slot, upto: Slot) -> Slot {
        let range = self.meta.slots.iter().find(|range| range.contains(first));
        range.map_or(first, |range| range.last).min(upto)
    }
}

/// Where a walk goes on that has come to the end of a slot.
fn behind(last: Slot, upto: Slot) -> Option<Position> {
    last.next().filter(|next| *next <= upto).map(Position::before_slot)
}
