//! A shard as a participant of transactions: it keeps their offsets aside until the verdict.

use bytes::{BufMut, Bytes};
use prost::Message;
use quorate_core::{SortedMap, SortedSet};
use quorate_engine::EngineError;
use quorate_multiraft::model::Table;

use super::ids::EXPIRED_MAX;
use super::{DOUBT_AFTER_MS, Stage, Ticket, Verdict};
use crate::group::Group;
use crate::limits::{OFFSETS_BYTES_MAX, STAGED_GROUPS_MAX, STAGING_PRODUCERS_MAX, ensure};
use crate::offsets::{Changes, Record, offset_key, partition_in};
use crate::store::{OFFSET, STAGED, STAKE, Store, decode, key};
use crate::{Commit, GroupState, Identity, Partition, Refusal, Reply};

/// For how long a shard remembers that a transaction has ended. No ticket is on its way for so long.
const ENDED_KEPT_MS: u64 = 3_600_000;
/// What the key of a staged offset has after that of a committed one: the producer's id.
const PRODUCER_BYTES: usize = 8;

/// The producers that have taken part here lately.
#[derive(Default)]
pub(crate) struct Stakes {
    all: SortedMap<i64, Stake>,
    /// Those with staged offsets.
    open: SortedSet<i64>,
}

/// The record of a producer.
#[derive(Clone, PartialEq, prost::Message)]
struct Stake {
    /// The transaction that has staged offsets last.
    #[prost(message, required, tag = "1")]
    ticket: Ticket,
    /// The groups for which it has; none after its verdict.
    #[prost(string, repeated, tag = "2")]
    groups: Vec<String>,
    /// The highest number of a transaction whose verdict has come.
    #[prost(uint64, tag = "3")]
    ended: u64,
    /// The shard's time.
    #[prost(uint64, tag = "4")]
    changed_at_ms: u64,
    /// Whether the transaction `ended` has committed, if its verdict was to be stored.
    #[prost(bool, optional, tag = "5")]
    has_committed: Option<bool>,
}

/// Changes of a group's committed and staged offsets, and the sizes of both afterwards.
struct Plan {
    changes: Changes,
    offsets_bytes: u64,
    staged_bytes: u64,
}

