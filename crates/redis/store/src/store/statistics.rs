//! Answers the questions for monitoring.
//!
//! A sample may meet expired fields and garbage, in which replicas differ. So its records are not charged (`budget.rs`).

use std::ops::Bound;

use bytes::Bytes;
use quorate_engine::EngineError;

use super::elements::{Elements, ITEMS, NAMES, Outcome};
use super::field_deadlines::DEADLINES;
use super::layout::Bounds;
use super::named::name_in;
use super::value::Value;
use super::{Store, map, stream, task};
use crate::command::{Kind, UnixMillis};
use crate::database::Database;
use crate::reply::Reply;
use crate::slot::{Slot, SlotRange};
use crate::statistics::{Figures, KeyCounts, SAMPLES_MAX, Statistics};

/// After how many bytes a sample ends, however few records it has.
const SAMPLE_BYTES_MAX: u64 = 1 << 20;

impl Store {
    pub(super) fn read_statistics(&self, now: UnixMillis, command: &Statistics) -> Outcome {
        match command {
            Statistics::Slots { from, upto } => Ok(self.figures(now, *from, *upto)),
            Statistics::Size { key, samples } => {
                let Some(value) = self.live(now, key)? else { return Ok(Reply::Missing) };
                let bytes = self.estimate(key, &value, (*samples).clamp(1, SAMPLES_MAX).into())?;
                Ok(Reply::Integer(i64::try_from(bytes).unwrap_or(i64::MAX)))
            }
        }
    }

    fn figures(&self, now: UnixMillis, from: Slot, upto: Slot) -> Reply {
        let Some(owned) = self.meta.slots.iter().find(|range| range.contains(from)) else {
            return Reply::Moved(from);
        };
        let slots = SlotRange { first: from, last: owned.last.min(upto).max(from) };
        let counts = |database| {
            let id = self.id_of(database);
            let keys = self.counts.of(id, slots);
            let is_counted = self.meta.expirations.uncounted.is_none();
            let expiring = is_counted.then(|| self.counts.expiring(id, slots).at(now));
            (keys > 0).then_some((database, KeyCounts { keys, expiring }))
        };
        let is_first = self.meta.slots.first().is_some_and(|range| range.first == from);
        let expired_keys = if is_first { self.meta.expirations.expired_keys } else { 0 };
        let databases = Database::all().filter_map(counts).collect();
        Figures { last: slots.last, expired_keys, databases }.to_reply()
    }

    /// About how many bytes the keys and values of a value's records have in the engine's map.
    fn estimate(&self, key: &[u8], value: &Value, samples: u64) -> Result<u64, EngineError> {
        let own = value.stored_bytes(self.selected_id(), key);
        let Some(elements) = Elements::apart(key, value)? else { return Ok(own) };
        let length = elements.length;
        let scan = |bounds: Bounds| map::scan(&self.engine, &self.pending, bounds).map(weight);
        let family = |family, count| extrapolate(scan(elements.family(family)), samples, count);
        // A member of a sorted set is in its order too.
        let records = 1 + usize::from(elements.kind == Kind::SortedSet);
        let named = || {
            let weights =
                map::scan(&self.engine, &self.pending, elements.family(NAMES)).map(|record| {
                    let (key, value) = record?;
                    let name_bytes = self.long_name_bytes(&elements, &name_in(&key)?.1)?;
                    Ok(((key.len() + value.len()) * records + name_bytes) as u64)
                });
            extrapolate(weights, samples, length)
        };
        let parts = match elements.kind {
            Kind::String => [self.estimate_pages(&elements, samples)?, 0, 0],
            Kind::List => {
                // Before the first element are the tombstones of those that were popped.
                let bounds = (Bound::Included(elements.item_key(0)), elements.family(ITEMS).1);
                [extrapolate(scan(bounds), samples, length)?, 0, 0]
            }
            Kind::Set | Kind::SortedSet => [named()?, 0, 0],
            // So is a field with a deadline.
            Kind::Hash => [named()?, family(DEADLINES, elements.expiring)?.saturating_mul(2), 0],
            Kind::Stream => {
                // Before the first entry are those that were trimmed.
                let entries = elements.family(stream::ENTRIES);
                let entries = map::scan_back(&self.engine, &self.pending, entries).map(weight);
                [extrapolate(entries, samples, length)?, 0, 0]
            }
            Kind::Tasks => {
                let [tasks, index, payloads] = task::RECORDS_OF_A_TASK.map(|it| family(it, length));
                [tasks?, index?, payloads?]
            }
        };
        Ok(parts.into_iter().fold(own, u64::saturating_add))
    }

    /// Pages of zeros have no record, so the sample is spread over the whole string.
    fn estimate_pages(&self, pages: &Elements, samples: u64) -> Result<u64, EngineError> {
        let samples = samples.min(pages.length);
        let spread = (0..samples).map(|place| {
            let key = pages.page_key((place.saturating_mul(pages.length) / samples) as usize);
            let record = map::get(&self.engine, &self.pending, &key)?;
            Ok(record.map_or(0, |record| (key.len() + record.len()) as u64))
        });
        extrapolate(spread, samples, pages.length)
    }
}

fn weight(record: Result<(Bytes, Bytes), EngineError>) -> Result<u64, EngineError> {
    record.map(|(key, value)| (key.len() + value.len()) as u64)
}

/// The sum of at most `count` weights, by the mean of the first so many. If they end earlier, the sum is exact.
fn extrapolate(
    mut weights: impl Iterator<Item = Result<u64, EngineError>>,
    samples: u64,
    count: u64,
) -> Result<u64, EngineError> {
    let (mut taken, mut bytes) = (0, 0);
    while taken < samples.min(count) && bytes < SAMPLE_BYTES_MAX {
        let Some(weight) = weights.next() else { return Ok(bytes) };
        bytes += weight?;
        taken += 1;
    }
    let all = u128::from(bytes) * u128::from(count) / u128::from(taken.max(1));
    Ok(u64::try_from(all).unwrap_or(u64::MAX))
}
