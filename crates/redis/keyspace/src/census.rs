//! Collects what all shards use of the memory limit, for the leaders on this event loop. Nothing of it is logged.
//!
//! Shards may be in other event loops, so the process carries the questions: it waits for [`Slots::begin_census`], asks each
//! shard as a client would, and brings each answer to [`Slots::on_report`]. Without a limit, or with one shard, it only waits.
//!
//! A write for which its leader has no credit is *deferred* until a census has ended.

use quorate_core::{GroupId, RequestId, SortedSet};
use quorate_multiraft::router::{Access, Origin};
use quorate_multiraft::{Context, Failure, Host, SURVEY_TICKS};
use quorate_raft::Term;
use quorate_redis::eviction::Eviction;
use quorate_redis::extended::Extended;
use quorate_redis::store::eviction::{Census, Report, Urgency};
use quorate_redis::{Command, Reply, Slot};

use crate::requests::Purpose;
use crate::split::slot_range;
use crate::{Answer, Slots};

/// For how many ticks a census waits for a shard. Later ones do not wait for it until it has answered.
const PATIENCE_TICKS: u64 = 5;
/// For how many ticks a write is deferred. Then its sender tries again.
const DEFERRED_TICKS_MAX: u64 = 10;
/// After so many ticks a transaction goes on without credit. Its locks may be what holds the eviction up.
const LOCKED_TICKS_MAX: u64 = 3;

/// The censuses of one event loop. Shards are named by their first slots.
#[derive(Default)]
pub(crate) struct Censuses {
    latest: Census,
    /// The process's request for the next questions.
    poll: Option<RequestId>,
    pub(crate) urgency: Urgency,
    /// Whether another leader has asked for a census. That wish is not passed on, or it would go in circles.
    is_requested: bool,
    /// The tick at which the present census began.
    began: Option<u64>,
    /// The shards that were asked and have yet to answer.
    asked: SortedSet<Slot>,
    silent: SortedSet<Slot>,
    /// The writes that wait for the present census, and those that wait for the next.
    covered: Vec<Deferred>,
    deferred: Vec<Deferred>,
    /// The shards of all those writes.
    queued: SortedSet<GroupId>,
}

struct Deferred {
    group: GroupId,
    term: Term,
    since_tick: u64,
    origin: Origin<Purpose>,
    command: Command,
}

impl Slots {
    /// Takes the process's request for the questions of the next census.
    pub fn poll_census(&mut self, id: RequestId) {
        self.census.poll = Some(id);
    }

