//! The only voter of a group takes a committed entry back, because its application cannot apply the entry.
//!
//! That is safe if no client has been answered, and no other log has the entry. So the entry must be in one of two cases.
//!
//! - *It is of this run.* The application knows that it has not answered. Learners get only the entries that the application
//!   [has released](Raft::release_to_learners), so they lack it.
//! - *It is of an earlier run that confirmed its entries.* Such a run writes a commit index only once it has applied that far,
//!   and answers only when that record is durable. That costs a second sync for each batch.
//!
//! Without confirmations, the log of an entry that was answered is the same as that of one which failed just before the crash.

use std::collections::VecDeque;

use quorate_core::{NodeId, Out};

use super::log::{Entry, Index, bytes_of};
use super::membership::Membership;
use super::{Config, Raft};

/// The most bytes that a withdrawal writes again.
const BYTES_MAX: usize = 128 << 20;

/// What decides whether an entry can be withdrawn.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Withdrawals {
    /// The newest entry that the learners of an only voter may get; none if they get all.
    released: Option<Index>,
    /// No later entry has been sent in this run. It is kept only beside `released`.
    exposed: Index,
    confirmations: Option<Box<Confirmations>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Confirmations {
    /// No record states a later commit index.
    applied: Index,
    /// The records that are not durable yet: each one's number, and the entry that it confirms.
    unsynced: VecDeque<(u64, Index)>,
    durable: Index,
    /// No earlier run has answered an entry after this one, if that is known.
    answered_before: Option<Index>,
}

impl Withdrawals {
    /// The newest entry that a peer may get from a leader whose log ends at `last`.
    pub(super) fn limit_for(&mut self, is_held_back: bool, last: Index) -> Index {
        let Some(released) = self.released else { return last };
        let limit = if is_held_back { released.min(last) } else { last };
        self.exposed = self.exposed.max(limit);
        limit
    }

    /// Whether answers wait for a confirmation that is not durable.
    pub(super) fn awaits_sync(&self) -> bool {
        self.confirmations.as_ref().is_some_and(|it| !it.unsynced.is_empty())
    }

    pub(super) fn on_synced(&mut self, upto: u64) {
        let Some(it) = &mut self.confirmations else { return };
        while let Some((_, index)) = it.unsynced.pop_front_if(|(number, _)| *number <= upto) {
            it.durable = index;
        }
    }
}

impl Raft {
    /// Lets the learners of an only voter have the entries up to an index. The first call must come before any step. It has
    /// no effect without [`Config::holds_back_from_learners`].
    pub fn release_to_learners(&mut self, config: &Config, upto: Index, out: &mut Out<'_, Self>) {
        if config.holds_back_from_learners
            && self.withdrawals.released.replace(upto) != Some(upto)
            && self.held_by_all().is_some()
        {
            self.arm_flush(out);
        }
    }

    /// Has this run confirm the entries after `applied`. The application must then remember durably that it does so.
    pub fn begin_confirming(&mut self, applied: Index) {
        let begun = Confirmations { applied, durable: applied, ..Confirmations::default() };
        self.withdrawals.confirmations = Some(Box::new(begun));
    }

    /// The same, before any step of a member whose earlier runs have confirmed the entries after the application's `state`.
    pub fn resume_confirming(&mut self, config: &Config, state: Index) {
        let is_alone = self.memberships.newest().is_only_voter(config.me);
        let mut later = (state.0 + 1..=self.log.last_index().0).map(|at| self.log.get(Index(at)));
        // During a change of the members, other nodes may have had any entry. A new context, such as an alarm, is no such change.
        let before = self.log.snapshot_at(state).map(|it| it.membership);
        let has_same_members = |now: &Membership| {
            now.is_only_voter(config.me)
                && before.as_ref().is_some_and(|it| {
                    it.is_only_voter(config.me) && it.members.keys().eq(now.members.keys())
                })
        };
        let is_known = is_alone
            && later.all(|it| {
                it.is_some_and(|it| it.membership.as_deref().is_none_or(has_same_members))
            });
        let (applied, answered_before) = (self.commit, is_known.then_some(self.commit));
        let resumed = Confirmations {
            applied,
            durable: applied,
            answered_before,
            ..Confirmations::default()
        };
        self.withdrawals.confirmations = Some(Box::new(resumed));
    }

    /// Writes that the entries up to an index are applied, if this run confirms them.
    pub fn confirm(&mut self, applied: Index, out: &mut Out<'_, Self>) {
        let Some(it) = self.withdrawals.confirmations.as_mut().filter(|it| it.applied < applied)
        else {
            return;
        };
        it.applied = applied;
        self.persist_entries(self.log.last_index(), Vec::new(), out);
        if let (Some(it), Some((number, _))) =
            (&mut self.withdrawals.confirmations, self.unsynced.back())
        {
            it.unsynced.push_back((*number, applied));
        }
    }

    /// The newest entry that may be answered; none if this run does not confirm its entries.
    pub fn confirmed(&self) -> Option<Index> {
        self.withdrawals.confirmations.as_ref().map(|it| it.durable)
    }

    /// Empties a proposal that the application cannot apply, if that is safe. Returns whether it was done; the entry is then
    /// not [durable](Raft::durable_index) until its new record is.
    pub fn withdraw(&mut self, config: &Config, index: Index, out: &mut Out<'_, Self>) -> bool {
        if !self.is_unanswered(config.me, index) || !self.is_only_here(config.me, index) {
            return false;
        }
        let mut entries = self.log.slice(index..=self.log.last_index()).to_vec();
        (entries[0].origin, entries[0].payload) = (None, Default::default());
        // As in `write_again`, one record must hold them all.
        if bytes_of(&entries) > BYTES_MAX {
            return false;
        }
        let is_alone = self.memberships.newest().is_only_voter(config.me);
        config.assert(is_alone, "only an only voter withdraws an entry");
        let before = index.previous();
        self.log.truncate_after(before);
        entries.iter().for_each(|it| self.log.push(it.clone()));
        self.durable = self.durable.min(before);
        self.unsynced.iter_mut().for_each(|(_, last)| *last = before.min(*last));
        self.persist_entries(before, entries, out);
        true
    }

    /// The commit index for a record.
    pub(super) fn commit_to_write(&self) -> Index {
        let Some(it) = &self.withdrawals.confirmations else { return self.commit };
        it.applied.max(self.log.base().index).min(self.commit)
    }

    /// Whether an entry is a proposal that no earlier run of this member has answered.
    fn is_unanswered(&self, me: NodeId, index: Index) -> bool {
        let Some(Entry { origin: Some(origin), term, .. }) = self.log.get(index) else {
            return false;
        };
        let answered = self.withdrawals.confirmations.as_ref().and_then(|it| it.answered_before);
        (origin.node == me && origin.boot == self.boot)
            || (self.is_leader() && *term == self.term)
            || answered.is_some_and(|it| it < index)
    }

    /// Whether no other member has had an entry. One that was removed since may have applied it, and answered its client.
    fn is_only_here(&self, me: NodeId, index: Index) -> bool {
        let Withdrawals { released, exposed, .. } = self.withdrawals;
        let is_held_back = released.is_some() && exposed < index;
        let keeps_it_here = |members: &Membership| {
            members.is_only_voter(me) && (is_held_back || members.members.len() == 1)
        };
        let later = self.log.slice(index..=self.log.last_index()).iter();
        self.log.snapshot_at(index).is_some_and(|it| keeps_it_here(&it.membership))
            && later.filter_map(|it| it.membership.as_deref()).all(keeps_it_here)
    }
}
