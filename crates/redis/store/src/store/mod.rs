//! The store of one shard: the keys of its slots, their values, and when they expire.
//!
//! # Time
//! Each command brings the time at which it is carried out, and only [`Store::rewind`] goes back. A key is gone for
//! every command from its deadline on. Its records are removed later, in bounded steps that each command makes. When that
//! happens cannot be seen from outside, except in [`Command::Count`] and [`Store::keys`].
//!
//! # Slots
//! The store knows which slots it owns. A command with a key of another slot is answered [`Reply::Moved`] and does nothing.
//! [`Store::own`] changes the slots. The shard's owner calls it at a place of the log, so that all replicas agree.
//!
//! *Split.* At the entry that splits the shard, [share](Store::share) the slots that leave, and [keep](Store::keep_only) the
//! others. Below level 21, [`Store::copy`] and [`Store::own`] do the same record by record. A later command with keys on both
//! sides is refused whole.
//!
//! *Merge.* The store collects the records of its upper neighbour beside its own, and then owns them (`merge.rs`).
//!
//! # Layout
//! All of it is in one ordered map, an [`Engine`]'s. Everything that belongs to a slot is in one range of the map. Numbers in
//! keys are big-endian, so that they are in order.
//!
//! | key | value | what for |
//! |---|---|---|
//! | `m` | meta | what the store knows of itself, and how far its owner has applied |
//! | `s` slot `c` | number | how many keys, expiring keys and counted bytes the slot has, and whether there is garbage |
//! | `s` slot `d` id | | the value with this id is gone, and has elements left (`garbage.rs`) |
//! | `s` slot `e` deadline key | | finds keys that have expired, or have a field that has |
//! | `s` slot `f` database deadline key | | the same for a database id other than 0 (`databases.rs`) |
//! | `s` slot `i` | run, count | how far the latest import has come (`dump/import.rs`) |
//! | `s` slot `k` hash key | value | the value of a key (`value.rs`) |
//! | `s` slot `l` database hash key | value | the same for a database id other than 0 |
//! | `s` slot `u` id | number, database | the bytes of a value's elements, for the memory limit (`eviction/meter.rs`) |
//! | `s` slot `v` id family element | | the elements of a value that is not packed (`elements.rs`) |
//! | `s` slot `w` hash number | token, age | a key is watched in the database with this number; 0 is left out (`watches.rs`) |
//!
//! The hash is the key's CRC-32C. It makes a cursor of `SCAN` a number that stays good however many keys come and go.
//! A digest stands for a long key (`names.rs`).
//!
//! # Batches
//! What is applied is visible to the store's own reads immediately, and goes to the engine with [`Store::commit`]: one batch
//! for as many commands as the caller likes, which holds with their effect how far the caller has applied.
//!
//! Read next: `execute.rs`, `strings.rs`, `elements.rs`, `keys.rs`, `walk.rs`, `removal.rs`.

mod all_keys;
mod bitmap;
mod budget;
mod capture;
mod cardinality;
mod collections;
mod combine;
mod counts;
mod cross_shard;
mod databases;
mod digest;
mod dump;
mod durability;
mod elements;
pub mod eviction;
mod execute;
mod expirations;
mod extended;
mod field_deadlines;
mod field_expiry;
mod fill;
mod forms;
mod garbage;
mod geo;
mod hashes;
mod keys;
mod layout;
mod leases;
mod lineage;
mod lists;
mod lock;
mod long_names;
mod lost;
mod map;
mod merge;
mod message;
mod meta;
mod named;
mod names;
mod notifications;
mod pack;
mod page_record;
mod pages;
mod pending;
mod random;
mod ranks;
mod rate_limit;
mod removal;
mod script;
mod sets;
pub mod snapshot;
mod sort;
mod sorted_sets;
mod split;
mod statistics;
mod stream;
mod strings;
mod survivors;
mod task;
mod time;
mod tombstone_runs;
mod tree;
mod value;
mod versions;
mod walk;
mod watches;

use std::cell::Cell;
use std::ops::Range;

use bytes::Bytes;
use quorate_core::Mutants;
use quorate_engine::{AnyEngine, BatchNumber, Engine, EngineError, View};

