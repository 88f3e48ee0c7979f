//! The multi-version store: a map that has every key's value at every revision.
//!
//! # Revisions
//! The empty store is at revision 1. A command that changes something moves the store to one new revision, however
//! many keys it touches; a command that changes nothing does not. A refused command has no effect. [`Store::apply`] uses the
//! next revision, and [`Store::apply_at`] the one that the caller gives.
//!
//! # Versions
//! A key's versions form its history, oldest first. A deletion is a version too, a *tombstone*: reads between the
//! deletion and the next write find nothing, and older reads still find what was there.
//!
//! # Layout
//! All of it is in one ordered map, an [`Engine`]'s, so that it may be larger than memory. The first byte of a key says
//! what is there; numbers in keys are big-endian, so that they are in order.
//!
//! | key | value | what for |
//! |---|---|---|
//! | `h` key\* place⁻ | version | a version that is not the newest, or a tombstone; newest first |
//! | `k` key | version | the newest version of a key that is there: a read of now looks nowhere else |
//! | `m` | meta | what the store knows of itself, and how far its owner has applied |
//! | `d` | | the directory of shards: see `directory.rs` |
//! | `a`, `p`, `u` | | users and roles: see `auth/mod.rs` |
//! | `b`, `c`, `l` | | leases: see `leases.rs` |
//! | `n`, `o` | | root of a sharded keyspace: see `ledger.rs` |
//! | `f`, `s` | | a shard of it: see `staged.rs` |
//! | `r` place | change | what was changed, in order: for compaction, and for watches |
//! | `t` | | deletions of many keys that are not all written: see `range_tombstones.rs` |
//!
//! - *key\**: the key with each zero byte followed by `ff`, and two zero bytes at its end. So no key's versions lie
//!   between another's, and the order is that of the keys.
//! - *place*: the revision in 8 bytes, and in 4 a number that rises with each change at that revision; *place⁻*
//!   is its complement, which falls as the place rises.
//! - *version*: a byte, 0 for a tombstone and 1 else; varints of the place's two numbers, of the revisions since the
//!   creation, of the version and of the lease; and the value.
//! - *change*: a byte, of which bit 0 is set for a deletion and bit 1 if a version ended here; then for that, as varints,
//!   how many revisions earlier it was made, the other number of its place, and the size of key and value; and the key. In a
//!   shard, bit 2 says that a varint follows the byte: see `part.rs`.
//! - *meta*: `Meta::encode` in `meta.rs`.
//!
//! A superseded version moves from `k` to `h` as it is. An event of a change is its version, at the change's place; what
//! was there before is the newest version of an earlier revision.
//!
//! # Batches
//! What is applied is visible to the store's own reads immediately, and goes to the engine with [`Store::commit`]: one batch
//! for as many commands as the caller likes, which holds with their effect how far the caller has applied. So a crash
//! never parts the two.
//!
//! # Compaction
//! Compacting at revision *c* promises that no request reads below *c* again. A read *at* *c* still works, so each key
//! keeps the newest version that is not newer than *c*, unless that is a tombstone. Everything older is garbage: out
//! of reach immediately, and removed in steps that the caller asks for, so that nothing waits for a large compaction. Changes
//! that a watch is yet to be told of stay until it was, if it keeps up.
//!
//! # Invariants
//! - No version is newer than the store's revision.
//! - A key is in `k` if and only if its newest version is no tombstone; that version is not in `h`. A range tombstone may
//!   stand for tombstones that are yet to be written.
//! - Each version in `h` but tombstones ended with a change that is in `r`, and that change says so.
//! - Which garbage is already gone cannot be seen from outside, except in [`Store::bytes`]: neither an answer nor
//!   [`Store::digest`] depends on it.
//!
//! # Departures from etcd
//! - When garbage is removed.
//! - Transactions nest to [`crate::request::TXN_DEPTH_MAX`].
//! - Keys that tie in a sort are always in ascending order, where etcd promises none.
//! - A range is always sorted before it is cut to its limit; etcd cuts first where a sort target comes without an order.
//! - Where several operations of a transaction are to be refused, the first one says why; etcd 3.5 asks the puts first.
//! - A transaction that deletes a key and then asks to keep its value keeps the value from before the transaction,
//!   where etcd 3.5 stops the server.
//!
//! # Long work
//! One thread owns a store, and all clients wait for it. So whatever takes long is handed over
//! ([`Store::read`], [`Store::answer`], [`Store::prepare_rest`]), done in steps ([`Store::collect_garbage`]), or done before it
//! goes through the log ([`Store::judge`], [`Store::prepare_deletion`]).
//!
//! # Omitted
//! - A count that does not walk the range, except of all keys: even a read with a limit walks all of it, since etcd's
//!   answer counts it.
//! - A deletion inside a transaction is not prepared: it passes over keys that were deleted lately, until it finds one.
//!
//! Read next: `layout.rs`, `write.rs`, `txn.rs`, `read.rs`, `compaction.rs`.

