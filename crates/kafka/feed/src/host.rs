//! The running node as the host of relays and duties.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{GroupId, Mutants, UnixMillis};
use quorate_duties::event_loops::EventLoop;
use quorate_duties::service::Status;
use quorate_feed_relay::{DirectoryChange, Host, Interruption};
use quorate_frontend::clock;
use quorate_frontend::node_client::NodeClient;
use quorate_kafka_catalog::Feed;
use quorate_kafka_keyspace::KafkaClient;
use quorate_kafka_log::{self as log, Routed};
use quorate_kv::request::{Command, Query, Response};
use quorate_kv::store::AuthTable;
use quorate_kv::watch::{History, Known};
use quorate_multiraft::Failure;
use quorate_multiraft::directory::Directory;
use quorate_redis::Slot;
use quorate_redis_duties::SlotsClient;
use quorate_root::error::Error;
use quorate_tls::LogThrottle;

use crate::{RedisCheck, access};

/// The host of one task.
pub(crate) struct NodeHost {
    node: NodeClient,
    /// Without it, no Redis change may be delivered.
    redis_check: Option<RedisCheck>,
    log_throttle: LogThrottle,
}

impl NodeHost {
    /// For a task that delivers nothing.
    pub(crate) fn new(node: &NodeClient) -> Self {
        NodeHost { node: node.clone(), redis_check: None, log_throttle: LogThrottle::default() }
    }

    pub(crate) fn of_relay(node: &NodeClient, redis_check: &RedisCheck) -> Self {
        NodeHost { redis_check: Some(redis_check.clone()), ..NodeHost::new(node) }
    }
}

impl Host for NodeHost {
    fn mutants(&self) -> Mutants {
        Mutants::NONE
    }

    fn now(&self) -> UnixMillis {
        clock::now()
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }

    async fn off_loop<T: Send + 'static>(
        &self,
        work: impl Fn() -> Result<T, Interruption> + Send + 'static,
    ) -> Result<T, Interruption> {
        tokio::task::spawn_blocking(work).await.map_err(|it| Interruption::Retry(it.to_string()))?
    }

    async fn directory(&self, is_linearizable: bool) -> Result<Arc<Directory>, Error> {
        Ok(KafkaClient::new(&self.node).catalog(is_linearizable).await?.shared_directory())
    }

    async fn change_directory(&self, change: DirectoryChange<'_>) -> Result<bool, Error> {
        KafkaClient::new(&self.node).change_feeds(|directory| change(directory)).await
    }

    async fn status(&self) -> Result<Status, Error> {
        self.node.status().await
    }

    async fn command(&self, command: Command) -> Result<Response, Error> {
        Ok(self.node.command(command).await?.1)
    }

    async fn query(&self, query: Query) -> Result<Response, Error> {
        Ok(self.node.query(query, false).await?.1)
    }

    async fn history(&self, beyond: Option<Known>) -> Result<History, Error> {
        self.node.history(beyond).await
    }

    async fn command_slot(
        &self,
        slot: Slot,
        command: quorate_redis::Command,
    ) -> Result<quorate_redis::Reply, Error> {
        SlotsClient(&self.node).command(slot, command).await
    }

    async fn command_partition(
        &self,
        (event_loop, group): (EventLoop, GroupId),
        command: Routed,
    ) -> Result<log::Reply, Failure> {
        KafkaClient::new(&self.node)
            .ask_partitions(event_loop, log::Request::Routed(group, command))
            .await
    }

    async fn check_access(&self, feed: &Feed) -> Result<(), Interruption> {
        if feed.is_redis {
            let may_read = |users: &AuthTable, feed: &Feed| {
                self.redis_check.as_ref().is_some_and(|check| check(users, feed))
            };
            access::check(&self.node, feed, may_read).await
        } else if feed.creator.is_some() {
            access::check(&self.node, feed, access::may_read_etcd).await
        } else {
            Ok(())
        }
    }

    fn report_retry(&self, feed: u64, why: &str) {
        if self.log_throttle.is_news(why) {
            tracing::warn!(feed, why, "a change feed is held up; it tries again");
        }
    }

    fn report_stop(&self, feed: u64, why: &str) {
        tracing::error!(
            feed,
            why,
            "a change feed has stopped; delete it, and create it again with --contents"
        );
    }
}
