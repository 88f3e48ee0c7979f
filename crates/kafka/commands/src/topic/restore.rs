//! Restores a topic from a backup into a running cluster.
//!
//! The new topic follows the backup as a mirror follows another Kafka. So its records keep their offsets, it is closed for
//! producers until it is whole, and a second run goes on where the first has ended.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_command::endpoints::EndpointArgs;
use quorate_command::error::CliError;
use quorate_command::{Progress, counted, print, waiting_runtime};
use quorate_core::{Mutants, SortedMap};
use quorate_engine::AnyEngine;
use quorate_kafka_catalog::{ClusterSettings, TOPIC_PREFIX, TopicDirectory};
use quorate_kafka_groups::GroupState;
use quorate_kafka_log::{Partition, Volume};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    AbortedTransaction, CopiedPartition, CopyRecordsRequest, CreatableTopic, CreatableTopicConfig,
    CreateTopicsRequest, FOLLOWS_CONFIG, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResource, IncrementalAlterableConfig, PartitionData,
};
use quorate_multiraft::directory::Directory;
use quorate_multiraft::{Model, Opened};
use quorate_quoting::printable;

use super::committed::{CommittedRecords, headers};
use super::follow::Fault;
use super::{DELETE, TOPIC_RESOURCE, configs, name_and_value};
use crate::brokers::{Brokers, KafkaArgs, RetryPacer, TIMEOUT_MS, check_message, no_leader};

/// The start of [`FOLLOWS_CONFIG`] in a topic that is being restored.
const ORIGIN_PREFIX: &str = "backup/";
const PIECE_BYTES: u32 = 2 << 20;
/// The default of `retention.ms`.
const DEFAULT_RETENTION_MS: i64 = 7 * 24 * 3_600_000;

/// The restore of one topic.
pub struct TopicRestore {
    /// The name in the backup.
    pub from: String,
    /// The name in the cluster.
    pub to: String,
    /// Configs as `NAME=VALUE`, which replace those of the backup.
    pub configs: Vec<String>,
}

/// The states of a backup that a topic needs.
pub struct SavedTopic {
    /// The backup's directory.
    pub directory: Directory,
    /// The partitions in their order; none if the backup lacks the topic.
    pub partitions: Vec<Volume>,
    /// The coordinators in their order.
    pub coordinators: Vec<AnyEngine>,
}

impl TopicRestore {
    /// Checks the destination, has `unpack` read the keyspace with a name, and copies the records.
    pub fn run(
        &self,
        endpoints: EndpointArgs,
        ports: Vec<String>,
        unpack: &dyn Fn(String) -> Result<SavedTopic, CliError>,
    ) -> Result<(), CliError> {
        let given: Result<Vec<_>, _> = self.configs.iter().map(|it| name_and_value(it)).collect();
        let given = given.map_err(|why| CliError::Misuse(format!("--topic-config: {why}")))?;
        let runtime = waiting_runtime()?;
        let mut brokers = runtime.block_on(self.connect(KafkaArgs::new(endpoints, ports)))?;
        let SavedTopic { directory, partitions, coordinators } =
            unpack(format!("{TOPIC_PREFIX}{}", self.from))?;
        let Some(topic) = directory.topic(&self.from).filter(|_| !partitions.is_empty()) else {
            return Err(CliError::NotDone(format!(
                "the backup has no data of topic {}, so nothing was written; check the name, or use an earlier backup",
                printable(&self.from)
            )));
        };
        let (coordinators, mut partitions) =
            (open::<GroupState>(coordinators)?, open::<Partition>(partitions)?);
        for partition in &mut partitions {
            partition.end_transactions(&|ticket| {
                coordinators
                    .get(ticket.coordinator as usize)
                    .is_some_and(|it| it.has_committed(ticket))
            });
        }
        let ends = partitions.iter().map(Partition::end_offset).fold(0, i64::wrapping_add);
        let origin = format!("{ORIGIN_PREFIX}{:x}/{ends}", u128::from_be_bytes(topic.topic_id()));
        let mut settings = ClusterSettings::of(&directory).of_topic(topic);
        // Of the old cluster's defaults, only those are kept that decide which records stay.
        let is_vital = |name: &str| name.starts_with("retention.") || name == "cleanup.policy";
        settings.retain(|name, _| {
            is_vital(name) || (topic.settings.contains_key(name) && !name.starts_with("quorate."))
        });
        settings.extend(given);
        if has_expired_records(&partitions, &settings) {
            eprintln!(
                "warning: some records are past the topic's retention, so the cluster may soon delete them; to keep them, \
                 restore with --topic-config retention.ms=-1"
            );
        }
        settings.insert(FOLLOWS_CONFIG.into(), origin.clone());
        runtime.block_on(async {
            self.create(&mut brokers, partitions.len(), topic.replicas, settings).await?;
            self.fill(&mut brokers, &partitions, &origin).await.map_err(|error| {
                let advice = "The topic may be incomplete and closed. Restore the same point or file again, or delete the topic.";
                CliError::NotDone(format!("{error}\n{advice}"))
            })
        })?;
        let offsets = partitions
            .iter()
            .map(|it| it.end_offset().abs_diff(it.start_offset()))
            .fold(0, u64::saturating_add);
        let (offsets, partitions) =
            (counted(offsets, "offset"), counted(partitions.len() as u64, "partition"));
        print(&format!("restored topic {} with {offsets} in {partitions}\n", self.to))
    }

