//! Hinted handoff: a node sends the elements that it is no home of to their homes, and deletes each once all homes have it.
//!
//! A home with a full disk may lack it, if W others have it. That home gets it from those, and the hint holds up no epoch.

use quorate_core::{NodeId, SortedMap};
use quorate_engine::Engine;

use super::address::{Partition, Span};
use super::message::{Body, Delivery, Exchange, Purpose, Refusal};
use super::{Eventual, Io};

/// How many partitions are handed off at the same time.
const JOBS_MAX: usize = 16;
/// While a home is away, the other homes get new hints after so many repair intervals. They have got most writes directly.
const OFFER_INTERVALS: u64 = 12;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Handoffs {
    jobs: SortedMap<Exchange, Job>,
    /// The last attempt for each partition that still has hints.
    attempts: SortedMap<Partition, Attempt>,
}

/// One page of a partition on its way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Job {
    partition: Partition,
    /// The homes that are there.
    targets: Vec<NodeId>,
    awaited: Vec<NodeId>,
    /// How many targets have taken only the removals, because their disks are full.
    full: usize,
    delivery: Delivery,
    rest: Option<Span>,
    /// None while the page is [held](Eventual::hold_repairs).
    sent_at: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Attempt {
    targets: Vec<NodeId>,
    /// The partition's digest at the beginning.
    digest: u64,
    at: u64,
    /// Whether the targets took all pages.
    is_taken: bool,
    /// Whether a page has stayed, because too many targets were full.
    lacks_room: bool,
}

impl Handoffs {
    /// Forgets all confirmations, after a change of the topology or the restart of a peer.
    pub(super) fn restart(&mut self) {
        *self = Handoffs::default();
    }
}

impl<E: Engine> Eventual<E> {
    /// The partitions that have hints.
    pub(super) fn foreign_partitions(&self) -> impl Iterator<Item = Partition> {
        self.disk.index.roots.keys().copied().filter(|partition| self.is_foreign(*partition))
    }

    pub(super) fn tick_handoffs(&mut self, out: &mut Io<'_, E>) {
        let roots = &self.disk.index.roots;
        self.hint_bytes = self.foreign_partitions().map(|it| roots[&it].bytes).sum();
        self.handoffs.attempts.retain(|partition, _| roots.contains_key(partition));
        let retry = self.config.ticks(self.config.retry_after) + 1;
        for (id, mut job) in std::mem::take(&mut self.handoffs.jobs) {
            if job.awaited.iter().all(|home| self.in_step(*home).is_some()) {
                if job.sent_at.is_none() && !self.holds_repairs {
                    job.sent_at = Some(self.ticks);
                    self.send_page(id, &job, out);
                }
                let waited = job.sent_at.map_or(0, |at| self.ticks - at);
                // Ever more rarely, so that a slow home is not flooded.
                if waited.is_multiple_of(retry) && (waited / retry).is_power_of_two() {
                    self.send_page(id, &job, out);
                }
                if waited <= 16 * retry {
                    self.handoffs.jobs.insert(id, job);
                }
            }
        }
        self.begin_handoffs(out);
    }

    fn begin_handoffs(&mut self, out: &mut Io<'_, E>) {
        if self.standing.rollback.is_some()
            || self.salvage.is_some()
            || self.config.mutants.has("keeps_hints")
        {
            return;
        }
        let interval = self.config.ticks(self.config.repair_interval);
        for partition in Vec::from_iter(self.foreign_partitions()) {
            if self.handoffs.jobs.len() >= JOBS_MAX {
                break;
            }
            let homes = self.homes_of(partition);
            let targets: Vec<NodeId> =
                homes.iter().copied().filter(|home| self.in_step(*home).is_some()).collect();
            let digest = self.disk.index.roots[&partition].digest;
            let is_due = self.handoffs.attempts.get(&partition).is_none_or(|last| {
                let waited = self.ticks - last.at;
                match (last.is_taken, self.may_drop_hints(partition, &targets)) {
                    _ if last.targets != targets => true,
                    (false, _) => waited >= interval,
                    (true, true) => waited > 0,
                    (true, false) => last.digest != digest && waited >= OFFER_INTERVALS * interval,
                }
            });
            let is_running = self.handoffs.jobs.values().any(|job| job.partition == partition);
            if is_due && !is_running && !targets.is_empty() {
                let attempt = Attempt {
                    targets: targets.clone(),
                    digest,
                    at: self.ticks,
                    is_taken: false,
                    lacks_room: false,
                };
                self.handoffs.attempts.insert(partition, attempt);
                self.hand_off(partition, targets, partition.span(), out);
            }
        }
    }

