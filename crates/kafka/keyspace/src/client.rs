//! Asks the node for the Kafka API: its topics and brokers, its partitions and its coordinators.
//!
//! | file | what it has |
//! |---|---|
//! | this one | the requests to shards |
//! | `client/catalog.rs` | the topics and brokers at one moment |
//! | `client/changes.rs` | changes of topics, the registration of brokers, and producer ids |
//! | `client/feeds.rs` | changes of feeds |
//! | `client/placement.rs` | reassignments, replica counts and elections |
//! | `client/settings.rs` | changes of the cluster's settings |

mod catalog;
mod changes;
mod feeds;
mod placement;
mod settings;

use std::sync::{Arc, OnceLock, RwLock};

use quorate_core::{GroupId, NodeId, SortedMap, ignore_poison};
use quorate_duties::event_loops::GetLeaders;
use quorate_duties::{Call, LocalNode};
use quorate_kafka_groups::GroupState;
use quorate_multiraft::Model;
use quorate_multiraft::router::Access;
use quorate_multiraft::{EventLoop, Failure};
use quorate_root::error::Certainty;
use quorate_root::error::Error;

use crate::{AskCoordinator, AskPartitions, groups, log};
pub use catalog::{CatalogBroker, CatalogTopic, KafkaShard, TopicCatalog, TopicId, TopicTraffic};
pub use changes::TopicError;

/// A node as a client of topics and coordinators. Cheap to clone.
#[derive(Clone, Debug)]
pub struct KafkaClient {
    node: LocalNode,
    kafka: Arc<KafkaClientState>,
}

/// The leader of a partition or of a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KafkaLeader {
    /// The node. [`TopicCatalog::broker_of`] has its address.
    pub node: NodeId,
    /// Its leader epoch.
    pub epoch: i32,
    term: u64,
}

/// What the clones of a [`KafkaClient`] share.
#[derive(Debug, Default)]
pub(crate) struct KafkaClientState {
    catalog: RwLock<Arc<TopicCatalog>>,
    memory_bytes: OnceLock<usize>,
    producer_ids: tokio::sync::Mutex<Option<changes::ProducerIdBlock>>,
}

impl KafkaClient {
    /// All clients of one node share their cached catalog.
    pub fn new(node: &LocalNode) -> Self {
        KafkaClient { node: node.clone(), kafka: node.state() }
    }

    /// Has all clients of this node refuse more partitions than a memory budget carries. Only the first call counts.
    pub fn limit_partitions(&self, memory_bytes: usize) {
        self.kafka.memory_bytes.get_or_init(|| memory_bytes);
    }

    /// The newest catalog that was read, without asking the node. A broker's server reads one several times a second.
    pub fn cached_catalog(&self) -> Arc<TopicCatalog> {
        ignore_poison(self.kafka.catalog.read()).clone()
    }

    /// The topics and brokers: with every change that was acknowledged before, or as far as this node knows.
    ///
    /// # Errors
    /// See [`LocalNode`].
    pub async fn catalog(&self, is_linearizable: bool) -> Result<Arc<TopicCatalog>, Error> {
        let cluster = self.cluster_with_loops(is_linearizable).await?;
        let cached = self.cached_catalog();
        if cached.is_of(&cluster) {
            return Ok(cached);
        }
        let catalog = Arc::new(TopicCatalog::of(cluster, &cached, self.uptime()));
        let mut cached = ignore_poison(self.kafka.catalog.write());
        // Another thread may have read a newer one meanwhile.
        if catalog.version() >= cached.version() {
            *cached = catalog.clone();
        }
        Ok(catalog)
    }

