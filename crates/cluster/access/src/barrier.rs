//! Delays the answer to a change of users until no member can serve data by an older [`AuthCache`].

use std::fmt;
use std::future::pending;
use std::sync::Arc;

use futures_util::future::join_all;
use quorate_duties::service::Member;
use quorate_duties::table::CallTable;
use quorate_duties::{BoxFuture, LocalNode, calls};
use quorate_kv::auth::AuthCommand;
use quorate_kv::request::Command;
use quorate_multiraft::directory::Kind;
use quorate_multiraft::recovery::lease_over;
use quorate_root::error::Error;
use tokio::sync::oneshot;

use crate::AuthCache;

/// Puts committed changes of users in force on all members. Cheap to clone.
#[derive(Clone)]
pub struct UsersBarrier {
    cache: Arc<AuthCache>,
    keeps_lease: bool,
    logs_commit: bool,
}

calls! {
    /// Has a member refresh its copy of the users.
    RefreshUsers = 8 {} -> UsersRefreshed;
}

#[derive(prost::Message)]
struct UsersRefreshed {
    /// The node that has refreshed its copy. Earlier versions name none.
    #[prost(uint64, optional, tag = "8")]
    by: Option<u64>,
}

impl fmt::Debug for UsersBarrier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UsersBarrier").finish_non_exhaustive()
    }
}

impl UsersBarrier {
    /// Answers the barriers of other members from now on, and renews the lease of `cache` if `keeps_lease`.
    ///
    /// With `logs_commit`, each barrier begins with [`log_the_commit`]. A node needs that record, because it serves backups
    /// and some reads without a lease.
    pub fn start(
        cache: Arc<AuthCache>,
        services: &mut CallTable,
        keeps_lease: bool,
        logs_commit: bool,
    ) -> Self {
        if keeps_lease {
            cache.node.spawn("users' lease", cache.clone().keep_fresh());
        }
        let barrier = UsersBarrier { cache: cache.clone(), keeps_lease, logs_commit };
        services.add(move |_: RefreshUsers| {
            let cache = cache.clone();
            async move { cache.refresh().await.map(|()| UsersRefreshed { by: Some(cache.node.me().0) }) }
        });
        barrier
    }

    /// Waits until the changes that this node has applied are in force on all members. It fails only if the node stops.
    ///
    /// The barrier goes on if the caller leaves.
    pub fn pass(&self) -> BoxFuture<'static, Result<(), Error>> {
        let (barrier, (done, passed)) = (self.clone(), oneshot::channel());
        self.cache.node.spawn("users' barrier", async move {
            barrier.run().await;
            done.send(())
        });
        Box::pin(async { passed.await.map_err(|_| Error::Stopped) })
    }

    /// As [`UsersBarrier::pass`], for a change that may end a login by a user's own name. Root does not check such logins, so
    /// the barrier is needed without a further keyspace too.
    pub fn pass_for_names(&self) -> BoxFuture<'static, Result<(), Error>> {
        let keeps_lease = self.keeps_lease || self.cache.logins().follows_users();
        UsersBarrier { keeps_lease, ..self.clone() }.pass()
    }

    async fn run(&self) {
        let AuthCache { node, election_timeout, .. } = &*self.cache;
        if self.logs_commit {
            log_the_commit(node).await;
        }
        if self.keeps_lease || may_others_cache(node).await {
            let limit = match node.mutants().has("ends_the_barrier_before_the_lease") {
                true => *election_timeout,
                false => lease_over(*election_timeout),
            };
            // After the timeout, the members that did not confirm have lost their old leases.
            node.timeout(limit, self.all_refreshed()).await;
        }
    }

    /// Ends only if every member confirms a refresh. A refused connection proves nothing: a firewall may hide a running node.
    async fn all_refreshed(&self) {
        let Ok(members) = self.cache.node.members(false).await else { return pending().await };
        let refreshes = join_all(members.members.iter().map(|member| self.refresh(member)));
        if refreshes.await.contains(&false) {
            pending().await
        }
    }

    /// Has a member refresh its copy. Returns whether that member has confirmed the refresh.
    async fn refresh(&self, member: &Member) -> bool {
        let is_confirmed = |outcome: &Result<UsersRefreshed, _>| {
            outcome.as_ref().is_ok_and(|it| it.by == Some(member.node.0))
        };
        is_confirmed(&self.cache.node.call_until(member, &RefreshUsers {}, is_confirmed).await)
    }
}

/// Has the logs record that the last change of users is committed. Otherwise a node that restarts alone goes by the old users.
///
/// It appends two entries that every version knows and refuses: roles without a name. A follower may learn of the commit only
/// with the first, and its log records what it knew before each entry.
pub fn log_the_commit(node: &LocalNode) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        for _ in 0..2 {
            drop(node.command(Command::Auth(AuthCommand::AddRole(String::new()))).await);
        }
    })
}

/// Whether the cluster has a keyspace whose API keeps a copy of the users. Root itself checks only the requests to ranges.
async fn may_others_cache(node: &LocalNode) -> bool {
    let Ok(cluster) = node.cluster(false).await else { return true };
    cluster.directory.keyspaces().any(|it| it.kind != Kind::RANGES)
}
