//! Users, roles and permissions as etcd has them, in the store's own types.
//!
//! A user has a password, or none, and roles; a role has permissions, each to read or write the keys of a range. The role
//! `root` may do everything. While authentication is enabled, each request has a [`Principal`], the user that sends it. The
//! permissions of a command are checked when it is applied, against the users and roles as of that entry of the log. Those of
//! a query are checked when it is answered. So a revoked permission is never used. The API layer only identifies the user.

pub mod acl;
pub mod authorizer;
pub mod certificates;
pub mod grants;
pub mod policy;
pub mod quota;
pub mod redis;
pub mod roles;
pub mod rotation;
pub mod scram;
pub mod shared_map;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::SortedSet;

use crate::error::Error;
use crate::request::{KeyRange, LeaseId, Revision};
use acl::AccessCommand;
use grants::{Grants, UserChange};
use policy::PolicyChange;
use redis::RedisChange;
use roles::{AuthBatch, OldPassword, PasswordOverlap, RoleDefinition};
use scram::Verifier;

/// The user that must exist before authentication can be enabled, and the role that may do everything.
pub const ROOT: &str = "root";

/// The user that sends a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal {
    /// The user.
    pub user: String,
    /// The revision of the users and roles at which the password was checked. It is void once the password has changed, or
    /// the user was deleted and added again. None if no password was checked, as with a certificate.
    pub checked_at: Option<u64>,
    /// The groups of the login's OpenID token that were [attached](crate::store::AuthTable::attached_groups) to a role.
    pub groups: Vec<String>,
}

impl Principal {
    /// A login without groups.
    pub fn new(user: String, checked_at: Option<u64>) -> Self {
        Principal { user, checked_at, groups: Vec::new() }
    }

    /// The same login with only its user's own rights, as work that outlasts the login has them.
    pub fn without_groups(&self) -> Self {
        Principal::new(self.user.clone(), self.checked_at)
    }
}

/// What a permission is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Access {
    /// Reading.
    Read,
    /// Writing and deleting.
    Write,
    /// Both.
    ReadWrite,
}

impl Access {
    /// Whether it includes another.
    pub fn includes(self, other: Access) -> bool {
        self == Access::ReadWrite || self == other
    }
}

/// What a role may do with the keys of a range.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Permission {
    /// The keys.
    pub range: KeyRange,
    /// What may be done with them.
    pub access: Access,
}

/// A password as it is kept: what a slow hash makes of it, which says itself how. State machines only compare it.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct PasswordHash(pub String);

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordHash")
    }
}

/// What the tokens of a cluster are signed with.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct TokenKey(pub Bytes);

impl fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenKey")
    }
}

/// A change of users, roles and permissions.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AuthCommand {
    /// From here on each request needs a user. Tokens are signed with a new key.
    Enable(TokenKey),
    /// Requests need no user and no permission again.
    Disable,
    /// A new user.
    AddUser {
        /// Its name.
        name: String,
        /// None for one that has no password, and so can only come with a certificate.
        password: Option<PasswordHash>,
    },
    /// A user goes.
    DeleteUser(String),
    /// A user gets another password, and loses its verifiers. One without a password stays without.
    ChangePassword {
        /// The user.
        name: String,
        /// The new one.
        password: PasswordHash,
    },
    /// A user gets a role.
    GrantRole {
        /// The user.
        user: String,
        /// The role.
        role: String,
    },
    /// A user loses a role.
    RevokeRole {
        /// The user.
        user: String,
        /// The role.
        role: String,
    },
    /// A new role.
    AddRole(String),
    /// A role goes, from all users.
    DeleteRole(String),
    /// A role gets a permission, which replaces the one for the same range.
    GrantPermission {
        /// The role.
        role: String,
        /// The permission; none if the request had none.
        permission: Option<Permission>,
    },
    /// A role loses the permission for exactly this range.
    RevokePermission {
        /// The role.
        role: String,
        /// The range.
        range: KeyRange,
    },
    /// `AddUser` or `ChangePassword` with the password's verifiers. It needs [`acl::LEVEL`].
    SetPassword {
        /// The user.
        name: String,
        /// Whether the user is added.
        is_new: bool,
        /// The password's hash.
        password: PasswordHash,
        /// One for each mechanism.
        verifiers: Vec<Verifier>,
    },
    /// A change of ACLs or verifiers, which needs [`acl::LEVEL`], or of quotas, which needs [`quota::LEVEL`].
    Access(Box<AccessCommand>),
    /// A change of Redis users. It needs [`redis::LEVEL`].
    Redis(Box<RedisChange>),
    /// A change of one user on all APIs. It needs [`grants::LEVEL`].
    User(Box<UserChange>),
    /// A change of the registry's policies and tokens. It needs [`grants::LEVEL`].
    Policies(Box<PolicyChange>),
    /// Several changes in one entry. It needs [`roles::LEVEL`].
    Batch(AuthBatch),
    /// Creates or replaces a role. It needs [`roles::LEVEL`].
    SetRole(Box<RoleDefinition>),
    /// Gives a user a second password, or ends its old one. It needs [`roles::LEVEL`].
    Overlap(Box<PasswordOverlap>),
}

