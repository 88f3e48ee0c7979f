//! The transactional ids of one shard. They are in the engine and also in memory.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes};
use prost::Message;
use quorate_core::{SortedMap, SortedSet};
use quorate_engine::EngineError;
use quorate_multiraft::model::Table;

use super::transactor::Transactor;
use super::{
    End, Ending, Enlist, Hold, Init, Participant, State, Ticket, Transaction, Transactions, Verdict,
};
use crate::limits::{
    HOLD_MS_MAX, HOLDS_MAX, PARTICIPANTS_BYTES_MAX, PARTICIPANTS_MAX, TRANSACTORS_BYTES_MAX, ensure,
};
use crate::store::{COUNTERS_KEY, PARTICIPANT, Store, TRANSACTOR, damaged, decode, key, take_name};
use crate::{Refusal, Reply, shard_of};

/// About what an id and a participant take of memory beside their names.
const TRANSACTOR_BYTES: usize = 256;
const PARTICIPANT_BYTES: usize = 64;
/// The most ids that one entry removes.
pub(super) const EXPIRED_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct Ids {
    pub(super) all: SortedMap<String, Transactor>,
    /// The ids whose transactions are ongoing or ending, with their participants.
    pub(super) active: SortedMap<String, SortedSet<Participant>>,
    /// By the producer id of their newest transactions.
    by_producer: SortedMap<i64, String>,
    pub(crate) counters: Counters,
    pub(crate) bytes: usize,
    pub(crate) participants_bytes: usize,
    /// What has ended since the leader last looked. It is no part of the state.
    pub(crate) ended: super::Census,
}

/// The record with what a shard has only once.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Counters {
    /// How many commits were decided, plus how many were completed.
    #[prost(uint64, tag = "1")]
    commit_steps: u64,
    /// How often offsets were staged.
    #[prost(uint64, tag = "2")]
    pub(crate) stagings: u64,
    /// By their holders, the shard's times at which the holds end.
    #[prost(btree_map = "uint64, uint64", tag = "3")]
    holds: BTreeMap<u64, u64>,
}

impl Ids {
    pub(crate) fn load(table: &Table) -> Result<Self, EngineError> {
        let counters = table.get(COUNTERS_KEY)?.map(|it| decode(&it)).transpose()?;
        let mut ids = Ids { counters: counters.unwrap_or_default(), ..Ids::default() };
        for (key, record) in table.scan(&[TRANSACTOR])? {
            ids.insert(&take_name(&mut &key[1..])?, decode(&record)?);
        }
        for (key, record) in table.scan(&[PARTICIPANT])? {
            let (id, participant) = (take_name(&mut &key[1..])?, decode(&record)?);
            ids.participants_bytes += bytes_of(&participant);
            let participants = ids.active.get_mut(&id);
            participants
                .ok_or_else(|| damaged("a participant has no transaction"))?
                .insert(participant);
        }
        Ok(ids)
    }

    pub(crate) fn has(&self, id: &str) -> bool {
        self.all.contains_key(id)
    }

    /// The ticket of the ongoing transaction, if it has all these participants.
    pub(crate) fn verify(&self, id: &str, enlist: &Enlist) -> Result<Reply, Refusal> {
        let transactor = self.known(id)?;
        transactor.admit(enlist.producer)?;
        let has_all = |all: &SortedSet<_>| enlist.participants.iter().all(|it| all.contains(it));
        ensure(self.active.get(id).is_some_and(has_all), Refusal::TRANSACTION_ABORTABLE)?;
        Ok(Reply::Ticket(transactor.verdict.ticket))
    }

    /// The verdict for a participant that has waited long for one.
    ///
    /// An earlier transaction than the newest has reached all its participants, and they ignore a second verdict. So the abort
    /// takes effect only after a restore or a recovery.
    pub(crate) fn inquire(&self, ticket: Ticket) -> Reply {
        let transactor = self.by_producer.get(&ticket.producer.id).and_then(|id| self.all.get(id));
        match transactor.filter(|it| it.verdict.ticket.number == ticket.number) {
            Some(it) if it.is_active() => Reply::Pending(()),
            Some(it) => Reply::Verdict(it.verdict),
            None => Reply::Verdict(Verdict::new(ticket, false)),
        }
    }

    pub(crate) fn has_committed(&self, ticket: Ticket) -> bool {
        let transactor = self.by_producer.get(&ticket.producer.id).and_then(|id| self.all.get(id));
        transactor.is_some_and(|it| {
            it.verdict.ticket.number == ticket.number
                && it.state() != State::Ongoing
                && it.verdict.commits
        })
    }

    pub(crate) fn describe(&self, id: &str) -> Result<Reply, Refusal> {
        let transactor = self.all.get(id).ok_or(Refusal::TRANSACTIONAL_ID_NOT_FOUND)?;
        let whole = Transaction { participants: self.participants(id), ..summary(id, transactor) };
        Ok(Reply::Transactions(Transactions { each: vec![whole] }))
    }

