//! The requests that clients make to the store, and the answers: etcd's key-value requests in the store's own types.
//!
//! An API translates its wire format to these types and back; the store never sees a wire format. A write travels in the
//! replicated log as an encoded [`Command`].

use bytes::Bytes;

use crate::auth::{AuthCommand, AuthQuery, AuthResponse};
use crate::behaviours::Behaviours;
use crate::ledger::{LedgerCommand, Verdict};

/// The longest key, in bytes. Each zero byte counts twice, since the store escapes it. The engine's limit is 65,535, and the
/// store adds 15 bytes.
pub const KEY_BYTES_MAX: usize = 65_520;

/// The longest name of a user or a role that may be made, in bytes: etcd's store holds no longer ones.
pub const NAME_BYTES_MAX: usize = 32_768;

/// The longest that may be kept of a password, and the longest key for tokens, in bytes. bcrypt makes 60.
pub const SECRET_BYTES_MAX: usize = 1024;

/// The default limit on a transaction's conditions, and on the operations in each of its two blocks. For a nested transaction,
/// the limit is lower by the largest of these three numbers of the transaction around it.
pub const TXN_OPERATIONS_MAX: usize = 128;

/// How deep transactions may lie in each other: one without a nested one has depth 1. etcd sets no limit of its own
/// here, but an entry of the log must be decodable with a bounded stack.
pub const TXN_DEPTH_MAX: usize = 32;

/// The longest time to live of a lease, in seconds, as in etcd.
pub const LEASE_TTL_SECONDS_MAX: i64 = 9_000_000_000;

/// The position of a write in the history of a store. The empty store is at revision 1; each write adds one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub i64);

impl Revision {
    /// No write comes after the one that made this revision.
    pub const LAST: Revision = Revision(i64::MAX);

    /// The one after it; the last one is its own.
    pub fn next(self) -> Revision {
        Revision(self.0.saturating_add(1))
    }
}

/// A lease that a key may be bound to. 0 is no lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub i64);

impl LeaseId {
    /// The next id in the order of the store's keys; none after the last.
    pub(crate) fn next(self) -> Option<LeaseId> {
        let next = self.0.cast_unsigned().checked_add(1)?;
        Some(LeaseId(next.cast_signed()))
    }
}

/// What every member of a cluster knows how to read and to apply, as a number that only rises: see `quorate-root`'s `levels`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Level(pub u32);

/// A set of keys that lie next to each other in the order of bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyRange {
    /// The first key.
    pub start: Bytes,
    /// Where it ends.
    pub end: RangeEnd,
}

/// The end of a [`KeyRange`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RangeEnd {
    /// The range is its first key alone.
    Single,
    /// The keys before this one. A range that ends at or before its start is empty.
    Before(Bytes),
    /// Every key from the start on.
    Unbounded,
}

/// A key with its value, as of some revision.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The revision at which the key was created.
    pub create_revision: Revision,
    /// The revision at which the key was last written.
    pub mod_revision: Revision,
    /// The number of writes since the key was created, that one included.
    pub version: i64,
    /// The value; empty where only keys were asked for.
    pub value: Bytes,
    /// The lease that the key is bound to.
    pub lease: LeaseId,
}

/// One change of one key, as a watch gets it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Event {
    /// Whether the key is gone. Then `kv` says which key, and at which revision, and nothing else.
    pub is_deletion: bool,
    /// The key as the change left it.
    pub kv: KeyValue,
    /// What the key held before, if it was asked for and there was any that can still be read.
    pub prev_kv: Option<KeyValue>,
}

impl Event {
    /// The size in bytes of its keys and values.
    pub fn bytes(&self) -> usize {
        let size = |kv: &KeyValue| kv.key.len() + kv.value.len();
        size(&self.kv) + self.prev_kv.as_ref().map_or(0, size)
    }
}

/// The first key behind a key.
pub fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

impl KeyRange {
    /// Every key there can be.
    pub fn all() -> Self {
        KeyRange { start: Bytes::new(), end: RangeEnd::Unbounded }
    }

    /// A range of one key.
    pub fn only(key: &Bytes) -> Self {
        KeyRange { start: key.clone(), end: RangeEnd::Single }
    }

    /// The keys that are in both ranges; none if there can't be any.
    pub fn within(&self, other: &KeyRange) -> Option<KeyRange> {
        let start = (&self.start).max(&other.start).clone();
        if !self.holds(&start) || !other.holds(&start) {
            return None;
        }
        let end = match (&self.end, &other.end) {
            (RangeEnd::Single, _) | (_, RangeEnd::Single) => RangeEnd::Single,
            (RangeEnd::Before(end), RangeEnd::Before(other)) => {
                RangeEnd::Before(end.min(other).clone())
            }
            (end, RangeEnd::Unbounded) | (RangeEnd::Unbounded, end) => end.clone(),
        };
        Some(KeyRange { start, end })
    }

