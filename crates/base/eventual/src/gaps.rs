//! Remembers across restarts that a disk lacks keys.
//!
//! After a change of the topology no member is complete, though none has lost a key. So completeness does not tell which disks
//! are being filled.

use bytes::Bytes;
use quorate_engine::Engine;

use super::Eventual;
use super::codec::{Codec, Malformed};
use super::disk::GAP;
use super::element::Epoch;

/// Why a disk lacks keys. A gap lasts until the node is complete on the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Gap {
    /// The disk was empty when the cluster had keys already.
    NewDisk,
    /// The disk was damaged, or is an old copy.
    LostKeys,
}

impl<E: Engine> Eventual<E> {
    /// Why this node's disk lacks keys, if it does.
    pub fn gap(&self) -> Option<Gap> {
        self.gap
    }

    /// Tells that the prefixes of the next topology may have keys already. That opens a gap if the disk is empty.
    pub fn note_earlier_keys(&mut self) {
        // A restored disk has no topology either, but it has an epoch.
        if self.topology.version == 0 && self.standing.epoch == Epoch(0) {
            self.set_gap(Some(Gap::NewDisk));
        }
    }

    pub(super) fn close_gap_if_complete(&mut self) {
        let mut members = self.topology.members.iter();
        let is_on_ring = members.any(|it| it.node == self.config.me && it.is_on_ring);
        if is_on_ring && self.standing.is_complete() {
            self.set_gap(None);
        }
    }

    /// The next record makes the change durable.
    pub(super) fn set_gap(&mut self, gap: Option<Gap>) {
        if self.gap != gap
            && let Ok(mut editor) = self.disk.editor()
        {
            match gap {
                Some(gap) => editor.put(GAP, &gap),
                None => editor.delete(GAP.into()),
            }
            self.gap = gap;
        }
    }
}

impl Codec for Gap {
    fn put(&self, to: &mut Vec<u8>) {
        (*self == Gap::LostKeys).put(to);
    }

    fn take(from: &mut Bytes) -> Result<Self, Malformed> {
        Ok(if bool::take(from)? { Gap::LostKeys } else { Gap::NewDisk })
    }
}