    /// The leaders of some shards, as far as this node knows them. It asks no other node.
    pub async fn leaders<'a>(
        &self,
        shards: impl IntoIterator<Item = &'a KafkaShard>,
    ) -> SortedMap<GroupId, KafkaLeader> {
        let (mut by_loop, mut bases) = (SortedMap::<_, Vec<_>>::new(), SortedMap::new());
        let mut mirrors = SortedMap::new();
        for shard in shards {
            if self.is_standby() {
                mirrors.insert(shard.group, &shard.replicas[..]);
            }
            by_loop.entry(shard.event_loop).or_default().push(shard.group);
            // A journal's epoch is always 0, because a coordinator's terms begin again after a recovery.
            if shard.journal.is_none() {
                bases.insert(shard.group, shard.epoch_base);
            }
        }
        let mut leaders = SortedMap::new();
        for (event_loop, groups) in by_loop {
            let Ok(known) = self.call_loop(event_loop, GetLeaders(groups)).await else { continue };
            for (group, leader) in known {
                let epoch = bases.get(&group).map_or(0, |base| leader.term.saturating_add(*base));
                // A standby's terms are unrelated to the epochs in its records. Without an epoch, clients compare none.
                let epoch =
                    if self.is_standby() { -1 } else { epoch.try_into().unwrap_or(i32::MAX) };
                let node = mirrors
                    .get(&group)
                    .map_or(leader.node, |it| self.broker_among(it, leader.node));
                leaders.insert(group, KafkaLeader { node, term: leader.term, epoch });
            }
        }
        leaders
    }

    /// In a standby each mirror leads, and the one that this node knows may be no broker. The brokers with a mirror then take
    /// turns, because one of them may be down.
    fn broker_among(&self, mirrors: &[NodeId], known: NodeId) -> NodeId {
        let catalog = self.cached_catalog();
        if catalog.broker_of(known).is_some() {
            return known;
        }
        let turn = self.uptime().as_secs() as usize % mirrors.len().max(1);
        let mut in_turn = mirrors[turn..].iter().chain(mirrors).copied();
        in_turn.find(|it| catalog.broker_of(*it).is_some()).unwrap_or(known)
    }

    /// Sends a command to a partition now, so that commands keep the order of the calls. The reply may be awaited later.
    ///
    /// # Errors
    /// As [`KafkaClient::ask_partitions`].
    pub fn command_partition(
        &self,
        shard: &KafkaShard,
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
                    | log::Command::AppendAnywhere(..)
                    | log::Command::Copy(_)
            )
        );
        let is_write = is_append
            || matches!(request, log::Request::Partition(_, log::Command::DeleteRecords(_)));
        let request = AskPartitions { request, at: self.steady_time() };
        let answer = (!is_append || !self.is_disk_full())
            .then(|| self.call_through_gate(event_loop, request, is_write));
        async move { answer.ok_or(Failure::NoSpace)?.await }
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
        // A standby has no log for the members of groups either.
        let is_logged = || GroupState::access(&request) == Access::Write;
        let is_write = is_write(&request.command) || (self.is_standby() && is_logged());
        let answer =
            event_loop.map(|it| self.call_through_gate(it, AskCoordinator(request), is_write));
        async move { answer.ok_or(Failure::NoShard)?.await }
    }

    /// See [`WriteGate`](quorate_duties::WriteGate).
    fn call_through_gate<T, C: Call<Reply = Result<T, Failure>>>(
        &self,
        event_loop: EventLoop,
        request: C,
        is_write: bool,
    ) -> impl Future<Output = Result<T, Failure>> + use<T, C> {
        let is_fenced = is_write && self.write_gate().is_closed();
        let answer = (!is_fenced).then(|| self.call_shard(event_loop, request));
        let writer = is_write.then(|| self.node.clone());
        async move {
            let reply = answer.ok_or(Failure::Fenced)?.await?;
            match writer.is_some_and(|it| it.write_gate().is_sealed()) {
                true => Err(Failure::Unknown),
                false => Ok(reply),
            }
        }
    }

    pub(crate) fn call_shard<T, C: Call<Reply = Result<T, Failure>>>(
        &self,
        event_loop: EventLoop,
        request: C,
    ) -> impl Future<Output = Result<T, Failure>> + use<T, C> {
        let answer = self.call_loop(event_loop, request);
        async move {
            answer.await.map_err(|error| match error {
                _ if error.certainty() != Certainty::DidNotHappen => Failure::Unknown,
                _ => Failure::Unavailable,
            })?
        }
    }
}

impl std::ops::Deref for KafkaClient {
    type Target = LocalNode;

    fn deref(&self) -> &LocalNode {
        &self.node
    }
}

/// Whether a coordinator's command changes what a standby would miss. The members of groups join again there.
fn is_write(command: &groups::Command) -> bool {
    use groups::Command::{Commit, Delete, DeleteOffsets, End, Enlist, Init, Stage};
    matches!(
        command,
        Commit(_) | DeleteOffsets(_) | Delete(()) | Init(_) | Enlist(_) | End(_) | Stage(_)
    )
}
