//! Logins without a password, and the delay after a failed login. All APIs of a node share them.
//!
//! A certificate or the token of an OpenID provider proves an [`Identity`]. The users decide which user that identity is.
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
mod provider;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_core::UnixMillis;
use quorate_duties::{BoxFuture, LocalNode};
use quorate_kv::auth::{AuthQuery, Principal};
use quorate_kv::request::{Query, Revision};
use quorate_kv::store::AuthTable;
use quorate_kv::watch::Known;
use quorate_root::error::Error;
use tokio::sync::watch;

pub use failures::FailedLogins;
pub use flags::{LoginConfig, LoginFlags};
pub use identity::{Identity, has_passed, sleep_until};
use provider::OpenIdProvider;

/// How long a login without a user waits for the newest users. The node may have no leader.
pub(crate) const CATCH_UP_WITHIN: Duration = Duration::from_secs(1);
const RETRY_EVERY: Duration = Duration::from_millis(50);

/// The logins of one node. [`LocalNode::state`] holds them.
#[derive(Default)]
pub struct NodeLogins {
    /// Delays and counts the refusals.
    pub failures: FailedLogins,
    provider: OnceLock<Arc<OpenIdProvider>>,
    /// The users of the local store. They need no lease, because root checks each [`Principal`] again.
    table: watch::Sender<Arc<AuthTable>>,
}

impl NodeLogins {
    /// Keeps the provider's keys and the users up to date, if the node has a provider or `takes_certificates`.
    pub fn start(node: &LocalNode, config: &LoginConfig, takes_certificates: bool) {
        let logins = node.state::<Self>();
        if let Some(config) = &config.provider {
            let provider =
                logins.provider.get_or_init(|| Arc::new(OpenIdProvider::new(config.clone())));
            node.spawn("OpenID keys", provider.clone().keep_keys_fresh());
        }
        if takes_certificates || logins.takes_tokens() {
            node.spawn("login names", logins.follow_users(node.clone()));
        }
    }

    /// Whether the node has an OpenID provider.
    pub fn takes_tokens(&self) -> bool {
        self.provider.get().is_some()
    }

    /// How often the provider's keys could not be read.
    pub fn key_failures(&self) -> u64 {
        self.provider.get().map_or(0, |it| it.key_failures())
    }

    /// The identity that a text proves, if it is a valid token of the provider. The log says why a token was refused.
    ///
    /// An error means that the provider's keys cannot be read, and that the client may try again.
    pub fn verify_token<'a>(
        &'a self,
        text: &'a str,
    ) -> BoxFuture<'a, Result<Option<Identity>, Error>> {
        Box::pin(async move {
            let Some(provider) = self.provider.get() else { return Ok(None) };
            provider.verify(text).await
        })
    }

    /// When a call with this token must end. It checks no signature, so it must not admit a call.
    pub fn token_expiry(&self, text: &str) -> Option<UnixMillis> {
        let expiry = self.provider.get()?.expiry_of(text)?;
        (self.table.borrow().is_enabled() || !has_passed(expiry)).then_some(expiry)
    }

    /// The user of an identity for one request; none if there is no such user.
    pub async fn principal(
        &self,
        node: &LocalNode,
        identity: &Identity,
    ) -> Result<Option<Principal>, Error> {
        let mut table = self.table.borrow().clone();
        if identity.has_groups() {
            // The copy follows the store with a delay, and a group may have got its first role a moment ago.
            table = node.history(None).await?.auth;
        }
        match identity.principal(&table) {
            // Many clusters have client certificates and no users. Their requests must not pay for another read.
            None if table.is_enabled() || identity.expiry().is_some() => {
                Ok(identity.principal(&*newest_users(node).await?))
            }
            found => Ok(found),
        }
    }

    async fn follow_users(self: Arc<Self>, node: LocalNode) {
        let mut known = Known { revision: Revision::LAST, auth: 0 };
        loop {
            match node.history(Some(known)).await.map(|it| it.auth) {
                Ok(table) => {
                    known.auth = table.version();
                    self.table.send_replace(table);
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

/// The users with all committed changes. Without a leader, they are those that the node knows.
fn newest_users(node: &LocalNode) -> BoxFuture<'_, Result<Arc<AuthTable>, Error>> {
    Box::pin(async move {
        node.timeout(CATCH_UP_WITHIN, node.query(Query::Auth(AuthQuery::Status), false)).await;
        Ok(node.history(None).await?.auth)
    })
}
