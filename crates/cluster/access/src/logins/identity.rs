//! The identity that a certificate or a token has proved, and its user.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::UnixMillis;
use quorate_duties::BoxFuture;
use quorate_frontend::certificate_names::CertificateNames;
use quorate_frontend::clock;
use quorate_frontend::origin::CredentialLabel;
use quorate_kv::auth::grants::LoginKind;
use quorate_kv::auth::{Principal, ROOT};
use quorate_kv::store::AuthTable;

/// Cluster time may be corrected during a wait, so the wait reads it again after this time.
const SLEEP_MS_MAX: u64 = 10_000;

/// A client that has logged in without a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// A verified client certificate.
    Certificate(Arc<CertificateNames>),
    /// A verified token of the OpenID provider.
    Token {
        /// Names the token in the logs.
        label: CredentialLabel,
        /// The value of the claim that names the user.
        name: Arc<str>,
        /// The end of the token's validity, in cluster time.
        expiry: UnixMillis,
    },
}

impl Identity {
    /// The user that has this identity as a login name, or else as its own name.
    ///
    /// The principal of a login name has the table's revision. So root refuses it once that login name is removed.
    pub fn principal(&self, table: &AuthTable) -> Option<Principal> {
        let by_login_name = |kind, name: &str| {
            let user = table.user_of_login_name(kind, name)?.to_owned();
            Some(Principal { user, checked_at: Some(table.revision()) })
        };
        let by_name = |name: &str| {
            table.has_user(name).then(|| Principal { user: name.to_owned(), checked_at: None })
        };
        match self {
            Identity::Certificate(names) => by_login_name(LoginKind::Certificate, &names.subject)
                .or_else(|| {
                    let mapped = names.mapped.as_deref()?;
                    by_login_name(LoginKind::Certificate, mapped)
                        .or_else(|| by_name(mapped))
                        .or_else(|| by_name(&names.subject))
                }),
            // Some providers let people choose their names, and every cluster has a user `root`.
            Identity::Token { name, .. } => by_login_name(LoginKind::Subject, name)
                .or_else(|| by_name(name).filter(|it| it.user != ROOT)),
        }
    }

    /// When a login with this identity ends.
    pub fn expiry(&self) -> Option<UnixMillis> {
        match self {
            Identity::Certificate(_) => None,
            Identity::Token { expiry, .. } => Some(*expiry),
        }
    }

    /// Whether a client may send the name `given` with the token of `user`. An empty name and `default` stand for any user.
    pub fn goes_with(&self, given: &str, user: &str) -> bool {
        ["", "default", user].contains(&given)
            || matches!(self, Identity::Token { name, .. } if **name == *given)
    }
}

/// Whether cluster time has reached an expiry.
pub fn has_passed(expiry: UnixMillis) -> bool {
    clock::now() >= expiry
}

/// Waits until cluster time has reached an expiry. Without an expiry, the wait never ends.
pub fn sleep_until(expiry: Option<UnixMillis>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let Some(expiry) = expiry else { return std::future::pending().await };
        while let left_ms @ 1.. = expiry.0.saturating_sub(clock::now().0) {
            tokio::time::sleep(Duration::from_millis(left_ms.min(SLEEP_MS_MAX))).await;
        }
    })
}
