//! A Redis password guards the Redis data on the client port too, also while etcd's authentication is off: in backups, and in
//! the changes of members and shards that could give it away or destroy it.
//!
//! A node without a majority goes by the users that it last knew.

use std::sync::Arc;
use std::time::Duration;

use quorate_api_redis::acl::{Acl, Purpose, Reader};
use quorate_feed::RedisCheck;
use quorate_frontend::access::{RedisGuard, RedisLogin, RedisNeed};
use quorate_frontend::backups::{BackupScope, Order};
use quorate_frontend::node_client::NodeClient;
use quorate_kafka_catalog::Feed;
use quorate_kv::auth::Principal;
use quorate_kv::store::AuthTable;
use quorate_node::levels::REDIS_USERS;
use quorate_runtime::handle::Question;
use quorate_runtime::tasks;
use quorate_tls::LogThrottle;
use tokio::time::timeout;

use super::text;

/// How long a check waits for the newest users. The leader that the node knows may be gone.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(1);
const NOT_STORED: &str =
    "the Redis users of this node's configuration are not stored yet; try again";

/// See the module.
pub(crate) struct Guard {
    acl: Arc<Acl>,
    node: NodeClient,
    log_throttle: LogThrottle,
}

impl Guard {
    pub(crate) fn new(acl: Arc<Acl>, node: NodeClient) -> Arc<Self> {
        Arc::new(Guard { acl, node, log_throttle: LogThrottle::default() })
    }

    /// Begins to check clients that change members or shards, or create feeds. It ends when all handles are dropped.
    pub(crate) fn serve_administration(self: Arc<Self>) -> RedisGuard {
        let (handle, mut asked) = RedisGuard::channel();
        tasks::spawn("Redis guard", async move {
            while let Some(Question { request: (login, need), answer, .. }) = asked.recv().await {
                let guard = self.clone();
                // A send fails if the client has left.
                tokio::spawn(async move {
                    drop(answer.send(match need {
                        RedisNeed::Administration => {
                            guard.admit(&login, Purpose::Administration).await.map(|()| None)
                        }
                        RedisNeed::Prefix(prefix, user) => {
                            guard.admit_reader(&login, user.as_ref(), &prefix).await
                        }
                    }));
                });
            }
        });
        handle
    }

    /// Checks whether the creator of a Redis feed may still read its keys.
    pub(crate) fn of_feeds(&self) -> RedisCheck {
        let acl = self.acl.clone();
        Arc::new(move |table: &AuthTable, feed: &Feed| {
            let named = feed.redis_user.clone().map(Reader::Redis);
            let reader = named.or_else(|| feed.creator.clone().map(Reader::Cluster));
            reader.is_none_or(|reader| acl.keeps_reader(table, reader, &feed.prefix))
        })
    }

    /// To be called before the data of a backup is chosen, and again after.
    pub(super) async fn admit_backup(&self, order: &Order) -> Result<(), String> {
        match order.scope {
            BackupScope::Etcd => Ok(()),
            BackupScope::All | BackupScope::Salvage => {
                self.admit(&order.redis_login, Purpose::Backup).await
            }
        }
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
        match self.acl.admit_reader(&table, named, user, prefix).ok_or(why)? {
            Reader::Cluster(_) => Ok(None),
            Reader::Redis(name) => Ok(Some(name)),
        }
    }

    async fn admit(&self, login: &RedisLogin, purpose: Purpose) -> Result<(), String> {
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
        let user: String = login.user.chars().take(128).collect();
        if self.log_throttle.is_news(&user) {
            tracing::warn!(?user, ?purpose, "a call without the Redis password was refused");
        }
        let rights = match purpose {
            Purpose::Backup => "SYNC and ACL LIST, and read all keys",
            Purpose::Administration => "ACL SETUSER",
        };
        Err(format!(
            "a Redis password guards the data; give `quorate` --redis-password, and with --redis-user a user that may run {rights}"
        ))
    }

    /// The users, and whether a majority has confirmed that they are the newest.
    async fn users(&self) -> Result<(Arc<AuthTable>, bool), String> {
        let status = self.node.status().await.map_err(text)?;
        let is_newest = status.level >= REDIS_USERS
            && status.leader.is_some()
            && matches!(timeout(CATCH_UP_WITHIN, self.node.members(true)).await, Ok(Ok(_)));
        Ok((self.node.history(None).await.map_err(text)?.auth, is_newest))
    }
}
