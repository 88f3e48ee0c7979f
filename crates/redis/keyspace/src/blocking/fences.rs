//! Fences. A key with waiters is closed to other requests from the proposal of a write that may feed it until they are served.

use quorate_core::RequestId;
use quorate_redis::blocking::{
    Demand, correct_lengths, event_stream, fed_by, is_addition, uninterrupted_length,
};
use quorate_redis::footprint::Footprint;
use quorate_redis::slot::Position;
use quorate_redis::{Command, Reply};

use super::waiters::{Queue, Waiters};

/// For how many ticks a transaction keeps its locks while a key's waiters are served. One of them may need such a lock.
const PATIENCE_TICKS: u32 = 1;
/// For how many ticks a key whose waiters are being served holds up [walks](Command::is_walk).
const WALK_TICKS: u32 = 5;

impl Queue {
    fn is_fenced(&self) -> bool {
        self.ready_ticks.is_some() || self.feed.is_some()
    }

    /// Whether its waiters are about to use other keys, which its fence does not cover.
    fn reaches_other_keys(&self) -> bool {
        self.ready_ticks.is_some() && self.demand().reaches_other_keys(self.is_one_of_several)
    }
}

impl Waiters {
    pub(crate) fn awaits_any(&self, footprint: &Footprint) -> bool {
        self.queues_in(footprint).next().is_some()
    }

    pub(crate) fn is_fenced(&self, footprint: &Footprint) -> bool {
        self.queues_in(footprint).any(|(_, queue)| queue.is_fenced())
    }

    /// The keys among these that a walk waits for: an acknowledged write may have fed them.
    pub(super) fn awaited_by_walk(&self, among: &Footprint) -> Footprint {
        let ready = self
            .queues_in(among)
            .filter(|(_, queue)| matches!(queue.ready_ticks, Some(..=WALK_TICKS)));
        Footprint { keys: ready.map(|(key, _)| *key).collect(), ..Footprint::default() }
    }

    /// Whether a transaction that waits for these keys may be in the way of their waiters.
    pub(super) fn may_need_locks(&self, footprint: &Footprint) -> bool {
        self.queues_in(footprint).any(|(_, queue)| {
            queue.ready_ticks > Some(PATIENCE_TICKS)
                || (queue.reaches_other_keys() && queue.demand().has(Demand::SPANS_SHARDS))
        })
    }

    /// The keys with waiters that a transaction may write. Only an attempt meets a fenced one, and must not wait for its
    /// waiters: they may be waiting for that attempt.
    pub(crate) fn demands(&self, footprint: &Footprint) -> Vec<(Position, Demand)> {
        let written = self.queues_in(footprint).take_while(|_| footprint.writes);
        written
            .filter(|(_, queue)| !queue.is_fenced())
            .map(|(key, queue)| (*key, queue.demand()))
            .collect()
    }

