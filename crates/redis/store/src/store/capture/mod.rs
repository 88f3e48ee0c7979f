//! Turns what a command has done to the keys of feeds into [changes](crate::capture::Change).
//!
//! Each write of a key's record is noted. At the end of the command, the records of elements that it has written say what has
//! changed, so no command needs to know of feeds. Only lists note their changes themselves, because their records move.
//!
//! Nothing here is charged to a command, so a feed changes no reply.
//!
//! | file | what it does |
//! |---|---|
//! | `outbox.rs` | stores, reads and drops changes |
//! | `parts.rs` | reads the changed parts of a value, or a page of all |
//! | `contents.rs` | adds the keys that were there before, and large values, in steps |
//! | `expiry.rs` | removes expired keys in an order that is the same on all replicas |
//! | `replicas.rs`, `edits.rs` | fill the outboxes of Redis replicas |

mod contents;
mod edits;
mod expiry;
mod outbox;
mod parts;
mod replicas;

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_engine::EngineError;

use super::Store;
use super::databases::{DatabaseId, Databases, Partition};
use super::elements::Elements;
use super::value::Value;
use crate::capture::{Captures, Cause, Effect, Origin, Outbox, Part, Splice, Write};
use crate::command::{Command, Kind, UnixMillis};
use crate::cross_shard::TransactionId;
use crate::database::{DATABASES, Database};
use crate::eviction::Eviction;
use crate::extended::Extended;
use crate::slot::Position;

/// What the present entry has done to feeds.
#[derive(Debug, Default)]
pub(super) struct Capturing {
    /// Set in a fork. Its writes are tentative, but a long read of an outbox may run there.
    pub(super) is_off: bool,
    /// The keys of feeds that the present command has written.
    touched: TouchedKeys,
    /// The changes of the list whose record is written next.
    pub(super) splices: Option<Vec<Splice>>,
    /// The transaction across shards whose writes are being applied.
    pub(super) shared: Option<TransactionId>,
    /// The outboxes that the present transaction has added to, by their places.
    origins: Vec<(usize, Origin)>,
    /// No key that expires after this time may be removed.
    pub(super) horizon: UnixMillis,
    /// For a rollback: outboxes as they were, all feeds as they were, and the partitions whose earliest deadline was moved.
    undo: Vec<(usize, Outbox)>,
    replaced: Option<Captures>,
    moved: Vec<Partition>,
}

type TouchedKeys = SortedMap<(DatabaseId, Bytes), Touched>;

/// A key that the present command has written.
#[derive(Debug)]
struct Touched {
    /// Whether it was stored before, and whether it had expired then.
    was_stored: bool,
    had_expired: bool,
    /// The value before, unless another has replaced it.
    base: Option<Value>,
    value: Option<Value>,
    splices: Vec<Splice>,
}

impl Capturing {
    /// What a savepoint keeps.
    pub(super) fn changes(&self) -> usize {
        self.undo.len()
    }

    /// The following changes belong to another transaction.
    pub(super) fn begin_transaction(&mut self) {
        self.origins.clear();
    }
}

impl Outbox {
    /// Whether it takes the changes of a key. Until the scan reaches a key, they become a part of the contents.
    fn takes(&self, id: DatabaseId, key: &[u8]) -> bool {
        key.starts_with(&self.prefix)
            && !self.has_overflowed
            && self.scan.is_none_or(|scan| (id.0, Position::before_key(key).number()) < scan)
    }
}

impl Elements {
    /// Notes a change of a list, if a feed has it.
    pub(super) fn note_splice(&mut self, index: u64, removed: u64, item: Option<&Bytes>) {
        let Some(splices) = self.splices.as_mut().filter(|_| removed > 0 || item.is_some()) else {
            return;
        };
        splices.push(Splice { index, removed, items: item.cloned().into_iter().collect() });
    }
}

impl Store {
    pub(super) fn has_feeds(&self) -> bool {
        !self.meta.captures.outboxes.is_empty() && !self.capturing.is_off
    }

    /// Whether a change feed or a replica may take the store's changes.
    pub fn has_outboxes(&self) -> bool {
        !self.meta.captures.outboxes.is_empty() || !self.meta.captures.leases.is_empty()
    }

    /// The bytes of the changes in all outboxes.
    pub fn backlog_bytes(&self) -> u64 {
        self.meta.captures.outboxes.iter().map(|it| it.bytes).fold(0, u64::saturating_add)
    }

    /// Whether a feed takes the changes of a key in the selected database.
    pub(super) fn is_captured(&self, key: &[u8]) -> bool {
        self.has_feeds()
            && self.meta.captures.outboxes.iter().any(|it| it.takes(self.selected_id(), key))
            && self.selected_database().is_some()
    }

