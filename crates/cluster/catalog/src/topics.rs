//! The records of the Kafka API, and what they mean for placement. `quorate-kafka-catalog` has the rules that change them.
//!
//! No node forwards requests to a partition. So a member without the Kafka API may have replicas, but should lead none.

use quorate_core::NodeId;

use crate::broker_settings::SettingsRecord;
use crate::{ClusterRecord, KeyspaceRecord, Kind};

/// What the keyspace of a topic has before the topic's name.
pub const TOPIC_PREFIX: &str = "topic/";
/// The name of the only keyspace of the kind [`Kind::COORDINATORS`].
pub const COORDINATOR_KEYSPACE: &str = "kafka-coordinators";
/// The name of all topics and their coordinators together.
pub(crate) const TOPIC_API: &str = "kafka";
/// The replica count of topics that name none, and the least of what the cluster creates for itself.
pub const TOPIC_REPLICAS: u32 = 3;
/// By how much a restore raises producer ids: as much as 200 days do.
const RESTORE_MARGIN: u64 = 1 << 44;

/// Brokers and producer ids.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct BrokerRegistry {
    /// The brokers, in the order of their ids.
    #[prost(message, repeated, tag = "1")]
    pub brokers: Vec<BrokerEntry>,
    /// The highest broker id that the cluster has chosen. It chooses none twice.
    #[prost(uint32, tag = "2")]
    pub last_broker_id: u32,
    /// All producer ids that were given out are below this one.
    #[prost(uint64, tag = "3")]
    pub next_producer_id: u64,
    /// What restores have added to producer ids.
    #[prost(uint64, tag = "4")]
    pub producer_id_offset: u64,
    /// The highest producer id that was given out before the last deletion of a topic.
    #[prost(uint64, tag = "5")]
    pub producer_id_floor: u64,
    /// The id of the broker that answers ListGroups.
    #[prost(uint32, tag = "6")]
    lister: u32,
    /// How many topics were ever created.
    #[prost(uint64, tag = "7")]
    pub topics_created: u64,
    /// The [`KeyspaceRecord::epoch_floor`] of the next topic, unless [`Deletions`] has its name.
    #[prost(uint64, tag = "8")]
    pub epoch_floor: u64,
    /// The topics that were deleted last; none below level 18.
    #[prost(message, optional, tag = "44")]
    pub deletions: Option<Deletions>,
    /// Rises when a feed is added, stopped or removed. This and the next belong to level 12.
    #[prost(uint64, tag = "23")]
    pub feeds_version: u64,
    /// The highest revision of a compaction that feeds have put off.
    #[prost(int64, tag = "24")]
    pub deferred_compaction: i64,
    /// See [`ClusterRecord::own_replicas`]; 0 below level 15.
    #[prost(uint32, tag = "25")]
    own_replicas: u32,
    /// The settings that all brokers share. Since level 18.
    #[prost(message, optional, tag = "40")]
    pub settings: Option<SettingsRecord>,
    /// The cluster's id for clients, if an operator has chosen one. Since level 21.
    #[prost(string, optional, tag = "59")]
    pub cluster_id: Option<String>,
}

/// The topics that were deleted last. A late commit for one of them must not count for a new topic of its name.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Deletions {
    /// The oldest comes first.
    #[prost(message, repeated, tag = "1")]
    pub topics: Vec<DeletedTopic>,
    /// The list has all deletions since the topic with this serial was created; 0 if it lacks none.
    #[prost(uint64, tag = "2")]
    pub complete_since: u64,
}

/// A deleted topic whose name is not in use again.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct DeletedTopic {
    /// A hash of its name.
    #[prost(fixed64, tag = "1")]
    pub name_hash: u64,
    /// The [`KeyspaceRecord::epoch_floor`] of the next topic with its name.
    #[prost(uint64, tag = "2")]
    pub epoch_floor: u64,
    /// How many topics had been created when it was deleted.
    #[prost(uint64, tag = "3")]
    pub topics_created: u64,
}

/// A member that serves Kafka clients, or has done so.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct BrokerEntry {
    /// Its number for clients. It stays for as long as the node is a member, unless an operator chooses another.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// The node.
    #[prost(uint64, tag = "2")]
    pub node: u64,
    /// The host that it advertises.
    #[prost(string, tag = "3")]
    pub host: String,
    /// The port that it advertises.
    #[prost(uint32, tag = "4")]
    pub port: u32,
    /// Whether it was last started without the Kafka API.
    #[prost(bool, tag = "5")]
    pub is_closed: bool,
    /// Its listeners, if they have names. The first has the address above. They belong to level 18.
    #[prost(message, repeated, tag = "10")]
    pub listeners: Vec<BrokerListener>,
}

/// The address that a broker advertises to the clients of one listener.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct BrokerListener {
    /// The listener's name, in upper case.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The host.
    #[prost(string, tag = "2")]
    pub host: String,
    /// The port.
    #[prost(uint32, tag = "3")]
    pub port: u32,
}

