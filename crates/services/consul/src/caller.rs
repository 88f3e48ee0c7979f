//! The sender of a request. Its rights are looked up again for each decision, so a revocation also ends a blocking query.

use quorate_access::logins::{Identity, has_passed};
use quorate_agent::Agent;
use quorate_core::UnixMillis;
use quorate_kv::auth::Principal;
use quorate_kv::store::AuthTable;
use quorate_registry::rights::{Rights, builtin};
use sha2::{Digest, Sha256};

use crate::failure::ConsulError;

/// The secret that stands for the anonymous token.
pub const ANONYMOUS_SECRET: &str = "anonymous";

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Caller {
    /// A client without a login. It has the rights of the anonymous token.
    Anonymous,
    /// One of the cluster's users. A login by a certificate or an OpenID token lasts while that identity has this user.
    User { user: Principal, identity: Option<Identity> },
    /// One of Consul's tokens. The index tells it from a later token with the same accessor.
    Token { accessor: String, create_index: u64 },
}

impl Caller {
    pub(crate) fn of_user(user: Option<Principal>) -> Self {
        user.map_or(Caller::Anonymous, |user| Caller::User { user, identity: None })
    }

    /// None if the identity has no user.
    pub(crate) fn of_identity(table: &AuthTable, identity: &Identity) -> Option<Self> {
        Some(Caller::User { user: identity.principal(table)?, identity: Some(identity.clone()) })
    }

    /// None if no token has this secret.
    pub(crate) fn of_secret(table: &AuthTable, secret: &str) -> Option<Self> {
        if secret == ANONYMOUS_SECRET {
            return Some(Caller::Anonymous);
        }
        Self::of_secret_hash(table, &hash_secret(secret))
    }

    pub(crate) fn of_secret_hash(table: &AuthTable, hash: &[u8]) -> Option<Self> {
        let token = table.policies().token_with_secret(hash)?;
        Some(Caller::Token { accessor: token.accessor.clone(), create_index: token.create_index })
    }

    /// The name for logs and quotas; empty without a login.
    pub(crate) fn name(&self) -> String {
        match self {
            Caller::Anonymous => String::new(),
            Caller::User { user, .. } => user.user.clone(),
            Caller::Token { accessor, .. } => format!("token:{accessor}"),
        }
    }

    /// The accessor of the caller's token; none for a user.
    pub(crate) fn accessor(&self) -> Option<&str> {
        match self {
            Caller::Anonymous => Some(builtin::ANONYMOUS),
            Caller::User { .. } => None,
            Caller::Token { accessor, .. } => Some(accessor),
        }
    }

    /// The time at which the login ends by itself.
    pub(crate) fn expiry(&self, table: &AuthTable) -> Option<UnixMillis> {
        match self {
            Caller::Anonymous => None,
            Caller::User { identity, .. } => identity.as_ref()?.expiry(),
            Caller::Token { accessor, .. } => {
                table.policies().tokens.get(accessor)?.expires_at_ms.map(UnixMillis)
            }
        }
    }

    /// Fails if the login has ended.
    pub(crate) fn rights(&self, agent: &Agent) -> Result<Rights, ConsulError> {
        let table = agent.table();
        let token = match self {
            Caller::User { user, identity } if table.is_enabled() => {
                let has_ended = |it: &Identity| {
                    it.expiry().is_some_and(has_passed)
                        || it.principal(&table).is_none_or(|now| now.user != user.user)
                };
                if !table.is_valid(user) || identity.as_ref().is_some_and(has_ended) {
                    return Err(ConsulError::denied(
                        "the user is unknown, its password has changed, or its token has expired",
                    ));
                }
                return Ok(Rights::of_user(table.clone(), user, agent.datacenter()));
            }
            Caller::Token { accessor, create_index } if table.is_enabled() => {
                let token = table
                    .policies()
                    .tokens
                    .get(accessor)
                    .filter(|it| it.create_index == *create_index);
                token
                    .filter(|it| !it.expires_at_ms.map(UnixMillis).is_some_and(has_passed))
                    .ok_or_else(ConsulError::acl_not_found)?
            }
            _ => builtin::anonymous(table.policies()),
        };
        let is_empty = token.policies.is_empty()
            && token.roles.is_empty()
            && token.service_identities.is_empty()
            && token.node_identities.is_empty();
        if table.is_enabled() && *self == Caller::Anonymous && is_empty {
            return Err(ConsulError::no_token());
        }
        Ok(Rights::of_token(table.clone(), token, agent.datacenter()))
    }
}

/// A secret is a random UUID, so a fast hash without a salt protects it.
pub(crate) fn hash_secret(secret: &str) -> [u8; 32] {
    Sha256::digest(secret).into()
}