    pub(super) fn begin_capture(&mut self) {
        self.pending.log_writes(self.has_feeds());
        let Capturing { origins, undo, replaced, moved, .. } = &mut self.capturing;
        origins.clear();
        undo.clear();
        moved.clear();
        *replaced = None;
    }

    /// Takes back all but so many [changes](Capturing::changes) of outboxes.
    pub(super) fn roll_back_capture_to(&mut self, kept: usize) {
        self.pending.log_writes(self.has_feeds());
        self.capturing.touched.clear();
        self.capturing.splices = None;
        for (place, outbox) in self.capturing.undo.drain(kept..).rev() {
            self.meta.captures.outboxes[place] = outbox;
        }
    }

    pub(super) fn roll_back_capture(&mut self) {
        self.roll_back_capture_to(0);
        if let Some(captures) = self.capturing.replaced.take() {
            self.meta.captures = captures;
        }
        for partition in self.capturing.moved.drain(..) {
            self.deadlines.expect(partition, UnixMillis(0));
        }
    }

    /// Notes that the record of a key is written.
    pub(super) fn note_for_feeds(
        &mut self,
        key: &Bytes,
        before: Option<&Value>,
        after: Option<&Value>,
    ) {
        if !self.is_captured(key) {
            return;
        }
        // The record of a lease stands for a key that is missing.
        let [before, after] = [before, after].map(|it| it.filter(|it| it.lease().is_none()));
        let (live, splices) =
            (before.filter(|it| it.is_live(self.meta.now)), self.capturing.splices.take());
        let goes_on = live.zip(after).is_some_and(|it| splices.is_some() || is_same_value(it));
        let name = (self.selected_id(), key.clone());
        let touched = self.capturing.touched.entry(name).or_insert_with(|| Touched {
            was_stored: before.is_some(),
            had_expired: before.is_some() && live.is_none(),
            base: live.cloned(),
            value: None,
            splices: Vec::new(),
        });
        touched.base.take_if(|_| !goes_on);
        touched.value = after.cloned();
        touched.splices.extend(splices.into_iter().flatten());
    }

    /// Adds what a single command has changed to the outboxes.
    pub(super) fn capture(&mut self, command: &Command) -> Result<(), EngineError> {
        if self.capturing.touched.is_empty() {
            self.pending.log_writes(self.has_feeds());
            return Ok(());
        }
        let mut written = self.pending.take_logged_writes();
        written.sort_unstable();
        written.dedup();
        self.uncharged(|store| {
            let touched = std::mem::take(&mut store.capturing.touched);
            if store.has_replicas() {
                store.replicate_keys(&touched, &written, command)?;
            }
            let has_topics = !store.feed_places().is_empty();
            for ((id, key), touched) in touched.into_iter().filter(|_| has_topics) {
                store.change_in(id, |store| store.capture_key(&key, touched, &written, command))?;
            }
            Ok(())
        })?;
        self.pending.log_writes(true);
        Ok(())
    }

    /// Adds a flush or a swap to the outboxes.
    pub(super) fn capture_databases(&mut self, before: &Databases) {
        let Some(slots) = self.meta.slots.first().copied().filter(|_| self.has_feeds()) else {
            return;
        };
        let effect = |database: Database| match before.with_id(self.id_of(database)) {
            None => Some(Effect::Flush { database: Some(database), slots }),
            Some(other) => {
                (database < other).then_some(Effect::Swap { databases: (database, other), slots })
            }
        };
        let mut effects: Vec<Effect> = Database::all().filter_map(effect).collect();
        if effects.len() >= DATABASES {
            effects = vec![Effect::Flush { database: None, slots }];
        }
        for place in self.feed_places() {
            for effect in &effects {
                let Some(origin) = self.origin_in(place) else { break };
                self.append(place, origin, effect.clone());
            }
        }
    }

    /// The places of the outboxes that belong to no Redis replica.
    fn feed_places(&self) -> Vec<usize> {
        let captures = &self.meta.captures;
        let is_feed = |place: &usize| !captures.is_replica(&captures.outboxes[*place]);
        (0..captures.outboxes.len()).filter(is_feed).collect()
    }

