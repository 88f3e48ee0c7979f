//! ListOffsets, OffsetForLeaderEpoch and DeleteRecords, and what all requests to partitions share.
//!
//! Each request first asks all its partitions and then collects the replies, so their rounds to the replicas overlap.

use quorate_core::SortedSet;
use quorate_engine::EngineError;
use quorate_kafka_keyspace::{CatalogTopic, Failure, KafkaShard, TopicCatalog};
use quorate_kafka_log::{Command, Found, Reply, Target};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest,
    DeleteRecordsResponse, DeleteRecordsTopicResult, EpochEndOffset, ListOffsetsPartitionResponse,
    ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopicResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};
use tokio::time::timeout_at;

use crate::access::{Operation, Resource};
use crate::configs::table::only_compacts;
use crate::context::{Context, deadline};
use crate::errors::{self, Refused};

/// The timestamps that have a meaning of their own in ListOffsets.
pub(crate) const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
/// The isolation level of a consumer that sees no open or aborted transaction.
pub(crate) const READ_COMMITTED: i8 = 1;

pub(crate) async fn list(cx: &Context, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let is_known = |catalog: &TopicCatalog| {
        let mut topics = request.topics.iter();
        topics
            .all(|it| has_all(catalog, &it.name, it.partitions.iter().map(|it| it.partition_index)))
    };
    let catalog = cx.catalog_that(is_known).await;
    let is_committed = request.isolation_level == READ_COMMITTED;
    let (mut asked, mut seen) = (Vec::new(), SortedSet::new());
    for topic in &request.topics {
        for wanted in &topic.partitions {
            let index = wanted.partition_index;
            asked.push(cx.check(Operation::Describe, Resource::Topic(&topic.name)).and_then(
                |()| {
                    let (_, shard) = partition(&catalog, &topic.name, index)?;
                    if !seen.insert(shard.group) {
                        return Err(ErrorCode::INVALID_REQUEST);
                    }
                    let target = target(cx.version, wanted.timestamp, is_committed)?;
                    let leader_epoch = cx.known_epoch(wanted.current_leader_epoch);
                    Ok(cx.read_partition(shard, Command::ListOffset { target, leader_epoch }))
                },
            ));
        }
    }
    let (mut asked, mut response) = (asked.into_iter(), ListOffsetsResponse::default());
    for topic in request.topics {
        let mut partitions = Vec::new();
        for (wanted, reply) in topic.partitions.iter().zip(&mut asked) {
            let mut answer = ListOffsetsPartitionResponse {
                partition_index: wanted.partition_index,
                ..Default::default()
            };
            match offset_in(cx, reply_to_read(reply).await, is_committed).await {
                // No record is in tiered storage.
                Ok(Some(found)) if wanted.timestamp != LATEST_TIERED => {
                    (answer.offset, answer.timestamp) = (found.offset, found.timestamp);
                    answer.leader_epoch = found.leader_epoch;
                }
                Ok(_) => {}
                Err(code) => answer.error_code = code,
            }
            cx.count(answer.error_code);
            partitions.push(answer);
        }
        response.topics.push(ListOffsetsTopicResponse { name: topic.name, partitions });
    }
    response
}

fn target(version: i16, timestamp: i64, is_committed: bool) -> Result<Target, ErrorCode> {
    match (timestamp, version) {
        (0.., _) => Ok(Target::Time(timestamp)),
        (LATEST, _) if is_committed => Ok(Target::Stable),
        (LATEST, _) | (LATEST_TIERED, 9..) => Ok(Target::Latest),
        (EARLIEST, _) | (EARLIEST_LOCAL, 8..) => Ok(Target::Earliest),
        (MAX_TIMESTAMP, 7..) => Ok(Target::MaxTimestamp),
        _ => Err(ErrorCode::UNSUPPORTED_VERSION),
    }
}