impl Stakes {
    pub(crate) fn load(table: &Table) -> Result<Self, EngineError> {
        let mut stakes = Stakes::default();
        for record in table.scan(&[STAKE])?.values() {
            stakes.insert(decode(record)?);
        }
        Ok(stakes)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The transactions whose verdict may never come by itself: it is long overdue, or that of a later one has come. Each of
    /// those later verdicts renews the record's time.
    pub(super) fn doubts(&self, now_ms: u64) -> impl Iterator<Item = Ticket> {
        let is_in_doubt = move |it: &&Stake| {
            it.changed_at_ms + DOUBT_AFTER_MS <= now_ms || it.ended > it.ticket.number
        };
        self.open.iter().filter_map(|id| self.all.get(id)).filter(is_in_doubt).map(|it| it.ticket)
    }

    /// The transactions that have staged offsets, each with its groups.
    pub(super) fn staged(&self) -> impl Iterator<Item = (Ticket, &[String])> {
        self.open
            .iter()
            .filter_map(|id| self.all.get(id))
            .map(|it| (it.ticket, it.groups.as_slice()))
    }

    /// The producers that may be forgotten at a time.
    pub(super) fn expired(&self, now_ms: u64) -> impl Iterator<Item = i64> {
        let is_old = move |it: &Stake| now_ms.saturating_sub(it.changed_at_ms) > ENDED_KEPT_MS;
        self.all.iter().filter(move |(_, it)| it.groups.is_empty() && is_old(it)).map(|(id, _)| *id)
    }

    /// The answer to [`Command::Recall`](crate::Command::Recall).
    pub(crate) fn recall(&self, ticket: Ticket) -> Reply {
        let stake = self.all.get(&ticket.producer.id).filter(|it| it.ended == ticket.number);
        match stake.and_then(|it| it.has_committed) {
            Some(commits) => Reply::Verdict(Verdict::new(ticket, commits)),
            None => Reply::Pending(()),
        }
    }

    fn of(&self, ticket: Ticket) -> Stake {
        self.all.get(&ticket.producer.id).cloned().unwrap_or(Stake { ticket, ..Stake::default() })
    }

    fn insert(&mut self, stake: Stake) {
        let id = stake.ticket.producer.id;
        match stake.groups.is_empty() {
            true => self.open.remove(&id),
            false => self.open.insert(id),
        };
        self.all.insert(id, stake);
    }
}

impl Store {
    pub(crate) fn stage(
        &mut self,
        id: &str,
        Stage { ticket, commit }: Stage,
    ) -> Result<Reply, EngineError> {
        if self.continues_deleted_topic(id, &commit)? {
            return Ok(Reply::Refused(Refusal::ILLEGAL_GENERATION));
        }
        let stake = match self.may_stage(id, ticket, &commit) {
            Ok(stake) => stake,
            Err(refusal) => return Ok(Reply::Refused(refusal)),
        };
        let (stagings, newest_topic) = (self.ids.counters.stagings + 1, commit.newest_topic);
        let committed = self.changes_for(id, commit, stagings);
        let offsets_bytes = self.bytes_after(self.group(id).head.offsets_bytes, &committed)?;
        let staged = |(key, record): (Bytes, _)| (staged_key(&key, ticket.producer.id), record);
        let changes: Changes = committed.into_iter().map(staged).collect();
        let staged_bytes = self.bytes_after(self.group(id).head.staged_bytes, &changes)?;
        let too_large = Refusal::INVALID_COMMIT_OFFSET_SIZE;
        let reply = self.change(id, too_large, |group| {
            ensure(offsets_bytes.max(staged_bytes) <= OFFSETS_BYTES_MAX, too_large)?;
            group.head.staged_bytes = staged_bytes;
            group.head.newest_topic = group.head.newest_topic.max(newest_topic);
            Ok(Reply::Done(()))
        });
        if reply == Reply::Done(()) {
            changes.into_iter().for_each(|(key, record)| self.table.set(key, record));
            self.ids.counters.stagings = stagings;
            self.save_counters();
            self.save_stake(stake);
        }
        Ok(reply)
    }

    /// Commits or drops the offsets of a transaction. No limit may prevent that.
    pub(crate) fn settle(&mut self, verdict: Verdict) -> Result<(), EngineError> {
        let Verdict { ticket, commits, .. } = verdict;
        let mut stake = self.stakes.of(ticket);
        if stake.ended < ticket.number {
            (stake.ended, stake.has_committed) = (ticket.number, verdict.stored_outcome());
        }
        if stake.ticket.number == ticket.number {
            let groups = std::mem::take(&mut stake.groups);
            let plans = groups.iter().map(|id| self.plan(id, ticket.producer.id, commits));
            for (id, plan) in groups.iter().zip(plans.collect::<Result<Vec<_>, _>>()?) {
                plan.changes.into_iter().for_each(|(key, record)| self.set_offset(key, record));
                self.shrink(id, |Group { head, .. }| {
                    (head.offsets_bytes, head.staged_bytes) =
                        (plan.offsets_bytes, plan.staged_bytes);
                });
            }
        }
        self.save_stake(stake);
        Ok(())
    }

    /// The partitions for which a group has staged offsets.
    pub(crate) fn unstable(&self, id: &str) -> Result<Vec<Partition>, EngineError> {
        if self.mutants.has("ignores_pending_offsets") {
            return Ok(Vec::new());
        }
        let mut partitions =
            self.staged(id)?.keys().map(|key| partition_in(key)).collect::<Result<Vec<_>, _>>()?;
        partitions.dedup();
        Ok(partitions)
    }

    /// The keys and records of a group's staged offsets.
    pub(crate) fn staged(&self, id: &str) -> Result<SortedMap<Bytes, Bytes>, EngineError> {
        match self.group(id).head.staged_bytes {
            0 => Ok(SortedMap::new()),
            _ => self.table.scan(&key(STAGED, &[id])),
        }
    }

    /// Forgets some of the producers whose transactions have ended long ago.
    pub(crate) fn expire_stakes(&mut self) {
        for id in self.stakes.expired(self.now_ms).take(EXPIRED_MAX).collect::<Vec<_>>() {
            self.stakes.all.remove(&id);
            self.table.set(stake_key(id), None);
        }
    }

