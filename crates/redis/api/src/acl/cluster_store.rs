//! The cluster's users as the Redis API's ACLs ask for them, and the storing of the users that the node was started with.

use std::sync::Arc;
use std::time::Duration;

use quorate_access::password::Passwords;
use quorate_access::quotas::NodeQuotas;
use quorate_access::users::{LoggingIn, UserSource, VerifiedLogin};
use quorate_access::{AuthCache, NodeUsers, UsersBarrier};
use quorate_duties::log_start_wait;
use quorate_frontend::access::RedisPasswords;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::tasks;
use quorate_kv::auth::AuthCommand;
use quorate_kv::auth::redis::RedisChange;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Command;
use quorate_kv::store::AuthTable;
use quorate_redis_eventual::{EventualClient, PrefixDirectory};
use quorate_root::error::Error;
use quorate_root::levels::{FURTHER_DATABASES, GRANTS, REDIS_USERS};
use quorate_tls::LogThrottle;
use tokio::time::{Instant, sleep};

use super::selector::names_further_database;
use super::{Acl, ChangeError, Changing, Configured, UserStore};
use crate::keyspace::{Asking, Unavailable};

/// How long a change waits for the feature level, which a new cluster gets a moment after its start.
const LEVEL_WITHIN: Duration = Duration::from_secs(3);
const RETRY_EVERY: Duration = Duration::from_millis(50);
/// How often a cluster that takes no writes is checked for a release.
const CHECK_RELEASE_EVERY: Duration = Duration::from_secs(1);
/// After how long the log says why the Redis ports are not open.
const WARN_AFTER: Duration = Duration::from_secs(3);

struct ClusterStore {
    users: NodeUsers,
    node: NodeClient,
    barrier: UsersBarrier,
    eventual: Arc<EventualClient>,
}

/// The ACLs of a node. A node without Redis ports has no `configured` users, and needs the ACLs for backups.
pub fn acl(
    configured: Option<Configured>,
    bcrypt_cost: u32,
    (node, eventual): (NodeClient, Arc<EventualClient>),
    (cache, barrier): (Arc<AuthCache>, UsersBarrier),
) -> Arc<Acl> {
    let users = NodeUsers { cache, passwords: Passwords::new(bcrypt_cost).with_cheap_refusals() };
    let (serves_redis, configured) = (configured.is_some(), configured.unwrap_or_default());
    let acl =
        Arc::new(Acl::new(Arc::new(ClusterStore { users, node, barrier, eventual }), configured));
    if serves_redis && acl.is_ready() {
        tasks::spawn("earlier Redis users", log_earlier_users(acl.clone()));
    }
    acl
}

/// Begins to answer the etcd API's requests to end passwords. It ends when all handles are dropped.
pub fn serve_passwords(acl: Arc<Acl>) -> RedisPasswords {
    let (handle, mut asked) = RedisPasswords::channel();
    tasks::spawn("Redis passwords", async move {
        while let Some(question) = asked.recv().await {
            let ended = acl.end_own_passwords(&question.request).await;
            // The send fails if the client has left.
            drop(question.answer.send(ended.map_err(|error| error.to_string())));
        }
    });
    handle
}

/// Redis would not have these users after such a start, so its operator is told.
async fn log_earlier_users(acl: Arc<Acl>) {
    acl.changed(0).await;
    if acl.has_earlier_users() {
        tracing::info!(
            "the Redis users and passwords of an earlier configuration stay in force; see ACL LIST"
        );
    }
}

/// Returns when clients can be admitted. A node with eventual keys needs no majority for that, unless its configuration is new.
pub async fn await_ready(acl: &Arc<Acl>, eventual: &EventualClient) {
    acl.changed(0).await;
    if acl.is_ready() {
        return;
    }
    let alone = async {
        eventual
            .await_directory(|it| it.eventual().is_some_and(|keys| keys.active().next().is_some()))
            .await;
        acl.admit_if_stored().await;
        if !acl.is_ready() {
            std::future::pending().await
        }
    };
    tokio::select! {
        _ = tasks::spawn("configured Redis users", store_configured(acl.clone())) => {}
        () = alone => {}
    }
}

