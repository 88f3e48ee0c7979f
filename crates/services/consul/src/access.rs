//! Finds the sender of a request.
//!
//! A request's token is the secret of one of Consul's tokens, `user:password`, or a token of the OpenID provider. Without a
//! token, a client certificate counts.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use http::header::AUTHORIZATION;
use http::request::Parts;
use quorate_access::labels;
use quorate_access::logins::{Identity, NodeLogins};
use quorate_access::users::UserSource;
use quorate_core::lock;
use quorate_frontend::connections::ClientConnection;
use quorate_frontend::origin::{ClientOrigin, CredentialKind, CredentialLabel};
use quorate_kv::auth::Principal;
use quorate_kv::store::AuthTable;
use sha2::{Digest, Sha256};
use tokio::sync::OnceCell;

use crate::caller::Caller;
use crate::failure::ConsulError;
use crate::service::Service;

/// How many checked tokens are remembered.
const LOGINS_MAX: usize = 16_384;
/// The most colons of a user's name in a token. Each one costs a lookup before the login.
const NAME_COLONS_MAX: usize = 16;

/// What a request has shown to log in.
pub(crate) struct Credentials {
    pub(crate) token: Option<String>,
    pub(crate) certificate: Option<Identity>,
    /// Hosts take turns in the queue of password checks.
    pub(crate) host: IpAddr,
    pub(crate) connection: Arc<ClientConnection>,
}

/// The check of one token. All requests that bring the token meanwhile wait for it.
type Check = Arc<OnceCell<Option<Principal>>>;

/// The tokens that were checked, so that bcrypt runs once for each. A login ends when its user or password changes.
pub(crate) struct Logins {
    users: Arc<dyn UserSource>,
    salt: u128,
    /// By a salted hash, so that no password stays in memory.
    checks: Mutex<HashMap<[u8; 32], Check>>,
}

impl Logins {
    pub(crate) fn new(users: Arc<dyn UserSource>, salt: u128) -> Self {
        Logins { users, salt, checks: Mutex::default() }
    }

    /// The user of a token, if it was checked and its login is still valid.
    fn known(&self, token: &str, table: &AuthTable) -> Option<Principal> {
        let (mut checks, hash) = (lock(&self.checks), self.hash(token));
        let principal = checks.get(&hash)?.get()?.clone().filter(|it| table.is_valid(it));
        if principal.is_none() {
            checks.remove(&hash);
        }
        principal
    }

    /// Checks the password in a token.
    async fn log_in(
        &self,
        token: &str,
        (user, password): (&str, &str),
        host: IpAddr,
    ) -> Result<Principal, ConsulError> {
        let check = self.check(token);
        let checking = check.get_or_try_init(|| async {
            let login = self.users.log_in(user.into(), password.into(), host.to_string()).await?;
            Ok::<_, ConsulError>(login.map(|it| Principal::new(it.user, Some(it.revision))))
        });
        checking
            .await?
            .clone()
            .ok_or_else(|| ConsulError::denied("the token's user or password is wrong"))
    }

    fn check(&self, token: &str) -> Check {
        let mut checks = lock(&self.checks);
        if checks.len() >= LOGINS_MAX {
            // Wrong tokens go first, so that guessing does not log others out.
            checks.retain(|_, check| matches!(check.get(), Some(Some(_))));
            if checks.len() > LOGINS_MAX / 2 {
                checks.clear();
            }
        }
        checks.entry(self.hash(token)).or_default().clone()
    }

    fn hash(&self, token: &str) -> [u8; 32] {
        Sha256::new().chain_update(self.salt.to_le_bytes()).chain_update(token).finalize().into()
    }
}

impl Credentials {
    /// The client, with the label of what it has shown. A `login` with its name is added to those of the connection.
    pub(crate) fn origin(&self, login: Option<(&Caller, &str)>) -> ClientOrigin {
        let token = self.token.as_deref().unwrap_or_default().as_bytes();
        let credential = match login.filter(|(caller, _)| **caller != Caller::Anonymous) {
            Some((caller, name)) => {
                self.connection.note_login("consul", name, token, &|| self.label(Some(caller)))
            }
            None => self.label(None),
        };
        ClientOrigin::new(self.connection.address, credential)
    }