mod answer;
mod arena;
mod auth;
mod changes;
mod compaction;
mod conditions;
mod digest;
mod directory;
pub mod dump;
mod emptied;
mod judgement;
mod layout;
mod leases;
mod ledger;
pub mod load;
mod map;
mod meta;
mod pages;
mod part;
mod pending;
mod prepared;
mod range_tombstones;
mod read;
pub mod snapshot;
mod staged;
mod txn;
mod version;
mod visible;
mod write;

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::Mutants;
use quorate_engine::{Batch, BatchNumber, Engine, EngineError, MemoryEngine, Size, View};

use crate::error::Error;
use crate::ledger::LedgerCommand;
use crate::request::{Command, Level, Query, RangeRequest, Response, Revision, TXN_OPERATIONS_MAX};
use crate::validate::{is_read_only, validate};
pub use answer::{Answered, Applied, PreparedAnswer};
use arena::Arena;
pub use auth::{AuthDump, AuthTable, UserDump};
use changes::Followers;
pub use changes::{Changes, PageOfChanges, Portion, PreparedChanges};
pub use digest::{PreparedDigest, hash_of_event, hash_of_revisions};
use directory::Directory;
use emptied::Emptied;
pub use judgement::{
    Findings, GUARD_BYTES_MAX, Judgement, PreparedDeletion, PreparedFindings, UNGUARDED_KEYS_MAX,
    answer_of_guarded, answer_of_narrowed,
};
use layout::{META_KEY, all_keys, damaged};
use leases::Leases;
pub use leases::{Ending, SLACK_MS, TICK_MS_MAX};
pub use ledger::Ledger;
use map::Map;
use meta::Meta;
pub use pages::{Binding, Page, PageRequest};
pub use part::PreparedPart;
use pending::Pending;
pub use prepared::{Measure, PreparedRange, Read};
pub use range_tombstones::DELETED_AT_ONCE;
use range_tombstones::RangeTombstone;
pub use read::Allowance;
use read::check_read_point;
use snapshot::{SnapshotError, SnapshotInfo, SnapshotReader, SnapshotWriter};
use version::Version;
use write::Step;

/// The names of all deliberate bugs that a store can be opened with.
pub const MUTANTS: &[&str] = &[
    "key_life_survives_deletion",
    "compaction_reaches_too_far",
    "revision_goes_back_after_compaction_crash",
    "applies_twice_around_snapshot",
    "leases_end_without_being_over",
    "renewals_change_nothing",
    "revocation_leaves_keys",
    "ticks_count_more_than_once",
    "auth_ignores_nested_operations",
    "auth_ignores_prev_kv",
    "auth_ignores_conditions",
    "auth_ignores_bound_keys",
    "auth_checks_range_ends_only",
    "auth_uses_old_revision",
    "writes_over_what_it_could_not_read",
    "snapshots_leave_the_level_behind",
    "limits_count_when_applied",
    "refusal_leaves_traces",
    "restore_hands_out_revisions_again",
];

