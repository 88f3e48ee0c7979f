//! A Redis password guards the Redis data on the client port too, also while etcd's authentication is off: in backups, and in
//! the changes of members, shards, alarms, feeds and users that could give it away or destroy it.
//!
//! A node without a majority goes by the users that it last knew.

use std::sync::Arc;
use std::time::Duration;

use quorate_access::labels;
use quorate_access::logins::NodeLogins;
use quorate_duties::BoxFuture;
use quorate_frontend::access::{RedisGuard, RedisLogin, RedisNeed, RedisPasswords};
use quorate_frontend::backups::{BackupScope, Order};
use quorate_frontend::denials::log_denial;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::origin::ClientOrigin;
use quorate_kv::auth::Principal;
use quorate_kv::store::AuthTable;
use quorate_plugin::{RedisAccess, answer_each};
use quorate_root::levels::REDIS_USERS;
use tokio::time::timeout;

use crate::acl::{Acl, Purpose, Reader, cluster_store};

/// How long a check waits for the newest users. The leader that the node knows may be gone.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(1);
const NOT_STORED: &str =
    "the Redis users of this node's configuration are not stored yet; try again";

/// Checks the clients of other APIs against the Redis users.
pub(crate) struct AclGuard {
    acl: Arc<Acl>,
    node: NodeClient,
}

impl AclGuard {
    pub(crate) fn new(acl: Arc<Acl>, node: NodeClient) -> Arc<Self> {
        Arc::new(AclGuard { acl, node })
    }

    async fn admit_reader(
        &self,
        login: &RedisLogin,
        user: Option<&Principal>,
        prefix: &[u8],
    ) -> Result<Option<String>, String> {
        if !self.acl.is_ready() {
            return Err(NOT_STORED.into());
        }
        let (table, is_newest) = self.users().await?;
        if !is_newest {
            return Err("the cluster has not confirmed its Redis users; see `quorate status`, and try again".into());
        }
        let why = "permission denied: a feed needs a Redis user that may run DUMP on all keys with its prefix, in all databases; \
                   name one with --user, or with --redis-user and --redis-password";
        let named = (login.user.as_str(), login.password.as_bytes());
        let reader = self.acl.admit_reader(&table, named, user, prefix);
        if reader.is_none() {
            self.delay_refusal(login).await;
        }
        match reader.ok_or(why)? {
            Reader::Cluster(_) => Ok(None),
            Reader::Redis(name) => Ok(Some(name)),
        }
    }

    /// A backup is refused within its stream, where the etcd API does not see the reason. So it has an `origin` for the log.
    async fn admit(
        &self,
        login: &RedisLogin,
        purpose: Purpose<'_>,
        origin: Option<&ClientOrigin>,
    ) -> Result<(), String> {
        // The flag is read first: the store has the configured users before it is set.
        let is_ready = self.acl.is_ready();
        let (table, is_newest) = self.users().await?;
        // Without a majority they are not stored at all, and the node must still give its data.
        if is_newest && !is_ready && !table.redis().is_guarded && !table.is_enabled() {
            return Err(NOT_STORED.into());
        }
        if self.acl.admits(&table, &login.user, login.password.as_bytes(), purpose) {
            return Ok(());
        }
        if let Some(origin) = origin {
            log_denial(
                "admin",
                labels::known_name(&table, &login.user),
                origin,
                "Save",
                "the Redis data",
            );
        }
        self.delay_refusal(login).await;
        let rights = match purpose {
            Purpose::Backup => "SYNC and ACL LIST, and read all keys",
            Purpose::Login => "AUTH",
            Purpose::Feed(_) => "DUMP on all keys with the feed's prefix",
            Purpose::Administration | Purpose::Users => "ACL SETUSER",
        };
        Err(format!(
            "a Redis password guards the data; give `quorate` --redis-password, and with --redis-user a user that may run {rights}"
        ))
    }

    /// A refused call that has a password may be a guess.
    async fn delay_refusal(&self, RedisLogin { user, password }: &RedisLogin) {
        if !password.is_empty() {
            self.node
                .state::<NodeLogins>()
                .failures
                .delay(user.as_bytes(), password.as_bytes())
                .await;
        }
    }

    /// The users, and whether a majority has confirmed that they are the newest.
    async fn users(&self) -> Result<(Arc<AuthTable>, bool), String> {
        let status = self.node.status().await.map_err(|it| it.to_string())?;
        let is_newest = status.level >= REDIS_USERS
            && status.leader.is_some()
            && matches!(timeout(CATCH_UP_WITHIN, self.node.members(true)).await, Ok(Ok(_)));
        Ok((self.node.history(None).await.map_err(|it| it.to_string())?.auth, is_newest))
    }
}

impl RedisAccess for AclGuard {
    fn serve(self: Arc<Self>) -> (RedisGuard, RedisPasswords) {
        let passwords = cluster_store::serve_passwords(self.acl.clone());
        let (handle, questions) = RedisGuard::channel();
        answer_each("Redis guard", questions, move |(login, need)| {
            let guard = self.clone();
            async move {
                Some(match need {
                    RedisNeed::Prefix(prefix, user) => {
                        guard.admit_reader(&login, user.as_ref(), &prefix).await
                    }
                    other => guard.admit(&login, purpose_of(&other), None).await.map(|()| None),
                })
            }
        });
        (handle, passwords)
    }

    fn admit_backup<'a>(&'a self, order: &'a Order) -> BoxFuture<'a, Result<(), String>> {
        match order.scope {
            BackupScope::Etcd => Box::pin(async { Ok(()) }),
            BackupScope::All | BackupScope::Salvage => {
                Box::pin(self.admit(&order.redis_login, Purpose::Backup, Some(&order.origin)))
            }
        }
    }

    fn admits(&self, table: &AuthTable, login: &RedisLogin, need: Option<&RedisNeed>) -> bool {
        // The configured users may be about to guard the data, and the table will not show that.
        let is_undecided = !self.acl.is_ready()
            && self.node.write_gate().is_closed()
            && !table.redis().is_guarded
            && !table.is_enabled();
        !is_undecided
            && self.acl.admits(
                table,
                &login.user,
                login.password.as_bytes(),
                need.map_or(Purpose::Login, purpose_of),
            )
    }

    fn keeps_reader(
        &self,
        table: &AuthTable,
        redis_user: Option<String>,
        user: Option<String>,
        prefix: &[u8],
    ) -> bool {
        let reader = redis_user.map(Reader::Redis).or(user.map(Reader::Cluster));
        reader.is_none_or(|reader| self.acl.keeps_reader(table, reader, prefix))
    }
}

fn purpose_of(need: &RedisNeed) -> Purpose<'_> {
    match need {
        RedisNeed::Administration => Purpose::Administration,
        RedisNeed::Users => Purpose::Users,
        RedisNeed::Feed(prefix) | RedisNeed::Prefix(prefix, _) => Purpose::Feed(prefix),
    }
}