    pub(crate) fn list(&self) -> Reply {
        let each = self.all.iter().map(|(id, it)| summary(id, it)).collect();
        Reply::Transactions(Transactions { each })
    }

    pub(super) fn ending(&self, id: &str, transactor: &Transactor) -> Ending {
        let (verdict, next) = (transactor.verdict, transactor.producer);
        let (participants, is_tentative) = (self.participants(id), transactor.is_tentative());
        Ending { id: id.into(), verdict, participants, next, is_tentative }
    }

    /// The ids that have not changed since a time, and have no transaction.
    pub(super) fn idle_since(&self, time_ms: u64) -> impl Iterator<Item = &String> {
        let idle =
            self.all.iter().filter(move |(_, it)| !it.is_active() && it.changed_at_ms <= time_ms);
        idle.map(|(id, _)| id)
    }

    fn known(&self, id: &str) -> Result<Transactor, Refusal> {
        self.all.get(id).copied().ok_or(Refusal::INVALID_PRODUCER_ID_MAPPING)
    }

    fn participants(&self, id: &str) -> Vec<Participant> {
        self.active.get(id).into_iter().flatten().cloned().collect()
    }

    fn insert(&mut self, id: &str, transactor: Transactor) {
        self.remove(id);
        self.bytes += TRANSACTOR_BYTES + 3 * id.len();
        if transactor.verdict.ticket.number > 0 {
            self.by_producer.insert(transactor.verdict.ticket.producer.id, id.into());
        }
        if transactor.is_active() {
            self.active.entry(id.into()).or_default();
        }
        self.all.insert(id.into(), transactor);
    }

    fn remove(&mut self, id: &str) {
        if let Some(transactor) = self.all.remove(id) {
            self.bytes -= TRANSACTOR_BYTES + 3 * id.len();
            self.by_producer.remove(&transactor.verdict.ticket.producer.id);
        }
    }
}

impl Store {
    pub(crate) fn init_producer(&mut self, id: &str, mut init: Init) -> Result<Reply, Refusal> {
        if !self.ids.has(id) {
            ensure(self.ids.bytes < TRANSACTORS_BYTES_MAX, Refusal::POLICY_VIOLATION)?;
            // The id may have expired, and its producer goes on with a new one.
            init.expected = None;
        }
        let mut transactor = self.ids.known(id).unwrap_or_else(|_| Transactor::new(shard_of(id)));
        transactor.init(init)?;
        Ok(self.save_and_reply(id, transactor))
    }

    pub(crate) fn enlist(&mut self, id: &str, enlist: Enlist) -> Result<Reply, Refusal> {
        let mut transactor = self.ids.known(id)?;
        transactor.admit(enlist.producer)?;
        transactor.begin(&enlist);
        let present = self.ids.active.get(id);
        let mut new = SortedSet::from_iter(enlist.participants);
        new.retain(|it| present.is_none_or(|present| !present.contains(it)));
        let bytes = self.ids.participants_bytes + new.iter().map(bytes_of).sum::<usize>();
        let count = new.len() + present.map_or(0, SortedSet::len);
        ensure(
            count <= PARTICIPANTS_MAX && bytes <= PARTICIPANTS_BYTES_MAX,
            Refusal::POLICY_VIOLATION,
        )?;
        self.save(id, transactor);
        for participant in &new {
            let record = participant.encode_to_vec().into();
            self.table.set(participant_key(id, participant), Some(record));
        }
        self.ids.participants_bytes = bytes;
        self.ids.active.entry(id.into()).or_default().extend(new);
        Ok(Reply::Ticket(transactor.verdict.ticket))
    }

    pub(crate) fn end_transaction(&mut self, id: &str, mut end: End) -> Result<Reply, Refusal> {
        let mut transactor = self.ids.known(id)?;
        let is_ongoing = transactor.state() == State::Ongoing;
        if is_ongoing && self.mutants.has("late_end_ends_the_next_transaction") {
            end.producer = transactor.producer;
        }
        transactor.end(end)?;
        if is_ongoing && end.commits {
            self.count_commit_step()?;
        }
        Ok(self.save_and_reply(id, transactor))
    }

    /// The first confirmation counts, so all nodes deliver the same verdict.
    pub(crate) fn confirm(&mut self, id: &str, verdict: Verdict) -> Result<Reply, Refusal> {
        let is_meant = |it: &Transactor| it.is_ending() && it.verdict.ticket == verdict.ticket;
        let Some(mut transactor) = self.ids.known(id).ok().filter(is_meant) else {
            return Ok(Reply::Done(()));
        };
        if transactor.is_tentative() {
            if verdict.commits || transactor.verdict.commits {
                self.count_commit_step()?;
            }
            transactor.confirm(verdict.commits);
        }
        Ok(self.save_and_reply(id, transactor))
    }

