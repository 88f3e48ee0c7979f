//! Lets a standby read the keys of the transactions that are prepared at its restore point.
//!
//! Only the source's log ends such a transaction, and its next entries may never come. So the mirror asks the decider's mirror
//! at the same point, and then releases the lock. Its store must stay as the source's was.
//!
//! | the decider has | a read of the transaction's keys |
//! |---|---|
//! | no decision | uses the store, because no shard has applied any write of the transaction |
//! | the decision | uses a fork with the prepared writes |
//!
//! A verdict holds for one point. The next point drops it with all locks, even if that point has no entry for this shard.

use quorate_core::{GroupId, RequestId, SortedMap, SortedSet, UnixMillis};
use quorate_engine::EngineError;
use quorate_multiraft::Context;
use quorate_redis::cross_shard::{Step, TransactionId};
use quorate_redis::footprint::Footprint;
use quorate_redis::store::{Fork, Store};
use quorate_redis::{Command, Reply};

use super::knows_locks;
use crate::requests::Client;
use crate::{Answer, Slots};

/// Each fork applies the writes again, on the event loop. A transaction with more bytes in one shard keeps its lock there.
const WRITES_BYTES_MAX: usize = 64 << 10;

/// What a mirror knows of its prepared transactions. It is empty in any other replica.
#[derive(Default)]
pub(crate) struct Verdicts {
    /// The start of the point; none before the first question.
    point: Option<UnixMillis>,
    /// The transactions whose deciders were asked, unless that has failed.
    asked: SortedSet<TransactionId>,
    undecided: SortedSet<TransactionId>,
    committed: SortedMap<TransactionId, Footprint>,
}

/// A mirror's request to a decider.
#[derive(Clone, Copy)]
pub(crate) struct Question {
    group: GroupId,
    transaction: TransactionId,
    point: UnixMillis,
}

impl Verdicts {
    /// Whether a prepared transaction has released its keys.
    pub(crate) fn has(&self, id: TransactionId) -> bool {
        self.undecided.contains(&id) || self.committed.contains_key(&id)
    }

    /// Whether the store has all committed writes.
    pub(crate) fn are_in_store(&self) -> bool {
        self.committed.is_empty()
    }

    /// Whether the store lacks committed writes that a read may see. It must then use [`Verdicts::fork`].
    #[inline]
    pub(crate) fn concern(&self, read: &Command) -> bool {
        !self.are_in_store() && self.writers_of(Some(&Footprint::of(read))).next().is_some()
    }

    fn writers_of<'a>(
        &'a self,
        keys: Option<&'a Footprint>,
    ) -> impl Iterator<Item = (&'a TransactionId, &'a Footprint)> {
        self.committed.iter().filter(move |(_, it)| keys.is_none_or(|keys| it.conflicts_with(keys)))
    }

    /// As [`Store::fork`], with the committed writes to some keys, or to all.
    pub(crate) fn fork(
        &self,
        store: &mut Store,
        at: UnixMillis,
        is_whole: bool,
        keys: Option<&Footprint>,
    ) -> Result<Fork, EngineError> {
        let writers = || self.writers_of(keys);
        let mut fork = store.fork(at, is_whole || writers().any(|(_, it)| it.is_whole));
        writers().try_for_each(|(id, _)| store.commit_on(&mut fork, *id))?;
        Ok(fork)
    }
}

impl Slots {
    /// In a standby, asks for the verdicts that a mirror lacks at the present point. This must precede each request to it.
    pub(crate) fn ask_for_verdicts(&mut self, group: GroupId, cx: &mut Context<'_>) {
        let Some(point) = cx.host.point_time() else { return };
        let Some(replica) = self.shards.get_mut(group) else { return };
        let participant = &mut replica.state.participant;
        if participant.verdicts.point.is_some_and(|it| it != point) {
            (participant.term, participant.verdicts) = Default::default();
        }
        if !knows_locks(replica) {
            return;
        }
        let verdicts = &mut replica.state.participant.verdicts;
        let new =
            replica.state.store.journal().prepared().filter(|it| verdicts.asked.insert(it.id));
        let new = Vec::from_iter(new.map(|it| (it.id, it.decider)));
        if !new.is_empty() {
            verdicts.point = Some(point);
        }
        for (transaction, decider) in new {
            let mut client = Client::new(RequestId(0), decider, self.shards.ticks());
            client.question = Some(Box::new(Question { group, transaction, point }));
            let command = Step::IsDecided.to(decider, transaction);
            self.shards.send(client, command, self.config.raft.request_timeout, cx);
        }
    }

    /// Takes a decider's answer. The router gets it only from a member at this member's point.
    pub(crate) fn take_verdict(
        &mut self,
        question: Question,
        answer: &Answer,
        cx: &mut Context<'_>,
    ) {
        let Question { group, transaction: id, point } = question;
        let Some(state) = self.shards.get_mut(group).map(|it| &mut it.state) else { return };
        let verdicts = &mut state.participant.verdicts;
        let is_current = [verdicts.point, cx.host.point_time()] == [Some(point); 2];
        let Some(set) = state.store.journal().write_set(id).filter(|_| is_current) else { return };
        match answer {
            Ok(Reply::Integer(0)) => _ = verdicts.undecided.insert(id),
            Ok(Reply::Integer(1)) => {
                if set.writes.iter().map(Command::bytes).sum::<usize>() > WRITES_BYTES_MAX {
                    return;
                }
                verdicts.committed.insert(id, set.footprint.clone());
            }
            _ => {
                verdicts.asked.remove(&id);
                return;
            }
        }
        state.locks.release(id);
        self.advance_transactions(group, cx);
        self.take_answers(group, cx);
    }
}
