//! Decides when and where the log is synced. A sync is put off for one of two reasons.
//!
//! A *shared sync* waits for other writers. Each leader paces its own batches, so those of four leaders reach a follower at four
//! different times. While several are busy, a sync waits until each has a batch in it, but at most until [`BATCH_INTERVAL`] after
//! the previous sync began. So a node syncs about as often for all groups as for one. A disk that takes that long for a sync
//! never waits.
//!
//! A *late sync* has only records that no client waits for, such as entries that are committed already. It waits for a record
//! that a client does wait for, but at most for [`LATE_SYNC_AFTER`].

use std::time::{Duration, Instant};

use super::{BATCH_INTERVAL, DELAYED_BYTES_MAX, LATE_SYNC_AFTER, Load, Writer};

/// With fewer requests in the batches of all writers, their clients would lose more time than a sync costs.
const SHARED_REQUESTS_MIN: usize = 12;
/// A writer is expected until so many syncs have had none of its records.
const SYNCS_REMEMBERED: u32 = 8;
/// After a sync that took so long, the next one does not hold up the loop.
const SLOW_SYNC: Duration = Duration::from_millis(10);
/// After reads have met unsynced records, so many syncs do not hold up the loop.
const SYNCS_BESIDE_READS: u32 = 16;
/// With so many requests in flight, the two wake-ups for a sync outside the loop cost each of them little.
const BUSY_REQUESTS: usize = 8;

/// When and where records are synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncPlan {
    /// Now, by the loop's thread, which saves two wake-ups.
    InLoop,
    /// Now, by the log's thread, while the loop goes on.
    Aside,
    /// Not before this time, unless the load changes.
    Later(Instant),
}

/// Makes a [`SyncPlan`] for each turn with unsynced records.
#[derive(Debug, Default)]
pub(crate) struct SyncPlanner {
    /// Each writer as it was at its last sync, and the number of syncs since.
    recent: Vec<(Writer, u32)>,
    last_began: Option<Instant>,
    /// The deadline of a late sync.
    late_at: Option<Instant>,
    /// [`Load::reads`] in the last turn.
    reads: u64,
    /// How many more syncs leave the loop because of reads.
    beside_reads: u32,
}

impl SyncPlanner {
    /// To be called in every turn. The reads of a lone client never meet its writes.
    pub(crate) fn note_reads(&mut self, reads: u64, has_unsynced: bool) {
        if std::mem::replace(&mut self.reads, reads) != reads && has_unsynced {
            self.beside_reads = SYNCS_BESIDE_READS;
        }
    }

    /// Plans the sync of so many bytes from these writers. The previous sync has taken `last_took`. The caller begins the sync
    /// unless it is planned for [later](SyncPlan::Later).
    pub(crate) fn plan(
        &mut self,
        now: Instant,
        load: Load,
        writers: &[Writer],
        bytes: usize,
        last_took: Duration,
    ) -> SyncPlan {
        if bytes < DELAYED_BYTES_MAX
            && let Some(at) = self.shared_until(now, writers).or_else(|| self.late_until(now, load))
        {
            return SyncPlan::Later(at);
        }
        self.begin(now, writers);
        let has_reads = self.beside_reads > 0;
        self.beside_reads -= u32::from(has_reads);
        let is_busy = load.has_work_during_sync && load.in_flight >= BUSY_REQUESTS;
        match has_reads || is_busy || last_took >= SLOW_SYNC {
            true => SyncPlan::Aside,
            false => SyncPlan::InLoop,
        }
    }

    /// For how long a peer may put off the sync for a commit. If this log has several writers, the peers have several too.
    pub(crate) fn delay_of_peers(&self) -> Duration {
        if self.recent.len() > 1 { BATCH_INTERVAL } else { Duration::ZERO }
    }

    /// Until when the sync waits for further writers.
    fn shared_until(&self, now: Instant, writers: &[Writer]) -> Option<Instant> {
        let due_at = self.last_began? + BATCH_INTERVAL;
        if now >= due_at || writers.iter().any(|it| it.requests == 1) {
            return None;
        }
        let is_missing = |writer: &&Writer| {
            writer.requests > 1 && !writers.iter().any(|it| it.id == writer.id && it.requests > 0)
        };
        let missing = self.recent.iter().map(|(writer, _)| writer).filter(is_missing);
        let expected: usize = missing.map(|it| it.requests).sum();
        let present: usize = writers.iter().map(|it| it.requests).sum();
        (expected > 0 && present > 0 && expected + present >= SHARED_REQUESTS_MIN).then_some(due_at)
    }

    /// Until when the sync waits for a record that a client waits for.
    fn late_until(&mut self, now: Instant, load: Load) -> Option<Instant> {
        if !load.may_sync_late {
            return None;
        }
        let due_at = *self.late_at.get_or_insert(now + LATE_SYNC_AFTER);
        (now < due_at).then_some(due_at)
    }

