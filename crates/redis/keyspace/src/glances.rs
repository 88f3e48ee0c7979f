//! Answers [glances](Glance) at idle outboxes, so that change feeds do not keep a shard awake.

use std::time::Duration;

use quorate_core::{GroupId, RequestId};
use quorate_multiraft::{Context, Failure};
use quorate_redis::capture::Glance;
use quorate_redis::{Command, Reply, Slot};

use crate::{SlotShard, Slots};

/// For how many ticks a long poll is held. If its answer is lost, a change waits about so long.
const HELD_TICKS: u32 = 20;
/// How long its sender waits before it takes the poll for late.
pub(crate) const HELD_AT_MOST: Duration = Duration::from_millis(2_200);

/// A long poll that a leader holds.
pub(crate) struct Poll {
    id: RequestId,
    shard: Slot,
    feed: u64,
    ticks: u32,
}

/// Whether a command is a long poll of an outbox.
pub(crate) fn is_poll(command: &Command) -> bool {
    matches!(Glance::of(command), Some((Glance::AtNews, ..)))
}

impl Slots {
    /// Takes a request, if it is a glance at an idle outbox.
    pub(crate) fn glance(
        &mut self,
        group: GroupId,
        id: RequestId,
        command: &Command,
        cx: &mut Context<'_>,
    ) -> bool {
        let Some((glance, shard, feed)) = Glance::of(command) else { return false };
        let is_idle =
            |it: &&mut SlotShard| it.has_caught_up() && it.state.store.has_idle_outbox(shard, feed);
        let Some(replica) = self.shards.get_mut(group).filter(is_idle) else { return false };
        match glance {
            Glance::Now => {
                let page = replica.state.store.read(self.now, command);
                replica.answers().push((id, page.map_err(Failure::Storage)));
            }
            Glance::AtNews => {
                replica.state.outbox_polls.push(Poll { id, shard, feed, ticks: 0 });
                self.shards.wake(group);
            }
        }
        self.take_answers(group, cx);
        true
    }

    /// Answers the polls whose outboxes have work, or all if this node does not lead any more.
    pub(crate) fn answer_outbox_polls(&mut self, group: GroupId) {
        let Some((raft, state, answers)) = self.shards.get_mut(group).map(SlotShard::parts) else {
            return;
        };
        let (store, is_deaf) = (&state.store, state.mutants.has("sleeps_through_a_change"));
        let is_due = |it: &mut Poll| {
            !raft.is_leader() || !(store.has_idle_outbox(it.shard, it.feed) || is_deaf)
        };
        answers
            .extend(state.outbox_polls.extract_if(.., is_due).map(|it| (it.id, Ok(Reply::Done))));
    }

    /// Answers the polls that were held for long. Returns whether there are others.
    pub(crate) fn age_outbox_polls(&mut self, group: GroupId) -> bool {
        let Some((_, state, answers)) = self.shards.get_mut(group).map(SlotShard::parts) else {
            return false;
        };
        let is_over = |it: &mut Poll| {
            it.ticks += 1;
            it.ticks >= HELD_TICKS
        };
        answers.extend(
            state.outbox_polls.extract_if(.., is_over).map(|it| (it.id, Ok(Reply::Missing))),
        );
        !state.outbox_polls.is_empty()
    }
}
