//! Lets a follower without a reader apply its entries in large batches.
//!
//! A busy leader commits a small batch every two milliseconds. A follower that applies each of those finds the store's code and
//! data evicted from the processor's caches, and ends a batch of its engine each time. So it *defers* committed entries, and
//! applies them together. Only applying waits: the entries are logged, synced and acknowledged as always.
//!
//! Safety does not depend on this module. To a state, a deferred entry looks like a commit index that has arrived late, and a
//! linearizable read waits for the applied index in any case. But no reader is to notice a deferral either. So applying is the
//! default, and each exception is listed:
//!
//! | question | a replica defers only | decided in |
//! |---|---|---|
//! | Which input? | a leader's entries, a sync, and the timers of Raft that only send | `is_routine` |
//! | Which entry? | a plain write, by its model's word: no change of members, rights, terms or shards | [`may_defer`] |
//! | Does a reader wait? | without an own proposal, a read, an open request or a watch | the replica and its owner |
//!
//! A reader that comes later is an input of the event loop. Before the loop handles a call, a timer, a notice, an inquiry, a
//! new directory or a broken connection, it [applies all deferred entries](Context::apply_deferred). A routed request does that
//! for its own replica. So a new kind of reader needs no code here. The exceptions are the timers that only step Raft, and the
//! calls that only give a command to the router. Those calls are why a node can forward writes and still defer: the leader sends
//! the replies.
//!
//! [`may_defer`]: crate::model::StateMachine::may_defer

use std::time::Duration;

use quorate_core::{GroupId, Input, SortedSet};
use quorate_raft::{self as raft, Raft};

use crate::host::Owners;
use crate::{Context, Timer};

/// When the followers of an event loop defer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeferralLimits {
    /// For how long an entry is deferred at most.
    pub delay: Duration,
    /// The most memory of all deferred entries. It bounds the step that applies them, during which the loop acknowledges nothing.
    pub bytes_max: usize,
    /// With fewer entries between two ticks none is deferred, because the timer would cost more than the batch saves.
    pub entries_per_tick_min: u64,
}

/// The deferred entries of one event loop.
#[derive(Default)]
pub(crate) struct Deferrals {
    /// The groups that may have some. [`Timer::Apply`] runs while there are any.
    groups: SortedSet<GroupId>,
    bytes: usize,
    /// The entries that could have been deferred: since the last tick, and in the interval before.
    offered: [u64; 2],
}

impl DeferralLimits {
    /// The limits of a server.
    pub const USUAL: Self = DeferralLimits {
        delay: Duration::from_millis(25),
        bytes_max: 128 << 10,
        entries_per_tick_min: 32,
    };
}

impl Deferrals {
    pub(crate) fn has(&self, group: GroupId) -> bool {
        self.groups.contains(&group)
    }

    pub(crate) fn on_tick(&mut self) {
        self.offered = [0, self.offered[0]];
    }

    /// A replica applies its deferred entries, which have this size.
    pub(crate) fn release(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

impl Context<'_> {
    /// Whether a replica may have deferred entries.
    pub fn has_deferred(&self) -> bool {
        !self.host.deferrals.groups.is_empty()
    }

    /// Has all replicas apply the entries that they have deferred.
    pub fn apply_deferred(&mut self, owners: &mut Owners<'_>) {
        while let Some(group) = self.host.deferrals.groups.pop_first() {
            if let Some(owner) = owners.iter_mut().find(|owner| owner.raft(group).is_some()) {
                owner.apply_deferred(group, self);
            }
        }
        // A replica that was removed has not released its bytes.
        self.host.deferrals.bytes = 0;
    }

    /// Counts further entries of a group as deferred, if the limits allow that. Returns whether they do.
    pub(crate) fn defer(
        &mut self,
        group: GroupId,
        (entries, bytes): (u64, usize),
        limits: DeferralLimits,
    ) -> bool {
        let deferrals = &mut self.host.deferrals;
        deferrals.offered[0] += entries;
        let is_busy = deferrals.offered.iter().any(|it| *it >= limits.entries_per_tick_min);
        if !is_busy || deferrals.bytes + bytes > limits.bytes_max {
            return false;
        }
        deferrals.bytes += bytes;
        if deferrals.groups.insert(group) {
            self.arm_once(Timer::Apply, limits.delay);
        }
        true
    }
}

impl Timer {
    /// Whether the timer's handlers may look at a state. The others only step Raft, and each replica decides for itself.
    pub(crate) fn may_read(self) -> bool {
        !matches!(
            self,
            Timer::Heartbeat | Timer::Flush | Timer::Batch | Timer::Peers | Timer::Group(..)
        )
    }
}

/// Whether a follower gets such an input with each batch, and needs no state for it.
pub(crate) fn is_routine(input: &Input<Raft>) -> bool {
    matches!(
        input,
        Input::Deliver { message: raft::Message::Append(_), .. }
            | Input::Synced { .. }
            | Input::Fire(raft::Timer::Flush | raft::Timer::Retry | raft::Timer::Promise)
    )
}
