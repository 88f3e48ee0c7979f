//! Keeps the journal in proportion to the state. Each entry compacts about as much as the entries before it have added.

use bytes::Bytes;
use quorate_engine::EngineError;
use quorate_multiraft::model::Table;

use super::{COMPACTED, Progress, STEP_BYTES, Stored, change_keys, position_in};
use crate::offsets::Changes;
use crate::store::decode;

/// So many bytes of the newest changes stay as they are. A reader that keeps up sees every commit.
const RECENT_BYTES: u64 = 1 << 20;
/// Kafka's default `delete.retention.ms`.
const TOMBSTONE_KEPT_MS: u64 = 24 * 3_600_000;

/// The writes that drop replaced values and old tombstones, if enough changes have been added.
pub(super) fn plan(
    table: &Table,
    progress: &mut Progress,
    now_ms: u64,
) -> Result<Changes, EngineError> {
    let mut writes = Changes::new();
    let excess_bytes = progress.recent_bytes.saturating_sub(RECENT_BYTES) as usize;
    if excess_bytes < STEP_BYTES {
        return Ok(writes);
    }
    for found in table.pass(change_keys(progress.compacted..progress.end)) {
        let (place, Some(record)) = found? else { continue };
        let Stored { key, value, .. } = decode(&record)?;
        progress.compacted = position_in(&place)? + 1;
        progress.recent_bytes = progress.recent_bytes.saturating_sub(record.len() as u64);
        let index = Bytes::from([&[COMPACTED][..], &key[..]].concat());
        let replaced = match writes.insert(index.clone(), value.map(|_| place)) {
            Some(planned) => planned,
            None => table.get(&index)?,
        };
        writes.extend(replaced.map(|place| (place, None)));
        if progress.recent_bytes <= RECENT_BYTES {
            break;
        }
    }
    // The search for tombstones reads twice as much as was compacted, so it catches up.
    let mut bytes = 0;
    for found in table.pass(change_keys(progress.purged..progress.compacted)) {
        let (place, Some(record)) = found? else { continue };
        let Stored { value, shard_ms, .. } = decode(&record)?;
        progress.purged = position_in(&place)?;
        let is_kept = value.is_none() && now_ms.saturating_sub(shard_ms) < TOMBSTONE_KEPT_MS;
        if is_kept || bytes > 2 * excess_bytes {
            break;
        }
        progress.purged += 1;
        bytes += record.len();
        if value.is_none() {
            writes.insert(place, None);
        }
    }
    Ok(writes)
}
