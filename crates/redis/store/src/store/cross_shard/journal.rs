//! Prepared writes and decisions.
//!
//! They are elements of the shard's first slot under the id 0, which no value has. So snapshots have them, and a split leaves
//! them where they are.
//!
//! | family | key | value |
//! |---|---|---|
//! | `A` | transaction, number | a chunk of its encoded [`Record::Prepare`]; the first byte is 1 in the last chunk of each |
//! | `B` | transaction | how many of its writes are applied, and the counter for the next |
//! | `D` | transaction | its [`Record::Decide`], without writes |
//! | `F` | | the latest time of a decision that was dropped without an acknowledgement |

use bytes::{Buf, Bytes};
use quorate_core::SortedMap;
use quorate_engine::{EngineError, View};

use super::Fork;
use crate::command::UnixMillis;
use crate::cross_shard::{Record, TransactionId, Verdict, WriteSet};
use crate::level::StoreLevel;
use crate::replication::Item;
use crate::reply::Reply;
use crate::slot::Slot;
use crate::store::Store;
use crate::store::layout::{self, ELEMENT_PREFIX_BYTES, damaged};
use crate::wire;

const WRITES: u8 = b'A';
const PROGRESS: u8 = b'B';
const DECISIONS: u8 = b'D';
const FORGOTTEN: u8 = b'F';

const CHUNK_BYTES: usize = 4 << 20;

/// After how many commands and elements the other writes are left for another entry. Heartbeats go out in between.
/// A write to a sorted set takes about 50 µs, so a step ends well within an election timeout.
const STEP_ELEMENTS: u64 = 2_000;

/// A copy of those records in memory.
#[derive(Debug, Default)]
pub struct Journal {
    prepared: SortedMap<TransactionId, Prepared>,
    /// The time and the other participants of each committed transaction.
    decisions: SortedMap<TransactionId, (UnixMillis, Vec<Slot>)>,
    forgotten_upto: Option<UnixMillis>,
}

#[derive(Debug)]
struct Prepared {
    set: WriteSet,
    chunks: u32,
    applied: usize,
}

impl Journal {
    /// The transactions whose keys are locked in the log.
    pub fn prepared(&self) -> impl Iterator<Item = &WriteSet> {
        self.prepared.values().map(|prepared| &prepared.set)
    }

    /// One of them.
    pub fn write_set(&self, id: TransactionId) -> Option<&WriteSet> {
        self.prepared.get(&id).map(|prepared| &prepared.set)
    }

    /// The transactions that were decided here and are not forgotten, each with its other participants.
    pub fn decisions(&self) -> impl Iterator<Item = (TransactionId, &[Slot])> {
        self.decisions.iter().map(|(id, (_, peers))| (*id, &peers[..]))
    }

    /// Whether a transaction is one of them.
    pub fn is_decided(&self, id: TransactionId) -> bool {
        self.decisions.contains_key(&id)
    }

    pub(in crate::store) fn forgotten_upto(&self) -> Option<UnixMillis> {
        self.forgotten_upto
    }

    /// Whether it has neither writes nor decisions.
    pub fn is_empty(&self) -> bool {
        self.prepared.is_empty() && self.decisions.is_empty()
    }

    fn add(&mut self, mut set: WriteSet, chunks: u32) {
        let writes = std::mem::take(&mut set.writes);
        let prepared =
            self.prepared.entry(set.id).or_insert(Prepared { set, chunks: 0, applied: 0 });
        prepared.set.writes.extend(writes);
        prepared.chunks += chunks;
    }

    fn left(&self, id: TransactionId) -> Reply {
        Reply::Integer(
            self.prepared
                .get(&id)
                .map_or(0, |it| it.set.writes.len().saturating_sub(it.applied).max(1) as i64),
        )
    }
}

impl Store {
    /// The prepared writes and the decisions.
    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// The slot by which transactions name this shard.
    pub fn first_slot(&self) -> Slot {
        self.meta.slots.first().map_or(Slot::FIRST, |slots| slots.first)
    }

    /// As [`Store::apply_locked`], for a record of a transaction.
    ///
    /// # Errors
    /// As [`Store::apply`].
    pub fn apply_record(
        &mut self,
        at: UnixMillis,
        locked_since: UnixMillis,
        record: Record,
    ) -> Result<Reply, EngineError> {
        if self.is_replaced() {
            return Ok(Reply::Moved(self.first_slot()));
        }
        // The journal in memory is not rolled back. So it changes only after the last read, which may fail.
        self.apply_entry(at, locked_since, 0, |store| match record {
            Record::Prepare(set) => {
                store.prepare(set);
                Ok(Reply::Done)
            }
            Record::Decide { last, peers } => store.decide(last, peers),
            Record::Commit(id) => store.commit_prepared(id),
            Record::Abort { id, at } => Ok(store.abort(id, at).to_reply()),
            Record::Forget(ids) => {
                ids.into_iter().for_each(|(id, is_acknowledged)| store.forget(id, is_acknowledged));
                Ok(Reply::Done)
            }
        })
    }

