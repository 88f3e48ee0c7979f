//! When a leader proposes to trim or to compact. It goes by its own clock and settings, and all replicas follow its entries.

use crate::entry::{Change, Clean, Trim};
use crate::log::Log;
use crate::settings::Settings;
use crate::store::{STEP_BYTES_MAX, Span};

/// A full partition is compacted for so many new bytes, whatever their ratio is.
const URGENT_BYTES_MIN: u64 = STEP_BYTES_MAX / 128;
/// How long a segment stays after its last append, however old its timestamps are. It is Kafka's default
/// `log.retention.check.interval.ms`, within which consumers there can read a replay of old events.
const GRACE_MS: u64 = 5 * 60 * 1_000;

/// What a timestamp in the far future means for retention and compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FarTimestamps {
    /// The timestamp keeps its segment and all later ones, until it has aged like any other.
    Trusted,
    /// The time of the segment's last append counts instead.
    Ignored,
}

/// The entry that is due, if any.
pub(crate) fn due(
    log: &Log,
    settings: &Settings,
    far: FarTimestamps,
    now_ms: u64,
) -> Option<Change> {
    match due_trim(log, settings, far, now_ms) {
        Some(offset) => Some(Change::Trim(Trim { offset: Some(offset) })),
        None => due_clean(log, settings, far, now_ms).map(Change::Clean),
    }
}

/// The end of the first segments that are too old, or without which the partition is still large enough.
fn due_trim(log: &Log, settings: &Settings, far: FarTimestamps, now_ms: u64) -> Option<i64> {
    let mut left: u64 = settings.retention_bytes.map_or(0, |_| spans(log).map(|it| it.bytes).sum());
    let is_due = |span: &&Span| {
        left = left.saturating_sub(span.bytes);
        settings.retention_bytes.is_some_and(|bytes| left >= bytes)
            || settings.retention_ms.is_some_and(|ms| is_past_retention(span, far, now_ms, ms))
    };
    stable_spans(log).take_while(is_due).last().map(|it| it.end_offset)
}

fn due_clean(log: &Log, settings: &Settings, far: FarTimestamps, now_ms: u64) -> Option<Clean> {
    let (rules, segment_bytes) = (settings.compaction?, settings.segment_bytes);
    // Another entry would only be queued behind the one that this replica is executing.
    if log.needs_cleaning() {
        return None;
    }
    let has_waited = |span: &Span| now_ms.saturating_sub(span.first_time_ms) > rules.lag_ms_max;
    // A full or idle partition gets no batch that would close its last segment.
    let last = &log.segments.last()?.span;
    let rolls =
        rules.may_roll && (has_waited(last) || (rules.is_urgent && last.bytes >= URGENT_BYTES_MIN));
    let is_closed = rolls || last.end_offset <= log.goal.upto;
    let closed = stable_spans(log).take(log.segments.len() - usize::from(!is_closed));
    let (mut clean_bytes, mut dirty_bytes, mut upto, mut is_overdue) = (0, 0, log.goal.upto, false);
    for span in closed {
        if span.base_offset < log.goal.upto {
            clean_bytes += span.bytes;
        } else if age_ms(span, far, now_ms, rules.lag_ms_min) >= rules.lag_ms_min {
            (dirty_bytes, upto) = (dirty_bytes + span.bytes, span.end_offset);
            is_overdue |= has_waited(span);
        } else {
            break;
        }
    }
    let is_dirty = dirty_bytes > 0
        && dirty_bytes as f64 >= rules.dirty_ratio_min * (clean_bytes + dirty_bytes) as f64;
    let has_expired = |time_ms: u64| now_ms.saturating_sub(time_ms) >= rules.tombstone_ms;
    // The last batch must stay, or no consumer would reach the end offset. So its tombstones wait for a later batch.
    let compactions = || log.compactions.iter().filter(|it| it.upto < log.end_offset);
    let expired = compactions().take_while(|it| has_expired(it.time_ms)).last();
    let tombstones_below = expired.map_or(0, |it| it.upto);
    // A busy partition drops its tombstones along with other work.
    let is_idle = expired.is_some() && expired == compactions().next_back();
    let is_urgent = rules.is_urgent && dirty_bytes >= URGENT_BYTES_MIN;
    (is_dirty || is_overdue || is_idle || is_urgent).then_some(Clean {
        upto,
        tombstones_below,
        segment_bytes,
        rolls: upto > log.goal.upto && upto == log.end_offset,
    })
}

fn spans(log: &Log) -> impl Iterator<Item = &Span> {
    log.segments.iter().map(|it| &it.span)
}

/// The segments before the first open transaction. No consumer of committed records can have read the others.
fn stable_spans(log: &Log) -> impl Iterator<Item = &Span> {
    let stable_offset = log.stable_offset();
    spans(log).take_while(move |it| it.end_offset <= stable_offset)
}

/// Whether a segment is too old, and its grace period is over. A shorter retention shortens that period.
fn is_past_retention(span: &Span, far: FarTimestamps, now_ms: u64, retention_ms: u64) -> bool {
    // An append by a clock that was far ahead must not keep the segment.
    let idle_ms = now_ms.abs_diff(span.last_time_ms);
    age_ms(span, far, now_ms, retention_ms) > retention_ms && idle_ms >= retention_ms.min(GRACE_MS)
}

/// The age of a segment, for a comparison with `limit_ms`: the time since its highest timestamp.
///
/// A timestamp is far if it is more than the limit ahead. If it is ignored, the time of the last append stands in, as for
/// records without timestamps. A timestamp is compared with the present and not with that append, so records that were
/// appended while the cluster's clock was behind do not expire when the clock is corrected.
fn age_ms(span: &Span, far: FarTimestamps, now_ms: u64, limit_ms: u64) -> u64 {
    let timestamp = u64::try_from(span.max_timestamp).ok();
    let credible = timestamp
        .filter(|it| far == FarTimestamps::Trusted || *it <= now_ms.saturating_add(limit_ms));
    now_ms.saturating_sub(credible.unwrap_or(span.last_time_ms))
}
