//! Makes a [part](super::part) of a shard that shares the shard's files, from feature level 21 on.
//!
//! Versions are in the order of their keys, so the other keys' versions are four ranges, which the new engine drops. They are
//! most of the bytes. The index is in the order of revisions, and bindings are in that of leases. So their records are removed
//! one by one. The part's versions are read once, to count them.

use std::ops::{Bound, Range};

use bytes::Bytes;
use quorate_engine::{AnyEngine, AnyView, Engine, EngineError, Import, View};

use super::layout::{
    Bounds, HISTORY, INDEX, LIVE, META_KEY, history_bounds, key_of_history, live_bounds,
    place_of_index, split_history,
};
use super::leases::{BINDING, key_of_binding};
use super::meta::Meta;
use super::staged::STAGED;
use super::version::{Change, Version};
use crate::request::KeyRange;

/// So many changes of other keys in a row are dropped as a range, because a scan would stop too long at their tombstones.
const DROPPED_CHANGES_MIN: usize = 16 << 10;

/// Gives an engine the records that a copy would have.
pub(super) fn share(
    view: &AnyView,
    mut meta: Meta,
    range: &KeyRange,
    engine: &mut AnyEngine,
    applied: &[u8],
) -> Result<(), EngineError> {
    let (history, live) = (history_bounds(range), live_bounds(range));
    for pair in history.iter().flat_map(|bounds| view.scan(bounds.clone())) {
        let (raw, record) = pair?;
        meta.bytes += Version::decode(record)?.size(&key_of_history(split_history(&raw)?.0));
    }
    for pair in live.iter().flat_map(|bounds| view.scan(bounds.clone())) {
        let (raw, record) = pair?;
        meta.bytes += Version::decode(record)?.size(&raw[1..]);
        meta.live_keys += 1;
    }
    let runs = long_runs_of_other_changes(view, range)?;
    let dropped = [&around(HISTORY, history)[..], &around(LIVE, live), &runs].concat();
    let mut import = engine.inherit(view, &dropped)?;
    let mut keep_own = |from: Bound<Bytes>, to: Bound<Bytes>| {
        view.scan((from, to)).try_for_each(|pair| match pair? {
            (raw, _) if raw == META_KEY => import.add(raw, meta.encode(applied, false)),
            (raw, record) if is_own(&raw, &record, range)? => Ok(()),
            // A key from a table would keep its whole block in memory.
            (raw, _) => import.remove(Bytes::copy_from_slice(&raw)),
        })
    };
    let mut from = Bound::Unbounded;
    for skipped in [family(HISTORY), family(LIVE)].into_iter().chain(runs) {
        keep_own(from, Bound::Excluded(skipped.start))?;
        from = Bound::Included(skipped.end);
    }
    keep_own(from, Bound::Unbounded)?;
    engine.adopt(import)?;
    // At its first floor, the event loop scans all staged writes, removed ones too. This scan has the engine cache that range.
    engine.scan(family(STAGED)).for_each(drop);
    Ok(())
}

/// Whether a record that is no version belongs to a part. Staged writes do not.
fn is_own(raw: &Bytes, record: &Bytes, range: &KeyRange) -> Result<bool, EngineError> {
    Ok(match raw[0] {
        BINDING => range.holds(key_of_binding(raw)),
        INDEX => range.holds(&Change::decode(record, place_of_index(raw)?)?.key),
        _ => false,
    })
}

/// Ranges of the index, in order. The part never writes there, because its own changes get later revisions.
fn long_runs_of_other_changes(
    view: &AnyView,
    range: &KeyRange,
) -> Result<Vec<Range<Bytes>>, EngineError> {
    let (mut runs, mut run, mut length) = (Vec::new(), Range::<Bytes>::default(), 0);
    for pair in view.scan(family(INDEX)) {
        let (raw, record) = pair?;
        if is_own(&raw, &record, range)? {
            runs.extend((std::mem::take(&mut length) >= DROPPED_CHANGES_MIN).then(|| run.clone()));
            continue;
        }
        if length == 0 {
            run.start = Bytes::copy_from_slice(&raw);
        }
        (run.end, length) = ([&raw[..], &[0]].concat().into(), length + 1);
    }
    runs.extend((length >= DROPPED_CHANGES_MIN).then_some(run));
    Ok(runs)
}

fn family(first: u8) -> Range<Bytes> {
    Bytes::from(vec![first])..Bytes::from(vec![first + 1])
}

/// The keys of a family before and behind some bounds.
fn around(first: u8, bounds: Option<Bounds>) -> Vec<Range<Bytes>> {
    let Range { start, end } = family(first);
    let Some((from, to)) = bounds else { return vec![start..end] };
    let behind = |key: Bytes| Bytes::from([&key[..], &[0]].concat());
    let from = match from {
        Bound::Included(key) => key,
        Bound::Excluded(key) => behind(key),
        Bound::Unbounded => start.clone(),
    };
    let to = match to {
        Bound::Included(key) => behind(key),
        Bound::Excluded(key) => key,
        Bound::Unbounded => end.clone(),
    };
    vec![start..from, to..end]
}
