//! The held requests that each stand for the polls of many waiters of one node.

use std::mem::take;
use std::time::Duration;

use quorate_core::{RequestId, SortedMap, SortedSet};
use quorate_raft::Index;
use quorate_redis::Reply;
use quorate_redis::blocking::{News, Status, WaiterId};

use super::{Ask, POLL_TICKS, Waiters};

/// After each so many ticks all shared polls are answered together, so that their senders can merge them.
const ROUND_TICKS: u64 = 10;
/// How long a sender waits before it takes a shared poll for late.
pub(crate) const SHARED_POLL_HELD: Duration = Duration::from_millis(1_100);

#[derive(Default)]
pub(super) struct SharedPolls {
    pub(super) held: SortedMap<RequestId, Vec<WaiterId>>,
    /// The held polls that are to be answered.
    pub(super) due: SortedSet<RequestId>,
    /// The applied index at which all questions were last asked.
    pub(super) asked_at: Option<Index>,
}

impl Waiters {
    /// Holds a shared poll until one of its waiters has an offer or is dropped. Their leases do not run meanwhile.
    pub(crate) fn share_poll(&mut self, request: RequestId, ids: Vec<WaiterId>) {
        for id in &ids {
            match self.by_id.get_mut(id).filter(|waiter| waiter.offer.is_none()) {
                Some(waiter) => {
                    waiter.idle_ticks = POLL_TICKS;
                    // One of the two is a late copy. The sender of the other must ask again.
                    self.shared.due.extend(waiter.shared_poll.replace(request));
                }
                None => self.shared.due.extend([request]),
            }
        }
        self.shared.held.insert(request, ids);
    }

    pub(crate) fn has_shared_polls(&self) -> bool {
        !self.shared.held.is_empty()
    }

    pub(crate) fn answer_shared_polls(&mut self) {
        for request in take(&mut self.shared.due) {
            let Some(ids) = self.shared.held.remove(&request) else { continue };
            let mut news = SortedMap::new();
            for id in ids {
                let status = self.by_id.get_mut(&id).map(|waiter| {
                    waiter.shared_poll.take_if(|it| *it == request);
                    Status { ticket: waiter.ticket, offer: waiter.offer }
                });
                if status.is_none_or(|it| it.offer.is_some()) {
                    news.insert(id, status);
                }
            }
            self.replies.push((request, News(news).to_reply()));
        }
    }

    /// Has the next tick find the waiters whose keys have moved.
    pub(crate) fn note_split(&mut self) {
        self.shared.asked_at = None;
    }

    /// Ends a round of shared polls if that is due. An idle shard reads nothing.
    pub(crate) fn tick_shared_polls(&mut self, tick: u64, applied: Index, ask: Ask<'_>) {
        let is_round_over = tick.is_multiple_of(ROUND_TICKS);
        if is_round_over {
            self.shared.due.extend(self.shared.held.keys());
        }
        if self.has_shared_polls()
            && self.shared.asked_at.is_none_or(|index| is_round_over && index != applied)
        {
            self.shared.asked_at = Some(applied);
            self.ask_all(ask);
        }
    }

    /// Finds what no write has announced, as a waiter's [own poll](Waiters::poll) does.
    fn ask_all(&mut self, ask: Ask<'_>) {
        let (mut ready, mut moved) = (Vec::new(), Vec::new());
        for (key, queue) in &self.queues {
            for line in queue.lines.values() {
                match ask(&line.question) {
                    Some(Reply::Missing) => {}
                    Some(Reply::Moved(_)) => moved.extend(line.waiters.iter().map(|it| it.1)),
                    Some(_) => ready.push(*key),
                    None => self.shared.asked_at = None,
                }
            }
        }
        // Their own polls tell them of the split. A proxy with an offer sends one anyway.
        moved.retain(|id| self.by_id.get(id).is_some_and(|waiter| waiter.offer.is_none()));
        moved.into_iter().for_each(|id| self.remove(id));
        ready.into_iter().for_each(|key| self.mark_ready(key));
    }
}
