//! What a replica contributes to finding damage: a record of the damage that it has met, and digests at given entries.
//!
//! Replicas are compared without an entry in the log. Each is asked for its digest at the same index, before it passes it.
//! It takes a view of its state right after that entry.
//!
//! No snapshot repairs the only voter of a group. So that replica *keeps* its damage: it refuses the requests that meet the
//! damage, and serves the others. An entry that meets the damage is [withdrawn](quorate_raft::withdrawal). So that this still
//! works after a crash, the replica confirms its entries from then on, and the marker of its state says so.

use std::collections::VecDeque;

use quorate_core::SortedMap;
use quorate_engine::{BatchNumber, EngineError};
use quorate_raft::{Index, Snapshot};

use super::Replica;
use crate::care::{Answer, Damage, Parcel};
use crate::erased::AnyAnswer;
use crate::model::Digest;
use crate::router::sessions::Header;
use crate::wire::says_confirming;
use crate::{Context, DAMAGE_LEVEL, Failure};

/// The answers that wait until their entries are confirmed, in the order of the log.
pub(super) type Unconfirmed = VecDeque<(Index, AnyAnswer)>;

#[derive(Default)]
pub(super) struct Integrity {
    damage: Option<Damage>,
    /// Whether the replica serves beside that damage.
    is_kept: bool,
    /// Whether it has been flushed since. After a crash, an entry that needs the damaged data could not be applied again.
    is_secured: bool,
    /// The entry that has met damage and was withdrawn, until the empty one in its place is applied.
    withdrawn: Option<(Index, EngineError)>,
    /// The digests that were asked for; none until the entry is applied.
    digests: SortedMap<Index, Option<(Digest, Option<Digest>)>>,
}

impl Replica {
    /// The last damage since the start, though it may be repaired.
    pub(crate) fn damage(&self) -> Option<Damage> {
        let damage = self.integrity.damage.clone()?;
        let is_repaired = self.present_damage().is_none() && !self.keeps_damage();
        let losses = self
            .keeps_damage()
            .then(|| self.state.losses().unwrap_or_else(|| vec![damage.error.to_string()]));
        Some(Damage { is_repaired, losses: losses.unwrap_or_default(), ..damage })
    }

    /// Whether no other replica can repair this one.
    pub fn is_only_copy(&self) -> bool {
        self.mirror.is_none() && self.raft.membership().is_only_voter(self.config.raft.me)
    }

    /// Whether the replica serves beside damage that no other replica can repair.
    pub fn keeps_damage(&self) -> bool {
        self.integrity.is_kept && self.failed.is_none()
    }

    /// Notes damage in the only copy.
    pub(super) fn keep_damage(&mut self, error: EngineError) {
        if self.failed.is_none() && !std::mem::replace(&mut self.integrity.is_kept, true) {
            self.count_damage(error);
        }
    }

    /// Polls the storage. The only copy goes on beside its damage for as long as its storage can.
    pub(super) fn poll_state(&mut self, cx: &Context<'_>) -> Result<BatchNumber, EngineError> {
        let is_at_level = cx.host.root().level >= DAMAGE_LEVEL;
        // An entry of an earlier run that is not applied yet may have been answered without a confirmation.
        if self.state.reads_to_apply()
            && self.keeps_damage()
            && self.raft.confirmed().is_none()
            && self.has_caught_up()
            && is_at_level
        {
            self.raft.begin_confirming(self.applied);
            self.commit_state();
            self.integrity.is_secured = false;
        }
        if self.keeps_damage() && !std::mem::replace(&mut self.integrity.is_secured, true) {
            self.state.secure_next_start();
            self.flush();
        }
        match self.state.poll() {
            Err(error) if error.is_damage() && self.is_only_copy() => {
                self.keep_damage(error);
                self.state.poll_despite_damage(is_at_level)
            }
            polled => {
                if self.integrity.is_kept && self.state.losses().is_some_and(|it| it.is_empty()) {
                    self.integrity.is_kept = false;
                }
                polled
            }
        }
    }

    /// An entry could not be applied. After damage, the only copy takes the entry out of its log. It must not just pass over
    /// the entry, because a restart or a restore from the archive might apply it. An entry that may have been
    /// acknowledged stays, and costs the replica its state.
    pub(super) fn fail_entry(&mut self, index: Index, error: EngineError, cx: &mut Context<'_>) {
        if !error.is_damage() {
            self.fail(error, cx);
        } else if self.may_withdraw(index)
            && self.with_raft(cx, |raft, config, out| raft.withdraw(config, index, out))
        {
            self.keep_damage(error.clone());
            self.integrity.withdrawn = Some((index, error));
        } else {
            self.give_up_state(error, cx);
        }
    }