    pub(crate) fn complete(&mut self, id: &str, ticket: Ticket) -> Result<Reply, Refusal> {
        let is_meant = |it: &Transactor| it.is_ending() && it.verdict.ticket == ticket;
        let Some(mut transactor) = self.ids.known(id).ok().filter(is_meant) else {
            return Ok(Reply::Done(()));
        };
        if transactor.verdict.commits {
            self.count_commit_step()?;
            self.ids.ended.committed += 1;
        } else {
            self.ids.ended.aborted += 1;
        }
        for participant in self.ids.active.remove(id).into_iter().flatten() {
            self.ids.participants_bytes -= bytes_of(&participant);
            self.table.set(participant_key(id, &participant), None);
        }
        transactor.complete();
        self.save(id, transactor);
        Ok(Reply::Done(()))
    }

    pub(crate) fn hold(&mut self, Hold { holder, time_ms }: Hold) -> Result<Reply, Refusal> {
        let (holds, now_ms) = (&mut self.ids.counters.holds, self.now_ms);
        holds.retain(|other, until_ms| *other != holder && *until_ms > now_ms);
        let fits = time_ms == 0 || holds.len() < HOLDS_MAX;
        if time_ms > 0 && fits {
            holds.insert(holder, now_ms + time_ms.min(HOLD_MS_MAX));
        }
        self.save_counters();
        ensure(fits, Refusal::POLICY_VIOLATION)?;
        Ok(Reply::Count(self.ids.counters.commit_steps))
    }

    /// Aborts a transaction if it is still ongoing.
    pub(crate) fn time_out_transaction(&mut self, id: &str, ticket: Ticket) {
        let is_meant =
            |it: &Transactor| it.state() == State::Ongoing && it.verdict.ticket == ticket;
        if let Some(mut transactor) = self.ids.known(id).ok().filter(is_meant) {
            transactor.time_out();
            self.ids.ended.timed_out += 1;
            self.save(id, transactor);
        }
    }

    /// Removes some of the ids that have been idle for so long.
    pub(crate) fn expire_ids(&mut self, retention_ms: u64) {
        let Some(time_ms) = self.now_ms.checked_sub(retention_ms) else { return };
        for id in self.ids.idle_since(time_ms).take(EXPIRED_MAX).cloned().collect::<Vec<_>>() {
            self.ids.remove(&id);
            self.table.set(key(TRANSACTOR, &[&id]).into(), None);
        }
    }

    /// The state may be old, so its epochs and numbers could come again. Only the verdicts still count.
    pub(crate) fn retire_producers(&mut self) {
        for (id, mut transactor) in self.ids.all.clone() {
            transactor.retire();
            self.save(&id, transactor);
        }
        if !std::mem::take(&mut self.ids.counters.holds).is_empty() {
            self.save_counters();
        }
    }

    pub(super) fn save_counters(&mut self) {
        self.table.set(COUNTERS_KEY.into(), Some(self.ids.counters.encode_to_vec().into()));
    }

    /// Fails during a hold.
    fn count_commit_step(&mut self) -> Result<(), Refusal> {
        let is_held = self.ids.counters.holds.values().any(|until_ms| *until_ms > self.now_ms);
        ensure(!is_held, Refusal::CONCURRENT_TRANSACTIONS)?;
        self.ids.counters.commit_steps += 1;
        self.save_counters();
        Ok(())
    }

    fn save_and_reply(&mut self, id: &str, transactor: Transactor) -> Reply {
        self.save(id, transactor);
        match transactor.is_ending() {
            true => Reply::Ending(self.ids.ending(id, &transactor)),
            false => Reply::Producer(transactor.producer),
        }
    }

    fn save(&mut self, id: &str, mut transactor: Transactor) {
        let before = self.ids.all.get(id);
        if before == Some(&transactor) {
            return;
        }
        transactor.changed_at_ms = self.now_ms;
        self.table.set(key(TRANSACTOR, &[id]).into(), Some(transactor.encode_to_vec().into()));
        self.ids.insert(id, transactor);
    }
}

fn summary(id: &str, transactor: &Transactor) -> Transaction {
    let Transactor { producer, state, timeout_ms, start_time_ms, .. } = *transactor;
    Transaction {
        id: id.into(),
        producer,
        state,
        timeout_ms,
        start_time_ms,
        participants: Vec::new(),
    }
}

fn bytes_of(participant: &Participant) -> usize {
    PARTICIPANT_BYTES + participant.topic.len()
}

fn participant_key(id: &str, participant: &Participant) -> Bytes {
    let mut key = key(PARTICIPANT, &[id, &participant.topic]);
    key.put_u64(participant.serial);
    key.put_u32(participant.index);
    key.into()
}