/// How high a revision may be raised without a write: as many again are left for what is written then.
pub const REVISION_RAISED_MAX: Revision = Revision(i64::MAX / 2);

/// The multi-version store. See the module for what it promises.
#[derive(Debug)]
pub struct Store<E: Engine = MemoryEngine> {
    engine: E,
    /// What was applied since the last batch.
    pending: Pending,
    /// Where what is applied lies until the engine forgets it.
    arena: Arena,
    /// The next batch; empty but while it is being made.
    batch: Batch,
    /// The last batch.
    written: BatchNumber,
    meta: Meta,
    leases: Leases,
    auth: Arc<AuthTable>,
    directory: Directory,
    ledger: Option<Ledger>,
    followers: Followers,
    /// Oldest first.
    range_tombstones: Vec<RangeTombstone>,
    emptied: Emptied,
    /// How many keys the deletions of one batch may write immediately, and how many of these are left.
    deleted_at_once: usize,
    deletions_left: usize,
    /// How many keys range tombstones have deleted with their leases since this was last taken.
    lease_keys_deleted: usize,
    /// What the caller last gave to keep.
    applied: Vec<u8>,
    /// Whether the two above are not in the engine as they are here.
    is_meta_stale: bool,
    /// Whether the engine could not be read when the store was opened. Then nothing that is here says what is there, and
    /// none of it is written.
    is_unread: bool,
    mutants: Mutants,
}

/// What an engine holds and memory too.
#[derive(Default)]
struct Tables {
    leases: Leases,
    auth: Arc<AuthTable>,
    directory: Directory,
    ledger: Option<Ledger>,
    range_tombstones: Vec<RangeTombstone>,
}

impl Tables {
    /// Whether a key of the map is of one of them.
    fn hold(raw: &[u8]) -> bool {
        Leases::hold(raw)
            || auth::holds(raw)
            || directory::holds(raw)
            || Ledger::hold(raw)
            || range_tombstones::holds(raw)
    }

    fn read(map: Map<'_, impl View>) -> Result<Self, EngineError> {
        Ok(Tables {
            leases: Leases::read(map)?,
            auth: auth::read(map)?,
            directory: directory::read(map)?,
            ledger: Ledger::read(map)?,
            range_tombstones: range_tombstones::read(map)?,
        })
    }
}

impl Store {
    /// The empty store, at revision 1, in memory.
    pub fn in_memory() -> Self {
        Store::of(MemoryEngine::default(), Meta::EMPTY, Tables::default(), &[], Mutants::NONE)
    }
}

impl<E: Engine> Store<E> {
    /// The store in an engine; the empty one, at revision 1, in an engine that holds nothing.
    ///
    /// # Errors
    /// What the engine could not read, or what is no store that this version knows.
    pub fn open(engine: E, mutants: Mutants) -> Result<Self, Error> {
        match Store::open_anyway(engine, mutants) {
            (store, None) => Ok(store),
            (_, Some(error)) => Err(error.into()),
        }
    }

    /// As [`Store::open`]; but if the engine could not be read, says why, and gives a store that must not be used until
    /// another one was taken in.
    pub fn open_anyway(engine: E, mutants: Mutants) -> (Self, Option<EngineError>) {
        let read = read_meta(&engine).and_then(|meta| Ok((meta, Tables::read(Map::new(&engine))?)));
        match read {
            Ok(((meta, applied), tables)) => {
                let mut store = Store::of(engine, meta, tables, &applied, mutants);
                let failed = store.mutate().err();
                (store, failed)
            }
            Err(error) => {
                let mut store = Store::of(engine, Meta::EMPTY, Tables::default(), &[], mutants);
                store.is_unread = !mutants.has("writes_over_what_it_could_not_read");
                (store, Some(error))
            }
        }
    }

    /// The deliberate bugs that show when a store is opened.
    fn mutate(&mut self) -> Result<(), EngineError> {
        if self.mutants.has("revision_goes_back_after_compaction_crash") {
            self.meta.revision = self.newest_live_revision()?;
        }
        Ok(())
    }