    fn may_withdraw(&self, index: Index) -> bool {
        let Some(mut payload) = self.raft.log().get(index).map(|it| it.payload.clone()) else {
            return false;
        };
        (self.sessions.is_none() || Header::take(&mut payload).is_ok())
            && self.state.may_withdraw(&payload)
    }

    /// To be called before the first step, with what the state stands for.
    pub(super) fn prepare_withdrawals(&mut self, state: &Snapshot, cx: &mut Context<'_>) {
        let me = self.config.raft.me;
        // A snapshot may have brought the marker of another member.
        if says_confirming(self.state.marker()) && state.membership.is_only_voter(me) {
            self.raft.resume_confirming(&self.config.raft, state.index);
        }
        self.release_to_learners(cx);
    }

    /// Answers the client of an entry that was just applied, or has it wait for the confirmation.
    pub(super) fn answer_entry(&mut self, index: Index, answer: AnyAnswer) {
        match self.raft.confirmed() {
            Some(_) => self.unconfirmed.push_back((index, answer)),
            None => self.answers.push(answer),
        }
    }

    /// To be called after entries were applied.
    pub(super) fn confirm_applied(&mut self, cx: &mut Context<'_>) {
        if self.raft.confirmed().is_some() {
            let applied = self.applied;
            self.with_raft(cx, |raft, _, out| raft.confirm(applied, out));
        } else if self.is_only_copy() {
            self.release_to_learners(cx);
        }
    }

    /// Lets clients and learners know of the entries that are confirmed.
    pub(super) fn release_confirmed(&mut self, cx: &mut Context<'_>) {
        let Some(confirmed) = self.raft.confirmed() else { return };
        while let Some((_, answer)) = self.unconfirmed.pop_front_if(|(at, _)| *at <= confirmed) {
            self.answers.push(answer);
        }
        self.release_to_learners(cx);
    }

    fn release_to_learners(&mut self, cx: &mut Context<'_>) {
        if self.state.reads_to_apply() && self.config.raft.holds_back_from_learners {
            let upto = self.raft.confirmed().unwrap_or(self.applied).min(self.applied);
            self.with_raft(cx, |raft, config, out| raft.release_to_learners(config, upto, out));
        }
    }

    /// Whether a crash could bring a withdrawn entry back. Its client is not answered until then.
    pub(super) fn is_withdrawing(&self) -> bool {
        self.integrity.withdrawn.as_ref().is_some_and(|(at, _)| *at > self.raft.durable_index())
    }

    /// Why the entry that was just applied has had no effect.
    pub(super) fn take_refusal(&mut self) -> Failure {
        self.integrity.withdrawn.take().map_or(Failure::Unavailable, |it| Failure::Storage(it.1))
    }

    /// The digest of the state after an entry. It is given out once.
    pub(crate) fn digest_at(&mut self, index: Index) -> Answer {
        match self.integrity.digests.remove(&index).flatten() {
            Some(digest) => Answer::Digest(Parcel::new(digest)),
            None if index == self.applied => Answer::Digest(Parcel::new(self.prepare_digests())),
            None if index < self.applied => Answer::Passed,
            None => {
                self.integrity.digests.insert(index, None);
                Answer::NotYet
            }
        }
    }

    pub(crate) fn forget_digest(&mut self, index: Index) {
        self.integrity.digests.remove(&index);
    }

    /// To be called after each entry.
    pub(super) fn take_wanted_digest(&mut self) {
        // A digest ends the batch, and no batch may be without its marker.
        if self.integrity.digests.contains_key(&self.applied) && self.commit_state() {
            let digests = self.prepare_digests();
            self.integrity.digests.insert(self.applied, Some(digests));
        }
    }

    fn prepare_digests(&mut self) -> (Digest, Option<Digest>) {
        (self.state.digest(), self.state.second_digest())
    }

    /// To be called when the state may have become unusable. A repair can be over before the process asks.
    pub(super) fn note_damage(&mut self) {
        if let Some(error) = self.present_damage() {
            self.integrity.is_kept = false;
            self.count_damage(error);
        }
    }

    fn count_damage(&mut self, error: EngineError) {
        let count = self.integrity.damage.as_ref().map_or(0, |earlier| earlier.count) + 1;
        self.integrity.damage = Some(Damage::new(count, error));
    }

    fn present_damage(&self) -> Option<EngineError> {
        match self.why_unusable()? {
            Failure::Storage(error) if error.is_damage() => Some(error),
            _ => None,
        }
    }
}
