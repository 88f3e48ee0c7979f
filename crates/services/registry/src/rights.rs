//! Decides what a caller may do in the registry.
//!
//! | caller | its rights |
//! |---|---|
//! | a token | the rules of its policies and identities |
//! | a user | the rules that were granted to it, and its permissions on the etcd keys of the records |
//! | both | also the rules, policies and identities of its roles |
//!
//! One rule decides, as in Consul: see [`rules`]. A rule that denies also overrides a user's permissions on etcd keys.
//! A token is no user, so it has no right in another API.

pub mod builtin;
mod host;
pub mod rules;
mod writes;

use std::sync::Arc;

use quorate_kv::auth::policy::{Disposition, Policy, Resource, Rule, Token};
use quorate_kv::auth::{Access, Principal, ROOT};
use quorate_kv::request::KeyRange;
use quorate_kv::store::{AuthTable, Role};

use crate::layout::{self, Section};
use crate::nodes::{self, local_id, node_of};
use crate::records::Check;
use crate::topic::fold;
pub use host::HostRights;

/// The rights of one caller, by one version of the users. An `access` is always `Read` or `Write`.
#[derive(Clone, Debug)]
pub struct Rights {
    table: Arc<AuthTable>,
    user: Option<Principal>,
    is_unlimited: bool,
    /// The [normalized](rules::normalize) rules of the user, or of the token's identities.
    own: Vec<Rule>,
    policies: Vec<Arc<Policy>>,
    roles: Vec<Arc<Role>>,
}

/// The grant that decides a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Allowed, because authentication is off or the user has the role `root`.
    Unlimited,
    /// Allowed to every user.
    AnyUser,
    /// Allowed by this rule.
    Rule(Rule),
    /// Allowed by the user's permissions on these etcd keys.
    Keys(KeyRange),
    /// Denied by this rule, or because no grant matches.
    Denied(Option<Rule>),
}

/// A right that a caller lacks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no grant allows to {action} {resource}")]
pub struct MissingRight {
    /// `read` or `write`.
    pub action: &'static str,
    /// The kind and the name of the resource.
    pub resource: String,
}

impl Decision {
    /// Whether the request is allowed.
    pub fn is_allowed(&self) -> bool {
        !matches!(self, Decision::Denied(_))
    }
}

impl MissingRight {
    /// Fails unless `is_allowed`. An empty `name` is left out.
    pub fn unless(is_allowed: bool, access: Access, kind: &str, name: &str) -> Result<(), Self> {
        if is_allowed {
            return Ok(());
        }
        let action = if access == Access::Read { "read" } else { "write" };
        Err(MissingRight {
            action,
            resource: if name.is_empty() { kind.into() } else { format!("{kind} {name:?}") },
        })
    }
}

impl Rights {
    /// The rights of a user in a datacenter. A login that is no longer valid has none.
    pub fn of_user(table: Arc<AuthTable>, user: &Principal, datacenter: &str) -> Self {
        let is_unlimited = !table.is_enabled() || table.has_role(user, ROOT);
        let roles = table.roles_of(user).into_iter().map(|(_, role)| role.clone()).collect();
        let user = table.is_valid(user).then(|| user.clone());
        let grants = user.as_ref().and_then(|user| table.grants(&user.user));
        let own = grants.map(|it| it.rules.clone()).unwrap_or_default();
        Rights { user, is_unlimited, ..Rights::of(table, own, &[], roles, datacenter) }
    }

    /// The rights of a token in a datacenter.
    pub fn of_token(table: Arc<AuthTable>, token: &Token, datacenter: &str) -> Self {
        let own =
            builtin::identity_rules(&token.service_identities, &token.node_identities, datacenter);
        let roles = token.roles.iter().filter_map(|name| table.role(name)).cloned().collect();
        Rights::of(table, own, &token.policies, roles, datacenter)
    }

    /// The rights that some rules, the policies with these ids, and some roles give together.
    fn of(
        table: Arc<AuthTable>,
        mut own: Vec<Rule>,
        policies: &[String],
        roles: Vec<Arc<Role>>,
        datacenter: &str,
    ) -> Self {
        let mut ids = Vec::from_iter(policies);
        for role in roles.iter().filter_map(|it| it.grants.consul.as_ref()) {
            ids.extend(&role.policies);
            own.extend(builtin::identity_rules(
                &role.service_identities,
                &role.node_identities,
                datacenter,
            ));
        }
        let policies = ids.into_iter().filter_map(|id| builtin::policy(table.policies(), id));
        let policies: Vec<Arc<Policy>> =
            policies.filter(|it| counts_in(datacenter, &it.datacenters)).cloned().collect();
        // Earlier versions have stored the names of nodes as they were written.
        for resource in [Resource::Node, Resource::Session, Resource::Agent] {
            let stored = policies.iter().flat_map(|it| rules::under(&it.rules, resource, ""));
            own.extend(
                stored.filter(|it| it.name.bytes().any(|byte| byte.is_ascii_uppercase())).cloned(),
            );
        }
        let own = rules::normalize(own);
        Rights { is_unlimited: !table.is_enabled(), table, user: None, own, policies, roles }
    }

