//! `quorate topic consume`: reads committed records without a consumer group, so it moves no group's offsets.

use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use clap::{Args, value_parser};
use quorate_command::error::CliError;
use quorate_command::{complain, print_bytes};
use quorate_core::{SortedMap, SortedSet};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::batch::{BatchError, Record, Records};
use quorate_kafka_wire::messages::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use serde_json::json;

use super::is_transient;
use crate::brokers::{Brokers, EARLIEST, LATEST, RetryPacer, by_leader, check, no_leader};
use crate::topic::committed::{CommittedRecords, READ_COMMITTED};

/// How long one round over all leaders waits for new records.
const ROUND_MS: i32 = 300;
/// How often a consumer that waits for new records looks for new partitions.
const REFRESH_AFTER: Duration = Duration::from_secs(2);
const PARTITION_BYTES: i32 = 1 << 20;

#[derive(Debug, Args)]
pub(super) struct ConsumeArgs {
    /// The topic
    topic: String,

    /// Wait for new records, until Ctrl-C
    #[arg(long, short)]
    follow: bool,

    /// Print only new records, and wait for them
    #[arg(long)]
    new: bool,

    /// Read only this partition
    #[arg(long, value_name = "N")]
    partition: Option<i32>,

    /// Begin at this offset of --partition
    #[arg(long, value_name = "N", requires = "partition", conflicts_with = "new")]
    #[arg(value_parser = value_parser!(i64).range(0..))]
    offset: Option<i64>,

    /// Stop after so many records
    #[arg(long, value_name = "N")]
    count: Option<u64>,

    /// Print each record's key and this text before its value
    #[arg(long, value_name = "TEXT")]
    key_separator: Option<String>,

    /// Print each record's partition and offset first
    #[arg(long)]
    offsets: bool,

    /// Print a JSON object for each record; bytes that are not UTF-8 are also given in base64
    #[arg(long, conflicts_with_all = ["key_separator", "offsets"])]
    json: bool,
}

struct Consumer {
    args: ConsumeArgs,
    /// The next offset of each partition that is not read to its end, and that end.
    positions: SortedMap<i32, (i64, i64)>,
    /// How many more records are wanted.
    wanted: u64,
}

pub(super) async fn run(brokers: &mut Brokers, args: ConsumeArgs) -> Result<(), CliError> {
    let starts = brokers.offsets(&args.topic, args.partition, EARLIEST).await?;
    let ends = brokers.offsets(&args.topic, args.partition, LATEST).await?;
    let waits = args.follow || args.new;
    let mut positions = SortedMap::new();
    for ((partition, start), (_, end)) in starts.into_iter().zip(ends) {
        let next = args.offset.unwrap_or(if args.new { end } else { start });
        if !(start..=end).contains(&next) {
            return Err(CliError::NotDone(format!(
                "--offset {next}: partition {partition} starts at {start} and ends at {end} (OFFSET_OUT_OF_RANGE)"
            )));
        }
        if waits || next != end {
            positions.insert(partition, (next, if waits { i64::MAX } else { end }));
        }
    }
    let takes_new_partitions = waits && args.partition.is_none();
    let mut consumer = Consumer { wanted: args.count.unwrap_or(u64::MAX), args, positions };
    let (topic, mut leaders) = brokers.topic(&consumer.args.topic).await?;
    let (mut retry, mut refreshed) = (RetryPacer::begin(), Instant::now());
    while consumer.wanted > 0 && !consumer.positions.is_empty() {
        leaders.retain(|partition, _| consumer.positions.contains_key(partition));
        let mut unanswered: SortedSet<_> = consumer.positions.keys().copied().collect();
        let led = by_leader(&leaders);
        for (leader, partitions) in &led {
            let mut request = consumer.request(partitions, ROUND_MS / led.len() as i32);
            // By its id, so that a new topic of the same name is not read at the old one's offsets.
            request.topics[0].topic_id = topic.topic_id;
            let topics = brokers.at(leader, 13, &request).await.into_iter();
            for data in topics.flat_map(|it| it.responses).flat_map(|it| it.partitions) {
                if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE
                    && consumer.skip_deleted(brokers, data.partition_index).await?
                {
                    unanswered.remove(&data.partition_index);
                } else if !is_transient(data.error_code) {
                    consumer.take(&data)?;
                    unanswered.remove(&data.partition_index);
                }
            }
        }
        match unanswered.first() {
            Some(partition) => retry.after(no_leader(&consumer.args.topic, *partition)).await?,
            None => retry = RetryPacer::begin(),
        }
        let is_due = takes_new_partitions && refreshed.elapsed() >= REFRESH_AFTER;
        if (is_due || !unanswered.is_empty())
            && let Ok((_, current)) = brokers.topic(&consumer.args.topic).await
        {
            (leaders, refreshed) = (current, Instant::now());
            for partition in leaders.keys().filter(|_| takes_new_partitions) {
                consumer.positions.entry(*partition).or_insert((0, i64::MAX));
            }
        }
    }
    Ok(())
}

