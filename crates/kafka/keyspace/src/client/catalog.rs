//! The topics and brokers of one directory, indexed for the lookups of requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use quorate_core::{GroupId, NodeId};
use quorate_duties::event_loops::ClusterView;
use quorate_duties::event_loops::EventLoop;
use quorate_kafka_catalog::{
    BrokerDirectory, BrokerListener, COORDINATOR_KEYSPACE, ClusterSettings, OFFSETS_TOPIC,
    OFFSETS_TOPIC_ID, TopicDirectory, TopicKeyspace,
};
use quorate_multiraft::directory::{Directory, Keyspace, ShardEntry, SharedMap};
use quorate_root::members::MemberInfo;

/// The id of a topic. A topic that is created again has another.
pub type TopicId = [u8; 16];

type TopicIndex = SharedMap<Arc<[u8]>, Arc<CatalogTopic>>;

/// The topics and brokers at one moment.
#[derive(Debug, Default)]
pub struct TopicCatalog {
    /// The members that serve Kafka clients, in the order of their ids. Some may be down.
    pub brokers: Vec<CatalogBroker>,
    /// The broker that answers ListGroups.
    pub lister: Option<NodeId>,
    lister_changed_at: Option<Duration>,
    /// The topics that have shards of their own, by name.
    pub topics: TopicIndex,
    /// The coordinator shards; none until they are created.
    pub coordinators: Vec<KafkaShard>,
    /// The cluster's settings.
    pub settings: ClusterSettings,
    /// The coordinators as the topic `__consumer_offsets`. None below level 18, and while an ordinary topic has that name.
    pub offsets_topic: Option<Arc<CatalogTopic>>,
    by_id: TopicIndex,
    pub(crate) cluster: ClusterView,
}

/// A member that serves Kafka clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogBroker {
    /// Its number for clients.
    pub id: i32,
    /// The node.
    pub node: NodeId,
    /// The host that it advertises.
    pub host: String,
    /// The port that it advertises.
    pub port: u16,
    /// Its listeners, if they have names. The first has the address above.
    pub listeners: Vec<BrokerListener>,
    /// Its zone, which Kafka calls a rack.
    pub zone: Option<String>,
    /// False while root's leader finds it silent, recovering or out of space. It may still lead partitions then.
    pub is_available: bool,
}

/// A topic.
#[derive(Clone, Debug, Default)]
pub struct CatalogTopic {
    /// Its name.
    pub name: String,
    /// Its id.
    pub id: TopicId,
    /// How many topics were created up to and with this one.
    pub serial: u64,
    /// Its leader epochs are above this one. Those of earlier topics with its name are not.
    pub epoch_floor: u64,
    /// No other topic has had its name since the topic with this serial was created. None if the name may be reused.
    pub unique_since: Option<u64>,
    /// How many replicas a partition has, if there are so many members.
    pub replicas: u32,
    /// Whether the cluster keeps more replicas than that. Clients are not shown the others.
    pub has_spare_replicas: bool,
    /// The configs that are set for this topic or for the cluster, by Kafka's names.
    pub settings: BTreeMap<String, String>,
    /// The configs that are set for this topic.
    pub own_settings: BTreeMap<String, String>,
    /// The partitions, by their numbers.
    pub partitions: Vec<KafkaShard>,
    /// The counters for the metrics. The topic keeps them in later catalogs.
    pub traffic: Arc<TopicTraffic>,
}

/// The record batches of one topic that this node has exchanged with clients.
#[derive(Debug, Default)]
pub struct TopicTraffic {
    /// The size of the valid batches from producers.
    pub produced_bytes: AtomicU64,
    /// The size of the batches for consumers.
    pub fetched_bytes: AtomicU64,
}

/// A partition or a coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaShard {
    /// Its Raft group. It changes when the shard is recovered.
    pub group: GroupId,
    /// The event loop that takes its requests on this node. Another node may have chosen another loop.
    pub event_loop: EventLoop,
    /// The nodes that have a replica, are getting one, or are giving one up.
    pub replicas: Vec<NodeId>,
    /// The node that should lead it.
    pub preferred_leader: Option<NodeId>,
    /// The nodes that are getting a replica.
    pub joining: Vec<NodeId>,
    /// For a partition of `__consumer_offsets`, the coordinator whose journal it shows.
    pub journal: Option<u32>,
    /// The nodes that a client has chosen, in its order; none if the cluster chooses.
    pub assigned: Box<[NodeId]>,
    /// The nodes from before a reassignment that is in progress; else none.
    pub original: Box<[NodeId]>,
    pub(super) epoch_base: u64,
}

