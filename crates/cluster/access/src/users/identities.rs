//! Logs a connection in by certificate or token.
//!
//! The connection keeps its [`Identity`], and looks up its user after each change of the users. So its login ends with the user
//! or the login name, but not with a password. A certificate also logs in a connection that is older than `auth enable`.

use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard};

use quorate_core::{UnixMillis, lock};
use quorate_duties::BoxFuture;
use quorate_frontend::certificate_names::CertificateNames;
use quorate_kv::auth::Principal;
use quorate_root::error::Error;
use tokio::time::timeout;

use super::{AccessFuture, AccessGrant, Credential, NEVER, UNCHECKED, UserSource, VerifiedLogin};
use crate::AuthCache;
use crate::logins::{CATCH_UP_WITHIN, Identity, has_passed};

impl AccessGrant {
    /// Replaces the login, and the identity that it rests on. With only an identity, the next check finds the login.
    pub fn set_login_by(&self, login: Option<VerifiedLogin>, identity: Option<Identity>) {
        let mut own = self.login();
        let expiry = identity.as_ref().and_then(Identity::expiry);
        self.expiry_ms.store(expiry.map_or(NEVER, |it| it.0), Ordering::Relaxed);
        *own = login;
        *self.identity() = identity;
        self.permitted_at.store(UNCHECKED, Ordering::Relaxed);
    }

    /// The certificate or token that the connection uses.
    pub fn identity(&self) -> MutexGuard<'_, Option<Identity>> {
        lock(&self.identity)
    }

    /// When the connection's token expires.
    #[inline]
    pub fn expiry(&self) -> Option<UnixMillis> {
        let expiry_ms = self.expiry_ms.load(Ordering::Relaxed);
        (expiry_ms != NEVER).then_some(UnixMillis(expiry_ms))
    }

    /// Whether the connection's token has expired. Without a token, this reads no clock.
    #[inline]
    pub fn has_expired(&self) -> bool {
        self.expiry().is_some_and(has_passed)
    }

    /// Remembers the connection's certificate for the tokens that are bound to it. This is no login.
    pub fn note_certificate(&self, names: Option<Arc<CertificateNames>>) {
        if let Some(names) = names {
            self.shown.get_or_init(|| names);
        }
    }

    /// Logs a new connection in, if its certificate has a user that may use the API. Another login replaces this one.
    pub fn show_certificate(&self, names: Arc<CertificateNames>) -> AccessFuture<'_> {
        self.note_certificate(Some(names.clone()));
        self.set_login_by(None, Some(Identity::Certificate(names)));
        Box::pin(async move {
            if let Some(cache) = self.cache().filter(|it| it.has_lease() && !self.is_permitted()) {
                // The user may be newer than the copy. After a failure, the connection goes by the copy.
                let _ = timeout(CATCH_UP_WITHIN, cache.refresh()).await;
            }
        })
    }

    /// The login that a text gives, if it is a valid token that [goes with](Identity::goes_with) `name`. The connection's own
    /// login stays as it is. After an error, the client may try again.
    pub fn check_token<'a>(
        &'a self,
        name: &'a str,
        text: &'a str,
    ) -> BoxFuture<'a, Result<Option<(VerifiedLogin, Identity)>, Error>> {
        Box::pin(async move {
            let (Some(users), Some(cache)) = (&self.users, self.cache()) else { return Ok(None) };
            let logins = cache.logins();
            let shown = self.shown.get().map(Arc::as_ref);
            let Some(identity) = logins.verify_token(text, shown).await? else { return Ok(None) };
            let find = || {
                login_of(users.as_ref(), &identity).filter(|it| identity.goes_with(name, &it.user))
            };
            if find().is_none() {
                // The user may be newer than the copy.
                cache.refresh().await?;
            }
            let login = find();
            Ok(login.zip(Some(identity)))
        })
    }

    /// Counts a failed login, and waits until it may be answered.
    pub async fn delay_refusal(&self, name: &[u8], secret: &[u8]) {
        if let Some(cache) = self.cache() {
            cache.logins().failures.delay(name, secret).await;
        }
    }

    /// Whether the users permit the connection. A connection never passes from one user to another by itself.
    pub(super) fn check_login(&self, users: &dyn UserSource) -> bool {
        let mut login = self.login();
        let Some(identity) = self.identity().clone() else { return users.permits(login.as_ref()) };
        match login_of(users, &identity) {
            Some(found) if login.as_ref().is_some_and(|it| it.user != found.user) => false,
            Some(found) => {
                *login = Some(found);
                true
            }
            None => users.permits(None),
        }
    }

    pub(crate) fn cache(&self) -> Option<&AuthCache> {
        self.users.as_ref()?.auth_cache()
    }
}

/// The login of an identity, if logins are checked and its user may use the API.
fn login_of(users: &dyn UserSource, identity: &Identity) -> Option<VerifiedLogin> {
    let table =
        users.auth_cache()?.table().filter(|it| it.is_enabled() || users.always_checks_logins())?;
    let Principal { user, groups, .. } = identity.principal(&table)?;
    // No new password outdates this revision.
    let login = VerifiedLogin { user, revision: u64::MAX, credential: Credential::Cluster, groups };
    users.permits(Some(&login)).then_some(login)
}