    fn of(engine: E, meta: Meta, tables: Tables, applied: &[u8], mutants: Mutants) -> Self {
        let Tables { leases, auth, directory, ledger, range_tombstones } = tables;
        Store {
            engine,
            pending: Pending::default(),
            arena: Arena::default(),
            batch: Batch::default(),
            written: BatchNumber(0),
            meta,
            leases,
            auth,
            directory,
            ledger,
            followers: Followers::default(),
            range_tombstones,
            emptied: Emptied::default(),
            deleted_at_once: usize::MAX,
            deletions_left: usize::MAX,
            lease_keys_deleted: 0,
            applied: applied.to_vec(),
            is_meta_stale: false,
            is_unread: false,
            mutants,
        }
    }

    /// The engine it lies in.
    pub fn into_engine(self) -> E {
        self.engine
    }

    /// The revision of the last change.
    pub fn revision(&self) -> Revision {
        self.meta.revision
    }

    /// The oldest revision that can be read. It is -1 before the first compaction, as etcd reports it.
    pub fn compact_revision(&self) -> Revision {
        self.meta.compacted
    }

    /// The feature level that the cluster has come to: see `quorate-node`'s `levels`.
    pub fn level(&self) -> Level {
        self.meta.level
    }

    /// The number of keys that hold a value now, those included whose deletion is yet to be written.
    pub fn live_keys(&self) -> usize {
        usize::try_from(self.meta.live_keys).unwrap_or(usize::MAX)
    }

    /// The size in bytes of the keys and values of all versions that are still held, garbage included and tombstones
    /// not. What the structures around them take is not counted.
    pub fn bytes(&self) -> u64 {
        self.meta.bytes
    }

    /// What the caller last gave to keep; empty before the first.
    pub fn applied(&self) -> &[u8] {
        &self.applied
    }

    /// Carries out a command, and counts its revision: one above the last, if it changes anything.
    ///
    /// # Errors
    /// As [`Store::apply_at`].
    pub fn apply(&mut self, command: &Command) -> Result<Response, Error> {
        self.apply_at(command, self.meta.revision.next())
    }

    /// Carries out a command at the revision `next`, which stays unused if the command changes nothing.
    ///
    /// The command is expected to have passed [`crate::validate::validate`]. One that has not is still carried out
    /// in the same way on every replica.
    ///
    /// # Errors
    /// `KeyNotFound`, `LeaseNotFound`, `Compacted` and `FutureRevision`, as etcd, and `Storage` if the engine could not be
    /// read: then nothing has changed. After `Storage`, nothing may be applied before this command was. What cannot be
    /// carried out at all is refused as well, with `KeyTooLong` or `NoRevisionLeft`: an entry that is in the log must
    /// never stop a replica.
    ///
    /// # Panics
    /// If `next` is not above the store's revision, unless that is the last: the owner that hands out revisions must never go
    /// back.
    pub fn apply_at(&mut self, command: &Command, next: Revision) -> Result<Response, Error> {
        let applied = self.apply_within(command, next, Some(Allowance::UNBOUNDED))?;
        self.complete(applied)
    }

    /// As [`Store::apply_at`]; but no more than is allowed is read for the answer. What it lacks then can be read elsewhere
    /// ([`Store::prepare_rest`]). With `None`, no client awaits the answer, and nothing is read for it. The effect on the
    /// store is the same.
    ///
    /// # Errors
    /// As [`Store::apply_at`].
    ///
    /// # Panics
    /// As [`Store::apply_at`].
    pub fn apply_within(
        &mut self,
        command: &Command,
        next: Revision,
        reads: Option<Allowance>,
    ) -> Result<Applied, Error> {
        if self.mutants.has("limits_count_when_applied") {
            validate(command, TXN_OPERATIONS_MAX)?;
        }
        if self.meta.revision == Revision::LAST && may_write(command) {
            return Err(Error::NoRevisionLeft);
        }
        self.step(next, reads, |store, step| store.carry_out(command, step))
    }

