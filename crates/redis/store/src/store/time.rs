//! Moves the store's time back, after a wrong clock has put it into the future.

use quorate_engine::EngineError;

use super::Store;
use super::removal::AT_A_TICK;
use crate::command::UnixMillis;

impl Store {
    /// Whether expired keys or fields may still be stored. Ticks remove them in steps.
    pub fn may_have_expired_records(&self) -> bool {
        self.deadlines.due(self.meta.now).is_some()
    }

    /// Sets the store's time to `to`, if it is `from`. Keys and fields that have expired stay gone, and all others keep their
    /// deadlines.
    ///
    /// The expired records are removed first, because each replica has come to another point with that. The caller keeps this
    /// short by ticking while the store [may have some](Store::may_have_expired_records).
    ///
    /// # Errors
    /// If the engine could not be read. Then the time is unchanged, and the call must be repeated before any command.
    pub fn rewind(&mut self, from: UnixMillis, to: UnixMillis) -> Result<(), EngineError> {
        if self.meta.now != from || self.frozen_for().is_some() {
            return Ok(());
        }
        while let Some(partition) = self.deadlines.due(from) {
            self.begin();
            let removed = match self.has_feeds() {
                true => self.expire_in_order(AT_A_TICK as u64).and_then(|()| self.meter()),
                false => self.remove_expired(partition, AT_A_TICK).map(|_| ()),
            };
            removed.inspect_err(|_| self.roll_back())?;
            self.dispatch_events();
        }
        self.meta.now = to;
        self.rewind_leases();
        self.is_meta_stale = true;
        Ok(())
    }
}
