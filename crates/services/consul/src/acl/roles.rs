//! The cluster's roles as Consul's API shows and changes them.
//!
//! This API edits only a role's description, policies and identities. The right to write ACLs holds only in the registry, so it
//! does not suffice to delete or rename a role that matters elsewhere.

use http::StatusCode;
use quorate_kv::auth::policy::{PolicyChange, Token};
use quorate_kv::auth::roles::{ConsulRole, REDIS_ROLE, RoleDefinition, RoleGrants};
use quorate_kv::auth::{AuthCommand, ROOT};
use quorate_kv::store::{AuthTable, Role};
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::show;
use crate::decode::uuid;
use crate::failure::ConsulError;

/// The roles with a meaning of their own. Consul's API does not have them.
const BUILT_IN: [&str; 2] = [ROOT, REDIS_ROLE];

/// The role with a name.
pub(super) fn named<'a>(table: &'a AuthTable, name: &str) -> Option<&'a Role> {
    table.role(name).filter(|_| !BUILT_IN.contains(&name)).map(|role| &**role)
}

/// All roles with their names.
pub(super) fn all(table: &AuthTable) -> impl Iterator<Item = (&str, &Role)> {
    let all = table.roles().map(|(name, role)| (name.as_str(), &**role));
    all.filter(|(name, _)| !BUILT_IN.contains(name))
}

/// The role with an id, and its name.
pub(super) fn with_id<'a>(table: &'a AuthTable, id: &str) -> Option<(&'a str, &'a Role)> {
    all(table).find(|(name, role)| id_of(name, role) == id)
}

pub(super) fn id_of(name: &str, role: &Role) -> String {
    role.grants.consul.as_ref().map_or_else(|| id_of_name(name), |it| it.id.clone())
}

/// Consul's fields of a role, also of one that another API has created.
pub(super) fn fields_of(name: &str, role: &Role) -> ConsulRole {
    role.grants.consul.clone().unwrap_or_else(|| ConsulRole {
        id: id_of_name(name),
        create_index: 1,
        modify_index: 1,
        ..ConsulRole::default()
    })
}

pub(super) fn not_found() -> ConsulError {
    ConsulError::new(StatusCode::NOT_FOUND, "ACL not found: Requested role does not exist")
}

/// The commands that create a role, or update the role with the id of `fields`, and the reply. The tokens of a role that gets
/// another name join `change`.
pub(super) fn set(
    table: &AuthTable,
    name: &str,
    mut fields: ConsulRole,
    is_new: bool,
    change: &mut PolicyChange,
) -> Result<(Vec<AuthCommand>, Value), ConsulError> {
    let old = if is_new { None } else { Some(with_id(table, &fields.id).ok_or_else(not_found)?) };
    let keeps_name = old.is_some_and(|(old_name, _)| old_name == name);
    if !keeps_name && (table.role(name).is_some() || BUILT_IN.contains(&name)) {
        return Err(ConsulError::invalid(format!(
            "Invalid Role: A Role with Name {name:?} already exists"
        )));
    }
    fields.modify_index = table.revision() + 1;
    fields.create_index =
        old.map_or(fields.modify_index, |(name, it)| fields_of(name, it).create_index);
    let reply = show::role(table.policies(), name, &fields);
    let blank = || RoleDefinition { name: name.into(), ..RoleDefinition::default() };
    let mut role = old.map_or_else(blank, |(_, role)| role.definition(name));
    role.grants.consul = Some(fields);
    let mut commands = vec![AuthCommand::SetRole(Box::new(role))];
    if let Some((old_name, old)) = old.filter(|_| !keeps_name) {
        // A later role with the old name would get the same id.
        if id_of(old_name, old) == id_of_name(old_name) {
            return Err(ConsulError::invalid(
                "only a role that this API has created can be renamed",
            ));
        }
        commands.push(deletion(table, old_name, old)?);
        let renamed = |role: &String| if role == old_name { name.to_owned() } else { role.clone() };
        for token in table.policies().tokens_with_role(old_name) {
            let roles = token.roles.iter().map(renamed).collect();
            change.set_tokens.push(Token { roles, ..Token::clone(token) });
        }
    }
    Ok((commands, reply))
}

pub(super) fn deletion(
    table: &AuthTable,
    name: &str,
    role: &Role,
) -> Result<AuthCommand, ConsulError> {
    let elsewhere = RoleGrants { rules: Vec::new(), consul: None, ..role.grants.clone() };
    if !role.permissions.is_empty() || !elsewhere.is_empty() || !table.users_of(name).is_empty() {
        return Err(ConsulError::invalid(
            "the role has users, groups or grants on other APIs, so this API cannot delete or rename it; \
             use `quorate role delete`",
        ));
    }
    Ok(AuthCommand::DeleteRole(name.into()))
}

fn id_of_name(name: &str) -> String {
    let digest = Sha256::new().chain_update("role ").chain_update(name).finalize();
    uuid(u128::from_be_bytes(std::array::from_fn(|at| digest[at])))
}