use crate::command::{Command, UnixMillis};
use crate::feed::Feed;
use crate::level::StoreLevel;
use crate::reply::{Refusal, Reply};
use crate::reserved::Reserved;
use crate::slot::{Slot, SlotRange};
use capture::Capturing;
use counts::Counts;
pub use cross_shard::{Fork, Journal, Scripting};
use databases::{DatabaseId, Databases};
use elements::{Elements, told};
use eviction::Limit;
use garbage::Garbage;
use layout::{META_KEY, RecordKind, damaged};
pub use merge::MergePage;
use message::Changes;
use meta::Meta;
pub use notifications::stored_event;
use pending::Pending;
pub(crate) use random::mix;
use removal::Deadlines;
pub use removal::{AT_A_TICK, LONG_STEP_RECORDS};
pub use script::Leader;
pub use split::SharedSlots;
use task::Sweeps;
use value::Value;
use watches::Watches;

/// The store of a shard. See the module for what it promises.
#[derive(Debug)]
pub struct Store {
    engine: AnyEngine,
    /// What was applied since the last batch.
    pending: Pending,
    counts: Counts,
    deadlines: Deadlines,
    sweeps: Sweeps,
    feed: Feed,
    changes: Changes,
    capturing: Capturing,
    garbage: Garbage,
    watches: Watches,
    survivors: survivors::Survivors,
    /// Set while a sorted set is filled.
    draft_nodes: Option<tree::DraftNodes>,
    journal: Journal,
    /// Set while it executes its part of a transaction across shards: by how much its counter has risen since the evaluation.
    participation: Option<u64>,
    meta: Meta,
    /// `meta.numbers` before the present command.
    numbers_before: u64,
    /// The same of `meta.limit`.
    limit_before: Limit,
    /// The same of `meta.expirations.expired_keys`.
    expired_before: u64,
    /// The same of `meta.databases`.
    databases_before: Databases,
    /// The values of `meta.reserved` that the present entry has replaced.
    reserved_before: Vec<Reserved>,
    /// The database of the present command; none for database 0.
    selected: Cell<Option<DatabaseId>>,
    /// How many elements of collections the present command or read has looked at: a batch of long commands ends early.
    passed: Cell<u64>,
    /// See [`Store::limit_reads`].
    read_bytes_max: usize,
    /// Replaces the limits of a reply while a script's read has [memory](crate::script::ScriptMemory) for more.
    long_read_bytes: Option<usize>,
    /// Whether the present command is a read that no other replica repeats.
    is_unlogged: Cell<bool>,
    /// Whether the present command is refused as slow if it is long, so that a fork divides it (`cross_shard/steps.rs`).
    defers_long_write: bool,
    /// The count with which the last `LREM` would have had its effect after a shorter search, if there is one.
    nearer_removal: Option<i64>,
    /// What the caller last gave to keep.
    applied: Vec<u8>,
    /// Whether the two above are not in the engine as they are here.
    is_meta_stale: bool,
    /// Whether the engine could not be read when the store was opened. Then nothing that is here is written.
    is_unread: bool,
    /// See [`Store::changes`].
    changed: u64,
    /// The records that the next commit drops (`split.rs`).
    ranges_to_drop: Vec<Range<Bytes>>,
    /// Set while a merge reads this replica.
    reading: Option<Box<merge::Reading>>,
    /// The last batch.
    written: BatchNumber,
    /// The bytes that entries have read and written since the last commit.
    uncommitted_traffic: u64,
    /// The bytes that the engine had yet to flush at the last poll, and those committed since.
    unflushed_bytes: u64,
    mutants: Mutants,
}

/// What a command finds under a key.
struct Found {
    /// The record, even if it has expired.
    stored: Option<Value>,
    /// The value that is there now.
    live: Option<Value>,
}

impl Store {
    /// A store in memory that owns all slots, at the latest level.
    pub fn in_memory() -> Self {
        let mut store = Store::open(AnyEngine::in_memory()).expect("memory can be read");
        store.own(&[SlotRange::ALL]).expect("memory can be read");
        store.meta.level = StoreLevel::LATEST;
        store.meta.expirations.uncounted = None;
        store
    }
}

impl Store {
    /// The store in an engine. In an engine that holds nothing it has no keys and owns no slot: see [`Store::own`].
    ///
    /// # Errors
    /// What the engine could not read, or what is no store that this version knows.
    pub fn open(engine: AnyEngine) -> Result<Self, EngineError> {
        match Store::open_anyway(engine) {
            (store, None) => Ok(store),
            (_, Some(error)) => Err(error),
        }
    }

