//! How a follower takes entries from its leader, and what it answers (§5.3). The leader's side is in `replication`.

use quorate_core::{NodeId, Out};

use super::log::{Entry, Index, Term};
use super::message::{Append, Message, Outcome};
use super::{Config, Raft};

impl Raft {
    pub(super) fn on_append(
        &mut self,
        config: &Config,
        from: NodeId,
        mut append: Append,
        out: &mut Out<'_, Self>,
    ) {
        let round = append.round;
        if append.term < self.term {
            let handshake = self.handshake_for(from);
            let outcome = Outcome::Stale;
            out.send(from, Message::Appended { term: self.term, round, outcome, handshake });
            return;
        }
        if self.log.term_at(append.previous_index) == Some(append.previous_term) {
            self.early.continue_message(&mut append);
        }
        if !terms_rise(&append) {
            self.nonsense += 1;
            return;
        }
        if self.is_leader() && append.term == self.term {
            // Two leaders in one term: election safety is broken, and nothing this peer says can be trusted.
            self.nonsense += 1;
            return;
        }
        self.hear_leader(config, from, append.term, out);
        let Some(append) = self.skip_compacted(append) else {
            self.nonsense += 1;
            return;
        };
        // A message without entries is answered whatever our disk has yet to do, or a follower whose disk is full would pass
        // for dead. What the answer says of our log is durable. And it confirms reads (`reads`): if we have voted in a later
        // term before, that is durable too, and we have refused the message.
        let may_be_early = self.unsynced_run.is_none() && self.memory.is_durable();
        let (is_empty, commit_before) = (append.entries.is_empty(), self.commit);
        let is_early = is_empty && may_be_early;
        let is_new_round =
            (config.is_thrifty || config.states_promises) && (append.term, round) > self.seen_round;
        if is_new_round {
            self.seen_round = (append.term, round);
            self.state_promise(config, from, round, out);
        }
        let previous = append.previous_index;
        let is_match = self.log.term_at(previous) == Some(append.previous_term)
            || (config.mutants.has("skips_log_matching") && previous <= self.log.last_index());
        let outcome = if is_match {
            match self.accept(config, append, out) {
                Some(matched) if is_early => self.matched(matched.min(self.durable)),
                Some(matched) => self.matched(matched),
                None => return,
            }
        } else if config.mutants.has("acknowledges_conflicts") {
            Outcome::Matched(previous)
        } else {
            if config.early_bytes_max > 0 && previous > self.log.last_index() {
                self.early.keep(append, config.early_bytes_max);
            }
            self.conflict_at(previous)
        };
        if config.is_thrifty && is_match && may_be_early {
            if is_new_round && !is_empty {
                // Reads need not wait for the sync: this is the answer to the same message without its entries.
                let outcome = self.matched(previous.min(self.durable));
                self.answer_early(config, from, round, outcome, out);
            }
            let is_acknowledged = is_empty && !is_new_round && previous <= self.durable;
            if is_acknowledged && self.commit > commit_before {
                // The leader has told its commit index. If an earlier answer was lost, the next heartbeat is answered.
                return;
            }
        }
        if is_early || config.mutants.has("acknowledges_before_durable") {
            self.answer_early(config, from, round, outcome, out);
        } else {
            let handshake = self.handshake_for(from);
            out.send(from, Message::Appended { term: self.term, round, outcome, handshake });
        }
    }

    /// Answers a leader without waiting for the disk.
    pub(super) fn answer_early(
        &self,
        config: &Config,
        leader: NodeId,
        round: u64,
        outcome: Outcome,
        out: &mut Out<'_, Self>,
    ) {
        if let Outcome::Matched(matched) | Outcome::NeedsSnapshot(matched) = outcome {
            let rule = "an early acknowledgement claims only durable entries";
            config.assert(matched <= self.durable, rule);
        }
        config.assert(self.is_run_durable(), "a run is durable before it acknowledges");
        let (term, handshake) = (self.term, self.handshake_for(leader));
        out.send_early(leader, Message::Appended { term, round, outcome, handshake });
    }

    /// Follower: the host has dropped a message of the present leader. It counts only as a sign of life.
    pub fn keep_to_leader(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        if self.has_heard_leader {
            self.await_leader(config, out);
        }
    }

    /// The leader of a term that is not over has spoken.
    pub(super) fn hear_leader(
        &mut self,
        config: &Config,
        from: NodeId,
        term: Term,
        out: &mut Out<'_, Self>,
    ) {
        if term > self.term || self.leader(config) != Some(from) {
            self.follow(config, term, Some(from), out);
        } else {
            self.has_heard_leader = true;
            self.await_leader(config, out);
        }
        self.promise(config, out);
    }