async fn offset_in(
    cx: &Context,
    reply: Result<Reply, ErrorCode>,
    is_committed: bool,
) -> Result<Option<Found>, ErrorCode> {
    match reply? {
        Reply::Offset(found) => Ok(Some(found)),
        Reply::Search(search) => {
            let end = if is_committed { search.stable_offset() } else { i64::MAX };
            // A search looks inside batches.
            let turn = cx.session.service.decompressions.clone().acquire_owned().await;
            let found = off_loop(cx, move || {
                let _turn = turn;
                search.run()
            });
            Ok(found.await?.map_err(|error| unreadable(cx, &error))?.filter(|it| it.offset < end))
        }
        _ => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}

pub(crate) async fn epoch_ends(
    cx: &Context,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let is_known = |catalog: &TopicCatalog| {
        let mut topics = request.topics.iter();
        topics.all(|it| has_all(catalog, &it.topic, it.partitions.iter().map(|it| it.partition)))
    };
    let catalog = cx.catalog_that(is_known).await;
    let mut asked = Vec::new();
    for topic in &request.topics {
        for wanted in &topic.partitions {
            let (epoch, leader_epoch) =
                (wanted.leader_epoch, cx.known_epoch(wanted.current_leader_epoch));
            let permission = match cx.may(Operation::ClusterAction, Resource::Cluster) {
                true => Ok(()),
                false => cx.check(Operation::Describe, Resource::Topic(&topic.topic)),
            };
            let found =
                permission.and_then(|()| partition(&catalog, &topic.topic, wanted.partition));
            asked.push(found.map(|(_, shard)| {
                cx.read_partition(shard, Command::EpochEnd { epoch, leader_epoch })
            }));
        }
    }
    let (mut asked, mut response) = (asked.into_iter(), OffsetForLeaderEpochResponse::default());
    for topic in request.topics {
        let mut partitions = Vec::new();
        for (wanted, reply) in topic.partitions.iter().zip(&mut asked) {
            let mut answer = EpochEndOffset { partition: wanted.partition, ..Default::default() };
            match reply_to_read(reply).await {
                Ok(Reply::EpochEnd { epoch, end_offset }) => {
                    (answer.leader_epoch, answer.end_offset) = (epoch, end_offset);
                }
                Ok(_) => answer.error_code = ErrorCode::UNKNOWN_SERVER_ERROR,
                Err(code) => answer.error_code = code,
            }
            cx.count(answer.error_code);
            partitions.push(answer);
        }
        response.topics.push(OffsetForLeaderTopicResult { topic: topic.topic, partitions });
    }
    response
}

pub(crate) async fn delete_records(
    cx: &Context,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let (catalog, deadline) = (cx.cluster().await, deadline(request.timeout_ms));
    let mut asked = Vec::new();
    for topic in &request.topics {
        for wanted in &topic.partitions {
            let entry = cx.audit("DeleteRecords", &topic.name);
            let permission = cx.check(Operation::Delete, Resource::Topic(&topic.name));
            let deletion = permission.and_then(|()| deletion(&catalog, &topic.name, wanted));
            asked.push((entry, deletion.map(|(at, it)| cx.node().command_partition(at, it))));
        }
    }
    let (mut asked, mut response) = (asked.into_iter(), DeleteRecordsResponse::default());
    for topic in request.topics {
        let mut partitions = Vec::new();
        for (wanted, (entry, reply)) in topic.partitions.iter().zip(&mut asked) {
            let (low_watermark, error_code) = match reply {
                Ok(reply) => match timeout_at(deadline, reply).await {
                    Ok(Ok(Reply::Trimmed { start_offset })) => (start_offset, ErrorCode::NONE),
                    Ok(Ok(Reply::Refused(refusal))) => (-1, errors::of_refusal(refusal)),
                    Ok(Err(failure)) => (-1, Refused::of_write(failure).code),
                    Ok(Ok(_)) | Err(_) => (-1, ErrorCode::REQUEST_TIMED_OUT),
                },
                Err(code) => (-1, code),
            };
            cx.count(error_code);
            entry.finish(error_code);
            let partition_index = wanted.partition_index;
            partitions.push(DeleteRecordsPartitionResult {
                partition_index,
                low_watermark,
                error_code,
            });
        }
        response.topics.push(DeleteRecordsTopicResult { name: topic.name, partitions });
    }
    response
}

fn deletion<'a>(
    catalog: &'a TopicCatalog,
    name: &str,
    wanted: &DeleteRecordsPartition,
) -> Result<(&'a KafkaShard, Command), ErrorCode> {
    let (topic, shard) = partition(catalog, name, wanted.partition_index)?;
    match wanted.offset {
        _ if topic.is_internal() => Err(ErrorCode::INVALID_TOPIC_EXCEPTION),
        _ if only_compacts(&topic.settings) => Err(ErrorCode::POLICY_VIOLATION),
        LATEST => Ok((shard, Command::DeleteRecords(None))),
        offset @ 0.. => Ok((shard, Command::DeleteRecords(Some(offset)))),
        _ => Err(ErrorCode::OFFSET_OUT_OF_RANGE),
    }
}

/// The partition that a client names.
pub(crate) fn partition<'a>(
    catalog: &'a TopicCatalog,
    topic: &str,
    number: i32,
) -> Result<(&'a CatalogTopic, &'a KafkaShard), ErrorCode> {
    let found = catalog.topic(topic).and_then(|topic| Some((&**topic, topic.partition(number)?)));
    found.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

/// Whether a catalog has these partitions of a topic.
pub(crate) fn has_all(
    catalog: &TopicCatalog,
    topic: &str,
    mut numbers: impl Iterator<Item = i32>,
) -> bool {
    catalog.topic(topic).is_some_and(|topic| numbers.all(|it| topic.partition(it).is_some()))
}

/// The reply of a partition that was asked to read, if it is no refusal.
pub(crate) async fn reply_to_read(
    asked: Result<impl Future<Output = Result<Reply, Failure>>, ErrorCode>,
) -> Result<Reply, ErrorCode> {
    match asked?.await.map_err(errors::of_read)? {
        Reply::Refused(refusal) => Err(errors::of_refusal(refusal)),
        reply => Ok(reply),
    }
}

/// Reads the disk on another thread.
pub(crate) async fn off_loop<T: Send + 'static>(
    cx: &Context,
    read: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ErrorCode> {
    let readers = cx.session.service.node.readers();
    let outcome = readers.run(readers.await_permit().await, read).await;
    outcome.map_err(|_stopped| ErrorCode::NOT_LEADER_OR_FOLLOWER)
}

/// Logs that records could not be read, and gives the code for it.
pub(crate) fn unreadable(cx: &Context, error: &EngineError) -> ErrorCode {
    if cx.session.service.log_throttle.is_news("unreadable") {
        tracing::warn!(%error, "cannot read the records of a partition");
    }
    // Clients repeat a request after a storage error, and tell their application nothing.
    if error.is_lost() { ErrorCode::CORRUPT_MESSAGE } else { ErrorCode::KAFKA_STORAGE_ERROR }
}
