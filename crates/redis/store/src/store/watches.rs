//! The watched keys of a shard.
//!
//! [`Command::Watch`](crate::Command::Watch) registers a key under a new token, and any write to the key ends the registration.
//! So a transaction that finds its token knows that the key was not written in between. Clients that watch the same key share one
//! registration. Registrations are records of their slots, so they survive restarts, leader changes and splits.
//!
//! A key is registered by its slot and its 32-bit hash. A shard keeps the latest [`WATCHES_MAX`] registrations. A collision or a
//! dropped registration fails a transaction needlessly, and never hides a write.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use quorate_engine::{Engine, EngineError};

use super::Store;
use super::elements::Elements;
use super::layout::{self, RecordKind, damaged};
use crate::command::{UnixMillis, WATCHES_MAX};
use crate::reply::Reply;
use crate::slot::{Position, Slot};

/// The length of the version of a watched key. A hash from [`Store::version`] is longer.
pub(super) const VERSION_BYTES: usize = 16;

/// A registration. Its record holds both numbers, which come from [`Store::next_number`].
#[derive(Clone, Copy, Debug)]
struct Watch {
    token: u64,
    renewed: u64,
}

/// All registrations in memory, so that a write needs no read to find one.
#[derive(Debug, Default)]
pub(super) struct Watches {
    by_key: BTreeMap<Position, Watch>,
    by_age: BTreeMap<u64, Position>,
    /// What the present entry has replaced, oldest first.
    replaced: Vec<(Position, Option<Watch>)>,
}

impl Watches {
    pub(super) fn begin(&mut self) {
        self.replaced.clear();
    }

    /// How many changes the present entry has made.
    pub(super) fn changes(&self) -> usize {
        self.replaced.len()
    }

    /// Rolls back all but so many of them.
    pub(super) fn roll_back_to(&mut self, kept: usize) {
        for (position, watch) in self.replaced.split_off(kept).into_iter().rev() {
            self.replace(position, watch);
        }
    }

    /// Forgets the registrations of slots that were given up. Their records are removed with their slots.
    pub(super) fn retain(&mut self, is_owned: impl Fn(Slot) -> bool) {
        self.by_key.retain(|position, _| is_owned(position.slot()));
        self.by_age.retain(|_, position| is_owned(position.slot()));
    }

    fn replace(&mut self, position: Position, watch: Option<Watch>) -> Option<Watch> {
        let before = self.by_key.remove(&position);
        if let Some(before) = before {
            self.by_age.remove(&before.renewed);
        }
        if let Some(watch) = watch {
            self.by_key.insert(position, watch);
            self.by_age.insert(watch.renewed, position);
        }
        before
    }
}

impl<E: Engine> Store<E> {
    /// Registers a key, and answers its version.
    pub(super) fn watch(&mut self, key: &Bytes) -> Result<Reply, EngineError> {
        let (position, renewed) = (Position::before_key(key), self.next_number());
        let token = self.watches.by_key.get(&position).map_or(renewed, |watch| watch.token);
        self.set_watch(position, Some(Watch { token, renewed }));
        self.counts.pin(position.slot());
        if self.watches.by_key.len() > WATCHES_MAX
            && let Some(oldest) = self.watches.by_age.values().next().copied()
        {
            self.set_watch(oldest, None);
        }
        Ok(self.watched_version(self.meta.now, key)?.map_or(Reply::Missing, Reply::Value))
    }

    /// The version of a key, if it is registered. Expiry is not a write, so the version also says how much of the value is live.
    pub(super) fn watched_version(
        &self,
        now: UnixMillis,
        key: &[u8],
    ) -> Result<Option<Bytes>, EngineError> {
        let Some(watch) = self.watches.by_key.get(&Position::before_key(key)) else {
            return Ok(None);
        };
        let live = match self.live(now, key)?.map(|value| Elements::of(key, &value)).transpose()? {
            None => 0,
            Some(None) => 1,
            Some(Some(elements)) => self.seen_at(now, elements)?.length.saturating_add(1),
        };
        Ok(Some([watch.token, live].map(u64::to_le_bytes).concat().into()))
    }

    /// Ends the registration of a key that a command has written.
    pub(super) fn end_watch(&mut self, key: &[u8]) {
        if self.watches.by_key.is_empty() {
            return;
        }
        let position = Position::before_key(key);
        if self.watches.by_key.contains_key(&position) {
            self.set_watch(position, None);
        }
    }

    /// Reads the registrations of a slot.
    pub(super) fn load_watches(&mut self, slot: Slot) -> Result<(), EngineError> {
        for record in self.engine.scan(layout::watches(slot)) {
            let (key, mut record) = record?;
            let (RecordKind::Watch(position), Ok(token), Ok(renewed)) =
                (layout::place(&key)?, record.try_get_u64_le(), record.try_get_u64_le())
            else {
                return Err(damaged("a watched key", "its record is cut short"));
            };
            self.watches.replace(position, Some(Watch { token, renewed }));
        }
        Ok(())
    }

    fn set_watch(&mut self, position: Position, watch: Option<Watch>) {
        let before = self.watches.replace(position, watch);
        self.watches.replaced.push((position, before));
        let record = watch.map(|it| [it.token, it.renewed].map(u64::to_le_bytes).concat().into());
        self.pending.set(layout::watch_key(position), record);
    }
}