/// Tries until the configured users are stored, or the cluster turns out to take no writes.
async fn store_configured(acl: Arc<Acl>) {
    let (began, throttle) = (Instant::now(), LogThrottle::default());
    while let Err(error) = acl.store_configured().await {
        if acl.store.is_read_only() && acl.admit_unstored().await {
            tracing::warn!(
                "the cluster takes no writes, so its stored Redis users stay in force; the configured users count only where those \
                 need no login"
            );
            tasks::spawn("postponed Redis users", store_after_release(acl));
            return;
        }
        if began.elapsed() >= WARN_AFTER && throttle.is_news(&error.to_string()) {
            log_start_wait!(began.elapsed(), %error, "Redis clients wait until the configured users are stored");
        }
        sleep(RETRY_EVERY).await;
    }
    log_earlier_users(acl).await;
}

/// Stores the configured users once a fence is released. A promotion starts the process again instead.
async fn store_after_release(acl: Arc<Acl>) {
    while acl.store.is_read_only() || acl.store_configured().await.is_err() {
        sleep(CHECK_RELEASE_EVERY).await;
    }
}

impl ClusterStore {
    async fn commit(&self, mut change: RedisChange) -> Result<(), Error> {
        let needed =
            if change.set.iter().any(|it| it.needs_no_role) { GRANTS } else { REDIS_USERS };
        let deadline = Instant::now() + LEVEL_WITHIN;
        while self.node.status().await?.level < needed && Instant::now() < deadline {
            sleep(RETRY_EVERY).await;
        }
        if self.node.status().await?.level < GRANTS {
            if needed == GRANTS {
                return Err(Error::Unsupported(
                    "a login with the cluster's password and without the role redis, before feature level 18",
                ));
            }
            change.revoked.clear();
        }
        let has_further =
            change.set.iter().flat_map(|it| &it.rules).any(|it| names_further_database(it));
        if has_further && self.node.status().await?.level < FURTHER_DATABASES {
            return Err(Error::Unsupported(
                "a rule for a database above 15, before feature level 19",
            ));
        }
        self.node.command(Command::Auth(AuthCommand::Redis(Box::new(change)))).await?;
        // A node that restarts alone without knowing the password would give a backup to any client.
        quorate_access::log_the_commit(&self.node).await;
        Ok(())
    }
}

impl UserStore for ClusterStore {
    fn table(&self) -> Option<Arc<AuthTable>> {
        self.users.cache.table()
    }

    fn quotas(&self) -> Arc<NodeQuotas> {
        self.node.state()
    }

    fn refresh(&self) -> Asking<'_, ()> {
        Box::pin(async { self.users.cache.refresh().await.map_err(not_done) })
    }

    fn check_password<'a>(
        &'a self,
        name: &'a str,
        password: &'a str,
        source: &'a str,
    ) -> Asking<'a, Option<VerifiedLogin>> {
        Box::pin(async {
            if let Some(login) = self.users.recall(name, password) {
                return Ok(Some(login));
            }
            let (name, password) = (name.to_owned(), password.to_owned());
            if !self.has_lease() && self.admits_alone() {
                return self.users.check_alone(name, password, source).await.map_err(not_done);
            }
            self.users.check(name, password, source).await.map_err(not_done)
        })
    }

    fn admits_alone(&self) -> bool {
        self.eventual.active_count() > 0
    }

    fn is_read_only(&self) -> bool {
        self.node.write_gate().is_closed()
    }

    fn is_only_member(&self) -> Asking<'_, bool> {
        Box::pin(async { Ok(self.node.members(false).await.map_err(not_done)?.members.len() == 1) })
    }

    fn has_grants_level(&self) -> Asking<'_, bool> {
        Box::pin(async { Ok(self.node.status().await.map_err(not_done)?.level >= GRANTS) })
    }

    fn change(&self, change: RedisChange) -> Changing<'_> {
        Box::pin(async {
            self.commit(change).await.map_err(|error| match error {
                Error::Store(StoreError::AuthOldRevision) => ChangeError::Outdated,
                Error::Unsupported(what) | Error::Store(StoreError::Unsupported(what)) => {
                    ChangeError::Refused(format!("ERR not supported: {what}"))
                }
                error => Unavailable::from(error).into(),
            })
        })
    }

    fn await_all_nodes(&self) -> Asking<'_, ()> {
        Box::pin(async { Ok(self.barrier.pass().await?) })
    }
}

impl UserSource for ClusterStore {
    fn log_in(&self, name: String, password: String, host: String) -> LoggingIn<'_> {
        self.users.log_in(name, password, host)
    }

    fn auth_cache(&self) -> Option<&AuthCache> {
        self.users.auth_cache()
    }

    fn permits(&self, login: Option<&VerifiedLogin>) -> bool {
        self.users.permits(login)
    }
}

/// The error of a read, which has changed nothing even if it has timed out.
fn not_done(error: Error) -> Unavailable {
    Unavailable::NotDone(error.to_string())
}
