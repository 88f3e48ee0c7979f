//! A user's ACLs as grants. A grant becomes the ACLs that stock clients need for its resource, from all hosts.

use std::net::IpAddr;

use quorate_admin::command::CommandError;
use quorate_admin::users::{
    DIRECT, GrantEdit, GrantLanguage, ReadWrite, RolePlan, UserPlan, UserView, listed, verdict,
};
use quorate_admin::wire::{CheckUserRequest, CheckUserResponse, DescribeUserResponse, Grant};
use quorate_kafka_catalog::is_topic_name;
use quorate_kafka_keyspace::acl::{ClientAcls, GuardedResources};
use quorate_kv::auth::ROOT;
use quorate_kv::auth::acl::{
    Acl, CLUSTER_NAME, Effect, Operation, Pattern, ResourceType, USER_PREFIX, WILDCARD,
};
use quorate_kv::auth::grants::LoginKind;
use quorate_kv::auth::quota::ANONYMOUS;
use quorate_kv::auth::roles::{ROLE_PREFIX, RoleDefinition};
use quorate_kv::store::AuthTable;

const TOPIC: &str = "topic";
const GROUP: &str = "group";
const TRANSACTIONAL_ID: &str = "transactional-id";
const CLUSTER: &str = "cluster";
const ONLY_BY_ACL: &str =
    "only `quorate acl` changes the ACLs on the cluster, and those for all users";
const OPERATIONS: [(Operation, &str); 10] = [
    (Operation::Read, "read"),
    (Operation::Write, "write"),
    (Operation::Create, "create"),
    (Operation::Delete, "delete"),
    (Operation::Alter, "alter"),
    (Operation::Describe, "describe"),
    (Operation::ClusterAction, "cluster-action"),
    (Operation::DescribeConfigs, "describe-configs"),
    (Operation::AlterConfigs, "alter-configs"),
    (Operation::IdempotentWrite, "idempotent-write"),
];

#[derive(Debug)]
pub(crate) struct KafkaGrants;

impl GrantLanguage for KafkaGrants {
    fn kinds(&self) -> &'static [&'static str] {
        &[TOPIC, GROUP, TRANSACTIONAL_ID, CLUSTER]
    }

    fn describe(&self, user: UserView<'_>, found: &mut DescribeUserResponse) {
        let mut acls = acls_of(user, false);
        acls.extend(acls_of_subjects(user));
        found.has_other_records |= !acls.is_empty();
        if found.is_cluster_user {
            acls.extend(acls_of(user, true));
        }
        found.grants.extend(as_grants(user.name, &acls));
    }

    fn edit(&self, plan: &mut UserPlan<'_>, edit: GrantEdit<'_>) -> Result<bool, CommandError> {
        if plan.user.name == WILDCARD {
            return Err(edit.invalid(ONLY_BY_ACL));
        }
        let held = acls_of(plan.user, false);
        let named = named_acls(edit, &format!("{USER_PREFIX}{}", plan.user.name), &held)?;
        if edit.revokes {
            plan.change.deleted_acls.extend_from_slice(&named);
            return Ok(!named.is_empty());
        }
        // Only the cluster's users can log in to this API.
        plan.grants()?;
        let resource_type = resource_type(edit.kind);
        if held.iter().any(|it| it.resource_type() == resource_type && it.effect() == Effect::Deny)
        {
            plan.note("the user also has ACLs that deny, and a denial wins over a grant; see `quorate user get`");
        }
        plan.change.created_acls.extend_from_slice(&named);
        Ok(named.iter().any(|acl| !held.contains(&acl)))
    }

    fn describe_role(&self, _: &AuthTable, role: &RoleDefinition, source: &str) -> Vec<Grant> {
        let grants = as_grants("", &Vec::from_iter(&role.grants.acls));
        grants.into_iter().map(|it| Grant { source: source.into(), ..it }).collect()
    }

    fn edit_role(&self, plan: &mut RolePlan, edit: GrantEdit<'_>) -> Result<bool, CommandError> {
        let (principal, held) =
            (format!("{ROLE_PREFIX}{}", plan.role.name), &mut plan.role.grants.acls);
        let (named, before) = (named_acls(edit, &principal, &Vec::from_iter(&*held))?, held.len());
        held.retain(|acl| !named.contains(acl));
        held.extend(named.into_iter().filter(|_| !edit.revokes));
        held.sort_unstable();
        Ok(held.len() != before)
    }

    fn revoke_all(&self, plan: &mut UserPlan<'_>) {
        // Without its denials, a user could gain rights from the ACLs for all users.
        let deletes_user = plan.change.deletes_user;
        let revoked = acls_of(plan.user, false)
            .into_iter()
            .filter(|it| deletes_user || it.effect() == Effect::Allow);
        plan.change.deleted_acls.extend(revoked.cloned());
        // A certificate may log in as another user later, so its denials always stay.
        let of_subjects =
            acls_of_subjects(plan.user).into_iter().filter(|it| it.effect() == Effect::Allow);
        plan.change.deleted_acls.extend(of_subjects.cloned());
        if !deletes_user && acls_of(plan.user, true).iter().any(|it| it.effect() == Effect::Allow) {
            plan.note("the ACLs for all users still apply; see `quorate user get`");
        }
    }

    fn check(
        &self,
        user: UserView<'_>,
        request: &CheckUserRequest,
    ) -> Result<CheckUserResponse, CommandError> {
        let usage = || {
            let known = OPERATIONS.map(|(_, name)| name).join(", ");
            CommandError::Invalid(format!(
                "write an operation, and a name unless it is on the cluster; the operations are {known}"
            ))
        };
        let resource_type = resource_type(&request.kind);
        let (word, name) = match (&request.words[..], resource_type == ResourceType::Cluster) {
            ([word], true) => (word, CLUSTER_NAME),
            ([word, name], false) => (word, name.as_str()),
            _ => return Err(usage()),
        };
        let (operation, _) = OPERATIONS
            .into_iter()
            .find(|(_, known)| word.eq_ignore_ascii_case(known))
            .ok_or_else(usage)?;
        let address =
            (!request.host.is_empty()).then(|| request.host.parse::<IpAddr>()).transpose();
        let address = address
            .map_err(|_| CommandError::Invalid("the client's host must be an IP address".into()))?;
        let (mut is_allowed, mut grants) = (false, Vec::new());
        let is_anonymous = user.name == ANONYMOUS && !user.table.has_user(ANONYMOUS);
        // Each certificate is a login of its own, with the ACLs of the user and of its subject.
        for subject in std::iter::once(None).chain(subjects(user).into_iter().map(Some)) {
            let mut acls = match is_anonymous {
                true => ClientAcls::anonymous(user.table.acls(), address),
                false => ClientAcls::new(user.table.acls(), user.name, address)
                    .with_roles(user.table, &user.principal()),
            };
            if let Some(subject) = subject {
                acls.add_principal(user.table.acls(), subject);
            }
            let (allows, deciding) = decide(&acls, resource_type, name, operation);
            is_allowed |= allows;
            for grant in as_grants(user.name, &deciding) {
                if !grants.contains(&grant) {
                    grants.push(grant);
                }
            }
        }
        let by_acls = verdict(is_allowed, grants);
        let allowed = |reason: &str| CheckUserResponse {
            is_allowed: true,
            reason: reason.into(),
            grants: Vec::new(),
        };
        let is_enabled = user.table.is_enabled();
        Ok(match user.table.authorizer(None).filter(|_| !user.has_role(ROOT)) {
            Some(it) if it.is_super_user(user.name) => allowed("super.users names it"),
            Some(it)
                if it.allows_without_acl
                    && !is_anonymous
                    && !GuardedResources::of(user.table).has(resource_type, name) =>
            {
                allowed("no ACL is about it, and allow.everyone.if.no.acl.found is true")
            }
            Some(_) => by_acls,
            None if is_anonymous && is_enabled => by_acls,
            None => user.general_verdict().unwrap_or(by_acls),
        })
    }
}