    fn begin(&mut self, now: Instant, writers: &[Writer]) {
        (self.last_began, self.late_at) = (Some(now), None);
        self.recent.retain_mut(|(writer, syncs)| {
            *syncs += 1;
            *syncs < SYNCS_REMEMBERED && writers.iter().all(|it| it.id != writer.id)
        });
        self.recent.extend(writers.iter().map(|writer| (*writer, 0)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_micros(100);
    /// A leader sends a batch once in so many steps.
    const ROUND: u64 = 20;
    const ROUNDS: u64 = 100;

    /// The number of syncs, and the most steps that a batch has waited. The leaders' rounds are evenly out of phase. `requests`
    /// gets the leader and the round, and gives the size of the batch.
    fn syncs(leaders: u64, requests: impl Fn(u64, u64) -> usize) -> (u64, u64) {
        let (start, mut planner) = (Instant::now(), SyncPlanner::default());
        let (mut writers, mut syncs, mut waited, mut longest) = (Vec::new(), 0, 0, 0);
        for step in 0..ROUNDS * ROUND {
            let now = start + STEP * step as u32;
            let due = (0..leaders).filter(|id| step % ROUND == id * ROUND / leaders);
            let batches = due.map(|id| Writer { id, requests: requests(id, step / ROUND) });
            writers.extend(batches.filter(|batch| batch.requests > 0));
            if writers.is_empty() {
                continue;
            }
            if planner.plan(now, Load::default(), &writers, 1, Duration::ZERO) != SyncPlan::InLoop {
                waited += 1;
            } else {
                writers.clear();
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
        let (now, mut planner) = (Instant::now(), SyncPlanner::default());
        let [first, second] = [1, 2].map(|id| Writer { id, requests: SHARED_REQUESTS_MIN });
        planner.begin(now, &[first, second]);
        assert_eq!(planner.delay_of_peers(), BATCH_INTERVAL);
        assert_eq!(planner.shared_until(now, &[first]), Some(now + BATCH_INTERVAL));
        assert_eq!(planner.shared_until(now + BATCH_INTERVAL, &[first]), None);
        assert_eq!(planner.shared_until(now, &[first, second]), None);
        assert_eq!(planner.shared_until(now, &[first, Writer { id: 3, requests: 1 }]), None);
        assert_eq!(planner.shared_until(now, &[]), None);
        let long = planner.plan(now, Load::default(), &[first], DELAYED_BYTES_MAX, Duration::ZERO);
        assert_eq!(long, SyncPlan::InLoop);
        (1..SYNCS_REMEMBERED).for_each(|_| planner.begin(now, &[first]));
        assert_eq!(planner.shared_until(now, &[first]), None);
        assert_eq!(planner.delay_of_peers(), Duration::ZERO);
    }

    #[test]
    fn a_late_sync_has_a_deadline_and_happens_as_soon_as_a_commit_needs_it() {
        let (now, quick) = (Instant::now(), Duration::ZERO);
        let (due, late) = (now + LATE_SYNC_AFTER, Load { may_sync_late: true, ..Load::default() });
        let mut planner = SyncPlanner::default();
        assert_eq!(planner.plan(now, late, &[], 1, quick), SyncPlan::Later(due));
        assert_eq!(planner.plan(now + STEP, late, &[], 1, quick), SyncPlan::Later(due));
        assert_eq!(planner.plan(due, late, &[], 1, quick), SyncPlan::InLoop);
        assert_eq!(planner.plan(due, late, &[], 1, quick), SyncPlan::Later(due + LATE_SYNC_AFTER));
        assert_eq!(planner.plan(due, Load::default(), &[], 1, quick), SyncPlan::InLoop);
        assert_eq!(planner.plan(due, late, &[], DELAYED_BYTES_MAX, quick), SyncPlan::InLoop);
    }

    #[test]
    fn a_sync_leaves_the_loop_for_concurrent_reads_a_busy_leader_and_a_slow_disk() {
        let (now, quick) = (Instant::now(), Duration::ZERO);
        let lone = Load { has_work_during_sync: true, in_flight: 1, ..Load::default() };
        let mut planner = SyncPlanner::default();
        planner.note_reads(1, false);
        planner.note_reads(1, true);
        assert_eq!(planner.plan(now, lone, &[], 1, quick), SyncPlan::InLoop);
        assert_eq!(planner.plan(now, lone, &[], 1, SLOW_SYNC), SyncPlan::Aside);
        assert_eq!(
            planner.plan(now, Load { in_flight: BUSY_REQUESTS, ..lone }, &[], 1, quick),
            SyncPlan::Aside
        );
        planner.note_reads(2, true);
        let aside =
            (0..100).take_while(|_| planner.plan(now, lone, &[], 1, quick) == SyncPlan::Aside);
        assert_eq!(aside.count(), SYNCS_BESIDE_READS as usize);
    }
}
