//! The limits on all topics together. The node that a client asks checks them before it proposes a change.

use std::collections::BTreeMap;

use quorate_multiraft::directory::{Directory, Kind};
use thiserror::Error;

use crate::{ClusterSettings, TopicDirectory};

/// The most partitions of all topics together.
const PARTITIONS_MAX: usize = 50_000;
/// The same while a member may run an earlier version.
const EARLIER_PARTITIONS_MAX: usize = 4_096;
/// The most partitions of one topic while a member may run an earlier version.
const EARLIER_TOPIC_PARTITIONS_MAX: usize = 1_024;
/// The most bytes of all topics in the directory. A backup has the directory in one frame, with the list of its states.
const DIRECTORY_BYTES_MAX: usize = 40 << 20;

/// The memory that is counted for a replica at rest, and for a partition in the directory and its indexes.
/// An empty partition takes 7 to 12 KiB in all (`benches/partitions.py`). The remainder is for its segments and producers.
const REPLICA_BYTES: usize = 14 << 10;
const PARTITION_BYTES: usize = 1 << 10;
/// The memory for a topic's copy of one default that the cluster sets. It is counted for each partition.
const DEFAULT_BYTES: usize = 128;
/// How often a node holds a topic's name and settings.
const DIRECTORY_COPIES: usize = 4;
/// Partitions at rest may take one of so many parts of the memory budget.
const BUDGET_PARTS: usize = 4;

/// What the limits depend on.
#[derive(Clone, Copy, Debug)]
pub struct TopicCapacity {
    /// Whether the feature level allows more than 4,096 partitions.
    pub has_level: bool,
    /// Whether it allows more than 1,024 partitions in one topic.
    pub has_wide_topics: bool,
    /// The memory budget of this node, if it has one. It stands for the budgets of all members.
    pub memory_bytes: Option<usize>,
}

/// The limit that a change would exceed. The change did not happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum CapacityRefusal {
    /// The number of partitions.
    #[error("all topics together have at most {PARTITIONS_MAX} partitions")]
    Partitions,
    /// The number of partitions before the feature level.
    #[error(
        "all topics together have at most {EARLIER_PARTITIONS_MAX} partitions until all members are upgraded"
    )]
    EarlierPartitions,
    /// The number of one topic's partitions before the feature level.
    #[error(
        "a topic has at most {EARLIER_TOPIC_PARTITIONS_MAX} partitions until all members are upgraded"
    )]
    EarlierTopicPartitions,
    /// The size of the directory.
    #[error("the names, settings and placement of all topics together take at most {} MiB", DIRECTORY_BYTES_MAX >> 20)]
    DirectoryBytes,
    /// The memory budget.
    #[error(
        "so many partitions need --memory {needed_mib}MiB, and this node has {budget_mib}MiB; raise it, or delete topics"
    )]
    Memory {
        /// The least budget that carries the partitions.
        needed_mib: usize,
        /// This node's budget.
        budget_mib: usize,
    },
}

impl TopicCapacity {
    /// Checks the change from one directory to the next.
    ///
    /// # Errors
    /// If the change adds to something that is then beyond its limit.
    pub fn check(self, before: &Directory, next: &Directory) -> Result<(), CapacityRefusal> {
        let (partitions, bytes) = (next.partition_count(Kind::TOPIC), next.partitioned_bytes());
        if bytes > before.partitioned_bytes().max(DIRECTORY_BYTES_MAX) {
            return Err(CapacityRefusal::DirectoryBytes);
        } else if partitions <= before.partition_count(Kind::TOPIC) {
            return Ok(());
        } else if partitions > EARLIER_PARTITIONS_MAX && !self.has_level {
            return Err(CapacityRefusal::EarlierPartitions);
        } else if !self.has_wide_topics
            && next.topics().any(|it| it.shards.len() > EARLIER_TOPIC_PARTITIONS_MAX)
        {
            return Err(CapacityRefusal::EarlierTopicPartitions);
        } else if partitions > PARTITIONS_MAX {
            return Err(CapacityRefusal::Partitions);
        }
        self.check_memory(next, next.loads().replicas_max())
    }

    /// Checks a change after which the balancer adds or moves replicas, among so many members.
    ///
    /// # Errors
    /// If the fullest member will have more replicas than before, and than the budget carries.
    pub fn check_planned(
        self,
        before: &Directory,
        next: &Directory,
        members: usize,
    ) -> Result<(), CapacityRefusal> {
        self.check(before, next)?;
        let replicas = planned_replicas_max(next, members);
        match self.check_memory(next, replicas) {
            Err(_) if replicas <= planned_replicas_max(before, members) => Ok(()),
            outcome => outcome,
        }
    }

    fn check_memory(self, next: &Directory, replicas: usize) -> Result<(), CapacityRefusal> {
        let (partitions, bytes) = (next.partition_count(Kind::TOPIC), next.partitioned_bytes());
        let of_replicas = replicas * REPLICA_BYTES;
        let of_partition =
            PARTITION_BYTES + ClusterSettings::of(next).topic_default_count() * DEFAULT_BYTES;
        let needed =
            BUDGET_PARTS * (of_replicas + partitions * of_partition + bytes * DIRECTORY_COPIES);
        match self.memory_bytes {
            Some(budget) if budget < needed => Err(CapacityRefusal::Memory {
                needed_mib: needed.div_ceil(1 << 20),
                budget_mib: budget >> 20,
            }),
            _ => Ok(()),
        }
    }
}

/// The replicas of the fullest member once the balancer is done: an even share, unless a member was assigned more.
fn planned_replicas_max(directory: &Directory, members: usize) -> usize {
    let (mut assigned, mut total) = (BTreeMap::<_, usize>::new(), 0);
    for keyspace in directory.keyspaces() {
        for shard in keyspace.shards {
            total += members.min(shard.assigned_replicas().unwrap_or(keyspace.replicas) as usize);
            shard.assigned().for_each(|node| *assigned.entry(node).or_default() += 1);
        }
    }
    assigned.into_values().fold(usize::div_ceil(total, members.max(1)), usize::max)
}
