//! The database's users, as the APIs with logins for each connection ask for them.

use std::sync::Arc;

use quorate_kv::auth::{AuthAnswer, AuthQuery, PasswordHash};
use quorate_root::error::Error;

use crate::AuthCache;
use crate::password::Passwords;
use crate::users::{Credential, LoggingIn, UserSource, VerifiedLogin};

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
        let remembers = |hash: &PasswordHash| self.passwords.remembers(password, hash);
        let revision = match table.is_enabled() {
            true if remembers(table.password(user)?) => table.revision(),
            true => {
                let (old, revision) = table.old_password(user)?;
                remembers(&PasswordHash(old.hash.clone())).then_some(revision)?
            }
            false => return None,
        };
        Some(login_at(user.to_owned(), revision))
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
        let unchecked = |_| Error::TooManyRequests;
        let mut revision = Some(read.auth_revision);
        if !self.passwords.check(password.clone(), hash, source).await.map_err(unchecked)? {
            let table = self.cache.node.history(None).await?.auth;
            revision = self
                .passwords
                .check_old(&table, &user, password, source)
                .await
                .map_err(unchecked)?;
        }
        let Some(revision) = revision else { return Ok(None) };
        // The user or its role may be newer than the cache.
        self.cache.refresh().await?;
        let login = login_at(user, revision);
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
        let unchecked = |_| Error::TooManyRequests;
        let mut revision = Some(table.revision());
        if !self.passwords.check(password.clone(), hash, source).await.map_err(unchecked)? {
            revision = self
                .passwords
                .check_old(&table, &user, password, source)
                .await
                .map_err(unchecked)?;
        }
        Ok(revision.map(|revision| login_at(user, revision)))
    }
}

fn login_at(user: String, revision: u64) -> VerifiedLogin {
    VerifiedLogin { user, revision, credential: Credential::Cluster, groups: Vec::new() }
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
        !table.is_enabled() || login.is_some_and(|it| table.is_valid(&it.principal()))
    }
}
