//! Merging shards: the lower one takes over the slots of its upper neighbour.
//!
//! 1. Root plans the merge.
//! 2. A duty at the upper shard's leader copies that shard's records through the lower shard's log, while both serve.
//! 3. It freezes the upper shard, lets the listeners receive the last events, and copies what has changed meanwhile.
//! 4. It has the lower shard commit. That entry decides, and its leader has root complete the directory.
//!
//! The lower shard's leader cancels a merge that makes no progress, by another entry of the same log. So does the duty at a new
//! leader of the upper shard. That shard serves again only when root has dropped the plan, so no slot has two owners.
//!
//! An earlier split may have left millions of the upper slots' records in the lower shard's files. Each replica deletes some at
//! each tick, and the leader takes no page until it has none left. Both shards serve meanwhile.
//!
//! The records are in the log. So the shards need not share a node or a loop, and a replica that lags, a recovery and the replay
//! of an archive need nothing of the upper shard.

use bytes::Bytes;
use quorate_core::{GroupId, RequestId};
use quorate_multiraft::directory::{Directory, ShardEntry};
use quorate_multiraft::router::{Access, Origin};
use quorate_multiraft::{Context, Failure, Host};
use quorate_redis::cross_shard::{CrossShard, Step};
use quorate_redis::merge::{Merge, MergeStep, NOT_YET};
use quorate_redis::message::Message;
use quorate_redis::store::MergePage;
use quorate_redis::{Command, Reply, Slot};

use crate::levels::store_level;
use crate::requests::{BACKGROUND, Purpose};
use crate::{Answer, SlotShard, SlotState, Slots};

/// After how many ticks without a step the lower shard's leader cancels a merge.
const STALLED_TICKS: u32 = 50;
/// For how many ticks a frozen shard waits for a listener. A later one is told of its gap.
const LISTENER_TICKS: u32 = 10;
/// For how many ticks a former shard stays. It must outlast the long polls that it holds.
const FORMER_TICKS: u64 = 40;

/// What a replica knows of a merge, beside its store.
#[derive(Default)]
pub(crate) struct Merging {
    /// For how many ticks it has led a merge without a step, or a frozen shard.
    pub(crate) ticks: u32,
    /// Whether it has committed a merge since its last tick. A recovery needs the new slots in the flushed state.
    pub(crate) is_unflushed: bool,
    /// The last proposal to cancel a split or a merge.
    cancellation: Option<RequestId>,
}

/// What the duty asks of the upper shard's leader, which is on its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeQuestion {
    /// Begins to read the replica.
    Begin,
    /// Reads on.
    Page,
    /// Asks whether the frozen shard has finished all that it owes to listeners and transactions.
    IsDrained,
    /// Ends the reading.
    End,
}

/// The answer to a [`MergeQuestion`].
#[derive(Debug)]
pub enum MergeAnswer {
    /// What the store says of itself now.
    Summary(Bytes),
    /// The next page.
    Page(MergePage),
    /// It is not drained yet. Before the beginning, it needs a write first.
    NotYet,
    /// The merge cannot go on from this replica.
    Refused,
}

impl SlotState {
    /// The answer of a frozen shard's leader to a request that it does not serve.
    fn refuse_frozen(&self, command: &Command) -> Option<Answer> {
        let is_served = match command.as_cross_shard() {
            // The coordinator may hold a lock in the lower shard, which would keep that shard from committing. It must give up
            // its locks, and the router passes on only a slot that it has not asked for.
            Some(CrossShard::Step { step: Step::Lock { .. }, shard, .. }) => {
                let other = if *shard == Slot::FIRST { Slot::LAST } else { Slot::FIRST };
                return Some(Ok(Reply::Moved(other)));
            }
            Some(_) => !self.store.is_replaced(),
            None => matches!(command.as_message(), Some(Message::Listen(_))),
        };
        (!is_served && !self.store.ignores_freeze()).then_some(Err(Failure::Unavailable))
    }
}

