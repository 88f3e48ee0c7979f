//! The users that Redis clients manage with `ACL SETUSER`.
//!
//! They are kept apart from the users that have roles, so no name or password of theirs opens another API. The
//! store does not read their rules.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::shared_map::SharedMap;
use crate::request::Level;

/// The feature level from which on a store may have Redis users.
pub const LEVEL: Level = Level(11);
/// The most Redis users.
pub const USERS_MAX: usize = 16_384;
/// The most bytes of their names and rules together.
pub const BYTES_MAX: usize = 8 << 20;
/// The most [revoked logins](RedisUsers::revoked) that are kept.
pub const REVOKED_MAX: usize = 4096;

/// One Redis user.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
#[prost(skip_debug)]
pub struct RedisUser {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The arguments of an `ACL SETUSER` that would create it. Passwords are SHA-256 hashes.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub rules: Vec<Bytes>,
    /// The revision at which it was created. The store sets it.
    #[prost(uint64, tag = "3")]
    pub since: u64,
    /// Whether the password of the user with the same name and the role `redis` is one of its passwords.
    #[prost(bool, tag = "4")]
    pub takes_cluster_password: bool,
    /// Whether it comes from a node's configuration or ACL file.
    #[prost(bool, tag = "5")]
    pub is_configured: bool,
    /// Whether the cluster's user with the same name logs in without the role `redis`. It ends with that user. Since level 18.
    #[prost(bool, tag = "6")]
    pub needs_no_role: bool,
}

/// All Redis users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RedisUsers {
    /// By their names.
    pub users: SharedMap<String, Arc<RedisUser>>,
    /// Whether the rules keep a client without a password from changing them.
    pub is_guarded: bool,
    /// Whether authentication was enabled while they did. Any etcd client could have done that, and made itself `root`. So
    /// roles give no access to Redis data then.
    pub ignores_roles: bool,
    /// Fingerprints of revoked logins and rules, the oldest first. An old ACL file does not restore them. Since level 18.
    pub revoked: Vec<u64>,
}

/// A change of Redis users. The Redis API has checked that its client may make it.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct RedisChange {
    /// The [version](crate::store::AuthTable::version) that the change was made from. It is refused at any other.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// The users that are created or replaced.
    #[prost(message, repeated, tag = "2")]
    pub set: Vec<RedisUser>,
    /// The names of the users that are deleted.
    #[prost(string, repeated, tag = "3")]
    pub deleted: Vec<String>,
    /// [`RedisUsers::is_guarded`] after the change.
    #[prost(bool, tag = "4")]
    pub is_guarded: bool,
    /// The fingerprints that join [`RedisUsers::revoked`].
    #[prost(fixed64, repeated, tag = "5")]
    pub revoked: Vec<u64>,
    /// The fingerprints that leave that list.
    #[prost(fixed64, repeated, tag = "6")]
    pub restored: Vec<u64>,
}

impl RedisUser {
    /// What it counts against [`BYTES_MAX`].
    pub fn bytes(&self) -> usize {
        self.name.len() + self.rules.iter().map(|rule| rule.len() + size_of::<u64>()).sum::<usize>()
    }
}

impl fmt::Debug for RedisUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RedisUser({:?})", self.name)
    }
}
