//! Entries that have overtaken earlier ones on their way to a follower.
//!
//! A follower refuses a message that leaves a gap in its log (§5.3), and the leader sends all that follows the gap again. Where
//! messages overtake each other all the time, each such round brings only a few entries, and a follower that is behind stays so.
//! So the follower also keeps what it has refused. A leader's log only grows within its term, so two pieces of it that meet are a
//! message that the leader could have sent. That message is then checked like any other.

use super::Raft;
use super::log::{Entry, Index, Term};
use super::message::Append;

/// Entries of the log of one term's leader, beyond the end of our own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct EarlyEntries {
    term: Term,
    /// In the order of their indexes.
    entries: Vec<(Index, Entry)>,
    bytes: usize,
}

impl Raft {
    /// The memory of the entries that have overtaken earlier ones.
    pub fn early_bytes(&self) -> usize {
        self.early.bytes
    }

    /// Drops those beyond so many bytes, for a host that shares its memory among groups. The leader sends them again.
    pub fn limit_early_bytes(&mut self, bytes_max: usize) {
        if self.early.bytes > bytes_max {
            self.early.cut_to(bytes_max);
            self.early.entries.shrink_to_fit();
        }
    }
}

impl EarlyEntries {
    /// Keeps the entries of a refused message. Where room is short, those that are needed last give way.
    pub(super) fn keep(&mut self, append: Append, bytes_max: usize) {
        if self.term != append.term {
            *self = EarlyEntries { term: append.term, ..EarlyEntries::default() };
        }
        let mut index = append.previous_index;
        for entry in append.entries {
            let Some(next) = index.0.checked_add(1) else { return };
            index = Index(next);
            let Err(at) = self.entries.binary_search_by_key(&index, |(index, _)| *index) else {
                continue;
            };
            self.bytes += size(&entry);
            self.entries.insert(at, (index, entry));
            self.cut_to(bytes_max);
            if at >= self.entries.len() {
                return;
            }
        }
    }

    /// Adds the entries that continue a message which follows our log, and forgets those that it covers.
    pub(super) fn continue_message(&mut self, append: &mut Append) {
        if self.term != append.term {
            return self.forget();
        }
        let mut last = Index(append.previous_index.0 + append.entries.len() as u64);
        let mut used = 0;
        for (index, entry) in &self.entries {
            if *index > last.next() {
                break;
            }
            if *index > last {
                // A message without entries is answered before the disk has done anything, and must stay so.
                if append.entries.is_empty() {
                    break;
                }
                append.entries.push(entry.clone());
                last = *index;
            }
            self.bytes -= size(entry);
            used += 1;
        }
        self.entries.drain(..used);
        if self.entries.is_empty() {
            self.forget();
        }
    }

    fn cut_to(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some((_, last)) = self.entries.pop()
        {
            self.bytes -= size(&last);
        }
    }

    /// Frees the memory, and makes members that hold nothing equal.
    fn forget(&mut self) {
        *self = EarlyEntries::default();
    }
}

fn size(entry: &Entry) -> usize {
    size_of::<(Index, Entry)>() + entry.payload.len()
}
