//! The commands by which a shard takes over the slots of its upper neighbour. `docs/internals/shards.md` has the protocol.
//!
//! A split or a merge is a *change*, and its id is the number that the directory has allocated for it. Ids rise, so a store
//! remembers only the last change that has ended, and refuses the steps of all changes up to that one.

use bytes::Bytes;

use crate::command::Command;
use crate::extended::{Extended, Family};
use crate::reply::Reply;
use crate::slot::Slot;

/// The reply of a leader that cannot take a step yet, and has proposed nothing.
pub const NOT_YET: Reply = Reply::Integer(0);

/// A step of a change. The reply is `Done`, or `Missing` if the step does not fit the shard's state and has done nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merge {
    /// The change.
    pub id: u32,
    /// The step.
    pub step: MergeStep,
}

/// See [`Merge`]. A *summary* is what the upper shard says of itself: see [`Store::merge_summary`](crate::Store::merge_summary).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MergeStep {
    /// The lower shard begins to collect the records of the upper slots. It does so once for each change.
    Begin {
        /// The upper shard's summary.
        summary: Bytes,
    },
    /// The lower shard stores records. No command sees them yet.
    Store {
        /// The slots whose copy begins with this page. Their earlier records are deleted first.
        restarted: Vec<Slot>,
        /// Keys and values of the upper shard's map.
        records: Vec<(Bytes, Bytes)>,
    },
    /// The upper shard refuses all commands from now on.
    Freeze,
    /// The lower shard owns the upper slots from now on. This entry decides the merge.
    Commit {
        /// The summary of the frozen shard.
        summary: Bytes,
    },
    /// Ends a split or a merge that is not decided: collected records are dropped, and a frozen shard serves again.
    Cancel,
}

impl Command {
    /// The step of a merge that it is.
    #[inline]
    pub fn as_merge(&self) -> Option<&Merge> {
        let Command::Extended(extended) = self else { return None };
        if let Extended::Merge(merge) = &**extended { Some(merge) } else { None }
    }
}

impl MergeStep {
    /// Whether the lower shard must have [deleted](crate::Store::reopen_some) its old records of the upper slots first.
    pub fn needs_upper_slots(&self) -> bool {
        matches!(self, MergeStep::Store { .. } | MergeStep::Commit { .. })
    }

    /// The command for this step of a change.
    pub fn of(self, id: u32) -> Command {
        Extended::Merge(Merge { id, step: self }).into()
    }
}

impl Family for Merge {
    fn is_read(&self) -> bool {
        false
    }

    fn gives_values(&self) -> bool {
        false
    }

    fn takes_room(&self) -> bool {
        // The records count in the upper shard until the commit, so no key may be evicted for them.
        matches!(self.step, MergeStep::Begin { .. })
    }

    fn for_each_key(&self, _: &mut dyn FnMut(&Bytes)) {}

    fn bytes(&self) -> usize {
        let MergeStep::Store { records, .. } = &self.step else { return 0 };
        records.iter().map(|(key, value)| key.len() + value.len()).sum()
    }
}
