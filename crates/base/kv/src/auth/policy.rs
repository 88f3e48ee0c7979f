//! The rules, policies and tokens of the service registry, as Consul has them.
//!
//! The store only keeps these records. The registry's API parses and evaluates the rules, sets indexes and times, and checks who
//! may make a change. The records need [`grants::LEVEL`](super::grants::LEVEL).

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use prost::{Enumeration, Message};
use quorate_core::SortedSet;

use super::grants::ENTRY_BYTES;
use super::shared_map::{NameIndex, SharedMap};

/// The most bytes of all policies and tokens. Every node has all of them in memory.
pub const BYTES_MAX: usize = 8 << 20;
/// The memory that a policy or token takes beside its encoded fields.
const RECORD_BYTES: usize = 384;

/// The kind of resource that a [`Rule`] is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Enumeration)]
pub enum Resource {
    /// Services, by name.
    Service = 1,
    /// Nodes, by name.
    Node = 2,
    /// The keys of Consul's key-value store.
    Key = 3,
    /// Sessions, by the name of their node.
    Session = 4,
    /// Agents, by the name of their node.
    Agent = 5,
    /// Policies and tokens. The rule has no name.
    Acl = 6,
    /// Prepared queries, by name. Such a rule is never stored: the registry reads it from its policy's text.
    Query = 7,
}

/// The right that a [`Rule`] gives. Each includes the ones before it: as in Consul, `list` includes `read`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Enumeration)]
#[expect(missing_docs, reason = "the variants are Consul's")]
pub enum Disposition {
    Deny = 1,
    Read = 2,
    List = 3,
    Write = 4,
}

/// A right on the resources with one name or prefix.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Message)]
pub struct Rule {
    /// The kind of the resources.
    #[prost(enumeration = "Resource", required, tag = "1")]
    pub resource: i32,
    /// The name of the resources, or its beginning.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Whether `name` is a prefix.
    #[prost(bool, tag = "3")]
    pub is_prefix: bool,
    /// The right.
    #[prost(enumeration = "Disposition", required, tag = "4")]
    pub disposition: i32,
}

/// A named list of rules.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Policy {
    /// The UUID by which tokens name the policy.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The name, which the API keeps unique.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The operator's note.
    #[prost(string, tag = "3")]
    pub description: String,
    /// The rules as the client wrote them.
    #[prost(string, tag = "4")]
    pub text: String,
    /// The parsed rules.
    #[prost(message, repeated, tag = "5")]
    pub rules: Vec<Rule>,
    /// The datacenters in which the policy counts; empty for all.
    #[prost(string, repeated, tag = "6")]
    pub datacenters: Vec<String>,
    /// Consul's `CreateIndex`.
    #[prost(uint64, tag = "7")]
    pub create_index: u64,
    /// Consul's `ModifyIndex`.
    #[prost(uint64, tag = "8")]
    pub modify_index: u64,
}

/// A service or node whose usual rights a token has.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Identity {
    /// The name of the service or node.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The datacenters in which the identity counts; empty for all.
    #[prost(string, repeated, tag = "2")]
    pub datacenters: Vec<String>,
}

/// A secret that gives rights in the registry.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
#[prost(skip_debug)]
pub struct Token {
    /// The token's public id.
    #[prost(string, tag = "1")]
    pub accessor: String,
    /// The SHA-256 of the secret. No two tokens have the same.
    #[prost(bytes = "bytes", tag = "2")]
    pub secret_hash: Bytes,
    /// The operator's note.
    #[prost(string, tag = "3")]
    pub description: String,
    /// The ids of the token's policies. The id of a deleted policy stays here, and gives no right.
    #[prost(string, repeated, tag = "4")]
    pub policies: Vec<String>,
    /// Consul's `ServiceIdentities`.
    #[prost(message, repeated, tag = "5")]
    pub service_identities: Vec<Identity>,
    /// Consul's `NodeIdentities`.
    #[prost(message, repeated, tag = "6")]
    pub node_identities: Vec<Identity>,
    /// The time of creation, since the Unix epoch.
    #[prost(uint64, tag = "7")]
    pub created_at_ms: u64,
    /// The time of expiry, since the Unix epoch.
    #[prost(uint64, optional, tag = "8")]
    pub expires_at_ms: Option<u64>,
    /// The user that the token belongs to. The token is deleted with that user.
    #[prost(string, optional, tag = "9")]
    pub user: Option<String>,
    /// Consul's `Local`.
    #[prost(bool, tag = "10")]
    pub is_local: bool,
    /// Consul's `CreateIndex`.
    #[prost(uint64, tag = "11")]
    pub create_index: u64,
    /// Consul's `ModifyIndex`.
    #[prost(uint64, tag = "12")]
    pub modify_index: u64,
    /// The names of the token's roles. It has only their rights in the registry. Since level 21.
    #[prost(string, repeated, tag = "13")]
    pub roles: Vec<String>,
}

