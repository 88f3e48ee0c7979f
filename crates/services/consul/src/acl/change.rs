//! Turns a write of policies, roles or tokens into a change of the store, with its reply. It does no I/O.

use bytes::Bytes;
use http::StatusCode;
use quorate_kv::auth::policy::{Policies, Policy, PolicyChange, Token};
use quorate_kv::auth::roles::{AuthBatch, ConsulRole};
use quorate_kv::auth::{AuthCommand, ROOT};
use quorate_kv::store::AuthTable;
use quorate_registry::rights::builtin::{self, ANONYMOUS, MANAGEMENT};
use serde_json::Value;

use super::roles;
use super::show::{self, HIDDEN};
use crate::call::{AclWrite, RoleRequest, TokenRequest};
use crate::caller::{ANONYMOUS_SECRET, Caller, hash_secret};
use crate::failure::ConsulError;

struct Draft<'a> {
    table: &'a AuthTable,
    stored: &'a Policies,
    caller: &'a Caller,
    now_ms: u64,
    /// The revision of the users after the change.
    index: u64,
    change: PolicyChange,
    /// The changes of roles. They follow `change` in one batch.
    of_roles: Vec<AuthCommand>,
}

/// Each change also deletes the tokens that have expired.
pub(super) fn plan(
    table: &AuthTable,
    write: &AclWrite,
    caller: &Caller,
    now_ms: u64,
) -> Result<(AuthCommand, Value), ConsulError> {
    let stored = table.policies();
    let deleted_tokens = stored.expired_tokens(now_ms);
    let change =
        PolicyChange { version: table.version(), deleted_tokens, ..PolicyChange::default() };
    let (index, of_roles) = (table.revision() + 1, Vec::new());
    let mut draft = Draft { table, stored, caller, now_ms, index, change, of_roles };
    let reply = match write {
        AclWrite::Bootstrap(request) => draft.bootstrap(request)?,
        AclWrite::CreateToken(request) => {
            draft.create_token(draft.resolve(request)?, &request.secret)?
        }
        AclWrite::UpdateToken(request) => draft.update_token(request)?,
        AclWrite::CloneToken(original, request) => draft.clone_token(original, request)?,
        AclWrite::DeleteToken(accessor) => {
            refuse_if(accessor == ANONYMOUS, "the anonymous token cannot be deleted")?;
            refuse_if(
                caller.accessor() == Some(accessor.as_str()),
                "a token cannot delete itself",
            )?;
            draft.change.deleted_tokens.push(accessor.clone());
            Value::Bool(true)
        }
        AclWrite::CreatePolicy(policy) => draft.set_policy(policy, draft.index)?,
        AclWrite::UpdatePolicy(policy) => draft.update_policy(policy)?,
        AclWrite::DeletePolicy(id) => {
            refuse_if(id == MANAGEMENT, "the built-in policy cannot be deleted")?;
            draft.change.deleted_policies.push(id.clone());
            Value::Bool(true)
        }
        AclWrite::CreateRole(request) => draft.set_role(request, true)?,
        AclWrite::UpdateRole(request) => draft.set_role(request, false)?,
        AclWrite::DeleteRole(id) => {
            if let Some((name, role)) = roles::with_id(table, id) {
                draft.of_roles.push(roles::deletion(table, name, role)?);
            }
            Value::Bool(true)
        }
    };
    let Draft { change, mut of_roles, .. } = draft;
    let change = AuthCommand::Policies(Box::new(change));
    if of_roles.is_empty() {
        return Ok((change, reply));
    }
    of_roles.insert(0, change);
    Ok((AuthCommand::Batch(AuthBatch { version: table.version(), commands: of_roles }), reply))
}

impl<'a> Draft<'a> {
    fn bootstrap(&mut self, request: &TokenRequest) -> Result<Value, ConsulError> {
        if let index @ 1.. = self.stored.bootstrap_index {
            // Scripts look for these words.
            return Err(ConsulError::denied(&format!(
                "ACL bootstrap no longer allowed (reset index: {index})"
            )));
        }
        self.change.bootstrap_index = Some(self.index);
        let (description, policies) =
            ("Bootstrap Token (Global Management)".into(), vec![MANAGEMENT.into()]);
        let mut reply = self.create_token(
            Token { description, policies, ..request.token.clone() },
            &request.secret,
        )?;
        reply["ID"] = request.secret.as_str().into();
        Ok(reply)
    }

    fn create_token(&mut self, token: Token, secret: &str) -> Result<Value, ConsulError> {
        // Accessors are public, so no secret may equal one.
        let is_taken = |id: &str| {
            let holder = self.stored.token_with_secret(&hash_secret(id));
            self.token(id).is_ok()
                || holder.is_some_and(|it| !builtin::has_expired(it, self.now_ms))
        };
        refuse_if(is_taken(&token.accessor), "Invalid Token: AccessorID is already in use")?;
        refuse_if(
            is_taken(secret) || secret == token.accessor,
            "Invalid Token: SecretID is already in use",
        )?;
        refuse_if(
            builtin::has_expired(&token, self.now_ms),
            "Invalid Token: ExpirationTime is in the past",
        )?;
        // A user must not keep access through the tokens that it has made.
        let user = match self.caller {
            Caller::User { user, .. } => Some(user.user.clone()).filter(|name| name != ROOT),
            Caller::Token { accessor, .. } => self.token(accessor)?.user.clone(),
            Caller::Anonymous => None,
        };
        refuse_if(
            user.as_ref().is_some_and(|name| !self.table.has_user(name)),
            "a token must belong to a user, and this login has only groups; see `quorate user add`",
        )?;
        let secret_hash = Bytes::copy_from_slice(&hash_secret(secret));
        Ok(self.set_token(
            Token {
                secret_hash,
                user,
                created_at_ms: self.now_ms,
                create_index: self.index,
                ..token
            },
            secret,
        ))
    }

