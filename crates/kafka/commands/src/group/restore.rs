//! Restores the offsets of a group from a backup into a running cluster. One commit sets all of them.

use quorate_command::endpoints::EndpointArgs;
use quorate_command::error::CliError;
use quorate_command::{counted, print, waiting_runtime};
use quorate_core::SortedMap;
use quorate_engine::AnyEngine;
use quorate_kafka_catalog::TopicDirectory;
use quorate_kafka_groups::transactions::{Ticket, Verdict};
use quorate_kafka_groups::{Command, Fetch, GroupState, Offset, Reply, Request};
use quorate_kafka_wire::messages::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use quorate_multiraft::directory::Directory;
use quorate_quoting::printable;

use super::{commit, committed};
use crate::brokers::{Brokers, KafkaArgs, LATEST};
use crate::topic::restore::open;

/// The restore of one group's offsets.
pub struct GroupRestore {
    /// The name in the backup.
    pub from: String,
    /// The name in the cluster.
    pub to: String,
    /// The topics as `NAME` or `NAME=NEW`. Without any, all topics keep their names.
    pub topics: Vec<String>,
    /// Whether offsets that the group has now may be replaced.
    pub replaces: bool,
}

/// The states of a backup that a group needs.
pub struct SavedGroups {
    /// The backup's directory.
    pub directory: Directory,
    /// The coordinators in their order.
    pub coordinators: Vec<AnyEngine>,
}

/// Offsets by the name of their topic in the cluster.
type ByTopic = SortedMap<String, Vec<Offset>>;

impl GroupRestore {
    /// Has `unpack` read the coordinators, checks the offsets against the cluster, and commits them.
    pub fn run(
        &self,
        endpoints: EndpointArgs,
        ports: Vec<String>,
        unpack: &dyn Fn() -> Result<SavedGroups, CliError>,
    ) -> Result<(), CliError> {
        let runtime = waiting_runtime()?;
        let mut brokers = runtime.block_on(KafkaArgs::new(endpoints, ports).connect())?;
        let offsets = self.choose(&self.read(unpack()?)?)?;
        let topics = offsets.iter().map(|(name, offsets)| {
            // The leader epochs of a restored topic are others, so the offsets get none.
            let partitions = offsets.iter().map(|it| OffsetCommitRequestPartition {
                partition_index: it.partition.index,
                committed_offset: it.offset,
                committed_metadata: Some(it.metadata.clone()),
                ..Default::default()
            });
            OffsetCommitRequestTopic { name: name.clone(), partitions: partitions.collect() }
        });
        runtime.block_on(async {
            self.check(&mut brokers, &offsets).await?;
            commit(&mut brokers, &self.to, topics.collect()).await
        })?;
        let count = counted(offsets.values().map(|it| it.len() as u64).sum(), "offset");
        let topics = counted(offsets.len() as u64, "topic");
        print(&format!("restored {count} of group {} in {topics}\n", printable(&self.to)))
    }

    /// The group's offsets in the backup, with those of transactions that were decided.
    fn read(&self, saved: SavedGroups) -> Result<Vec<Offset>, CliError> {
        let mut coordinators = open::<GroupState>(saved.coordinators)?;
        let request = Request::new(self.from.clone(), Command::Fetch(Fetch::default()));
        let has_committed = |ticket: &Ticket| {
            coordinators
                .get(ticket.coordinator as usize)
                .is_some_and(|it| it.has_committed(*ticket))
        };
        let staging =
            coordinators.get(request.shard as usize).map(GroupState::staging_transactions);
        let decided = Vec::from_iter(staging.into_iter().flatten().filter(has_committed));
        let Some(own) = coordinators.get_mut(request.shard as usize) else { return Ok(Vec::new()) };
        for ticket in decided {
            own.end_transaction(Verdict::new(ticket, true)).map_err(CliError::not_done)?;
        }
        let Reply::Offsets(mut found) = own.read(&request).map_err(CliError::not_done)? else {
            return Ok(Vec::new());
        };
        // The coordinator may still have offsets of a deleted topic.
        found.offsets.retain(|offset| {
            saved
                .directory
                .topic(&offset.partition.topic)
                .is_some_and(|it| it.topic_id()[..] == offset.topic_id[..])
        });
        Ok(found.offsets)
    }

    fn choose(&self, saved: &[Offset]) -> Result<ByTopic, CliError> {
        let lacks = |what: String| {
            CliError::NotDone(format!(
                "the backup has no offsets of group {}{what}, so nothing was written; check the name, or use an earlier backup",
                printable(&self.from)
            ))
        };
        let mut chosen = ByTopic::new();
        for offset in saved.iter().filter(|_| self.topics.is_empty()) {
            chosen.entry(offset.partition.topic.clone()).or_default().push(offset.clone());
        }
        for given in &self.topics {
            let (old, new) = given.split_once('=').unwrap_or((given, given));
            let offsets =
                Vec::from_iter(saved.iter().filter(|it| it.partition.topic == old).cloned());
            if offsets.is_empty() {
                return Err(lacks(format!(" in topic {}", printable(old))));
            }
            if chosen.insert(new.into(), offsets).is_some() {
                return Err(CliError::Misuse(format!(
                    "--offsets-of names topic {} twice",
                    printable(new)
                )));
            }
        }
        if chosen.is_empty() { Err(lacks(String::new())) } else { Ok(chosen) }
    }

    /// Fails if an offset would replace another unasked, or would make consumers skip records that are yet to be written.
    async fn check(&self, brokers: &mut Brokers, chosen: &ByTopic) -> Result<(), CliError> {
        const ADVICE: &str =
            "Nothing was written. Restore the topic first, or choose topics with --offsets-of.";
        let present = committed(brokers, &self.to).await?;
        for (topic, offsets) in chosen {
            if !self.replaces && present.keys().any(|(other, _)| other == topic) {
                return Err(CliError::NotDone(format!(
                    "group {} has offsets in topic {}, so nothing was written; give another name with --as, or add --replace",
                    printable(&self.to),
                    printable(topic)
                )));
            }
            let ends = brokers.offsets(topic, None, LATEST).await;
            let ends = ends.map_err(|error| CliError::NotDone(format!("{error}\n{ADVICE}")))?;
            let ends: SortedMap<i32, i64> = ends.into_iter().collect();
            let is_beyond =
                |it: &&Offset| ends.get(&it.partition.index).is_none_or(|end| it.offset > *end);
            if let Some(Offset { partition, offset, .. }) = offsets.iter().find(is_beyond) {
                return Err(CliError::NotDone(format!(
                    "topic {} does not reach the offset {offset} in partition {}\n{ADVICE}",
                    printable(topic),
                    partition.index
                )));
            }
        }
        Ok(())
    }
}
