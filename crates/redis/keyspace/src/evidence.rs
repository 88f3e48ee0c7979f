//! Reads a replica's recent transactions across shards, for the report of a recovery. Shards are named by their first slots.
//!
//! The journal has only unfinished transactions. The others are known for as long as the log has their entries.

use quorate_core::{GroupId, SortedMap};
use quorate_multiraft::evidence::{Evidence, PARTS_MAX, TransactionPart};
use quorate_raft::Index;
use quorate_redis::Slot;
use quorate_redis::cross_shard::{Record, TransactionId, WriteSet};

use crate::Slots;
use crate::machine::time_and_record;

/// How many entries, and how many bytes of transactions, are read. The event loop waits meanwhile.
const ENTRIES_MAX: usize = 100_000;
const RECORD_BYTES_MAX: usize = 4 << 20;

#[derive(Default)]
struct KnownParts(SortedMap<u64, TransactionPart>);

impl Slots {
    /// The evidence of a replica in this loop. `with_tail` adds the entries that the replica has not applied.
    pub fn evidence(&self, group: GroupId, with_tail: bool) -> Option<Evidence> {
        let replica = self.shards.get(group)?;
        let (store, log, applied) = (&replica.state.store, replica.raft.log(), replica.applied());
        let (journal, mut parts) = (store.journal(), KnownParts::default());
        for set in journal.prepared().take(PARTS_MAX / 2) {
            parts.add_prepared(set);
        }
        for (id, peers) in journal.decisions().take(PARTS_MAX / 2) {
            parts.add_decision(id, peers);
        }
        let last = if with_tail { log.last_index() } else { applied };
        let (mut complete_after_ms, mut bytes) = (store.now().0, 0);
        for index in (log.first_index().0..=last.0).rev().take(ENTRIES_MAX) {
            if parts.0.len() >= PARTS_MAX || bytes > RECORD_BYTES_MAX {
                break;
            }
            let Some(payload) = replica.logged_payload(Index(index)) else { continue };
            let length = payload.len();
            let Some((at, record)) = time_and_record(payload) else { continue };
            complete_after_ms = complete_after_ms.min(at.0);
            let Some(record) = record else { continue };
            bytes += length;
            match record {
                Record::Prepare(set) => parts.add_prepared(&set),
                Record::Decide { last, peers } => {
                    parts.add_writes(&last);
                    parts.add_decision(last.id, &peers);
                }
                // A large transaction needs several such entries, so one that is still prepared counts as open.
                Record::Commit(id) if journal.write_set(id).is_none() => {
                    parts.of(id).has_committed = Some(true);
                }
                Record::Abort { id, .. } => {
                    parts.of(id).has_committed.get_or_insert(false);
                }
                Record::Commit(_) | Record::Forget(_) => {}
            }
        }
        let parts = parts.0.into_values().collect();
        Some(Evidence { applied: applied.0, applied_ms: store.now().0, complete_after_ms, parts })
    }
}

impl KnownParts {
    fn of(&mut self, TransactionId(id): TransactionId) -> &mut TransactionPart {
        self.0.entry(id).or_insert_with(|| TransactionPart { id, ..TransactionPart::default() })
    }

    fn add_prepared(&mut self, set: &WriteSet) {
        self.add_writes(set);
        self.of(set.id).decider = Some(set.decider.number().into());
    }

    fn add_decision(&mut self, id: TransactionId, peers: &[Slot]) {
        let part = self.of(id);
        part.has_committed = Some(true);
        part.participants = peers.iter().map(|it| u32::from(it.number())).collect();
    }

    fn add_writes(&mut self, set: &WriteSet) {
        let part = self.of(set.id);
        part.time_ms = Some(set.at.0);
        for command in &set.writes {
            command.for_each_key(&mut |key| part.add_name(key));
        }
    }
}
