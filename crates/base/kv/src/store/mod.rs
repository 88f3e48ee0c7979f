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
//! | `i`, `j` | | stay unused, because one scan reads from `h` to `k` |
//! | `k` key | version | the newest version of a key that is there: a read of now looks nowhere else |
//! | `m` | meta | what the store knows of itself, and how far its owner has applied |
//! | `d` | | the directory of shards: see `directory.rs` |
//! | `a`, `e`, `p`, `u`, `v` to `z` | | users, roles, ACLs, quotas and revoked certificates: see `auth/mod.rs` |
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
//! that a watch is yet to be told of stay until it was, if it keeps up. The [reserved prefix](crate::reserved) can be compacted
//! further than the other keys.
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
//! Read next: `layout.rs`, `apply.rs`, `write.rs`, `txn.rs`, `read.rs`, `compaction.rs`.

mod answer;
mod apply;
mod arena;
mod auth;
mod changes;
mod compaction;
mod conditions;
mod digest;
mod directory;
pub mod dump;
mod emptied;
mod following;
mod judgement;
mod layout;
mod leases;
mod ledger;
pub mod load;
mod map;
mod meta;
mod open;
mod pages;
mod part;
mod pending;
mod prefix_compaction;
mod prepared;
mod query;
mod range_tombstones;
mod read;
mod reserved_tail;
mod shared_part;
pub mod snapshot;
mod staged;
mod txn;
mod version;
mod visible;
mod write;

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::Mutants;
use quorate_engine::{AnyEngine, Batch, BatchNumber, Engine, EngineError, Size, View};

use crate::request::{Level, Revision};
pub use answer::{Answered, Applied, PreparedAnswer};
use arena::Arena;
pub use auth::{AuthDump, AuthTable, Role, UserDump};
use changes::Followers;
pub use changes::{Changes, Detail, PageOfChanges, Portion, PreparedChanges};
pub use digest::{PreparedDigest, hash_of_access, hash_of_event, hash_of_revisions};
use directory::Directory;
use emptied::Emptied;
pub use following::FollowingPart;
use following::Touched;
pub use judgement::{
    Findings, GUARD_BYTES_MAX, Judgement, PreparedDeletion, PreparedFindings, UNGUARDED_KEYS_MAX,
    answer_of_guarded, answer_of_narrowed,
};
use layout::META_KEY;
pub use layout::ROWLESS_FAMILIES;
use leases::Leases;
pub use leases::{Ending, LeaseGrants, SLACK_MS, TICK_MS_MAX};
pub use ledger::{FOOTPRINT_SPANS, Ledger};
use map::Map;
use meta::Meta;
pub use open::applied_in;
pub use pages::{Binding, Page, PageRequest};
pub use part::PreparedPart;
use pending::Pending;
pub use prepared::{Measure, PreparedRange, Read};
pub use range_tombstones::DELETED_AT_ONCE;
use range_tombstones::RangeTombstone;
pub use read::Allowance;
use reserved_tail::ReservedTail;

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
pub struct Store {
    engine: AnyEngine,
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
    /// None unless a reader has asked for it, and keeps up.
    reserved_tail: Option<ReservedTail>,
    /// The records that following parts have yet to take; none if no part follows.
    touched: Option<Touched>,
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

impl Store {
    /// The engine it lies in.
    pub fn into_engine(self) -> AnyEngine {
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

    /// The feature level that the cluster has come to: see `quorate-root`'s `levels`.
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

    /// A hint that puts of these keys come next: see [`Engine::prefetch`].
    pub fn prefetch(&self, keys: &mut dyn Iterator<Item = &[u8]>) {
        self.engine.prefetch(keys.map(layout::live_key), false);
    }

    /// Gives all that was applied to the engine, as one batch. Returns the last batch, also if there was nothing to give.
    pub fn commit(&mut self) -> BatchNumber {
        self.deletions_left = self.deleted_at_once;
        if !self.is_unread && (self.is_meta_stale || !self.pending.is_empty()) {
            let record =
                self.meta.encode(self.applied_to_write().as_ref(), self.has_unwritten_deletions());
            self.pending.drain_into(&mut self.batch);
            self.batch.put(META_KEY, record);
            self.touched.take_if(|touched| !touched.note(&self.batch));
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

    /// The engine, for its maintenance.
    pub fn engine(&self) -> &AnyEngine {
        &self.engine
    }

    /// The same. Only the store may write to it.
    pub fn engine_mut(&mut self) -> &mut AnyEngine {
        &mut self.engine
    }

    /// How much the engine holds.
    pub fn size(&self) -> Size {
        self.engine.size()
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

    fn map(&self) -> Map<'_> {
        let map = Map::new(&self.engine).under(&self.pending);
        map.hidden_by(&self.range_tombstones).knowing(&self.emptied)
    }
}
