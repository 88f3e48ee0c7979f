//! A shard's part of a sharded keyspace: it keeps writes aside, and applies them in the order in which root has committed them.
//!
//! The revision of such a store is the one that it is *settled* to: it has applied all commits up to it.
//!
//! | key | value | what for |
//! |---|---|---|
//! | `f` | the floor, 8 bytes | what was staged below it is removed |
//! | `s` id | [`Stage`] | a write that may be committed |
//!
//! A staged write stays until the floor passes it, also when it was applied. So staging it again changes nothing, and no
//! message has to say that it was given up.

use std::ops::Bound;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use quorate_engine::EngineError;

use super::layout::{Bounds, damaged};
use super::write::Step;
use super::{Allowance, Binding, Store};
use crate::error::Error;
use crate::ledger::{Advance, Due, Stage};
use crate::request::{Command, LeaseId, Operation, RangeEnd, Response, Revision};
use crate::reserved::PrefixCompaction;
use crate::wire;

const FLOOR_KEY: &[u8] = b"f";
pub(super) const STAGED: u8 = b's';

fn staged_key(id: &[u8]) -> Vec<u8> {
    [&[STAGED], id].concat()
}

/// Where the writes are that were evaluated from one revision on, and below another.
fn staged_between(from: i64, below: i64) -> Bounds {
    let key = |revision: i64| Bytes::from(staged_key(&revision.to_be_bytes()));
    (Bound::Included(key(from)), Bound::Excluded(key(below)))
}

impl Store {
    /// Keeps writes aside.
    ///
    /// # Errors
    /// What the engine could not read. Then nothing has changed.
    pub fn stage(&mut self, stages: impl IntoIterator<Item = Stage>) -> Result<(), EngineError> {
        let floor = self.floor()?.to_be_bytes();
        self.pending.begin();
        for mut stage in stages {
            let id = std::mem::take(&mut stage.id);
            // Root refuses a write below the floor.
            if id[..] >= floor[..] && id.len() < quorate_engine::KEY_BYTES_MAX {
                let key = self.arena.lay(1 + id.len(), |raw| {
                    raw.put_u8(STAGED);
                    raw.put_slice(&id);
                });
                self.pending.set(key, Some(self.arena.encode(&stage)));
            }
        }
        Ok(())
    }

