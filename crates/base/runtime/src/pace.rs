//! When a batch of requests leaves, and when and where the log is synced. The types here read no clock.

use std::time::{Duration, Instant};

/// A batch waits at most until so long after the previous one.
pub(crate) const BATCH_INTERVAL: Duration = Duration::from_millis(2);
/// The size that a batch waits for is the smallest demand of so many earlier batches.
const BATCHES_REMEMBERED: usize = 4;
/// How long records may stay unsynced if no commit waits for them.
const LATE_SYNC_AFTER: Duration = Duration::from_millis(10);
/// A sync of so many bytes is not put off: a larger one would save little.
pub(crate) const LATE_SYNC_BYTES_MAX: usize = 64 << 10;
/// After a sync that took so long, the next one does not hold up the loop.
const SLOW_SYNC: Duration = Duration::from_millis(10);
/// After reads have met unsynced records, so many syncs do not hold up the loop.
const SYNCS_BESIDE_READS: u32 = 16;
/// With so many requests in flight, the two wake-ups for a sync outside the loop cost each of them little.
const BUSY_REQUESTS: usize = 8;

/// How busy a protocol is. The default has every batch sent and synced immediately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The requests that wait for the [paced](crate::Roster::is_paced) timer.
    pub held: usize,
    /// The requests of earlier batches that are not finished.
    pub in_flight: usize,
    /// Whether no client waits for the records that are not durable.
    pub may_sync_late: bool,
    /// Whether the protocol can make progress while these records are synced.
    pub has_work_during_sync: bool,
    /// Changes whenever the protocol serves reads, which need no disk.
    pub reads: u64,
}

/// Decides when a batch leaves.
///
/// The *demand* of a batch is the most requests that were held or in flight at one time while it was gathered. A batch waits
/// until it is as large as the recent demand. Clients that wait for their answers cannot exceed their own number, so their batch
/// leaves as soon as all of them are in it, and a lone client never waits. Requests that arrive regardless of answers raise the
/// demand with each batch, until [`BATCH_INTERVAL`] limits it.
#[derive(Debug)]
pub(crate) struct Pacer {
    demands: [usize; BATCHES_REMEMBERED],
    demand: usize,
    /// The requests in flight when this turn began. Its new requests overlap with them, even if it finishes them.
    in_flight: usize,
    due_at: Instant,
}

impl Pacer {
    pub(crate) fn new(now: Instant) -> Self {
        Pacer { demands: [0; BATCHES_REMEMBERED], demand: 0, in_flight: 0, due_at: now }
    }

    /// Whether a batch of so many requests leaves now. If so, the next one begins.
    pub(crate) fn releases(&mut self, now: Instant, held: usize) -> bool {
        self.demand = self.demand.max(held + self.in_flight);
        let is_due = now >= self.due_at || self.demands.iter().any(|demand| held >= *demand);
        if is_due {
            self.demands.rotate_right(1);
            self.demands[0] = std::mem::take(&mut self.demand);
            self.due_at = now + BATCH_INTERVAL;
        }
        is_due
    }

    /// A turn ends with so many requests in flight.
    pub(crate) fn end_turn(&mut self, in_flight: usize) {
        self.in_flight = in_flight;
    }