/// The ACLs that a grant gives a principal, or those of its ACLs that a revocation removes.
fn named_acls(
    edit: GrantEdit<'_>,
    principal: &str,
    held: &[&Acl],
) -> Result<Vec<Acl>, CommandError> {
    let resource_type = resource_type(edit.kind);
    if resource_type == ResourceType::Cluster {
        return Err(edit.invalid(ONLY_BY_ACL));
    }
    let (pattern, name) = match edit.name_or_prefix()? {
        ("", _) => (Pattern::Literal, WILDCARD),
        (prefix, true) => (Pattern::Prefixed, prefix),
        (name, false) => (Pattern::Literal, name),
    };
    if edit.revokes {
        let mut held = held.to_vec();
        held.retain(|it| it.resource_type() == resource_type && it.effect() == Effect::Allow);
        held.retain(|it| it.pattern() == pattern && it.name == name);
        return Ok(revoked(held, edit)?.into_iter().cloned().collect());
    }
    // The wildcard stands for some further character, or for none.
    let is_possible = is_topic_name(name) || is_topic_name(&edit.name.replace('*', "a"));
    if resource_type == ResourceType::Topic && !is_possible {
        return Err(edit.invalid("no topic can have this name; repeat the flag for several topics"));
    }
    let acl = |operation: &Operation| Acl {
        resource_type: resource_type.into(),
        pattern: pattern.into(),
        name: name.into(),
        principal: principal.into(),
        host: WILDCARD.into(),
        operation: (*operation).into(),
        effect: Effect::Allow.into(),
    };
    Ok(operations(resource_type, edit.rights).iter().map(acl).collect())
}

/// Whether a client may do an operation, and the ACLs that decide so.
fn decide<'a>(
    acls: &'a ClientAcls,
    resource_type: ResourceType,
    name: &'a str,
    operation: Operation,
) -> (bool, Vec<&'a Acl>) {
    let is_by_cluster = resource_type == ResourceType::Topic
        && matches!(operation, Operation::Create | Operation::Delete)
        && acls.operations(ResourceType::Cluster, CLUSTER_NAME).has(operation);
    let (resource_type, name) =
        if is_by_cluster { (ResourceType::Cluster, CLUSTER_NAME) } else { (resource_type, name) };
    let is_allowed = acls.operations(resource_type, name).has(operation);
    let mut deciding = acls.about(resource_type, name, operation);
    deciding.retain(|it| (it.effect() == Effect::Allow) == is_allowed);
    (is_allowed, deciding)
}