    /// As [`Store::open`]; but if the engine could not be read, says why, and gives a store that must not be used until
    /// another one was taken in.
    pub fn open_anyway(engine: AnyEngine) -> (Self, Option<EngineError>) {
        let mut store = Store::unloaded(engine);
        let failed = store.load(false).err();
        store.is_unread = failed.is_some();
        (store, failed)
    }

    fn unloaded(engine: AnyEngine) -> Self {
        Store {
            engine,
            pending: Pending::default(),
            counts: Counts::default(),
            deadlines: Deadlines::default(),
            sweeps: Sweeps::default(),
            feed: Feed::default(),
            changes: Changes::default(),
            capturing: Capturing::default(),
            garbage: Garbage::default(),
            watches: Watches::default(),
            survivors: survivors::Survivors::default(),
            draft_nodes: None,
            journal: Journal::default(),
            participation: None,
            meta: Meta::default(),
            numbers_before: 0,
            changed: 0,
            expired_before: 0,
            limit_before: Limit::default(),
            databases_before: Databases::default(),
            reserved_before: Vec::new(),
            selected: Cell::new(None),
            passed: Cell::new(0),
            read_bytes_max: usize::MAX,
            long_read_bytes: None,
            is_unlogged: Cell::new(false),
            defers_long_write: false,
            nearer_removal: None,
            applied: Vec::new(),
            is_meta_stale: false,
            is_unread: false,
            ranges_to_drop: Vec::new(),
            reading: None,
            written: BatchNumber(0),
            uncommitted_traffic: 0,
            unflushed_bytes: 0,
            mutants: Mutants::NONE,
        }
    }

    /// Reads what is held in memory too.
    fn load(&mut self, despite_damage: bool) -> Result<(), EngineError> {
        let (meta, applied) = read_meta(&self.engine)?;
        self.counts = Counts::default();
        self.deadlines = Deadlines::default();
        self.sweeps = Sweeps::default();
        self.garbage = Garbage::default();
        self.watches = Watches::default();
        self.ranges_to_drop.clear();
        self.reading = None;
        // Collected records are not the store's own yet.
        let collected = meta.lineage.collection().map(|it| it.slots);
        let behind_collected =
            |slot| collected.filter(|it| it.contains(slot)).map(|it| it.last.next());
        let mut next = Some(Slot::FIRST);
        while let Some(first) = next {
            if let Some(behind) = behind_collected(first) {
                next = behind;
                continue;
            }
            // In a large store most slots have keys. A lookup reads one block, and a scan reads one of each run.
            if !despite_damage && let Some(record) = self.engine.get(&layout::count_key(first))? {
                self.load_slot(first, &record, &meta)?;
                next = first.next();
                continue;
            }
            // Nothing but counts is read: each is the first record of its slot.
            let bounds = layout::slots(SlotRange { first, last: Slot::LAST });
            let found = self.engine.scan(bounds).next();
            let (key, record) = match found {
                None => break,
                Some(Err(error)) if despite_damage && error.is_damage() => {
                    self.load_or_refuse(first, &meta)?;
                    next = first.next();
                    continue;
                }
                Some(found) => found?,
            };
            if let Some(behind) = layout::slot_of(&key).and_then(behind_collected) {
                next = behind;
                continue;
            }
            let RecordKind::Count(slot) = layout::place(&key)? else {
                return Err(damaged("a slot", "it has records, and none says how many keys"));
            };
            match despite_damage {
                true => self.load_or_refuse(slot, &meta)?,
                false => self.load_slot(slot, &record, &meta)?,
            }
            next = slot.next();
        }
        for partition in self.counts.ids().flat_map(|id| self.counts.partitions(id, Slot::FIRST)) {
            self.deadlines.expect(partition, UnixMillis(0));
        }
        (self.meta, self.applied) = (meta, applied.to_vec());
        self.find_given_up();
        self.load_journal()
    }

    fn load_slot(&mut self, slot: Slot, counts: &[u8], meta: &Meta) -> Result<(), EngineError> {
        if self.counts.load(slot, counts)? {
            self.load_garbage(slot)?;
        }
        if self.counts.is_pinned(slot) && meta.owns(slot) {
            self.load_watches(slot)?;
            if meta.level >= StoreLevel::Packed {
                self.sweeps.expect(slot, UnixMillis(0));
            }
        }
        Ok(())
    }

