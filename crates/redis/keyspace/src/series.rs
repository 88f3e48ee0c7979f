//! Executes a *series*: steps for several shards that take effect in their order, without a round trip between them.
//!
//! That needs shards whose only replica is in this event loop. No other node can lead them, and they share one log.
//!
//! **Reads.** Each state has all committed entries, and nothing is applied between two steps. So all steps read one moment.
//!
//! **Writes.** Each step becomes an entry, which goes to the loop's log before the next step is proposed. A crash keeps a prefix
//! of that log, and an only replica commits all that it finds there. Without a crash, one sync commits all steps in one turn.
//! So no reader sees a step without the earlier ones.
//!
//! No step waits, because a later one would overtake it. The series ends before the first step that meets a lock, a script,
//! a split or any other obstacle, and the caller sends the rest in the usual way. For the same reason an entry must be executed
//! whole. So it is a transaction of `SET`s, and too short to pass a limit.

use quorate_core::{GroupId, RequestId, SortedMap};
use quorate_multiraft::router::{Access, Origin};
use quorate_multiraft::{Certainty, Context, Failure};
use quorate_redis::footprint::Footprint;
use quorate_redis::{Command, Reply, SlotRange, StoreLevel};

use crate::participant::knows_locks;
use crate::requests::{BACKGROUND, Purpose, sample_keys};
use crate::{Answer, SlotShard, Slots};

/// The names of the deliberate bugs in a series.
pub const SERIES_MUTANTS: &[&str] = &["logs_a_series_shard_by_shard", "skips_a_step_of_a_series"];

/// The series of writes that are in flight, by their calls.
#[derive(Default)]
pub(crate) struct OpenSeries {
    open: SortedMap<RequestId, Proposed>,
    pub(crate) finished: Vec<(RequestId, Answer)>,
}

/// The entries of one series.
struct Proposed {
    /// The request of each step, with its answer. The ids rise.
    steps: Vec<(RequestId, Option<Answer>)>,
    unanswered: usize,
}

impl Slots {
    /// Begins a series. Each step has the slots that its keys are in, and is either a batch of reads or a transaction of `SET`s.
    /// Steps that read and steps that write must not be mixed.
    ///
    /// The answer is a list with the replies to the first so many steps. The others did not happen. If the answer is not
    /// returned, [`Slots::run`] gives it.
    pub fn ask_series(
        &mut self,
        id: RequestId,
        steps: Vec<(SlotRange, Command)>,
        cx: &mut Context<'_>,
    ) -> Option<Answer> {
        if matches!(steps.first(), Some((_, Command::Batch(_)))) {
            let replies = steps.into_iter().map_while(|step| self.read_step(step, cx));
            return Some(Ok(Reply::List(replies.collect())));
        }
        let mut proposed = Vec::with_capacity(steps.len());
        for step in steps {
            match self.propose_series_step(id, step, cx) {
                Some((step, is_logged)) => {
                    proposed.push((step, None));
                    if !is_logged {
                        break;
                    }
                }
                None if self.config.mutants().has("skips_a_step_of_a_series") => {}
                None => break,
            }
        }
        if proposed.is_empty() {
            return Some(Ok(Reply::List(Vec::new())));
        }
        self.series.open.insert(id, Proposed { unanswered: proposed.len(), steps: proposed });
        None
    }

    /// Takes the answer to a step that writes.
    pub(crate) fn end_series_step(
        &mut self,
        group: GroupId,
        (call, step): (RequestId, RequestId),
        answer: Answer,
    ) {
        if let (Some(replica), Ok(Reply::List(replies))) = (self.shards.get_mut(group), &answer) {
            // The transaction has counted as one command.
            replica.state.commands += replies.len().saturating_sub(1) as u64;
            replica.work.add_requests(replies.len());
        }
        let Some(series) = self.series.open.get_mut(&call) else { return };
        let Ok(place) = series.steps.binary_search_by_key(&step, |(id, _)| *id) else { return };
        series.steps[place].1 = Some(answer);
        series.unanswered -= 1;
        if series.unanswered == 0 {
            self.end_series(call);
        }
    }