impl TopicCatalog {
    pub(super) fn of(cluster: ClusterView, previous: &TopicCatalog, uptime: Duration) -> Self {
        let ClusterView { directory, members, .. } = &cluster;
        let broker = |broker: &quorate_kafka_catalog::BrokerEntry| {
            let node = NodeId(broker.node);
            let zone = MemberInfo::decode_or_default(&members.get(node)?.context).zone;
            Some(CatalogBroker {
                id: broker.id.try_into().ok()?,
                node,
                host: broker.host.clone(),
                port: broker.port.try_into().ok()?,
                listeners: broker.listeners.clone(),
                zone: Some(zone).filter(|zone| !zone.is_empty()),
                is_available: !directory.is_unavailable(node),
            })
        };
        let (mut topics, mut by_id) = (previous.topics.clone(), previous.by_id.clone());
        for old in previous.directory().partitioned_unlike(directory) {
            topics.remove(old.topic_name().unwrap_or_default().as_bytes());
            by_id.remove(&old.id[..]);
        }
        let counts = |it: &Directory| (it.own_replicas(), it.catalog().chooses_replicas());
        let settings = ClusterSettings::of(directory);
        let is_alike = settings == previous.settings
            && counts(directory) == counts(previous.directory())
            && cluster.layout == previous.cluster.layout;
        let changed = match is_alike {
            true => directory.partitioned_unlike(previous.directory()),
            false => directory.partitioned().collect(),
        };
        for mut topic in
            changed.into_iter().filter_map(|it| CatalogTopic::of(it, directory, &cluster))
        {
            if let Some(old) = previous.topic_with_id(topic.id) {
                Arc::make_mut(&mut topic).traffic = Arc::clone(&old.traffic);
            }
            by_id.insert(topic.id[..].into(), topic.clone());
            topics.insert(topic.name.as_bytes().into(), topic);
        }
        let brokers: Vec<_> = directory.brokers().filter_map(broker).collect();
        // The directory may still name a member that was removed.
        let lister = directory
            .lister()
            .and_then(broker)
            .or_else(|| brokers.first().cloned())
            .map(|it| it.node);
        let has_changed = previous.lister.is_some() && previous.lister != lister;
        TopicCatalog {
            brokers,
            lister,
            lister_changed_at: has_changed.then_some(uptime).or(previous.lister_changed_at),
            coordinators: directory
                .coordinators()
                .iter()
                .map(|it| KafkaShard::of(it, &cluster))
                .collect(),
            settings,
            offsets_topic: CatalogTopic::of_coordinators(&cluster),
            by_id,
            topics,
            cluster,
        }
    }

    /// The topic with a name.
    pub fn topic(&self, name: &str) -> Option<&Arc<CatalogTopic>> {
        self.topics
            .get(name.as_bytes())
            .or_else(|| self.offsets_topic.as_ref().filter(|it| it.name == name))
    }

    /// The topic with an id.
    pub fn topic_with_id(&self, id: TopicId) -> Option<&Arc<CatalogTopic>> {
        self.by_id.get(&id[..]).or_else(|| self.offsets_topic.as_ref().filter(|it| it.id == id))
    }

    /// The broker that a node is; none if it serves no Kafka clients.
    pub fn broker_of(&self, node: NodeId) -> Option<&CatalogBroker> {
        self.brokers.iter().find(|broker| broker.node == node)
    }

    /// Whether this node has seen another [lister](TopicCatalog::lister) within some time before its present `uptime`.
    pub fn has_new_lister(&self, uptime: Duration, within: Duration) -> bool {
        self.lister_changed_at.is_some_and(|at| uptime.saturating_sub(at) < within)
    }

    /// The cluster's id for clients, if an operator has chosen one.
    pub fn chosen_cluster_id(&self) -> Option<&str> {
        self.directory().catalog().registry.as_ref()?.cluster_id.as_deref()
    }

    /// The directory that it was made from.
    pub fn directory(&self) -> &Directory {
        &self.cluster.directory
    }