impl Slots {
    /// Takes the steps of merges, and refuses the requests to a frozen shard. Gives any other command back.
    #[inline]
    pub(crate) fn pass_merge(
        &mut self,
        group: GroupId,
        origin: Origin<Purpose>,
        command: Command,
        cx: &mut Context<'_>,
    ) -> Option<Command> {
        let Some(SlotShard { state, .. }) = self.shards.get(group) else { return Some(command) };
        if command.as_merge().is_some() {
            self.propose_merge_step(group, origin, command, cx);
            return None;
        }
        let is_frozen = state.store.frozen_for().is_some()
            || state.freeze.is_some_and(|id| self.is_in_flight(id));
        let Some(answer) = is_frozen.then(|| state.refuse_frozen(&command)).flatten() else {
            return Some(command);
        };
        self.shards.answer(group, origin, answer, cx);
        None
    }

    /// Answers the duty that copies a shard for a merge.
    pub fn ask_upper_shard(
        &mut self,
        (group, id): (GroupId, u32),
        question: MergeQuestion,
        host: &Host,
    ) -> MergeAnswer {
        let (leads, is_heard) =
            (self.shards.can_serve(group, Access::Read), self.has_told_listeners(group, host));
        let Some(SlotShard { state, .. }) = self.shards.get_mut(group) else {
            return MergeAnswer::Refused;
        };
        let (store, stays_frozen) = (&mut state.store, state.mutants.has("leaves_a_shard_frozen"));
        match question {
            MergeQuestion::Begin if leads => match store.frozen_for() {
                // The leader that has frozen the shard is gone, and clients wait until the merge is cancelled.
                Some(frozen_for) if frozen_for == id && !stays_frozen => MergeAnswer::Refused,
                Some(_) => MergeAnswer::NotYet,
                None if store.rules() < store_level(host) => MergeAnswer::NotYet,
                None => match store.begin_reading(id) {
                    Ok(()) => MergeAnswer::Summary(store.merge_summary()),
                    Err(_) => MergeAnswer::Refused,
                },
            },
            MergeQuestion::Page if leads => {
                let page = store.next_merge_page(id).ok().flatten();
                page.map_or(MergeAnswer::Refused, MergeAnswer::Page)
            }
            MergeQuestion::IsDrained if leads => {
                match store.frozen_for() == Some(id) && store.journal().is_empty() && is_heard {
                    true => MergeAnswer::Summary(store.merge_summary()),
                    false => MergeAnswer::NotYet,
                }
            }
            MergeQuestion::End => {
                store.end_reading(id);
                MergeAnswer::Refused
            }
            _ => MergeAnswer::Refused,
        }
    }

    /// Whether the listeners of a frozen shard have received all its events, or have had their time.
    pub(crate) fn has_told_listeners(&self, group: GroupId, host: &Host) -> bool {
        self.shards.get(group).is_some_and(|SlotShard { state, .. }| {
            let staying = state.feeds.staying(state.store.feed(), host.peers());
            let is_told = staying.iter().all(|(_, received)| received.0 >= state.frozen_at)
                && !self.awaits_audience(group, host.peers());
            is_told || state.merging.ticks > LISTENER_TICKS
        })
    }

    /// Cancels the change of a shard that is led from here, if that is due. Returns whether the shard has a change.
    pub(crate) fn tick_merge(&mut self, group: GroupId, cx: &mut Context<'_>) -> bool {
        let directory = cx.host.directory().clone();
        let Some((replica, shard)) = self.shards.get_mut(group).zip(directory.shard(group)) else {
            return false;
        };
        // A replica with children must not flush.
        if replica.state.children.is_empty()
            && replica.failure().is_none()
            && std::mem::take(&mut replica.state.merging.is_unflushed)
        {
            replica.flush();
        }
        let is_reopening = replica.failure().is_none() && replica.state.store.is_reopening();
        let (leads, SlotState { store, merging, .. }) =
            (replica.raft.is_leader() && !self.config.is_standby, &mut replica.state);
        // The engine reports damage by itself. After other errors, the merge stalls and is cancelled.
        if is_reopening && !store.is_saturated() && store.reopen_some().is_ok() {
            merging.ticks = 0;
        }
        let open = store.collects_for().or(store.frozen_for());
        let has_change =
            leads && (open.is_some() || shard.merge().is_some() || shard.plan().is_some());
        let is_waiting =
            store.frozen_for().is_some() || shard.merge().is_some_and(|it| !it.is_upper);
        merging.ticks = if leads && is_waiting { merging.ticks.saturating_add(1) } else { 0 };
        let is_stalled = merging.ticks > STALLED_TICKS;
        let split = shard.plan().filter(|it| it.is_cancelled).map(|it| it.group);
        // Only the lower shard knows whether it has committed.
        let merge = shard.merge().filter(|it| !it.is_upper && (it.is_cancelled || is_stalled));
        let planned = split.or(merge.map(|it| it.id)).filter(|id| !store.has_ended(*id));
        let dropped = open.filter(|id| directory.has_ended_merge(*id) && !store.is_replaced());
        let last = merging.cancellation;
        if let Some(id) =
            dropped.or(planned).filter(|_| self.shards.can_serve(group, Access::Write))
            && last.is_none_or(|id| !self.is_in_flight(id))
        {
            let proposal = self.propose_merge_step(group, BACKGROUND, MergeStep::Cancel.of(id), cx);
            self.shards
                .get_mut(group)
                .into_iter()
                .for_each(|it| it.state.merging.cancellation = proposal);
        }
        has_change || is_reopening
    }