    /// Ends each series with a step whose replica is gone.
    pub(crate) fn tick_series(&mut self) {
        let is_lost = |(id, answer): &(RequestId, Option<Answer>)| {
            answer.is_none() && !self.is_in_flight(*id)
        };
        let lost = self.series.open.iter().filter(|(_, it)| it.steps.iter().any(is_lost));
        for call in lost.map(|(call, _)| *call).collect::<Vec<_>>() {
            self.end_series(call);
        }
    }

    fn end_series(&mut self, call: RequestId) {
        let Some(Proposed { mut steps, .. }) = self.series.open.remove(&call) else { return };
        // Only the last step can have missed the log.
        steps.pop_if(|(_, answer)| {
            matches!(answer, Some(Err(failure)) if failure.certainty() == Certainty::DidNotHappen)
        });
        let reply = |(_, answer): (_, Option<Answer>)| match answer {
            Some(Ok(list @ Reply::List(_))) => Ok(list),
            _ => Err(Failure::Unknown),
        };
        let replies: Result<_, _> = steps.into_iter().map(reply).collect();
        self.series.finished.push((call, replies.map(Reply::List)));
    }

    /// The reply to a step that reads; none if it must take the usual way, which also deals with an error of the storage.
    fn read_step(
        &mut self,
        (slots, mut reads): (SlotRange, Command),
        cx: &mut Context<'_>,
    ) -> Option<Reply> {
        let group = self.pass_series_step(slots, &mut reads, Access::Read, cx)?;
        let (id, reads) = self.accept(group, BACKGROUND, reads, cx).ok()?;
        self.cancel_step(group, id);
        cx.host.note_read();
        let (now, SlotShard { state, work, .. }) = (self.now, self.shards.get_mut(group)?);
        if state.is_ahead_of_log(now, &reads) {
            return None;
        }
        let reply = state.store.read_briefly(now, &reads).ok()??;
        state.count_reads(&reads, &reply);
        work.add_requests(reads.commands().len());
        sample_keys(&mut work.keys, reads.commands());
        Some(reply)
    }

    /// Proposes a step that writes. Returns its request, and whether its entry is in the log.
    fn propose_series_step(
        &mut self,
        call: RequestId,
        (slots, mut writes): (SlotRange, Command),
        cx: &mut Context<'_>,
    ) -> Option<(RequestId, bool)> {
        let group = self.pass_series_step(slots, &mut writes, Access::Write, cx)?;
        let state = &self.shards.get(group)?.state;
        // An eviction may cut the step, and a split may take its keys. A feed would show it as a transaction.
        let is_plain = !state.store.is_limited()
            && state.split <= state.applied_write
            && state.scripts.is_idle()
            && !state.store.has_outboxes()
            && !state.store.has_eventual_key(&writes);
        if !is_plain {
            return None;
        }
        let (id, writes) =
            self.accept(group, Origin::Own(Purpose::Series(call)), writes, cx).ok()?;
        if let Some(replica) = self.shards.get_mut(group) {
            sample_keys(&mut replica.work.keys, writes.commands());
        }
        self.propose_command(group, id, &writes, cx);
        let is_logged = self.config.mutants().has("logs_a_series_shard_by_shard")
            || self.shards.append_now(group, id, cx);
        Some((id, is_logged))
    }

    /// The shard of a step, if that may be executed now.
    fn pass_series_step(
        &mut self,
        slots: SlotRange,
        step: &mut Command,
        access: Access,
        cx: &Context<'_>,
    ) -> Option<GroupId> {
        let group = cx.host.directory().shard_of(slots.first.number())?.group();
        if !self.shards.is_alone_here(group, access, cx.host) {
            return None;
        }
        let replica = self.shards.get_mut(group)?;
        if !owns(replica, slots)
            || replica.state.store.rules() < StoreLevel::CrossShard
            || !knows_locks(replica)
            || !replica.state.blocking.admits(step)
        {
            return None;
        }
        let locks = &mut replica.state.locks;
        if locks.load() > 0 {
            let footprint = Footprint::of(step);
            if locks.exclude(&footprint) {
                return None;
            }
            locks.note_use(&footprint);
        }
        Some(group)
    }
}

fn owns(replica: &SlotShard, slots: SlotRange) -> bool {
    let has_all = |own: &SlotRange| own.contains(slots.first) && own.contains(slots.last);
    replica.state.store.slots().iter().any(has_all) && replica.state.store.frozen_for().is_none()
}
