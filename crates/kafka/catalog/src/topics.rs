//! What the directory holds for the Kafka API: topics, coordinators and producer ids. It belongs to feature level 9.
//!
//! A topic is the keyspace `topic/NAME`. No topic's name has a slash, so it clashes with no other keyspace.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId};
use quorate_raft::Membership;

use super::{Broker, Directory, Keyspace, Kind, REPLICAS, SHARDS_MAX, ShardEntry};

/// What the keyspace of a topic has before the topic's name.
pub const TOPIC_PREFIX: &str = "topic/";
/// The name of the only keyspace of the kind [`Kind::COORDINATORS`].
pub const COORDINATOR_KEYSPACE: &str = "kafka-coordinators";
/// The number of coordinator shards. It never changes, because a hash of a group's id chooses among them.
pub const COORDINATORS: u32 = 16;
/// The replica count of topics that name none, and the least of what the cluster creates for itself.
pub const TOPIC_REPLICAS: u32 = 3;
/// The most partitions of one topic.
pub const TOPIC_PARTITIONS_MAX: u32 = SHARDS_MAX;
/// The most partitions of all topics together. Each node reads the whole directory at each change.
pub const PARTITIONS_MAX: u32 = 4096;
/// The most bytes in the names and values of one topic's settings.
pub const SETTINGS_BYTES_MAX: usize = 4096;
/// How many producer ids a node takes at a time: one for each microsecond of a millisecond.
pub const PRODUCER_ID_BLOCK: u64 = 1000;

const NAME_BYTES_MAX: usize = 249;
/// By how much a restore raises producer ids: as much as 200 days do.
const RESTORE_MARGIN: u64 = 1 << 44;
/// A clock beyond this counts as this, so that it cannot use the producer ids up.
const CLOCK_MS_MAX: u64 = 1 << 50;
/// How many more elections a deleted partition may have had than the deleting node knows of.
const UNSEEN_TERMS: u64 = 16;
/// The floor of epochs begins again here, because an epoch has 31 bits.
const EPOCH_FLOOR_END: u64 = 1 << 30;

/// Brokers and producer ids.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub(super) struct Registry {
    #[prost(message, repeated, tag = "1")]
    pub(super) brokers: Vec<Broker>,
    /// The highest broker id so far. None is used twice.
    #[prost(uint32, tag = "2")]
    pub(super) last_broker_id: u32,
    /// All producer ids that were given out are below this one.
    #[prost(uint64, tag = "3")]
    next_producer_id: u64,
    /// What restores have added to producer ids.
    #[prost(uint64, tag = "4")]
    producer_id_offset: u64,
    /// The highest producer id that was given out before the last deletion of a topic.
    #[prost(uint64, tag = "5")]
    producer_id_floor: u64,
    /// The id of the broker that answers ListGroups.
    #[prost(uint32, tag = "6")]
    pub(super) lister: u32,
    #[prost(uint64, tag = "7")]
    topics_created: u64,
    /// The [`Keyspace::epoch_floor`] of the next topic.
    #[prost(uint64, tag = "8")]
    epoch_floor: u64,
    /// See [`Directory::feeds_version`]. This and the next belong to level 12.
    #[prost(uint64, tag = "23")]
    pub(super) feeds_version: u64,
    /// See [`Directory::deferred_compaction`].
    #[prost(int64, tag = "24")]
    pub(super) deferred_compaction: i64,
    /// See [`Directory::own_replicas`]; 0 below level 15.
    #[prost(uint32, tag = "25")]
    pub(super) own_replicas: u32,
}

/// A topic that is to be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    /// Its name.
    pub name: String,
    /// How many partitions it has.
    pub partitions: u32,
    /// How many replicas each has, if there are so many members.
    pub replicas: u32,
    /// The settings that differ from the defaults, by Kafka's names.
    pub settings: BTreeMap<String, String>,
}

