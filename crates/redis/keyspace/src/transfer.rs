//! A leader transfer that keeps Pub/Sub subscribers connected.
//!
//! Listeners are registered in the leader's memory, and a node disconnects its subscribers if it may have missed an event. So the
//! shard executes no write between a listener's last delivery from the old leader and its registration at the new one:
//!
//! 1. The leader refuses writes, which their senders repeat, until each listener has acknowledged the whole log.
//! 2. It names the listeners to the transferee, and has Raft transfer the leadership. From then on it registers no other.
//! 3. The transferee refuses writes until these listeners have registered.
//!
//! Each step has a time limit. No guarantee depends on them: a listener that is late is told of its gap, as after a crash.

use quorate_core::{GroupId, NodeId, SortedSet};
use quorate_multiraft::{Context, Notice};

use crate::Slots;
use crate::audience::Attendance;

/// The time limit of a step, in ticks. Two of them are shorter than a request's timeout.
const STEP_TICKS_MAX: u32 = 15;

/// A replica's part in a transfer. While it has one, it executes no write.
pub(crate) struct Transfer {
    step: Step,
    ticks: u32,
}

enum Step {
    Flushing { to: NodeId },
    Transferring { to: NodeId },
    Awaiting { listeners: SortedSet<u64> },
}

impl Transfer {
    fn at(step: Step) -> Option<Self> {
        Some(Transfer { step, ticks: 0 })
    }

    pub(crate) fn is_flushing(&self) -> bool {
        matches!(self.step, Step::Flushing { .. })
    }
}

impl Slots {
    /// Begins to transfer the leadership of a shard.
    pub(crate) fn transfer_leadership(&mut self, group: GroupId, to: NodeId, cx: &mut Context<'_>) {
        // A transferee usually awaits only the listeners that are named to it. So even a new leader waits for them.
        let awaits_audience =
            self.awaits_audience(group, cx.host.peers()) && !self.is_out_of_reach(group);
        let Some(replica) = self.shards.get_mut(group) else { return };
        match &mut replica.state.transfer {
            Some(Transfer { step: Step::Flushing { to: transferee }, .. }) => *transferee = to,
            // This leader cannot name all listeners yet. The caller tries again.
            Some(Transfer { step: Step::Awaiting { .. }, .. }) => return,
            None if awaits_audience => return Attendance::put_off_transfer(replica),
            _ if !replica.state.store.feed().has_listeners()
                || self.config.mutants().has("transfers_without_listeners") =>
            {
                return self.ask_raft_to_transfer(group, to, cx);
            }
            transfer => *transfer = Transfer::at(Step::Flushing { to }),
        }
        self.shards.wake(group);
        self.take_answers(group, cx);
        self.continue_transfer(group, cx);
    }

    /// Names the listeners to the transferee after each step in which Raft may have told it to campaign. An earlier notice may
    /// have been lost, or the transferee may have restarted since.
    pub(crate) fn name_listeners(&self, group: GroupId, cx: &mut Context<'_>) {
        if let Some(replica) = self.shards.get(group)
            && let Some(Transfer { step: Step::Transferring { to }, .. }) = replica.state.transfer
            && replica.raft.is_transferring_leadership()
        {
            for (listener, _) in
                replica.state.feeds.staying(replica.state.store.feed(), cx.host.peers())
            {
                cx.host.notify(to, Notice::Listener { group, listener });
            }
        }
    }

    /// The leader has named a listener, and is about to transfer the leadership here.
    pub(crate) fn await_listener(&mut self, group: GroupId, listener: u64) {
        let Some(replica) = self.shards.get_mut(group) else { return };
        match &mut replica.state.transfer {
            // The notice is a late copy.
            _ if replica.raft.is_leader() && replica.state.store.feed().is_subscribed(listener) => {
            }
            Some(Transfer { step: Step::Awaiting { listeners }, .. }) => {
                listeners.extend([listener])
            }
            transfer => *transfer = Transfer::at(Step::Awaiting { listeners: [listener].into() }),
        }
        self.shards.wake(group);
    }

    /// Counts a tick. Returns whether a transfer is still in flight.
    pub(crate) fn tick_transfer(&mut self, group: GroupId, cx: &mut Context<'_>) -> bool {
        let transfer = self.shards.get_mut(group).and_then(|it| it.state.transfer.as_mut());
        let Some(transfer) = transfer else { return false };
        transfer.ticks += 1;
        self.continue_transfer(group, cx);
        true
    }

    /// Takes the next step, if the present one is over.
    pub(crate) fn continue_transfer(&mut self, group: GroupId, cx: &mut Context<'_>) {
        let last_write = self.shards.get(group).and_then(|it| it.state.scripts.last_write);
        let is_writing = last_write.is_some_and(|id| self.is_in_flight(id));
        let Some(replica) = self.shards.get_mut(group) else { return };
        let Some(Transfer { step, ticks }) = &replica.state.transfer else { return };
        let (is_late, feed) = (*ticks > STEP_TICKS_MAX, replica.state.store.feed());
        match *step {
            Step::Awaiting { ref listeners } => {
                if is_late || listeners.iter().all(|listener| feed.is_subscribed(*listener)) {
                    replica.state.transfer = None;
                }
            }
            _ if !replica.raft.is_leader() => replica.state.transfer = None,
            Step::Transferring { .. } if is_late => replica.state.transfer = None,
            Step::Transferring { .. } => {}
            Step::Flushing { to } => {
                let staying = replica.state.feeds.staying(feed, cx.host.peers());
                let last = replica.raft.log().last_index();
                let is_flushed =
                    staying.iter().all(|(_, acknowledged)| *acknowledged >= last) && !is_writing;
                if is_flushed || is_late {
                    replica.state.transfer = Transfer::at(Step::Transferring { to });
                    self.ask_raft_to_transfer(group, to, cx);
                }
            }
        }
    }

    fn ask_raft_to_transfer(&mut self, group: GroupId, to: NodeId, cx: &mut Context<'_>) {
        self.shards.with(group, cx, |replica, cx| replica.transfer_leadership(to, cx));
    }
}
