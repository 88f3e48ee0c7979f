//! Completes the first state of a [recovered](quorate_multiraft::recovery) shard with what root knows.
//!
//! The entry of root's log that decides the recovery raises the revision by a [margin](quorate_kv::ledger::RECOVERY_MARGIN), and
//! compacts all before it. The new shard begins at that revision. So no read, watch or write in flight joins what was true before
//! the loss with what is true after it. The copy of the survivor gets there in these steps:
//!
//! 1. It applies the commits of the ledger that it has staged. The others are lost: only the lost replicas had their values.
//! 2. It deletes the keys of leases that root no longer has, or has granted again. The ledger may have forgotten their end.
//! 3. It deletes the keys outside its range, which it has if the survivor has missed a split.
//!
//! Steps 2 and 3 use revisions within the margin. No lease that may have keys here ends meanwhile, because that needs an
//! answer of this shard (`endings.rs`).

use bytes::Bytes;
use quorate_core::StableSort;
use quorate_engine::EngineError;
use quorate_kv::error::Error as StoreError;
use quorate_kv::ledger::{Advance, Due};
use quorate_kv::request::{Command, DeleteRangeRequest, KeyRange, RangeEnd, Revision, after};
use quorate_multiraft::directory::{Directory, ShardEntry};
use quorate_root::Root;

use crate::commits::Commits;
use crate::{KeyMap, RangeState, Ranges};

/// How many commits or bound keys one tick takes.
const STEPS_AT_ONCE: usize = 1024;

impl Ranges {
    /// Takes some steps for each shard that is being recovered here.
    pub(crate) fn catch_up_recoveries(&mut self, root: Option<&Root>, directory: &Directory) {
        let usable = Commits::of(root, &self.loops.ledger, None)
            .filter(|_| root.is_none_or(|root| root.why_unusable().is_none()));
        self.shards.catch_up_rebuilds(|group, state| {
            match (&usable, directory.shard(group), directory.keys_of(group)) {
                (Some(root), Some(shard), Some(keys)) => state.catch_up(root, shard, &keys),
                _ => Ok(false),
            }
        });
    }
}

impl RangeState {
    /// Returns whether the state is complete.
    fn catch_up(
        &mut self,
        root: &Commits<'_>,
        shard: &ShardEntry,
        keys: &KeyRange,
    ) -> Result<bool, EngineError> {
        let Some(first) = first_revision(root, shard) else { return Ok(false) };
        // A shard without a survivor finds the state that it has made before a restart.
        if self.store.revision() >= first {
            return Ok(true);
        }
        if !self.apply_commits(root, shard)? || !self.end_leases(root)? {
            self.store.commit();
            self.store.flush();
            return self.store.poll().map(|_| false);
        }
        let below = KeyRange { start: Bytes::new(), end: RangeEnd::Before(keys.start.clone()) };
        let above = match &keys.end {
            RangeEnd::Before(end) => {
                Some(KeyRange { start: end.clone(), end: RangeEnd::Unbounded })
            }
            _ => None,
        };
        for range in above.into_iter().chain([below]).filter(|range| !range.is_empty()) {
            self.delete(range)?;
        }
        let (upto, floor, compacted) = (first.0, first.0, first.0);
        self.store.advance(&Advance { upto, floor, compacted, ..Advance::default() })?;
        Ok(true)
    }

    /// Step 1, for the commits to all groups that the shard has come from. Returns whether none is left.
    fn apply_commits(
        &mut self,
        root: &Commits<'_>,
        shard: &ShardEntry,
    ) -> Result<bool, EngineError> {
        let (after, former) = (self.store.revision(), shard.all_groups().skip(1));
        let due = former.flat_map(|group| root.due(group, after, STEPS_AT_ONCE));
        let mut due: Vec<Due> = due.collect();
        due.stable_sort_by_key(|due| due.revision);
        due.iter().take(STEPS_AT_ONCE).try_for_each(|due| self.store.recover_commit(due))?;
        Ok(due.len() < STEPS_AT_ONCE)
    }

    /// Step 2. Returns whether all bound keys are checked.
    fn end_leases(&mut self, root: &Commits<'_>) -> Result<bool, EngineError> {
        for _ in 0..STEPS_AT_ONCE {
            let Some(((lease, key), written)) = self.store.next_bound_key(&self.unchecked)? else {
                return Ok(true);
            };
            match written.map_or(Some(false), |at| root.has_lease_ended(lease, at)) {
                Some(true) => self.delete(KeyRange::only(&key))?,
                Some(false) => {}
                None => break,
            }
            self.unchecked = (lease, after(&key));
        }
        Ok(false)
    }

    fn delete(&mut self, range: KeyRange) -> Result<(), EngineError> {
        let delete = Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false });
        match self.store.apply_within(&delete, self.store.revision().next(), None) {
            Err(StoreError::Storage(error)) => Err(error),
            _ => Ok(()),
        }
    }
}

/// The revision at which the shard begins: one that root has compacted up to, before the shard's first commit. There is a commit
/// only if the replica has started once, and its node has crashed before its log was durable.
fn first_revision(root: &Commits<'_>, shard: &ShardEntry) -> Option<Revision> {
    let committed = root.due(shard.group(), Revision(0), 1).pop();
    let unchanged = committed.map(|due| Revision(due.revision - 1)).or(root.last(shard.group()))?;
    Some(unchanged.min(root.head().kept))
}