impl AuthCommand {
    /// Whether it gives an existing user another password.
    pub fn changes_password(&self) -> bool {
        matches!(
            self,
            AuthCommand::ChangePassword { .. } | AuthCommand::SetPassword { is_new: false, .. }
        )
    }
}

/// A query about users, roles and permissions.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AuthQuery {
    /// Whether authentication is enabled.
    Status,
    /// All users.
    Users,
    /// The roles of a user.
    User(String),
    /// All roles.
    Roles,
    /// The permissions of a role.
    Role(String),
    /// Whether the principal may do everything.
    Root,
    /// Whether the principal is a user at all.
    SomeUser,
    /// Whether the principal may renew a lease, and so keep the keys that are bound to it.
    RenewLease(LeaseId),
    /// The hash of a user's password. Only the API layer may ask for it, to check a password: that needs no permission.
    Password(String),
    /// The key that tokens are signed with. Only the API layer may ask for it.
    TokenKey,
}

/// What a command or a query about users and roles comes to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AuthAnswer {
    /// It is done, or may be.
    Done,
    /// Whether authentication is enabled.
    Status {
        /// Whether it is.
        is_enabled: bool,
    },
    /// Of users or roles, in order.
    Names(Vec<String>),
    /// Of a role, in the order of their keys.
    Permissions(Vec<Permission>),
    /// None if there is no such user, or it has no password.
    Password(Option<PasswordHash>),
    /// None while authentication is not enabled.
    TokenKey(Option<TokenKey>),
}

/// The answer to a command or a query about users and roles.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AuthResponse {
    /// The revision of the store.
    pub revision: Revision,
    /// The revision of the users and roles.
    pub auth_revision: u64,
    /// The rest.
    pub answer: AuthAnswer,
}

/// Why a request is not permitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Denial {
    /// The request has no user.
    UserEmpty,
    /// The user's password was changed since it was checked.
    OldRevision,
    /// The token is invalid, or has expired. Only the API layer reports this, since it checks the tokens.
    InvalidToken,
    /// It is not permitted.
    PermissionDenied,
}

impl From<Denial> for Error {
    fn from(denial: Denial) -> Error {
        match denial {
            Denial::UserEmpty => Error::UserEmpty,
            Denial::OldRevision => Error::AuthOldRevision,
            Denial::InvalidToken => Error::InvalidAuthToken,
            Denial::PermissionDenied => Error::PermissionDenied,
        }
    }
}

/// One user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) password: Option<PasswordHash>,
    /// At most one for each mechanism.
    pub(crate) verifiers: Vec<Verifier>,
    /// The revision at which the password became what it is.
    pub(crate) since: u64,
    pub(crate) roles: SortedSet<String>,
    /// None instead of empty grants.
    pub(crate) grants: Option<Arc<Grants>>,
    pub(crate) old_password: Option<Arc<OldPassword>>,
}
