//! Waits until the duties of all machines [rest](quorate_duties::rest), and then demands that a full quota wakes them.
//!
//! The other runs hardly let a duty rest, and the end of the longest rest would hide a missed wake-up from their checks.

use std::time::Duration;

use quorate_duties::rest::{Changing, REST_MAX};
use quorate_sim::Time;

use super::AllDuties;

/// The ballast fills the quota in about half of this time.
const ALARM_WITHIN: Duration = REST_MAX.saturating_sub(Duration::from_secs(2));

/// See the module.
#[derive(Default)]
pub(super) struct IdleStart {
    rested_at: Option<Time>,
}

impl IdleStart {
    /// Returns whether the duties have rested. `has_alarm` says whether an alarm for the quota was seen.
    pub(super) fn poll(&mut self, duties: &AllDuties, now: Time, has_alarm: bool) -> bool {
        let members = duties.world().members.clone();
        if !members.is_empty() && !members.values().any(|it| it.node.is_changing(Changing::STORAGE))
        {
            self.rested_at.get_or_insert(now);
        }
        if !has_alarm && self.rested_at.is_some_and(|at| now - at > ALARM_WITHIN) {
            duties.complain("a full quota has not woken the resting duties".into());
        }
        self.rested_at.is_some()
    }

    pub(super) fn unsettled(&self) -> Option<&'static str> {
        self.rested_at.is_none().then_some("the duties of an idle cluster do not rest")
    }
}
