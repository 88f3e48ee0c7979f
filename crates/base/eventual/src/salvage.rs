//! Replaces a damaged engine by a copy of the elements that can still be read. Anti-entropy brings the others.
//!
//! Nothing readable is given up, so it does not matter whether the other homes are complete or damaged too. Each copied element
//! is the newest that this node had, so the node keeps its epoch. The trees and the index of tombstones are built again from
//! the elements. The counters' own totals are left behind, and the node goes on as a new actor.

use bytes::Bytes;
use quorate_core::{NodeId, SortedMap};
use quorate_engine::{Engine, EngineError, Import, Result};

use super::address::Span;
use super::clock::Stamp;
use super::codec::Codec;
use super::disk::{GAP, NAMES, STANDING, TOPOLOGY};
use super::element::{Element, Epoch, Write};
use super::epochs::Standing;
use super::message::Report;
use super::names::Names;
use super::store::{Index, PAGE_BYTES, decode_element, tombstone_key};
use super::tree::{Builder, Summary};
use super::{Eventual, Gap, Io, Space};

/// The pause after a failed attempt doubles up to so many times. Each attempt may fill the disk.
const DOUBLINGS_MAX: u32 = 10;

/// A copy in progress. No element changes meanwhile.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Salvage<I> {
    import: I,
    pass: Pass,
    /// The first address that this pass has not looked at.
    next: Bytes,
    trees: Builder,
    newest: Stamp,
    /// The epoch of the newest tombstone. All are indexed under it: a new run keeps them equally long anyway.
    removed_in: Option<Epoch>,
    /// The elements with tombstones that were copied, minus those that were indexed.
    unindexed: Summary,
}

/// An import takes its keys in order, so the elements are read once for themselves and once for the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Pass {
    Elements,
    Tombstones(Epoch),
}

/// The failed attempts since the last success.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Retry {
    failures: u32,
    /// The tick from which the next may begin.
    at: u64,
}

impl<I: Import> Salvage<I> {
    fn take(&mut self, element: &Element, value: Bytes) -> Result<()> {
        let (key, summary) = (element.address.bytes(), Summary::of(element, &value));
        match self.pass {
            Pass::Elements => {
                self.trees.add(&element.address, &summary);
                for write in &element.writes {
                    self.newest = self.newest.max(write.stamp);
                    self.removed_in = self.removed_in.max(Write::removed_in(write));
                }
                if summary.tombstones > 0 {
                    self.unindexed.add(&summary);
                }
                self.import.add(key.clone(), value)
            }
            Pass::Tombstones(epoch) if summary.tombstones > 0 => {
                self.unindexed.subtract(&summary);
                self.import.add(tombstone_key(epoch, key), Bytes::new())
            }
            Pass::Tombstones(_) => Ok(()),
        }
    }
}

impl<E: Engine> Eventual<E> {
    /// Begins to replace a damaged engine, if the other members are there to send what is unreadable. The only copy of a key is
    /// never given up. Damaged members take turns, since each refuses writes while it copies.
    pub(super) fn tick_salvage(&mut self) {
        if self.salvage.is_some() || !self.failure().is_some_and(EngineError::is_damage) {
            return;
        }
        let is_turn = self
            .peers
            .keys()
            .all(|node| self.in_step(*node).is_some_and(|report| !self.yields_to(*node, report)));
        let on_ring = self.topology.members.iter().filter(|member| member.is_on_ring).count();
        let has_copies = on_ring > 1 && self.topology.prefixes.iter().all(|it| it.quorums.n > 1);
        if is_turn && has_copies && !self.is_salvage_put_off() && self.begin_salvage().is_err() {
            self.put_off_salvage();
        }
    }

    pub(super) fn is_salvage_put_off(&self) -> bool {
        self.ticks < self.salvage_retry.at || self.space == Space::DiskFull
    }

    /// Copies one page, and returns whether more is waiting.
    pub(super) fn salvage_page(&mut self, out: &mut Io<'_, E>) -> bool {
        let Some(salvage) = self.salvage.take() else { return false };
        if self.space == Space::DiskFull || self.advance(salvage, out).is_err() {
            self.put_off_salvage();
        }
        self.salvage.is_some()
    }

    /// A salvage that has begun goes first, and then that of the lowest id. A member that cannot begin has no turn.
    fn yields_to(&self, node: NodeId, report: &Report) -> bool {
        let mutants = self.config.mutants;
        match report.disk {
            Some(disk) if disk.is_salvaging && !mutants.has("salvages_out_of_turn") => true,
            Some(disk) if disk.is_salvage_put_off && !mutants.has("waits_for_put_off_salvage") => {
                false
            }
            _ => report.is_damaged && node < self.config.me,
        }
    }

