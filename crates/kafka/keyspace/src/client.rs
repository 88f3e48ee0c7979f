//! Asks the node for the Kafka API: its topics and brokers, its partitions and its coordinators.
//!
//! | file | what it has |
//! |---|---|
//! | this one | the requests to shards |
//! | `kafka/catalog.rs` | the topics and brokers at one moment |
//! | `kafka/changes.rs` | changes of topics, the registration of brokers, and producer ids |
//! | `kafka/feeds.rs` | changes of feeds |
//! | `kafka/transactions.rs` | brings the verdicts of transactions to their participants |

mod catalog;
mod changes;
mod feeds;
mod transactions;

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use quorate_core::{GroupId, NodeId};
pub use quorate_node::Failure;
pub use quorate_node::directory::{NewTopic, TopicRefusal};
use quorate_node::error::Error;
pub use quorate_node::event_loops::EventLoop;
use quorate_node::kafka::{KafkaRequest, KafkaResponse, groups, log};
use quorate_node::service::{NodeResponse, RequestBody};
use tokio::time::{Instant, sleep};

use crate::clock;
use crate::node_client::NodeClient;
pub use catalog::{Broker, Catalog, Shard, Topic, TopicId};
pub use changes::TopicError;

/// How long a linearizable read waits for a replica of root that is slow to apply its log, and how often it checks.
const APPLIED_WITHIN: Duration = Duration::from_secs(5);
const APPLIED_CHECK_EVERY: Duration = Duration::from_millis(5);

/// The leader of a partition or of a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The node. [`Catalog::broker_of`] has its address.
    pub node: NodeId,
    /// Its leader epoch.
    pub epoch: i32,
}

/// What the clones of a [`NodeClient`] share.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    catalog: RwLock<Arc<Catalog>>,
    /// Held during a change of the directory, so that this node's changes do not overtake each other.
    changing: tokio::sync::Mutex<()>,
    producer_ids: tokio::sync::Mutex<Option<changes::Block>>,
}

impl NodeClient {
    /// The newest catalog that was read, without asking the node. A broker's server reads one several times a second.
    pub fn cached_catalog(&self) -> Arc<Catalog> {
        self.kafka.catalog.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The topics and brokers: with every change that was acknowledged before, or as far as this node knows.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn catalog(&self, is_linearizable: bool) -> Result<Arc<Catalog>, Error> {
        if is_linearizable {
            self.catch_up().await?;
        }
        let Ok(KafkaResponse::Cluster(cluster)) =
            self.post_kafka(EventLoop::FIRST, KafkaRequest::Cluster).await
        else {
            return Err(Error::Stopped);
        };
        let cached = self.cached_catalog();
        if cached.is_of(&cluster) {
            return Ok(cached);
        }
        let catalog = Arc::new(Catalog::of(cluster, &cached));
        let mut cached = self.kafka.catalog.write().unwrap_or_else(PoisonError::into_inner);
        // Another thread may have read a newer one meanwhile.
        if catalog.version() >= cached.version() {
            *cached = catalog.clone();
        }
        Ok(catalog)
    }

    /// The leaders of some shards, as far as this node knows them. It asks no other node.
    pub async fn leaders<'a>(
        &self,
        shards: impl IntoIterator<Item = &'a Shard>,
    ) -> BTreeMap<GroupId, Leader> {
        let (mut by_loop, mut bases) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
        for shard in shards {
            by_loop.entry(shard.event_loop).or_default().push(shard.group);
            bases.insert(shard.group, shard.epoch_base);
        }
        let mut leaders = BTreeMap::new();
        for (event_loop, groups) in by_loop {
            let answer = self.post_kafka(event_loop, KafkaRequest::Leaders(groups)).await;
            let Ok(KafkaResponse::Leaders(known)) = answer else { continue };
            for (group, leader) in known {
                let epoch = leader.term.saturating_add(bases.get(&group).copied().unwrap_or(0));
                let epoch = i32::try_from(epoch).unwrap_or(i32::MAX);
                leaders.insert(group, Leader { node: leader.node, epoch });
            }
        }
        leaders
    }

    /// Sends a command to a partition now, so that commands keep the order of the calls. The reply may be awaited later.
    ///
    /// # Errors
    /// As [`NodeClient::ask_partitions`].
    pub fn command_partition(
        &self,
        shard: &Shard,
        command: log::Command,
    ) -> impl Future<Output = Result<log::Reply, Failure>> + use<> {
        self.ask_partitions(shard.event_loop, log::Request::Partition(shard.group, command))
    }

    /// Sends a request to the partitions of one event loop now. The reply may be awaited later.
    ///
    /// # Errors
    /// [`Failure::Unavailable`] if this node does not lead. After [`Failure::Unknown`] an append may have happened.
    pub fn ask_partitions(
        &self,
        event_loop: EventLoop,
        request: log::Request,
    ) -> impl Future<Output = Result<log::Reply, Failure>> + use<> {
        let is_append = matches!(
            request,
            log::Request::Partition(
                _,
                log::Command::Append(_)
                    | log::Command::AppendInTransaction { .. }
                    | log::Command::Copy(_)
            )
        );
        let request = KafkaRequest::Partition { request, at: clock::steady() };
        let answer =
            (!is_append || !self.is_disk_full()).then(|| self.post_kafka(event_loop, request));
        async move {
            match answer.ok_or(Failure::NoSpace)?.await? {
                KafkaResponse::Partition(reply) => reply,
                other => unreachable!("the node answered for a partition with {other:?}"),
            }
        }
    }

    /// Has a coordinator execute a command, on whichever node leads it. The command is sent now.
    ///
    /// # Errors
    /// [`Failure::NoShard`] until there are coordinators. After [`Failure::Unknown`] the command may have happened.
    pub fn ask_coordinator(
        &self,
        request: groups::Request,
    ) -> impl Future<Output = Result<groups::Reply, Failure>> + use<> {
        let shard = request.shard as usize;
        let event_loop = self.cached_catalog().coordinators.get(shard).map(|it| it.event_loop);
        let answer = event_loop.map(|it| self.post_kafka(it, KafkaRequest::Coordinator(request)));
        async move {
            match answer.ok_or(Failure::NoShard)?.await? {
                KafkaResponse::Coordinator(reply) => reply,
                other => unreachable!("the node answered for a coordinator with {other:?}"),
            }
        }
    }

    /// Waits until root has applied all that was committed before. A read of the members waits only for the commit index.
    async fn catch_up(&self) -> Result<(), Error> {
        self.members(true).await?;
        let (mut status, deadline) = (self.status().await?, Instant::now() + APPLIED_WITHIN);
        let commit = status.commit_index;
        while status.applied_index < commit {
            if Instant::now() >= deadline {
                return Err(Error::NoLeader);
            }
            sleep(APPLIED_CHECK_EVERY).await;
            status = self.status().await?;
        }
        Ok(())
    }

    fn post_kafka(
        &self,
        event_loop: EventLoop,
        request: KafkaRequest,
    ) -> impl Future<Output = Result<KafkaResponse, Failure>> + use<> {
        let request = self.request(RequestBody::Kafka(Box::new(request)));
        let answer = self.running_loop(event_loop).map(|node| node.post(request));
        async move {
            // The first loop knows of the others before they run.
            match answer.ok_or(Failure::Unavailable)?.await {
                Ok(NodeResponse::Kafka(response)) => Ok(*response),
                Ok(NodeResponse::Done { outcome: Err(_), .. }) => Err(Failure::Unavailable),
                Ok(other) => other.unexpected("the Kafka API"),
                Err(_stopped) => Err(Failure::Unknown),
            }
        }
    }
}
