//! Expiry in a store with feeds, or with listeners that are told of expired keys.
//!
//! Other stores remove expired keys in the background, each replica at its own pace. Here a removal is a change, and must get
//! the same place on all replicas. So it is a part of an entry: each removes a fixed amount, in the order of the deadlines. What
//! a replica remembers of the earliest deadlines may be too early. That costs it reads, and changes nothing else.

use bytes::Bytes;
use quorate_engine::EngineError;

use crate::command::{Command, UnixMillis};
use crate::store::databases::Partition;
use crate::store::layout::{self, RecordKind, damaged};
use crate::store::names::Name;
use crate::store::removal::{AT_A_COMMAND, AT_A_TICK};
use crate::store::{Store, map};

/// So many bytes of a value count as one more key.
const BYTES_OF_A_STEP: u64 = 8 << 10;
/// The most keys that are read in one scan, and the most fields in one change.
const TOGETHER_MAX: u64 = 1_024;

impl Store {
    /// Removes expired keys at the end of a request, if the store has feeds or such listeners.
    pub(in crate::store) fn expire_for_feeds(
        &mut self,
        request: &Command,
    ) -> Result<(), EngineError> {
        if !self.expires_in_order() {
            return Ok(());
        }
        let steps = match request {
            Command::Tick => AT_A_TICK,
            _ => AT_A_COMMAND + 2 * request.commands().len(),
        };
        self.deadlines.repay(steps);
        self.at_time(self.capturing.horizon, |store| store.expire_in_order(steps as u64))
    }

    /// Whether the background work must leave expired keys alone.
    pub(in crate::store) fn expires_in_order(&self) -> bool {
        (self.has_feeds() || self.keeps_changes())
            && !self.mutants.has("expires_in_the_background_beside_feeds")
    }

    /// Removes about so many expired keys and fields. The caller meters them, or rolls them back after an error.
    pub(in crate::store) fn expire_in_order(&mut self, mut steps: u64) -> Result<(), EngineError> {
        while steps > 0
            && let Some(partition) = self.deadlines.due(self.meta.now)
        {
            self.capturing.moved.push(partition);
            for key in self.earliest_keys(partition, steps.min(TOGETHER_MAX) as usize)? {
                if steps > 0 {
                    let key = self.whole_key(partition, key)?;
                    let key = key.ok_or_else(|| damaged("a deadline", "its key has no value"))?;
                    let taken =
                        self.change_in(partition.0, |store| store.expire_key(&key, steps))?;
                    steps = steps.saturating_sub(taken);
                }
            }
        }
        Ok(())
    }

    /// Keys that expire at the time which is remembered for a partition. If there are none, that time is corrected.
    fn earliest_keys(
        &mut self,
        partition: Partition,
        limit: usize,
    ) -> Result<Vec<Name>, EngineError> {
        let earliest = self.deadlines.earliest(partition);
        let (mut keys, mut later) = (Vec::new(), None::<UnixMillis>);
        if !self.is_flushed(partition.0) && self.meta.owns(partition.1) {
            let bounds = layout::deadlines_from(partition, earliest);
            for record in map::scan(&self.engine, &self.pending, bounds).take(limit) {
                match layout::place(&record?.0)? {
                    RecordKind::Deadline(_, at, key) if at == earliest => keys.push(key),
                    RecordKind::Deadline(_, at, _) => {
                        later = Some(at);
                        break;
                    }
                    _ => {}
                }
            }
        }
        if keys.is_empty() {
            self.deadlines.set(partition, later);
        }
        Ok(keys)
    }

    /// Removes a key, or some of its fields. Returns how many steps that counts.
    fn expire_key(&mut self, key: &Bytes, steps: u64) -> Result<u64, EngineError> {
        let stored = self.load_value(key)?;
        let taken = match &stored {
            Some(hash) if hash.is_live(self.meta.now) => {
                self.remove_expired_fields(key, hash, steps.min(TOGETHER_MAX) as usize)?.0 as u64
            }
            _ => {
                self.write(key, stored.as_ref(), None)?;
                stored.map_or(0, |value| value.cost(key) / BYTES_OF_A_STEP)
            }
        };
        self.capturing.begin_transaction();
        self.capture(&Command::Tick)?;
        self.announce_removals();
        Ok(taken.max(1))
    }
}