    /// Switches a deliberate bug on, in a build for tests.
    pub fn set_mutants(&mut self, mutants: Mutants) {
        self.mutants = mutants;
    }

    /// The engine it lies in.
    pub fn into_engine(self) -> AnyEngine {
        self.engine
    }

    /// What the caller last gave to keep; empty before the first.
    pub fn applied(&self) -> &[u8] {
        &self.applied
    }

    /// The latest time that a command has brought.
    pub fn now(&self) -> UnixMillis {
        self.meta.now
    }

    /// The level whose rules it follows: see [`Command::RaiseLevel`].
    pub fn rules(&self) -> StoreLevel {
        self.meta.level
    }

    fn is_bounded(&self) -> bool {
        self.meta.level >= StoreLevel::Bounded
    }

    /// Whether the caller should apply no further entry for now. That ends with the next [commit](Store::commit), or when a
    /// [poll](Store::poll) finds that the engine has caught up.
    pub fn is_saturated(&self) -> bool {
        self.uncommitted_traffic > UNCOMMITTED_TRAFFIC_MAX
            || self.unflushed_bytes > UNFLUSHED_BYTES_MAX
    }

    /// Stands in for a [poll](Store::poll) while the caller must not let the engine flush: no entry waits for a flush then.
    pub fn postpone_flush(&mut self) {
        self.unflushed_bytes = 0;
    }

    /// The slots that it owns, in order.
    pub fn slots(&self) -> &[SlotRange] {
        &self.meta.slots
    }

    /// How many keys are in its slots, in all databases. Those that have expired count until they are removed.
    pub fn keys(&self) -> u64 {
        self.meta.slots.iter().fold(0, |sum: u64, range| sum.saturating_add(self.keys_in(*range)))
    }

    /// How many keys are in some slots, counted in the same way.
    pub fn keys_in(&self, slots: SlotRange) -> u64 {
        self.ids_in_use().map(|id| self.counts.of(id, slots)).fold(0, u64::saturating_add)
    }

    /// Carries out a command at a time, or at the latest time that an earlier command has brought, if that is later. A read is
    /// carried out too.
    ///
    /// # Errors
    /// If the engine could not be read. Then nothing has happened, and the same command must be applied again before any other:
    /// an error here is no reply, since the other replicas may have none.
    pub fn apply(&mut self, at: UnixMillis, command: Command) -> Result<Reply, EngineError> {
        self.apply_locked(at, UnixMillis(u64::MAX), command)
    }

    /// As [`Store::apply`], while the leader holds locks. Keys that have expired after `locked_since` are not removed: a
    /// transaction may yet write them at its own, earlier time.
    ///
    /// # Errors
    /// As [`Store::apply`].
    pub fn apply_locked(
        &mut self,
        at: UnixMillis,
        locked_since: UnixMillis,
        command: Command,
    ) -> Result<Reply, EngineError> {
        self.prefetch(&command, true);
        let removals = if let Command::Tick = command { removal::AT_A_TICK } else { 0 };
        let traffic = self.pending.budget.traffic();
        let reply = self.apply_entry(at, locked_since, removals, |store| {
            store.capturing.horizon = store.horizon(locked_since);
            if store.frozen_for().is_some() {
                return store.execute(&command);
            }
            if command == Command::Tick {
                store.end_leases()?;
            }
            let reply = store.execute(&command)?;
            store.expire_for_feeds(&command)?;
            store.meter().map(|()| reply)
        });
        if command == Command::Tick {
            let has_left_keys =
                self.expires_in_order() && self.deadlines.due(self.capturing.horizon).is_some();
            self.deadlines.note_step(self.pending.budget.traffic() - traffic, has_left_keys);
        }
        reply
    }

    /// Lets the store act at another time than its own.
    fn at_time<T>(&mut self, time: UnixMillis, act: impl FnOnce(&mut Self) -> T) -> T {
        let now = std::mem::replace(&mut self.meta.now, time);
        let result = act(self);
        self.meta.now = now;
        result
    }