    /// Adds the rules about prepared queries, which `parse` reads from a policy's text. Earlier versions have accepted such rules
    /// without storing them, and would refuse a stored one.
    pub fn with_query_rules(mut self, parse: fn(&str) -> Vec<Rule>) -> Self {
        for policy in &self.policies {
            if policy.id == builtin::MANAGEMENT {
                self.own.push(Rule::new(Resource::Query, "", true, Disposition::Write));
            } else {
                self.own.extend(parse(&policy.text));
            }
        }
        Rights { own: rules::normalize(self.own), ..self }
    }

    /// Decides about a query's name, after [`Rights::with_query_rules`]. A user needs the right on that service.
    pub fn may_query(&self, access: Access, name: &str) -> bool {
        self.may(
            access,
            if self.user.is_some() { Resource::Service } else { Resource::Query },
            name,
        )
    }

    /// The users that these rights were taken from.
    pub fn table(&self) -> &Arc<AuthTable> {
        &self.table
    }

    /// All rules that count for the caller.
    pub fn rules(&self) -> impl Iterator<Item = &Rule> {
        self.lists().flatten()
    }

    /// Decides a request on a resource. Sessions and agents have the name of their node, and `Acl` has the empty name.
    pub fn decide(&self, access: Access, resource: Resource, name: &str) -> Decision {
        if self.is_unlimited {
            return Decision::Unlimited;
        }
        let rule = self.rule(resource, name);
        match rule {
            Some(rule) if rules::allows(rule, access) => return Decision::Rule(rule.clone()),
            Some(rule) if is_denial(rule) => return Decision::Denied(Some(rule.clone())),
            _ => {}
        }
        let ranges = match resource {
            Resource::Node | Resource::Agent if access == Access::Read && self.user.is_some() => {
                return Decision::AnyUser;
            }
            Resource::Service => {
                vec![only(Section::Instance, name), only(Section::Instance, &fold(name))]
            }
            Resource::Key => vec![only(Section::Value, name)],
            _ => Vec::from_iter(keys_of(resource)),
        };
        let permitted = ranges.into_iter().find(|range| self.has_keys(access, range));
        permitted.map_or_else(|| Decision::Denied(rule.cloned()), Decision::Keys)
    }

    /// Whether [`Rights::decide`] allows a request.
    pub fn may(&self, access: Access, resource: Resource, name: &str) -> bool {
        self.decide(access, resource, name).is_allowed()
    }

    /// Whether the caller has a right on all names with a prefix. Only keys may have another prefix than the empty one.
    pub fn may_all(&self, access: Access, resource: Resource, prefix: &str) -> bool {
        if self.is_unlimited {
            return true;
        }
        let matching = self.lists().flat_map(|list| rules::matching(list, resource, prefix));
        let widest = rules::deciding(matching.filter(|rule| rule.is_prefix));
        let mut concerned = self.rules_under(resource, prefix).chain(widest);
        let keys = if resource == Resource::Key {
            Some(Section::Value.tree(prefix))
        } else {
            keys_of(resource)
        };
        if keys.is_some_and(|keys| self.has_keys(access, &keys)) {
            return !concerned.any(is_denial);
        }
        widest.is_some() && concerned.all(|rule| rules::allows(rule, access))
    }

    /// Whether the caller has any right on a resource of this kind.
    pub fn has_any(&self, resource: Resource) -> bool {
        let meets = |(user, keys): (&Principal, KeyRange)| self.table.permits_any(user, &keys);
        self.is_unlimited
            || self.has_rule(Access::Read, resource)
            || self.user.as_ref().zip(keys_of(resource)).is_some_and(meets)
    }

