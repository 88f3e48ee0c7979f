//! Access control lists (ACLs): grants and denials on named resources, as the store keeps them.
//!
//! The stored numbers and names come from Kafka's protocol. The API that owns a resource decides what the ACLs permit there. The
//! store decides only who may change access, because every replica must check that when it applies the change.

use std::net::IpAddr;
use std::sync::Arc;

use prost::{Enumeration, Message, Oneof};
use quorate_core::{SortedMap, SortedSet};

use super::authorizer::AuthorizerChange;
use super::quota::QuotaChange;
use super::rotation::KeyRotation;
use super::scram::{Mechanism, Verifier};
use super::shared_map::SharedMap;
use crate::request::Level;

/// The feature level from which on a store may have verifiers and ACLs.
pub const LEVEL: Level = Level(9);
/// The feature that a cluster below [`LEVEL`] names in its refusal.
pub const BEFORE_LEVEL: &str = "ACLs and SCRAM before all members are upgraded to feature level 9";
/// A backup in etcd's format has each ACL in the bucket `auth`, under this prefix and a number.
pub const BACKUP_PREFIX: &[u8] = b"kafkaAcl";
/// The most ACLs of a cluster. Every node has all of them in memory.
pub const ACLS_MAX: usize = 16_384;
/// The longest name of a resource, and the longest principal.
pub const ACL_NAME_BYTES_MAX: usize = 1024;
/// What stands for all users, all hosts, or as a literal name for all resources of a type.
pub const WILDCARD: &str = "*";
/// What a principal has before its user's name.
pub const USER_PREFIX: &str = "User:";
/// The name of the only resource of the type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// What an ACL is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[expect(missing_docs, reason = "the variants are Kafka's")]
pub enum ResourceType {
    Topic = 2,
    Group = 3,
    Cluster = 4,
    TransactionalId = 5,
}

/// How an ACL's name is compared with a resource's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum Pattern {
    /// They are equal, or the ACL's is [`WILDCARD`].
    Literal = 3,
    /// The resource's begins with the ACL's.
    Prefixed = 4,
}

/// What a client does with a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[expect(missing_docs, reason = "the variants are Kafka's")]
pub enum Operation {
    All = 2,
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
}

/// Whether an ACL grants or denies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
pub enum Effect {
    /// The operation is refused, whatever other ACLs say.
    Deny = 2,
    /// The operation is permitted.
    Allow = 3,
}

/// One rule.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Message)]
pub struct Acl {
    /// The type of the resources.
    #[prost(enumeration = "ResourceType", tag = "1")]
    pub resource_type: i32,
    /// How `name` is compared.
    #[prost(enumeration = "Pattern", tag = "2")]
    pub pattern: i32,
    /// The name of the resources, or its beginning.
    #[prost(string, tag = "3")]
    pub name: String,
    /// `User:NAME` or `User:*`.
    #[prost(string, tag = "4")]
    pub principal: String,
    /// An IP address, a network such as `10.0.0.0/8`, or `*`.
    #[prost(string, tag = "5")]
    pub host: String,
    /// The operation.
    #[prost(enumeration = "Operation", tag = "6")]
    pub operation: i32,
    /// Whether it is allowed or denied.
    #[prost(enumeration = "Effect", tag = "7")]
    pub effect: i32,
}

/// All ACLs, by principal. A copy shares the ACLs of the principals that do not change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acls {
    by_principal: SharedMap<String, Arc<PrincipalAcls>>,
    count: usize,
}

/// The ACLs of one principal, by resource type and pattern.
pub type PrincipalAcls = SortedMap<(i32, i32), AclsByName>;
/// ACLs by their resource names.
pub type AclsByName = SortedMap<String, SortedSet<Acl>>;

/// A change of ACLs, verifiers, quotas, kept behaviours or the key for tokens. It needs the role `root`, or an ACL on the
/// cluster.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct AccessCommand {
    /// The client's IP address, for the hosts of ACLs.
    #[prost(string, tag = "1")]
    pub host: String,
    /// The change.
    #[prost(oneof = "AccessChange", tags = "2, 3, 4, 5, 6, 11, 15, 16")]
    pub change: Option<AccessChange>,
}

