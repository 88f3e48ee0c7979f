//! A user's rules in the registry as grants.

use quorate_admin::command::CommandError;
use quorate_admin::users::{
    DIRECT, GrantEdit, GrantLanguage, ReadWrite, RolePlan, UserPlan, UserView, listed, verdict,
};
use quorate_admin::wire::{CheckUserRequest, CheckUserResponse, DescribeUserResponse, Grant};
use quorate_kv::auth::grants::KeyGrant;
use quorate_kv::auth::policy::{Disposition, Identity, Policies, Resource, Rule, Token};
use quorate_kv::auth::roles::RoleDefinition;
use quorate_kv::auth::{Access, Permission};
use quorate_kv::request::{KeyRange, RangeEnd};
use quorate_kv::store::AuthTable;
use quorate_registry::layout::{self, Section};
use quorate_registry::rights::{Decision, Rights, builtin, rules};

use crate::acl::time;

const KINDS: [&str; 4] = ["service", "node", "consul-key", "session"];
/// In the order of [`KINDS`].
const RESOURCES: [Resource; 4] =
    [Resource::Service, Resource::Node, Resource::Key, Resource::Session];

#[derive(Debug)]
pub(crate) struct RegistryGrants {
    pub(crate) datacenter: &'static str,
}

impl GrantLanguage for RegistryGrants {
    fn kinds(&self) -> &'static [&'static str] {
        &KINDS
    }

    fn describe(&self, user: UserView<'_>, found: &mut DescribeUserResponse) {
        let held = user.table.grants(user.name).map(|it| it.rules.clone()).unwrap_or_default();
        found.grants.extend(rules::normalize(held).iter().map(|it| as_grant(it, DIRECT)));
        let stored = user.table.policies();
        for token in stored.tokens_of(user.name) {
            let rights = token_rights(stored, token);
            found.grants.push(listed("consul-token", &token.accessor, &rights, "consul acl"));
        }
    }

    fn edit(&self, plan: &mut UserPlan<'_>, edit: GrantEdit<'_>) -> Result<bool, CommandError> {
        let (is_changed, notes) = edit_rules(&mut plan.grants()?.rules, edit)?;
        notes.into_iter().for_each(|note| plan.note(note));
        Ok(is_changed)
    }

    fn describe_role(&self, table: &AuthTable, role: &RoleDefinition, source: &str) -> Vec<Grant> {
        let mut grants = Vec::from_iter(role.grants.rules.iter().map(|it| as_grant(it, source)));
        if let Some(it) = &role.grants.consul {
            let links =
                links(table.policies(), &it.policies, &it.service_identities, &it.node_identities);
            if !links.is_empty() {
                grants.push(listed("consul-role", &it.id, &links.join(", "), source));
            }
        }
        grants
    }

    fn edit_role(&self, plan: &mut RolePlan, edit: GrantEdit<'_>) -> Result<bool, CommandError> {
        let (is_changed, notes) = edit_rules(&mut plan.role.grants.rules, edit)?;
        plan.role.grants.rules.sort_unstable();
        notes.into_iter().for_each(|note| plan.note(note));
        Ok(is_changed)
    }

    fn implied_rights(&self, user: UserView<'_>) -> Vec<Grant> {
        let direct = user.table.grants(user.name).into_iter().flat_map(|it| &it.keys);
        let mut found = Vec::new();
        for permission in direct.map(KeyGrant::permission) {
            found.extend(by_keys(&permission, "etcd keys of the user"));
        }
        for (name, role) in user.table.roles_of(&user.principal()) {
            let source = format!("etcd keys of role {name}");
            found.extend(role.permissions.iter().flat_map(|it| by_keys(it, &source)));
            let token = Token { roles: vec![name.clone()], ..Token::default() };
            let rights = Rights::of_token(user.table.clone(), &token, self.datacenter);
            let linked = rights.rules().filter(|rule| !role.grants.rules.contains(rule));
            found.extend(linked.map(|rule| as_grant(rule, &format!("role {name}"))));
        }
        found
    }

    fn check(
        &self,
        user: UserView<'_>,
        request: &CheckUserRequest,
    ) -> Result<CheckUserResponse, CommandError> {
        let (wanted, name) = ReadWrite::of_check(request)?;
        let access = if wanted.writes { Access::Write } else { Access::Read };
        let rights = Rights::of_user(user.table.clone(), &user.principal(), self.datacenter);
        let with_source = |rule: &Rule| {
            let is_own = user.table.grants(user.name).is_some_and(|it| it.rules.contains(rule));
            let roles = user.table.roles_of(&user.principal());
            match roles.iter().find(|(_, role)| role.grants.rules.contains(rule)) {
                _ if is_own => as_grant(rule, DIRECT),
                Some((name, _)) => as_grant(rule, &format!("role {name}")),
                None => as_grant(rule, "a policy or identity of a role"),
            }
        };
        let allowed =
            |reason: String| CheckUserResponse { is_allowed: true, reason, grants: Vec::new() };
        Ok(user.general_verdict().unwrap_or_else(|| {
            match rights.decide(access, resource_of(&request.kind), name) {
                Decision::Unlimited | Decision::AnyUser => allowed("every user may do this".into()),
                Decision::Keys(range) => allowed(format!(
                    "its rights on etcd keys cover {}",
                    String::from_utf8_lossy(&range.start)
                )),
                Decision::Rule(rule) => verdict(true, vec![with_source(&rule)]),
                Decision::Denied(rule) => verdict(false, rule.iter().map(with_source).collect()),
            }
        }))
    }
}