    /// Fails if the name belongs to a topic that is no unfinished restore.
    async fn connect(&self, cluster: KafkaArgs) -> Result<Brokers, CliError> {
        let mut brokers = cluster.connect().await?;
        if brokers.topic(&self.to).await.is_err() {
            return Ok(brokers);
        }
        let mut present = configs(&mut brokers, &self.to, true).await?.into_iter().flatten();
        if present.any(|(name, value)| name == FOLLOWS_CONFIG && value.starts_with(ORIGIN_PREFIX)) {
            return Ok(brokers);
        }
        Err(CliError::NotDone(format!(
            "topic {} exists, so nothing was written; give another name with --as",
            printable(&self.to)
        )))
    }

    async fn create(
        &self,
        brokers: &mut Brokers,
        partitions: usize,
        replicas: u32,
        settings: BTreeMap<String, String>,
    ) -> Result<(), CliError> {
        let has_room = brokers.metadata(Some(&[])).await?.brokers.len() >= replicas as usize;
        let topic = CreatableTopic {
            name: self.to.clone(),
            num_partitions: partitions as i32,
            replication_factor: if has_room { replicas as i16 } else { -1 },
            assignments: Vec::new(),
            configs: settings
                .into_iter()
                .map(|(name, it)| CreatableTopicConfig { name, value: Some(it) })
                .collect(),
        };
        let request = CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: TIMEOUT_MS,
            validate_only: false,
        };
        let result = brokers.any(7, &request).await?.topics.pop().unwrap_or_default();
        match result.error_code {
            // A topic with another origin refuses the records.
            ErrorCode::TOPIC_ALREADY_EXISTS => Ok(()),
            code => check_message(code, result.error_message, &format!("topic {}", self.to)),
        }
    }

    /// Copies all partitions, and opens the topic for producers.
    async fn fill(
        &self,
        brokers: &mut Brokers,
        partitions: &[Partition],
        origin: &str,
    ) -> Result<(), CliError> {
        let (mut progress, mut leaders) = (Progress::begin(), SortedMap::new());
        for (index, partition) in (0..).zip(partitions) {
            let (start, end) = (partition.start_offset(), partition.end_offset());
            let (mut offset, mut retry) = (start, RetryPacer::begin());
            loop {
                progress.show(|| {
                    format!("partition {index} of {}, offset {offset} of {end}", partitions.len())
                });
                let piece = CopiedPartition {
                    topic: self.to.clone(),
                    origin: origin.into(),
                    index,
                    ..read(partition, offset)?
                };
                match self.send(brokers, &mut leaders, piece).await {
                    Ok(next) if next >= end => break,
                    Ok(next) => (offset, retry) = (next.max(start), RetryPacer::begin()),
                    Err(Fault::Passing(why)) => {
                        leaders.clear();
                        retry.after(CliError::NotDone(why)).await?;
                    }
                    Err(Fault::Final(error)) => return Err(error),
                }
            }
        }
        progress.clear();
        let configs = vec![IncrementalAlterableConfig {
            name: FOLLOWS_CONFIG.into(),
            config_operation: DELETE,
            value: None,
        }];
        let topic = IncrementalAlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: self.to.clone(),
            configs,
        };
        let request =
            IncrementalAlterConfigsRequest { resources: vec![topic], validate_only: false };
        let result = brokers.any(1, &request).await?.responses.pop().unwrap_or_default();
        check_message(result.error_code, result.error_message, &format!("topic {}", self.to))
    }

    /// Returns the end of the partition in the cluster.
    async fn send(
        &self,
        brokers: &mut Brokers,
        leaders: &mut SortedMap<i32, String>,
        piece: CopiedPartition,
    ) -> Result<i64, Fault> {
        if leaders.is_empty() {
            *leaders = brokers.topic(&self.to).await?.1;
        }
        let leader = leaders.get(&piece.index).ok_or_else(|| no_leader(&self.to, piece.index))?;
        let request = CopyRecordsRequest { timeout_ms: TIMEOUT_MS, partitions: vec![piece] };
        let result = brokers.at(leader, 0, &request).await?.partitions.pop();
        let result =
            result.ok_or_else(|| CliError::not_done("a broker has given an empty answer"))?;
        Fault::check(
            result.error_code,
            result.error_message.as_deref(),
            &format!("topic {}", self.to),
        )?;
        Ok(result.end_offset)
    }
}