    /// Ends a lease as a command would, at the revision `next`. Nothing may have been applied since its ending was prepared
    /// but other endings of the same time.
    ///
    /// # Errors
    /// `KeyTooLong` and `NoRevisionLeft`, as [`Store::apply_at`], and never `Storage`.
    pub fn end_lease(&mut self, ending: Ending, next: Revision) -> Result<Applied, Error> {
        if self.meta.revision == Revision::LAST {
            return Err(Error::NoRevisionLeft);
        }
        self.step(next, None, |store, step| store.end(ending, step).map(Response::LeaseRevoke))
    }

    /// Makes a change to its end, or not at all.
    fn step(
        &mut self,
        next: Revision,
        reads: Option<Allowance>,
        change: impl FnOnce(&mut Self, &mut Step) -> Result<Response, Error>,
    ) -> Result<Applied, Error> {
        let before = self.meta;
        let range_tombstones = self.range_tombstones.clone();
        let emptied = self.emptied.noted();
        assert!(
            next > before.revision || before.revision == Revision::LAST,
            "a write was given a revision that is already taken"
        );
        let mut step = Step::new(before.revision, next, reads);
        self.pending.begin();
        let outcome = change(self, &mut step).and_then(|done| {
            self.pending.check()?;
            Ok(done)
        });
        match &outcome {
            Ok(_) => {
                self.meta.revision = step.now();
                self.is_meta_stale = true;
            }
            Err(_) => {
                self.meta = before;
                if self.emptied.noted() > emptied {
                    self.emptied.forget();
                }
                self.range_tombstones = range_tombstones;
                self.pending.roll_back();
            }
        }
        outcome.map(|response| step.applied(response))
    }

    fn carry_out(&mut self, command: &Command, step: &mut Step) -> Result<Response, Error> {
        Ok(match command {
            Command::Put(put) => {
                self.check_lease(put)?;
                self.check_kept(put)?;
                Response::Put(self.put(put, step)?)
            }
            Command::DeleteRange(delete) => Response::DeleteRange(self.delete_range(delete, step)?),
            Command::Txn(txn) => Response::Txn(self.carry_out_txn(txn, step)?),
            Command::Compact(compact) => Response::Compact(self.compact(compact)?),
            Command::LeaseGrant(grant) => Response::LeaseGrant(self.grant_lease(grant)?),
            Command::LeaseRevoke(id) => Response::LeaseRevoke(self.revoke_lease(*id, step)?),
            Command::LeaseRenew(id) => Response::LeaseRenew(self.renew_lease(*id)?),
            Command::Tick(tick) => {
                self.tick(tick);
                Response::Ticked
            }
            Command::Auth(command) => Response::Auth(self.change_auth(command)?),
            Command::RaiseLevel(raise) => {
                self.meta.level = self.meta.level.max(raise.level);
                Response::Ticked
            }
            Command::SetDirectory(request) => {
                self.set_directory(request)?;
                Response::Ticked
            }
            Command::Ledger(command) => self.change_ledger(command, step)?,
        })
    }

    /// As [`Store::commit`], and keeps `applied` in the same batch: the caller's note of how far it has come.
    pub fn commit_with(&mut self, applied: &[u8]) -> BatchNumber {
        self.keep(applied);
        self.commit()
    }

    fn keep(&mut self, applied: &[u8]) {
        self.applied.clear();
        self.applied.extend_from_slice(applied);
        self.is_meta_stale = true;
    }

    /// Gives all that was applied to the engine, as one batch. Returns the last batch, also if there was nothing to give.
    pub fn commit(&mut self) -> BatchNumber {
        self.deletions_left = self.deleted_at_once;
        if !self.is_unread && (self.is_meta_stale || !self.pending.is_empty()) {
            let record =
                self.meta.encode(self.applied_to_write().as_ref(), self.has_unwritten_deletions());
            self.pending.drain_into(&mut self.batch);
            self.batch.put(META_KEY, record);
            self.written = self.engine.write(&mut self.batch);
            self.is_meta_stale = false;
        }
        self.written
    }

