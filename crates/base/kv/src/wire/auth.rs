//! Changes of users and roles, and the user that sends a command, as messages and back.

use bytes::Bytes;

use super::messages::{self, AuthChange, RoleAndRange, SetPassword, UserAndPassword, UserAndRole};
use super::{WireError, decoding, encoding};
use crate::auth::acl::{AccessChange, AccessCommand};
use crate::auth::roles::AuthBatch;
use crate::auth::{Access, AuthCommand, PasswordHash, Permission, Principal, TokenKey};

pub(super) fn encode_principal(principal: &Principal) -> messages::Principal {
    let Principal { user, checked_at, groups } = principal.clone();
    messages::Principal { user, checked_at, groups }
}

pub(super) fn principal(message: messages::Principal) -> Principal {
    Principal { user: message.user, checked_at: message.checked_at, groups: message.groups }
}

pub(super) fn encode(command: &AuthCommand) -> messages::Auth {
    let change = match command {
        AuthCommand::Enable(TokenKey(key)) => AuthChange::Enable(key.clone()),
        AuthCommand::Disable => AuthChange::Disable(true),
        AuthCommand::AddUser { name, password } => {
            let password = password.as_ref().map(|PasswordHash(hash)| hash.clone());
            AuthChange::AddUser(UserAndPassword { user: name.clone(), password })
        }
        AuthCommand::DeleteUser(name) => AuthChange::DeleteUser(name.clone()),
        AuthCommand::ChangePassword { name, password: PasswordHash(hash) } => {
            let password = Some(hash.clone());
            AuthChange::ChangePassword(UserAndPassword { user: name.clone(), password })
        }
        AuthCommand::GrantRole { user, role } => {
            AuthChange::GrantRole(UserAndRole { user: user.clone(), role: role.clone() })
        }
        AuthCommand::RevokeRole { user, role } => {
            AuthChange::RevokeRole(UserAndRole { user: user.clone(), role: role.clone() })
        }
        AuthCommand::AddRole(name) => AuthChange::AddRole(name.clone()),
        AuthCommand::DeleteRole(name) => AuthChange::DeleteRole(name.clone()),
        AuthCommand::GrantPermission { role, permission } => {
            let range = permission.as_ref().and_then(|of| encoding::key_range(&of.range));
            let access = permission.as_ref().map_or(0, |of| access_code(of.access));
            AuthChange::GrantPermission(RoleAndRange { role: role.clone(), range, access })
        }
        AuthCommand::RevokePermission { role, range } => {
            let (role, range) = (role.clone(), encoding::key_range(range));
            AuthChange::RevokePermission(RoleAndRange { role, range, access: 0 })
        }
        AuthCommand::SetPassword { name, is_new, password: PasswordHash(hash), verifiers } => {
            let (user, hash, verifiers) = (name.clone(), hash.clone(), verifiers.clone());
            AuthChange::SetPassword(SetPassword { user, is_new: *is_new, hash, verifiers })
        }
        AuthCommand::Access(command) => AuthChange::Access((**command).clone()),
        AuthCommand::User(change) => AuthChange::User(change.clone()),
        AuthCommand::Policies(change) => AuthChange::Policies(change.clone()),
        AuthCommand::Batch(AuthBatch { version, commands }) => {
            let commands = commands.iter().map(encode).collect();
            AuthChange::Batch(messages::AuthBatch { version: *version, commands })
        }
        AuthCommand::SetRole(role) => AuthChange::SetRole(role.clone()),
        AuthCommand::Overlap(change) => AuthChange::Overlap(change.clone()),
        AuthCommand::Redis(change) => AuthChange::Redis((**change).clone()),
    };
    messages::Auth { change: Some(change) }
}

pub(super) fn decode(message: messages::Auth) -> Result<AuthCommand, WireError> {
    let change = message.change.ok_or(WireError::Missing("kind of change of users and roles"))?;
    Ok(match change {
        AuthChange::Enable(key) => AuthCommand::Enable(TokenKey(key)),
        AuthChange::Disable(_) => AuthCommand::Disable,
        AuthChange::AddUser(UserAndPassword { user: name, password }) => {
            AuthCommand::AddUser { name, password: password.map(PasswordHash) }
        }
        AuthChange::DeleteUser(name) => AuthCommand::DeleteUser(name),
        AuthChange::ChangePassword(UserAndPassword { user: name, password }) => {
            let password = password.map(PasswordHash).ok_or(WireError::Missing("password"))?;
            AuthCommand::ChangePassword { name, password }
        }
        AuthChange::GrantRole(UserAndRole { user, role }) => AuthCommand::GrantRole { user, role },
        AuthChange::RevokeRole(UserAndRole { user, role }) => {
            AuthCommand::RevokeRole { user, role }
        }
        AuthChange::AddRole(name) => AuthCommand::AddRole(name),
        AuthChange::DeleteRole(name) => AuthCommand::DeleteRole(name),
        AuthChange::GrantPermission(RoleAndRange { role, range: None, .. }) => {
            AuthCommand::GrantPermission { role, permission: None }
        }
        AuthChange::GrantPermission(RoleAndRange { role, range, access }) => {
            let (range, access) = (decoding::key_range(range)?, self::access(access)?);
            AuthCommand::GrantPermission { role, permission: Some(Permission { range, access }) }
        }
        AuthChange::RevokePermission(RoleAndRange { role, range, .. }) => {
            AuthCommand::RevokePermission { role, range: decoding::key_range(range)? }
        }
        AuthChange::SetPassword(SetPassword { user: name, is_new, hash, verifiers }) => {
            AuthCommand::SetPassword { name, is_new, password: PasswordHash(hash), verifiers }
        }
        AuthChange::Access(command) if command.change.is_none() => {
            return Err(WireError::Missing("kind of change of ACLs or verifiers"));
        }
        AuthChange::Access(command) => AuthCommand::Access(Box::new(command)),
        AuthChange::User(change) => AuthCommand::User(change),
        AuthChange::Policies(change) => AuthCommand::Policies(change),
        AuthChange::Batch(messages::AuthBatch { version, commands }) => {
            let commands = commands.into_iter().map(decode).collect::<Result<_, _>>()?;
            AuthCommand::Batch(AuthBatch { version, commands })
        }
        AuthChange::SetRole(role) => AuthCommand::SetRole(role),
        AuthChange::Overlap(change) => AuthCommand::Overlap(change),
        AuthChange::Redis(change) => AuthCommand::Redis(Box::new(change)),
    })
}

/// The key that signs tokens, if the command has one.
pub(super) fn secret_of(command: &mut messages::Command) -> Option<&mut Bytes> {
    let messages::Request::Auth(auth) = command.request.as_mut()? else { return None };
    match auth.change.as_mut()? {
        AuthChange::Enable(key) => Some(key),
        AuthChange::Access(AccessCommand { change: Some(AccessChange::RotateKey(it)), .. }) => {
            Some(&mut it.key)
        }
        _ => None,
    }
}

// No code is 0: that is what an absent field decodes to.
fn access_code(access: Access) -> u32 {
    match access {
        Access::Read => 1,
        Access::Write => 2,
        Access::ReadWrite => 3,
    }
}

fn access(code: u32) -> Result<Access, WireError> {
    match code {
        1 => Ok(Access::Read),
        2 => Ok(Access::Write),
        3 => Ok(Access::ReadWrite),
        _ => Err(WireError::Unknown { field: "kind of permission", value: code.into() }),
    }
}
