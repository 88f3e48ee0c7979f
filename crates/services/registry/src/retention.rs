//! Decides when root's leader compacts the registry's history. Consul's clients never read an old revision, and never compact.

use std::collections::VecDeque;

use quorate_kv::request::Revision;

/// How long a version stays after it was replaced, so that watches and the views of other nodes can keep up. Also the least time
/// between two compactions.
const KEPT_FOR_MS: u64 = 10_000;
/// Less garbage is not worth a compaction.
const GARBAGE_BYTES_MIN: u64 = 1 << 20;

/// The registry at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// The time, from any fixed start.
    pub at_ms: u64,
    /// The view's revision.
    pub revision: Revision,
    /// See [`View::replaced_bytes`](crate::view::View::replaced_bytes).
    pub replaced_bytes: u64,
}

/// One leader's recent samples.
#[derive(Debug, Default)]
pub struct Retention {
    /// The oldest sample comes first.
    samples: VecDeque<Sample>,
    /// The replaced bytes that a compaction has freed.
    freed_bytes: u64,
    next_ms: u64,
}

impl Retention {
    /// Takes a new sample. Returns an older sample if the history is to be compacted at its revision.
    pub fn due(&mut self, now: Sample) -> Option<Sample> {
        self.samples.push_back(now);
        let mut old = None;
        while let Some(sample) = self.samples.pop_front_if(|it| it.at_ms + KEPT_FOR_MS <= now.at_ms)
        {
            old = Some(sample);
        }
        let is_worthwhile =
            |old: &Sample| old.replaced_bytes >= self.freed_bytes + GARBAGE_BYTES_MIN;
        let due = old.filter(|old| now.at_ms >= self.next_ms && is_worthwhile(old))?;
        self.next_ms = now.at_ms + KEPT_FOR_MS;
        Some(due)
    }

    /// Notes that the history is compacted at a sample's revision. Without this call, a later sample becomes due.
    pub fn compacted(&mut self, sample: Sample) {
        self.freed_bytes = sample.replaced_bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second and the revision of each compaction, with one write in each of the first 25 seconds.
    fn compactions(bytes_per_write: u64, succeeds: bool) -> Vec<(u64, i64)> {
        let mut retention = Retention::default();
        let compact = |second: u64| {
            let writes = second.min(25);
            let (revision, replaced_bytes) = (Revision(writes as i64), writes * bytes_per_write);
            let due = retention.due(Sample { at_ms: second * 1_000, revision, replaced_bytes })?;
            if succeeds {
                retention.compacted(due);
            }
            Some((second, due.revision.0))
        };
        (0..60).filter_map(compact).collect()
    }

    #[test]
    fn a_version_stays_for_ten_seconds_and_an_idle_registry_is_left_alone() {
        assert_eq!(compactions(1 << 20, true), [(11, 1), (21, 11), (31, 21), (41, 25)]);
    }

    #[test]
    fn little_garbage_stays_until_there_is_more() {
        assert_eq!(compactions(1 << 10, true), []);
        assert_eq!(compactions(1 << 16, true), [(26, 16)]);
    }

    #[test]
    fn a_compaction_that_failed_or_that_a_feed_held_back_is_due_again() {
        assert_eq!(compactions(1 << 16, false), [(26, 16), (36, 25), (46, 25), (56, 25)]);
    }
}
