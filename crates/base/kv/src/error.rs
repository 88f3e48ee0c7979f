//! Why the store refuses a request. Each API turns these into the codes and texts of its protocol.

use quorate_engine::EngineError;
use thiserror::Error;

use crate::request::{KEY_BYTES_MAX, NAME_BYTES_MAX};

/// A refusal. Unless its description says otherwise, the request *did not* happen and may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Error {
    /// A request without a key.
    #[error("a key is missing")]
    EmptyKey,
    /// A key longer than [`KEY_BYTES_MAX`].
    #[error("a key is too long: it may have {KEY_BYTES_MAX} bytes")]
    KeyTooLong,
    /// A user or a role whose name is longer than [`NAME_BYTES_MAX`].
    #[error("a name is too long: it may have {NAME_BYTES_MAX} bytes")]
    NameTooLong,
    /// `ignore_value` or `ignore_lease` for a key that does not exist.
    #[error("the key does not exist")]
    KeyNotFound,
    /// `ignore_value` together with a value.
    #[error("a value is given, and the old one is to stay")]
    ValueProvided,
    /// `ignore_lease` together with a lease.
    #[error("a lease is given, and the old one is to stay")]
    LeaseProvided,
    /// A lease that was never granted, or has ended.
    #[error("the lease does not exist")]
    LeaseNotFound,
    /// The id of a new lease is taken.
    #[error("the lease exists already")]
    LeaseExists,
    /// A lease for longer than [`crate::request::LEASE_TTL_SECONDS_MAX`].
    #[error("the time to live is too long")]
    LeaseTtlTooLarge,
    /// More operations in one block of a transaction than the node takes.
    #[error("the transaction has too many operations")]
    TooManyOperations,
    /// A transaction that would write one key twice.
    #[error("the transaction writes a key twice")]
    DuplicateKey,
    /// A revision that compaction has dropped.
    #[error("the revision is compacted")]
    Compacted,
    /// A revision that no write has made yet.
    #[error("the revision does not exist yet")]
    FutureRevision,
    /// A write to a store that has come to [`crate::request::Revision::LAST`].
    #[error("no revision is left; restore a backup, and raise its revision by less")]
    NoRevisionLeft,
    /// A transaction that reads more than [`crate::store::Allowance::TXN`]. What it writes *is* written.
    #[error("the transaction reads too much; what it writes is written")]
    AnswerTooLarge,
    /// A command *has* taken effect, and the engine could not be read for its answer.
    #[error("the command has taken effect, and its answer cannot be read")]
    AnswerUnreadable,
    /// The engine failed, or its data is damaged. A read did not happen, and may be repeated on another replica. A write that
    /// was committed takes effect on the other replicas.
    #[error("this replica's data cannot be used: {0}")]
    Storage(#[from] EngineError),
    /// Authentication is to be enabled, and no user could disable it again: there is no `root`.
    #[error("there is no user root")]
    RootUserNotExist,
    /// As above: `root` does not have the role `root`.
    #[error("the user root does not have the role root")]
    RootRoleNotExist,
    /// The name of a new user is taken.
    #[error("the user exists already")]
    UserExists,
    /// A user without a name, or a request without a user while authentication is enabled.
    #[error("no user is named")]
    UserEmpty,
    /// There is no such user.
    #[error("the user does not exist")]
    UserNotFound,
    /// The name of a new role is taken.
    #[error("the role exists already")]
    RoleExists,
    /// A role without a name.
    #[error("no role is named")]
    RoleEmpty,
    /// There is no such role.
    #[error("the role does not exist")]
    RoleNotFound,
    /// A permission is to be granted, and the request has none.
    #[error("no permission is given")]
    PermissionNotGiven,
    /// The user does not have the permission for this request.
    #[error("permission denied")]
    PermissionDenied,
    /// A role is to be taken from a user who doesn't have it.
    #[error("the user does not have the role")]
    RoleNotGranted,
    /// A permission is to be taken from a role that doesn't have it.
    #[error("the role does not have the permission")]
    PermissionNotGranted,
    /// A request that makes sense only while authentication is enabled.
    #[error("authentication is not enabled")]
    AuthNotEnabled,
    /// A login that this cluster did not give, or that is no longer valid.
    #[error("the login is not valid")]
    InvalidAuthToken,
    /// A change that makes no sense, or after which no user could manage users.
    #[error("the change of users is invalid, or leaves no user who can manage users")]
    InvalidAuthMgmt,
    /// The user's password was checked before users were changed last.
    #[error("the password was checked before users were changed")]
    AuthOldRevision,
    /// The directory of shards is not the one any more that the new one was made from.
    #[error("the directory of shards has changed meanwhile; try again")]
    DirectoryChanged,
    /// What a write of a sharded keyspace, or a change of grants or policies, assumes is not true any more.
    #[error("the request has kept meeting other writes; try again")]
    Conflict,
    /// A request that the store does not carry out.
    #[error("not supported: {0}")]
    Unsupported(&'static str),
}
