//! The hold of time, with which a restored cluster may begin. It belongs to feature level 21.
//!
//! Only a restore begins a hold, in the new cluster's first directory. So a node that knows any shard also knows the hold.

use quorate_core::UnixMillis;

use crate::ClusterRecord;

/// While it is on, no data expires, and no task or feed runs.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct TimeHold {
    /// False once the operator has released it.
    #[prost(bool, tag = "1")]
    pub is_on: bool,
    /// The time of the backup; 0 if the backup does not tell it.
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
}

impl ClusterRecord {
    /// The time at which the data stands still; none unless time is held.
    #[inline]
    pub fn held_time(&self) -> Option<UnixMillis> {
        self.time_hold.filter(|it| it.is_on).map(|it| UnixMillis(it.at_ms))
    }

    /// Begins or ends the hold.
    pub fn hold_time(&mut self, at: Option<UnixMillis>) {
        self.time_hold = Some(TimeHold { is_on: at.is_some(), at_ms: at.map_or(0, |it| it.0) });
    }
}
