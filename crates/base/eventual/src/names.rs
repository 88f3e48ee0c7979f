//! Tells a new disk from a copy that was made in epoch 0.
//!
//! Both may have writes of an earlier run, and no epoch. Those of a new disk may be nowhere else, and must stay. Those of a
//! copy may be deleted, with their tombstones gone. The two disks can be equal byte for byte, so only the other members can
//! know.
//!
//! Each disk has a random *name*, which a copy shares. Heartbeats carry it, and each member stores the names that it has seen
//! in a later epoch. A disk in epoch 0 with such a name is a copy.

use bytes::Bytes;
use quorate_core::{NodeId, SortedSet};
use quorate_engine::Engine;

use super::clock::Stamp;
use super::codec::{Codec, Malformed, fields};
use super::disk::NAMES;
use super::element::Epoch;
use super::message::{Report, Run};
use super::{Eventual, Io, Space};

/// How many of a member's disks are remembered.
const NAMES_PER_MEMBER: usize = 16;

/// The name of a disk: the run in which it got one.
pub(super) type Name = Run;

/// The stored names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Names {
    own: Option<Name>,
    /// The disks of other members that have left epoch 0, the oldest first.
    seen: Vec<(NodeId, Name)>,
}

/// What a heartbeat says about disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct DiskReport {
    name: Option<Name>,
    /// Whether the sender has seen the receiver's disk beyond epoch 0. None until it has a heartbeat of the receiver's run.
    has_seen_yours: Option<bool>,
    pub(super) is_salvaging: bool,
    /// Whether the sender could begin no salvage now: its disk is full, or an attempt has failed.
    pub(super) is_salvage_put_off: bool,
    /// None below feature level 19.
    pub(super) contents: Option<Contents>,
}

/// What a heartbeat says about the keys on the sender's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Contents {
    /// Whether the disk has no [gap](super::Gap), and has room.
    pub(super) has_lost_nothing: bool,
    /// Whether it has no key under the [closing](super::closing) prefixes.
    pub(super) is_vacant: bool,
}

/// What a disk is that has started in epoch 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Origin {
    #[default]
    New,
    /// With the members that have never seen it in a later epoch, and the tick of the first such answer.
    Unknown(SortedSet<NodeId>, Option<u64>),
    Copy,
}

fields!(Names: own, seen);
fields!(DiskReport: name, has_seen_yours, is_salvaging, is_salvage_put_off; contents);
fields!(Contents: has_lost_nothing, is_vacant);

impl Names {
    /// Returns whether the disk had no name yet.
    pub(super) fn name_own(&mut self, run: Run) -> bool {
        let is_new = self.own.is_none();
        self.own.get_or_insert(run);
        is_new
    }
}

impl<E: Engine> Eventual<E> {
    /// Notes what the disk has from earlier runs.
    pub(super) fn note_start(&mut self) {
        self.newest_at_start = self.disk.index.newest;
        let has_writes = self.newest_at_start > Stamp::default();
        if self.standing.epoch == Epoch(0) && has_writes && self.names.own.is_some() {
            self.origin = Origin::Unknown(SortedSet::new(), None);
        }
    }

    pub(super) fn disk_report(&self, to: NodeId) -> Option<DiskReport> {
        let theirs = self.peers.get(&to).and_then(|peer| peer.report?.0.disk);
        let is_seen = |name: Name| self.names.seen.contains(&(to, name));
        let has_seen_yours = theirs.map(|it| it.name.is_some_and(is_seen));
        self.topology.names_disks.then_some(DiskReport {
            name: self.names.own,
            has_seen_yours,
            is_salvaging: self.salvage.is_some(),
            is_salvage_put_off: self.is_salvage_put_off(),
            contents: self.config.has_newer_messages.then(|| Contents {
                has_lost_nothing: self.gap.is_none() && self.space != Space::DiskFull,
                is_vacant: self.is_vacant(),
            }),
        })
    }

    /// Takes what a heartbeat for this run says about both disks.
    pub(super) fn note_disks(&mut self, from: NodeId, report: &Report, out: &mut Io<'_, E>) {
        if let Some(name) = report.disk.and_then(|it| it.name).filter(|_| report.epoch > Epoch(0)) {
            self.remember_disk(from, name, out);
        }
        let Origin::Unknown(unseen_by, since) = &mut self.origin else { return };
        match report.disk.map_or(Some(false), |it| it.has_seen_yours) {
            Some(true) => self.origin = Origin::Copy,
            // A member in one of the first epochs may have a new disk itself, and know nothing.
            Some(false) if report.epoch > Epoch(1) => {
                unseen_by.insert(from);
                let waited = self.ticks - *since.get_or_insert(self.ticks);
                let is_hasty = self.config.mutants.has("asks_one_member_about_its_disk");
                let are_all_asked = self.peers.keys().all(|node| unseen_by.contains(node));
                if are_all_asked
                    || waited > self.config.ticks(self.config.suspect_after)
                    || is_hasty
                {
                    self.origin = Origin::New;
                }
            }
            Some(false) | None => {}
        }
    }

    /// Whether this node must learn what its disk is, before it acts on a message of this epoch.
    pub(super) fn awaits_origin(&self, epoch: Epoch) -> bool {
        self.standing.epoch == Epoch(0)
            && epoch > Epoch(1)
            && matches!(self.origin, Origin::Unknown(..))
    }

    /// Whether a node that has missed epochs did so because its disk is new.
    pub(super) fn is_disk_new(&self) -> bool {
        let mutants = self.config.mutants;
        let is_copy = self.origin == Origin::Copy && !mutants.has("trusts_early_copy");
        self.standing.epoch == Epoch(0) && !is_copy && !mutants.has("takes_new_disk_for_copy")
    }

    pub(super) fn save_names(&mut self) {
        if let Ok(mut editor) = self.disk.editor() {
            editor.put(NAMES, &self.names);
        }
    }

    fn remember_disk(&mut self, node: NodeId, name: Name, out: &mut Io<'_, E>) {
        let seen = &mut self.names.seen;
        if seen.contains(&(node, name)) || !self.disk.is_open() {
            return;
        }
        let of_node = seen.iter().filter(|(of, _)| *of == node);
        let oldest = of_node.rev().nth(NAMES_PER_MEMBER - 1).copied();
        seen.retain(|it| self.peers.contains_key(&it.0) && Some(*it) != oldest);
        seen.push((node, name));
        self.save_names();
        self.commit(out);
    }
}
