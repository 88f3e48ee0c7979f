//! The identity that a certificate or a token has proved, and its user.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::UnixMillis;
use quorate_duties::BoxFuture;
use quorate_frontend::certificate_names::CertificateNames;
use quorate_frontend::clock;
use quorate_frontend::origin::CredentialLabel;
use quorate_kv::auth::Principal;
use quorate_kv::auth::grants::LoginKind;
use quorate_kv::store::AuthTable;

/// Cluster time may be corrected during a wait, so the wait reads it again after this time.
const SLEEP_MS_MAX: u64 = 10_000;

type Names<'a> = [Option<&'a str>; 3];

/// A client that has logged in without a password.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Identity {
    /// A verified client certificate.
    Certificate(Arc<CertificateNames>),
    /// A verified token of the OpenID provider.
    Token {
        /// Names the token in the logs.
        label: CredentialLabel,
        /// The value of the claim that names the user.
        name: Arc<str>,
        /// The values of the claim that lists the groups.
        groups: Arc<[String]>,
        /// The end of the token's validity, in cluster time.
        expiry: UnixMillis,
        /// The thumbprint of the only certificate with which the token is valid.
        bound_to: Option<[u8; 32]>,
    },
}

impl Identity {
    /// The user that has this identity as a login name, or else as its own name.
    ///
    /// The principal of a login name has the table's revision. So root refuses it once that login name is removed.
    pub(super) fn user(&self, table: &AuthTable) -> Option<Principal> {
        let (kind, names, own_names) = self.names();
        for name in names.into_iter().flatten() {
            if let Some(user) = table.user_of_login_name(kind, name) {
                return Some(Principal::new(user.to_owned(), Some(table.revision())));
            }
            // A revoked login name must not leave its credential to a later name. A user's own name is judged below.
            if table.has_ended(kind, name) && !table.has_user(name) {
                return None;
            }
        }
        let user = own_names.into_iter().flatten().find(|name| table.has_user(name))?;
        table.takes_own_name(kind, user).then(|| Principal::new(user.to_owned(), None))
    }

    /// Whether one of its names has ended.
    pub fn has_ended_name(&self, table: &AuthTable) -> bool {
        let (kind, names, _) = self.names();
        names.into_iter().flatten().any(|name| table.has_ended(kind, name))
    }

    /// The names in the order in which they count as login names, and as the own names of users.
    fn names(&self) -> (LoginKind, Names<'_>, Names<'_>) {
        match self {
            Identity::Certificate(names) => {
                let (uri, subject, mapped) =
                    (names.uri.as_deref(), Some(&*names.subject), names.mapped.as_deref());
                let own_names = if mapped.is_some() { [mapped, subject, uri] } else { [None; 3] };
                (LoginKind::Certificate, [uri, subject, mapped], own_names)
            }
            Identity::Token { name, .. } => {
                let names = [Some(&**name), None, None];
                (LoginKind::Subject, names, names)
            }
        }
    }

    /// Whether it is valid on a connection with this certificate.
    pub(super) fn is_valid_with(&self, shown: Option<&CertificateNames>) -> bool {
        match self {
            Identity::Token { bound_to: Some(bound_to), .. } => {
                shown.is_some_and(|it| it.thumbprint == *bound_to)
            }
            _ => true,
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