    /// Gives a new fork of this store the prepared writes of a transaction that the store has yet to apply.
    ///
    /// # Errors
    /// If the engine could not be read.
    pub fn commit_on(&self, fork: &mut Fork, id: TransactionId) -> Result<(), EngineError> {
        let Some(prepared) = self.journal.prepared.get(&id) else { return Ok(()) };
        let (mut set, mut applied) = (prepared.set.clone(), prepared.applied);
        while applied < set.writes.len() {
            applied += fork.store.replay(&mut set, applied)?;
        }
        fork.store.feed.roll_back_to(0);
        fork.store.pending.budget.reset();
        Ok(())
    }

    fn prepare(&mut self, set: WriteSet) {
        let before = self.journal.prepared.get(&set.id).map_or(0, |prepared| prepared.chunks);
        let encoded = wire::encode_record(&Record::Prepare(set.clone()));
        let count = encoded.chunks(CHUNK_BYTES).len() as u32;
        for (place, chunk) in (0..).zip(encoded.chunks(CHUNK_BYTES)) {
            let record = [&[u8::from(place + 1 == count)], chunk].concat();
            self.set_journal_record(
                WRITES,
                &[&set.id.0.to_be_bytes(), &(before + place).to_be_bytes()],
                Some(record.into()),
            );
        }
        self.journal.add(set, count);
    }

    fn decide(&mut self, mut last: WriteSet, peers: Vec<Slot>) -> Result<Reply, EngineError> {
        let (id, at) = (last.id, last.at);
        if self.journal.write_set(id).is_none() {
            let applied = self.replay(&mut last, 0)?;
            last.writes.drain(..applied);
        }
        if !last.writes.is_empty() {
            self.prepare(last);
        }
        self.tell_replicas(&|_| Item::Decided { id, peers: peers.clone() });
        if self.journal.write_set(id).is_none() {
            let decider = self.first_slot();
            self.tell_replicas(&|_| Item::Applied { id, decider });
        }
        let decision = Record::Decide {
            last: WriteSet { id, at, ..WriteSet::default() },
            peers: peers.clone(),
        };
        self.set_journal_record(
            DECISIONS,
            &[&id.0.to_be_bytes()],
            Some(wire::encode_record(&decision)),
        );
        self.journal.decisions.insert(id, (at, peers));
        Ok(self.journal.left(id))
    }

    fn commit_prepared(&mut self, id: TransactionId) -> Result<Reply, EngineError> {
        if let Some(mut prepared) = self.journal.prepared.remove(&id) {
            let replayed = self.replay(&mut prepared.set, prepared.applied);
            let prepared = self.journal.prepared.entry(id).or_insert(prepared);
            let applied = prepared.applied + replayed?;
            if applied < prepared.set.writes.len() {
                prepared.applied = applied;
                let progress =
                    [applied as u64, prepared.set.numbers].map(u64::to_le_bytes).concat();
                self.set_journal_record(PROGRESS, &[&id.0.to_be_bytes()], Some(progress.into()));
            } else {
                let decider = prepared.set.decider;
                self.tell_replicas(&|_| Item::Applied { id, decider });
                self.discard(id);
            }
        }
        Ok(self.journal.left(id))
    }

    /// Applies one step of the writes after the first so many, as they were evaluated. Returns how many that were.
    fn replay(&mut self, set: &mut WriteSet, skipped: usize) -> Result<usize, EngineError> {
        let rest = set.writes.get(skipped..).unwrap_or_default();
        self.prefetch_each(&rest[..rest.len().min(STEP_ELEMENTS as usize)], true);
        let shift = self.meta.numbers.saturating_sub(set.numbers);
        (self.participation, self.changes.author) = (Some(shift), set.author);
        self.capturing.shared = Some(set.id);
        // The level may have risen since the evaluation, and packs and trees cost more than the records that the fork has
        // charged. A refusal here would tear the transaction, and leave half of a command.
        self.pending.budget.set_unlimited(self.rules() >= StoreLevel::Packed);
        let applied = self.at_time(set.at, |store| {
            let (mut applied, mut elements) = (0, 0);
            for command in set.writes.iter().skip(skipped) {
                // Each command has at least the budget that it had on the fork, so at the same level none reaches a limit.
                store.pending.budget.renew();
                store.passed.set(0);
                store.execute_single(command)?;
                (applied, elements) = (applied + 1, elements + 1 + store.passed.get());
                if elements > STEP_ELEMENTS || store.pending.budget.is_step_spent() {
                    break;
                }
            }
            store.meter().map(|()| applied)
        });
        (self.participation, self.capturing.shared) = (None, None);
        self.pending.budget.set_unlimited(false);
        applied.inspect(|_| set.numbers = self.meta.numbers - shift)
    }