    /// Runs work that is no part of the command's own.
    pub(super) fn uncharged<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let (passed, was_charging) = (self.passed.get(), self.pending.budget.suspend());
        let result = work(self);
        self.passed.set(passed);
        self.pending.budget.set_charging(was_charging);
        result
    }

    /// `written` has the keys of all records that the command has written, in order.
    fn capture_key(
        &mut self,
        key: &Bytes,
        Touched { was_stored, had_expired, mut base, value, splices }: Touched,
        written: &[Bytes],
        command: &Command,
    ) -> Result<(), EngineError> {
        let Some(database) = self.selected_database() else { return Ok(()) };
        // To set a string is a change, even if it had these bytes.
        base.take_if(|_| is_set(command));
        let update = match base.as_ref().zip(value.as_ref()) {
            Some((base, value)) => match self.changed_parts(key, base, value, splices, written)? {
                None => return Ok(()),
                parts => parts,
            },
            None if !was_stored && value.is_none() => return Ok(()),
            None => None,
        };
        for place in self.feed_places() {
            let takes = self.meta.captures.outboxes[place].takes(self.selected_id(), key);
            let Some(origin) = takes.then(|| self.origin_in(place)).flatten() else { continue };
            if let Some((parts, value)) = update.as_ref().zip(value.as_ref()) {
                let (parts, is_partial) = self.fit_to_job(place, key, parts.clone())?;
                let write = Write { is_partial, ..self.describe_write(key, value)? };
                self.append_parts(place, origin, write, parts);
                continue;
            }
            self.drop_job(place, key)?;
            if had_expired || value.is_none() {
                let cause = if had_expired { Cause::Expired } else { cause_of(command) };
                self.append(place, origin, Effect::Delete { database, key: key.clone(), cause });
            }
            if let Some(value) = &value {
                // A command that has only moved the elements must not take the time to read them all.
                let is_whole = Elements::apart(key, value)?
                    .is_none_or(|it| !parts::records_of(&it, written).is_empty());
                self.append_value(place, origin, key, value, is_whole)?;
            }
        }
        Ok(())
    }

    /// The name of the present transaction in an outbox; none if the outbox is beyond its bound. A transaction that has begun
    /// is taken whole.
    fn origin_in(&mut self, place: usize) -> Option<Origin> {
        if let Some((_, origin)) = self.capturing.origins.iter().find(|(it, _)| *it == place) {
            return Some(*origin);
        }
        let Outbox { next, bytes, bytes_max, has_overflowed, .. } =
            self.meta.captures.outboxes[place];
        if has_overflowed || (bytes > bytes_max && !self.mutants.has("grows_beyond_the_bound")) {
            let skips = self.mutants.has("skips_changes_beyond_the_bound");
            self.outbox_mut(place).has_overflowed = !skips;
            return None;
        }
        let local = Origin::Local { shard: self.first_slot(), first: next };
        let origin = self.capturing.shared.map_or(local, Origin::Shared);
        self.capturing.origins.push((place, origin));
        Some(origin)
    }

    /// Adds parts in as many changes as they need.
    fn append_parts(&mut self, place: usize, origin: Origin, mut write: Write, parts: Vec<Part>) {
        let (mut page, mut bytes) = (Vec::new(), 0);
        for part in parts {
            if bytes > 0 && bytes + part.bytes() > parts::PAGE_BYTES {
                let parts = std::mem::take(&mut page);
                let first = Write { parts, is_partial: true, ..write.clone() };
                self.append(place, origin, Effect::Write(first));
                (write.is_new, bytes) = (false, 0);
            }
            bytes += part.bytes();
            match (page.last_mut(), part) {
                (Some(Part::Splice(last)), Part::Splice(next)) if adjoins(last, &next) => {
                    last.items.extend(next.items);
                }
                (_, part) => page.push(part),
            }
        }
        self.append(place, origin, Effect::Write(Write { parts: page, ..write }));
    }
}

/// Whether a splice only inserts behind what another has inserted.
fn adjoins(first: &Splice, next: &Splice) -> bool {
    next.removed == 0 && next.index == first.index + first.items.len() as u64
}

/// Whether the second record is of the same value as the first. The record of a value with elements begins with its id.
fn is_same_value((before, after): (&Value, &Value)) -> bool {
    (before.kind, before.is_paged) == (after.kind, after.is_paged)
        && match before.kind == Kind::String && !before.is_paged {
            true => before.data == after.data,
            false => before.data.first_chunk::<8>() == after.data.first_chunk(),
        }
}

fn is_set(command: &Command) -> bool {
    matches!(command, Command::Set(_) | Command::SetMany { .. } | Command::SetExpiring { .. })
}

fn cause_of(command: &Command) -> Cause {
    let Command::Extended(command) = command else { return Cause::Command };
    match **command {
        Extended::Eviction(Eviction::Evict { .. }) => Cause::Evicted,
        _ => Cause::Command,
    }
}