    /// Whether it holds no key, by its bounds alone.
    pub fn is_empty(&self) -> bool {
        matches!(&self.end, RangeEnd::Before(end) if *end <= self.start)
    }

    /// Whether a key is in the range.
    pub fn holds(&self, key: &[u8]) -> bool {
        match &self.end {
            RangeEnd::Single => key == self.start,
            RangeEnd::Before(end) => self.start <= key && key < end,
            RangeEnd::Unbounded => self.start <= key,
        }
    }
}

/// What a [`RangeRequest`] sorts by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SortTarget {
    /// The key, byte by byte.
    Key,
    /// The version.
    Version,
    /// The revision of creation.
    CreateRevision,
    /// The revision of the last write.
    ModRevision,
    /// The value, byte by byte.
    Value,
}

/// The direction of a sort.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SortOrder {
    /// Smallest first.
    Ascending,
    /// Largest first.
    Descending,
}

/// Reads a range of keys, now or at an old revision.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RangeRequest {
    /// The keys.
    pub range: KeyRange,
    /// At most so many keys are returned; 0 is all.
    pub limit: usize,
    /// The revision to read at; none is the newest, and so is, outside a transaction, one that is not positive.
    pub revision: Option<Revision>,
    /// The order of the answer; none is ascending by key.
    pub sort: Option<(SortTarget, SortOrder)>,
    /// Answer from this replica as it stands, rather than linearizably.
    pub serializable: bool,
    /// Leave the values out.
    pub keys_only: bool,
    /// Count, and return no keys.
    pub count_only: bool,
    /// Stop once the answer is whole, so that its cost does not depend on the rest of the range. The count is then that of the
    /// keys that were passed. It is for queries: the log does not store it.
    pub skips_count: bool,
    /// Leave out keys last written before this revision; 0 is no bound, as for the three below.
    pub min_mod_revision: Revision,
    /// Leave out keys last written after this revision.
    pub max_mod_revision: Revision,
    /// Leave out keys created before this revision.
    pub min_create_revision: Revision,
    /// Leave out keys created after this revision.
    pub max_create_revision: Revision,
}

impl RangeRequest {
    /// A linearizable read of all that a range holds now.
    pub fn of(range: KeyRange) -> Self {
        RangeRequest {
            range,
            limit: 0,
            revision: None,
            sort: None,
            serializable: false,
            keys_only: false,
            count_only: false,
            skips_count: false,
            min_mod_revision: Revision(0),
            max_mod_revision: Revision(0),
            min_create_revision: Revision(0),
            max_create_revision: Revision(0),
        }
    }

    /// Whether it leaves keys out for their revisions.
    pub fn has_bounds(&self) -> bool {
        let of_writes = [self.min_mod_revision, self.max_mod_revision];
        of_writes != [Revision(0); 2]
            || [self.min_create_revision, self.max_create_revision] != [Revision(0); 2]
    }

    /// Whether its bounds let a key through that was last written, and created, at these revisions.
    pub fn admits(&self, written: Revision, created: Revision) -> bool {
        let is_within = |revision: Revision, min: Revision, max: Revision| {
            (min.0 == 0 || revision >= min) && (max.0 == 0 || revision <= max)
        };
        is_within(written, self.min_mod_revision, self.max_mod_revision)
            && is_within(created, self.min_create_revision, self.max_create_revision)
    }
}

/// Writes one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PutRequest {
    /// The key.
    pub key: Bytes,
    /// Its new value.
    pub value: Bytes,
    /// The lease to bind it to.
    pub lease: LeaseId,
    /// Answer with what the key held before.
    pub prev_kv: bool,
    /// Keep the value that is there.
    pub ignore_value: bool,
    /// Keep the lease that is there.
    pub ignore_lease: bool,
}

/// Deletes a range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DeleteRangeRequest {
    /// The keys.
    pub range: KeyRange,
    /// Answer with what the keys held before.
    pub prev_kv: bool,
}

/// How a [`Compare`] relates what is there to what is expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Relation {
    /// `=`
    Equal,
    /// `>`
    Greater,
    /// `<`
    Less,
    /// `!=`
    NotEqual,
}

/// The field that a [`Compare`] looks at, with the expected content.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CompareTarget {
    /// The version; 0 for a key that is not there.
    Version(i64),
    /// The revision of creation; 0 for a key that is not there.
    CreateRevision(Revision),
    /// The revision of the last write; 0 for a key that is not there.
    ModRevision(Revision),
    /// The value; a comparison with a key that is not there is false.
    Value(Bytes),
    /// The lease; 0 for a key that is not there.
    Lease(LeaseId),
}