    /// Executes an entry, and then at least so many steps of background work.
    fn apply_entry(
        &mut self,
        at: UnixMillis,
        locked_since: UnixMillis,
        steps: usize,
        execute: impl FnOnce(&mut Self) -> Result<Reply, EngineError>,
    ) -> Result<Reply, EngineError> {
        if at > self.meta.now {
            self.meta.now = at;
            self.is_meta_stale = true;
        }
        self.begin();
        let traffic = self.pending.budget.traffic();
        let reply = execute(self);
        if reply.is_err() {
            self.roll_back();
            return reply;
        }
        if self.frozen_for().is_some() {
            // Another shard removes its expired keys, and tells of that.
            self.dispatch_events();
            return reply;
        }
        self.changed += u64::from(self.meta.databases != self.databases_before);
        let steps = steps.max(self.pending.changes()).max(removal::AT_A_COMMAND);
        self.at_time(self.horizon(locked_since), |store| store.remove_some(steps));
        self.count_some(steps);
        self.count_some_expiring(steps);
        self.dispatch_events();
        self.uncommitted_traffic += self.pending.budget.traffic() - traffic;
        reply
    }

    /// Answers a command that writes nothing ([`Command::is_read`]), as [`Store::apply`] would. What is not committed is seen.
    ///
    /// # Errors
    /// If the engine could not be read.
    pub fn read(&self, at: UnixMillis, command: &Command) -> Result<Reply, EngineError> {
        self.prefetch(command, false);
        self.set_unlogged(true);
        let reply = self.execute_read(at.max(self.meta.now), command);
        self.set_unlogged(false);
        reply
    }

    /// Tells the engine which records the commands of a batch will use first.
    fn prefetch(&self, command: &Command, will_write: bool) {
        if let Command::Batch(commands) | Command::Transaction(commands) = command {
            self.prefetch_each(commands, will_write);
        }
    }

    fn prefetch_each(&self, commands: &[Command], will_write: bool) {
        let mut buffer = [0; 128];
        let first_record = |command: &Command| {
            let (id, mut first) = (self.id_of(command.unwrapped().0), None);
            if let Some(key) = command.plain_key()
                && let Some(raw) = layout::value_key_in(&mut buffer, id, key)
            {
                return Some(Bytes::copy_from_slice(raw));
            }
            command.for_each_key(&mut |key| {
                first.get_or_insert_with(|| layout::value_key(id, key));
            });
            first
        };
        self.engine
            .prefetch(commands.iter().take(PREFETCHED_MAX).filter_map(first_record), will_write);
    }

    /// Answers a single read.
    fn answer(&self, now: UnixMillis, command: &Command) -> Result<Reply, EngineError> {
        if let Some(refused) = self.refuse(command) {
            return Ok(refused);
        }
        match command {
            Command::Get { .. }
            | Command::GetMany { .. }
            | Command::GetRange { .. }
            | Command::Length { .. } => told(self.read_string(now, command)),
            Command::Exists { .. }
            | Command::Type { .. }
            | Command::TimeLeft { .. }
            | Command::ExpiryTime { .. } => self.read_key(now, command),
            Command::InDatabase(database, command) => {
                self.read_in(self.id_of(*database), |store| store.answer(now, command))
            }
            Command::Scan(scan) => self.scan(now, scan),
            Command::Count { from, upto } => self.count(*from, *upto),
            Command::Describe { key } => self.describe(now, key),
            Command::Version { key } => {
                Ok(self.version(now, key)?.map_or(Reply::Missing, Reply::Value))
            }
            Command::Extended(extended) => told(self.read_extended(now, extended)),
            Command::Collection(collection) => told(self.read_collection(now, collection)),
            _ => Ok(Reply::Refused(Refusal::Unsupported)),
        }
    }

