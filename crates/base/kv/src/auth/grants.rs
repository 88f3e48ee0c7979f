//! The grants and login names that a user holds without a role, and the command that changes a user on all APIs in one entry.

use bytes::Bytes;
use prost::{Enumeration, Message};

use super::acl::Acl;
use super::policy::Rule;
use super::redis::RedisChange;
use super::{Access, Permission};
use crate::request::{KeyRange, Level, RangeEnd};

/// The feature level from which on a store may have direct grants, login names, and the registry's policies and tokens.
pub const LEVEL: Level = Level(18);
/// The feature that a cluster below [`LEVEL`] names in its refusal.
pub const BEFORE_LEVEL: &str =
    "grants, policies and tokens before all members are upgraded to feature level 18";
/// The most bytes of all users' [`Grants`] and the grants of roles. Every node has all of them in memory.
pub const BYTES_MAX: usize = 8 << 20;
const LOGIN_NAMES_MAX: usize = 1024;
/// The memory that one grant or rule takes beside its name.
pub(super) const ENTRY_BYTES: usize = 128;

/// The direct grants and the login names of one user.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Grants {
    /// Rights on etcd's keys. They count like the permissions of one more role.
    #[prost(message, repeated, tag = "1")]
    pub keys: Vec<KeyGrant>,
    /// Rights in the service registry. The registry's API evaluates them.
    #[prost(message, repeated, tag = "2")]
    pub rules: Vec<Rule>,
    /// The names under which the user logs in without a password.
    #[prost(message, repeated, tag = "3")]
    pub login_names: Vec<LoginName>,
    /// The names that no longer log in, oldest first. From level 21 on, the store keeps and extends them.
    #[prost(message, repeated, tag = "8")]
    pub ended_names: Vec<LoginName>,
}

/// The stored form of a [`Permission`].
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct KeyGrant {
    #[prost(bytes = "bytes", tag = "1")]
    start: Bytes,
    /// The first key after the range; absent if the range has no end.
    #[prost(bytes = "bytes", optional, tag = "2")]
    end: Option<Bytes>,
    /// Whether the range has only its start.
    #[prost(bool, tag = "3")]
    is_single: bool,
    #[prost(bool, tag = "4")]
    may_read: bool,
    #[prost(bool, tag = "5")]
    may_write: bool,
}

/// The credential that carries a [`LoginName`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum LoginKind {
    /// A client certificate.
    Certificate = 1,
    /// A token of an OpenID provider.
    Subject = 2,
}

/// A name in a certificate, or a token's subject. It belongs to at most one user.
///
/// Its removal ends the user's logins that have a [`checked_at`](super::Principal::checked_at), as a new password does.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Message)]
pub struct LoginName {
    /// The credential that carries the name.
    #[prost(enumeration = "LoginKind", required, tag = "1")]
    pub kind: i32,
    /// The name, which is compared exactly.
    #[prost(string, tag = "2")]
    pub name: String,
}

/// A change of one user on all APIs. All of it happens, or none. It needs the role `root`.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct UserChange {
    /// The [version](crate::store::AuthTable::version) that the change was made from. At any other it gets `Conflict`.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// The user's name.
    #[prost(string, tag = "2")]
    pub user: String,
    /// Replaces the user's grants. The user must exist then.
    #[prost(message, optional, tag = "3")]
    pub grants: Option<Grants>,
    /// The ACLs that are removed.
    #[prost(message, repeated, tag = "4")]
    pub deleted_acls: Vec<Acl>,
    /// The ACLs that are added after that.
    #[prost(message, repeated, tag = "5")]
    pub created_acls: Vec<Acl>,
    /// The change of the Redis users, made from the same version.
    #[prost(message, optional, tag = "6")]
    pub redis: Option<RedisChange>,
    /// Whether the user loses its roles, and the registry's tokens that name it.
    #[prost(bool, tag = "7")]
    pub revokes_roles_and_tokens: bool,
    /// Whether the user is deleted, if it exists, with its grants, quotas and tokens.
    #[prost(bool, tag = "8")]
    pub deletes_user: bool,
}

impl Grants {
    /// The size that counts against [`BYTES_MAX`].
    pub(crate) fn bytes(&self) -> usize {
        self.encoded_len()
            + ENTRY_BYTES * (self.keys.len() + self.rules.len() + self.login_names.len())
    }

    /// Describes the first grant that cannot be stored.
    pub(crate) fn fault(&self) -> Option<&'static str> {
        let is_invalid =
            |it: &LoginName| it.name.is_empty() || LoginKind::try_from(it.kind).is_err();
        if let Some(fault) = self.keys.iter().find_map(KeyGrant::fault) {
            Some(fault)
        } else if self.login_names.len() > LOGIN_NAMES_MAX {
            Some("more than 1,024 login names for one user")
        } else if self.login_names.iter().chain(&self.ended_names).any(is_invalid) {
            Some("a login name that is empty, or of an unknown kind")
        } else {
            self.rules.iter().find_map(Rule::fault)
        }
    }
}

impl KeyGrant {
    /// The stored form of a permission.
    pub fn new(Permission { range, access }: &Permission) -> Self {
        KeyGrant {
            start: range.start.clone(),
            end: match &range.end {
                RangeEnd::Before(end) => Some(end.clone()),
                RangeEnd::Single | RangeEnd::Unbounded => None,
            },
            is_single: range.end == RangeEnd::Single,
            may_read: access.includes(Access::Read),
            may_write: access.includes(Access::Write),
        }
    }

    pub(crate) fn fault(&self) -> Option<&'static str> {
        let is_void = self.start.is_empty()
            || self.permission().range.is_empty()
            || !(self.may_read || self.may_write);
        is_void.then_some("a grant without keys or rights")
    }

    /// The keys, and the rights on them.
    pub fn permission(&self) -> Permission {
        let end = match &self.end {
            _ if self.is_single => RangeEnd::Single,
            Some(end) => RangeEnd::Before(end.clone()),
            None => RangeEnd::Unbounded,
        };
        let access = match (self.may_read, self.may_write) {
            (true, true) => Access::ReadWrite,
            (true, false) => Access::Read,
            (false, _) => Access::Write,
        };
        Permission { range: KeyRange { start: self.start.clone(), end }, access }
    }
}