    /// Whether the cluster's feature level allows transactions, feeds and followed topics.
    pub fn has_transactions(&self) -> bool {
        self.cluster.level >= quorate_root::levels::KAFKA_TRANSACTIONS.0
    }

    /// Whether the cluster's feature level lets a new producer begin above sequence 0.
    pub fn takes_any_first_sequence(&self) -> bool {
        self.cluster.level >= quorate_root::levels::FIRST_SEQUENCES.0
    }

    /// Whether the cluster's feature level allows the settings and records that level 17 does not know.
    pub fn has_extensions(&self) -> bool {
        self.cluster.level >= quorate_root::levels::KAFKA_EXTENSIONS.0
    }

    /// Whether it lets the participants of transactions store their verdicts.
    pub(crate) fn stores_verdicts(&self) -> bool {
        self.cluster.level >= quorate_root::levels::KAFKA_VERDICTS.0
    }

    /// It rises with each change of the directory.
    pub fn version(&self) -> u64 {
        self.cluster.directory.version
    }

    pub(super) fn is_of(&self, cluster: &ClusterView) -> bool {
        Arc::ptr_eq(&self.cluster.directory, &cluster.directory)
            && Arc::ptr_eq(&self.cluster.members, &cluster.members)
            && self.cluster.level == cluster.level
            && self.cluster.layout == cluster.layout
    }
}

impl CatalogTopic {
    pub(super) fn of(
        keyspace: &Keyspace,
        directory: &Directory,
        cluster: &ClusterView,
    ) -> Option<Arc<Self>> {
        Some(Arc::new(CatalogTopic {
            name: keyspace.topic_name()?.to_owned(),
            id: keyspace.topic_id(),
            serial: keyspace.serial,
            epoch_floor: keyspace.epoch_floor,
            // Below level 18, only the lack of a floor shows that no topic had the name.
            unique_since: keyspace.unique_since.or((keyspace.epoch_floor == 0).then_some(0)),
            replicas: keyspace.replicas,
            has_spare_replicas: directory.wanted_replicas(keyspace) > keyspace.replicas,
            settings: ClusterSettings::of(directory).of_topic(keyspace),
            own_settings: keyspace.settings.clone(),
            partitions: keyspace.shards.iter().map(|it| KafkaShard::of(it, cluster)).collect(),
            traffic: Arc::default(),
        }))
    }

    fn of_coordinators(cluster: &ClusterView) -> Option<Arc<Self>> {
        let directory = &cluster.directory;
        if cluster.level < quorate_root::levels::KAFKA_EXTENSIONS.0
            || directory.topic(OFFSETS_TOPIC).is_some()
        {
            return None;
        }
        let keyspace = directory.keyspace(COORDINATOR_KEYSPACE)?;
        let partition = |(number, entry): (u32, &ShardEntry)| KafkaShard {
            journal: Some(number),
            ..KafkaShard::of(entry, cluster)
        };
        let mut topic = CatalogTopic {
            name: OFFSETS_TOPIC.into(),
            id: OFFSETS_TOPIC_ID,
            unique_since: Some(0),
            replicas: directory.wanted_replicas(keyspace),
            partitions: (0..).zip(&keyspace.shards).map(partition).collect(),
            ..CatalogTopic::default()
        };
        topic.settings.insert("cleanup.policy".into(), "compact".into());
        topic.own_settings = topic.settings.clone();
        Some(Arc::new(topic))
    }

    /// Whether it is the [view of the coordinators](TopicCatalog::offsets_topic), which clients can only read.
    pub fn is_internal(&self) -> bool {
        self.id == OFFSETS_TOPIC_ID
    }

    /// The partition with a number that a client has sent.
    pub fn partition(&self, number: i32) -> Option<&KafkaShard> {
        self.partitions.get(usize::try_from(number).ok()?)
    }
}

impl KafkaShard {
    fn of(entry: &ShardEntry, cluster: &ClusterView) -> Self {
        KafkaShard {
            group: entry.group(),
            event_loop: cluster.loop_of_partition(entry),
            replicas: entry.nodes().chain(entry.leaving()).collect(),
            preferred_leader: entry.preferred_leader(),
            joining: entry.joining().collect(),
            journal: None,
            assigned: entry.assigned().collect(),
            original: entry.original().collect(),
            epoch_base: entry.epoch_base(),
        }
    }
}