    /// Decides about an instance; `service` is none if it does not exist. A permission on ids must also match the service's name.
    pub fn may_instance(&self, access: Access, id: &str, service: Option<&str>) -> bool {
        let has_id = || self.has_keys(access, &only(Section::Instance, local_id(id)));
        match service.map(|name| self.decide(access, Resource::Service, name)) {
            None => self.has_rule(access, Resource::Service) || has_id(),
            Some(Decision::Keys(_)) => has_id(),
            Some(decision) => decision.is_allowed(),
        }
    }

    /// Whether the caller sees a check. The right to read an instance includes its health.
    pub fn sees_check(&self, id: &str, check: &Check) -> bool {
        self.may_check(Access::Read, id, &check.service)
            || !check.is_of_node()
                && self.may_instance(Access::Read, &check.instance, Some(&check.service))
    }

    /// Decides about a node by its key.
    pub fn may_node(&self, access: Access, node: &str) -> bool {
        self.may(access, Resource::Node, nodes::name(node))
    }

    /// Whether the caller may read every node.
    pub fn sees_all_nodes(&self) -> bool {
        self.may_all(Access::Read, Resource::Node, "")
            || self.user.is_some() && !self.rules_under(Resource::Node, "").any(is_denial)
    }

    /// Decides about a session on a node. `node` is empty for the shared node.
    pub fn may_session(&self, access: Access, id: &str, node: &str) -> bool {
        match self.decide(access, Resource::Session, nodes::name(node)) {
            Decision::Denied(rule) => {
                !rule.as_ref().is_some_and(is_denial)
                    && self.has_keys(access, &only(Section::Session, id))
            }
            _ => true,
        }
    }

    /// Decides about a check. `service` is empty for a check of the node.
    fn may_check(&self, access: Access, id: &str, service: &str) -> bool {
        let (node, id) = (nodes::name(node_of(id)), local_id(id));
        let has_id = |id: &str| self.has_keys(access, &only(Section::Check, id));
        let (resource, name) =
            if service.is_empty() { (Resource::Node, node) } else { (Resource::Service, service) };
        match self.decide(access, resource, name) {
            Decision::Denied(Some(rule)) if is_denial(&rule) => false,
            // The default id of a check begins with `service:`.
            Decision::Denied(_) => {
                has_id(id)
                    && (service.is_empty()
                        || has_id(service)
                        || has_id(&format!("service:{service}")))
            }
            Decision::Keys(_) => has_id(id),
            _ => true,
        }
    }

    fn lists(&self) -> impl Iterator<Item = &[Rule]> {
        let of_roles = self.roles.iter().map(|role| &role.grants.rules[..]);
        self.policies.iter().map(|policy| &policy.rules[..]).chain(of_roles).chain([&self.own[..]])
    }

    fn rule(&self, resource: Resource, name: &str) -> Option<&Rule> {
        let folded = rules::ignores_case(resource).then(|| fold(name));
        let name = folded.as_deref().unwrap_or(name);
        rules::deciding(self.lists().flat_map(|list| rules::matching(list, resource, name)))
    }

    /// The rules whose names have a prefix. Each is replaced by the strongest rule for the same names.
    fn rules_under<'a>(
        &'a self,
        resource: Resource,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Rule> {
        self.lists().flat_map(move |list| rules::under(list, resource, prefix)).filter_map(
            move |rule| {
                let matching =
                    self.lists().flat_map(|list| rules::matching(list, resource, &rule.name));
                rules::deciding(matching.filter(|other| other.is_prefix == rule.is_prefix))
            },
        )
    }

    fn has_rule(&self, access: Access, resource: Resource) -> bool {
        self.rules_under(resource, "").any(|rule| rules::allows(rule, access))
    }

    fn has_keys(&self, access: Access, range: &KeyRange) -> bool {
        self.is_unlimited
            || self.user.as_ref().is_some_and(|user| self.table.permits_all(user, access, range))
    }
}

/// The etcd keys that stand for all resources of a kind. A check of the node counts for the whole catalog.
fn keys_of(resource: Resource) -> Option<KeyRange> {
    match resource {
        Resource::Service | Resource::Node => Some(layout::catalog()),
        Resource::Key => Some(Section::Value.tree("")),
        Resource::Session => Some(Section::Session.tree("")),
        Resource::Agent | Resource::Acl | Resource::Query => None,
    }
}

fn only(section: Section, name: &str) -> KeyRange {
    KeyRange::only(&section.key(name))
}

fn is_denial(rule: &Rule) -> bool {
    rule.disposition() == Disposition::Deny
}

fn counts_in(datacenter: &str, datacenters: &[String]) -> bool {
    datacenters.is_empty() || datacenters.iter().any(|name| name == datacenter)
}