    /// Carries out a single command.
    fn carry_out(&mut self, command: &Command) -> Result<Reply, EngineError> {
        // The entry that raises the level may have been refused, and a lower level does not store the ids of further databases.
        if self.rules() < StoreLevel::Managed && command.names_further_database() {
            return Ok(Reply::Refused(Refusal::Unsupported));
        }
        if let Command::InDatabase(database, command) = command {
            return self.change_in(self.id_of(*database), |store| store.carry_out(command));
        }
        if command.is_read() {
            return self.answer(self.meta.now, command);
        }
        if let Some(refused) = self.refuse(command) {
            return Ok(refused);
        }
        let reply = match command {
            Command::Delete { .. }
            | Command::Expire { .. }
            | Command::Rename { .. }
            | Command::Copy { .. }
            | Command::CopyTo { .. }
            | Command::Move { .. } => told(self.change_key(command)),
            Command::Extended(extended) => told(self.change_extended(extended)),
            Command::Collection(collection) => told(self.change_collection(collection)),
            Command::Clear { from, upto, limit } => self.clear(*from, *upto, *limit),
            Command::Tick => Ok(Reply::Done),
            Command::Watch { key } => self.watch(key),
            Command::RaiseLevel(level) => {
                self.meta.level = self.meta.level.max(*level);
                self.is_meta_stale = true;
                Ok(Reply::Done)
            }
            Command::Batch(_) | Command::Transaction(_) | Command::Guarded { .. } => {
                Ok(Reply::Refused(Refusal::Unsupported))
            }
            _ => told(self.change_string(command)),
        }?;
        self.capture(command)?;
        self.announce(command);
        Ok(reply)
    }

    /// Whether a request names an eventual key, which the store refuses.
    pub fn has_eventual_key(&self, request: &Command) -> bool {
        self.meta.reserved.prefixes.are_named_by(request)
    }

    /// The reply to a command that is not to be carried out here.
    fn refuse(&self, command: &Command) -> Option<Reply> {
        if self.frozen_for().is_some() {
            return self.refuse_frozen(command);
        }
        if let Some(key) = command.plain_key()
            && (self.meta.slots == [SlotRange::ALL] || self.meta.owns(Slot::of(key)))
            && names::check_key(self.rules(), key).is_ok()
            && !self.has_eventual_key(command)
        {
            return None;
        }
        let mut moved = None;
        if self.meta.slots != [SlotRange::ALL] {
            command.for_each_slot(&mut |slot| {
                if moved.is_none() && !self.meta.owns(slot) {
                    moved = Some(slot);
                }
            });
        }
        let mut too_long = None;
        command.for_each_key(&mut |key| {
            too_long = too_long.or(names::check_key(self.rules(), key).err())
        });
        let is_eventual = self.has_eventual_key(command);
        moved
            .map(Reply::Moved)
            .or(too_long.map(Reply::Refused))
            .or(is_eventual.then_some(Reply::Refused(Refusal::Eventual)))
    }

    fn begin(&mut self) {
        self.passed.set(0);
        self.pending.begin();
        self.feed.begin();
        self.begin_capture();
        self.counts.begin();
        self.garbage.begin();
        self.watches.begin();
        self.numbers_before = self.meta.numbers;
        self.expired_before = self.meta.expirations.expired_keys;
        self.databases_before = self.meta.databases.clone();
        self.reserved_before.clear();
        self.limit_before = self.meta.limit.clone();
    }

    fn roll_back(&mut self) {
        self.pending.roll_back();
        self.roll_back_events();
        self.roll_back_capture();
        self.counts.roll_back();
        self.garbage.roll_back();
        self.watches.roll_back_to(0);
        self.meta.numbers = self.numbers_before;
        self.meta.expirations.expired_keys = self.expired_before;
        self.meta.databases = self.databases_before.clone();
        self.roll_back_reserved(0);
        self.meta.limit = self.limit_before.clone();
    }

    /// The record of a key, even if it has expired.
    fn load_value(&self, key: &[u8]) -> Result<Option<Value>, EngineError> {
        let (id, mut buffer) = (self.selected_id(), [0; 128]);
        let record = match layout::value_key_in(&mut buffer, id, key) {
            Some(raw) => map::get(&self.engine, &self.pending, raw)?,
            None => map::get(&self.engine, &self.pending, &layout::value_key(id, key))?,
        };
        let decode = |record| Value::decode(names::record_without_name(key, record)?);
        let value = record.map(decode).transpose()?;
        if let Some(live) = value.as_ref().filter(|value| value.is_live(self.meta.now)) {
            self.pending.budget.charge_work(live.cost(key));
        }
        Ok(value)
    }

    /// The value of a key at a time.
    fn live(&self, now: UnixMillis, key: &[u8]) -> Result<Option<Value>, EngineError> {
        Ok(self.load_value(key)?.filter(|value| value.is_live(now)))
    }