    fn update_token(&mut self, request: &TokenRequest) -> Result<Value, ConsulError> {
        let (old, new) = (self.token(&request.token.accessor)?, self.resolve(request)?);
        // Clients send back the secret that a read has shown.
        let is_placeholder = ["", HIDDEN, ANONYMOUS_SECRET].contains(&request.secret.as_str());
        refuse_if(
            !is_placeholder && old.secret_hash[..] != hash_secret(&request.secret),
            "a token's SecretID cannot change",
        )?;
        refuse_if(new.is_local != old.is_local, "a token's Local cannot change")?;
        refuse_if(
            new.expires_at_ms.is_some() && new.expires_at_ms != old.expires_at_ms,
            "a token's expiration cannot change",
        )?;
        let Token { description, policies, service_identities, node_identities, roles, .. } = new;
        let token = Token {
            description,
            policies,
            service_identities,
            node_identities,
            roles,
            ..old.clone()
        };
        Ok(self.set_token(token, if is_placeholder { HIDDEN } else { &request.secret }))
    }

    fn clone_token(
        &mut self,
        original: &str,
        request: &TokenRequest,
    ) -> Result<Value, ConsulError> {
        let mut token =
            Token { accessor: request.token.accessor.clone(), ..self.token(original)?.clone() };
        if !request.token.description.is_empty() {
            token.description.clone_from(&request.token.description);
        }
        self.create_token(token, &request.secret)
    }

    fn set_token(&mut self, mut token: Token, secret: &str) -> Value {
        token.modify_index = self.index;
        let reply = show::token(self.table, &token, Some(secret));
        self.change.set_tokens.push(token);
        reply
    }

    fn set_role(&mut self, request: &RoleRequest, is_new: bool) -> Result<Value, ConsulError> {
        let fields =
            ConsulRole { policies: self.policy_ids(&request.policies)?, ..request.role.clone() };
        let (commands, reply) =
            roles::set(self.table, &request.name, fields, is_new, &mut self.change)?;
        self.of_roles = commands;
        Ok(reply)
    }

    fn policy_ids(&self, links: &[(String, String)]) -> Result<Vec<String>, ConsulError> {
        let mut ids = Vec::new();
        for (id, name) in links {
            let (found, given) = match id.as_str() {
                "" => {
                    (builtin::policy_named(self.stored, name).filter(|it| it.name == *name), name)
                }
                _ => (builtin::policy(self.stored, id), id),
            };
            let policy = found
                .ok_or_else(|| ConsulError::invalid(format!("No such ACL policy: {given:?}")))?;
            if !ids.contains(&policy.id) {
                ids.push(policy.id.clone());
            }
        }
        Ok(ids)
    }

    /// The requested token, with the ids of its policies, the names of its roles, and the time of its expiry.
    fn resolve(&self, request: &TokenRequest) -> Result<Token, ConsulError> {
        let mut token =
            Token { policies: self.policy_ids(&request.policies)?, ..request.token.clone() };
        for (id, name) in &request.roles {
            let (found, given) = match id.as_str() {
                "" => (roles::named(self.table, name).map(|_| name.as_str()), name),
                _ => (roles::with_id(self.table, id).map(|(name, _)| name), id),
            };
            let role = found
                .ok_or_else(|| ConsulError::invalid(format!("No such ACL role: {given:?}")))?;
            if !token.roles.iter().any(|known| known == role) {
                token.roles.push(role.into());
            }
        }
        if request.ttl_ms > 0 {
            token.expires_at_ms = Some(self.now_ms + request.ttl_ms);
        }
        Ok(token)
    }

    fn token(&self, accessor: &str) -> Result<&'a Token, ConsulError> {
        let found = builtin::token(self.stored, accessor, self.now_ms);
        found.map(|it| &**it).ok_or_else(|| {
            ConsulError::new(StatusCode::NOT_FOUND, "ACL not found: no token has this AccessorID")
        })
    }

    fn update_policy(&mut self, policy: &Policy) -> Result<Value, ConsulError> {
        let old = builtin::policy(self.stored, &policy.id);
        let old = old.ok_or_else(|| {
            ConsulError::new(StatusCode::NOT_FOUND, "ACL not found: no policy has this ID")
        })?;
        let changes_rights = policy.rules != old.rules || !policy.datacenters.is_empty();
        refuse_if(
            policy.id == MANAGEMENT && changes_rights,
            "the rules and datacenters of the built-in policy cannot change",
        )?;
        self.set_policy(policy, old.create_index)
    }

    fn set_policy(&mut self, policy: &Policy, create_index: u64) -> Result<Value, ConsulError> {
        let is_taken =
            builtin::policy_named(self.stored, &policy.name).is_some_and(|it| it.id != policy.id);
        refuse_if(
            is_taken,
            &format!("Invalid Policy: A Policy with Name {:?} already exists", policy.name),
        )?;
        let policy = Policy { create_index, modify_index: self.index, ..policy.clone() };
        let reply = show::policy(&policy, true);
        self.change.set_policies.push(policy);
        Ok(reply)
    }
}

fn refuse_if(is_wrong: bool, why: &str) -> Result<(), ConsulError> {
    if is_wrong { Err(ConsulError::invalid(why)) } else { Ok(()) }
}
