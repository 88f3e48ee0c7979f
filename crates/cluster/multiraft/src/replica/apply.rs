//! Applies committed entries in the order of the log, and answers reads once the state has reached their index.

use quorate_core::RequestId;
use quorate_raft::{Entry, Index};

use super::Replica;
use crate::activity::Activity;
use crate::erased::Opaque;
use crate::model::{Committed, Stop};
use crate::router::sessions::Header;
use crate::{Context, Failure};

/// How many entries are [prefetched](crate::model::StateMachine::prefetch) together.
const PREFETCHED_MAX: u64 = 16;

/// The committed entries that a follower has [deferred](crate::deferral).
#[derive(Clone, Copy)]
pub(super) struct Deferred {
    upto: Index,
    bytes: usize,
}

impl Replica {
    /// Defers the entries that were committed since the last step, if it may. Otherwise all committed entries must be applied.
    pub(super) fn defer_committed(&mut self, cx: &mut Context<'_>) -> bool {
        let is_awaited = !self.committed.is_empty() || !self.readable.is_empty();
        let is_sound = !self.is_throttled && !self.is_blocked() && !self.raft.needs_snapshot();
        let is_follower = self.raft.followed().is_some();
        let Some(limits) = self.config.deferral.filter(|_| is_follower && is_sound && !is_awaited)
        else {
            return false;
        };
        let before = self.deferred.unwrap_or(Deferred { upto: self.applied, bytes: 0 });
        let upto = self.raft.commit();
        if upto <= before.upto {
            return self.deferred.is_some();
        }
        let mut bytes = 0;
        for index in before.upto.0 + 1..=upto.0 {
            match self.raft.log().get(Index(index)) {
                Some(entry) if bytes <= limits.bytes_max && self.may_defer(entry) => {
                    bytes += entry.memory_bytes();
                }
                _ => return false,
            }
        }
        let is_deferred = cx.defer(self.group, (upto.0 - before.upto.0, bytes), limits);
        if is_deferred {
            self.deferred = Some(Deferred { upto, bytes: before.bytes + bytes });
        }
        is_deferred
    }

    /// The entries that open a term or change the members are never deferred.
    fn may_defer(&self, entry: &Entry) -> bool {
        let payload = match self.sessions {
            Some(_) => Header::payload_of(&entry.payload),
            None => Some(&entry.payload[..]),
        };
        entry.origin.is_some()
            && entry.membership.is_none()
            && payload.is_some_and(|it| self.state.may_defer(it))
    }