/// All policies and tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policies {
    /// The policies by id.
    pub policies: SharedMap<String, Arc<Policy>>,
    /// The tokens by accessor.
    pub tokens: SharedMap<String, Arc<Token>>,
    /// The index of the bootstrap; 0 before it.
    pub bootstrap_index: u64,
    by_secret: SharedMap<Bytes, Arc<Token>>,
    /// The ids of policies by their names in lower case.
    by_name: NameIndex,
    /// The accessors of tokens by their users, their roles, and the [times](time_key) of their expiry.
    by_user: NameIndex,
    by_role: NameIndex,
    by_expiry: NameIndex,
    /// The size that counts against [`BYTES_MAX`].
    bytes: usize,
}

/// A change of policies and tokens. The registry's API has checked that its client may make it.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct PolicyChange {
    /// The [version](crate::store::AuthTable::version) that the change was made from. At any other it gets `Conflict`.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// The policies that are created or replaced.
    #[prost(message, repeated, tag = "2")]
    pub set_policies: Vec<Policy>,
    /// The ids of the policies that are deleted.
    #[prost(string, repeated, tag = "3")]
    pub deleted_policies: Vec<String>,
    /// The tokens that are created or replaced.
    #[prost(message, repeated, tag = "4")]
    pub set_tokens: Vec<Token>,
    /// The accessors of the tokens that are deleted.
    #[prost(string, repeated, tag = "5")]
    pub deleted_tokens: Vec<String>,
    /// Replaces [`Policies::bootstrap_index`].
    #[prost(uint64, optional, tag = "6")]
    pub bootstrap_index: Option<u64>,
}

impl PolicyChange {
    pub(crate) fn links_roles(&self) -> bool {
        self.set_tokens.iter().any(|token| !token.roles.is_empty())
    }
}

impl Rule {
    /// A rule for one name, or for all names with a prefix.
    pub fn new(resource: Resource, name: &str, is_prefix: bool, disposition: Disposition) -> Self {
        Rule {
            resource: resource.into(),
            name: name.into(),
            is_prefix,
            disposition: disposition.into(),
        }
    }

    pub(crate) fn fault(&self) -> Option<&'static str> {
        let is_known = Resource::try_from(self.resource).is_ok_and(|it| it != Resource::Query)
            && Disposition::try_from(self.disposition).is_ok();
        (!is_known).then_some("a rule with an unknown resource or right")
    }
}

impl Policies {
    /// The token whose secret has this SHA-256. It may have expired.
    pub fn token_with_secret(&self, secret_hash: &[u8]) -> Option<&Arc<Token>> {
        self.by_secret.get(secret_hash)
    }

    /// The tokens that belong to a user.
    pub fn tokens_of<'a>(&'a self, user: &'a str) -> impl Iterator<Item = &'a Arc<Token>> {
        self.by_user.get(user).filter_map(|accessor| self.tokens.get(accessor))
    }

    /// The tokens that have a role.
    pub fn tokens_with_role<'a>(&'a self, role: &'a str) -> impl Iterator<Item = &'a Arc<Token>> {
        self.by_role.get(role).filter_map(|accessor| self.tokens.get(accessor))
    }

    /// The accessors of the tokens that have expired by a time.
    pub fn expired_tokens(&self, now_ms: u64) -> Vec<String> {
        self.by_expiry.up_to(time_key(now_ms)).cloned().collect()
    }

