//! The store's part in transactions across shards.
//!
//! | file | what it does |
//! |---|---|
//! | `fork.rs` | evaluates commands beside the store, without changing it |
//! | `journal.rs` | keeps prepared writes and decisions, and applies the writes |
//! | `memory.rs` | lets a script get, write and return as much as the node's memory holds |
//! | `steps.rs` | divides a long write into short ones |

mod fork;
mod journal;
mod memory;
mod steps;

use super::Store;
use super::elements::Outcome;
use crate::collection::{SortedAction, Span};
use crate::command::Command;
use crate::cross_shard::{CrossShard, Install};
use crate::dump::{Dump, Existing};
use crate::reply::Refusal;
pub use fork::{Fork, Scripting};
pub use journal::Journal;
pub(super) use steps::{is_divisible, is_long_deletion};

impl Store {
    pub(super) fn change_cross_shard(&mut self, command: &CrossShard) -> Outcome {
        if let CrossShard::RemoveRanks { ref key, start, end } = *command {
            let span = Span::Ranks { start, end };
            return self.change_sorted(key, &SortedAction::Remove { span });
        }
        let CrossShard::Install(Install { key, payload, extends, expiry, .. }) = command.clone()
        else {
            return Err(Refusal::Unsupported.into());
        };
        let existing = if extends { Existing::Extend } else { Existing::Replace };
        match payload {
            Some(payload) => self.change_dump(&Dump::Restore { key, payload, expiry, existing }),
            None => self.change_key(&Command::Delete { keys: vec![key] }),
        }
    }

    /// A fencing token. A prepared write gets the one that it got when it was evaluated. Its key was locked since, so that token
    /// is still above all earlier ones of the key.
    pub(super) fn next_token(&mut self) -> u64 {
        self.next_number().saturating_sub(self.participation.unwrap_or(0))
    }

    /// Has the later results of [`Store::next_token`] be above a token from another shard, also within a prepared write.
    pub(super) fn adopt_token(&mut self, token: u64) {
        self.skip_tokens(token.saturating_add(self.participation.unwrap_or(0)));
    }
}
