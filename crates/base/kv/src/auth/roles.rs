//! What a company needs beyond etcd's users and roles: roles with grants on all APIs, groups that give roles, a second
//! password, and changes of many users in one entry. All of it needs [`LEVEL`].

use std::fmt;

use bytes::Bytes;
use prost::Message;

use super::AuthCommand;
use super::acl::{Acl, USER_PREFIX};
use super::grants::{ENTRY_BYTES, KeyGrant};
use super::policy::{Identity, Rule};
use super::scram::Verifier;
use crate::request::Level;

/// The feature level from which on a store may have the records of this module.
pub const LEVEL: Level = Level(21);
/// The feature that a cluster below [`LEVEL`] names in its refusal.
pub const BEFORE_LEVEL: &str =
    "grants of roles, or a second password, before all members are upgraded to feature level 21";
/// The role that permits everything on the Redis API.
pub const REDIS_ROLE: &str = "redis";
/// What the principal of a role's ACL has before the role's name.
pub const ROLE_PREFIX: &str = "Role:";
/// Precedes the name of an *external user*: a person whose token has roles by its groups, and who is no user of the cluster.
pub const EXTERNAL_PREFIX: &str = "oidc:";
/// The most commands of an [`AuthBatch`]. Root does nothing else while it applies them.
pub const BATCH_COMMANDS_MAX: usize = 16_384;

/// All of a role except its permissions on etcd's keys. Each API evaluates its own part.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct RoleGrants {
    /// The groups of the OpenID provider whose members have the role.
    #[prost(string, repeated, tag = "1")]
    pub groups: Vec<String>,
    /// Rights on topics, groups and transactional ids.
    #[prost(message, repeated, tag = "2")]
    pub acls: Vec<Acl>,
    /// Rights on Redis, as the [rules](super::redis::RedisUser::rules) of a user. Empty without such rights.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub redis_rules: Vec<Bytes>,
    /// Rights in the service registry, in ascending order.
    #[prost(message, repeated, tag = "4")]
    pub rules: Vec<Rule>,
    /// The part that Consul's API edits.
    #[prost(message, optional, tag = "5")]
    pub consul: Option<ConsulRole>,
}

/// The fields of a role in Consul's API.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct ConsulRole {
    /// The role's UUID.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The operator's note.
    #[prost(string, tag = "2")]
    pub description: String,
    /// The ids of the role's policies. The id of a deleted policy stays here, and gives no right.
    #[prost(string, repeated, tag = "3")]
    pub policies: Vec<String>,
    /// Consul's `ServiceIdentities`.
    #[prost(message, repeated, tag = "4")]
    pub service_identities: Vec<Identity>,
    /// Consul's `NodeIdentities`.
    #[prost(message, repeated, tag = "5")]
    pub node_identities: Vec<Identity>,
    /// Consul's `CreateIndex`.
    #[prost(uint64, tag = "6")]
    pub create_index: u64,
    /// Consul's `ModifyIndex`.
    #[prost(uint64, tag = "7")]
    pub modify_index: u64,
}

/// A whole role.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct RoleDefinition {
    /// The role's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its permissions on etcd's keys.
    #[prost(message, repeated, tag = "2")]
    pub keys: Vec<KeyGrant>,
    /// The rest.
    #[prost(message, required, tag = "3")]
    pub grants: RoleGrants,
}

/// The password that a user had before its present one, and that still logs in.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
#[prost(skip_debug)]
pub struct OldPassword {
    /// Its [hash](super::PasswordHash).
    #[prost(string, tag = "1")]
    pub hash: String,
    /// Its verifiers. Those of the present password have the same salts, because a SCRAM client is told only one.
    #[prost(message, repeated, tag = "2")]
    pub verifiers: Vec<Verifier>,
    /// The last revision at which it was the user's only password.
    #[prost(uint64, tag = "3")]
    pub until: u64,
}

/// Begins or ends the time in which a user has two passwords.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
#[prost(skip_debug)]
pub struct PasswordOverlap {
    /// The user.
    #[prost(string, tag = "1")]
    pub user: String,
    /// The hash of a new password; the present one becomes the [`OldPassword`]. If absent, the old password ends.
    #[prost(string, optional, tag = "2")]
    pub hash: Option<String>,
    /// The verifiers of the new password.
    #[prost(message, repeated, tag = "3")]
    pub verifiers: Vec<Verifier>,
}

/// Several changes in one entry. All of them happen, or none. It needs the role `root`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AuthBatch {
    /// The [version](crate::store::AuthTable::version) that the batch was made from. At any other it gets `Conflict`.
    pub version: u64,
    /// The changes in their order. Only some kinds [may be in a batch](AuthCommand::may_be_in_batch).
    pub commands: Vec<AuthCommand>,
}

impl AuthCommand {
    /// Whether the command needs [`LEVEL`].
    pub fn needs_roles_level(&self) -> bool {
        match self {
            AuthCommand::Batch(_) | AuthCommand::SetRole(_) | AuthCommand::Overlap(_) => true,
            AuthCommand::Policies(change) => change.links_roles(),
            _ => false,
        }
    }

    /// Whether an [`AuthBatch`] may have the command. A secret in a batch would not be withheld from an archive.
    pub fn may_be_in_batch(&self) -> bool {
        !matches!(self, AuthCommand::Batch(_) | AuthCommand::Enable(_) | AuthCommand::Access(_))
    }
}

impl RoleGrants {
    /// Whether the role is one that etcd could have.
    pub fn is_empty(&self) -> bool {
        *self == RoleGrants::default()
    }

    /// The size that counts against [`BYTES_MAX`](super::grants::BYTES_MAX).
    pub(crate) fn bytes(&self) -> usize {
        let identities = |it: &ConsulRole| it.service_identities.len() + it.node_identities.len();
        let entries = self.groups.len() + 2 * self.acls.len() + self.rules.len();
        self.encoded_len() + ENTRY_BYTES * (entries + self.consul.as_ref().map_or(0, identities))
    }

    /// Describes the first grant that cannot be stored.
    pub(crate) fn fault(&self) -> Option<&'static str> {
        let of_acl =
            |acl: &Acl| Acl { principal: format!("{USER_PREFIX}*"), ..acl.clone() }.fault();
        if self.groups.iter().any(String::is_empty) {
            Some("a group without a name")
        } else if !self.rules.is_sorted() {
            Some("rules of a role that are not in order")
        } else {
            self.acls.iter().find_map(of_acl).or_else(|| self.rules.iter().find_map(Rule::fault))
        }
    }
}

impl fmt::Debug for OldPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OldPassword")
    }
}

impl fmt::Debug for PasswordOverlap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PasswordOverlap({:?})", self.user)
    }
}
