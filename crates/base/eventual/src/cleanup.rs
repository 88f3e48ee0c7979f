//! Background work that deletes: tombstones that all have passed, the totals of former actors, the rest of undeclared
//! prefixes, and the content of an old disk. Each step handles one page.

use std::ops::Range;

use bytes::Bytes;
use quorate_core::{NodeId, SortedMap, SortedSet};
use quorate_engine::{Batch, Engine, Result};

use super::address::{Address, Partition, Span};
use super::element::{Actor, Element, Epoch, Write, Writer};
use super::message::{Body, Report};
use super::store::{tombstone_address, tombstone_keys};
use super::writes::{TOTALS, totals_of};
use super::{Eventual, Io};

/// What is left to delete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Cleanup {
    /// A part of the index of tombstones.
    tombstones: Option<Range<Bytes>>,
    /// The totals of other actors.
    totals: Vec<Range<Bytes>>,

    /// The partitions of an old disk that are still to check, and the rest of one whose old writes are being deleted.
    rolled_back: SortedSet<Partition>,
    stripped: Option<Span>,
    /// The rest of a partition whose prefix is undeclared.
    undeclared: Option<Span>,
}

impl Cleanup {
    pub(super) fn purge(&mut self, horizon: Option<Epoch>) {
        self.tombstones = horizon.map(tombstone_keys);
    }

    pub(super) fn is_purging(&self) -> bool {
        self.tombstones.is_some()
    }

    pub(super) fn check_rollback(&mut self, partitions: impl Iterator<Item = Partition>) {
        self.rolled_back = partitions.collect();
    }

    pub(super) fn keep_only_totals_of(&mut self, actor: Actor) {
        let own = totals_of(actor);
        let behind = [&own[..], &[0xff]].concat();
        self.totals = vec![vec![TOTALS].into()..own.into(), behind.into()..vec![TOTALS + 1].into()];
    }
}

impl<E: Engine> Eventual<E> {
    /// Does one step of each kind of work, and returns whether more is waiting.
    pub(super) fn clean_up(&mut self, out: &mut Io<'_, E>) -> bool {
        if self.salvage.is_some() {
            return self.salvage_page(out);
        }
        // After an error, which the disk has noted, the work is tried again with the next epoch or tick.
        let steps = [
            self.drop_tombstones(out),
            self.drop_totals(),
            self.drop_rolled_back(out),
            self.drop_undeclared(),
            self.search_closing(),
        ];
        steps.contains(&Ok(true))
    }

    fn drop_tombstones(&mut self, out: &mut Io<'_, E>) -> Result<bool> {
        let (Some(range), Some(horizon)) = (self.cleanup.tombstones.take(), self.horizon()) else {
            return Ok(false);
        };
        let (keys, mut next) =
            self.disk.reader()?.keys(range.clone(), self.config.page_elements)?;
        let mut totals = SortedMap::<Actor, Vec<(Address, Writer)>>::new();
        for key in keys {
            if self.disk.is_record_due() {
                next = Some(key);
                break;
            }
            let address = tombstone_address(&key)?;
            self.disk.editor()?.update(&address, |element| {
                let expired = |it: &mut Write| it.removed_in().is_some_and(|it| it <= horizon);
                for write in element.writes.extract_if(.., expired) {
                    self.counters.tombstones_dropped += 1;
                    if write.writer.counts_since.is_some() {
                        let of_actor = totals.entry(write.writer.actor).or_default();
                        of_actor.push((address.clone(), write.writer));
                    }
                }
            })?;
            // The entry of a salvage may have a later epoch than the element's tombstones.
            self.disk.editor()?.delete(key);
        }
        for (actor, totals) in totals {
            let mut peers = self.peers.iter();
            match peers.find(|(_, peer)| peer.report.is_some_and(|(it, _)| it.actor == actor)) {
                Some((node, _)) => self.send(*node, Body::Forget(totals), out),
                None => self.forget_totals(&totals),
            }
        }
        self.cleanup.tombstones = next.map(|next| next..range.end);
        Ok(self.cleanup.is_purging())
    }