    /// The producer's record after it has staged offsets for a group.
    fn may_stage(&mut self, id: &str, ticket: Ticket, commit: &Commit) -> Result<Stake, Refusal> {
        let mut stake = self.stakes.of(ticket);
        let is_free = stake.groups.is_empty() || stake.ticket.number == ticket.number;
        let is_late = ticket.number <= stake.ended && !self.mutants.has("stages_after_the_verdict");
        // The producer tries again, and the coordinator then tells it what has become of its transaction.
        ensure(is_free && !is_late, Refusal::COORDINATOR_LOAD_IN_PROGRESS)?;
        let membership = &commit.membership;
        if membership.generation >= 0 || membership.who != Identity::default() {
            let group = self.groups.get(id).ok_or(Refusal::ILLEGAL_GENERATION)?;
            // Producers know only the classic error as a reason to abort.
            group.check_committer(commit).map_err(|refusal| match refusal {
                Refusal::STALE_MEMBER_EPOCH | Refusal::UNKNOWN_TOPIC_OR_PARTITION => {
                    Refusal::ILLEGAL_GENERATION
                }
                other => other,
            })?;
        }
        self.fence_by_topics(id, commit)?;
        let has_room = !stake.groups.is_empty() || self.stakes.open.len() < STAGING_PRODUCERS_MAX;
        if !stake.groups.iter().any(|it| it == id) {
            stake.groups.push(id.into());
        }
        ensure(
            has_room && stake.groups.len() <= STAGED_GROUPS_MAX,
            Refusal::INVALID_COMMIT_OFFSET_SIZE,
        )?;
        Ok(Stake { ticket, ..stake })
    }

    fn plan(&self, id: &str, producer: i64, commits: bool) -> Result<Plan, EngineError> {
        let (mut dropped, mut committed) = (Changes::new(), Changes::new());
        for (key, record) in self.staged(id)? {
            if !key.ends_with(&producer.to_be_bytes()) {
                continue;
            }
            let (target, mut record) =
                (offset_key(id, &partition_in(&key)?), decode::<Record>(&record)?);
            let present = self.table.get(&target)?.map(|it| decode::<Record>(&it)).transpose()?;
            // As in Kafka, the offset that has arrived last counts, whichever transaction ends last.
            if commits && present.is_none_or(|it| it.stagings < record.stagings) {
                record.committed_at_ms = self.now_ms;
                committed.insert(target, Some(record.encode_to_vec().into()));
            }
            dropped.insert(key, None);
        }
        let head = &self.group(id).head;
        let offsets_bytes = self.bytes_after(head.offsets_bytes, &committed)?;
        let staged_bytes = self.bytes_after(head.staged_bytes, &dropped)?;
        committed.append(&mut dropped);
        Ok(Plan { changes: committed, offsets_bytes, staged_bytes })
    }

    fn save_stake(&mut self, mut stake: Stake) {
        stake.changed_at_ms = self.now_ms;
        self.table.set(stake_key(stake.ticket.producer.id), Some(stake.encode_to_vec().into()));
        self.stakes.insert(stake);
    }
}

impl GroupState {
    /// The transactions that have staged offsets here.
    pub fn staging_transactions(&self) -> Vec<Ticket> {
        self.store.stakes.staged().map(|(ticket, _)| ticket).collect()
    }

    /// Gives a verdict to the state of a backup, which has no coordinator to deliver it.
    ///
    /// # Errors
    /// If the engine could not be read.
    pub fn end_transaction(&mut self, verdict: Verdict) -> Result<(), EngineError> {
        self.store.settle(verdict)
    }
}

/// The key of the committed offset that a staged one would replace.
pub(crate) fn committed_key(staged: &[u8]) -> Bytes {
    let names = staged.get(1..staged.len().saturating_sub(PRODUCER_BYTES)).unwrap_or_default();
    [&[OFFSET], names].concat().into()
}

fn staged_key(committed: &[u8], producer: i64) -> Bytes {
    [&[STAGED], &committed[1..], &producer.to_be_bytes()].concat().into()
}

fn stake_key(producer: i64) -> Bytes {
    let mut key = vec![STAKE];
    key.put_i64(producer);
    key.into()
}
