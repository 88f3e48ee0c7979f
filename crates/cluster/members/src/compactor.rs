//! Automatic compaction: up to which revision the history is removed, and when. The rules are etcd's.
//!
//! By revisions: every five minutes, up to a number of revisions before the newest. By period: every period, or every hour
//! if that is shorter, up to the revision that was the newest one period ago. For this, the revision is recorded ten times
//! in each interval. All nodes note it, so that the next leader knows it too; only the leader compacts.
//!
//! Nothing here reads a clock or asks a node: [`crate::maintenance`] does.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_kv::request::Revision;

/// The interval between compactions by revisions.
const REVISIONS_EVERY: Duration = Duration::from_secs(5 * 60);
/// The longest interval between compactions by period.
const PERIOD_EVERY_MAX: Duration = Duration::from_secs(3600);
/// How often the revision is noted between two compactions.
const NOTES: u32 = 10;

/// How much history is kept when it is compacted automatically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    /// So many revisions.
    Revisions(u64),
    /// What was written in this time.
    Period(Duration),
}

/// Decides when to compact. Times may have any origin.
#[derive(Debug)]
pub(crate) struct Compactor {
    how: AutoCompaction,
    /// When and what was noted: the oldest first.
    notes: VecDeque<(Duration, Revision)>,
    /// When something may be due next.
    next: Duration,
    /// When there was a compaction, or there could have been one for the first time.
    last: Duration,
}

impl Compactor {
    pub(crate) fn new(how: AutoCompaction, now: Duration) -> Self {
        let mut compactor = Compactor { how, notes: VecDeque::new(), next: now, last: now };
        if let AutoCompaction::Revisions(_) = how {
            compactor.next = now + REVISIONS_EVERY;
        }
        compactor
    }

    /// The node has this revision now, and its last compaction was at `compacted`: -1 if there was none. Returns the
    /// revision to compact to, if the node leads and there is one.
    pub(crate) fn tick(
        &mut self,
        now: Duration,
        revision: Revision,
        compacted: Revision,
        leads: bool,
    ) -> Option<Revision> {
        if now < self.next {
            return None;
        }
        let target = match self.how {
            AutoCompaction::Revisions(kept) => {
                self.next = now + REVISIONS_EVERY;
                revision.0.checked_sub_unsigned(kept).map(Revision)
            }
            AutoCompaction::Period(period) => {
                let every = period.min(PERIOD_EVERY_MAX);
                self.next = now + every / NOTES;
                self.notes.push_back((now, revision));
                // Of those that are old enough only the newest is needed.
                while self.notes.get(1).is_some_and(|(at, _)| now - *at >= period) {
                    self.notes.pop_front();
                }
                let is_due = now - self.last >= every;
                self.notes
                    .front()
                    .filter(|(at, _)| is_due && now - *at >= period)
                    .map(|note| note.1)
            }
        };
        target.filter(|target| leads && *target > compacted.max(Revision(0)))
    }

    /// What [`Compactor::tick`] returned is compacted. Until it is, it is tried again when something may be due next.
    pub(crate) fn done(&mut self, now: Duration) {
        self.last = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// What the store says of its last compaction before there is one.
    const NEVER: Revision = Revision(-1);

    fn minutes(minute: i64) -> Duration {
        Duration::from_secs(60 * minute.unsigned_abs())
    }

    /// What is compacted, and in which minute, by one that leads a new cluster while one revision is made a minute.
    fn compactions(how: AutoCompaction, upto: i64) -> Vec<(i64, i64)> {
        let mut compactor = Compactor::new(how, Duration::ZERO);
        let mut compacted = NEVER;
        let mut made = Vec::new();
        for minute in 0..=upto {
            let now = minutes(minute);
            if let Some(target) = compactor.tick(now, Revision(minute + 1), compacted, true) {
                compactor.done(now);
                compacted = target;
                made.push((minute, target.0));
            }
        }
        made
    }

    #[test]
    fn so_many_revisions_are_kept_and_looked_after_every_five_minutes() {
        let made = compactions(AutoCompaction::Revisions(7), 20);
        assert_eq!(made, [(10, 4), (15, 9), (20, 14)]);
    }

    #[test]
    fn a_short_period_is_compacted_as_often_as_it_is_long() {
        let made = compactions(AutoCompaction::Period(10 * MINUTE), 35);
        assert_eq!(made, [(10, 1), (20, 11), (30, 21)]);
    }

    #[test]
    fn a_long_period_is_compacted_every_hour() {
        let made = compactions(AutoCompaction::Period(150 * MINUTE), 330);
        let expected: Vec<(i64, i64)> = made.iter().map(|(at, _)| (*at, at - 150 + 1)).collect();
        assert_eq!(made, expected, "what is 150 minutes old is let go");
        let pauses: Vec<i64> = made.windows(2).map(|pair| pair[1].0 - pair[0].0).collect();
        assert!(made.len() >= 3 && pauses.iter().all(|pause| *pause == 60), "{made:?}");
    }

    #[test]
    fn one_that_follows_notes_but_does_not_compact_until_it_leads() {
        let mut compactor = Compactor::new(AutoCompaction::Period(10 * MINUTE), Duration::ZERO);
        for minute in 0..15 {
            assert_eq!(compactor.tick(minutes(minute), Revision(minute), NEVER, false), None);
        }
        assert_eq!(compactor.tick(minutes(15), Revision(15), NEVER, true), Some(Revision(5)));
    }

    #[test]
    fn nothing_is_compacted_twice() {
        let mut compactor = Compactor::new(AutoCompaction::Revisions(5), Duration::ZERO);
        let mut tick = |minute, revision, compacted| {
            compactor.tick(minutes(minute), Revision(revision), Revision(compacted), true)
        };
        assert_eq!(tick(5, 20, -1), Some(Revision(15)));
        assert_eq!(tick(10, 20, 15), None);
        assert_eq!(tick(15, 21, 15), Some(Revision(16)));
    }

    #[test]
    fn a_compaction_that_failed_is_tried_again_before_the_next_is_due() {
        let mut compactor = Compactor::new(AutoCompaction::Period(10 * MINUTE), Duration::ZERO);
        for minute in 0..10 {
            assert_eq!(compactor.tick(minutes(minute), Revision(9), NEVER, true), None);
        }
        assert_eq!(compactor.tick(minutes(10), Revision(9), NEVER, true), Some(Revision(9)));
        assert_eq!(compactor.tick(minutes(11), Revision(9), NEVER, true), Some(Revision(9)));
        compactor.done(minutes(11));
        assert_eq!(compactor.tick(minutes(12), Revision(9), NEVER, true), None);
    }
}