/// One condition of a transaction. Over a range it must hold for every key there.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Compare {
    /// The keys.
    pub range: KeyRange,
    /// How they must relate to the target.
    pub relation: Relation,
    /// What they are compared with.
    pub target: CompareTarget,
}

impl Compare {
    /// Whether the condition holds for one key of its range. A key that is not there has 0 for all numbers, and its value
    /// compares with nothing.
    pub fn holds_for(&self, kv: Option<&KeyValue>) -> bool {
        let ordering = match &self.target {
            CompareTarget::Version(expected) => kv.map_or(0, |kv| kv.version).cmp(expected),
            CompareTarget::CreateRevision(expected) => {
                kv.map(|kv| kv.create_revision).unwrap_or_default().cmp(expected)
            }
            CompareTarget::ModRevision(expected) => {
                kv.map(|kv| kv.mod_revision).unwrap_or_default().cmp(expected)
            }
            CompareTarget::Lease(expected) => {
                kv.map(|kv| kv.lease).unwrap_or_default().cmp(expected)
            }
            CompareTarget::Value(expected) => {
                let Some(kv) = kv else { return false };
                kv.value.cmp(expected)
            }
        };
        match self.relation {
            Relation::Equal => ordering.is_eq(),
            Relation::NotEqual => ordering.is_ne(),
            Relation::Greater => ordering.is_gt(),
            Relation::Less => ordering.is_lt(),
        }
    }
}

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    /// A read.
    Range(RangeRequest),
    /// A write.
    Put(PutRequest),
    /// A deletion.
    DeleteRange(DeleteRangeRequest),
    /// A transaction inside the transaction.
    Txn(TxnRequest),
}

/// If every condition holds, the first block is carried out, else the second: at one revision, or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TxnRequest {
    /// The conditions.
    pub compare: Vec<Compare>,
    /// Carried out if all conditions hold.
    pub success: Vec<Operation>,
    /// Carried out if one does not.
    pub failure: Vec<Operation>,
}

/// Drops what was superseded at or before a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CompactRequest {
    /// The oldest revision that can still be read afterwards.
    pub revision: Revision,
    /// Answer only once the space is free.
    pub physical: bool,
}

/// Grants a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LeaseGrantRequest {
    /// Its id, which must be free and not 0.
    pub id: LeaseId,
    /// Its time to live.
    pub ttl_seconds: i64,
}

/// Moves the lease clock on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TickRequest {
    /// The term in which the time was measured. It counts in no other.
    pub term: u64,
    /// What the lease clock showed when it was proposed. It counts only on top of that.
    pub from_ms: u64,
    /// The time that has passed.
    pub by_ms: u64,
}

/// Raises the cluster's feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RaiseLevelRequest {
    /// The new level. A lower one than the cluster has changes nothing.
    pub level: Level,
    /// The term in which its leader found that all members know the level. The request counts in no other.
    pub term: u64,
    /// The earlier behaviours that the cluster keeps. Only the rise to [their level](crate::behaviours::LEVEL) stores them.
    pub kept: Behaviours,
}

/// Changes the directory of shards.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SetDirectoryRequest {
    /// That of the new one: one more than that of the one which it was made from. In any other case it is refused.
    pub version: u64,
    /// The new head of the directory, which only nodes can read. Before level 8 it is the whole directory.
    pub directory: Bytes,
    /// The records that change. Since level 8.
    pub records: Vec<DirectoryRecord>,
}

/// Replaces root's record of the newest restore points. It changes neither the revision nor the directory. Since level 21.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct RecordPointsRequest {
    /// The term of the leader that proposes it. Root refuses an entry of another term.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// The record, which only the archiver can read.
    #[prost(bytes = "bytes", tag = "2")]
    pub record: Bytes,
}

/// A change of one record of the directory.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct DirectoryRecord {
    /// Names the record.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// Its new content; none removes it.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
}