/// The user's login names that are whole subjects of certificates. ACLs for a mapped name do not count.
fn subjects(user: UserView<'_>) -> Vec<&str> {
    let names = user.table.grants(user.name).into_iter().flat_map(|it| &it.login_names);
    names
        .filter(|it| it.kind() == LoginKind::Certificate && it.name.contains('='))
        .map(|it| it.name.as_str())
        .collect()
}

/// The ACLs that name one of the user's [subjects]. If a user has such a name, the ACLs are that user's.
fn acls_of_subjects(user: UserView<'_>) -> Vec<&Acl> {
    let names = subjects(user).into_iter().filter(|name| !user.table.has_user(name));
    names.flat_map(|name| acls_of(UserView { name, ..user }, false)).collect()
}

/// The operations of a grant. `Read` and `Write` imply `Describe`. Every use of a group by a consumer is a `Read`.
fn operations(resource_type: ResourceType, rights: ReadWrite) -> &'static [Operation] {
    use Operation::{Create, Describe, DescribeConfigs, Read, Write};
    match (resource_type, rights.reads, rights.writes) {
        (ResourceType::Topic, true, true) => &[Read, Write, Create, DescribeConfigs],
        (ResourceType::Topic, true, false) => &[Read, DescribeConfigs],
        (ResourceType::Topic, false, _) => &[Write, Create, DescribeConfigs],
        (ResourceType::Group, ..) => &[Read],
        (_, _, true) => &[Write],
        (_, _, false) => &[Describe],
    }
}

/// The ACLs that a revocation removes, of those that allow the user something on its resource.
fn revoked<'a>(mut held: Vec<&'a Acl>, edit: GrantEdit<'_>) -> Result<Vec<&'a Acl>, CommandError> {
    if edit.rights == ReadWrite::BOTH {
        return Ok(held);
    }
    if held.iter().any(|it| it.operation() == Operation::All) {
        return Err(edit.invalid(
            "one ACL allows all operations; revoke the whole grant, and give a narrower one",
        ));
    }
    let named = operations(resource_type(edit.kind), edit.rights);
    // Readers and writers both describe a topic's settings, so that right goes last.
    if !held.iter().all(|it| named.contains(&it.operation())) {
        held.retain(|it| {
            named.contains(&it.operation()) && it.operation() != Operation::DescribeConfigs
        });
    }
    Ok(held)
}

/// The ACLs that name the user, or else the ACLs for all users.
fn acls_of(user: UserView<'_>, for_all: bool) -> Vec<&Acl> {
    let by_name = user.table.acls().of_user(user.name).flat_map(|rules| rules.values());
    by_name.flat_map(|it| it.values()).flatten().filter(|acl| is_for_all(acl) == for_all).collect()
}

fn is_for_all(acl: &Acl) -> bool {
    acl.principal.strip_prefix(USER_PREFIX) == Some(WILDCARD)
}

/// One line for each run of ACLs that differ only in their operations.
fn as_grants(user: &str, acls: &[&Acl]) -> Vec<Grant> {
    let as_grant = |same: &[&Acl]| {
        let acl = same[0];
        let kind = match acl.resource_type() {
            ResourceType::Topic => TOPIC,
            ResourceType::Group => GROUP,
            ResourceType::TransactionalId => TRANSACTIONAL_ID,
            ResourceType::Cluster => CLUSTER,
        };
        let word = |acl: &&Acl| {
            OPERATIONS.into_iter().find(|it| it.0 == acl.operation()).map_or("all", |it| it.1)
        };
        let words = same.iter().map(word).collect::<Vec<_>>().join(", ");
        let effect = if acl.effect() == Effect::Deny { "deny " } else { "" };
        let host = if acl.host == WILDCARD { String::new() } else { format!(" from {}", acl.host) };
        let name =
            format!("{}{}", acl.name, if acl.pattern() == Pattern::Prefixed { "*" } else { "" });
        let source = match acl.principal.strip_prefix(USER_PREFIX) {
            Some(WILDCARD) => "all users".to_owned(),
            Some(subject) if subject != user => format!("certificate {subject}"),
            Some(_) => DIRECT.to_owned(),
            None => acl.principal.replacen(ROLE_PREFIX, "role ", 1),
        };
        listed(kind, &name, &format!("{effect}{words}{host}"), &source)
    };
    acls.chunk_by(|one, next| Acl { operation: next.operation, ..Acl::clone(one) } == **next)
        .map(as_grant)
        .collect()
}

fn resource_type(kind: &str) -> ResourceType {
    match kind {
        TOPIC => ResourceType::Topic,
        GROUP => ResourceType::Group,
        TRANSACTIONAL_ID => ResourceType::TransactionalId,
        _ => ResourceType::Cluster,
    }
}