pub(crate) fn open<M: Model<Options = Mutants>>(
    volumes: Vec<M::Volume>,
) -> Result<Vec<M>, CliError> {
    let states = volumes.into_iter().map(|volume| match M::open(volume, &Mutants::NONE) {
        Opened { state, stop: None } => Ok(state),
        _ => Err(CliError::not_done("an unpacked shard cannot be read, so nothing was written; check the disk of --scratch-dir")),
    });
    states.collect()
}

/// Whether the first batch of a partition is older than the retention. The copy reports a batch that cannot be read.
fn has_expired_records(partitions: &[Partition], settings: &BTreeMap<String, String>) -> bool {
    let retention_ms =
        settings.get("retention.ms").and_then(|it| it.parse().ok()).unwrap_or(DEFAULT_RETENTION_MS);
    if retention_ms < 0 || settings.get("cleanup.policy").is_some_and(|it| !it.contains("delete")) {
        return false;
    }
    let now_ms =
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
    let expired = 0..now_ms - retention_ms;
    partitions.iter().any(|partition| {
        let found = partition.records(partition.start_offset(), 1).stable().read_committed(1, true);
        let data = PartitionData { records: found.ok().map(|it| it.0), ..Default::default() };
        headers(&data).any(|it| expired.contains(&it.max_timestamp))
    })
}

/// The next committed records from an offset on.
fn read(partition: &Partition, offset: i64) -> Result<CopiedPartition, CliError> {
    let found =
        partition.records(offset, PIECE_BYTES).stable().read_committed(PIECE_BYTES as usize, true);
    let (records, aborted) = found.map_err(CliError::not_done)?;
    let aborted = aborted.iter().map(|it| AbortedTransaction {
        producer_id: it.producer_id,
        first_offset: it.first_offset,
    });
    let data = PartitionData {
        records: Some(records),
        aborted_transactions: Some(aborted.collect()),
        ..Default::default()
    };
    let committed = CommittedRecords::of(&data).map_err(CliError::not_done)?;
    if committed.last.is_none() && offset < partition.end_offset() {
        return Err(CliError::NotDone(format!(
            "a partition of the backup has no batch at offset {offset}"
        )));
    }
    Ok(CopiedPartition {
        start_offset: partition.start_offset(),
        base_offset: offset,
        end_offset: committed.next_offset(offset),
        records: committed.batches.concat().into(),
        ..Default::default()
    })
}
