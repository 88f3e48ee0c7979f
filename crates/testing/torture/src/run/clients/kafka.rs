//! The queue in Kafka's API: a producer with `acks=all` that never retries, and a consumer without a group.

use std::net::SocketAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_core::SortedMap;
use quorate_core::sorted::Entry;
use quorate_kafka_client::{BrokerConnection, BrokerOptions};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::batch::{self, BatchError, Builder, Compression, Records};
use quorate_kafka_wire::messages::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, DeleteTopicsRequest, FetchPartition,
    FetchRequest, FetchTopic, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
    MetadataRequest, MetadataResponse, PartitionProduceData, ProduceRequest, TopicProduceData,
};
use serde_json::{Value, json};

use super::{Failure, stored, unsupported};
use crate::run::ANSWER_WITHIN;
use crate::run::workload::{LOGS, Request, partition_of};

const POLL_BYTES: i32 = 64 << 10;

/// Connections to the brokers, and what the client's own node has last said about the leaders.
pub(in crate::run) struct Connection {
    own: u16,
    brokers: Vec<SocketAddr>,
    /// By port.
    streams: SortedMap<u16, BrokerConnection>,
    /// By log.
    leaders: SortedMap<u64, u16>,
}

impl Connection {
    pub(in crate::run) async fn open(
        address: SocketAddr,
        brokers: &[SocketAddr],
    ) -> Result<Self, Failure> {
        let streams = [(address.port(), dial(brokers, address.port()).await?)].into();
        Ok(Connection {
            own: address.port(),
            brokers: brokers.into(),
            streams,
            leaders: SortedMap::new(),
        })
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
            Request::CreateTopic { log, replicas } => {
                self.create_topic(log, replicas as i16).await?
            }
            Request::DeleteTopic { log } => self.delete_topic(log).await?,
            Request::Send { log, message } => {
                value["offset"] = self.send(log, message).await?.into()
            }
            Request::Poll { log, from } => {
                value["records"] = self.poll(log, from as i64).await?.into()
            }
            _ => return Err(unsupported(request)),
        }
        Ok(())
    }

    async fn create_topic(&mut self, log: u64, replication_factor: i16) -> Result<(), Failure> {
        let (name, num_partitions) = (partition_of(log).0, LOGS as i32);
        // A long run may outlast the default retention of a week.
        let configs =
            vec![CreatableTopicConfig { name: "retention.ms".into(), value: Some("-1".into()) }];
        let topics = vec![CreatableTopic {
            name,
            num_partitions,
            replication_factor,
            configs,
            ..Default::default()
        }];
        let mut answer =
            self.call(self.own, 5, &CreateTopicsRequest { topics, ..Default::default() }).await?;
        match only(answer.topics.pop())?.error_code {
            ErrorCode::TOPIC_ALREADY_EXISTS => Ok(()),
            code => check(code),
        }
    }

    async fn delete_topic(&mut self, log: u64) -> Result<(), Failure> {
        let (topic_names, timeout_ms) =
            (vec![partition_of(log).0], ANSWER_WITHIN.as_millis() as i32);
        let request = DeleteTopicsRequest { topic_names, timeout_ms, ..Default::default() };
        match only(self.call(self.own, 5, &request).await?.responses.pop())?.error_code {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Ok(()),
            code => check(code),
        }
    }

    async fn send(&mut self, log: u64, message: u64) -> Result<i64, Failure> {
        let (name, index) = partition_of(log);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut batch = Builder::default();
        batch.record(now.as_millis() as i64, None, Some(message.to_string().as_bytes()));
        let records = Some(batch.finish(Compression::None).into());
        let partition_data = vec![PartitionProduceData { index, records }];
        let topic_data = vec![TopicProduceData { name, partition_data }];
        let timeout_ms = ANSWER_WITHIN.as_millis() as i32;
        let request = ProduceRequest { transactional_id: None, acks: -1, timeout_ms, topic_data };
        let leader = self.leader(log).await?;
        let mut answer = self.call(leader, 9, &request).await?;
        let answer = only(only(answer.responses.pop())?.partition_responses.pop())?;
        check(answer.error_code).map(|()| answer.base_offset)
    }

    /// The records from an offset on, each as its offset and its message. There are none only at the end of the log.
    async fn poll(&mut self, log: u64, fetch_offset: i64) -> Result<Vec<Value>, Failure> {
        let (topic, partition) = partition_of(log);
        let wanted = FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: POLL_BYTES,
            ..Default::default()
        };
        let topics = vec![FetchTopic { topic, partitions: vec![wanted], ..Default::default() }];
        let leader = self.leader(log).await?;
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
        if found.is_empty() && self.end_offset(leader, log).await? > fetch_offset {
            return Err(Failure::refused("the fetch was behind the end of the log"));
        }
        Ok(found)
    }

    async fn end_offset(&mut self, leader: u16, log: u64) -> Result<i64, Failure> {
        let (name, partition_index) = partition_of(log);
        let partitions =
            vec![ListOffsetsPartition { partition_index, timestamp: -1, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name, partitions }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let mut answer = self.call(leader, 7, &request).await?;
        let answer = only(only(answer.topics.pop())?.partitions.pop())?;
        check(answer.error_code).map(|()| answer.offset)
    }

    /// The port of a partition's leader. The client never leaves this machine, whatever host a broker names.
    async fn leader(&mut self, log: u64) -> Result<u16, Failure> {
        if !self.leaders.contains_key(&log) {
            let (name, first_log) = (Some(partition_of(log).0), log - log % LOGS);
            let cluster = self.metadata().await?;
            // The answer also lists other topics, whose partitions have the same numbers.
            let topics = cluster.topics.iter().filter(|topic| topic.name == name);
            let partitions = topics.flat_map(|topic| &topic.partitions);
            self.leaders = SortedMap::from_iter(partitions.filter_map(|it| {
                let leader =
                    cluster.brokers.iter().find(|broker| broker.node_id == it.leader_id)?;
                Some((
                    first_log + u64::try_from(it.partition_index).ok()?,
                    leader.port.try_into().ok()?,
                ))
            }));
        }
        self.leaders
            .get(&log)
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
                none.insert(dial(&self.brokers, port).await.inspect_err(|_| self.leaders.clear())?)
            }
        };
        stream.call(version, request).await.map_err(Failure::unknown)
    }
}

async fn dial(brokers: &[SocketAddr], port: u16) -> Result<BrokerConnection, Failure> {
    let broker = brokers.iter().find(|broker| broker.port() == port);
    let broker = broker.ok_or_else(|| Failure::refused("no node has this port"))?.to_string();
    BrokerConnection::open(&broker, &BrokerOptions::default()).await.map_err(Failure::refused)
}

fn only<T>(element: Option<T>) -> Result<T, Failure> {
    element.ok_or_else(|| Failure::unknown("the reply is empty"))
}

/// No error of Kafka's proves that a record was not written.
fn check(code: ErrorCode) -> Result<(), Failure> {
    if code.is_error() { Err(Failure::unknown(format!("{code:?}"))) } else { Ok(()) }
}
