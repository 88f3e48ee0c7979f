//! Removes the keys that do not exist from the table of accesses, by mark and sweep.
//!
//! The table has only hashes, and also gets the keys of misses. Without a sweep, the short-lived keys of a queue would fill it,
//! and push out the keys that have been idle for longest. New entries pay for the steps, so an idle shard does nothing.

use bytes::Bytes;
use quorate_engine::EngineError;

use super::accesses::{Accesses, KeyHash, SEGMENTS};
use crate::command::UnixMillis;
use crate::slot::Position;
use crate::store::Store;
use crate::store::databases::DatabaseId;
use crate::store::value::Value;

/// So many entries are never worth a sweep.
const SLACK: usize = 16 << 10;
/// A step visits so many keys, or rebuilds one segment, for so many new entries.
const STEP_KEYS: u32 = 32;
const STEP_ENTRIES: u64 = 8;
/// Beside one request, no step begins after so many bytes are read. A step counts at least a 64th of that.
const WORK_BYTES: u64 = 1 << 20;
/// A write is noted before it is applied. So an entry stays if it was used within this time before the sweep.
const IN_FLIGHT_MS: u64 = 2_000;

#[derive(Default)]
pub(super) struct Sweep {
    stage: Stage,
    /// The next step is due when the table has had so many insertions.
    due: u64,
    /// An entry that was used since then stays.
    keeps_since: UnixMillis,
    /// How many entries the last sweep has left.
    kept: usize,
}

#[derive(Default)]
enum Stage {
    #[default]
    Idle,
    /// The keys of these databases are still to be marked, those of the last one from a place on.
    Marking(Vec<DatabaseId>, Position),
    /// The segments from this one on are still to be rebuilt.
    Dropping(usize),
}

impl Sweep {
    pub(super) fn is_due(&self, accesses: &Accesses) -> bool {
        accesses.insertions > self.due
    }

    /// Takes the steps that are due. A write that waits in a transaction was noted after `locked_since`.
    pub(super) fn advance(
        &mut self,
        accesses: &mut Accesses,
        store: &Store,
        locked_since: UnixMillis,
    ) {
        let mut bytes = 0;
        while bytes < WORK_BYTES && self.is_due(accesses) {
            bytes += WORK_BYTES / 64;
            self.due += STEP_ENTRIES;
            self.stage = match std::mem::take(&mut self.stage) {
                Stage::Idle if self.is_worthwhile(accesses, store) => {
                    self.keeps_since = UnixMillis(locked_since.0.saturating_sub(IN_FLIGHT_MS));
                    Stage::Marking(store.ids_in_use().collect(), Position::START)
                }
                Stage::Idle => Stage::Idle,
                // The engine reports damage by itself.
                Stage::Marking(ids, from) => {
                    mark(accesses, store, ids, from, &mut bytes).unwrap_or_default()
                }
                Stage::Dropping(SEGMENTS) => {
                    self.kept = accesses.entries();
                    Stage::Idle
                }
                Stage::Dropping(segment) => {
                    accesses.drop_unmarked(segment, self.keeps_since, store);
                    bytes += WORK_BYTES / 2;
                    Stage::Dropping(segment + 1)
                }
            };
            if matches!(self.stage, Stage::Idle) {
                // Counting the keys is slow.
                self.due = accesses.insertions + (accesses.entries().max(SLACK) / 16) as u64;
            }
        }
    }

    /// Whether half of the entries may be of no key. In a table that nears its limit, a fifth is enough.
    fn is_worthwhile(&self, accesses: &Accesses, store: &Store) -> bool {
        let (entries, keys) = (accesses.entries(), store.keys() as usize);
        entries > 2 * keys.max(self.kept) + SLACK
            || entries > (keys + keys / 4).max(accesses.entries_max(store) / 4 * 3)
    }
}

/// Marks some keys, and returns what follows.
fn mark(
    accesses: &mut Accesses,
    store: &Store,
    mut ids: Vec<DatabaseId>,
    from: Position,
    bytes: &mut u64,
) -> Result<Stage, EngineError> {
    let Some(&id) = ids.last() else { return Ok(Stage::Dropping(0)) };
    let mut next = None;
    if let Some(slots) = store.slots().iter().find(|slots| slots.last >= from.slot()) {
        let from = from.max(Position::before_slot(slots.first));
        let visit = |key: Bytes, value: Value| {
            *bytes += value.cost(&key);
            accesses.mark(KeyHash::of(id, &key));
            true
        };
        next = store.read_in(id, |store| store.walk(from, slots.last, STEP_KEYS, visit))?;
        next = next.or(slots.last.next().map(Position::before_slot));
    }
    if next.is_none() {
        ids.pop();
    }
    Ok(Stage::Marking(ids, next.unwrap_or(Position::START)))
}