    /// Follower: leaves out what we have compacted, and therefore have in common with every later leader (§5.4.3). None
    /// if the message contradicts that.
    fn skip_compacted(&self, mut append: Append) -> Option<Append> {
        let base = self.log.base();
        let Some(compacted) = base.index.0.checked_sub(append.previous_index.0).filter(|n| *n > 0)
        else {
            return Some(append);
        };
        let skipped = compacted.min(append.entries.len() as u64) as usize;
        let newest = append.entries.drain(..skipped).next_back();
        let is_at_base = skipped as u64 == compacted;
        append.previous_index = base.index;
        append.previous_term = base.term;
        (!is_at_base || newest.is_some_and(|entry| entry.term == base.term)).then_some(append)
    }

    fn matched(&self, matched: Index) -> Outcome {
        if self.needs_snapshot {
            Outcome::NeedsSnapshot(matched)
        } else {
            Outcome::Matched(matched)
        }
    }

    /// Follower: what we hold agrees with the leader's log up to `matched`.
    pub(super) fn acknowledge(&self, leader: NodeId, matched: Index, out: &mut Out<'_, Self>) {
        self.answer(leader, self.matched(matched), out);
    }

    /// Tells a leader what came of a piece of a snapshot. It answers no round, and is gated and greets like every
    /// answer.
    pub(super) fn answer(&self, leader: NodeId, outcome: Outcome, out: &mut Out<'_, Self>) {
        let (term, handshake) = (self.term, self.handshake_for(leader));
        out.send(leader, Message::Appended { term, round: 0, outcome, handshake });
    }

    /// Follower: takes the entries of a message whose beginning matches. Returns the last index that is known to match,
    /// or nothing if the message contradicts what is committed.
    fn accept(
        &mut self,
        config: &Config,
        append: Append,
        out: &mut Out<'_, Self>,
    ) -> Option<Index> {
        let Append { previous_index, entries, commit, .. } = append;
        let matched = Index(previous_index.0 + entries.len() as u64);
        // §5.3: skip what we have. The first entry of another term than ours, and all of ours behind it, give way;
        // mere age of the message must not remove anything that follows.
        let held = entries
            .iter()
            .zip(previous_index.0 + 1..)
            .take_while(|(entry, at)| match self.log.term_at(Index(*at)) {
                Some(term) => term == entry.term || config.mutants.has("ignores_conflicts"),
                None => false,
            })
            .count();
        let after = Index(previous_index.0 + held as u64);
        let new: Vec<Entry> = entries.into_iter().skip(held).collect();
        if !new.is_empty() || config.mutants.has("truncates_on_old_messages") {
            if after < self.commit {
                self.nonsense += 1;
                return None;
            }
            // The entries may let this member go, and take it in again.
            let mut changes = new.iter().filter_map(|entry| entry.membership.as_ref());
            let was_named = self.is_named(config) && changes.all(|it| self.is_named_in(config, it));
            self.truncate_after(config, after);
            self.append(config, new, out);
            if !was_named && self.is_named(config) {
                self.greet_as_newcomer(config, out);
            }
        }
        // §5.3: what the leader has committed beyond this message may still differ from what we hold there.
        let bound = if config.mutants.has("commits_beyond_match") {
            self.log.last_index()
        } else {
            matched
        };
        self.commit_to(config, commit.min(bound), out);
        Some(matched)
    }

    pub(super) fn truncate_after(&mut self, config: &Config, index: Index) {
        config.assert(index >= self.commit, "a committed entry is never removed");
        config.assert(!self.is_leader(), "a leader only appends");
        self.log.truncate_after(index);
        self.memberships.truncate_after(index);
        self.durable = self.durable.min(index);
        self.needed.truncated(index);
        for (_, last) in &mut self.unsynced {
            *last = (*last).min(index);
        }
    }

    fn conflict_at(&self, rejected: Index) -> Outcome {
        match self.log.term_at(rejected) {
            None => Outcome::Conflict { rejected, term: None, first: self.log.last_index().next() },
            Some(term) => Outcome::Conflict {
                rejected,
                term: Some(term),
                first: self.log.first_index_of_term_at(rejected),
            },
        }
    }
}

/// Whether the terms of a message's entries rise from that before them to the sender's, as in every leader's log. Term 0 has
/// no leader, and so no entries.
fn terms_rise(append: &Append) -> bool {
    let mut before = append.previous_term;
    let mut rises = |term| std::mem::replace(&mut before, term) <= term;
    append.entries.iter().all(|entry| entry.term > Term(0) && rises(entry.term))
        && rises(append.term)
}
