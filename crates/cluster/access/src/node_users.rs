//! The database's users, as the APIs with logins for each connection ask for them.

use std::sync::Arc;

use quorate_kv::auth::{AuthAnswer, AuthQuery, Principal};
use quorate_root::error::Error;

use crate::AuthCache;
use crate::password::Passwords;
use crate::users::{AccessFuture, Credential, LoggingIn, UserSource, VerifiedLogin};

/// Checks the logins of one API.
pub struct NodeUsers {
    /// The node's copy of the users.
    pub cache: Arc<AuthCache>,
    /// The API's own queues and memory for checks of passwords.
    pub passwords: Passwords,
}

impl NodeUsers {
    /// A login without a request to root, if the password is remembered. Under its lease the copy has every revocation, but it
    /// may lack a role that was just granted.
    pub fn recall(&self, user: &str, password: &str) -> Option<VerifiedLogin> {
        let table = self.cache.has_lease().then(|| self.cache.table())??;
        let is_right =
            table.is_enabled() && self.passwords.remembers(password, table.password(user)?);
        let (revision, credential) = (table.revision(), Credential::Cluster);
        is_right.then(|| VerifiedLogin { user: user.to_owned(), revision, credential })
    }

    /// A login, if this is the user's password. `source` is the client's host, or empty.
    pub async fn check(
        &self,
        user: String,
        password: String,
        source: &str,
    ) -> Result<Option<VerifiedLogin>, Error> {
        let read = self.cache.query(AuthQuery::Password(user.clone())).await?;
        let hash = match read.answer {
            AuthAnswer::Password(hash) => hash,
            _ => None,
        };
        // A password that could not be checked is not a wrong one: the client may try again.
        if !self
            .passwords
            .check(password, hash, source)
            .await
            .map_err(|_| Error::TooManyRequests)?
        {
            return Ok(None);
        }
        // The user or its role may be newer than the cache.
        self.cache.refresh().await?;
        let login =
            VerifiedLogin { user, revision: read.auth_revision, credential: Credential::Cluster };
        Ok(self.permits(Some(&login)).then_some(login))
    }

    /// Checks a password by this node's copy alone, which may lack a revocation.
    pub async fn check_alone(
        &self,
        user: String,
        password: String,
        source: &str,
    ) -> Result<Option<VerifiedLogin>, Error> {
        let table = self.cache.table().ok_or(Error::NoLeader)?;
        let hash = table.password(&user).cloned();
        let is_right = self
            .passwords
            .check(password, hash, source)
            .await
            .map_err(|_| Error::TooManyRequests)?;
        Ok(is_right.then(|| VerifiedLogin {
            user,
            revision: table.revision(),
            credential: Credential::Cluster,
        }))
    }
}

impl UserSource for NodeUsers {
    fn log_in(&self, name: String, password: String, host: String) -> LoggingIn<'_> {
        Box::pin(async move {
            let login = self.check(name.clone(), password.clone(), &host).await?;
            if login.is_none() {
                self.cache.logins().failures.delay(name.as_bytes(), password.as_bytes()).await;
            }
            Ok(login)
        })
    }

    fn auth_cache(&self) -> Option<&AuthCache> {
        Some(&self.cache)
    }

    fn permits(&self, login: Option<&VerifiedLogin>) -> bool {
        let Some(table) = self.cache.table() else { return false };
        let is_permitted = |VerifiedLogin { user, revision, .. }: &VerifiedLogin| {
            table.is_valid(&Principal { user: user.clone(), checked_at: Some(*revision) })
        };
        !table.is_enabled() || login.is_some_and(is_permitted)
    }

    fn version(&self) -> u64 {
        self.cache.version()
    }

    fn changed(&self, version: u64) -> AccessFuture<'_> {
        Box::pin(self.cache.changed(version))
    }

    fn has_lease(&self) -> bool {
        self.cache.has_lease()
    }

    fn leased(&self) -> AccessFuture<'_> {
        Box::pin(self.cache.leased())
    }
}
