//! Turns a write of policies or tokens into a change of the store, with its reply. It does no I/O.

use bytes::Bytes;
use http::StatusCode;
use quorate_kv::auth::ROOT;
use quorate_kv::auth::policy::{Policies, Policy, PolicyChange, Token};
use quorate_kv::store::AuthTable;
use quorate_registry::rights::builtin::{self, ANONYMOUS, MANAGEMENT};
use serde_json::Value;

use super::show::{self, HIDDEN};
use crate::call::{AclWrite, TokenRequest};
use crate::caller::{ANONYMOUS_SECRET, Caller, hash_secret};
use crate::failure::ConsulError;

struct Draft<'a> {
    stored: &'a Policies,
    caller: &'a Caller,
    now_ms: u64,
    /// The revision of the users after the change.
    index: u64,
    change: PolicyChange,
}

/// Each change also deletes the tokens that have expired.
pub(super) fn plan(
    table: &AuthTable,
    write: &AclWrite,
    caller: &Caller,
    now_ms: u64,
) -> Result<(PolicyChange, Value), ConsulError> {
    let stored = table.policies();
    let expired = stored.tokens.values().filter(|it| builtin::has_expired(it, now_ms));
    let deleted_tokens = expired.map(|it| it.accessor.clone()).collect();
    let change =
        PolicyChange { version: table.version(), deleted_tokens, ..PolicyChange::default() };
    let mut draft = Draft { stored, caller, now_ms, index: table.revision() + 1, change };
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
    };
    Ok((draft.change, reply))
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
        let Token { description, policies, service_identities, node_identities, .. } = new;
        let token =
            Token { description, policies, service_identities, node_identities, ..old.clone() };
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
        let reply = show::token(self.stored, &token, Some(secret));
        self.change.set_tokens.push(token);
        reply
    }

    /// The requested token, with the ids of its policies and the time of its expiry.
    fn resolve(&self, request: &TokenRequest) -> Result<Token, ConsulError> {
        let mut token = request.token.clone();
        for (id, name) in &request.policies {
            let (found, given) = match id.as_str() {
                "" => (builtin::policies(self.stored).find(|it| it.name == *name), name),
                _ => (builtin::policy(self.stored, id), id),
            };
            let policy = found
                .ok_or_else(|| ConsulError::invalid(format!("No such ACL policy: {given:?}")))?;
            if !token.policies.contains(&policy.id) {
                token.policies.push(policy.id.clone());
            }
        }
        if request.ttl_ms > 0 {
            token.expires_at_ms = Some(self.now_ms + request.ttl_ms);
        }
        Ok(token)
    }

    fn token(&self, accessor: &str) -> Result<&'a Token, ConsulError> {
        let found = builtin::tokens(self.stored, self.now_ms).find(|it| it.accessor == accessor);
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
        let is_taken = builtin::policies(self.stored)
            .any(|it| it.name.eq_ignore_ascii_case(&policy.name) && it.id != policy.id);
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
