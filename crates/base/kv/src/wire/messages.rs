//! The messages of an entry of the log, field by field. The number of a field never changes its meaning. A new field takes a
//! new number, and if it is absent, the behaviour from before the field applies.

use bytes::Bytes;
use prost::{Message, Oneof};

use crate::auth::acl::AccessCommand;
use crate::auth::grants::UserChange;
use crate::auth::policy::PolicyChange;
use crate::auth::redis::RedisChange;
use crate::auth::roles::{PasswordOverlap, RoleDefinition};
use crate::auth::scram::Verifier;
use crate::ledger::LedgerCommand;
use crate::request::{DirectoryRecord, RecordPointsRequest};

/// The first byte of a [`Command`] with [`Request::Auth`]: the tag, and the wire type of a message.
pub(super) const AUTH_KEY: u8 = (9 << 3) | 2;
/// The same for [`Request::Put`], [`Request::DeleteRange`], [`Request::Txn`] and [`Request::LeaseRenew`], which is a number.
pub(super) const PLAIN_WRITE_KEYS: [u8; 4] = [(1 << 3) | 2, (2 << 3) | 2, (3 << 3) | 2, 7 << 3];

#[derive(Clone, PartialEq, Message)]
pub(super) struct Command {
    #[prost(oneof = "Request", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 12, 13, 14, 16, 17")]
    pub(super) request: Option<Request>,
    /// Absent if the command has no user.
    #[prost(message, optional, tag = "10")]
    pub(super) principal: Option<Principal>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Principal {
    #[prost(string, tag = "1")]
    pub(super) user: String,
    #[prost(uint64, optional, tag = "2")]
    pub(super) checked_at: Option<u64>,
    /// Since level 21, before which no group is attached to a role.
    #[prost(string, repeated, tag = "3")]
    pub(super) groups: Vec<String>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum Request {
    #[prost(message, tag = "1")]
    Put(Put),
    #[prost(message, tag = "2")]
    DeleteRange(DeleteRange),
    #[prost(message, tag = "3")]
    Txn(Txn),
    #[prost(message, tag = "4")]
    Compact(Compact),
    #[prost(message, tag = "5")]
    LeaseGrant(LeaseGrant),
    #[prost(int64, tag = "6")]
    LeaseRevoke(i64),
    #[prost(int64, tag = "7")]
    LeaseRenew(i64),
    #[prost(message, tag = "8")]
    Tick(Tick),
    #[prost(message, tag = "9")]
    Auth(Auth),
    /// Tag 11 was a level without a term, which no version has proposed.
    #[prost(message, tag = "12")]
    RaiseLevel(RaiseLevel),
    /// Since level 1.
    #[prost(message, tag = "13")]
    SetDirectory(SetDirectory),
    /// Since level 5.
    #[prost(message, tag = "14")]
    Ledger(Ledger),
    /// Since level 16. Tag 15 stays free: tests use it for an unknown command.
    #[prost(int64, tag = "16")]
    CompactPrefix(i64),
    /// Since level 21.
    #[prost(message, tag = "17")]
    RecordPoints(RecordPointsRequest),
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Ledger {
    #[prost(oneof = "LedgerCommand", tags = "1, 2, 3, 4")]
    pub(super) command: Option<LedgerCommand>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct SetDirectory {
    #[prost(uint64, tag = "1")]
    pub(super) version: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) directory: Bytes,
    /// Since level 8.
    #[prost(message, repeated, tag = "3")]
    pub(super) records: Vec<DirectoryRecord>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct RaiseLevel {
    #[prost(uint32, tag = "1")]
    pub(super) level: u32,
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
    /// Since level 21.
    #[prost(uint32, tag = "3")]
    pub(super) kept: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Auth {
    #[prost(
        oneof = "AuthChange",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19"
    )]
    pub(super) change: Option<AuthChange>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum AuthChange {
    /// With what tokens are signed with.
    #[prost(bytes = "bytes", tag = "1")]
    Enable(Bytes),
    #[prost(bool, tag = "2")]
    Disable(bool),
    #[prost(message, tag = "3")]
    AddUser(UserAndPassword),
    #[prost(string, tag = "4")]
    DeleteUser(String),
    #[prost(message, tag = "5")]
    ChangePassword(UserAndPassword),
    #[prost(message, tag = "6")]
    GrantRole(UserAndRole),
    #[prost(message, tag = "7")]
    RevokeRole(UserAndRole),
    #[prost(string, tag = "8")]
    AddRole(String),
    #[prost(string, tag = "9")]
    DeleteRole(String),
    #[prost(message, tag = "10")]
    GrantPermission(RoleAndRange),
    #[prost(message, tag = "11")]
    RevokePermission(RoleAndRange),
    /// Since level 9.
    #[prost(message, tag = "12")]
    SetPassword(SetPassword),
    /// Since level 9.
    #[prost(message, tag = "13")]
    Access(AccessCommand),
    /// Since level 11.
    #[prost(message, tag = "14")]
    Redis(RedisChange),
    /// Since level 18.
    #[prost(message, tag = "15")]
    User(Box<UserChange>),
    /// Since level 18.
    #[prost(message, tag = "16")]
    Policies(Box<PolicyChange>),
    /// Since level 21.
    #[prost(message, tag = "17")]
    Batch(AuthBatch),
    /// Since level 21.
    #[prost(message, tag = "18")]
    SetRole(Box<RoleDefinition>),
    /// Since level 21.
    #[prost(message, tag = "19")]
    Overlap(Box<PasswordOverlap>),
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct AuthBatch {
    #[prost(uint64, tag = "1")]
    pub(super) version: u64,
    #[prost(message, repeated, tag = "2")]
    pub(super) commands: Vec<Auth>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct SetPassword {
    #[prost(string, tag = "1")]
    pub(super) user: String,
    #[prost(bool, tag = "2")]
    pub(super) is_new: bool,
    #[prost(string, tag = "3")]
    pub(super) hash: String,
    #[prost(message, repeated, tag = "4")]
    pub(super) verifiers: Vec<Verifier>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct UserAndPassword {
    #[prost(string, tag = "1")]
    pub(super) user: String,
    /// Its hash; absent for none.
    #[prost(string, optional, tag = "2")]
    pub(super) password: Option<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct UserAndRole {
    #[prost(string, tag = "1")]
    pub(super) user: String,
    #[prost(string, tag = "2")]
    pub(super) role: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct RoleAndRange {
    #[prost(string, tag = "1")]
    pub(super) role: String,
    #[prost(message, optional, tag = "2")]
    pub(super) range: Option<KeyRange>,
    /// Of a permission; 0 where none is meant.
    #[prost(uint32, tag = "3")]
    pub(super) access: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct LeaseGrant {
    #[prost(int64, tag = "1")]
    pub(super) id: i64,
    #[prost(int64, tag = "2")]
    pub(super) ttl_seconds: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Tick {
    #[prost(uint64, tag = "1")]
    pub(super) term: u64,
    #[prost(uint64, tag = "2")]
    pub(super) from_ms: u64,
    #[prost(uint64, tag = "3")]
    pub(super) by_ms: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct KeyRange {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) start: Bytes,
    /// Absent for a single key.
    #[prost(oneof = "RangeEnd", tags = "2, 3")]
    pub(super) end: Option<RangeEnd>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum RangeEnd {
    #[prost(bytes = "bytes", tag = "2")]
    Before(Bytes),
    #[prost(bool, tag = "3")]
    Unbounded(bool),
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Put {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) value: Bytes,
    #[prost(int64, tag = "3")]
    pub(super) lease: i64,
    #[prost(bool, tag = "4")]
    pub(super) prev_kv: bool,
    #[prost(bool, tag = "5")]
    pub(super) ignore_value: bool,
    #[prost(bool, tag = "6")]
    pub(super) ignore_lease: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct DeleteRange {
    #[prost(message, optional, tag = "1")]
    pub(super) range: Option<KeyRange>,
    #[prost(bool, tag = "2")]
    pub(super) prev_kv: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Compact {
    #[prost(int64, tag = "1")]
    pub(super) revision: i64,
    #[prost(bool, tag = "2")]
    pub(super) physical: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Range {
    #[prost(message, optional, tag = "1")]
    pub(super) range: Option<KeyRange>,
    #[prost(uint64, tag = "2")]
    pub(super) limit: u64,
    #[prost(int64, optional, tag = "3")]
    pub(super) revision: Option<i64>,
    /// Absent, as is the order, where no sort was asked for.
    #[prost(uint32, tag = "4")]
    pub(super) sort_target: u32,
    #[prost(uint32, tag = "5")]
    pub(super) sort_order: u32,
    #[prost(bool, tag = "6")]
    pub(super) serializable: bool,
    #[prost(bool, tag = "7")]
    pub(super) keys_only: bool,
    #[prost(bool, tag = "8")]
    pub(super) count_only: bool,
    #[prost(int64, tag = "9")]
    pub(super) min_mod_revision: i64,
    #[prost(int64, tag = "10")]
    pub(super) max_mod_revision: i64,
    #[prost(int64, tag = "11")]
    pub(super) min_create_revision: i64,
    #[prost(int64, tag = "12")]
    pub(super) max_create_revision: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Txn {
    #[prost(message, repeated, tag = "1")]
    pub(super) compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    pub(super) success: Vec<Operation>,
    #[prost(message, repeated, tag = "3")]
    pub(super) failure: Vec<Operation>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Compare {
    #[prost(message, optional, tag = "1")]
    pub(super) range: Option<KeyRange>,
    #[prost(uint32, tag = "2")]
    pub(super) relation: u32,
    #[prost(oneof = "Target", tags = "3, 4, 5, 6, 7")]
    pub(super) target: Option<Target>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum Target {
    #[prost(int64, tag = "3")]
    Version(i64),
    #[prost(int64, tag = "4")]
    CreateRevision(i64),
    #[prost(int64, tag = "5")]
    ModRevision(i64),
    #[prost(bytes = "bytes", tag = "6")]
    Value(Bytes),
    #[prost(int64, tag = "7")]
    Lease(i64),
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Operation {
    #[prost(oneof = "OperationRequest", tags = "1, 2, 3, 4")]
    pub(super) request: Option<OperationRequest>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(super) enum OperationRequest {
    #[prost(message, tag = "1")]
    Range(Range),
    #[prost(message, tag = "2")]
    Put(Put),
    #[prost(message, tag = "3")]
    DeleteRange(DeleteRange),
    #[prost(message, tag = "4")]
    Txn(Txn),
}
