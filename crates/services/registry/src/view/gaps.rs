//! Makes up for records that were not written: a full store takes only deletions, and an etcd client writes no tombstone.
//!
//! A node that sees such a deletion raises the index in memory, and the leader writes [`Section::Floor`] as soon as it can. In a
//! full store that may take long, so the writer deletes [`Section::Complete`]. While that key is absent, a load raises all
//! indexes to its revision, and a TTL check without a lease is shown as critical.

use std::sync::Arc;

use super::apply::Batch;
use super::{Name, Stored, View};
use crate::layout::Section;
use crate::records::Status;

const MASKED_OUTPUT: &str = "TTL expired or a failure was reported, while the store was full";

impl View {
    /// Whether a full store has refused a write that the registry depends on, and the leader has not made up for it yet.
    pub fn is_incomplete(&self) -> bool {
        self.count(Section::Used) > 0 && self.stamp(Section::Complete, "").is_none()
    }

    /// Whether the leader is to write the floor. That ends the masks, so it waits until their checks are stored as critical. A
    /// registry that was emptied stays empty.
    pub(crate) fn has_unwritten_floor(&self) -> bool {
        (self.is_incomplete() || self.unrecorded_at > self.written_at(Section::Floor, ""))
            && self.masked_checks.is_empty()
            && !self.is_empty()
    }

    /// Notes the deletions for which the store has neither a tombstone nor a floor.
    pub(super) fn note_unrecorded(&mut self, batch: &mut Batch) {
        for (tombstone, name, at) in std::mem::take(&mut batch.deletions) {
            let recorded_at = match tombstone {
                Section::GoneKey if self.stamp(Section::Value, &name).is_some() => continue,
                Section::GoneKey => self.deleted_at(&name),
                Section::GoneInstance | Section::GoneCheck => self
                    .written_at(tombstone, &name)
                    .max(self.written_at(Section::ServicesFloor, "")),
                _ => self.written_at(tombstone, &name),
            };
            if recorded_at < at {
                self.unrecorded_at = self.unrecorded_at.max(at);
                if tombstone == Section::GoneKey {
                    self.keys_floor = at;
                }
            }
        }
    }

    /// Shows expired checks as critical while the registry is incomplete, and as they are stored otherwise.
    pub(super) fn mask_expired_checks(&mut self, batch: &mut Batch) {
        let (is_incomplete, at) = (self.is_incomplete(), self.changed_at);
        let is_due = |id: &Name| is_incomplete && self.expired_checks.contains(id);
        let ended = self.masked_checks.keys().filter(|id| !is_due(id));
        let expired = is_incomplete.then_some(&self.expired_checks).into_iter().flatten();
        let begun = expired.filter(|id| !self.masked_checks.contains_key(*id));
        for id in ended.chain(begun).cloned().collect::<Vec<_>>() {
            let Some(shown) = self.checks.get_mut(&id) else { continue };
            if let Some(stored) = self.masked_checks.remove(&id) {
                *shown = stored;
            } else {
                let mut mask = Stored::clone(shown);
                mask.record.set_status(Status::Critical);
                (mask.record.output, mask.record.since) = (MASKED_OUTPUT.into(), at.0);
                self.masked_checks.insert(id, std::mem::replace(shown, Arc::new(mask)));
            }
            let shown = Arc::clone(shown);
            self.touch_check(&shown, at, batch);
        }
    }
}
