//! Turns a command and what it has read into the elements to store.
//!
//! Any node coordinates an increment, and a read may miss the node's last one. So each node keeps its own totals in its engine.

use bytes::{BufMut, Bytes};
use quorate_core::UnixMillis;
use quorate_engine::{Batch, Engine};

use super::address::Address;
use super::clock::Stamp;
use super::element::{Actor, Element, Epoch, Write, Writer};
use super::task::KeyTask;
use super::{Command, Error, Eventual, Io, Reply, codec::Codec};

/// The first byte of a total's key in the engine.
pub(super) const TOTALS: u8 = b'c';

/// The first key of an actor's totals.
pub(super) fn totals_of(actor: Actor) -> Vec<u8> {
    let mut key = vec![TOTALS];
    key.put_u64(actor.0);
    key
}

impl<E: Engine> Eventual<E> {
    /// The reply of a command that has read all it needs in an epoch, and the elements to store first.
    pub(super) fn evaluate(
        &mut self,
        task: &mut KeyTask,
        epoch: Epoch,
        out: &mut Io<'_, E>,
    ) -> Result<(Reply, Vec<Element>), Error> {
        let reply = task.reply(self.clock.held.unwrap_or_else(|| self.agreed_time()))?;
        if !task.command.is_write() {
            return Ok((reply, Vec::new()));
        }
        let (values, found) = (task.values(), std::mem::take(&mut task.found));
        let stamp = self.next_stamp(found.values().chain([&task.lifetime.element]), out);
        let mut elements = Vec::from_iter(self.next_deadline(task, stamp));
        if matches!(task.command, Command::GetExpiring(_)) {
            return Ok((reply, elements));
        }
        for (address, mut element) in found {
            if let Command::Increment(by) | Command::HashIncrement(_, by) = task.command {
                let (sum, element) = self.increment(element, by, stamp, epoch)?;
                elements.push(element);
                return Ok((Reply::Integer(sum), elements));
            }
            if self.config.mutants.has("removes_unseen_writes") {
                element.writes.iter_mut().for_each(|it| it.stamp = it.stamp.max(stamp));
            }
            let value = values.get(&address);
            if value.is_none() || !self.config.mutants.has("overwrites_by_the_clock") {
                element.remove(self.standing.epoch);
            }
            if let Some(value) = value {
                let writer = Writer { actor: self.actor, counts_since: None };
                element.add(&Write::new(writer, stamp, value.clone()));
            }
            if !element.writes.is_empty() {
                elements.push(element);
            }
        }
        Ok((reply, elements))
    }

    fn increment(
        &mut self,
        mut element: Element,
        by: i64,
        stamp: Stamp,
        epoch: Epoch,
    ) -> Result<(i64, Element), Error> {
        let key = self.total_key(&element.address);
        let own = self.disk.reader().and_then(|mut it| it.get::<(Write, Epoch)>(&key));
        // A total that no read of this epoch has met may be deleted, with its tombstone gone. To go on would bring it back.
        let goes_on = |(write, met_in): &(Write, Epoch)| {
            element.write_of(write.writer).is_some()
                || *met_in >= epoch
                || self.config.mutants.has("continues_deleted_total")
        };
        let own = own.map_err(|error| Error::Storage(error.to_string()))?.filter(goes_on);
        let counts_since = match self.config.mutants.has("reuses_actor") {
            true => Stamp::default(),
            false => stamp,
        };
        let writer = Writer { actor: self.actor, counts_since: Some(counts_since) };
        let (mut write, met_in) = own.unwrap_or((Write::new(writer, stamp, Bytes::new()), epoch));
        if let Some(read) = element.write_of(write.writer) {
            match self.config.mutants.has("counts_on_from_read") {
                true => write = read.clone(),
                false => write.merge(read),
            }
        }
        element.add(&write);
        let before = element.number().ok_or(Error::NotInteger)?;
        let sum = before.checked_add(by.into()).and_then(|sum| i64::try_from(sum).ok());
        let sum = sum.ok_or(Error::Overflow)?;
        (write.stamp, write.total) = (stamp, write.total.wrapping_add(by.into()));
        element.writes = vec![write.clone()];
        let mut batch = Batch::default();
        batch.put(key, (write, met_in.max(epoch)).to_bytes());
        self.disk.engine.write(&mut batch);
        Ok((sum, element))
    }

    /// Frees the space of own totals that were deleted. Without its total, the next increment begins another.
    pub(super) fn forget_totals(&mut self, totals: &[(Address, Writer)]) {
        let mut batch = Batch::default();
        for (address, writer) in totals {
            let key = self.total_key(address);
            let own = self.disk.reader().and_then(|mut it| it.get::<(Write, Epoch)>(&key));
            if own.is_ok_and(|own| own.is_some_and(|(write, _)| write.writer == *writer)) {
                batch.delete(key);
            }
        }
        if !batch.is_empty() && !self.config.mutants.has("continues_deleted_total") {
            self.disk.engine.write(&mut batch);
        }
    }

    fn total_key(&self, address: &Address) -> Bytes {
        [&totals_of(self.actor)[..], address.bytes()].concat().into()
    }

    /// The time for stamps.
    pub(super) fn agreed_time(&self) -> UnixMillis {
        let peers = self.peers.values().filter(|_| !self.config.mutants.has("trusts_own_clock"));
        let times = peers.filter_map(|peer| peer.time(self.ticks, &self.config));
        self.clock.agreed(times, self.config.drift_max.as_millis() as u64)
    }

    fn next_stamp<'a>(
        &mut self,
        seen: impl Iterator<Item = &'a Element>,
        out: &mut Io<'_, E>,
    ) -> Stamp {
        let (now, drift_ms) = (self.agreed_time(), self.config.drift_max.as_millis() as u64);
        if self.clock.rewind(now.after(2 * drift_ms + 1000)) {
            self.renew_actor(out);
        }
        let stamps = seen.flat_map(|element| &element.writes).map(|write| write.stamp);
        for stamp in stamps.chain([self.disk.index.newest]) {
            self.clock.observe(stamp, now.after(drift_ms));
        }
        self.clock.next(now)
    }
}
