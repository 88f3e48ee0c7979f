//! Logins without a password, and the delay after a failed login. All APIs of a node share them.
//!
//! A certificate or the token of an OpenID provider proves an [`Identity`]. The users decide which user that identity is.
//! They also list the revoked certificates, which the node passes on to the [`Blocklist`] of each port.
//!
//! | an API whose clients log in | uses |
//! |---|---|
//! | once for each connection | [`AccessGrant`](crate::users::AccessGrant), which looks the user up again after each change |
//! | with each request | [`NodeLogins::verify_token`] and [`NodeLogins::principal`] |

mod failures;
mod fetch;
mod flags;
mod groups;
mod identity;
pub mod jwt;
mod name_watch;
mod provider;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_core::UnixMillis;
use quorate_duties::{BoxFuture, LocalNode};
use quorate_frontend::certificate_names::{CertificateNames, NameRules};
use quorate_kv::auth::{AuthQuery, Principal};
use quorate_kv::request::{Query, Revision};
use quorate_kv::store::AuthTable;
use quorate_kv::watch::Known;
use quorate_root::error::Error;
use quorate_tls::{Blocklist, CertificateId};
use tokio::sync::watch;

pub use failures::FailedLogins;
pub use flags::{LoginConfig, LoginFlags};
pub use identity::{Identity, has_passed, sleep_until};
pub use name_watch::NameWatch;
use provider::OpenIdProvider;

/// How long a login without a user waits for the newest users. The node may have no leader.
pub(crate) const CATCH_UP_WITHIN: Duration = Duration::from_secs(1);
/// How long the clients with a certificate wait for a node that has started, while it has no leader and while it has one.
const HOLD_ALONE_MS: u64 = 3_000;
const HOLD_MS_MAX: u64 = 30_000;
const RETRY_EVERY: Duration = Duration::from_millis(50);

/// The logins of one node. [`LocalNode::state`] holds them.
#[derive(Default)]
pub struct NodeLogins {
    /// Delays and counts the refusals.
    pub failures: FailedLogins,
    provider: OnceLock<Arc<OpenIdProvider>>,
    name_rules: OnceLock<Arc<NameRules>>,
    /// Those of all ports with TLS.
    blocklists: OnceLock<Vec<Arc<Blocklist>>>,
    /// The users of the local store. They need no lease, because root checks each [`Principal`] again.
    table: watch::Sender<Arc<AuthTable>>,
}

impl NodeLogins {
    /// Keeps the provider's keys and the users up to date, if the node has a provider or ports with TLS.
    /// `blocklists` are those for clients, and those for peers.
    pub fn start(node: &LocalNode, config: &LoginConfig, blocklists: [Vec<Arc<Blocklist>>; 2]) {
        let logins = node.state::<Self>();
        logins.name_rules.get_or_init(|| config.name_rules.clone());
        logins.blocklists.get_or_init(|| blocklists.concat()).iter().for_each(|it| it.hold(true));
        let [of_clients, of_peers] = blocklists;
        if !of_clients.is_empty() {
            node.spawn("revoked certificates", logins.clone().catch_up(node.clone(), of_clients));
        }
        if let Some(config) = &config.provider {
            let provider =
                logins.provider.get_or_init(|| Arc::new(OpenIdProvider::new(config.clone())));
            node.spawn("OpenID keys", provider.clone().keep_keys_fresh());
        }
        if logins.follows_users() {
            node.spawn("login names", logins.follow_users(node.clone(), of_peers));
        }
    }

    /// Whether the node has an OpenID provider.
    pub fn takes_tokens(&self) -> bool {
        self.provider.get().is_some()
    }

    /// The result of `--client-cert-user-rules` for a subject.
    pub fn mapped_name(&self, subject: &str, common_name: Option<&str>) -> Option<String> {
        self.name_rules.get()?.names(subject.into(), common_name)?.mapped
    }

    /// How often the provider's keys could not be read.
    pub fn key_failures(&self) -> u64 {
        self.provider.get().map_or(0, |it| it.key_failures())
    }

