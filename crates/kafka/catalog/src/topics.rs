//! What the directory holds for the Kafka API: topics, coordinators and producer ids. It belongs to feature level 9.
//!
//! A topic is the keyspace `topic/NAME`. No topic's name has a slash, so it clashes with no other keyspace.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use quorate_catalog::KeyspaceRecord;
use quorate_catalog::topics::{COORDINATOR_KEYSPACE, TOPIC_PREFIX, TOPIC_REPLICAS};
use quorate_multiraft::directory::{
    Directory, KEYSPACE_PARTITIONS_MAX, Keyspace, Kind, ShardEntry,
};
use quorate_raft::Membership;

use crate::CapacityRefusal;
use crate::deletions;
use crate::feeds::permits;
use crate::internal::{OFFSETS_TOPIC_ID, is_reserved_name};

/// The number of coordinator shards. It never changes, because a hash of a group's id chooses among them.
pub const COORDINATORS: u32 = 16;
/// The most partitions of one topic.
pub const TOPIC_PARTITIONS_MAX: u32 = KEYSPACE_PARTITIONS_MAX;
/// The most bytes in the names and values of one topic's settings, without the lists of throttled replicas.
pub const SETTINGS_BYTES_MAX: usize = 4096;
/// How many producer ids a node takes at a time: one for each microsecond of a millisecond.
pub const PRODUCER_ID_BLOCK: u64 = 1000;

const NAME_BYTES_MAX: usize = 249;
/// The settings that list replicas of all partitions. Each may be as long as a string in Kafka's protocol.
const REPLICA_LISTS: [&str; 2] =
    ["follower.replication.throttled.replicas", "leader.replication.throttled.replicas"];