    /// Begins a census if one is due. Returns the process's request, and the commands that it is to send.
    pub fn begin_census(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Option<(RequestId, Vec<(Slot, Command)>)> {
        let is_own = self.census.urgency == Urgency::Now || !self.census.deferred.is_empty();
        if !(is_own || self.census.is_requested) || self.census.began.is_some() {
            return None;
        }
        let poll = self.census.poll.take()?;
        let whole = cx.host.directory().shards().iter().filter(|it| it.plan().is_none());
        whole.for_each(|it| self.census.latest.join(slot_range(it.slots())));
        let listed =
            cx.host.directory().shards().iter().filter_map(|it| Slot::new(*it.slots().start()));
        let mut slots: SortedSet<Slot> = listed.chain(self.census.latest.first_slots()).collect();
        let mut is_beyond = false;
        for group in self.sharing_leaders(cx.host) {
            let Some((evictor, store)) = self.evictor(group, cx.host) else { continue };
            is_beyond |= is_own && evictor.is_keyspace_beyond();
            for own in store.slots() {
                slots.remove(&own.first);
            }
        }
        let census = &mut self.census;
        (census.urgency, census.is_requested) = (Urgency::Regular, false);
        census.began = Some(self.shards.ticks());
        census.covered = std::mem::take(&mut census.deferred);
        slots.retain(|slot| census.asked.insert(*slot));
        self.end_census_if_complete(cx);
        let question = |slot| (slot, Eviction::Report { slot, is_beyond }.into());
        Some((poll, slots.into_iter().map(question).collect()))
    }

    /// Takes the reply to a question of [`Slots::begin_census`]; none if the request has failed.
    pub fn on_report(&mut self, slot: Slot, reply: Option<&Reply>, cx: &mut Context<'_>) {
        self.census.asked.remove(&slot);
        if let Some(report) = reply.and_then(Report::from_reply) {
            self.census.silent.remove(&slot);
            self.census.latest.add(report);
        } else {
            self.census.silent.insert(slot);
        }
        self.end_census_if_complete(cx);
    }

    pub(crate) fn tick_census(&mut self, cx: &mut Context<'_>) {
        let ticks = self.shards.ticks();
        if self.census.began.is_some_and(|began| ticks > began + PATIENCE_TICKS) {
            self.census.silent.extend(&self.census.asked);
            self.end_census_if_complete(cx);
        }
        if self.census.urgency == Urgency::Soon || ticks.is_multiple_of(SURVEY_TICKS) {
            self.census.urgency = Urgency::Now;
            if self.sharing_leaders(cx.host).is_empty() {
                (self.census.urgency, self.census.latest) = Default::default();
            }
        }
    }

    /// Answers another leader's question, or defers a write that has no credit. Gives all other commands back.
    pub(crate) fn pass_census(
        &mut self,
        group: GroupId,
        origin: Origin<Purpose>,
        command: Command,
        cx: &mut Context<'_>,
    ) -> Option<Command> {
        if let Command::Extended(extended) = &command
            && let Extended::Eviction(Eviction::Report { slot, is_beyond }) = **extended
        {
            let answer = self.answer_census(group, slot, is_beyond, cx.host);
            self.shards.answer(group, origin, answer, cx);
            return None;
        }
        let Censuses { covered, deferred, queued, .. } = &self.census;
        let has_queue = queued.contains(&group);
        let is_overloaded = covered.len() + deferred.len() >= self.config.raft.requests_max;
        let overtakes =
            has_queue && !command.is_read() && (command.takes_room() || command.has_call());
        if !(self.defers(group, &command, false, cx.host) || overtakes) {
            return Some(command);
        }
        if is_overloaded {
            self.shards.answer(group, origin, Err(Failure::Overloaded), cx);
            return None;
        }
        let Some(replica) = self.shards.get(group) else { return Some(command) };
        let (term, since_tick) = (replica.raft().term(), self.shards.ticks());
        self.census.deferred.push(Deferred { group, term, since_tick, origin, command });
        self.census.queued.insert(group);
        None
    }

    /// A report is a hint, so the leader does not prove that it still leads, and a sleeping shard stays asleep.
    fn answer_census(
        &mut self,
        group: GroupId,
        slot: Slot,
        is_beyond: bool,
        host: &Host,
    ) -> Answer {
        let replica =
            self.shards.get(group).filter(|it| it.has_caught_up()).ok_or(Failure::Unavailable)?;
        let Some(&slots) = replica.state.store.slots().iter().find(|own| own.contains(slot)) else {
            return Ok(Reply::Moved(slot));
        };
        let now = self.now;
        let Some((evictor, store)) = self.evictor(group, host) else {
            return Ok(Report { slots, used_bytes: 0, freed_bytes: 0, coldness: 0 }.to_reply());
        };
        let report = evictor.report(store, now);
        let is_concerned = report.coldness > 0 || !evictor.is_keyspace_beyond();
        self.census.is_requested |= is_beyond && is_concerned;
        Ok(report.to_reply())
    }

    fn defers(&mut self, group: GroupId, command: &Command, has_waited: bool, host: &Host) -> bool {
        self.evictor(group, host)
            .is_some_and(|(evictor, store)| evictor.defers(store, command, has_waited))
    }

    /// The shards that are led from here, and share a limit with others.
    fn sharing_leaders(&self, host: &Host) -> Vec<GroupId> {
        let sharing = self.shards.iter().filter(|(group, replica)| {
            crate::eviction::shares_limit(&replica.state.store, host)
                && self.shards.can_serve(*group, Access::Read)
                && replica.has_caught_up()
        });
        sharing.map(|(group, _)| group).collect()
    }

    fn end_census_if_complete(&mut self, cx: &mut Context<'_>) {
        if !self.census.asked.is_subset(&self.census.silent) || self.census.began.take().is_none() {
            return;
        }
        let (groups, now) = (self.sharing_leaders(cx.host), self.now);
        let mut census = std::mem::take(&mut self.census.latest);
        self.census.silent.iter().for_each(|slot| census.mark_silent(*slot));
        for group in &groups {
            if let Some((evictor, store)) = self.evictor(*group, cx.host) {
                census.add(evictor.report(store, now));
            }
        }
        // Each leader says again what it needs.
        self.census.urgency = Urgency::Regular;
        for group in groups {
            if let Some((evictor, store)) = self.evictor(group, cx.host) {
                let was_beyond = evictor.is_keyspace_beyond();
                evictor.end_census(store, &census);
                if evictor.is_keyspace_beyond() && !was_beyond {
                    // The next census tells the other leaders.
                    self.census.urgency = Urgency::Now;
                }
            }
            self.make_room(group, cx);
        }
        self.census.latest = census;
        self.release_deferred(cx);
    }

    /// Dispatches the writes that have credit now. Those that arrived during the census follow in order, so that a queue ends.
    fn release_deferred(&mut self, cx: &mut Context<'_>) {
        let covered = std::mem::take(&mut self.census.covered).into_iter().map(|it| (it, true));
        let later = std::mem::take(&mut self.census.deferred).into_iter().map(|it| (it, false));
        self.census.queued.clear();
        let mut left = Vec::new();
        for (write, is_covered) in covered.chain(later) {
            let Deferred { group, origin, .. } = write;
            let is_current = self.shards.can_serve(group, Access::Write)
                && self.shards.get(group).is_some_and(|it| it.raft().term() == write.term)
                && self.shards.ticks() <= write.since_tick + DEFERRED_TICKS_MAX;
            let may_wait = write.command.as_cross_shard().is_none()
                || self.shards.ticks() <= write.since_tick + LOCKED_TICKS_MAX;
            let overtakes = !is_covered && self.census.queued.contains(&group);
            if !is_current {
                self.shards.answer(group, origin, Err(Failure::Unavailable), cx);
            } else if may_wait
                && (overtakes || self.defers(group, &write.command, is_covered, cx.host))
            {
                self.census.queued.insert(group);
                left.push(write);
            } else {
                self.dispatch(group, origin, write.command, cx);
            }
        }
        self.census.deferred.splice(..0, left);
    }
}
