//! The JSON of policies, roles and tokens.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use quorate_frontend::clock;
use quorate_kv::auth::policy::{Identity, Policies, Policy, Token};
use quorate_kv::auth::roles::ConsulRole;
use quorate_kv::store::AuthTable;
use quorate_registry::rights::builtin;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::{roles, time};
use crate::call::AclQuery;
use crate::caller::{ANONYMOUS_SECRET, Caller};
use crate::json;
use crate::select::{RECORD_BYTES, Selection};

/// Stands for a secret. Only its hash is stored.
pub(super) const HIDDEN: &str = "<hidden>";

/// None if the record does not exist. `secret` is the caller's own.
pub(super) fn select(
    table: &Arc<AuthTable>,
    query: AclQuery,
    caller: &Caller,
    secret: &str,
) -> Option<Selection> {
    let (stored, now_ms) = (table.policies(), clock::now().0);
    let one_token = |accessor: &str| {
        let found = builtin::token(stored, accessor, now_ms)?;
        Some(token(
            table,
            found,
            Some(if caller.accessor() == Some(accessor) { secret } else { HIDDEN }),
        ))
    };
    let value = match query {
        AclQuery::OwnToken => one_token(caller.accessor()?)?,
        AclQuery::Token(accessor) => one_token(&accessor)?,
        AclQuery::Policy(id) => policy(builtin::policy(stored, &id)?, true),
        AclQuery::PolicyNamed(name) => {
            policy(builtin::policy_named(stored, &name).filter(|it| it.name == name)?, true)
        }
        AclQuery::Policies => {
            let all = Vec::from_iter(builtin::policies(stored).cloned());
            let bytes = all.iter().map(|it| RECORD_BYTES + it.description.len()).sum();
            return Some(Selection::new(bytes, move || {
                json::list(all.iter().map(|it| policy(it, false)))
            }));
        }
        AclQuery::Role(id) => {
            let (name, found) = roles::with_id(table, &id)?;
            role(stored, name, &roles::fields_of(name, found))
        }
        AclQuery::RoleNamed(name) => {
            role(stored, &name, &roles::fields_of(&name, roles::named(table, &name)?))
        }
        AclQuery::Roles(id) => {
            let all =
                roles::all(table).map(|(name, it)| (name.to_owned(), roles::fields_of(name, it)));
            let all =
                Vec::from_iter(all.filter(|(_, it)| id.is_empty() || it.policies.contains(&id)));
            let bytes =
                all.iter().map(|(name, it)| RECORD_BYTES + name.len() + 2 * it.encoded_len());
            let (bytes, table) = (bytes.sum(), table.clone());
            return Some(Selection::new(bytes, move || {
                json::list(all.iter().map(|(name, it)| role(table.policies(), name, it)))
            }));
        }
        AclQuery::Tokens(id, role_id) => {
            let role = roles::with_id(table, &role_id).map(|(name, _)| name);
            let wanted = builtin::tokens(stored, now_ms)
                .filter(|it| id.is_empty() || it.policies.contains(&id))
                .filter(|it| {
                    role_id.is_empty() || it.roles.iter().any(|name| Some(name.as_str()) == role)
                });
            let (all, table) = (Vec::from_iter(wanted.cloned()), table.clone());
            let bytes = all.iter().map(|it| RECORD_BYTES + 2 * it.encoded_len()).sum();
            return Some(Selection::new(bytes, move || {
                json::list(all.iter().map(|it| token(&table, it, None)))
            }));
        }
    };
    let bytes = json::encode(&value);
    Some(Selection::new(bytes.len(), move || bytes))
}

pub(super) fn policy(policy: &Policy, has_rules: bool) -> Value {
    let mut shown = json!({ "Name": policy.name, "Description": policy.description });
    if !has_rules || !policy.datacenters.is_empty() {
        shown["Datacenters"] = json!(Some(&policy.datacenters).filter(|all| !all.is_empty()));
    }
    shown["Hash"] =
        hash(&json!([policy.name, policy.description, policy.text, policy.datacenters]));
    if has_rules {
        shown["Rules"] = json!(policy.text);
    }
    shown["ID"] = json!(policy.id);
    (shown["CreateIndex"], shown["ModifyIndex"]) =
        (policy.create_index.into(), policy.modify_index.into());
    shown
}

/// A token in a list has no `secret`.
pub(super) fn token(table: &AuthTable, token: &Token, secret: Option<&str>) -> Value {
    let mut shown = json!({ "Description": token.description, "Local": token.is_local });
    let identities = [&token.service_identities[..], &token.node_identities];
    add_links(&mut shown, table.policies(), &token.policies, identities);
    let link =
        |name: &String| Some(json!({ "ID": roles::id_of(name, table.role(name)?), "Name": name }));
    if !token.roles.is_empty() {
        shown["Roles"] = token.roles.iter().filter_map(link).collect();
    }
    shown["Hash"] = hash(&shown);
    shown["AccessorID"] = json!(token.accessor);
    if let Some(secret) = secret {
        shown["SecretID"] = Value::from(if token.accessor == builtin::ANONYMOUS {
            ANONYMOUS_SECRET
        } else {
            secret
        });
    }
    shown["CreateTime"] = time::format(token.created_at_ms).into();
    if let Some(end_ms) = token.expires_at_ms {
        shown["ExpirationTime"] = time::format(end_ms).into();
    }
    (shown["CreateIndex"], shown["ModifyIndex"]) =
        (token.create_index.into(), token.modify_index.into());
    shown
}

pub(super) fn role(stored: &Policies, name: &str, role: &ConsulRole) -> Value {
    let mut shown = json!({ "Name": name, "Description": role.description });
    add_links(
        &mut shown,
        stored,
        &role.policies,
        [&role.service_identities, &role.node_identities],
    );
    shown["Hash"] = hash(&shown);
    shown["ID"] = json!(role.id);
    (shown["CreateIndex"], shown["ModifyIndex"]) =
        (role.create_index.into(), role.modify_index.into());
    shown
}

/// Adds the policies with these ids, and the identities of services and of nodes.
fn add_links(
    shown: &mut Value,
    stored: &Policies,
    ids: &[String],
    [services, nodes]: [&[Identity]; 2],
) {
    let policies = ids.iter().filter_map(|id| builtin::policy(stored, id));
    let node = |it: &Identity| json!({ "NodeName": it.name, "Datacenter": it.datacenters.first() });
    let lists: [(&str, Vec<Value>); 3] = [
        ("Policies", policies.map(|it| json!({ "ID": it.id, "Name": it.name })).collect()),
        ("ServiceIdentities", services.iter().map(service_identity).collect()),
        ("NodeIdentities", nodes.iter().map(node).collect()),
    ];
    for (name, list) in lists.into_iter().filter(|(_, list)| !list.is_empty()) {
        shown[name] = Value::Array(list);
    }
}

fn service_identity(identity: &Identity) -> Value {
    let mut shown = json!({ "ServiceName": identity.name });
    if !identity.datacenters.is_empty() {
        shown["Datacenters"] = json!(identity.datacenters);
    }
    shown
}

fn hash(content: &Value) -> Value {
    STANDARD.encode(Sha256::digest(json::encode(content))).into()
}