const REPLICA_LIST_BYTES_MAX: usize = i16::MAX as usize;
/// A clock beyond this counts as this, so that it cannot use the producer ids up.
const CLOCK_MS_MAX: u64 = 1 << 50;
/// How many more elections a deleted partition may have had than the deleting node knows of.
const UNSEEN_TERMS: u64 = 16;
/// The floor of epochs begins again here, because an epoch has 31 bits.
const EPOCH_FLOOR_END: u64 = 1 << 30;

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
    /// The name is that of one of Kafka's internal topics.
    Internal,
    /// A topic has the name or the id already.
    Exists,
    /// There is no such topic.
    NotFound,
    /// The number of partitions does not grow, or exceeds [`TOPIC_PARTITIONS_MAX`].
    InvalidPartitions,
    /// All topics together would exceed a limit.
    Capacity(CapacityRefusal),
    /// The replica count is not 1 to 15, or no member can have a replica.
    InvalidReplicas,
    /// The settings exceed [`SETTINGS_BYTES_MAX`].
    SettingsTooLarge,
    /// The topic of a Redis feed is to be compacted.
    CompactsFeed,
    /// The chosen brokers cannot have the replicas. The text completes the words "refused:".
    InvalidAssignment(&'static str),
    /// The replica count cannot change so. The text completes the same words.
    InvalidReplicaChange(&'static str),
    /// There is no reassignment to cancel.
    NoReassignment,
    /// The cluster's feature level has no assignments and elections yet.
    NoAssignmentsYet,
}

/// A keyspace that may be a topic.
pub trait TopicKeyspace {
    /// The name of the topic that it is; none if it is no topic.
    fn topic_name(&self) -> Option<&str>;
}

impl TopicKeyspace for Keyspace {
    fn topic_name(&self) -> Option<&str> {
        self.name.strip_prefix(TOPIC_PREFIX).filter(|_| self.kind() == Kind::TOPIC)
    }
}

/// Reads and changes the topics, coordinators and producer ids of a directory.
pub trait TopicDirectory {
    /// All topics.
    fn topics(&self) -> impl Iterator<Item = &Keyspace>;

    /// The topic with a name.
    fn topic(&self, name: &str) -> Option<&Keyspace>;

    /// The coordinator shards; none until a node has served Kafka clients.
    fn coordinators(&self) -> &[ShardEntry];

    /// How many topics were ever created. A catalog with a lower count lacks the topics with a higher serial.
    fn topics_created(&self) -> u64;

    /// The highest producer id that was given out before the last deletion of a topic.
    fn producer_id_floor(&self) -> u64;

    /// The next directory, with the coordinators. If they are the first shards with slots, they fix the number of event loops.
    ///
    /// # Errors
    /// As [`Directory::create_keyspace`].
    fn create_coordinators(
        &self,
        event_loops: u32,
        root: &Membership,
    ) -> Result<Directory, &'static str>;

    /// The next directory, with a new topic.
    ///
    /// # Errors
    /// See [`TopicRefusal`].
    fn create_topic(
        &self,
        topic: &NewTopic,
        id: [u8; 16],
        root: &Membership,
    ) -> Result<Directory, TopicRefusal>;

    /// The next directory, without a topic. Each node then deletes its replicas.
    ///
    /// # Errors
    /// [`TopicRefusal::NotFound`].
    fn delete_topic(&self, id: [u8; 16]) -> Result<Directory, TopicRefusal>;

    /// This directory, in which a new topic with the name of the last deleted one has leader epochs above `epoch`.
    fn with_epochs_above(self, epoch: u64) -> Directory;

    /// The next directory, in which a topic has so many partitions in all.
    ///
    /// # Errors
    /// See [`TopicRefusal`].
    fn grow_topic(
        &self,
        id: [u8; 16],
        partitions: u32,
        root: &Membership,
    ) -> Result<Directory, TopicRefusal>;

    /// The next directory, in which a topic has these settings and no others.
    ///
    /// # Errors
    /// See [`TopicRefusal`].
    fn set_topic_settings(
        &self,
        id: [u8; 16],
        settings: BTreeMap<String, String>,
    ) -> Result<Directory, TopicRefusal>;

    /// The next directory, and the producer ids that its proposer may give out once it is committed.
    ///
    /// The counter alone keeps ids unique within a cluster, and the offset keeps those of a restored cluster above the old ones.
    /// The clock separates two clusters that were restored from the same backup.
    fn take_producer_ids(&self, now_ms: u64) -> (Directory, Range<u64>);
}

impl TopicDirectory for Directory {
    fn topics(&self) -> impl Iterator<Item = &Keyspace> {
        self.partitioned().filter(|keyspace| keyspace.topic_name().is_some())
    }

    fn topic(&self, name: &str) -> Option<&Keyspace> {
        self.keyspace(&[TOPIC_PREFIX, name].concat()).filter(|it| it.kind() == Kind::TOPIC)
    }

    fn coordinators(&self) -> &[ShardEntry] {
        self.keyspace(COORDINATOR_KEYSPACE).map_or(&[], |keyspace| &keyspace.shards)
    }

    fn topics_created(&self) -> u64 {
        self.catalog().registry.as_ref().map_or(0, |registry| registry.topics_created)
    }

    fn producer_id_floor(&self) -> u64 {
        self.catalog().registry.as_ref().map_or(0, |registry| registry.producer_id_floor)
    }

    fn create_coordinators(
        &self,
        event_loops: u32,
        root: &Membership,
    ) -> Result<Directory, &'static str> {
        let base = self.clone().with_first_settings(event_loops);
        let name = (COORDINATOR_KEYSPACE, Kind::COORDINATORS);
        let mut next = base.create_keyspace(name, COORDINATORS, TOPIC_REPLICAS, root)?;
        next.prefer_leaders(self);
        Ok(next)
    }

    fn create_topic(
        &self,
        topic: &NewTopic,
        id: [u8; 16],
        root: &Membership,
    ) -> Result<Directory, TopicRefusal> {
        if !is_topic_name(&topic.name) {
            return Err(TopicRefusal::InvalidName);
        }
        if self.topic(&topic.name).is_some() || topic_with_id(self, id).is_ok() {
            return Err(TopicRefusal::Exists);
        }
        if is_reserved_name(&topic.name) {
            return Err(TopicRefusal::Internal);
        }
        check_growth(0, topic.partitions)?;
        check_settings(&topic.settings)?;
        let name = format!("{TOPIC_PREFIX}{}", topic.name);
        let next =
            self.create_keyspace((&name, Kind::TOPIC), topic.partitions, topic.replicas, root);
        let mut next = next.map_err(|_| TopicRefusal::InvalidReplicas)?;
        let registry = next.catalog_mut().registry_mut();
        registry.topics_created += 1;
        let serial = registry.topics_created;
        let (epoch_floor, unique_since) = deletions::take_name(registry, &topic.name);
        if let Some(mut keyspace) = next.keyspace(&name).cloned() {
            keyspace.shards.iter_mut().for_each(|shard| shard.set_epoch_base(epoch_floor));
            *keyspace.record_mut() = KeyspaceRecord {
                id: Bytes::copy_from_slice(&id),
                settings: topic.settings.clone(),
                producer_id_floor: self.producer_id_floor(),
                serial,
                epoch_floor,
                unique_since,
                feed: None,
            };
            next.put_keyspace(keyspace);
        }
        next.prefer_leaders(self);
        Ok(next)
    }

    fn delete_topic(&self, id: [u8; 16]) -> Result<Directory, TopicRefusal> {
        let topic = topic_with_id(self, id)?;
        let mut next = self.drop_keyspace(&topic.name).ok_or(TopicRefusal::NotFound)?;
        if topic.feed.is_some() {
            next.catalog_mut().raise_feeds_version();
        }
        let bases = topic.shards.iter().map(ShardEntry::epoch_base);
        let registry = next.catalog_mut().registry_mut();
        registry.producer_id_floor = registry.next_producer_id.saturating_sub(1);
        deletions::note(registry, topic.topic_name().unwrap_or_default());
        Ok(next.with_epochs_above(bases.max().unwrap_or_default()))
    }

    fn with_epochs_above(mut self, epoch: u64) -> Directory {
        let floor = deletions::last_floor(self.catalog_mut().registry_mut());
        *floor = epoch.saturating_add(UNSEEN_TERMS).max(*floor) % EPOCH_FLOOR_END;
        self
    }

    fn grow_topic(
        &self,
        id: [u8; 16],
        partitions: u32,
        root: &Membership,
    ) -> Result<Directory, TopicRefusal> {
        let topic = topic_with_id(self, id)?;
        let (before, replicas) = (topic.shards.len(), self.wanted_replicas(topic));
        check_growth(before as u32, partitions)?;
        let mut next = self.successor();
        let mut shards =
            next.new_partitions(Kind::TOPIC, partitions - before as u32, replicas, root);
        if shards.iter().any(|shard| shard.nodes().len() == 0) {
            return Err(TopicRefusal::InvalidReplicas);
        }
        shards.iter_mut().for_each(|shard| shard.set_epoch_base(topic.epoch_floor));
        let mut grown = topic.clone();
        grown.shards.extend(shards);
        next.put_keyspace(grown);
        next.prefer_leaders(self);
        Ok(next)
    }

    fn set_topic_settings(
        &self,
        id: [u8; 16],
        settings: BTreeMap<String, String>,
    ) -> Result<Directory, TopicRefusal> {
        let topic = topic_with_id(self, id)?;
        check_settings(&settings)?;
        if topic.feed.as_ref().is_some_and(|feed| !permits(feed, &settings)) {
            return Err(TopicRefusal::CompactsFeed);
        }
        let mut next = self.successor();
        let mut changed = topic.clone();
        changed.record_mut().settings = settings;
        next.put_keyspace(changed);
        Ok(next)
    }

    fn take_producer_ids(&self, now_ms: u64) -> (Directory, Range<u64>) {
        let mut next = self.successor();
        let registry = next.catalog_mut().registry_mut();
        let by_clock = now_ms.min(CLOCK_MS_MAX) * PRODUCER_ID_BLOCK;
        let first = by_clock.saturating_add(registry.producer_id_offset);
        let first = first.max(registry.next_producer_id).max(1);
        registry.next_producer_id = first.saturating_add(PRODUCER_ID_BLOCK);
        let ids = first..registry.next_producer_id;
        (next, ids)
    }
}

pub(crate) fn topic_with_id(
    directory: &Directory,
    id: [u8; 16],
) -> Result<&Keyspace, TopicRefusal> {
    if id == OFFSETS_TOPIC_ID {
        return Err(TopicRefusal::Internal);
    }
    directory.keyspace_with_id(&id).ok_or(TopicRefusal::NotFound)
}

fn check_growth(before: u32, after: u32) -> Result<(), TopicRefusal> {
    if after <= before || after > TOPIC_PARTITIONS_MAX {
        return Err(TopicRefusal::InvalidPartitions);
    }
    Ok(())
}

/// Whether Kafka allows a name for a topic.
pub fn is_topic_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && !matches!(name, "." | "..")
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn check_settings(settings: &BTreeMap<String, String>) -> Result<(), TopicRefusal> {
    let counted = settings.iter().filter(|(name, value)| {
        !REPLICA_LISTS.contains(&name.as_str()) || value.len() > REPLICA_LIST_BYTES_MAX
    });
    let bytes: usize = counted.map(|(name, value)| name.len() + value.len()).sum();
    if bytes <= SETTINGS_BYTES_MAX { Ok(()) } else { Err(TopicRefusal::SettingsTooLarge) }
}

#[cfg(test)]
mod tests;
