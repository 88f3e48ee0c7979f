//! Delays the answer to a change of users until no node can serve Redis or Kafka data by an older [`AuthCache`].
//!
//! [`AuthCache`]: crate::auth_cache::AuthCache

use std::future::pending;
use std::sync::Arc;

use quorate_api_etcd::AuthBarrier;
use quorate_duties::peers::{PeerCall, PeerServices};
use quorate_frontend::node_client::NodeClient;
use quorate_kafka_keyspace::KafkaClient;
use quorate_kv::auth::AuthCommand;
use quorate_kv::auth::redis::RedisChange;
use quorate_kv::request::Command;
use quorate_node::recovery;
use quorate_redis_duties::SlotsClient;
use quorate_redis_eventual::EventualClient;
use quorate_runtime::Handle;
use quorate_runtime::handle::Question;
use quorate_runtime::tasks;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::auth_cache::AuthCache;

#[derive(prost::Message)]
struct RefreshUsers {
    #[prost(bool, tag = "8")]
    mark: bool,
}

#[derive(prost::Message)]
struct Refreshed {
    #[prost(uint64, optional, tag = "8")]
    by: Option<u64>,
}

impl PeerCall for RefreshUsers {
    const FIELD: u32 = 8;
    type Reply = Refreshed;
}

/// Begins to answer the barrier's requests. It ends when all handles are dropped.
pub(crate) fn start(
    services: &mut PeerServices,
    auth: Arc<AuthCache>,
    node: NodeClient,
    eventual: Arc<EventualClient>,
    caches_users: bool,
) -> AuthBarrier {
    let (served, by) = (auth.clone(), Some(node.me().0));
    services.add(move |_: RefreshUsers| {
        let auth = served.clone();
        async move { auth.refresh().await.map(|_| Refreshed { by }) }
    });
    let (barrier, mut requests) = Handle::channel();
    tasks::spawn("users' barrier", async move {
        while let Some(Question { request: (), answer, .. }) = requests.recv().await {
            let (auth, node) = (auth.clone(), node.clone());
            let admits_alone = eventual.active_count() > 0;
            tokio::spawn(async move {
                if admits_alone {
                    log_the_commit(&node).await;
                }
                if caches_users || may_others_cache(&node).await {
                    let lease = recovery::lease_over(auth.election_timeout);
                    // After the timeout, the members that did not confirm have lost their old leases.
                    let _ = timeout(lease, all_refreshed(&node, &auth)).await;
                }
                // The send fails if the caller has left.
                let _ = answer.send(());
            });
        }
    });
    barrier
}

/// Appends an entry that the store refuses. A log learns only with its next entry that a change is committed: without one, a
/// node that restarts alone would admit clients to eventual keys by the old users.
async fn log_the_commit(node: &NodeClient) {
    let refused = RedisChange { version: u64::MAX, ..RedisChange::default() };
    drop(node.command(Command::Auth(AuthCommand::Redis(Box::new(refused)))).await);
}

/// Whether the cluster has a keyspace whose API keeps a copy of the users, though this node does not serve it.
async fn may_others_cache(node: &NodeClient) -> bool {
    !SlotsClient(node).shards().await.is_ok_and(|shards| shards.is_empty())
        || !KafkaClient::new(node)
            .catalog(false)
            .await
            .is_ok_and(|catalog| catalog.coordinators.is_empty())
}

/// Ends only if every member confirms a refresh. A refused connection proves nothing: a firewall may hide a running node.
async fn all_refreshed(node: &NodeClient, auth: &Arc<AuthCache>) {
    let Ok(members) = node.members(false).await else { return pending().await };
    let mut refreshes = JoinSet::new();
    for member in members.members {
        let (node, auth) = (node.clone(), auth.clone());
        refreshes.spawn(async move {
            if member.node == node.me() {
                return auth.refresh().await.is_ok();
            }
            let reply = node.call_member(&member, &RefreshUsers { mark: true }).await;
            reply.is_ok_and(|it| it.by == Some(member.node.0))
        });
    }
    while let Some(is_confirmed) = refreshes.join_next().await {
        if !is_confirmed.unwrap_or(false) {
            return pending().await;
        }
    }
}
