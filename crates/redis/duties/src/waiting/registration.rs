//! A waiter's place in the queues of its shards.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::SortedMap;
use quorate_redis::blocking::{Block, Poll, WaiterId};
use quorate_redis::{Command, Reply, Slot, SlotRange};
use quorate_redis_transaction::Unavailable;

use super::Waiting;

/// Dropping it takes the waiter out of all queues.
pub(super) struct Registration {
    waiting: Arc<Waiting>,
    pub(super) id: WaiterId,
    /// The shards that may know the waiter, each with the slot of one of its keys.
    pub(super) shards: SortedMap<SlotRange, Slot>,
}

/// When a waiter sends its own poll.
#[derive(Clone, Copy)]
pub(super) enum Turn {
    Now,
    After(Duration),
    /// Only if the shard's shared poll fails, or finds that the leader does not know the waiter.
    Shared,
}

impl Waiting {
    /// The shards with the keys of a command, each with the slot of one such key. Empty while a slot has no known shard.
    pub(super) fn shards_of(&self, command: &Command) -> SortedMap<SlotRange, Slot> {
        let mut slots = Vec::new();
        command.for_each_slot(&mut |slot| slots.push(slot));
        let shards = slots.into_iter().map(|slot| Some((self.host.shard_of(slot)?, slot)));
        shards.collect::<Option<_>>().unwrap_or_default()
    }
}

impl Registration {
    /// A waiter for the keys of a read. No shard knows it yet.
    pub(super) fn new(waiting: &Arc<Waiting>, read: &Command) -> Self {
        let id = WaiterId(waiting.host.random());
        Registration { waiting: waiting.clone(), id, shards: waiting.shards_of(read) }
    }

    /// Waits for the waiter's next status in one of its shards. `request` says which kind of waiter it is.
    pub(super) async fn poll(
        &self,
        slots: SlotRange,
        turn: Turn,
        ticket: Option<u64>,
        attempt: &Command,
        request: fn(Poll) -> Block,
    ) -> (SlotRange, Turn, Result<Reply, Unavailable>) {
        let (host, slot) = (&self.waiting.host, self.shards[&slots]);
        match turn {
            Turn::Now => {}
            Turn::After(pause) => host.sleep(pause).await,
            Turn::Shared => {
                if let Some(status) = self.waiting.share_poll(slot, self.id).await {
                    return (slots, turn, Ok(status.to_reply()));
                }
            }
        }
        let poll = Poll { id: self.id, ticket, slots, attempt: attempt.clone() };
        (slots, turn, host.ask(slot, request(poll).into()).await)
    }

    pub(super) fn leave_all_but(&mut self, kept: Option<SlotRange>) {
        for (_, slot) in self.shards.extract_if(.., |slots, _| Some(*slots) != kept) {
            let (waiting, leave) = (self.waiting.clone(), Block::Leave(self.id).into());
            self.waiting.host.spawn(Box::pin(async move {
                // Otherwise the lease ends by itself.
                waiting.host.ask(slot, leave).await.ok();
            }));
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.leave_all_but(None);
    }
}
