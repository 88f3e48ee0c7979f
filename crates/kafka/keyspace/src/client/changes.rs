//! Changes of topics, the registration of brokers, and producer ids. Each is a change of the directory.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_duties::event_loops::ClusterView;
use quorate_kafka_catalog::{
    BrokerDirectory, BrokerIds, BrokerListener, NewTopic, OFFSETS_TOPIC_ID, SettingsDirectory,
    TopicCapacity, TopicDirectory, TopicRefusal, remembering_deletions,
};
use quorate_multiraft::directory::Directory;
use quorate_root::error::Error;
use quorate_root::levels::{
    BROKER_IDS, KAFKA, KAFKA_EXTENSIONS, MANY_PARTITIONS, REPLICA_COUNTS, WIDE_TOPICS,
};

use super::placement::with_assignments;
use super::{CatalogTopic, TopicId};
use crate::KafkaClient;

/// For how long a block of producer ids is used. A partition is lenient with ids below one that has expired there, after a day.
const BLOCK_LIFE: Duration = Duration::from_secs(3600);

/// Why a topic was not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopicError {
    /// The change is invalid, and did not happen.
    #[error("the change is refused: {0:?}")]
    Refused(TopicRefusal),
    /// The cluster does not serve Kafka clients yet. The change did not happen.
    #[error("not all members run with --kafka yet, or answer")]
    NotReady,
    /// Root did not take it. After [`Error::TimedOut`] and [`Error::Stopped`] it may have happened.
    #[error(transparent)]
    Node(#[from] Error),
}

impl From<TopicRefusal> for TopicError {
    fn from(refusal: TopicRefusal) -> Self {
        TopicError::Refused(refusal)
    }
}

/// The producer ids that this node has yet to give out.
#[derive(Debug)]
pub(super) struct ProducerIdBlock {
    ids: Range<u64>,
    taken_at: Duration,
}