/// See [`AccessCommand`].
#[derive(Clone, PartialEq, Eq, Hash, Oneof)]
pub enum AccessChange {
    /// Adds the ACLs that do not exist.
    #[prost(message, tag = "2")]
    CreateAcls(AclList),
    /// Removes the ACLs that exist.
    #[prost(message, tag = "3")]
    DeleteAcls(AclList),
    /// Changes the verifiers of one user.
    #[prost(message, tag = "4")]
    Verifiers(VerifierChange),
    /// Sets and removes quotas.
    #[prost(message, tag = "5")]
    Quotas(QuotaChange),
    /// Ends these [earlier behaviours](crate::behaviours). No ACL permits it.
    #[prost(uint32, tag = "6")]
    Adopt(u32),
    /// Changes the revoked certificates. No ACL permits it.
    #[prost(message, tag = "11")]
    Revocations(super::certificates::RevocationChange),
    /// Changes the authorizers of members. No ACL permits it.
    #[prost(message, tag = "15")]
    Authorizers(AuthorizerChange),
    /// Replaces the key that signs tokens. No ACL permits it.
    #[prost(message, tag = "16")]
    RotateKey(KeyRotation),
}

/// Some ACLs.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct AclList {
    /// The ACLs.
    #[prost(message, repeated, tag = "1")]
    pub acls: Vec<Acl>,
}

/// Deletes and sets verifiers, and keeps the user's other credentials. A user that does not exist is added.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct VerifierChange {
    /// The user.
    #[prost(string, tag = "1")]
    pub user: String,
    /// The mechanisms whose verifiers are deleted. Each must have one.
    #[prost(enumeration = "Mechanism", repeated, tag = "2")]
    pub deleted: Vec<i32>,
    /// The new verifiers.
    #[prost(message, repeated, tag = "3")]
    pub set: Vec<Verifier>,
}

impl Acl {
    /// Why the ACL cannot be stored, if it cannot. One that can never match is refused: as a denial, it would protect nothing.
    pub fn fault(&self) -> Option<&'static str> {
        let user = self.principal.strip_prefix(USER_PREFIX).unwrap_or_default();
        Some(if ResourceType::try_from(self.resource_type).is_err() {
            "an ACL is for a topic, a group, the cluster or a transactional id"
        } else if Pattern::try_from(self.pattern).is_err() {
            "an ACL's pattern type is LITERAL or PREFIXED"
        } else if Operation::try_from(self.operation).is_err() {
            "an ACL's operation is not one that a client can do here"
        } else if Effect::try_from(self.effect).is_err() {
            "an ACL's permission type is ALLOW or DENY"
        } else if self.name.is_empty() {
            "an ACL's resource has no name"
        } else if self.name.len().max(self.principal.len()) > ACL_NAME_BYTES_MAX {
            "an ACL's resource name and principal have at most 1,024 bytes"
        } else if self.resource_type() == ResourceType::Cluster && self.name != CLUSTER_NAME {
            "the cluster's name in an ACL is kafka-cluster"
        } else if user.is_empty() {
            "an ACL's principal is User:NAME or User:*"
        } else if self.host != WILDCARD && network(&self.host).is_none() {
            "an ACL's host is an IP address, a network such as 10.0.0.0/8, or *"
        } else {
            return None;
        })
    }

    /// Whether the ACL's host matches. Without an address, a denial for any host counts, and an allowance only for all hosts.
    pub fn is_for(&self, address: Option<IpAddr>) -> bool {
        let Some(address) = address.map(|it| it.to_canonical()) else {
            return self.host == WILDCARD || self.effect() == Effect::Deny;
        };
        let has = |(first, length): (IpAddr, u32)| {
            let differing = match (first, address) {
                (IpAddr::V4(one), IpAddr::V4(other)) => {
                    u128::from(one.to_bits() ^ other.to_bits()) << 96
                }
                (IpAddr::V6(one), IpAddr::V6(other)) => one.to_bits() ^ other.to_bits(),
                _ => return false,
            };
            differing.leading_zeros() >= length
        };
        self.host == WILDCARD || network(&self.host).is_some_and(has)
    }
}

