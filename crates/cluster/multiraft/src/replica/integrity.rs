//! What a replica contributes to finding damage: a record of the damage that it has met, and digests at given entries.
//!
//! Replicas are compared without an entry in the log. Each is asked for its digest at the same index, before it passes it.
//! It takes a view of its state right after that entry.

use quorate_core::SortedMap;
use quorate_engine::EngineError;
use quorate_raft::Index;

use super::Replica;
use crate::Failure;
use crate::care::{Answer, Damage, Parcel};
use crate::model::{Digest, StateMachine};
use crate::wire::encode_snapshot;

#[derive(Default)]
pub(super) struct Integrity {
    damage: Option<Damage>,
    /// The digests that were asked for; none until the entry is applied.
    digests: SortedMap<Index, Option<(Digest, Option<Digest>)>>,
}

impl<S: StateMachine> Replica<S> {
    /// The last damage since the start, though it may be repaired.
    pub(crate) fn damage(&self) -> Option<Damage> {
        let is_repaired = self.present_damage().is_none();
        self.integrity.damage.clone().map(|damage| Damage { is_repaired, ..damage })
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
        if self.integrity.digests.contains_key(&self.applied)
            && let Some(snapshot) = self.applied_snapshot()
        {
            // A digest ends the batch, and no batch may be without its marker.
            self.state.commit(Some(&encode_snapshot(&snapshot)));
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
            let count = self.integrity.damage.as_ref().map_or(0, |earlier| earlier.count) + 1;
            self.integrity.damage = Some(Damage { count, error, is_repaired: false });
        }
    }

    fn present_damage(&self) -> Option<EngineError> {
        match self.why_unusable()? {
            Failure::Storage(error) if error.is_damage() => Some(error),
            _ => None,
        }
    }
}