impl KafkaClient {
    /// Creates a topic, or with `validate_only` says what it would be. Its partitions get their leaders soon after.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn create_topic(
        &self,
        topic: &NewTopic,
        validate_only: bool,
    ) -> Result<Arc<CatalogTopic>, TopicError> {
        self.create_topic_on(topic, &[], validate_only).await
    }

    /// The same, with the brokers of each partition. Without any, the cluster chooses.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn create_topic_on(
        &self,
        topic: &NewTopic,
        brokers: &[Vec<i32>],
        validate_only: bool,
    ) -> Result<Arc<CatalogTopic>, TopicError> {
        if self.cached_catalog().topic(&topic.name).is_some_and(|it| it.is_internal()) {
            return Err(TopicRefusal::Exists.into());
        }
        let id = draw_topic_id(self);
        self.change_topics(validate_only, |cluster| {
            let next = with_deletions(cluster).create_topic(topic, id, &cluster.members)?;
            let next = with_assignments(next, cluster, id, brokers)?;
            let created =
                next.topic(&topic.name).and_then(|it| CatalogTopic::of(it, &next, cluster));
            Ok((next, created.ok_or(TopicRefusal::NotFound)?))
        })
        .await
    }

    /// Deletes a topic with its records.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn delete_topic(&self, id: TopicId) -> Result<(), TopicError> {
        let topic = self.cached_catalog().topic_with_id(id).cloned();
        let leaders = self.leaders(topic.as_ref().map_or(&[][..], |it| &it.partitions)).await;
        let epoch = leaders.values().map(|it| it.epoch.unsigned_abs()).max().unwrap_or_default();
        self.change_topics(false, |cluster| {
            Ok((with_deletions(cluster).delete_topic(id)?.with_epochs_above(epoch.into()), ()))
        })
        .await
    }

    /// Adds partitions to a topic, so that it has so many in all. Without `brokers` for each new one, the cluster chooses.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn grow_topic(
        &self,
        id: TopicId,
        partitions: u32,
        brokers: &[Vec<i32>],
        validate_only: bool,
    ) -> Result<(), TopicError> {
        self.change_topics(validate_only, |cluster| {
            let next = cluster.directory.grow_topic(id, partitions, &cluster.members)?;
            Ok((with_assignments(next, cluster, id, brokers)?, ()))
        })
        .await
    }

    /// Changes the settings of a topic atomically. `change` is given the newest ones, perhaps several times. If it fails,
    /// nothing changes, and the inner result has its error.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn change_topic_settings<E>(
        &self,
        id: TopicId,
        validate_only: bool,
        change: impl Fn(&mut BTreeMap<String, String>) -> Result<(), E>,
    ) -> Result<Result<(), E>, TopicError> {
        if id == OFFSETS_TOPIC_ID {
            return Err(TopicRefusal::Internal.into());
        }
        self.change(|cluster| {
            check_fence(cluster)?;
            let directory = with_coordinators(cluster)?;
            let topic = directory.keyspace_with_id(&id);
            let mut settings = topic.ok_or(TopicRefusal::NotFound)?.settings.clone();
            if let Err(error) = change(&mut settings) {
                return Ok((None, Err(error)));
            }
            let next = directory.set_topic_settings(id, settings)?;
            self.check_capacity(cluster, &next)?;
            Ok(((!validate_only).then_some(next), Ok(())))
        })
        .await
    }

    /// A producer id that was never given out, also not before a restore.
    ///
    /// # Errors
    /// If a new block is needed, and root does not give it.
    pub async fn new_producer_id(&self) -> Result<i64, TopicError> {
        let mut block = self.kafka.producer_ids.lock().await;
        // A new topic is lenient with the ids up to the floor, because they may have written to a deleted one.
        let floor = self.catalog(false).await?.cluster.directory.producer_id_floor();
        let usable = block.as_mut().filter(|it| it.ids.start > floor);
        let usable = usable.filter(|it| self.uptime() - it.taken_at < BLOCK_LIFE);
        let id = match usable.and_then(|it| it.ids.next()) {
            Some(id) => Some(id),
            None => {
                let take =
                    |it: &ClusterView| Ok(it.directory.take_producer_ids(self.cluster_time().0));
                let ids = self.change_topics(false, take).await?;
                block.insert(ProducerIdBlock { ids, taken_at: self.uptime() }).ids.next()
            }
        };
        let used_up = Error::Unsupported("more producers; their ids are used up");
        id.and_then(|id| i64::try_from(id).ok()).ok_or(used_up.into())
    }

    /// Creates the coordinators, unless they exist. `event_loops` counts if no other keyspace has fixed their number.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub(crate) async fn create_coordinators(&self, event_loops: u32) -> Result<(), TopicError> {
        self.change(|ClusterView { directory, members, level, .. }| {
            if *level < KAFKA.0 {
                return Err(TopicError::NotReady);
            }
            let is_due = directory.coordinators().is_empty();
            let next = is_due.then(|| match *level >= REPLICA_COUNTS.0 {
                true => Directory::clone(directory).with_own_replicas(members),
                false => Directory::clone(directory),
            });
            let mut next = next.map(|it| it.create_coordinators(event_loops, members));
            if *level >= KAFKA_EXTENSIONS.0
                && let Some(Ok(next)) = &mut next
            {
                next.begin_settings();
            }
            Ok((next.transpose().map_err(Error::Unsupported)?, ()))
        })
        .await
    }

    /// Records where Kafka clients reach a member. It gets the chosen id, or else any, unless it has one.
    /// The inner error says why a new broker cannot have the chosen ids. A known broker then keeps those that it has.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub(crate) async fn register_broker(
        &self,
        node: NodeId,
        address: (&str, u16),
        listeners: &[BrokerListener],
        ids: &BrokerIds,
    ) -> Result<Result<(), String>, TopicError> {
        self.change(|cluster| {
            let listeners = if cluster.level >= KAFKA_EXTENSIONS.0 { listeners } else { &[] };
            let directory = with_coordinators(cluster)?;
            let registered = directory.register_broker(node, address, listeners, &cluster.members);
            if cluster.level < BROKER_IDS.0 {
                return Ok((registered, Ok(())));
            }
            let mut known = directory.catalog().registry.iter().flat_map(|it| &it.brokers);
            if known.all(|it| it.node != node.0)
                && let Some(why) = ids.conflict(directory, node, &cluster.members)
            {
                return Ok((None, Err(why)));
            }
            let is_changed = registered.is_some();
            let mut next = registered.unwrap_or_else(|| directory.successor());
            let is_changed = ids.assign(&mut next, node, &cluster.members) || is_changed;
            Ok((is_changed.then_some(next), Ok(())))
        })
        .await
    }

    /// Records that a member serves no Kafka clients any more.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub(crate) async fn close_broker(&self, node: NodeId) -> Result<(), TopicError> {
        self.change(|cluster| Ok((cluster.directory.close_broker(node), ()))).await
    }

    pub(super) fn check_capacity(
        &self,
        cluster: &ClusterView,
        next: &Directory,
    ) -> Result<(), TopicRefusal> {
        self.capacity(cluster).check(&cluster.directory, next).map_err(TopicRefusal::Capacity)
    }

    pub(super) fn capacity(&self, cluster: &ClusterView) -> TopicCapacity {
        TopicCapacity {
            has_level: cluster.level >= MANY_PARTITIONS.0,
            has_wide_topics: cluster.level >= WIDE_TOPICS.0,
            memory_bytes: self.kafka.memory_bytes.get().copied(),
        }
    }

    async fn change_topics<T>(
        &self,
        validate_only: bool,
        change: impl Fn(&ClusterView) -> Result<(Directory, T), TopicRefusal>,
    ) -> Result<T, TopicError> {
        self.change(|cluster| {
            check_fence(cluster)?;
            with_coordinators(cluster)?;
            let (next, result) = change(cluster)?;
            self.check_capacity(cluster, &next)?;
            Ok(((!validate_only).then_some(next), result))
        })
        .await
    }

    /// Commits the directory that `change` gives, if any. The cached catalog has it when this returns.
    pub(super) async fn change<T>(
        &self,
        change: impl Fn(&ClusterView) -> Result<(Option<Directory>, T), TopicError>,
    ) -> Result<T, TopicError> {
        let result = self.change_directory(change).await;
        // After a refusal too: a client that is told that a topic exists must find that topic here.
        self.catalog(false).await?;
        result
    }
}

/// Refuses a client's change in a fenced cluster. The fence is in the same directory, so no change can pass it.
pub(super) fn check_fence(cluster: &ClusterView) -> Result<(), Error> {
    cluster.directory.catalog().write_fence().map_or(Ok(()), |_| Err(Error::Fenced))
}

/// The coordinators come first: they show the feature level, and fix the event loops and the placement.
pub(super) fn with_coordinators(cluster: &ClusterView) -> Result<&Directory, TopicError> {
    Some(&*cluster.directory).filter(|it| !it.coordinators().is_empty()).ok_or(TopicError::NotReady)
}

/// The directory in which a topic is created or deleted.
pub(super) fn with_deletions(cluster: &ClusterView) -> Directory {
    let directory = Directory::clone(&cluster.directory);
    match cluster.level >= quorate_root::levels::KAFKA_EXTENSIONS.0 {
        true => remembering_deletions(directory),
        false => directory,
    }
}

pub(super) fn draw_topic_id(node: &KafkaClient) -> TopicId {
    // The first bits keep it from Kafka's reserved ids, and its text from beginning with a dash, which tools take for a flag.
    let high = node.random() >> 2 | 1 << 62;
    (u128::from(high) << 64 | u128::from(node.random())).to_be_bytes()
}