    /// When a batch leaves whatever its size.
    pub(crate) fn due_at(&self) -> Instant {
        self.due_at
    }
}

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
    due_at: Option<Instant>,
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

    /// Plans the sync of so many bytes. The previous sync has taken `last_took`.
    pub(crate) fn plan(
        &mut self,
        now: Instant,
        load: Load,
        bytes: usize,
        last_took: Duration,
    ) -> SyncPlan {
        if load.may_sync_late && bytes < LATE_SYNC_BYTES_MAX {
            let due_at = *self.due_at.get_or_insert(now + LATE_SYNC_AFTER);
            if now < due_at {
                return SyncPlan::Later(due_at);
            }
        }
        self.due_at = None;
        let has_reads = self.beside_reads > 0;
        self.beside_reads -= u32::from(has_reads);
        let is_busy = load.has_work_during_sync && load.in_flight >= BUSY_REQUESTS;
        match has_reads || is_busy || last_took >= SLOW_SYNC {
            true => SyncPlan::Aside,
            false => SyncPlan::InLoop,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// The time of one step.
    const STEP: Duration = Duration::from_micros(50);
    /// How many steps a batch is in flight.
    const ROUND: u32 = 10;

    /// Runs a pacer. `arrivals` gets the step and the number of unfinished requests, and gives the number of new ones. Returns
    /// the size of each batch, and the steps for which it has waited.
    fn batches(mut arrivals: impl FnMut(u32, usize) -> usize) -> Vec<(usize, u32)> {
        let start = Instant::now();
        let (mut pacer, mut flying, mut batches) =
            (Pacer::new(start), VecDeque::<(u32, usize)>::new(), Vec::new());
        let (mut held, mut waited, mut in_flight) = (0_usize, 0_u32, 0_usize);
        for step in 0..4_000 {
            held += arrivals(step, held + in_flight);
            if let Some((_, size)) = flying.pop_front_if(|(ends, _)| *ends == step) {
                in_flight -= size;
            }
            if held > 0 && pacer.releases(start + STEP * step, held) {
                flying.push_back((step + ROUND, held));
                in_flight += held;
                batches.push((std::mem::take(&mut held), std::mem::take(&mut waited)));
            }
            waited += u32::from(held > 0);
            pacer.end_turn(in_flight);
        }
        batches
    }

    #[test]
    fn a_lone_client_never_waits_though_some_of_its_requests_have_several_parts() {
        let mut parts = [1, 8, 8, 1, 1, 3].into_iter().cycle();
        let batches = batches(|_, open| if open == 0 { parts.next().unwrap() } else { 0 });
        assert!(batches.iter().all(|(_, waited)| *waited == 0), "{batches:?}");
    }

    #[test]
    fn clients_that_wait_for_their_answers_come_to_share_a_batch_that_waits_only_for_them() {
        // They send one after the other.
        let batches = batches(|_, open| usize::from(open < 8));
        assert_eq!(batches.last(), Some(&(8, 7)));
    }

    #[test]
    fn a_steady_stream_fills_the_interval_and_the_next_lone_client_waits_at_most_once() {
        let interval = BATCH_INTERVAL.div_duration_f64(STEP).round() as u32;
        let batches = batches(|step, open| usize::from(step < 3_000 || open == 0));
        assert!(batches.contains(&(interval as usize, interval - 1)), "{batches:?}");
        assert!(batches.iter().all(|(_, waited)| *waited < interval), "{batches:?}");
        let lone = batches.iter().rev().take_while(|(size, _)| *size == 1);
        assert!(lone.filter(|(_, waited)| *waited > 0).count() <= 2, "{batches:?}");
    }

    #[test]
    fn a_late_sync_has_a_deadline_and_happens_as_soon_as_a_commit_needs_it() {
        let (now, quick) = (Instant::now(), Duration::ZERO);
        let (due, late) = (now + LATE_SYNC_AFTER, Load { may_sync_late: true, ..Load::default() });
        let mut planner = SyncPlanner::default();
        assert_eq!(planner.plan(now, late, 1, quick), SyncPlan::Later(due));
        assert_eq!(planner.plan(now + STEP, late, 1, quick), SyncPlan::Later(due));
        assert_eq!(planner.plan(due, late, 1, quick), SyncPlan::InLoop);
        assert_eq!(planner.plan(due, late, 1, quick), SyncPlan::Later(due + LATE_SYNC_AFTER));
        assert_eq!(planner.plan(due, Load::default(), 1, quick), SyncPlan::InLoop);
        assert_eq!(planner.plan(due, late, LATE_SYNC_BYTES_MAX, quick), SyncPlan::InLoop);
    }

    #[test]
    fn a_sync_leaves_the_loop_for_concurrent_reads_a_busy_leader_and_a_slow_disk() {
        let (now, quick) = (Instant::now(), Duration::ZERO);
        let lone = Load { has_work_during_sync: true, in_flight: 1, ..Load::default() };
        let mut planner = SyncPlanner::default();
        planner.note_reads(1, false);
        planner.note_reads(1, true);
        assert_eq!(planner.plan(now, lone, 1, quick), SyncPlan::InLoop);
        assert_eq!(planner.plan(now, lone, 1, SLOW_SYNC), SyncPlan::Aside);
        assert_eq!(
            planner.plan(now, Load { in_flight: BUSY_REQUESTS, ..lone }, 1, quick),
            SyncPlan::Aside
        );
        planner.note_reads(2, true);
        let aside = (0..100).take_while(|_| planner.plan(now, lone, 1, quick) == SyncPlan::Aside);
        assert_eq!(aside.count(), SYNCS_BESIDE_READS as usize);
    }
}
