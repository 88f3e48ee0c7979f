//! The map as the store sees it: what the engine holds, under the changes that it was not given yet.

use std::cmp::Ordering;
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use quorate_engine::{AnyEngine, EngineError, View};

use super::budget::{Budget, cost};
use super::layout::Bounds;
use super::pending::Pending;
use super::tombstone_runs::RUN_MIN;

/// What a scan meets.
enum Met<'a> {
    Record(Result<(Bytes, Bytes), EngineError>),
    /// An uncommitted removal.
    Tombstone(&'a Bytes),
}

/// The value of a record.
pub(super) fn get(
    view: &AnyEngine,
    pending: &Pending,
    key: &[u8],
) -> Result<Option<Bytes>, EngineError> {
    pending.budget.check()?;
    pending.lost.check_record(key)?;
    let record = match pending.get(key) {
        Some(change) => change.clone(),
        None => view.get(key)?,
    };
    pending.budget.add_traffic(cost(key, record.as_deref().unwrap_or_default()));
    Ok(record)
}

/// The keys of the first records of a range, up to a number of records or bytes, and whether the range has no others.
pub(super) fn first_keys(
    view: &AnyEngine,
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
pub(super) fn scan<'a>(
    view: &'a AnyEngine,
    pending: &'a Pending,
    bounds: Bounds,
) -> impl Iterator<Item = Result<(Bytes, Bytes), EngineError>> + use<'a> {
    live_records(pending, bounds, Ordering::Less, |bounds| {
        merge(pending.range(bounds.clone()), view.scan(bounds), Ordering::Less)
    })
}

/// The same from the last record to the first.
pub(super) fn scan_back<'a>(
    view: &'a AnyEngine,
    pending: &'a Pending,
    bounds: Bounds,
) -> impl Iterator<Item = Result<(Bytes, Bytes), EngineError>> + use<'a> {
    live_records(pending, bounds, Ordering::Greater, |bounds| {
        merge(pending.range(bounds.clone()).rev(), view.scan(bounds).rev(), Ordering::Greater)
    })
}

/// The records of a scan that `open` begins, in the order of [`merge`]. It is opened again past each known run of tombstones.
fn live_records<'a, I: Iterator<Item = Met<'a>>>(
    pending: &'a Pending,
    bounds: Bounds,
    order: Ordering,
    open: impl Fn(Bounds) -> I,
) -> impl Iterator<Item = Result<(Bytes, Bytes), EngineError>> {
    let mut scan = Some(open(bounds.clone()));
    std::iter::from_fn(move || {
        if let Bound::Included(first) | Bound::Excluded(first) = &bounds.0
            && let Err(damage) = pending.lost.check_record(first)
        {
            return scan.take().map(|_| Err(damage));
        }
        let (mut run, mut length) = (None::<(Bytes, Bytes)>, 0);
        let record = loop {
            let key = match scan.as_mut().and_then(Iterator::next) {
                Some(Met::Tombstone(key)) => key,
                Some(Met::Record(record)) => break Some(record),
                None => break None,
            };
            length += 1;
            let known = pending.runs.covering(key);
            if let Some(known) = &known {
                scan = bounds_past(&bounds, known, order).map(&open);
                length += RUN_MIN;
            }
            let (first, last) = known.unwrap_or_else(|| (key.clone(), key.clone()));
            run = Some(match run {
                Some((low, high)) => (low.min(first), high.max(last)),
                None => (first, last),
            });
        };
        if let Some((first, last)) = run.filter(|_| length >= RUN_MIN) {
            pending.runs.insert(first, last);
        }
        record.map(|record| counted(&pending.budget, record?))
    })
}

/// What a scan has left of its bounds after a run; none if the run reaches their end.
fn bounds_past(bounds: &Bounds, (first, last): &(Bytes, Bytes), order: Ordering) -> Option<Bounds> {
    let is_inside = |key: &Bytes, end: &Bound<Bytes>| {
        bounds.contains(key) && end.as_ref() != Bound::Included(key)
    };
    match order {
        Ordering::Less => {
            is_inside(last, &bounds.1).then(|| (Bound::Excluded(last.clone()), bounds.1.clone()))
        }
        _ => {
            is_inside(first, &bounds.0).then(|| (bounds.0.clone(), Bound::Excluded(first.clone())))
        }
    }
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
) -> impl Iterator<Item = Met<'a>> {
    let (mut changes, mut held) = (changes.peekable(), held.peekable());
    std::iter::from_fn(move || {
        let is_change = match (changes.peek(), held.peek()) {
            (None, _) | (_, Some(Err(_))) => false,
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
            return held.next().map(Met::Record);
        }
        changes.next().map(|(key, change)| match change {
            Some(value) => Met::Record(Ok((key.clone(), value.clone()))),
            None => Met::Tombstone(key),
        })
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use quorate_core::SortedSet;
    use quorate_engine::{Batch, Engine};

    use super::*;
    use crate::store::random::Random;

    fn key(number: u64) -> Bytes {
        number.to_be_bytes().to_vec().into()
    }

    #[test]
    fn scans_between_removals_take_linear_time() {
        let (mut pending, steps) = (Pending::default(), Cell::new(0));
        for number in 0..1_000 {
            pending.set(key(number), None);
            let open = |bounds| {
                let scan = merge(pending.range(bounds), std::iter::empty(), Ordering::Less);
                scan.inspect(|_| steps.set(steps.get() + 1))
            };
            let all = (Bound::Unbounded, Bound::Unbounded);
            assert_eq!(live_records(&pending, all, Ordering::Less, open).count(), 0);
        }
        assert!(steps.get() < 3_000, "{steps:?}");
    }

    #[test]
    fn scans_agree_with_a_model_through_removals_insertions_commits_and_rollbacks() {
        let (mut engine, mut pending) = (AnyEngine::in_memory(), Pending::default());
        let (mut live, mut committed) = (SortedSet::new(), SortedSet::new());
        let random = &mut Random::new(1);
        for _ in 0..5_000 {
            let first = random.below(200);
            let last = first + 1 + random.below(80);
            match random.below(40) {
                0 => {
                    let mut batch = Batch::default();
                    pending.drain_into(&mut batch);
                    engine.write(&mut batch);
                    committed.clone_from(&live);
                }
                1 => {
                    pending.roll_back();
                    live.clone_from(&committed);
                }
                2..7 => {
                    for number in (first..last).step_by(1 + random.below(2) as usize) {
                        pending.set(key(number), None);
                        live.remove(&key(number));
                    }
                }
                7..17 => {
                    pending.set(key(first), Some(Bytes::new()));
                    live.insert(key(first));
                }
                _ => {
                    let mut bound = |number| {
                        [Bound::Included, Bound::Excluded][random.below(2) as usize](key(number))
                    };
                    let bounds = (bound(first), bound(last));
                    let expected = live.range(bounds.clone()).cloned();
                    assert!(match random.below(2) {
                        0 => scan(&engine, &pending, bounds).map(|it| it.unwrap().0).eq(expected),
                        _ => scan_back(&engine, &pending, bounds)
                            .map(|it| it.unwrap().0)
                            .eq(expected.rev()),
                    });
                }
            }
        }
    }
}
