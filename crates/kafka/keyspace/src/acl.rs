//! What Kafka's ACLs permit. Root [stores](quorate_kv::auth::acl) them with the users.
//!
//! An operation is permitted if an ACL allows it and none denies it. An ACL counts if its principal, host and resource all match.
//! A client without a login is `User:ANONYMOUS`. Of the ACLs for `User:*`, only the denials count for it.

use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use quorate_core::SortedMap;
use quorate_kv::auth::Principal;
use quorate_kv::auth::acl::{
    Acl, Acls, AclsByName, Effect, Operation, Pattern, PrincipalAcls, ResourceType, USER_PREFIX,
    WILDCARD,
};
use quorate_kv::auth::quota::ANONYMOUS;
use quorate_kv::store::AuthTable;

/// A set of operations: one bit for each, at its number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Operations(pub i32);

/// The ACLs that count for one client.
#[derive(Clone, Debug)]
pub struct ClientAcls {
    rules: Vec<Arc<PrincipalAcls>>,
    address: Option<IpAddr>,
    is_anonymous: bool,
    /// If present, the client may do everything with all other resources.
    guarded: Option<GuardedResources>,
}

/// The resources that some ACL is about, whatever its principal. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct GuardedResources(Arc<PrincipalAcls>);

impl GuardedResources {
    /// Reads all ACLs, also those of roles.
    pub fn of(users: &AuthTable) -> Self {
        let mut names = PrincipalAcls::new();
        let of_roles = users.roles().flat_map(|(_, role)| &role.grants.acls);
        for acl in users.acls().iter().chain(of_roles) {
            let by_name = names.entry((acl.resource_type, acl.pattern)).or_default();
            by_name.entry(acl.name.clone()).or_default();
        }
        GuardedResources(Arc::new(names))
    }

    /// Whether an ACL is about a resource.
    pub fn has(&self, resource_type: ResourceType, name: &str) -> bool {
        let names = |pattern: Pattern| self.0.get(&(resource_type as i32, pattern as i32));
        names(Pattern::Literal).is_some_and(|it| it.contains_key(name) || it.contains_key(WILDCARD))
            || names(Pattern::Prefixed)
                .is_some_and(|it| with_prefixes_of(it, name).next().is_some())
    }
}

impl Operations {
    /// Every operation.
    pub const ALL: Operations = Operations(i32::MAX);

    /// Whether the set includes an operation.
    pub fn has(self, operation: Operation) -> bool {
        self.0 & 1 << operation as i32 != 0
    }
}

impl ClientAcls {
    /// The ACLs for a user at an address. Without an address, they allow only what the user may do from everywhere.
    pub fn new(acls: &Acls, user: &str, address: Option<IpAddr>) -> Self {
        let rules = acls.of_user(user).cloned().collect();
        ClientAcls { rules, address, is_anonymous: false, guarded: None }
    }

    /// The ACLs for a client without a login.
    pub fn anonymous(acls: &Acls, address: Option<IpAddr>) -> Self {
        ClientAcls { is_anonymous: true, ..ClientAcls::new(acls, ANONYMOUS, address) }
    }

    /// Also permits everything with the resources that no ACL is about.
    pub fn permit_all_but(&mut self, guarded: GuardedResources) {
        self.guarded = Some(guarded);
    }

    /// Whether any ACL allows the client something.
    pub fn has_allowance(&self) -> bool {
        let by_name = self.rules.iter().flat_map(|rules| rules.values());
        let mut all = by_name.flat_map(SortedMap::values).flatten();
        all.any(|acl| acl.effect() == Effect::Allow && self.counts(acl))
    }

    /// Also counts the ACLs of a login's roles.
    pub fn with_roles(mut self, users: &AuthTable, login: &Principal) -> Self {
        self.rules.extend(users.roles_of(login).iter().filter_map(|(_, role)| role.acls.clone()));
        self
    }

    /// Also counts the ACLs of another name of the client, such as the subject of its certificate.
    pub fn add_principal(&mut self, acls: &Acls, name: &str) {
        for rules in acls.of_user(name) {
            if !self.rules.iter().any(|known| Arc::ptr_eq(known, rules)) {
                self.rules.push(rules.clone());
            }
        }
    }

    /// The operations that the client may do with a resource.
    pub fn operations(&self, resource_type: ResourceType, name: &str) -> Operations {
        if self.guarded.as_ref().is_some_and(|it| !it.has(resource_type, name)) {
            return Operations::ALL;
        }
        let (mut allowed, mut denied) = (0, 0);
        for acl in self.matching(resource_type, name) {
            match acl.effect() {
                Effect::Allow => allowed |= operations_of(acl),
                Effect::Deny => denied |= operations_of(acl),
            }
        }
        Operations(allowed & !denied)
    }

    /// Whether the client may do an operation with any resource of a type, whether that exists or not.
    pub fn permit_any(&self, resource_type: ResourceType, operation: Operation) -> bool {
        let permit = |name: &str| self.operations(resource_type, name).has(operation);
        let names = |pattern| self.by_name(resource_type, pattern).flat_map(SortedMap::keys);
        // A prefix with a zero after it stands for the names that no narrower ACL matches.
        permit("\0")
            || names(Pattern::Literal).any(|name| name != WILDCARD && permit(name))
            || names(Pattern::Prefixed).any(|name| permit(&format!("{name}\0")))
    }

    /// The ACLs that allow or deny the client an operation with a resource.
    pub fn about<'a>(
        &'a self,
        resource_type: ResourceType,
        name: &'a str,
        operation: Operation,
    ) -> Vec<&'a Acl> {
        self.matching(resource_type, name)
            .filter(|acl| Operations(operations_of(acl)).has(operation))
            .collect()
    }

    fn matching<'a>(
        &'a self,
        resource_type: ResourceType,
        name: &'a str,
    ) -> impl Iterator<Item = &'a Acl> {
        let literal = self.by_name(resource_type, Pattern::Literal);
        let literal = literal.flat_map(move |it| [it.get(name), it.get(WILDCARD)]).flatten();
        let prefixed = self.by_name(resource_type, Pattern::Prefixed);
        let matching =
            literal.chain(prefixed.flat_map(move |it| with_prefixes_of(it, name))).flatten();
        matching.filter(move |acl| self.counts(acl))
    }

    fn counts(&self, acl: &Acl) -> bool {
        let needs_login = || {
            acl.effect() == Effect::Allow
                && acl.principal.strip_prefix(USER_PREFIX) == Some(WILDCARD)
        };
        acl.is_for(self.address) && !(self.is_anonymous && needs_login())
    }

    fn by_name(&self, of: ResourceType, pattern: Pattern) -> impl Iterator<Item = &AclsByName> {
        self.rules.iter().filter_map(move |rules| rules.get(&(of as i32, pattern as i32)))
    }
}

/// The values whose keys are prefixes of a name. Each step finds one, or shortens the name to what it shares with a key.
fn with_prefixes_of<'a, T>(
    map: &'a SortedMap<String, T>,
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

/// The operations that an ACL allows or denies. Only an ACL that allows implies another operation.
fn operations_of(acl: &Acl) -> i32 {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let own = 1 << acl.operation() as i32;
    match (acl.operation(), acl.effect()) {
        (All, _) => Operations::ALL.0,
        (Read | Write | Delete | Alter, Effect::Allow) => own | 1 << Describe as i32,
        (AlterConfigs, Effect::Allow) => own | 1 << DescribeConfigs as i32,
        _ => own,
    }
}
