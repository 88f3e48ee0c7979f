//! The database's users, as the Redis API and the Kafka API ask for them.

use std::sync::Arc;

use quorate_frontend::password::Passwords;
use quorate_frontend::users::{LoggingIn, Login, Users, Waiting};
use quorate_kv::auth::{AuthAnswer, AuthQuery, Principal};
use quorate_node::error::Error;

use crate::auth_cache::AuthCache;

pub(crate) struct NodeUsers {
    pub(crate) cache: Arc<AuthCache>,
    pub(crate) passwords: Passwords,
    /// The roles whose users may use the API; none if all users may.
    pub(crate) roles: Option<&'static [&'static str]>,
}

impl NodeUsers {
    async fn check(&self, user: String, password: String) -> Result<Option<Login>, Error> {
        let read = self.cache.query(AuthQuery::Password(user.clone())).await?;
        let hash = match read.answer {
            AuthAnswer::Password(hash) => hash,
            _ => None,
        };
        // A password that could not be checked is not a wrong one: the client may try again.
        if !self.passwords.check(password, hash).await.map_err(|_| Error::TooManyRequests)? {
            return Ok(None);
        }
        // The user or its role may be newer than the cache.
        self.cache.refresh().await?;
        let login = Login { user, revision: read.auth_revision };
        Ok(self.permits(Some(&login)).then_some(login))
    }
}

impl Users for NodeUsers {
    fn log_in(&self, name: String, password: String) -> LoggingIn<'_> {
        Box::pin(self.check(name, password))
    }

    fn permits(&self, login: Option<&Login>) -> bool {
        let Some(table) = self.cache.table() else { return false };
        let is_permitted = |Login { user, revision }: &Login| {
            let principal = Principal { user: user.clone(), checked_at: Some(*revision) };
            match self.roles {
                Some(roles) => roles.iter().any(|role| table.has_role(&principal, role)),
                None => table.is_valid(&principal),
            }
        };
        !table.is_enabled() || login.is_some_and(is_permitted)
    }

    fn version(&self) -> u64 {
        self.cache.version()
    }

    fn changed(&self, version: u64) -> Waiting<'_> {
        Box::pin(self.cache.changed(version))
    }

    fn has_lease(&self) -> bool {
        self.cache.has_lease()
    }

    fn leased(&self) -> Waiting<'_> {
        Box::pin(self.cache.leased())
    }
}
