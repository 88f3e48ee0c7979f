//! `quorate topic produce`: an idempotent producer, so a batch that is sent again is stored once.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Read};
use std::os::unix::ffi::OsStrExt;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use quorate_command::error::CliError;
use quorate_core::SortedMap;
use quorate_kafka_wire::batch::{Builder, Compression, partition_of_key};
use quorate_kafka_wire::messages::{
    InitProducerIdRequest, PartitionProduceData, ProduceRequest, TopicProduceData,
};
use quorate_kafka_wire::{ErrorCode, REQUEST_BYTES_MAX};

use super::is_transient;
use crate::brokers::{Brokers, RetryPacer, TIMEOUT_MS, check, check_message, check_partition};

/// Lines are sent together up to this size, which leaves room below the default `max.message.bytes`.
const BATCH_BYTES: usize = 256 << 10;
/// About what a record takes beside its key and value.
const RECORD_BYTES: usize = 16;
/// A request with a longer record might be too long.
const LINE_BYTES_MAX: u64 = REQUEST_BYTES_MAX as u64 - 1024;

#[derive(Debug, Args)]
pub(super) struct ProduceArgs {
    /// The topic, which must exist
    topic: String,

    /// The values of the records
    #[arg(value_name = "VALUE")]
    values: Vec<OsString>,

    /// Each record is KEY, this text, and VALUE; a key chooses its partition as in Kafka's Java client
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    key_separator: Option<String>,

    /// Write to this partition
    #[arg(long, value_name = "N")]
    partition: Option<i32>,
}

pub(super) struct Producer<'a> {
    brokers: &'a mut Brokers,
    args: &'a ProduceArgs,
    id: i64,
    epoch: i16,
    leaders: SortedMap<i32, String>,
    /// The next sequence number of each partition.
    sequences: Vec<i32>,
    /// The partition for records without a key. One for each run keeps them in order.
    keyless_partition: usize,
    /// The batch of each partition that is not sent yet, with the number of its records.
    unsent: SortedMap<usize, (Builder, i32)>,
    unsent_bytes: usize,
}

pub(super) async fn run(brokers: &mut Brokers, args: ProduceArgs) -> Result<(), CliError> {
    let mut producer = Producer::start(brokers, &args).await?;
    for value in &args.values {
        producer.add(value.as_bytes()).await?;
    }
    let mut input = BufReader::with_capacity(BATCH_BYTES, std::io::stdin());
    let mut line = Vec::new();
    while args.values.is_empty() {
        // The next read may wait for a person, or for a slow program.
        if !input.buffer().contains(&b'\n') {
            producer.flush().await?;
        }
        line.clear();
        let read = input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
        match read.map_err(CliError::Input)? as u64 {
            0 => break,
            LINE_BYTES_MAX => {
                return Err(CliError::NotDone(
                    "a line does not fit into a request of 100 MiB".into(),
                ));
            }
            _ => producer.add(line.strip_suffix(b"\n").unwrap_or(&line)).await?,
        }
    }
    producer.flush().await
}

impl ProduceArgs {
    /// The arguments for records that are written as `KEY=VALUE`.
    pub(super) fn with_keys(topic: &str) -> Self {
        ProduceArgs {
            topic: topic.into(),
            values: Vec::new(),
            key_separator: Some("=".into()),
            partition: None,
        }
    }
}

impl<'a> Producer<'a> {
    pub(super) async fn start(
        brokers: &'a mut Brokers,
        args: &'a ProduceArgs,
    ) -> Result<Self, CliError> {
        let (topic, leaders) = brokers.topic(&args.topic).await?;
        check_partition(&args.topic, args.partition, topic.partitions.len())?;
        let partitions = topic.partitions.len().max(1);
        let retry = RetryPacer::begin();
        let identity = loop {
            let answer = brokers.any(4, &InitProducerIdRequest::default()).await?;
            match check(answer.error_code, &format!("writing to topic {}", args.topic)) {
                Err(error) if is_transient(answer.error_code) => retry.after(error).await?,
                outcome => break outcome.map(|()| answer)?,
            }
        };
        Ok(Producer {
            brokers,
            args,
            id: identity.producer_id,
            epoch: identity.producer_epoch,
            leaders,
            sequences: vec![0; partitions],
            keyless_partition: identity.producer_id as usize % partitions,
            unsent: SortedMap::new(),
            unsent_bytes: 0,
        })
    }

    pub(super) async fn add(&mut self, line: &[u8]) -> Result<(), CliError> {
        let (key, value) = match &self.args.key_separator {
            None => (None, line),
            Some(separator) => {
                let Some(at) = memchr::memmem::find(line, separator.as_bytes()) else {
                    self.flush().await?;
                    let why =
                        "a record lacks the --key-separator; only those before it are written";
                    return Err(CliError::NotDone(why.into()));
                };
                (Some(&line[..at]), &line[at + separator.len()..])
            }
        };
        if self.unsent_bytes + line.len() > BATCH_BYTES {
            self.flush().await?;
        }
        let partition = match (self.args.partition, key) {
            (Some(partition), _) => partition as usize,
            (None, Some(key)) => partition_of_key(key, self.sequences.len()),
            (None, None) => self.keyless_partition,
        };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let (batch, count) = self.unsent.entry(partition).or_default();
        batch.record(now.as_millis() as i64, key, Some(value));
        *count += 1;
        self.unsent_bytes += line.len() + RECORD_BYTES;
        Ok(())
    }

    pub(super) async fn flush(&mut self) -> Result<(), CliError> {
        self.unsent_bytes = 0;
        while let Some((partition, (mut batch, count))) = self.unsent.pop_first() {
            let sequence = self.sequences[partition];
            let batch = batch.producer(self.id, self.epoch, sequence).finish(Compression::None);
            self.send(partition as i32, batch.into()).await?;
            self.sequences[partition] = sequence.wrapping_add(count) & i32::MAX;
        }
        Ok(())
    }

    async fn send(&mut self, index: i32, batch: Bytes) -> Result<(), CliError> {
        let name = &self.args.topic;
        let partition_data = vec![PartitionProduceData { index, records: Some(batch) }];
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: TIMEOUT_MS,
            topic_data: vec![TopicProduceData { name: name.clone(), partition_data }],
        };
        let (what, retry) = (format!("partition {index} of topic {name}"), RetryPacer::begin());
        loop {
            let response = match self.leaders.get(&index) {
                Some(leader) => self.brokers.at(leader, 9, &request).await.ok(),
                None => None,
            };
            let answer = response.and_then(|mut it| it.responses.pop()?.partition_responses.pop());
            let (code, message) = answer.map_or((ErrorCode::LEADER_NOT_AVAILABLE, None), |it| {
                (it.error_code, it.error_message)
            });
            match check_message(code, message, &what) {
                Err(error) if is_transient(code) => {
                    let error = format!("{error}; the last records may or may not be written");
                    retry.after(CliError::NotDone(error)).await?;
                }
                outcome => return outcome,
            }
            if let Ok((_, leaders)) = self.brokers.topic(name).await {
                self.leaders = leaders;
            }
        }
    }
}
