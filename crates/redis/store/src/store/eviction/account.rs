//! What a leader has left of its grant (`census.rs`), and when it needs the next one.

use super::census::{Grant, Pressure, SLACK_DIVISOR};

/// How soon a leader needs a census.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// The regular one is enough.
    #[default]
    Regular,
    /// At the next tick: keys may have to be evicted, or a burst ends.
    Soon,
    /// Writes are about to wait for it.
    Now,
}

/// The state of a leader that shares the limit with other shards.
#[derive(Default)]
pub(super) struct Account {
    /// The version of the settings that all else is for.
    pub(super) version: u64,
    pub(super) grant: Option<Grant>,
    /// The shard's used bytes at the grant, and the fewest since.
    granted_at_bytes: u64,
    lowest_bytes: u64,
    is_bursting: bool,
    /// Whether a write was deferred since the grant.
    has_deferred: bool,
}

impl Account {
    pub(super) fn new(version: u64) -> Self {
        Account { version, ..Account::default() }
    }

    pub(super) fn pressure(&self) -> Option<Pressure> {
        self.grant.map(|grant| grant.pressure)
    }

    pub(super) fn renew(&mut self, mut grant: Grant, used_bytes: u64) {
        let grows_fast = std::mem::take(&mut self.has_deferred)
            || used_bytes.saturating_sub(self.lowest_bytes) > grant.credit_bytes / 2;
        self.is_bursting = grows_fast && grant.burst_bytes > grant.credit_bytes;
        if self.is_bursting {
            grant.credit_bytes = grant.burst_bytes;
        }
        (self.grant, self.granted_at_bytes, self.lowest_bytes) =
            (Some(grant), used_bytes, used_bytes);
    }

    /// Notes the shard's used bytes. Bytes that it has freed belong to all shards, so they do not raise its credit.
    pub(super) fn note_used(&mut self, used_bytes: u64) {
        self.lowest_bytes = self.lowest_bytes.min(used_bytes);
    }

    /// The credit that is left once the shard has so many bytes.
    pub(super) fn room(&self, expected_bytes: u64) -> u64 {
        let spent = expected_bytes.saturating_sub(self.lowest_bytes);
        self.grant.map_or(0, |grant| grant.credit_bytes.saturating_sub(spent))
    }

    /// Whether a write that brings `bytes` must wait for a census.
    pub(super) fn defers(&mut self, expected_bytes: u64, bytes: u64, has_waited: bool) -> bool {
        let defers = match self.pressure() {
            // A deletion in another shard may have made room.
            Some(Pressure::Full) => !has_waited,
            Some(Pressure::Behind) => self.room(expected_bytes) < bytes,
            _ => self.room(expected_bytes) == 0,
        };
        self.has_deferred |= defers;
        defers
    }

    pub(super) fn urgency(&self, used_bytes: u64, bytes_max: u64) -> Urgency {
        let Some(grant) = self.grant else { return Urgency::Now };
        let is_near = grant.total_bytes >= bytes_max - bytes_max / SLACK_DIVISOR;
        let has_changed = used_bytes != self.granted_at_bytes;
        match grant.pressure {
            _ if self.room(used_bytes) < grant.credit_bytes.div_ceil(2) => Urgency::Now,
            Pressure::Behind if has_changed => Urgency::Now,
            Pressure::Evicting | Pressure::Behind => Urgency::Soon,
            _ if self.is_bursting || (is_near && has_changed) => Urgency::Soon,
            _ => Urgency::Regular,
        }
    }
}