impl Acls {
    /// All ACLs, in the order of their principals.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        let by_name = self.by_principal.values().flat_map(|rules| rules.values());
        by_name.flat_map(SortedMap::values).flatten()
    }

    /// The ACLs that name a user, and the ACLs for all users.
    pub fn of_user(&self, user: &str) -> impl Iterator<Item = &Arc<PrincipalAcls>> {
        let rules = |user| self.by_principal.get(&format!("{USER_PREFIX}{user}"));
        [user, WILDCARD].map(rules).into_iter().flatten()
    }

    /// Whether an ACL allows a client an operation on the cluster, and no ACL denies it.
    pub(crate) fn permit_on_cluster(
        &self,
        operation: Operation,
        user: &str,
        address: IpAddr,
    ) -> bool {
        let kinds = self.of_user(user).flat_map(|rules| rules.iter());
        let effects: Vec<Effect> = kinds
            .filter(|((resource_type, _), _)| *resource_type == ResourceType::Cluster as i32)
            .filter_map(|(_, by_name)| by_name.get(CLUSTER_NAME))
            .flatten()
            .filter(|acl| [Operation::All, operation].contains(&acl.operation()))
            .filter(|acl| acl.is_for(Some(address)))
            .map(Acl::effect)
            .collect();
        !effects.is_empty() && !effects.contains(&Effect::Deny)
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn contains(&self, acl: &Acl) -> bool {
        let rules = self.by_principal.get(&acl.principal);
        let same = rules.and_then(|it| it.get(&(acl.resource_type, acl.pattern))?.get(&acl.name));
        same.is_some_and(|same| same.contains(acl))
    }

    /// Adds an ACL, unless it exists.
    pub fn insert(&mut self, acl: Acl) {
        self.set(std::slice::from_ref(&acl), true);
    }

    /// Adds or removes ACLs. Those of a principal are copied only once.
    pub(crate) fn set(&mut self, acls: &[Acl], are_present: bool) {
        let mut acls = Vec::from_iter(acls);
        acls.sort_unstable_by_key(|acl| &acl.principal);
        for run in acls.chunk_by(|one, next| one.principal == next.principal) {
            let principal = &run[0].principal;
            let known = self.by_principal.get(principal);
            let mut rules = known.map(|it| PrincipalAcls::clone(it)).unwrap_or_default();
            for acl in run {
                match are_present {
                    true => self.count += usize::from(index_acl(&mut rules, Acl::clone(acl))),
                    false => self.count -= usize::from(remove_acl(&mut rules, acl)),
                }
            }
            if rules.is_empty() {
                self.by_principal.remove(principal);
            } else {
                self.by_principal.insert(principal.clone(), Arc::new(rules));
            }
        }
    }
}

/// Returns whether the ACL is new.
pub(crate) fn index_acl(rules: &mut PrincipalAcls, acl: Acl) -> bool {
    let by_name = rules.entry((acl.resource_type, acl.pattern)).or_default();
    by_name.entry(acl.name.clone()).or_default().insert(acl)
}

/// Returns whether the ACL was there.
fn remove_acl(rules: &mut PrincipalAcls, acl: &Acl) -> bool {
    let kind = (acl.resource_type, acl.pattern);
    let Some(by_name) = rules.get_mut(&kind) else { return false };
    let Some(same) = by_name.get_mut(&acl.name) else { return false };
    let was_there = same.remove(acl);
    if same.is_empty() {
        by_name.remove(&acl.name);
    }
    if by_name.is_empty() {
        rules.remove(&kind);
    }
    was_there
}

/// An address, and how many of its first bits count.
fn network(host: &str) -> Option<(IpAddr, u32)> {
    let Some((first, length)) = host.split_once('/') else {
        return Some((host.parse::<IpAddr>().ok()?.to_canonical(), u128::BITS));
    };
    let first = first.parse::<IpAddr>().ok().filter(|it| it.to_canonical() == *it)?;
    let bits = if first.is_ipv4() { u32::BITS } else { u128::BITS };
    let length = Some(length).filter(|it| it.len() <= 3)?.parse().ok()?;
    (length <= bits).then_some((first, length))
}