    /// The identity that a text proves, if it is a valid token of the provider. The log says why a token was refused.
    /// `shown` is the certificate of the client's connection.
    ///
    /// An error means that the provider's keys cannot be read, and that the client may try again.
    pub fn verify_token<'a>(
        &'a self,
        text: &'a str,
        shown: Option<&'a CertificateNames>,
    ) -> BoxFuture<'a, Result<Option<Identity>, Error>> {
        Box::pin(async move {
            let Some(provider) = self.provider.get() else { return Ok(None) };
            Ok(match provider.verify(text).await? {
                Some(identity) if !identity.is_valid_with(shown) => {
                    provider.refuse("it is bound to a certificate that its client has not shown")
                }
                verified => verified,
            })
        })
    }

    /// When a call with this token must end. It checks no signature, so it must not admit a call.
    pub fn token_expiry(&self, text: &str) -> Option<UnixMillis> {
        let expiry = self.provider.get()?.expiry_of(text)?;
        (self.table.borrow().is_enabled() || !has_passed(expiry)).then_some(expiry)
    }

    /// The identity that a token claims. It checks no signature, so it must not admit a call.
    pub fn claimed_identity(&self, text: &str) -> Option<Identity> {
        self.provider.get()?.claimed_by(text)
    }

    /// Begins to follow the user of an identity, for a call that lasts.
    pub fn watch_name(&self, identity: Identity) -> NameWatch {
        NameWatch::new(self.table.subscribe(), identity)
    }

    /// The users that the logins go by.
    pub fn table(&self) -> Arc<AuthTable> {
        self.table.borrow().clone()
    }

    /// The user of an identity for one request; none if there is no such user.
    pub async fn principal(
        &self,
        node: &LocalNode,
        identity: &Identity,
    ) -> Result<Option<Principal>, Error> {
        let mut table = self.table();
        if identity.has_groups() {
            // The copy follows the store with a delay, and a group may have got its first role a moment ago.
            table = node.history(None).await?.auth;
        }
        match identity.principal(&table) {
            // Many clusters have client certificates and no users. Their requests must not pay for another read.
            None if table.is_enabled() || identity.expiry().is_some() => {
                // Without a leader, the users are those that the node knows.
                node.timeout(CATCH_UP_WITHIN, await_commits(node)).await;
                self.take(node.history(None).await?.auth);
                Ok(identity.principal(&self.table.borrow()))
            }
            found => Ok(found),
        }
    }

    /// Puts all committed revocations of certificates in force, and waits until their connections have ended.
    pub fn enforce_revocations<'a>(
        &'a self,
        node: &'a LocalNode,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            await_commits(node).await?;
            self.take(node.history(None).await?.auth);
            for blocklist in self.blocklists() {
                blocklist.connections_ended().await;
            }
            Ok(())
        })
    }

    /// Whether the node has logins or ports that go by its own copy of the users.
    pub(crate) fn follows_users(&self) -> bool {
        self.takes_tokens() || !self.blocklists().is_empty()
    }

    /// Goes by these users from now on, unless it knows newer ones.
    pub(crate) fn take(&self, table: Arc<AuthTable>) {
        self.table.send_if_modified(|known| {
            let is_newer = table.version() > known.version();
            if is_newer {
                if !Arc::ptr_eq(table.revoked_certificates(), known.revoked_certificates()) {
                    self.set_blocklists(&table);
                }
                *known = table;
            }
            is_newer
        });
    }

    fn blocklists(&self) -> &[Arc<Blocklist>] {
        self.blocklists.get().map_or(&[], Vec::as_slice)
    }

    fn set_blocklists(&self, table: &AuthTable) {
        let revoked = table.revoked_certificates().iter();
        let ids: Arc<[CertificateId]> = revoked
            .map(|it| CertificateId { serial: it.serial.clone(), issuer: it.issuer.clone() })
            .collect();
        self.blocklists().iter().for_each(|it| it.set(ids.clone()));
    }

    /// Admits the clients with a certificate once the node knows what was revoked while it was down.
    ///
    /// The wait has an end, because an operator must reach a node that cannot catch up.
    async fn catch_up(self: Arc<Self>, node: LocalNode, held: Vec<Arc<Blocklist>>) {
        let began_ms = node.steady_time().0;
        while !matches!(node.timeout(CATCH_UP_WITHIN, await_commits(&node)).await, Some(Ok(()))) {
            let has_leader = node.status().await.is_ok_and(|it| it.leader.is_some());
            let limit_ms = if has_leader { HOLD_MS_MAX } else { HOLD_ALONE_MS };
            if node.steady_time().0.saturating_sub(began_ms) >= limit_ms {
                break;
            }
            node.sleep(RETRY_EVERY).await;
        }
        if let Ok(history) = node.history(None).await {
            self.take(history.auth);
        }
        held.iter().for_each(|it| it.hold(false));
    }

    async fn follow_users(self: Arc<Self>, node: LocalNode, held: Vec<Arc<Blocklist>>) {
        if let Ok(history) = node.history(None).await {
            self.take(history.auth);
        }
        // A node whose store cannot be read must still admit its peers, which bring it a new one.
        held.iter().for_each(|it| it.hold(false));
        let mut known = Known { revision: Revision::LAST, auth: 0 };
        loop {
            match node.history(Some(known)).await.map(|it| it.auth) {
                Ok(table) => {
                    known.auth = table.version();
                    self.take(table);
                }
                Err(Error::Stopped) => return,
                Err(_) => node.sleep(RETRY_EVERY).await,
            }
        }
    }
}

impl std::fmt::Debug for NodeLogins {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeLogins").finish_non_exhaustive()
    }
}

/// Waits until the local store has all committed changes.
fn await_commits(node: &LocalNode) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move { node.query(Query::Auth(AuthQuery::Status), false).await.map(drop) })
}