impl BrokerRegistry {
    /// The registry of a restored cluster. Its brokers register again.
    pub(crate) fn restored(&self) -> BrokerRegistry {
        BrokerRegistry {
            next_producer_id: self.next_producer_id.saturating_add(RESTORE_MARGIN),
            producer_id_offset: self.producer_id_offset.saturating_add(RESTORE_MARGIN),
            producer_id_floor: self.producer_id_floor,
            topics_created: self.topics_created,
            epoch_floor: self.epoch_floor,
            deletions: self.deletions.clone(),
            // A salvaged shard may have a later version than the directory.
            feeds_version: if self.feeds_version > 0 {
                self.feeds_version + RESTORE_MARGIN
            } else {
                0
            },
            // The directory is of a later moment than etcd's keys, which may not have that revision.
            deferred_compaction: 0,
            own_replicas: self.own_replicas,
            settings: self.settings.as_ref().map(SettingsRecord::restored),
            ..BrokerRegistry::default()
        }
    }
}

impl KeyspaceRecord {
    /// The id by which the directory finds the keyspace, if it has one.
    pub fn unique_id(&self) -> Option<&bytes::Bytes> {
        Some(&self.id).filter(|id| !id.is_empty())
    }

    /// The id of the topic; all zeros if it is no topic.
    pub fn topic_id(&self) -> [u8; 16] {
        self.id[..].try_into().unwrap_or_default()
    }
}

impl ClusterRecord {
    /// The registry, which is added if there is none.
    pub fn registry_mut(&mut self) -> &mut BrokerRegistry {
        self.registry.get_or_insert_default()
    }

    /// Takes what the members of a standby have announced of themselves: each an encoded [`BrokerEntry`].
    pub fn take_announcements(&mut self, announcements: &mut dyn Iterator<Item = &bytes::Bytes>) {
        if let Some(registry) = &mut self.registry {
            let decode = |it: &bytes::Bytes| prost::Message::decode(&it[..]).ok();
            registry.brokers = announcements.filter_map(decode).collect();
            registry.brokers.sort_unstable_by_key(|it| it.id);
        }
    }

    /// The brokers that are not closed.
    pub fn brokers(&self) -> impl Iterator<Item = &BrokerEntry> {
        self.registry.iter().flat_map(|it| &it.brokers).filter(|broker| !broker.is_closed)
    }

    /// The broker that answers ListGroups.
    pub fn lister(&self) -> Option<&BrokerEntry> {
        let id = self.registry.as_ref()?.lister;
        self.brokers().find(|broker| broker.id == id)
    }

    /// Notes which members are up. The lister stays, unless it is down or closed and another broker is not.
    pub fn note_health(&mut self, is_up: impl Fn(NodeId) -> bool) {
        let candidates = self.lister().into_iter().chain(self.brokers());
        let lister = candidates.min_by_key(|it| !is_up(NodeId(it.node))).map_or(0, |it| it.id);
        if let Some(registry) = &mut self.registry {
            registry.lister = lister;
        }
    }

    /// The only nodes that should lead shards of a kind; empty if all may.
    pub fn servers_of(&self, kind: Kind) -> Vec<NodeId> {
        self.brokers().filter(|_| needs_broker(kind)).map(|broker| NodeId(broker.node)).collect()
    }

    /// Whether a node should lead shards of a kind.
    pub fn may_lead(&self, kind: Kind, node: NodeId) -> bool {
        !needs_broker(kind) || self.is_broker(node) || self.brokers().next().is_none()
    }

    /// Whether clients reach a shard of a kind that a node leads. Any broker forwards to a coordinator.
    pub fn is_reachable_at(&self, kind: Kind, node: NodeId) -> bool {
        kind != Kind::TOPIC || self.is_broker(node)
    }

    /// The replica count of what the cluster creates for itself.
    pub fn own_replicas(&self) -> u32 {
        self.registry.as_ref().map_or(0, |it| it.own_replicas).max(TOPIC_REPLICAS)
    }

    /// Sets [`ClusterRecord::own_replicas`]. It needs level 15.
    pub fn set_own_replicas(&mut self, count: u32) {
        self.registry_mut().own_replicas = count;
    }

    /// Whether [`ClusterRecord::own_replicas`] was ever set.
    pub fn chooses_replicas(&self) -> bool {
        self.registry.as_ref().is_some_and(|it| it.own_replicas > 0)
    }

    /// The replica count of a keyspace. From level 15 on it may exceed `given`, so that shards survive what root survives.
    ///
    /// | keyspace | replicas |
    /// |---|---|
    /// | the coordinators, and a topic that a feed has created | the cluster's own count, unless a user has chosen a count |
    /// | a topic with two replicas | three, because the majority of two is both |
    ///
    /// Kafka's clients go on seeing the count that a topic was given, because Terraform replaces a topic whose count differs.
    pub fn wanted_replicas(
        &self,
        kind: Kind,
        keyspace: &KeyspaceRecord,
        given: u32,
        is_chosen: bool,
    ) -> u32 {
        let is_own = kind.is_internal() || keyspace.feed.is_some();
        match given {
            TOPIC_REPLICAS if is_own && !is_chosen => self.own_replicas(),
            2 if kind == Kind::TOPIC && self.chooses_replicas() => TOPIC_REPLICAS,
            _ => given,
        }
    }

    fn is_broker(&self, node: NodeId) -> bool {
        self.brokers().any(|broker| broker.node == node.0)
    }
}

fn needs_broker(kind: Kind) -> bool {
    [Kind::TOPIC, Kind::COORDINATORS].contains(&kind)
}