    /// Reads the keys that a write would change: of a long range, those that one entry deletes.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn probe(&self, stage: &Stage) -> Result<(), EngineError> {
        let Ok(Command::Txn(txn)) = wire::decode(stage.operations.clone()) else { return Ok(()) };
        txn.success.iter().try_for_each(|operation| match operation {
            Operation::Put(put) => self.map().newest(&put.key).map(drop),
            Operation::DeleteRange(delete) if delete.range.end == RangeEnd::Single => {
                self.map().newest(&delete.range.start).map(drop)
            }
            Operation::DeleteRange(delete) => {
                let mut keys = self.map().pass_now(&delete.range).take(Allowance::IN_LOG.keys + 1);
                keys.try_for_each(|it| it.map(drop))
            }
            Operation::Range(_) | Operation::Txn(_) => Ok(()),
        })
    }

    /// Whether something is staged that can go at this floor.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn has_staged_below(&self, floor: Revision) -> Result<bool, EngineError> {
        let old = self.floor()?;
        Ok(old < floor.0 && self.map().scan(staged_between(old, floor.0)).next().is_some())
    }

    /// Applies what root has committed.
    ///
    /// # Errors
    /// What the engine could not read. The commits before that are applied, and are skipped when this is called again.
    pub fn advance(&mut self, advance: &Advance) -> Result<(), EngineError> {
        for due in &advance.commits {
            let revision = Revision(due.revision);
            if revision > self.meta.revision {
                match self.step(revision, None, |store, step| store.apply_due(due, step)) {
                    Ok(_) => self.meta.revision = revision,
                    Err(Error::Storage(error)) => return Err(error),
                    Err(other) => return Err(unfit(due, other.to_string())),
                }
            }
        }
        let old = self.floor()?;
        if old < advance.floor {
            let staged = self.map().scan(staged_between(old, advance.floor));
            let staged: Vec<Bytes> =
                staged.map(|pair| Ok(pair?.0)).collect::<Result<_, EngineError>>()?;
            self.pending.begin();
            staged.into_iter().for_each(|raw| self.pending.set(raw, None));
            let floor = Bytes::copy_from_slice(&advance.floor.to_be_bytes());
            self.pending.set(Bytes::from_static(FLOOR_KEY), Some(floor));
        }
        self.meta.revision = self.meta.revision.max(Revision(advance.upto));
        let compacted = Revision(advance.compacted).min(self.meta.revision);
        self.meta.compacted = self.meta.compacted.max(compacted);
        let of_prefix =
            PrefixCompaction(Revision(advance.prefix_compacted).min(self.meta.revision));
        self.meta.prefix.compacted = self.prefix_compaction().max(of_prefix);
        self.is_meta_stale = true;
        Ok(())
    }

    /// Applies a commit to the copy of a survivor, unless the survivor lacks what the commit needs. Then its part of the write is
    /// lost. The store has the commit's revision in both cases.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn recover_commit(&mut self, due: &Due) -> Result<(), EngineError> {
        let revision = Revision(due.revision);
        if revision <= self.meta.revision {
            return Ok(());
        }
        if due.ended_lease.is_some() || self.map().get(&staged_key(&due.id))?.is_some() {
            // It is refused if it keeps the value of a key whose write is lost.
            let applied = self.step(revision, None, |store, step| store.apply_due(due, step));
            if let Err(Error::Storage(error)) = applied {
                return Err(error);
            }
        }
        (self.meta.revision, self.is_meta_stale) = (revision, true);
        Ok(())
    }

    /// The next binding from a lease and key on, with the revision of the key's last write; none if a range tombstone hides the
    /// key. Leases are in the order of their ids as unsigned numbers.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn next_bound_key(
        &self,
        from: &Binding,
    ) -> Result<Option<(Binding, Option<Revision>)>, EngineError> {
        let Some((lease, key)) = self.map().next_binding(from.0, &from.1)? else { return Ok(None) };
        let version = self.map().live(&key)?.filter(|it| it.lease == lease);
        Ok(Some(((lease, key), version.map(|it| it.place.revision))))
    }

    fn floor(&self) -> Result<i64, EngineError> {
        let Some(mut record) = self.map().get(FLOOR_KEY)? else { return Ok(0) };
        record.try_get_i64().map_err(|_| damaged("the floor of a shard", "it is cut short"))
    }

    /// Root has checked leases and permissions, and that a key is there whose value a put keeps.
    fn apply_due(&mut self, due: &Due, step: &mut Step) -> Result<Response, Error> {
        if let Some(lease) = due.ended_lease {
            step.begin_rank(0);
            return self.delete_bound(LeaseId(lease), step).map(Response::LeaseRevoke);
        }
        let record = self.map().get(&staged_key(&due.id))?;
        let record = record.ok_or_else(|| unfit(due, "it is not staged".into()))?;
        let stage = Stage::decode(record).map_err(|error| unfit(due, error.to_string()))?;
        let Ok(Command::Txn(txn)) = wire::decode(stage.operations) else {
            return Err(unfit(due, "it is no transaction".into()).into());
        };
        for operation in &txn.success {
            if let Operation::Put(put) = operation {
                self.check_kept(put)?;
            }
        }
        for (operation, rank) in txn.success.iter().zip(stage.ranks) {
            step.begin_rank(rank);
            match operation {
                Operation::Put(put) => drop(self.put(put, step)?),
                Operation::DeleteRange(delete) => drop(self.delete_range(delete, step)?),
                Operation::Range(_) | Operation::Txn(_) => {}
            }
        }
        Ok(Response::Ticked)
    }
}

fn unfit(due: &Due, why: String) -> EngineError {
    damaged(format!("the write of revision {}", due.revision), why)
}
