//! Kafka's access control lists. The enums have the numbers of Kafka's protocol.
//!
//! An operation is permitted if an ACL allows it and none denies it. An ACL counts if its principal, host and resource all match.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use prost::{Enumeration, Message};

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

/// Kafka's permission type.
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

/// A set of operations: one bit for each, at its number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Operations(pub i32);

/// All ACLs, by principal. A copy shares the ACLs of the principals that do not change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acls {
    by_principal: BTreeMap<String, Arc<Rules>>,
    count: usize,
}

/// The ACLs that count for one client.
#[derive(Clone, Debug)]
pub struct ClientAcls {
    /// Those of its user, and those of all users.
    rules: Vec<Arc<Rules>>,
    /// None if it is not known.
    address: Option<IpAddr>,
}

/// The ACLs of one principal, by resource type and pattern.
type Rules = BTreeMap<(i32, i32), ByName>;
type ByName = BTreeMap<String, BTreeSet<Acl>>;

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

    /// Without an address, a denial for any host counts, and an allowance only for all hosts.
    fn is_for(&self, address: Option<IpAddr>) -> bool {
        let Some(address) = address else {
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

    /// The operations that it allows or denies. Only an allowance implies another operation.
    fn operations(&self) -> i32 {
        use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let own = 1 << self.operation() as i32;
        match (self.operation(), self.effect()) {
            (All, _) => Operations::ALL.0,
            (Read | Write | Delete | Alter, Effect::Allow) => own | 1 << Describe as i32,
            (AlterConfigs, Effect::Allow) => own | 1 << DescribeConfigs as i32,
            _ => own,
        }
    }
}

impl Operations {
    /// Every operation.
    pub const ALL: Operations = Operations(i32::MAX);

    /// Whether it includes an operation.
    pub fn has(self, operation: Operation) -> bool {
        self.0 & 1 << operation as i32 != 0
    }
}

impl Acls {
    /// All ACLs, in the order of their principals.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        let by_name = self.by_principal.values().flat_map(|rules| rules.values());
        by_name.flat_map(BTreeMap::values).flatten()
    }

    /// The ACLs that count for a user at an address.
    pub fn of_client(&self, user: &str, address: IpAddr) -> ClientAcls {
        ClientAcls { address: Some(address.to_canonical()), ..self.of_user(user) }
    }

    /// The same for a user at an unknown address. They allow only what it may do from everywhere.
    pub fn of_user(&self, user: &str) -> ClientAcls {
        let rules = |user| self.by_principal.get(&format!("{USER_PREFIX}{user}")).cloned();
        let rules = [user, WILDCARD].into_iter().filter_map(rules).collect();
        ClientAcls { rules, address: None }
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn contains(&self, acl: &Acl) -> bool {
        let rules = self.by_principal.get(&acl.principal);
        let same = rules.and_then(|it| it.get(&(acl.resource_type, acl.pattern))?.get(&acl.name));
        same.is_some_and(|same| same.contains(acl))
    }

    pub(crate) fn insert(&mut self, acl: Acl) {
        let rules = Arc::make_mut(self.by_principal.entry(acl.principal.clone()).or_default());
        let by_name = rules.entry((acl.resource_type, acl.pattern)).or_default();
        self.count += usize::from(by_name.entry(acl.name.clone()).or_default().insert(acl));
    }

    pub(crate) fn remove(&mut self, acl: &Acl) {
        let kind = (acl.resource_type, acl.pattern);
        let Some(rules) = self.by_principal.get_mut(&acl.principal) else { return };
        let rules = Arc::make_mut(rules);
        let Some(by_name) = rules.get_mut(&kind) else { return };
        let Some(same) = by_name.get_mut(&acl.name) else { return };
        self.count -= usize::from(same.remove(acl));
        if same.is_empty() {
            by_name.remove(&acl.name);
        }
        if by_name.is_empty() {
            rules.remove(&kind);
        }
        if rules.is_empty() {
            self.by_principal.remove(&acl.principal);
        }
    }
}

impl ClientAcls {
    /// The operations that the client may do with a resource.
    pub fn operations(&self, resource_type: ResourceType, name: &str) -> Operations {
        let literal = self.by_name(resource_type, Pattern::Literal);
        let literal = literal.flat_map(|it| [it.get(name), it.get(WILDCARD)]).flatten();
        let prefixed = self.by_name(resource_type, Pattern::Prefixed);
        let matching = literal.chain(prefixed.flat_map(|it| with_prefixes_of(it, name))).flatten();
        let (mut allowed, mut denied) = (0, 0);
        for acl in matching.filter(|acl| acl.is_for(self.address)) {
            match acl.effect() {
                Effect::Allow => allowed |= acl.operations(),
                Effect::Deny => denied |= acl.operations(),
            }
        }
        Operations(allowed & !denied)
    }

    /// Whether the client may do an operation with any resource of a type, whether that exists or not.
    pub fn permit_any(&self, resource_type: ResourceType, operation: Operation) -> bool {
        let permit = |name: &str| self.operations(resource_type, name).has(operation);
        let names = |pattern| self.by_name(resource_type, pattern).flat_map(BTreeMap::keys);
        // A prefix with a zero after it stands for the names that no narrower ACL matches.
        permit("\0")
            || names(Pattern::Literal).any(|name| name != WILDCARD && permit(name))
            || names(Pattern::Prefixed).any(|name| permit(&format!("{name}\0")))
    }

    fn by_name(&self, of: ResourceType, pattern: Pattern) -> impl Iterator<Item = &ByName> {
        self.rules.iter().filter_map(move |rules| rules.get(&(of as i32, pattern as i32)))
    }
}

/// The values whose keys are prefixes of a name. Each step finds one, or shortens the name to what it shares with a key.
fn with_prefixes_of<'a, T>(
    map: &'a BTreeMap<String, T>,
    mut name: &'a str,
) -> impl Iterator<Item = &'a T> {
    std::iter::from_fn(move || {
        while !name.is_empty() {
            let upto = (Bound::Unbounded, Bound::Included(name));
            let (key, value) = map.range::<str, _>(upto).next_back()?;
            let shared = key.bytes().zip(name.bytes()).take_while(|(a, b)| a == b).count();
            let is_prefix = shared == key.len();
            name = &name[..name.floor_char_boundary(shared.saturating_sub(is_prefix.into()))];
            if is_prefix {
                return Some(value);
            }
        }
        None
    })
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