    /// With fewer homes than all, a write could end up on fewer than W disks.
    fn may_drop_hints(&self, partition: Partition, targets: &[NodeId]) -> bool {
        targets.len() == self.homes_of(partition).len() && !self.is_in_backup && !self.is_in_cut
    }

    fn hand_off(
        &mut self,
        partition: Partition,
        targets: Vec<NodeId>,
        span: Span,
        out: &mut Io<'_, E>,
    ) {
        let spans = std::slice::from_ref(&span);
        // The disk has noted an error, and the next attempt begins again.
        let page = self.disk.reader().and_then(|mut it| it.page(spans, self.config.page_elements));
        let Ok(page) = page else { return };
        let job = Job {
            partition,
            awaited: targets.clone(),
            targets,
            full: 0,
            delivery: self.delivery(Purpose::Handoff, self.standing.epoch, page.elements),
            rest: page.next.and_then(|next| span.rest(&next)),
            sent_at: (!self.holds_repairs).then_some(self.ticks),
        };
        let id = self.next_exchange();
        if job.sent_at.is_some() {
            self.send_page(id, &job, out);
        }
        self.handoffs.jobs.insert(id, job);
    }

    fn send_page(&mut self, id: Exchange, job: &Job, out: &mut Io<'_, E>) {
        for home in &job.awaited {
            self.send(*home, Body::Store(id, job.delivery.clone()), out);
        }
    }

    /// Takes an answer, if a handoff waits for it.
    pub(super) fn on_handoff_answer(
        &mut self,
        from: NodeId,
        id: Exchange,
        refusal: Option<Refusal>,
        out: &mut Io<'_, E>,
    ) {
        let mutants = self.config.mutants;
        let is_full = refusal == Some(Refusal::Full) && !mutants.has("hints_wait_for_full_disk");
        let job = self.handoffs.jobs.remove(&id);
        let Some(mut job) = job.filter(|_| refusal.is_none() || is_full) else { return };
        job.full += usize::from(is_full && job.awaited.contains(&from));
        job.awaited.retain(|home| *home != from);
        let is_hasty = mutants.has("drops_hints_early");
        if !job.awaited.is_empty() && !is_hasty {
            self.handoffs.jobs.insert(id, job);
            return;
        }
        let w = self.topology.prefix(job.partition.prefix).map_or(u8::MAX, |it| it.quorums.w);
        let has_room = job.full == 0
            || job.targets.len() - job.full >= w.into()
            || mutants.has("counts_full_disk_for_hint");
        if (has_room && self.may_drop_hints(job.partition, &job.targets)) || is_hasty {
            for sent in &job.delivery.elements {
                if self.disk.is_record_due() {
                    self.commit(out);
                }
                let dropped = self.disk.editor().and_then(|mut editor| {
                    // What has changed since it was sent goes with the next attempt.
                    editor.update(&sent.address, |it| {
                        it.writes.retain(|it| !sent.writes.contains(it))
                    })
                });
                self.counters.hints_delivered += u64::from(dropped.is_ok());
            }
        }
        if let Some(attempt) = self.handoffs.attempts.get_mut(&job.partition) {
            attempt.lacks_room |= !has_room;
            attempt.is_taken = job.rest.is_none() && !attempt.lacks_room;
        }
        if let Some(rest) = job.rest {
            return self.hand_off(job.partition, job.targets, rest, out);
        }
        self.begin_handoffs(out);
    }
}