    /// The stored policy with a name, in any case.
    pub fn policy_named(&self, name: &str) -> Option<&Arc<Policy>> {
        self.policies.get(self.by_name.get(&name.to_ascii_lowercase()).next()?)
    }

    pub(crate) fn apply(&mut self, change: &PolicyChange) {
        for id in &change.deleted_policies {
            self.set_policy(id, None);
        }
        for policy in &change.set_policies {
            self.set_policy(&policy.id, Some(policy));
        }
        // Tokens may trade their secrets, so all old entries leave the indexes before a new one comes.
        let set = change.set_tokens.iter().map(|token| &token.accessor);
        let touched = SortedSet::from_iter(set.chain(&change.deleted_tokens));
        touched.iter().for_each(|accessor| self.index_token(accessor, false));
        for accessor in &change.deleted_tokens {
            self.tokens.remove(accessor);
        }
        for token in &change.set_tokens {
            // A decoded hash shares the bytes of its log entry, and would keep them in memory.
            let secret_hash = Bytes::copy_from_slice(&token.secret_hash);
            self.tokens
                .insert(token.accessor.clone(), Arc::new(Token { secret_hash, ..token.clone() }));
        }
        touched.iter().for_each(|accessor| self.index_token(accessor, true));
        self.bootstrap_index = change.bootstrap_index.unwrap_or(self.bootstrap_index);
    }

    fn set_policy(&mut self, id: &str, policy: Option<&Policy>) {
        let bytes = |it: &Policy| it.encoded_len() + ENTRY_BYTES * it.rules.len() + RECORD_BYTES;
        if let Some(old) = self.policies.get(id) {
            self.bytes -= bytes(old);
            self.by_name.set(&old.name.to_ascii_lowercase(), id, false);
            self.policies.remove(id);
        }
        if let Some(policy) = policy {
            self.bytes += bytes(policy);
            self.by_name.set(&policy.name.to_ascii_lowercase(), id, true);
            self.policies.insert(id.to_owned(), Arc::new(policy.clone()));
        }
    }

    /// Adds a stored token to the indexes and the size, or takes it out of them.
    fn index_token(&mut self, accessor: &str, is_present: bool) {
        let Some(token) = self.tokens.get(accessor) else { return };
        let entries = token.service_identities.len() + token.node_identities.len();
        let bytes =
            token.encoded_len() + ENTRY_BYTES * (entries + token.roles.len()) + RECORD_BYTES;
        if is_present {
            self.bytes += bytes;
            self.by_secret.insert(token.secret_hash.clone(), token.clone());
        } else {
            self.bytes -= bytes;
            self.by_secret.remove(&token.secret_hash);
        }
        token.user.iter().for_each(|user| self.by_user.set(user, accessor, is_present));
        token.roles.iter().for_each(|role| self.by_role.set(role, accessor, is_present));
        if let Some(end_ms) = token.expires_at_ms {
            self.by_expiry.set(&time_key(end_ms), accessor, is_present);
        }
    }

    /// The change that creates these records in an empty store.
    pub(crate) fn dump(&self) -> PolicyChange {
        PolicyChange {
            set_policies: self.policies.values().map(|it| Policy::clone(it)).collect(),
            set_tokens: self.tokens.values().map(|it| Token::clone(it)).collect(),
            bootstrap_index: (self.bootstrap_index > 0).then_some(self.bootstrap_index),
            ..PolicyChange::default()
        }
    }

    /// Describes why these records cannot be stored after a change, if they cannot.
    pub(crate) fn fault(&self, change: &PolicyChange) -> Option<&'static str> {
        if self.bytes > BYTES_MAX {
            Some("more than 8 MiB of policies and tokens")
        } else if self.by_secret.len() < self.tokens.len() {
            Some("two tokens with one secret")
        } else {
            let changed = change.set_policies.iter().filter_map(|it| self.policies.get(&it.id));
            changed.flat_map(|it| &it.rules).find_map(Rule::fault)
        }
    }
}

/// A time as a text that has the order of times.
fn time_key(time_ms: u64) -> String {
    format!("{time_ms:016x}")
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({:?})", self.accessor)
    }
}
