//! The invariants that a member asserts while it runs, and the refusals that keep peers and disks from breaking them.
//!
//! [`properties`](super::properties) judges a whole group, and runs only in tests. A member can check the rules below alone
//! and in constant time, so it also does in production. A broken rule is a bug in this code. The member then panics, before
//! it writes or sends anything more.
//!
//! | rule | asserted in | input that is refused first |
//! |---|---|---|
//! | The term never falls, and a term has one vote (§5.2). | every step | |
//! | A vote is written before it is sent, and waits for the disk. | `on_request_vote`, and the host by [`Message::is_vote`] | |
//! | A leader's own vote is durable. | `lead` | a grant that arrives earlier does not count yet |
//! | The commit index never falls, and lies within the log. | every step | a stored commit index beyond the log |
//! | A committed entry is never removed (§5.4.3). | `truncate_after`, `begin_at` | entries or a state that contradict it |
//! | Terms rise along the log, up to the member's term. | `append`, every step | entries, a state or a stored log that fall |
//! | A leader only appends, and only in its own term (§5.3). | `append`, `truncate_after` | a second leader of the term |
//! | A leader counts copies only of entries of its term (§5.4.2). | `advance_commit` | |
//! | A follower's match lies within the leader's log. | `advance_commit` | an acknowledgement beyond the log |
//! | An early acknowledgement claims only durable entries. | `answer_early` | |
//! | Reads and member changes wait for a commit in the leader's term. | `confirm_reads`, `append_membership` | |
//! | One member change is in flight at a time (thesis §4.1). | `append_membership` | |
//! | Compaction takes only committed entries, and is never undone (§7). | `compact_log`, every step | |
//! | A snapshot is committed, and reaches the log. | `offer_snapshot`, `installed` | an old snapshot, or a chunk of another one |
//!
//! *Refusals.* An invalid message is dropped, and counted in [`Raft::nonsense`]. An invalid state of the application is
//! counted too, and the member asks for a snapshot. An invalid record or stored log is dropped, and the member has then
//! [lost its memory](super::memory). A member cannot refuse a lie that fits its own state: Raft does not tolerate Byzantine
//! peers.
//!
//! *Exceptions.* The rules hold within one run. A restart may lose a commit index that was not written, and a new incarnation
//! may have lost anything. Salvage, restore and recovery write a new log or state while the member is down, and the start
//! checks those like any other. A [pause](Raft::pause_commits) only delays commits. One committed entry does change: an only
//! voter may empty a proposal that no client and no other log knows ([`withdrawal`](super::withdrawal)). The entry keeps its
//! index and its term.
//!
//! *Mutants.* A deliberate bug exists to show which promise of the group it breaks. So all assertions are silent while any
//! mutant is switched on ([`Config::assert`]), and the run goes on until a check outside names that promise.

use quorate_core::NodeId;

use super::log::{Index, Term};
use super::snapshot::Snapshot;
use super::{Config, Message, Mutants, Raft};

/// No stored term, index or run reaches this number. Messages are refused at half of it, and a member counts on from what it has
/// accepted. So a member never writes what it would refuse to read, and no sum of two such numbers overflows.
pub(super) const STORED_END: u64 = 2 * Index::END.0;

/// The parts of a member's state that only move forward.
#[derive(Clone, Copy)]
pub(super) struct Position {
    term: Term,
    vote: Option<NodeId>,
    commit: Index,
    base: Index,
}

impl Config {
    /// States a rule that no message and no record can break.
    ///
    /// # Panics
    /// If the rule does not hold, unless a mutant is switched on.
    #[inline]
    #[track_caller]
    pub fn assert(&self, holds: bool, rule: &'static str) {
        if !holds {
            self.on_broken(rule);
        }
    }

    #[cold]
    #[inline(never)]
    #[track_caller]
    fn on_broken(&self, rule: &'static str) {
        assert!(self.mutants != Mutants::NONE, "an invariant of Raft is broken: {rule}");
    }
}

impl Message {
    /// Whether it gives or asks for a vote. Such a message must not leave before the sender's term and vote are durable.
    #[inline]
    pub fn is_vote(&self) -> bool {
        matches!(self, Message::RequestVote { .. } | Message::Vote { .. })
    }
}

impl Raft {
    pub(super) fn position(&self) -> Position {
        let Raft { term, vote, commit, .. } = *self;
        Position { term, vote, commit, base: self.log.base().index }
    }

    /// Asserts the rules that hold between any two steps, for a member that was at `before`.
    pub(super) fn assert_invariants(&self, config: &Config, before: Position) {
        let (base, last) = (self.log.base().index, self.log.last_index());
        let keeps_vote = before.vote.is_none() || self.vote == before.vote;
        config.assert(self.term >= before.term, "the term never falls");
        config.assert(self.term > before.term || keeps_vote, "a term has one vote");
        config.assert(self.commit >= before.commit, "the commit index never falls");
        config.assert(base >= before.base, "the base of the log never falls");
        config.assert(base <= self.commit, "the base of the log is committed");
        config.assert(self.commit <= last, "the commit index lies within the log");
        config.assert(self.durable <= last, "the durable index lies within the log");
        config.assert(self.log.last_term() <= self.term, "no entry is of a future term");
    }

    /// Whether a state cannot come from the history that is committed here. A state before the log cannot be compared.
    pub(super) fn contradicts_committed(&self, state: &Snapshot) -> bool {
        if state.index <= self.commit {
            self.log.term_at(state.index).is_some_and(|term| term != state.term)
        } else {
            self.log.term_at(self.commit) > Some(state.term)
        }
    }
}

#[cfg(test)]
mod tests;
