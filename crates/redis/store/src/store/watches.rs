//! The watched keys of a shard.
//!
//! [`Command::Watch`](crate::Command::Watch) registers a key under a new token, and any write to the key ends the registration.
//! So a transaction that finds its token knows that the key was not written in between. Clients that watch the same key share one
//! registration. Registrations are records of their slots, so they survive restarts, leader changes and splits.
//!
//! A key is registered by its database, its slot and its 32-bit hash. A shard keeps the latest [`WATCHES_MAX`] registrations.
//! A collision or a dropped registration fails a transaction needlessly, and never hides a write.
//!
//! A flush ends no registration: the version says whether the key exists, and only a write or a swap can bring it back.

use bytes::{Buf, Bytes};
use quorate_core::SortedMap;
use quorate_engine::{EngineError, View};

use super::budget::STEP_BYTES;
use super::elements::Elements;
use super::layout::{self, RecordKind, damaged};
use super::names;
use super::value::Value;
use super::{Store, map};
use crate::command::{UnixMillis, WATCHES_MAX};
use crate::database::Database;
use crate::reply::Reply;
use crate::slot::{Position, Slot};

/// How many registrations a swap examines. It drops the older ones.
const EXAMINED_MAX: usize = 1024;

/// What a key is registered by.
type Watched = (Database, Position);

/// A registration. Its record holds both numbers, which come from [`Store::next_number`].
#[derive(Clone, Copy, Debug)]
struct Watch {
    token: u64,
    renewed: u64,
}

/// All registrations in memory, so that a write needs no read to find one.
#[derive(Debug, Default)]
pub(super) struct Watches {
    by_key: SortedMap<Watched, Watch>,
    by_age: SortedMap<u64, Watched>,
    /// What the present entry has replaced, oldest first.
    replaced: Vec<(Watched, Option<Watch>)>,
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
        for (key, watch) in self.replaced.split_off(kept).into_iter().rev() {
            self.replace(key, watch);
        }
    }

    /// Forgets the registrations of slots that were given up. Their records are removed with their slots.
    pub(super) fn retain(&mut self, is_owned: impl Fn(Slot) -> bool) {
        self.by_key.retain(|key, _| is_owned(key.1.slot()));
        self.by_age.retain(|_, key| is_owned(key.1.slot()));
    }

    fn replace(&mut self, key: Watched, watch: Option<Watch>) -> Option<Watch> {
        let before = self.by_key.remove(&key);
        if let Some(before) = before {
            self.by_age.remove(&before.renewed);
        }
        if let Some(watch) = watch {
            self.by_key.insert(key, watch);
            self.by_age.insert(watch.renewed, key);
        }
        before
    }
}

impl Store {
    /// Registers a key, and answers its version.
    pub(super) fn watch(&mut self, key: &Bytes) -> Result<Reply, EngineError> {
        let watched = (self.selected_database().unwrap_or_default(), Position::before_key(key));
        let renewed = self.next_number();
        let token = self.registration(watched).map_or(renewed, |watch| watch.token);
        self.set_watch(watched, Some(Watch { token, renewed }));
        self.counts.pin(watched.1.slot());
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
        let database = self.selected_database().unwrap_or_default();
        let Some(watch) = self.registration((database, Position::before_key(key))) else {
            return Ok(None);
        };
        let live = match self.live(now, key)?.map(|value| Elements::of(key, &value)).transpose()? {
            None => 0,
            Some(None) => 1,
            Some(Some(elements)) => self.seen_at(now, elements)?.length.saturating_add(1),
        };
        Ok(Some(
            [&watch.token.to_le_bytes(), &live.to_le_bytes(), database.suffix()].concat().into(),
        ))
    }

    /// Ends the registration of a key that a command has written.
    pub(super) fn end_watch(&mut self, key: &[u8]) {
        if self.watches.by_key.is_empty() {
            return;
        }
        let Some(database) = self.selected_database() else { return };
        let watched = (database, Position::before_key(key));
        if self.watches.by_key.contains_key(&watched) {
            self.set_watch(watched, None);
        }
    }

    /// Ends the registrations in two databases of the keys that exist in either. This is not charged, so it cannot fail a swap.
    pub(super) fn end_swapped_watches(
        &mut self,
        swapped: [Database; 2],
    ) -> Result<(), EngineError> {
        let was_charging = self.pending.budget.suspend();
        let valid =
            self.watches.by_age.range(self.meta.databases.watches_dropped_upto.saturating_add(1)..);
        let affected = valid.rev().filter(|(_, (database, _))| swapped.contains(database));
        let (mut ended, mut bytes) = (Vec::new(), 0);
        for (examined, (renewed, watched)) in affected.enumerate() {
            if examined == EXAMINED_MAX || bytes > STEP_BYTES {
                self.meta.databases.watches_dropped_upto = *renewed;
                break;
            }
            let ranges = swapped.map(|it| layout::values_at(self.id_of(it), watched.1));
            for record in
                ranges.into_iter().flat_map(|it| map::scan(&self.engine, &self.pending, it))
            {
                let (raw, record) = record?;
                let RecordKind::Value(_, _, key) = layout::place(&raw)? else { continue };
                let (key, value) = Value::with_key(key, record)?;
                if value.is_live(self.meta.now) {
                    bytes += value.cost(&raw) + names::bytes_in_record(&key) as u64;
                    ended.push(*watched);
                    break;
                }
            }
        }
        ended.into_iter().for_each(|watched| self.set_watch(watched, None));
        self.pending.budget.set_charging(was_charging);
        Ok(())
    }

    fn registration(&self, watched: Watched) -> Option<&Watch> {
        self.watches
            .by_key
            .get(&watched)
            .filter(|watch| watch.renewed > self.meta.databases.watches_dropped_upto)
    }

    /// Reads the registrations of a slot.
    pub(super) fn load_watches(&mut self, slot: Slot) -> Result<(), EngineError> {
        for record in self.engine.scan(layout::watches(slot)) {
            let (key, mut record) = record?;
            let (RecordKind::Watch(database, position), Ok(token), Ok(renewed)) =
                (layout::place(&key)?, record.try_get_u64_le(), record.try_get_u64_le())
            else {
                return Err(damaged("a watched key", "its record is cut short"));
            };
            self.watches.replace((database, position), Some(Watch { token, renewed }));
        }
        Ok(())
    }

    fn set_watch(&mut self, watched: Watched, watch: Option<Watch>) {
        let before = self.watches.replace(watched, watch);
        self.watches.replaced.push((watched, before));
        let record = watch.map(|it| [it.token, it.renewed].map(u64::to_le_bytes).concat().into());
        self.pending.set(layout::watch_key(watched.0, watched.1), record);
    }
}