    /// Applies all committed entries. It stops at an entry that fails, and while the storage is saturated or memory is short.
    pub(super) fn apply_committed(&mut self, cx: &mut Context<'_>) {
        if let Some(deferred) = self.deferred.take() {
            cx.host.deferrals.release(deferred.bytes);
        }
        self.is_throttled = false;
        if self.mirror.is_some() {
            // Its own entries change no state. Root reads them from the log.
            self.applied = self.raft.commit();
            return self.give_up_committed(self.applied);
        }
        if !self.raft.needs_snapshot() {
            let (config, base) = (&self.config.raft, self.raft.log().base().index);
            config.assert(self.applied <= self.raft.commit(), "an applied entry is committed");
            config.assert(self.applied >= base, "the log has the entries that are not applied");
        }
        if self.applied >= self.raft.commit() || self.is_blocked() || self.raft.needs_snapshot() {
            return;
        }
        cx.host.tell(Activity::Applies(self.applied));
        let before = self.applied;
        self.hash = self.applied_hash(cx.host);
        while self.applied < self.raft.commit() && !self.is_blocked() {
            if self.state.is_saturated() {
                self.is_throttled = true;
                break;
            }
            let index = self.applied.next();
            if (self.applied.0 - before.0).is_multiple_of(PREFETCHED_MAX) {
                self.prefetch(index);
            }
            let id = self.committed.front().filter(|(at, _)| *at == index).map(|(_, id)| *id);
            let entry = self.raft.log().get(index);
            let bytes = entry.map_or(0, Entry::memory_bytes);
            // Only a late answer slows a writer down. Other entries would just pile up in the log. A former leader answers at
            // once, because its replica may soon be removed.
            let may_wait = id.is_some() && entry.is_some_and(|it| it.term == self.raft.term());
            if may_wait && !self.memory.admits(bytes) {
                self.is_throttled = true;
                break;
            }
            match self.apply(index, id) {
                Ok(reply) => {
                    self.hash = self.hash.map(|it| it.plus(self.sum_up_to(index)));
                    self.applied = index;
                    self.memory.add(bytes);
                    self.take_wanted_digest();
                    let reply = reply.ok_or_else(|| self.take_refusal());
                    if let Some(id) = id {
                        self.committed.pop_front();
                        self.answer_entry(index, (id, reply));
                    }
                }
                Err(Stop::Storage(error)) => self.fail_entry(index, error, cx),
                Err(Stop::Unknown(why)) => self.halt(why),
            }
        }
        self.commit_state();
        self.confirm_applied(cx);
        cx.host.keep_applied(self.group, self.raft.log(), before, self.applied);
        cx.host.tell(Activity::Applied(self.group, self.applied));
        let is_answered = self.committed.is_empty() || self.is_throttled || self.is_blocked();
        self.config.raft.assert(is_answered, "no command is committed at an applied index");
    }

    fn prefetch(&self, first: Index) {
        let last = self.raft.commit().min(Index(first.0 + PREFETCHED_MAX - 1));
        if last > first {
            self.state.prefetch(self.raft.log().slice(first..=last));
        }
    }

    /// Ends the state's batch with the marker of the applied entries. Returns false if the log cannot name them.
    pub(super) fn commit_state(&mut self) -> bool {
        let Some(snapshot) = self.applied_snapshot() else { return false };
        let is_confirming = self.raft.confirmed().is_some() && self.is_only_copy();
        self.state.commit(Some(self.marker.encode(snapshot, self.hash, is_confirming)));
        true
    }

    fn is_blocked(&self) -> bool {
        self.failed.is_some() || self.is_stalled() || self.halted.is_some() || self.is_withdrawing()
    }

    /// Applies one entry. There is no reply if it has no command, or one that has expired.
    fn apply(&mut self, index: Index, id: Option<RequestId>) -> Result<Option<Opaque>, Stop> {
        let entry =
            self.raft.log().get(index).expect("an entry is compacted only after it was applied");
        let (term, mut payload) = (entry.term, entry.payload.clone());
        let header = match self.sessions {
            Some(_) => Header::take(&mut payload)?,
            None => Header::default(),
        };
        let has_expired = header.has_expired(term, self.state.requires_term())
            && !self.config.mutants().has("applies_a_write_in_a_later_term");
        if entry.origin.is_none() || has_expired {
            self.state.skip(index);
            return Ok(None);
        }
        let entry = Committed { index, term, payload, id, raft: &self.raft };
        let reply = self.state.apply_any(entry, id.is_some() || self.sessions.is_some())?;
        if let Some(sessions) = &mut self.sessions {
            sessions.record(header, index, &*reply.0);
        }
        Ok(Some(reply))
    }

    pub(super) fn answer_queries(&mut self, cx: &mut Context<'_>) {
        while let Some(entry) = self.readable.first_entry() {
            let is_due =
                entry.key().0 <= self.applied || self.config.mutants().has("reads_without_waiting");
            if !is_due || self.failed.is_some() {
                break;
            }
            let ((_, id), waiting) = entry.remove_entry();
            cx.host.tell(Activity::Readable(self.group, id));
            let result = self.state.query_any(&waiting.query, &self.raft);
            if let Err(error) = &result {
                self.fail(error.clone(), cx);
            }
            self.answers.push((id, result.map_err(Failure::Storage)));
        }
    }
}
