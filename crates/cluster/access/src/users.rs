//! The cluster's users, for protocols whose clients log in once for each connection.
//!
//! A connection may stay open for long after its login. So its [`AccessGrant`] is checked for each request, and tells when it
//! ends. While the users do not change, a check takes no lock.

mod identities;

use std::future::pending;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use quorate_core::lock;
use quorate_duties::until;
use quorate_frontend::certificate_names::CertificateNames;
use quorate_kv::auth::Principal;
use quorate_root::error::Error;
use tokio::time::timeout;

use crate::AuthCache;
use crate::logins::{Identity, sleep_until};

/// How long a request waits for the node's lease on the users.
const LEASE_WITHIN: Duration = Duration::from_secs(5);
/// Differs from every version of the users.
const UNCHECKED: u64 = u64::MAX;

/// The expiry of a login without a token.
const NEVER: u64 = u64::MAX;

/// A wait that may be sent to another thread.
pub type AccessFuture<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// The check of a password. After an error, the client may try again.
pub type LoggingIn<'a> =
    Pin<Box<dyn Future<Output = Result<Option<VerifiedLogin>, Error>> + Send + 'a>>;

/// This node's copy of the users, as one API sees it. `version` and `has_lease` are called for each request, and must be cheap.
///
/// The version and the lease are those of [`UserSource::auth_cache`]. A source without one never changes, and has no lease.
pub trait UserSource: Send + Sync + 'static {
    /// A login, if this is the password of that user, and the user may use the API. `host` is the client's host, or empty.
    fn log_in(&self, name: String, password: String, host: String) -> LoggingIn<'_>;

    /// The copy itself. Without it, certificates and tokens log no client in.
    fn auth_cache(&self) -> Option<&AuthCache> {
        None
    }

    /// Whether the cluster's users log in also while authentication is off.
    fn always_checks_logins(&self) -> bool {
        false
    }

    /// Whether a client with this login, or without one, may use the API.
    fn permits(&self, login: Option<&VerifiedLogin>) -> bool;

    /// Rises whenever an answer of [`UserSource::permits`] may have changed.
    fn version(&self) -> u64 {
        self.auth_cache().map_or(0, AuthCache::version)
    }

    /// Waits for a version above this one.
    fn changed(&self, version: u64) -> AccessFuture<'_> {
        match self.auth_cache() {
            Some(cache) => Box::pin(cache.changed(version)),
            None => Box::pin(pending()),
        }
    }

    /// Whether the copy is known to have every acknowledged revocation. No data is served without this lease.
    fn has_lease(&self) -> bool {
        self.auth_cache().is_some_and(AuthCache::has_lease)
    }

    /// Waits until the copy has its lease.
    fn leased(&self) -> AccessFuture<'_> {
        match self.auth_cache() {
            Some(cache) => Box::pin(cache.leased()),
            None => Box::pin(pending()),
        }
    }
}

/// A successful login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedLogin {
    /// The user's name.
    pub user: String,
    /// The revision of the users at the check. It tells the user from a later one with the same name.
    pub revision: u64,
    /// What was checked.
    pub credential: Credential,
    /// See [`Principal::groups`].
    pub groups: Vec<String>,
}

impl VerifiedLogin {
    /// The login as root and the copies of the users check it.
    pub fn principal(&self) -> Principal {
        let (user, groups) = (self.user.clone(), self.groups.clone());
        Principal { user, checked_at: Some(self.revision), groups }
    }
}

/// What a [`VerifiedLogin`] rests on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Credential {
    /// The password, a certificate or a token of one of the cluster's users.
    Cluster,
    /// The password of a Redis user, as its SHA-256.
    Redis([u8; 32]),
    /// A certificate with the name of a user that only Redis has.
    RedisCertificate,
    /// The client has itself revoked what it had shown. This is a hash of its Redis user's credentials after that change.
    Author([u8; 32]),
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Credential")
    }
}

/// Why a connection may not use data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessDenial {
    /// The node's copy of the users may be out of date.
    #[error("this node cannot confirm access with a majority of the members")]
    NoLease,
    /// The users do not permit the connection.
    #[error("the connection's access was revoked")]
    Revoked,
}

