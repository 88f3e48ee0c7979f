//! What a transaction does for the blocked clients of its keys. `docs/internals/redis-blocking.md` has the protocol.

use quorate_redis::blocking::{Block, correct_lengths, fed_by, uninterrupted_length};
use quorate_redis::footprint::Footprint;
use quorate_redis::{Command, Refusal, Reply, wire};

use crate::Cluster;
use crate::attempt::{Attempt, Stop};
use crate::concurrency::join_all;

impl<C: Cluster> Attempt<'_, C> {
    /// Refuses a batch within which waiters must be served. Its sender then divides it.
    pub(crate) fn consider_waiters(&mut self, request: &Command) -> Result<(), Stop> {
        let parts = request.parts();
        // A signature is no command of its own.
        let parts = &parts[usize::from(self.plan.author != 0 && parts.len() > 1)..];
        if !self.awaited.is_empty()
            && uninterrupted_length(parts, |key| self.awaited.get(&key).copied()) < parts.len()
        {
            return Err(Stop::Reply(Reply::Refused(Refusal::Locked)));
        }
        let mut fed = Footprint::default();
        if !self.plan.has_script && !self.awaited.is_empty() {
            for more in request.commands().iter().map(fed_by) {
                fed.is_whole |= more.is_whole;
                fed.keys.extend(more.keys);
            }
            self.awaited.retain(|key, _| fed.is_whole || fed.keys.contains(key));
        }
        let is_one_write = parts.len() == 1 || fed.is_whole;
        self.feeds_several = self.plan.has_script || (self.awaited.len() > 1 && is_one_write);
        Ok(())
    }

    /// The reply to a batch as if waiters had been served between its pushes.
    pub(crate) fn correct_lengths(&self, request: &Command, reply: Reply) -> Reply {
        if self.shares.is_empty() || !matches!(request, Command::Batch(_)) {
            return reply;
        }
        let share = |_, question: &Command, earlier: u64| {
            self.shares.get(&wire::encode_command(question)).map_or(0, |share| earlier.min(*share))
        };
        correct_lengths(request, &reply, share).unwrap_or(reply)
    }

    /// The keys whose waiters must be served before the client gets its reply, because they use other keys.
    pub(crate) fn unsettled(&self) -> Footprint {
        let awaited =
            self.awaited.iter().filter(|(_, demand)| demand.reaches_other_keys(self.feeds_several));
        Footprint { keys: awaited.map(|(key, _)| *key).collect(), ..Footprint::default() }
    }

    /// Waits for that. The transaction is committed, so a failure changes nothing.
    pub(crate) async fn settle(&self, keys: &Footprint) {
        let shards =
            self.cluster.shards().into_iter().map(|slots| (slots.first, keys.within(slots)));
        let asked = shards
            .filter(|(_, keys)| !keys.is_empty())
            .map(|(shard, keys)| self.cluster.ask(shard, Block::Settle(keys).into()));
        join_all(asked.collect()).await;
    }
}
