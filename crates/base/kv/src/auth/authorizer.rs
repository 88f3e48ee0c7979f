//! An *authorizer* makes the [ACLs](super::acl) count while authentication is off.
//!
//! It is a setting of a member. Each member stores its own with the users, and all members follow the strictest combination. So
//! a member that lacks the setting is no way round the ACLs.

use prost::Message;

use crate::request::Level;

/// The feature level from which on the store may have authorizers.
pub const LEVEL: Level = Level(21);

/// The settings of one member.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Authorizer {
    /// The member.
    #[prost(uint64, tag = "1")]
    pub member: u64,
    /// The names that may do everything, without the prefix `User:`.
    #[prost(string, repeated, tag = "2")]
    pub super_users: Vec<String>,
    /// Whether all clients may use a resource that no ACL is about.
    #[prost(bool, tag = "3")]
    pub allows_without_acl: bool,
}

/// Removes authorizers, and then adds one.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct AuthorizerChange {
    /// The members whose authorizers are removed.
    #[prost(uint64, repeated, tag = "1")]
    pub withdrawn: Vec<u64>,
    /// It replaces the authorizer of its member.
    #[prost(message, optional, tag = "2")]
    pub set: Option<Authorizer>,
}

impl Authorizer {
    /// Whether a name may do everything.
    pub fn is_super_user(&self, name: &str) -> bool {
        self.super_users.iter().any(|it| it == name)
    }
}