/// One connection's right to use an API.
pub struct AccessGrant {
    users: Option<Arc<dyn UserSource>>,
    login: Mutex<Option<VerifiedLogin>>,
    /// The certificate or token that the login rests on. It is locked after `login`.
    identity: Mutex<Option<Identity>>,
    /// The expiry of that identity, in cluster time.
    expiry_ms: AtomicU64,
    /// The connection's certificate, to which a token may be bound.
    shown: OnceLock<Arc<CertificateNames>>,
    /// The version of the users that last permitted the login.
    permitted_at: AtomicU64,
}

impl AccessGrant {
    /// For a connection that has not logged in. Without `users`, it need not.
    pub fn new(users: Option<Arc<dyn UserSource>>) -> Self {
        AccessGrant {
            users,
            login: Mutex::new(None),
            identity: Mutex::new(None),
            shown: OnceLock::new(),
            expiry_ms: AtomicU64::new(NEVER),
            permitted_at: AtomicU64::new(UNCHECKED),
        }
    }

    /// The connection's login.
    pub fn login(&self) -> MutexGuard<'_, Option<VerifiedLogin>> {
        lock(&self.login)
    }

    /// The [version](UserSource::version) of the users.
    #[inline]
    pub fn version(&self) -> u64 {
        self.users.as_ref().map_or(0, |users| users.version())
    }

    /// See [`UserSource::has_lease`].
    #[inline]
    pub fn has_lease(&self) -> bool {
        self.users.as_ref().is_none_or(|users| users.has_lease())
    }

    /// Replaces the login.
    pub fn set_login(&self, login: Option<VerifiedLogin>) {
        self.set_login_by(login, None);
    }

    /// Whether the users that this node knows permit the connection. They may be out of date.
    #[inline]
    pub fn is_permitted(&self) -> bool {
        let Some(users) = &self.users else { return true };
        if self.has_expired() {
            return false;
        }
        let version = users.version();
        if self.permitted_at.load(Ordering::Relaxed) == version {
            return true;
        }
        let is_permitted = self.check_login(users.as_ref());
        if is_permitted {
            self.permitted_at.store(version, Ordering::Relaxed);
        }
        is_permitted
    }

    /// Whether the connection may read and write data now.
    #[inline]
    pub fn is_confirmed(&self) -> bool {
        // The lease comes first: a renewal between the two checks may bring other users.
        self.has_lease() && self.is_permitted()
    }

    /// As [`AccessGrant::is_confirmed`], but waits for the node's lease if that has expired.
    ///
    /// # Errors
    /// See [`AccessDenial`].
    pub async fn confirm(&self) -> Result<(), AccessDenial> {
        if let Some(users) = self.users.as_ref().filter(|users| !users.has_lease()) {
            timeout(LEASE_WITHIN, users.leased()).await.map_err(|_| AccessDenial::NoLease)?;
        }
        if self.is_permitted() { Ok(()) } else { Err(AccessDenial::Revoked) }
    }

    /// As [`AccessGrant::confirm`], but does not wait while the node is [cut off](AuthCache::cut_off).
    ///
    /// # Errors
    /// See [`AccessDenial`].
    pub async fn confirm_unless_cut_off(&self) -> Result<(), AccessDenial> {
        let unleased = self.users.as_ref().filter(|users| !users.has_lease());
        let Some(cache) = unleased.and_then(|users| users.auth_cache()) else {
            return self.confirm().await;
        };
        Box::pin(until(cache.cut_off(), self.confirm())).await.unwrap_or(Err(AccessDenial::NoLease))
    }

    /// Ends when the users have changed since this call.
    pub fn next_change(&self) -> impl Future<Output = ()> + Send + use<> {
        let known = self.users.clone().map(|users| (users.version(), users));
        async move {
            match known {
                Some((version, users)) => users.changed(version).await,
                None => pending().await,
            }
        }
    }

    /// Ends when the connection is not permitted.
    pub async fn revoked(&self) {
        loop {
            let change = self.next_change();
            if !self.is_permitted() {
                return;
            }
            until(sleep_until(self.expiry()), change).await;
        }
    }
}
