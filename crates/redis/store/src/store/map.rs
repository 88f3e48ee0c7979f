//! The map as the store sees it: what the engine holds, under the changes that it was not given yet.

use std::cmp::Ordering;

use bytes::Bytes;
use quorate_engine::{EngineError, View};

use super::budget::{Budget, cost};
use super::layout::Bounds;
use super::pending::Pending;

/// The value of a record.
pub(super) fn get(
    view: &impl View,
    pending: &Pending,
    key: &[u8],
) -> Result<Option<Bytes>, EngineError> {
    pending.budget.check()?;
    let record = match pending.get(key) {
        Some(change) => change.clone(),
        None => view.get(key)?,
    };
    pending.budget.add_traffic(cost(key, record.as_deref().unwrap_or_default()));
    Ok(record)
}

/// The keys of the first records of a range, up to a number of records or bytes, and whether the range has no others.
pub(super) fn first_keys(
    view: &impl View,
    pending: &Pending,
    bounds: Bounds,
    records_max: usize,
    bytes_max: u64,
) -> Result<(Vec<Bytes>, bool), EngineError> {
    let (mut keys, mut bytes) = (Vec::new(), 0);
    for record in scan(view, pending, bounds) {
        let (key, value) = record?;
        // A key from the engine may keep its value in memory.
        keys.push(Bytes::copy_from_slice(&key));
        bytes += cost(&key, &value);
        if keys.len() >= records_max || bytes > bytes_max {
            return Ok((keys, false));
        }
    }
    Ok((keys, true))
}

/// The records of a range in order. The range must not be empty by its bounds alone.
pub(super) fn scan<'a, V: View>(
    view: &'a V,
    pending: &'a Pending,
    bounds: Bounds,
) -> impl Iterator<Item = Result<(Bytes, Bytes), EngineError>> + use<'a, V> {
    merge(pending.range(bounds.clone()), view.scan(bounds), Ordering::Less)
        .map(|record| counted(&pending.budget, record?))
}

/// The same from the last record to the first.
pub(super) fn scan_back<'a, V: View>(
    view: &'a V,
    pending: &'a Pending,
    bounds: Bounds,
) -> impl Iterator<Item = Result<(Bytes, Bytes), EngineError>> + use<'a, V> {
    merge(pending.range(bounds.clone()).rev(), view.scan(bounds).rev(), Ordering::Greater)
        .map(|record| counted(&pending.budget, record?))
}

fn counted(budget: &Budget, (key, value): (Bytes, Bytes)) -> Result<(Bytes, Bytes), EngineError> {
    budget.add_traffic(cost(&key, &value));
    budget.check().map(|()| (key, value))
}

/// What is held, under the changes. Both come in the same order, in which the earlier of two keys is `first` to the other.
fn merge<'a>(
    changes: impl Iterator<Item = (&'a Bytes, &'a Option<Bytes>)>,
    held: impl Iterator<Item = Result<(Bytes, Bytes), EngineError>>,
    first: Ordering,
) -> impl Iterator<Item = Result<(Bytes, Bytes), EngineError>> {
    let (mut changes, mut held) = (changes.peekable(), held.peekable());
    std::iter::from_fn(move || {
        loop {
            let is_change = match (changes.peek(), held.peek()) {
                (None, _) | (_, Some(Err(_))) => return held.next(),
                (Some(_), None) => true,
                (Some((changed, _)), Some(Ok((held_key, _)))) => {
                    let order = (*changed).cmp(held_key);
                    if order == Ordering::Equal {
                        held.next();
                    }
                    order == Ordering::Equal || order == first
                }
            };
            if !is_change {
                return held.next();
            }
            if let Some((key, Some(value))) = changes.next() {
                return Some(Ok((key.clone(), value.clone())));
            }
        }
    })
}