/// Gives or revokes one grant. Returns whether the rules have changed, and notes for the operator.
fn edit_rules(
    held: &mut Vec<Rule>,
    edit: GrantEdit<'_>,
) -> Result<(bool, Vec<&'static str>), CommandError> {
    let (resource, (name, is_prefix)) = (resource_of(edit.kind), edit.name_or_prefix()?);
    let name =
        if rules::ignores_case(resource) { name.to_ascii_lowercase() } else { name.to_owned() };
    let mut notes = Vec::new();
    if !edit.revokes && resource == Resource::Key && name.ends_with('/') && !is_prefix {
        notes.push("--consul-key without a final * names one key, and not the keys below it");
    }
    let place = held
        .iter()
        .position(|it| it.resource() == resource && it.name == name && it.is_prefix == is_prefix);
    let had = place.map_or(ReadWrite::NONE, |at| rights_of(&held.remove(at)));
    let has = edit.applied_to(had);
    let disposition = match (has.reads, has.writes) {
        (true, true) => Disposition::Write,
        (true, false) => Disposition::Read,
        (false, true) => {
            return Err(
                edit.invalid("in the registry, the right to write includes the right to read")
            );
        }
        (false, false) => return Ok((has != had, notes)),
    };
    let rule = Rule::new(resource, &name, is_prefix, disposition);
    if held.iter().any(|other| limits(&rule, other) || limits(other, &rule)) {
        notes.push("in the registry the longest match decides, so a read-only grant limits a grant on a shorter prefix");
    }
    held.push(rule);
    Ok((has != had, notes))
}

/// The rights in the registry that a permission on etcd keys gives, as [`Rights::decide`] finds them.
fn by_keys(Permission { range, access }: &Permission, source: &str) -> Vec<Grant> {
    let (reads, writes) = (access.includes(Access::Read), access.includes(Access::Write));
    let line = |kind, name: &str| listed(kind, name, ReadWrite { reads, writes }.words(), source);
    let covers = |keys: &KeyRange| range.within(keys).as_ref() == Some(keys);
    let mut found = Vec::new();
    for (kind, section) in [("service", Section::Instance), ("consul-key", Section::Value)] {
        let Some(keys) = range.within(&section.tree("")) else { continue };
        let name =
            |key: &[u8]| Section::of(key).filter(|it| it.0 == section).map(|it| it.1.to_owned());
        let first = name(&keys.start).unwrap_or_default();
        let names = match &keys.end {
            RangeEnd::Single => first,
            RangeEnd::Before(end) if keys != section.tree(&first) => {
                format!("[{first}, {})", name(end).as_deref().unwrap_or("the end"))
            }
            _ => format!("{first}*"),
        };
        found.push(line(kind, &names));
    }
    found.extend(covers(&layout::catalog()).then(|| line("node", "*")));
    found.extend(covers(&Section::Session.tree("")).then(|| line("session", "*")));
    found
}

/// The policies and identities of a token or a role, in words.
fn links(
    stored: &Policies,
    ids: &[String],
    services: &[Identity],
    nodes: &[Identity],
) -> Vec<String> {
    let policies = ids.iter().filter_map(|id| builtin::policy(stored, id));
    let mut parts: Vec<String> = policies.map(|it| format!("policy {}", it.name)).collect();
    for (kind, identities) in [("service", services), ("node", nodes)] {
        parts.extend(identities.iter().map(|it| format!("{kind} identity {}", it.name)));
    }
    parts
}

/// A token's policies, identities, roles and expiry, for a list of grants.
fn token_rights(stored: &Policies, token: &Token) -> String {
    let mut parts =
        links(stored, &token.policies, &token.service_identities, &token.node_identities);
    parts.extend(token.roles.iter().map(|name| format!("role {name}")));
    if parts.is_empty() {
        return ReadWrite::NONE.words().into();
    }
    parts.extend(token.expires_at_ms.map(|end_ms| format!("until {}", time::format(end_ms))));
    parts.join(", ")
}

/// Whether a rule takes a right from some names that a wider rule gives.
fn limits(narrow: &Rule, wide: &Rule) -> bool {
    narrow.resource == wide.resource
        && wide.is_prefix
        && narrow.name.starts_with(&wide.name)
        && narrow.disposition < wide.disposition
}

fn resource_of(kind: &str) -> Resource {
    KINDS.iter().position(|known| *known == kind).map_or(Resource::Service, |at| RESOURCES[at])
}

fn rights_of(rule: &Rule) -> ReadWrite {
    ReadWrite {
        reads: rules::allows(rule, Access::Read),
        writes: rules::allows(rule, Access::Write),
    }
}

fn as_grant(rule: &Rule, source: &str) -> Grant {
    let other = if rule.resource() == Resource::Acl { "consul-acl" } else { "consul-agent" };
    let kind = RESOURCES.iter().position(|it| *it == rule.resource()).map_or(other, |at| KINDS[at]);
    listed(
        kind,
        &format!("{}{}", rule.name, if rule.is_prefix { "*" } else { "" }),
        if rule.disposition() == Disposition::Deny { "deny all" } else { rights_of(rule).words() },
        source,
    )
}