    fn drop_totals(&mut self) -> Result<bool> {
        let Some(range) = self.cleanup.totals.last().cloned() else { return Ok(false) };
        let (keys, next) = self.disk.reader()?.keys(range.clone(), self.config.page_elements)?;
        let mut batch = Batch::default();
        keys.into_iter().for_each(|key| batch.delete(key));
        if !batch.is_empty() {
            self.disk.engine.write(&mut batch);
        }
        self.cleanup.totals.pop();
        let is_left = next.is_some();
        self.cleanup.totals.extend(next.map(|next| next..range.end));
        Ok(is_left)
    }

    /// Only a complete node knows that its topology is no old one, from before a declaration.
    fn drop_undeclared(&mut self) -> Result<bool> {
        let rest = self.cleanup.undeclared.take();
        if !self.standing.is_complete() {
            return Ok(false);
        }
        let is_undeclared = |it: &&Partition| self.topology.prefix(it.prefix).is_none();
        let next = || self.disk.index.roots.keys().find(is_undeclared).map(|it| it.span());
        let Some(span) = rest.or_else(next) else { return Ok(false) };
        self.cleanup.undeclared = self.change_page(span, |it| it.writes.clear())?;
        Ok(true)
    }

    /// Whether another home has all that an old copy of this disk has of a partition, unless it was deleted since.
    ///
    /// After a change of the topology no member is complete, and the old copy holds up the epochs that would complete them. So
    /// a node also counts that was a home in the copy's time, and has lost nothing.
    fn has_kept(&self, home: NodeId, report: &Report, partition: Partition) -> bool {
        let (mutants, n) = (self.config.mutants, self.homes_of(partition).len() as u8);
        let has_stayed = report.contents().has_lost_nothing
            && self.ring_at_start.first(partition, n).contains(&home)
            && !mutants.has("keeps_old_disk_after_a_change");
        (report.is_complete || has_stayed)
            && (!report.is_damaged || mutants.has("trusts_damaged_home"))
    }

    /// Deletes the writes of an old disk, in each partition that another home will send again. Without such a home, the old
    /// writes are the best that is left, and stay.
    fn drop_rolled_back(&mut self, out: &mut Io<'_, E>) -> Result<bool> {
        let Some(rollback) = self.standing.rollback else { return Ok(false) };
        let actor = self.actor;
        if let Some(span) = self.cleanup.stripped.clone() {
            self.cleanup.stripped = self.change_page(span, |it| rollback.strip(it, actor))?;
            return Ok(true);
        }
        let has_complete_home = |partition: Partition| {
            let others = self.homes_of(partition).iter().filter(|home| **home != self.config.me);
            let mut reports = others.map(|home| {
                let report = self.in_step(*home).filter(|it| it.epoch > rollback.epoch.plus(1))?;
                Some(self.has_kept(*home, report, partition))
            });
            match reports.clone().any(|has_kept| has_kept == Some(true)) {
                true => Some(true),
                false => reports.all(|report| report.is_some()).then_some(false),
            }
        };
        let mut left = self.cleanup.rolled_back.iter();
        let Some((partition, is_sent_again)) =
            left.find_map(|it| Some((*it, has_complete_home(*it)?)))
        else {
            if self.cleanup.rolled_back.is_empty() {
                self.standing.rollback = None;
                self.standing.complete_from = self.standing.epoch.plus(2);
                self.save_standing(out);
            }
            return Ok(false);
        };
        self.cleanup.rolled_back.remove(&partition);
        self.cleanup.stripped = is_sent_again.then(|| partition.span());
        Ok(true)
    }

    /// Changes the first elements of a span, and returns the rest.
    fn change_page(&mut self, span: Span, change: impl Fn(&mut Element)) -> Result<Option<Span>> {
        let spans = std::slice::from_ref(&span);
        let page = self.disk.reader()?.page(spans, self.config.page_elements)?;
        for element in &page.elements {
            self.disk.editor()?.update(&element.address, &change)?;
        }
        Ok(page.next.and_then(|next| span.rest(&next)))
    }
}
