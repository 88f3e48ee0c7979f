//! Lets the batches of several leaders share one sync. The types here read no clock.
//!
//! Each leader paces its own batches, so those of four leaders reach a follower at four different times. While several are busy,
//! a sync waits until each has a batch in it, but at most until [`BATCH_INTERVAL`] after the previous sync began. So a node syncs
//! about as often for all groups as for one. A disk that takes that long for a sync never waits.

use std::time::Instant;

use crate::pace::{BATCH_INTERVAL, LATE_SYNC_BYTES_MAX};

/// With fewer requests in the batches of all writers, their clients would lose more time than a sync costs.
const BUSY_REQUESTS: usize = 12;
/// A writer is expected until so many syncs have had none of its records.
const SYNCS_REMEMBERED: u32 = 8;

/// A part of a protocol with records that are not durable yet: a Raft group, for example.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Writer {
    /// Tells it from the other writers.
    pub id: u64,
    /// How many of its requests are not finished. One alone may be that of a lone client, and never waits.
    pub requests: usize,
}

/// Decides whether a sync waits for more writers.
#[derive(Debug, Default)]
pub(crate) struct SharedSync {
    /// Each writer as it was at its last sync, and the number of syncs since.
    recent: Vec<(Writer, u32)>,
    last_began: Option<Instant>,
}

impl SharedSync {
    /// Until when the sync of so many bytes is put off, unless further writers come.
    pub(crate) fn waits_until(
        &self,
        now: Instant,
        writers: &[Writer],
        bytes: usize,
    ) -> Option<Instant> {
        let due_at = self.last_began? + BATCH_INTERVAL;
        if now >= due_at
            || bytes >= LATE_SYNC_BYTES_MAX
            || writers.iter().any(|it| it.requests == 1)
        {
            return None;
        }
        let is_missing = |writer: &&Writer| {
            writer.requests > 1 && !writers.iter().any(|it| it.id == writer.id && it.requests > 0)
        };
        let missing = self.recent.iter().map(|(writer, _)| writer).filter(is_missing);
        let expected: usize = missing.map(|it| it.requests).sum();
        let present: usize = writers.iter().map(|it| it.requests).sum();
        (expected > 0 && present > 0 && expected + present >= BUSY_REQUESTS).then_some(due_at)
    }

    /// A sync begins.
    pub(crate) fn begin(&mut self, now: Instant, writers: &[Writer]) {
        self.last_began = Some(now);
        self.recent.retain_mut(|(writer, syncs)| {
            *syncs += 1;
            *syncs < SYNCS_REMEMBERED && writers.iter().all(|it| it.id != writer.id)
        });
        self.recent.extend(writers.iter().map(|writer| (*writer, 0)));
    }

    /// Whether several writers use the log. Then the peers have several too, and may put their syncs off.
    pub(crate) fn has_several_writers(&self) -> bool {
        self.recent.len() > 1
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const STEP: Duration = Duration::from_micros(100);
    /// A leader sends a batch once in so many steps.
    const ROUND: u64 = 20;
    const ROUNDS: u64 = 100;

    /// The number of syncs, and the most steps that a batch has waited. The leaders' rounds are evenly out of phase. `requests`
    /// gets the leader and the round, and gives the size of the batch.
    fn syncs(leaders: u64, requests: impl Fn(u64, u64) -> usize) -> (u64, u64) {
        let (start, mut shared) = (Instant::now(), SharedSync::default());
        let (mut writers, mut syncs, mut waited, mut longest) = (Vec::new(), 0, 0, 0);
        for step in 0..ROUNDS * ROUND {
            let now = start + STEP * step as u32;
            let due = (0..leaders).filter(|id| step % ROUND == id * ROUND / leaders);
            let batches = due.map(|id| Writer { id, requests: requests(id, step / ROUND) });
            writers.extend(batches.filter(|batch| batch.requests > 0));
            if shared.waits_until(now, &writers, 1).is_some() {
                waited += 1;
            } else if !writers.is_empty() {
                shared.begin(now, &std::mem::take(&mut writers));
                (syncs, longest) = (syncs + 1, longest.max(std::mem::take(&mut waited)));
            }
        }
        (syncs, longest)
    }

    #[test]
    fn the_same_load_takes_about_as_many_syncs_with_several_leaders_as_with_one() {
        assert_eq!(syncs(1, |_, _| 24), (ROUNDS, 0));
        for leaders in [2, 4, 8] {
            let (syncs, waited) = syncs(leaders, |_, _| 24 / leaders as usize);
            assert!(syncs <= ROUNDS + leaders && waited < ROUND, "{leaders}: {syncs}, {waited}");
        }
    }

    #[test]
    fn a_few_clients_never_wait_and_neither_does_a_lone_one_on_many_shards() {
        assert_eq!(syncs(4, |_, _| 2), (4 * ROUNDS, 0));
        assert_eq!(syncs(16, |_, _| 1), (16 * ROUNDS, 0));
    }

    #[test]
    fn a_lone_request_or_many_bytes_end_the_wait_and_a_writer_that_stops_is_forgotten() {
        let (now, mut shared) = (Instant::now(), SharedSync::default());
        let [first, second] = [1, 2].map(|id| Writer { id, requests: BUSY_REQUESTS });
        shared.begin(now, &[first, second]);
        assert_eq!(shared.waits_until(now, &[first], 1), Some(now + BATCH_INTERVAL));
        assert_eq!(shared.waits_until(now + BATCH_INTERVAL, &[first], 1), None);
        assert_eq!(shared.waits_until(now, &[first, second], 1), None);
        assert_eq!(shared.waits_until(now, &[first, Writer { id: 3, requests: 1 }], 1), None);
        assert_eq!(shared.waits_until(now, &[first], LATE_SYNC_BYTES_MAX), None);
        assert_eq!(shared.waits_until(now, &[], 1), None);
        (0..SYNCS_REMEMBERED).for_each(|_| shared.begin(now, &[first]));
        assert!(shared.waits_until(now, &[first], 1).is_none() && !shared.has_several_writers());
    }
}