    /// What goes into a batch as the caller's note.
    fn applied_to_write(&self) -> Bytes {
        if self.mutants.has("applies_twice_around_snapshot") {
            // That of the batch before.
            let before = self.engine.get(META_KEY).ok().flatten();
            return before
                .and_then(|record| Meta::decode(&record).ok())
                .map(|(_, applied)| applied)
                .unwrap_or_default();
        }
        Bytes::copy_from_slice(&self.applied)
    }

    /// Begins to make durable all that was committed (see [`Engine::flush`]).
    pub fn flush(&mut self) {
        self.engine.flush();
    }

    /// The newest durable batch (see [`Engine::poll`]).
    ///
    /// # Errors
    /// As [`Engine::poll`].
    pub fn poll(&mut self) -> Result<BatchNumber, EngineError> {
        self.engine.poll()
    }

    /// How much the engine holds.
    pub fn size(&self) -> Size {
        self.engine.size()
    }

    /// Answers a query from the store as it is, what is not committed included.
    ///
    /// # Errors
    /// `Compacted` and `FutureRevision`, as etcd; `Unsupported` for a transaction that would write, which is a
    /// command and no query (see [`crate::validate::is_read_only`]); `AnswerTooLarge` for one that reads more than
    /// [`Allowance::TXN`]; `Storage` if the engine could not be read.
    pub fn query(&self, query: &Query) -> Result<Response, Error> {
        match query {
            Query::Range(range) => {
                check_read_point(range, self.meta.revision, self.meta.compacted)?;
                let answer = self.state().reading(range).answer(&mut { Allowance::UNBOUNDED })?;
                Ok(Response::Range(answer.expect("a read without bounds was given up")))
            }
            Query::Txn(txn) => {
                self.state().read_txn(txn, &mut { Allowance::TXN }).map(Response::Txn)
            }
            Query::LeaseStatus { id, keys } => {
                self.lease_status(*id, *keys).map(Response::LeaseStatus)
            }
            Query::Leases => Ok(Response::Leases(self.all_leases())),
            Query::Auth(query) => self.query_auth(query).map(Response::Auth),
        }
    }

    /// Answers a read if it takes no more than is allowed, and else prepares it to be carried out elsewhere. What was
    /// applied and not committed is committed.
    ///
    /// # Errors
    /// As [`Store::query`].
    pub fn read(
        &mut self,
        request: &RangeRequest,
        mut allowance: Allowance,
    ) -> Result<Read<E::View>, Error> {
        check_read_point(request, self.meta.revision, self.meta.compacted)?;
        match self.state().reading(request).answer(&mut allowance)? {
            Some(answer) => Ok(Read::Answer(answer)),
            None => self.prepare(request).map(Read::Prepared),
        }
    }

    /// Prepares a read to be carried out elsewhere. What was applied and not committed is committed.
    ///
    /// # Errors
    /// `Compacted` and `FutureRevision`, as etcd.
    pub fn prepare(&mut self, request: &RangeRequest) -> Result<PreparedRange<E::View>, Error> {
        check_read_point(request, self.meta.revision, self.meta.compacted)?;
        self.commit();
        Ok(PreparedRange {
            view: self.engine.view(),
            request: request.clone(),
            range_tombstones: self.range_tombstones.clone(),
            now: self.meta.revision,
            live_keys: self.known_live_keys(),
            chosen: None,
            given: 0,
        })
    }

    /// The store as a stream of chunks of at most so many bytes. What was applied and not committed is committed.
    ///
    /// # Errors
    /// `Storage` if the engine could not be read.
    pub fn snapshot(&mut self, chunk_bytes_max: usize) -> Result<SnapshotReader<E::View>, Error> {
        // The empty store has no record about itself yet.
        self.is_meta_stale = true;
        self.commit();
        Ok(SnapshotReader::new(self.engine.view(), chunk_bytes_max)?)
    }

