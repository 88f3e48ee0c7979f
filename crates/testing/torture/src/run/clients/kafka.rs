//! The queue in Kafka's API: a producer with `acks=all` that never retries, and a consumer without a group.

use std::net::SocketAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_core::SortedMap;
use quorate_core::sorted::Entry;
use quorate_kafka_client::{BrokerConnection, BrokerOptions};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::batch::{self, BatchError, Builder, Compression, Records};
use quorate_kafka_wire::messages::{
    CreatableTopic, CreateTopicsRequest, FetchPartition, FetchRequest, FetchTopic,
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic, MetadataRequest, MetadataResponse,
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use serde_json::{Value, json};

use super::{Failure, stored, unsupported};
use crate::run::ANSWER_WITHIN;
use crate::run::workload::{LOGS, Request};

const TOPIC: &str = "torture";
const POLL_BYTES: i32 = 64 << 10;

/// Connections to the brokers, and what the client's own node has last said about the leaders.
pub(in crate::run) struct Connection {
    own: u16,
    /// By port.
    streams: SortedMap<u16, BrokerConnection>,
    leaders: SortedMap<i32, u16>,
}

impl Connection {
    pub(in crate::run) async fn open(address: SocketAddr) -> Result<Self, Failure> {
        let streams = [(address.port(), dial(address.port()).await?)].into();
        Ok(Connection { own: address.port(), streams, leaders: SortedMap::new() })
    }

    pub(in crate::run) async fn metadata(&mut self) -> Result<MetadataResponse, Failure> {
        self.call(self.own, 9, &MetadataRequest { topics: None, ..Default::default() }).await
    }

    /// Executes the request, and completes `value` with what was read.
    pub(super) async fn perform(
        &mut self,
        request: &Request,
        value: &mut Value,
    ) -> Result<(), Failure> {
        match *request {
            Request::CreateTopic { replicas } => self.create_topic(replicas as i16).await?,
            Request::Send { log, message } => {
                value["offset"] = self.send(log as i32, message).await?.into()
            }
            Request::Poll { log, from } => {
                value["records"] = self.poll(log as i32, from as i64).await?.into()
            }
            _ => return Err(unsupported(request)),
        }
        Ok(())
    }

    async fn create_topic(&mut self, replication_factor: i16) -> Result<(), Failure> {
        let (name, num_partitions) = (TOPIC.into(), LOGS as i32);
        let topics =
            vec![CreatableTopic { name, num_partitions, replication_factor, ..Default::default() }];
        let mut answer =
            self.call(self.own, 5, &CreateTopicsRequest { topics, ..Default::default() }).await?;
        match only(answer.topics.pop())?.error_code {
            ErrorCode::TOPIC_ALREADY_EXISTS => Ok(()),
            code => check(code),
        }
    }

    async fn send(&mut self, index: i32, message: u64) -> Result<i64, Failure> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut batch = Builder::default();
        batch.record(now.as_millis() as i64, None, Some(message.to_string().as_bytes()));
        let records = Some(batch.finish(Compression::None).into());
        let partition_data = vec![PartitionProduceData { index, records }];
        let topic_data = vec![TopicProduceData { name: TOPIC.into(), partition_data }];
        let timeout_ms = ANSWER_WITHIN.as_millis() as i32;
        let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms, topic_data };
        let leader = self.leader(index).await?;
        let mut answer = self.call(leader, 9, &request).await?;
        let answer = only(only(answer.responses.pop())?.partition_responses.pop())?;
        check(answer.error_code).map(|()| answer.base_offset)
    }

    /// The records from an offset on, each as its offset and its message. There are none only at the end of the log.
    async fn poll(&mut self, partition: i32, fetch_offset: i64) -> Result<Vec<Value>, Failure> {
        let wanted = FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: POLL_BYTES,
            ..Default::default()
        };
        let topics = vec![FetchTopic {
            topic: TOPIC.into(),
            partitions: vec![wanted],
            ..Default::default()
        }];
        let leader = self.leader(partition).await?;
        let mut answer =
            self.call(leader, 12, &FetchRequest { topics, ..Default::default() }).await?;
        let answer = only(only(answer.responses.pop())?.partitions.pop())?;
        check(answer.error_code)?;
        let mut found = Vec::new();
        for batch in batch::split(answer.records.as_deref().unwrap_or_default()) {
            let (_, bytes) = match batch {
                Err(BatchError::Truncated) => break,
                batch => batch.map_err(Failure::unknown)?,
            };
            for record in Records::of(bytes).map_err(Failure::unknown)?.iter() {
                let record = record.map_err(Failure::unknown)?;
                let pair = json!([record.offset, stored(record.value.unwrap_or_default())]);
                found.extend((record.offset >= fetch_offset).then_some(pair));
            }
        }
        // A fetch may be behind, as at a new leader. ListOffsets may not.
        if found.is_empty() && self.end_offset(leader, partition).await? > fetch_offset {
            return Err(Failure::refused("the fetch was behind the end of the log"));
        }
        Ok(found)
    }

    async fn end_offset(&mut self, leader: u16, partition_index: i32) -> Result<i64, Failure> {
        let partitions =
            vec![ListOffsetsPartition { partition_index, timestamp: -1, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: TOPIC.into(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let mut answer = self.call(leader, 7, &request).await?;
        let answer = only(only(answer.topics.pop())?.partitions.pop())?;
        check(answer.error_code).map(|()| answer.offset)
    }

    /// The port of a partition's leader. The client never leaves this machine, whatever host a broker names.
    async fn leader(&mut self, partition: i32) -> Result<u16, Failure> {
        if !self.leaders.contains_key(&partition) {
            let cluster = self.metadata().await?;
            // The answer also lists internal topics, whose partitions have the same numbers.
            let topics = cluster.topics.iter().filter(|topic| topic.name.as_deref() == Some(TOPIC));
            let partitions = topics.flat_map(|topic| &topic.partitions);
            self.leaders = SortedMap::from_iter(partitions.filter_map(|it| {
                let leader =
                    cluster.brokers.iter().find(|broker| broker.node_id == it.leader_id)?;
                Some((it.partition_index, leader.port.try_into().ok()?))
            }));
        }
        self.leaders
            .get(&partition)
            .copied()
            .ok_or_else(|| Failure::refused("the partition has no leader"))
    }

    async fn call<R: quorate_kafka_wire::Request>(
        &mut self,
        port: u16,
        version: i16,
        request: &R,
    ) -> Result<R::Response, Failure> {
        let stream = match self.streams.entry(port) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(none) => {
                none.insert(dial(port).await.inspect_err(|_| self.leaders.clear())?)
            }
        };
        stream.call(version, request).await.map_err(Failure::unknown)
    }
}

async fn dial(port: u16) -> Result<BrokerConnection, Failure> {
    let broker = format!("127.0.0.1:{port}");
    BrokerConnection::open(&broker, &BrokerOptions::default()).await.map_err(Failure::refused)
}

fn only<T>(element: Option<T>) -> Result<T, Failure> {
    element.ok_or_else(|| Failure::unknown("the reply is empty"))
}

/// No error of Kafka's proves that a record was not written.
fn check(code: ErrorCode) -> Result<(), Failure> {
    if code.is_error() { Err(Failure::unknown(format!("{code:?}"))) } else { Ok(()) }
}