    fn label(&self, caller: Option<&Caller>) -> CredentialLabel {
        match (caller, &self.token) {
            (Some(Caller::Token { accessor, .. }), _) => {
                CredentialLabel::new(CredentialKind::ConsulToken, accessor)
            }
            (_, Some(token)) => token
                .split_once(':')
                .map_or_else(|| labels::of_token(token), |(_, it)| labels::of_password(it)),
            (_, None) if self.certificate.is_some() => self.connection.certificate.clone(),
            (_, None) => CredentialLabel::default(),
        }
    }

    /// The user that a failed login has named. Any other text might be part of a secret.
    pub(crate) fn claimed_user(&self, table: &AuthTable) -> String {
        let pair = self.token.as_ref().and_then(|token| split_login(token, table));
        pair.map(|(user, _)| user).filter(|user| table.has_user(user)).unwrap_or_default().into()
    }
}

impl Service {
    /// Credentials are ignored while users are not enabled, except that the audit log names a certificate's user.
    pub(crate) async fn identify(&self, credentials: &Credentials) -> Result<Caller, ConsulError> {
        let table = self.agent.table();
        let Some(token) = credentials.token.as_ref().filter(|_| table.is_enabled()) else {
            let certified =
                credentials.certificate.as_ref().and_then(|it| Caller::of_identity(&table, it));
            return Ok(certified.unwrap_or(Caller::Anonymous));
        };
        let known = match token.contains(':') {
            true => self.logins.known(token, &table).map(|user| Caller::of_user(Some(user))),
            false => Caller::of_secret(&table, token),
        };
        match known {
            Some(caller) => Ok(caller),
            None => Box::pin(self.log_in(token, credentials)).await,
        }
    }

    async fn log_in(&self, token: &str, credentials: &Credentials) -> Result<Caller, ConsulError> {
        let logins = self.agent.node().state::<NodeLogins>();
        let (name, secret) = split_login(token, &self.agent.table()).unwrap_or(("", token));
        let shown = match &credentials.certificate {
            Some(Identity::Certificate(names)) => Some(&**names),
            _ => None,
        };
        let identity = logins.verify_token(secret, shown).await?;
        if identity.is_none() && token.contains(':') {
            let user = self.logins.log_in(token, (name, secret), credentials.host).await?;
            // The user may be newer than this node's copy.
            self.agent.sync().await?;
            return Ok(Caller::of_user(Some(user)));
        }
        let find = || match &identity {
            None => Caller::of_secret(&self.agent.table(), secret),
            Some(identity) => Caller::of_identity(&self.agent.table(), identity)
                .filter(|it| identity.goes_with(name, &it.name())),
        };
        let has_leader = self.agent.leadership().borrow().leader.is_some();
        if has_leader && find().is_none() {
            self.agent.sync().await?;
        }
        if let Some(caller) = find() {
            return Ok(caller);
        }
        logins.failures.delay(name.as_bytes(), secret.as_bytes()).await;
        Err(ConsulError::acl_not_found())
    }
}

/// The two halves of `user:password`. Both may have colons, so the name ends at the first colon that makes it a user's name.
fn split_login<'a>(token: &'a str, table: &AuthTable) -> Option<(&'a str, &'a str)> {
    let mut splits = token
        .match_indices(':')
        .take(NAME_COLONS_MAX + 1)
        .map(|(at, _)| (&token[..at], &token[at + 1..]));
    splits.find(|(name, _)| table.has_user(name)).or_else(|| token.split_once(':'))
}

/// A request's token, from the first of Consul's three places that has one.
pub fn token(head: &Parts) -> Option<String> {
    let header = |name: &str| std::str::from_utf8(head.headers.get(name)?.as_bytes()).ok();
    let mut params = form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes());
    let param = params.find(|(name, _)| name == "token").map(|(_, token)| token);
    let bearer = header(AUTHORIZATION.as_str()).and_then(|value| value.split_once(' '));
    let bearer = bearer.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let places =
        [param.as_deref(), header("x-consul-token"), bearer.map(|(_, token)| token.trim())];
    places.into_iter().flatten().find(|token| !token.is_empty()).map(String::from)
}