    /// What a command that may write finds under a key.
    fn find(&self, key: &[u8]) -> Result<Found, EngineError> {
        let stored = self.load_value(key)?;
        let live = stored.clone().filter(|value| value.is_live(self.meta.now));
        Ok(Found { stored, live })
    }

    /// Gives a key its new value, or none. `stored` is what its record held. A value that has expired already is not kept. The
    /// elements of the old value are removed, unless the new one has them.
    fn write(
        &mut self,
        key: &Bytes,
        stored: Option<&Value>,
        value: Option<Value>,
    ) -> Result<(), EngineError> {
        let value = value.filter(|value| value.is_live(self.meta.now));
        let elements =
            |value: Option<&Value>| value.map_or(Ok(None), |it| Elements::apart(key, it));
        if let Some((stored, old)) = stored.zip(elements(stored)?)
            && elements(value.as_ref())?.is_none_or(|new| new.id != old.id)
        {
            self.drop_value(stored, &old)?;
            if old.expiring > 0 {
                self.survivors.forget(old.address());
            }
        }
        self.put(key, stored, value);
        Ok(())
    }

    /// As [`Store::write`], and leaves all elements as they are.
    fn put(&mut self, key: &Bytes, stored: Option<&Value>, value: Option<Value>) {
        if stored.into_iter().chain(&value).any(|value| value.is_live(self.meta.now)) {
            self.end_watch(key);
        }
        self.put_record(key, stored, value);
    }

    /// As [`Store::put`], and leaves a watch as it is.
    fn put_record(&mut self, key: &Bytes, stored: Option<&Value>, value: Option<Value>) {
        self.note_change(key, stored, value.as_ref());
        self.note_for_feeds(key, stored, value.as_ref());
        self.relist_queue(key, stored, value.as_ref());
        let (id, slot) = (self.selected_id(), Slot::of(key));
        self.count_expiry((key, slot), stored, value.as_ref());
        let before = stored.and_then(Value::next_removal);
        let after = value.as_ref().and_then(Value::next_removal);
        if before != after {
            if let Some(deadline) = before {
                self.pending.set_charging(layout::deadline_key(id, deadline, key), None, 0);
            }
            if let Some(deadline) = after {
                self.pending.set_charging(
                    layout::deadline_key(id, deadline, key),
                    Some(Bytes::new()),
                    0,
                );
                self.deadlines.expect((id, slot), deadline);
                self.deadlines.owe();
            }
        }
        match (stored, &value) {
            (None, Some(_)) => self.counts.add((id, slot), 1),
            (Some(_), None) => self.counts.add((id, slot), -1),
            (None, None) => return,
            (Some(_), Some(_)) => {}
        }
        self.changed += 1;
        let charge = value.as_ref().map_or(0, |value| value.cost(key));
        self.pending.set_charging(
            layout::value_key(id, key),
            value.map(|value| names::record_with_name(key, value.encode())),
            charge,
        );
    }
}

/// For how many commands of a batch records are prefetched. More would push the first ones out of the processor's caches again.
const PREFETCHED_MAX: usize = 256;

/// How many bytes the entries between two commits may read and write: the caller's heartbeats wait meanwhile.
const UNCOMMITTED_TRAFFIC_MAX: u64 = 128 << 20;
/// How far the engine may fall behind. Short entries can write much faster than a disk does.
const UNFLUSHED_BYTES_MAX: u64 = 192 << 20;

/// What the state in an engine stands for, as [`Store::applied`] says it, if there is one that is not damaged.
///
/// # Errors
/// If the engine could not be read, which says nothing against the state.
pub fn applied_in(engine: &AnyEngine) -> Result<Option<Bytes>, EngineError> {
    match read_meta(engine) {
        Ok((_, applied)) => Ok(Some(applied).filter(|applied| !applied.is_empty())),
        Err(error) if error.is_damage() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The store's record about itself, and what its caller gave it to keep.
fn read_meta(engine: &AnyEngine) -> Result<(Meta, Bytes), EngineError> {
    match engine.get(META_KEY)? {
        Some(record) => Meta::decode(&record),
        None if engine.scan(..).next().transpose()?.is_none() => {
            Ok((Meta::default(), Bytes::new()))
        }
        None => {
            let why = "it is not there, though other records are";
            Err(damaged("the store's record about itself", why))
        }
    }
}
