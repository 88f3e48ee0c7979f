//! Has shards remove expired keys and other garbage where no command does, and keeps that work from starving clients.
//!
//! A *step* is an entry that removes up to some thousand records, which takes tens of milliseconds. The shards of an event loop
//! queue for their steps. At a tick the first ones form a *round*, with about as much work as one full step. After a long round
//! no other begins until it is applied, and the loop has rested for as long as it took. So a client's command waits for one
//! round of its node at most, and rounds take at most about half of the loop, however many shards it has.
//!
//! The exception is a shard whose writes add expiring keys faster than that. It takes further steps, or it would fill its disk.

use std::collections::VecDeque;

use quorate_core::{GroupId, SortedSet, UnixMillis};
use quorate_multiraft::Context;
use quorate_multiraft::router::{Access, Origin};
use quorate_redis::Command;
use quorate_redis::store::{AT_A_TICK, LONG_STEP_RECORDS};

use crate::requests::{BACKGROUND, Purpose};
use crate::{SlotShard, Slots};

/// The longest rest. A round may have been slow because a shard has lost its majority, or the clock has jumped.
const REST_TICKS_MAX: u64 = 20;

const REMOVAL: Origin<Purpose> = Origin::Own(Purpose::Removal);

/// The pace of one event loop's removals.
#[derive(Default)]
pub(crate) struct Removals {
    /// The shards that wait for a step, each once.
    queue: VecDeque<GroupId>,
    /// When the last round was proposed, if it is long and not known to be applied.
    long_round_since: Option<UnixMillis>,
    rest_ticks: u64,
}

impl Slots {
    /// Proposes a step in each shard that needs one, without any pacing.
    pub(crate) fn propose_removals(&mut self, cx: &mut Context<'_>) {
        for group in self.due_for_removal() {
            self.serve(group, REMOVAL, Command::Tick, cx);
        }
    }

    /// Queues the shards that need a step.
    pub(crate) fn queue_removals(&mut self) {
        let queued: SortedSet<GroupId> = self.removals.queue.iter().copied().collect();
        let due = self.due_for_removal();
        self.removals.queue.extend(due.into_iter().filter(|group| !queued.contains(group)));
    }

    /// Proposes the next round, unless the last one holds it back.
    pub(crate) fn tick_removals(&mut self, cx: &mut Context<'_>) {
        self.propose_owed_removals(cx);
        if !self.has_rested() {
            return;
        }
        let mut records = 0;
        while let Some(group) = self.removals.queue.pop_front() {
            let Some(replica) = self.shards.get(group).filter(|it| self.is_due(group, it)) else {
                continue;
            };
            let expected = replica.state.store.expected_removals(self.now);
            if records + expected > AT_A_TICK {
                self.removals.queue.push_front(group);
                break;
            }
            records += expected;
            self.serve(group, REMOVAL, Command::Tick, cx);
            // A full step leaves further records, which must not wait for the next survey.
            if expected == AT_A_TICK {
                self.removals.queue.push_back(group);
            }
        }
        self.removals.long_round_since = (records >= LONG_STEP_RECORDS).then_some(self.now);
    }

    /// Proposes a step outside the rounds in each shard whose garbage grows. Such a shard has writes, so it is busy.
    fn propose_owed_removals(&mut self, cx: &mut Context<'_>) {
        let behind = self.shards.busy().filter(|(group, replica)| {
            replica.state.store.is_falling_behind() && self.is_due(*group, replica)
        });
        for group in behind.map(|(group, _)| group).collect::<Vec<_>>() {
            self.serve(group, BACKGROUND, Command::Tick, cx);
        }
    }

    /// Counts a tick of the wait after a long round. Returns whether that wait is over.
    fn has_rested(&mut self) -> bool {
        let removals = &mut self.removals;
        let Some(since) = removals.long_round_since else {
            removals.rest_ticks = removals.rest_ticks.saturating_sub(1);
            return removals.rest_ticks == 0;
        };
        if !self.shards.own_purposes().any(|purpose| matches!(purpose, Purpose::Removal)) {
            let tick_ms = (self.config.tick_interval.as_millis() as u64).max(1);
            let ticks = self.now.0.saturating_sub(since.0) / tick_ms;
            (removals.long_round_since, removals.rest_ticks) = (None, ticks.min(REST_TICKS_MAX));
        }
        false
    }

    fn due_for_removal(&self) -> Vec<GroupId> {
        let due = self.shards.iter().filter(|(group, replica)| self.is_due(*group, replica));
        due.map(|(group, _)| group).collect()
    }

    fn is_due(&self, group: GroupId, replica: &SlotShard) -> bool {
        replica.state.store.next_removal().is_some_and(|due| due <= self.now)
            && self.shards.can_serve(group, Access::Write)
    }
}