    /// Notes that the transaction that may feed these keys may feed several, in whichever shards.
    pub(crate) fn expect_several(&mut self, footprint: &Footprint) {
        let written = self.queues_in(footprint).take_while(|_| footprint.writes);
        for key in written.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.queues.entry(key).and_modify(|queue| queue.is_one_of_several = true);
        }
    }

    /// The keys with waiters that some commands may feed, in order.
    pub(crate) fn fed_keys(&self, commands: &[Command]) -> Vec<Position> {
        let mut keys = Vec::new();
        for command in commands.iter().take_while(|_| !self.is_empty()) {
            keys.extend(self.queues_in(&fed_by(command)).map(|(key, _)| *key));
        }
        keys.dedup();
        keys
    }

    /// Notes the writes of an entry that is being applied.
    pub(crate) fn note_applied(
        &mut self,
        writes: &[Command],
        is_atomic: bool,
        id: Option<RequestId>,
    ) {
        self.wake_claimers(writes);
        let keys = self.fed_keys(writes);
        // Waiters are served between the commands of a batch, but `SWAPDB` feeds several keys by itself.
        let feeds_several =
            keys.len() > 1 && (is_atomic || writes.iter().any(|write| fed_by(write).is_whole));
        for key in &keys {
            self.mark_fed(*key);
            self.queues.entry(*key).and_modify(|queue| queue.is_one_of_several |= feeds_several);
        }
        for write in writes.iter().filter(|_| !keys.is_empty()) {
            for key in self.fed_keys(std::slice::from_ref(write)) {
                let Some(queue) = self.queues.get_mut(&key) else { continue };
                queue.was_only_added_to &= is_addition(write);
                match (event_stream(write), &mut queue.fed_streams) {
                    (Some(stream), Some(fed)) => fed.extend([stream.clone()]),
                    (_, fed) => *fed = None,
                }
            }
        }
        id.into_iter().for_each(|id| self.end_feed(id, &keys));
    }

    fn wake_claimers(&mut self, writes: &[Command]) {
        let mut keys = Vec::new();
        for fed in writes.iter().take_while(|_| self.claimers > 0).map(fed_by) {
            let unfenced = self.all_queues_in(&fed).filter(|(_, queue)| !queue.needs_fence());
            keys.extend(unfenced.map(|(key, _)| *key));
        }
        keys.into_iter().for_each(|key| self.mark_ready(key));
    }

    /// The reply to a request as if waiters had taken the elements of earlier pushes already. None if that changes nothing.
    pub(crate) fn correct_lengths(
        &self,
        request: &Command,
        reply: &Reply,
        applied: Option<RequestId>,
    ) -> Option<Reply> {
        correct_lengths(request, reply, |key, question, earlier| {
            self.share_of(key, question, earlier, applied)
        })
    }

    /// Whether a request may share a fence with others, so that its reply needs [correcting](Waiters::correct_lengths).
    pub(crate) fn may_share_fence(&self, request: &Command) -> bool {
        !self.fed_keys(request.commands()).is_empty()
            && (matches!(request, Command::Batch(_)) || self.only_adds(request))
    }

    /// Ends a batch where waiters must be served. A round does that for a batch with scripts.
    pub(super) fn shorten(&self, request: &mut Command) {
        if !request.is_read()
            && !request.has_call()
            && let Command::Batch(commands) = request
        {
            commands.truncate(uninterrupted_length(commands, |key| {
                self.queues.get(&key).filter(|queue| queue.needs_fence()).map(Queue::demand)
            }));
        }
    }

    /// Whether a request must wait. Additions are concurrent until the first is applied, so they share a fence.
    pub(super) fn excludes(&self, request: &Command, footprint: &Footprint) -> bool {
        let is_closed =
            |queue: &Queue| queue.ready_ticks.is_some() || matches!(queue.feed, Some((_, false)));
        self.is_fenced(footprint)
            && (self.queues_in(footprint).any(|(_, queue)| is_closed(queue))
                || !self.only_adds(request))
    }

    /// Whether a request only appends to keys with waiters, so that these get the same elements either way. That would
    /// keep a fence up indefinitely, so it ends at the next tick.
    pub(super) fn only_appends(&self, request: &Command) -> bool {
        request.commands().iter().all(|command| {
            !command.has_call()
                && self.queues_in(&Footprint::of(command)).all(|(_, queue)| {
                    queue.ready_ticks <= Some(0)
                        && (queue.ready_ticks.is_none() || queue.was_only_added_to)
                        && !matches!(queue.feed, Some((_, false)))
                        && !queue.is_one_of_several
                        && queue.demand().is_append(command, false)
                })
        })
    }

    /// Whether a request does nothing to keys with waiters but add elements.
    pub(super) fn only_adds(&self, request: &Command) -> bool {
        let is_unrelated = |command| !self.awaits_any(&Footprint::of(command));
        request.commands().iter().all(|command| is_addition(command) || is_unrelated(command))
    }

    pub(super) fn begin_feed(&mut self, id: RequestId, keys: &[Position], only_adds: bool) {
        for key in keys {
            let Some(queue) = self.queues.get_mut(key) else { continue };
            queue.feed = Some((id, only_adds && queue.feed.is_none_or(|(_, only_adds)| only_adds)));
        }
    }

    pub(super) fn end_feed(&mut self, id: RequestId, keys: &[Position]) {
        for key in keys {
            let Some(queue) = self.queues.get_mut(key) else { continue };
            self.has_changed |= queue.feed.take_if(|(last, _)| *last == id).is_some();
        }
    }

    /// Whether the reply to a write of these keys must wait, because its client could see that their waiters are not served yet.
    pub(super) fn is_unsettled(&self, keys: &[Position]) -> bool {
        keys.iter().filter_map(|key| self.queues.get(key)).any(Queue::reaches_other_keys)
    }

    /// The queues of these keys that can have a fence.
    fn queues_in<'a>(
        &'a self,
        footprint: &'a Footprint,
    ) -> impl Iterator<Item = (&'a Position, &'a Queue)> {
        self.all_queues_in(footprint).filter(|(_, queue)| queue.needs_fence())
    }

    fn all_queues_in<'a>(
        &'a self,
        footprint: &'a Footprint,
    ) -> impl Iterator<Item = (&'a Position, &'a Queue)> {
        let named = footprint.keys.iter().take_while(|_| !footprint.is_whole && !self.is_empty());
        let all = self.queues.iter().take_while(|_| footprint.is_whole);
        named.filter_map(|key| self.queues.get_key_value(key)).chain(all)
    }
}