    /// Notes since when each former shard is one. To be called at each tick.
    pub(crate) fn age_former_shards(&mut self, host: &Host) {
        let (former, now) = (host.directory().former(), self.shards.ticks());
        if !(former.is_empty() && self.former_since.is_empty()) {
            let since = |group| (group, self.former_since.get(&group).copied().unwrap_or(now));
            self.former_since = former.iter().map(ShardEntry::group).map(since).collect();
            self.shards.note_news();
        }
    }

    /// The next directory, if a shard whose leader is here has ended a merge, or needs a former shard no more.
    pub(crate) fn ended_merge(&self, directory: &Directory) -> Option<Directory> {
        let led =
            |shard: &ShardEntry| self.shards.get(shard.group()).filter(|it| it.raft().is_leader());
        let ended = directory.merges().find_map(|(plan, lower, _)| {
            let store = &led(lower)?.state.store;
            store.has_ended(plan.id).then(|| match store.last_merge() == plan.id {
                true => directory.complete_merge(plan.id),
                false => directory.drop_merge(plan.id),
            })
        });
        // Until a new shard has committed an entry, its replicas may have to make their first state from the former one.
        let is_needless = |former: &&ShardEntry| {
            let successor = directory.shard_of(*former.slots().start()).and_then(led);
            let since = self.former_since.get(&former.group());
            successor.is_some_and(|it| it.has_caught_up())
                && since.is_some_and(|since| self.shards.ticks() > since + FORMER_TICKS)
        };
        ended.or_else(|| {
            Some(directory.drop_former(directory.former().iter().find(is_needless)?.group()))
        })
    }

    /// Proposes a step, or refuses it for now. No transaction may span a step that changes the slots of its shard.
    fn propose_merge_step(
        &mut self,
        group: GroupId,
        origin: Origin<Purpose>,
        command: Command,
        cx: &mut Context<'_>,
    ) -> Option<RequestId> {
        let Merge { id: change, step } = command.as_merge()?;
        // A shard that was recovered without any state does not know which merges have ended.
        if *step != MergeStep::Cancel && cx.host.directory().has_ended_merge(*change) {
            self.shards.answer(group, origin, Ok(Reply::Missing), cx);
            return None;
        }
        let is_reopening = |it: &SlotShard| it.state.store.is_reopening();
        if step.needs_upper_slots() && self.shards.get(group).is_some_and(is_reopening) {
            self.shards.answer(group, origin, Ok(NOT_YET), cx);
            return None;
        }
        let (freezes, commits) =
            (*step == MergeStep::Freeze, matches!(step, MergeStep::Commit { .. }));
        // The shard could not be drained, so its clients would wait in vain.
        if freezes && self.shards.get(group).is_some_and(|it| it.state.participant.is_overdue()) {
            self.shards.answer(group, origin, Ok(Reply::Missing), cx);
            return None;
        }
        let accepted = match (freezes || commits) && !self.quiesce(group) {
            true => Err(Failure::Unavailable),
            false => self.accept(group, origin, command, cx),
        };
        let (id, command) =
            accepted.map_err(|it| self.shards.answer(group, origin, Err(it), cx)).ok()?;
        if let Some(SlotShard { state, .. }) = self.shards.get_mut(group).filter(|_| freezes) {
            (state.split, state.freeze) = (Some(id), Some(id));
        }
        self.propose_command(group, id, &command, cx);
        Some(id)
    }
}