/// Why a change of a topic did not happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicRefusal {
    /// The name is not 1 to 249 of the characters `a-z A-Z 0-9 . _ -`, or is `.` or `..`.
    InvalidName,
    /// A topic has the name or the id already.
    Exists,
    /// There is no such topic.
    NotFound,
    /// The number of partitions does not grow, or exceeds [`TOPIC_PARTITIONS_MAX`].
    InvalidPartitions,
    /// All topics together would exceed [`PARTITIONS_MAX`].
    TooManyPartitions,
    /// The replica count is not 1 to 15, or no member can have a replica.
    InvalidReplicas,
    /// The settings exceed [`SETTINGS_BYTES_MAX`].
    SettingsTooLarge,
    /// The topic of a Redis feed is to be compacted.
    CompactsFeed,
}

impl Keyspace {
    /// The name of the topic that it is; none if it is no topic.
    pub fn topic_name(&self) -> Option<&str> {
        self.name.strip_prefix(TOPIC_PREFIX).filter(|_| self.kind == u32::from(Kind::TOPIC.0))
    }

    /// The id of the topic; all zeros if it is no topic.
    pub fn topic_id(&self) -> [u8; 16] {
        self.id[..].try_into().unwrap_or_default()
    }
}

impl Registry {
    /// The registry of a restored cluster. Its brokers register again.
    pub(super) fn restored(&self) -> Registry {
        Registry {
            next_producer_id: self.next_producer_id.saturating_add(RESTORE_MARGIN),
            producer_id_offset: self.producer_id_offset.saturating_add(RESTORE_MARGIN),
            producer_id_floor: self.producer_id_floor,
            topics_created: self.topics_created,
            epoch_floor: self.epoch_floor,
            // A salvaged shard may have a later version than the directory.
            feeds_version: if self.feeds_version > 0 {
                self.feeds_version + RESTORE_MARGIN
            } else {
                0
            },
            // The directory is of a later moment than etcd's keys, which may not have that revision.
            deferred_compaction: 0,
            own_replicas: self.own_replicas,
            ..Registry::default()
        }
    }
}

impl Directory {
    /// All topics.
    pub fn topics(&self) -> impl Iterator<Item = &Keyspace> {
        self.keyspaces.iter().filter(|keyspace| keyspace.topic_name().is_some())
    }

    /// The topic with a name.
    pub fn topic(&self, name: &str) -> Option<&Keyspace> {
        self.keyspaces.iter().find(|keyspace| keyspace.topic_name() == Some(name))
    }

    /// The keyspace of which a group is a partition, and the partition's number. It searches all partitions.
    pub fn partition_of(&self, group: GroupId) -> Option<(&Keyspace, u32)> {
        self.keyspaces.iter().find_map(|keyspace| {
            let number = keyspace.shards.iter().position(|shard| shard.group == group.0)?;
            Some((keyspace, number as u32))
        })
    }

    /// The coordinator shards; none until a node has served Kafka clients.
    pub fn coordinators(&self) -> &[ShardEntry] {
        self.keyspace(COORDINATOR_KEYSPACE).map_or(&[], |keyspace| &keyspace.shards)
    }

    /// How many topics were ever created. A catalog with a lower count lacks the topics with a higher [`Keyspace::serial`].
    pub fn topics_created(&self) -> u64 {
        self.registry.as_ref().map_or(0, |registry| registry.topics_created)
    }

    /// The highest producer id that was given out before the last deletion of a topic.
    pub fn producer_id_floor(&self) -> u64 {
        self.registry.as_ref().map_or(0, |registry| registry.producer_id_floor)
    }