    fn abort(&mut self, id: TransactionId, at: UnixMillis) -> Verdict {
        if self.journal.is_decided(id) {
            return Verdict::Committed;
        }
        self.discard(id);
        let forgotten_upto = self.journal.forgotten_upto.max(self.meta.lineage.forgotten_upto);
        if Some(at) <= forgotten_upto { Verdict::Forgotten } else { Verdict::Aborted }
    }

    fn discard(&mut self, id: TransactionId) {
        let Some(prepared) = self.journal.prepared.remove(&id) else { return };
        for place in 0..prepared.chunks {
            self.set_journal_record(WRITES, &[&id.0.to_be_bytes(), &place.to_be_bytes()], None);
        }
        if prepared.applied > 0 {
            self.set_journal_record(PROGRESS, &[&id.0.to_be_bytes()], None);
        }
    }

    fn forget(&mut self, id: TransactionId, is_acknowledged: bool) {
        let Some((at, _)) = self.journal.decisions.remove(&id) else { return };
        self.set_journal_record(DECISIONS, &[&id.0.to_be_bytes()], None);
        if !is_acknowledged {
            self.note_forgotten(at);
        }
    }

    /// A decision of this time was dropped without an acknowledgement.
    fn note_forgotten(&mut self, at: UnixMillis) {
        if Some(at) > self.journal.forgotten_upto {
            self.journal.forgotten_upto = Some(at);
            self.set_journal_record(
                FORGOTTEN,
                &[],
                Some(Bytes::copy_from_slice(&at.0.to_le_bytes())),
            );
        }
    }

    fn set_journal_record(&mut self, family: u8, name: &[&[u8]], record: Option<Bytes>) {
        let slot = self.first_slot();
        self.pending.set(layout::element_key(slot, 0, family, name), record);
        self.counts.pin(slot);
    }

    pub(in crate::store) fn load_journal(&mut self) -> Result<(), EngineError> {
        self.journal = Journal::default();
        let slot = self.first_slot();
        if !self.counts.is_pinned(slot) {
            return Ok(());
        }
        let mut chunks = Vec::new();
        for record in self
            .engine
            .scan((layout::family(slot, 0, WRITES).0, layout::family(slot, 0, FORGOTTEN).1))
        {
            let (key, record) = record?;
            load_record(
                &mut self.journal,
                &mut chunks,
                key.slice(ELEMENT_PREFIX_BYTES - 1..),
                record,
            )
            .ok_or_else(|| damaged("the record of a transaction", "it is not well formed"))?;
        }
        Ok(())
    }
}

/// Reads the next record. `key` begins with its family.
fn load_record(
    journal: &mut Journal,
    chunks: &mut Vec<Bytes>,
    mut key: Bytes,
    mut record: Bytes,
) -> Option<()> {
    match key.try_get_u8().ok()? {
        WRITES => {
            let is_last = record.try_get_u8().ok()? == 1;
            chunks.push(record);
            if is_last {
                let Record::Prepare(set) = wire::decode_record(chunks.concat().into()).ok()? else {
                    return None;
                };
                journal.add(set, std::mem::take(chunks).len() as u32);
            }
        }
        PROGRESS => {
            let prepared = journal.prepared.get_mut(&TransactionId(key.try_get_u64().ok()?))?;
            prepared.applied = usize::try_from(record.try_get_u64_le().ok()?).ok()?;
            prepared.set.numbers = record.try_get_u64_le().ok()?;
        }
        DECISIONS => {
            let Record::Decide { last, peers } = wire::decode_record(record).ok()? else {
                return None;
            };
            journal.decisions.insert(last.id, (last.at, peers));
        }
        FORGOTTEN => journal.forgotten_upto = Some(UnixMillis(record.try_get_u64_le().ok()?)),
        _ => return None,
    }
    Some(())
}