impl Consumer {
    fn request(&self, partitions: &[i32], max_wait_ms: i32) -> FetchRequest {
        let partitions = partitions.iter().filter_map(|&partition| {
            Some(FetchPartition {
                partition,
                fetch_offset: self.positions.get(&partition)?.0,
                partition_max_bytes: PARTITION_BYTES,
                ..Default::default()
            })
        });
        let topics = vec![FetchTopic { partitions: partitions.collect(), ..Default::default() }];
        FetchRequest {
            max_wait_ms,
            min_bytes: 1,
            isolation_level: READ_COMMITTED,
            topics,
            ..Default::default()
        }
    }

    /// Moves to the start of a partition, if retention or a trim has moved that past the position. Returns whether it has.
    async fn skip_deleted(
        &mut self,
        brokers: &mut Brokers,
        partition: i32,
    ) -> Result<bool, CliError> {
        let Some(&(next, end)) = self.positions.get(&partition) else { return Ok(false) };
        let starts = brokers.offsets(&self.args.topic, Some(partition), EARLIEST).await?;
        let Some(&(_, start)) = starts.first().filter(|(_, start)| *start > next) else {
            return Ok(false);
        };
        let last = start.min(end) - 1;
        complain(&format!(
            "offsets {next} to {last} of partition {partition} were deleted before they were read"
        ));
        match start < end {
            true => self.positions.insert(partition, (start, end)),
            false => self.positions.remove(&partition),
        };
        Ok(true)
    }

    /// Prints the records of one partition, and advances its position.
    fn take(&mut self, data: &PartitionData) -> Result<(), CliError> {
        let partition = data.partition_index;
        let Some(&(mut next, end)) = self.positions.get(&partition) else { return Ok(()) };
        let what = format!("offset {next} of partition {partition} of topic {}", self.args.topic);
        if data.error_code == ErrorCode::UNKNOWN_TOPIC_ID {
            return Err(CliError::NotDone("the topic was deleted".into()));
        }
        check(data.error_code, &what)?;
        let unreadable = |error: BatchError| CliError::NotDone(format!("{what}: {error}"));
        let committed = CommittedRecords::of(data).map_err(unreadable)?;
        for bytes in &committed.batches {
            let (records, mut lines) = (Records::of(bytes).map_err(unreadable)?, Vec::new());
            for record in records.iter() {
                let record = record.map_err(unreadable)?;
                if self.wanted > 0 && (next..end).contains(&record.offset) {
                    self.wanted -= 1;
                    self.format(partition, &record, &mut lines);
                }
            }
            print_bytes(&lines)?;
        }
        next = committed.next_offset(next);
        // An open transaction holds back all later records. Only a consumer that waits for new ones waits for those.
        match next < end && (end == i64::MAX || next < data.last_stable_offset) {
            true => self.positions.insert(partition, (next, end)),
            false => self.positions.remove(&partition),
        };
        Ok(())
    }

    fn format(&self, partition: i32, record: &Record<'_>, lines: &mut Vec<u8>) {
        if self.args.json {
            let mut fields = json!({ "partition": partition, "offset": record.offset, "timestamp": record.timestamp });
            for (name, bytes) in [("key", record.key), ("value", record.value)] {
                fields[name] = bytes.map(String::from_utf8_lossy).into();
                if let Some(bytes) = bytes.filter(|it| str::from_utf8(it).is_err()) {
                    fields[format!("{name}_base64")] = BASE64_STANDARD.encode(bytes).into();
                }
            }
            lines.extend(format!("{fields}\n").bytes());
            return;
        }
        if self.args.offsets {
            lines.extend(format!("{partition}\t{}\t", record.offset).bytes());
        }
        if let Some(separator) = &self.args.key_separator {
            lines.extend(record.key.unwrap_or_default());
            lines.extend(separator.bytes());
        }
        lines.extend(record.value.unwrap_or_default());
        lines.push(b'\n');
    }
}