    fn begin_salvage(&mut self) -> Result<()> {
        if !self.config.mutants.has("salvages_without_the_log") {
            self.disk.replay_elements()?;
        }
        self.salvage = Some(Salvage {
            import: self.disk.engine.import()?,
            pass: Pass::Elements,
            next: Span::all().start,
            trees: Builder::default(),
            newest: self.disk.index.newest,
            removed_in: None,
            unindexed: Summary::default(),
        });
        self.disk.index.is_frozen = !self.config.mutants.has("stores_during_salvage");
        Ok(())
    }

    fn put_off_salvage(&mut self) {
        let failures = self.salvage_retry.failures;
        let pause = self.config.ticks(self.config.repair_interval) << failures;
        self.salvage_retry =
            Retry { failures: DOUBLINGS_MAX.min(failures + 1), at: self.ticks + pause };
        self.disk.index.is_frozen = false;
    }

    fn advance(&mut self, mut salvage: Salvage<E::Import>, out: &mut Io<'_, E>) -> Result<()> {
        match (self.copy_page(&mut salvage)?, salvage.pass, salvage.removed_in) {
            (Some(next), ..) => salvage.next = next,
            (None, Pass::Elements, Some(epoch)) => {
                (salvage.pass, salvage.next) = (Pass::Tombstones(epoch), Span::all().start);
            }
            (None, ..) if salvage.unindexed == Summary::default() => {
                return self.end_salvage(salvage, out);
            }
            // The damage has grown between the passes. A tombstone without an index entry would never be dropped.
            (None, ..) => {
                self.put_off_salvage();
                return Ok(());
            }
        }
        self.salvage = Some(salvage);
        Ok(())
    }

    /// Returns the address to go on with.
    fn copy_page(&self, salvage: &mut Salvage<E::Import>) -> Result<Option<Bytes>> {
        let (end, mut bytes) = (Span::all().end, 0);
        for (passed, pair) in self.disk.engine.salvage(salvage.next.clone()).enumerate() {
            let (key, value) = pair?;
            if Some(&key) >= end.as_ref() || self.config.mutants.has("empties_damaged_engine") {
                break;
            }
            if passed >= self.config.page_elements.max(1) || bytes >= PAGE_BYTES {
                return Ok(Some(key));
            }
            if let Some(value) = value
                && let Ok(element) = decode_element(key, value.clone())
            {
                bytes += element.size();
                salvage.take(&element, value)?;
            }
        }
        Ok(None)
    }

    fn end_salvage(&mut self, salvage: Salvage<E::Import>, out: &mut Io<'_, E>) -> Result<()> {
        let Salvage { mut import, trees, newest, .. } = salvage;
        let was_open = self.disk.is_open();
        let (mut standing, mut names) = (self.standing, self.names.clone());
        if !was_open {
            let unknown = match self.config.mutants.has("trusts_engine_of_unknown_age") {
                true => Standing::default(),
                false => Standing::OF_UNKNOWN_AGE,
            };
            let found = self.disk.read_damaged::<Names>(NAMES)?;
            // Without its name, epoch 0 may be that of an early copy.
            let is_telling = |it: &Standing| it.epoch > Epoch(0) || found.is_some();
            standing = self.disk.read_damaged(STANDING)?.filter(is_telling).unwrap_or(unknown);
            names = found.unwrap_or_default();
        }
        if !self.config.mutants.has("is_complete_after_salvage") {
            standing.complete_from = standing.complete_from.max(standing.epoch.plus(2));
        }
        let mut rest = SortedMap::from([
            (Bytes::from(STANDING), standing.to_bytes()),
            (Bytes::from(GAP), Gap::LostKeys.to_bytes()),
            (Bytes::from(TOPOLOGY), self.topology.to_bytes()),
        ]);
        if self.topology.names_disks {
            names.name_own(self.run);
            rest.insert(NAMES.into(), names.to_bytes());
        }
        let (applied, value) = self.disk.void_records(newest);
        rest.insert(applied, value);
        rest.into_iter().try_for_each(|(key, value)| import.add(key, value))?;
        let mut index = Index { newest, ..Index::default() };
        for (branch, summary) in trees.finish() {
            import.add(branch.key(), summary.to_bytes())?;
            index.roots.extend(branch.is_root().then(|| (branch.partition(), summary)));
        }
        self.disk.replace(import, index)?;
        (self.standing, self.names, self.salvage_retry) = (standing, names, Retry::default());
        self.gap = Some(Gap::LostKeys);
        self.cleanup = Default::default();
        if !was_open {
            self.note_start();
        }
        self.resume_rollback();
        self.begin_run(out);
        Ok(())
    }
}