    /// The next directory, with the coordinators. If they are the first shards with slots, they fix the number of event loops.
    ///
    /// # Errors
    /// As [`Directory::create_keyspace`].
    pub fn create_coordinators(
        &self,
        event_loops: u32,
        root: &Membership,
    ) -> Result<Directory, &'static str> {
        let mut base = self.clone();
        if base.shards.is_empty() {
            base = base.with_event_loops(event_loops);
        }
        if base.version == 0 {
            base = base.with_placement(REPLICAS);
        }
        let name = (COORDINATOR_KEYSPACE, Kind::COORDINATORS);
        let mut next = base.create_keyspace(name, COORDINATORS, TOPIC_REPLICAS, root)?;
        next.prefer_leaders(self.next_group);
        Ok(next)
    }

    /// The next directory, with a new topic.
    ///
    /// # Errors
    /// See [`TopicRefusal`].
    pub fn create_topic(
        &self,
        topic: &NewTopic,
        id: [u8; 16],
        root: &Membership,
    ) -> Result<Directory, TopicRefusal> {
        if !is_topic_name(&topic.name) {
            return Err(TopicRefusal::InvalidName);
        }
        if self.topic(&topic.name).is_some() || self.place_of_topic(id).is_ok() {
            return Err(TopicRefusal::Exists);
        }
        self.check_growth(0, topic.partitions)?;
        check_settings(&topic.settings)?;
        let name = format!("{TOPIC_PREFIX}{}", topic.name);
        let next =
            self.create_keyspace((&name, Kind::TOPIC), topic.partitions, topic.replicas, root);
        let mut next = next.map_err(|_| TopicRefusal::InvalidReplicas)?;
        let registry = next.registry.get_or_insert_default();
        registry.topics_created += 1;
        if let Some(keyspace) = next.keyspaces.last_mut() {
            (keyspace.serial, keyspace.epoch_floor) =
                (registry.topics_created, registry.epoch_floor);
            keyspace.shards.iter_mut().for_each(|shard| shard.epoch_base = registry.epoch_floor);
            keyspace.id = Bytes::copy_from_slice(&id);
            keyspace.settings = topic.settings.clone();
            keyspace.producer_id_floor = self.producer_id_floor();
        }
        next.prefer_leaders(self.next_group);
        Ok(next)
    }

    /// The next directory, without a topic. Each node then deletes its replicas.
    ///
    /// # Errors
    /// [`TopicRefusal::NotFound`].
    pub fn delete_topic(&self, id: [u8; 16]) -> Result<Directory, TopicRefusal> {
        let place = self.place_of_topic(id)?;
        let mut next = self.successor();
        if self.keyspaces[place].feed.is_some() {
            next.raise_feeds_version();
        }
        let bases = next.keyspaces.remove(place).shards.into_iter().map(|shard| shard.epoch_base);
        let registry = next.registry.get_or_insert_default();
        registry.producer_id_floor = registry.next_producer_id.saturating_sub(1);
        Ok(next.with_epochs_above(bases.max().unwrap_or_default()))
    }

    /// This directory, in which new topics have higher leader epochs than one that a deleted topic has had.
    pub fn with_epochs_above(mut self, epoch: u64) -> Directory {
        let floor = &mut self.registry.get_or_insert_default().epoch_floor;
        *floor = epoch.saturating_add(UNSEEN_TERMS).max(*floor) % EPOCH_FLOOR_END;
        self
    }

    /// The next directory, in which a topic has so many partitions in all.
    ///
    /// # Errors
    /// See [`TopicRefusal`].
    pub fn grow_topic(
        &self,
        id: [u8; 16],
        partitions: u32,
        root: &Membership,
    ) -> Result<Directory, TopicRefusal> {
        let place = self.place_of_topic(id)?;
        let (before, replicas) =
            (self.keyspaces[place].shards.len(), self.wanted_replicas(&self.keyspaces[place]));
        self.check_growth(before as u32, partitions)?;
        let mut next = self.successor();
        let mut shards =
            next.new_partitions(Kind::TOPIC, partitions - before as u32, replicas, root);
        if shards.iter().any(|shard| shard.nodes.is_empty()) {
            return Err(TopicRefusal::InvalidReplicas);
        }
        shards.iter_mut().for_each(|shard| shard.epoch_base = self.keyspaces[place].epoch_floor);
        next.keyspaces[place].shards.extend(shards);
        next.prefer_leaders(self.next_group);
        Ok(next)
    }

    /// The next directory, in which a topic has these settings and no others.
    ///
    /// # Errors
    /// See [`TopicRefusal`].
    pub fn set_topic_settings(
        &self,
        id: [u8; 16],
        settings: BTreeMap<String, String>,
    ) -> Result<Directory, TopicRefusal> {
        let place = self.place_of_topic(id)?;
        check_settings(&settings)?;
        if self.keyspaces[place].feed.as_ref().is_some_and(|feed| !feed.permits(&settings)) {
            return Err(TopicRefusal::CompactsFeed);
        }
        let mut next = self.successor();
        next.keyspaces[place].settings = settings;
        Ok(next)
    }

    /// The next directory, and the producer ids that its proposer may give out once it is committed.
    ///
    /// The counter alone keeps ids unique within a cluster, and the offset keeps those of a restored cluster above the old ones.
    /// The clock separates two clusters that were restored from the same backup.
    pub fn take_producer_ids(&self, now_ms: u64) -> (Directory, Range<u64>) {
        let mut next = self.successor();
        let registry = next.registry.get_or_insert_default();
        let by_clock = now_ms.min(CLOCK_MS_MAX) * PRODUCER_ID_BLOCK;
        let first = by_clock.saturating_add(registry.producer_id_offset);
        let first = first.max(registry.next_producer_id).max(1);
        registry.next_producer_id = first.saturating_add(PRODUCER_ID_BLOCK);
        let ids = first..registry.next_producer_id;
        (next, ids)
    }

    /// This directory as the next version.
    pub fn successor(&self) -> Directory {
        Directory { version: self.version + 1, ..self.clone() }
    }

    fn place_of_topic(&self, id: [u8; 16]) -> Result<usize, TopicRefusal> {
        let is_it = |it: &Keyspace| it.topic_name().is_some() && it.topic_id() == id;
        self.keyspaces.iter().position(is_it).ok_or(TopicRefusal::NotFound)
    }

    fn check_growth(&self, before: u32, after: u32) -> Result<(), TopicRefusal> {
        if after <= before || after > TOPIC_PARTITIONS_MAX {
            return Err(TopicRefusal::InvalidPartitions);
        }
        let all: usize = self.topics().map(|topic| topic.shards.len()).sum();
        match all + (after - before) as usize <= PARTITIONS_MAX as usize {
            true => Ok(()),
            false => Err(TopicRefusal::TooManyPartitions),
        }
    }

    /// Gives the partitions from a group on preferred leaders, which campaign without waiting for a timeout.
    fn prefer_leaders(&mut self, first_group: u32) {
        let mut led = BTreeMap::<u64, usize>::new();
        self.placed().filter_map(|it| it.leader).for_each(|it| *led.entry(it).or_default() += 1);
        let brokers = self.servers_of(Kind::TOPIC);
        let partitions = self.keyspaces.iter_mut().flat_map(|keyspace| &mut keyspace.shards);
        for shard in partitions.filter(|shard| shard.group >= first_group) {
            let nodes = shard.nodes.iter().copied();
            shard.leader = nodes.min_by_key(|it| {
                (
                    self.unavailable.contains(it),
                    !brokers.contains(&NodeId(*it)),
                    led.get(it).copied(),
                )
            });
            shard.leader.into_iter().for_each(|node| *led.entry(node).or_default() += 1);
        }
    }
}

/// Whether Kafka allows a name for a topic.
pub fn is_topic_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && !matches!(name, "." | "..")
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn check_settings(settings: &BTreeMap<String, String>) -> Result<(), TopicRefusal> {
    let bytes: usize = settings.iter().map(|(name, value)| name.len() + value.len()).sum();
    if bytes <= SETTINGS_BYTES_MAX { Ok(()) } else { Err(TopicRefusal::SettingsTooLarge) }
}

#[cfg(test)]
mod tests;