    /// Begins to take another store in. The one that is here stays in use.
    ///
    /// # Errors
    /// As [`Engine::import`].
    pub fn import(&mut self) -> Result<SnapshotWriter<E>, SnapshotError> {
        SnapshotWriter::begin(&mut self.engine)
    }

    /// Becomes the store that was taken in, durably.
    ///
    /// # Errors
    /// As [`SnapshotWriter::adopt`]; then this store is as it was.
    pub fn adopt(&mut self, writer: SnapshotWriter<E>) -> Result<SnapshotInfo, SnapshotError> {
        let (mut meta, info, tables) = writer.adopt_into(&mut self.engine)?;
        if self.mutants.has("snapshots_leave_the_level_behind") {
            meta.level = self.meta.level;
        }
        self.pending = Pending::default();
        (self.leases, self.auth) = (tables.leases, tables.auth);
        (self.directory, self.ledger) = (tables.directory, tables.ledger);
        self.range_tombstones = tables.range_tombstones;
        self.emptied.forget();
        self.meta = meta;
        self.keep(&info.applied);
        self.is_meta_stale = false;
        self.is_unread = false;
        Ok(info)
    }

    /// Raises the revision by `by` without a change. No change ever gets one of the revisions between. Returns `false`, and
    /// does nothing, if the new revision were above [`REVISION_RAISED_MAX`].
    pub fn skip_revisions(&mut self, by: u64) -> bool {
        let raised = self.meta.revision.0.checked_add_unsigned(by).map(Revision);
        let Some(revision) = raised.filter(|raised| *raised <= REVISION_RAISED_MAX) else {
            return false;
        };
        if !self.mutants.has("restore_hands_out_revisions_again") {
            self.meta.revision = revision;
        }
        self.is_meta_stale = true;
        true
    }

    fn map(&self) -> Map<'_, E> {
        let map = Map::new(&self.engine).under(&self.pending);
        map.hidden_by(&self.range_tombstones).knowing(&self.emptied)
    }

    /// The revision of the newest version that is left: what a store that kept no record would take for its own.
    fn newest_live_revision(&self) -> Result<Revision, EngineError> {
        let mut newest = Meta::EMPTY.revision;
        for passed in self.map().pass_now(&all_keys()) {
            let Some((_, record)) = passed? else { continue };
            newest = newest.max(Version::place_in(&record)?.revision);
        }
        Ok(newest)
    }
}

/// Whether a command may need a revision of its own.
fn may_write(command: &Command) -> bool {
    match command {
        Command::Put(_) | Command::DeleteRange(_) | Command::LeaseRevoke(_) => true,
        Command::Txn(txn) => !is_read_only(txn),
        Command::Ledger(command) => matches!(command, LedgerCommand::Commit(_)),
        Command::Compact(_)
        | Command::LeaseGrant(_)
        | Command::LeaseRenew(_)
        | Command::Tick(_)
        | Command::Auth(_)
        | Command::RaiseLevel(_)
        | Command::SetDirectory(_) => false,
    }
}

/// What the state in an engine stands for, as [`Store::applied`] says it, if there is one that is not damaged.
///
/// # Errors
/// If the engine could not be read, which says nothing against the state.
pub fn applied_in<E: Engine>(engine: &E) -> Result<Option<Bytes>, EngineError> {
    match read_meta(engine) {
        Ok((_, applied)) => Ok(Some(applied).filter(|applied| !applied.is_empty())),
        Err(error) if error.is_damage() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The store's record about itself, and what its caller gave it to keep.
fn read_meta<E: Engine>(engine: &E) -> Result<(Meta, Bytes), EngineError> {
    match engine.get(META_KEY)? {
        Some(record) => Meta::decode(&record),
        None if engine.scan(..).next().transpose()?.is_none() => Ok((Meta::EMPTY, Bytes::new())),
        None => {
            let why = "it is not there, though other records are";
            Err(damaged("the store's record about itself", why))
        }
    }
}