/// What changes the store, and so goes through the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command {
    /// A write of one key.
    Put(PutRequest),
    /// A deletion.
    DeleteRange(DeleteRangeRequest),
    /// A transaction that may write.
    Txn(TxnRequest),
    /// A compaction.
    Compact(CompactRequest),
    /// A compaction of the [reserved prefix](crate::reserved) alone, at this revision.
    CompactPrefix(Revision),
    /// A lease is granted.
    LeaseGrant(LeaseGrantRequest),
    /// A lease ends, with the keys that are bound to it.
    LeaseRevoke(LeaseId),
    /// A lease is to live as long again as it was granted for.
    LeaseRenew(LeaseId),
    /// Time has passed. Only nodes propose this.
    Tick(TickRequest),
    /// Users and roles are changed.
    Auth(AuthCommand),
    /// The cluster comes to a feature level. Only nodes propose this.
    RaiseLevel(RaiseLevelRequest),
    /// The directory of shards is changed. Only nodes propose this.
    SetDirectory(SetDirectoryRequest),
    /// The ledger of a sharded keyspace is changed. Only nodes propose this.
    Ledger(LedgerCommand),
    /// A restore point is about to be written to the archive. Only nodes propose this.
    RecordPoints(RecordPointsRequest),
}

/// What changes nothing, and so is answered from the store of one replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Query {
    /// A read.
    Range(RangeRequest),
    /// A transaction that cannot write.
    Txn(TxnRequest),
    /// How a lease is doing.
    LeaseStatus {
        /// The lease.
        id: LeaseId,
        /// Whether to tell what is bound to it.
        keys: bool,
    },
    /// All leases.
    Leases,
    /// Users and roles.
    Auth(AuthQuery),
}

/// The answer to a [`RangeRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RangeResponse {
    /// The revision of the store when it answered.
    pub revision: Revision,
    /// The keys.
    pub kvs: Vec<KeyValue>,
    /// Whether the limit cut the answer short.
    pub more: bool,
    /// The number of keys in the range at that revision, whatever the limit and the bounds on revisions leave.
    pub count: usize,
}

/// The answer to a [`PutRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PutResponse {
    /// The revision that the write made.
    pub revision: Revision,
    /// What the key held before, if it was asked for and there was any.
    pub prev_kv: Option<KeyValue>,
}

/// The answer to a [`DeleteRangeRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DeleteRangeResponse {
    /// The revision that the deletion made, or the one that stood if there was nothing to delete.
    pub revision: Revision,
    /// The number of keys deleted.
    pub deleted: usize,
    /// What they held, if it was asked for.
    pub prev_kvs: Vec<KeyValue>,
}

/// The answer to a [`TxnRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TxnResponse {
    /// The revision of the store after the transaction. In the answer of a nested transaction it is 0, as etcd's.
    pub revision: Revision,
    /// Whether every condition held.
    pub succeeded: bool,
    /// One answer an operation of the block that was carried out.
    pub responses: Vec<Response>,
}

/// The answer to a [`CompactRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CompactResponse {
    /// The revision of the store.
    pub revision: Revision,
}

/// The answer to a [`LeaseGrantRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LeaseGrantResponse {
    /// The revision of the store.
    pub revision: Revision,
    /// The lease.
    pub id: LeaseId,
    /// Its time to live.
    pub ttl_seconds: i64,
}

/// The answer to a revocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LeaseRevokeResponse {
    /// The revision that the deletion of its keys made, or the one that stood if there were none.
    pub revision: Revision,
}

/// The answer to a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LeaseRenewResponse {
    /// The revision of the store.
    pub revision: Revision,
    /// What the lease has left now: as much as it was granted for.
    pub ttl_seconds: i64,
}

/// How a lease is doing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaseStatus {
    /// The revision of the store.
    pub revision: Revision,
    /// What it has left; none if there is no such lease.
    pub left_seconds: Option<i64>,
    /// What it was granted for.
    pub ttl_seconds: i64,
    /// The keys that are bound to it, if they were asked for, in order.
    pub keys: Vec<Bytes>,
}

/// All leases.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeasesResponse {
    /// The revision of the store.
    pub revision: Revision,
    /// In the order of their ids.
    pub leases: Vec<LeaseId>,
}

/// The answer to a command or a query.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// To a read.
    Range(RangeResponse),
    /// To a write.
    Put(PutResponse),
    /// To a deletion.
    DeleteRange(DeleteRangeResponse),
    /// To a transaction.
    Txn(TxnResponse),
    /// To a compaction.
    Compact(CompactResponse),
    /// To the grant of a lease.
    LeaseGrant(LeaseGrantResponse),
    /// To its revocation.
    LeaseRevoke(LeaseRevokeResponse),
    /// To its renewal.
    LeaseRenew(LeaseRenewResponse),
    /// To a question after a lease.
    LeaseStatus(LeaseStatus),
    /// To a question after all of them.
    Leases(LeasesResponse),
    /// To what nodes propose by themselves: it is done, or was not this node's to do.
    Ticked,
    /// To a commit in the ledger: the revision that it made, or the one that stood if it changed no key.
    Committed(Revision),
    /// To a batch in the ledger: what became of each of its writes.
    Judged(Vec<Verdict>),
    /// To what is about users and roles.
    Auth(AuthResponse),
}
