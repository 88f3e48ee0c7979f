//! DescribeLogDirs and AlterReplicaLogDirs. A node has one log directory.

use quorate_core::{SortedMap, SortedSet};
use quorate_kafka_keyspace::{TopicCatalog, progress};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse, DescribeLogDirsPartition, DescribeLogDirsRequest,
    DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
};

use crate::access::{Operation, Resource};
use crate::context::Context;
use crate::offsets::partition;

/// The name of the directory. Clients have no use for a node's real paths.
const LOG_DIR: &str = "/partitions";

/// As in Kafka, a partition's size is that of its record batches, without indexes.
pub(crate) async fn describe(
    cx: &Context,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    if let Err(error_code) = cx.check(Operation::Describe, Resource::Cluster) {
        cx.count(error_code);
        return DescribeLogDirsResponse { error_code, ..Default::default() };
    }
    let catalog = cx.cluster().await;
    let groups = named_groups(&catalog, &request);
    let mut result = DescribeLogDirsResult { log_dir: LOG_DIR.into(), ..Default::default() };
    let extents =
        progress::extents(cx.node(), groups.iter().copied().collect()).await.unwrap_or_else(|_| {
            result.error_code = ErrorCode::KAFKA_STORAGE_ERROR;
            SortedMap::new()
        });
    for topic in catalog.topics.values().filter(|_| !result.error_code.is_error()) {
        let here = (0..).zip(&topic.partitions);
        let here = here.filter(|(_, it)| {
            groups.contains(&it.group.0) && it.replicas.contains(&cx.config().me)
        });
        let partitions = Vec::from_iter(here.map(|(partition_index, shard)| {
            let partition_size = extents.get(&shard.group.0).map_or(0, |it| it.bytes as i64);
            DescribeLogDirsPartition { partition_index, partition_size, ..Default::default() }
        }));
        if !partitions.is_empty() {
            result.topics.push(DescribeLogDirsTopic { name: topic.name.clone(), partitions });
        }
    }
    let disk = *cx.config().vitals.disk.borrow();
    if disk.size_bytes > 0 {
        (result.total_bytes, result.usable_bytes) =
            (disk.size_bytes as i64, disk.free_bytes as i64);
    }
    DescribeLogDirsResponse { results: vec![result], ..Default::default() }
}

/// It changes nothing. The plans of `kafka-reassign-partitions` may name the directory that a replica is in anyway.
pub(crate) async fn alter(
    cx: &Context,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let (permission, me) = (cx.check(Operation::Alter, Resource::Cluster), cx.config().me);
    let (catalog, mut response) = (cx.cluster().await, AlterReplicaLogDirsResponse::default());
    for dir in &request.dirs {
        for topic in &dir.topics {
            let partitions = topic.partitions.iter().map(|&partition_index| {
                let error_code =
                    match (permission, partition(&catalog, &topic.name, partition_index)) {
                        (Err(code), _) => code,
                        _ if dir.path != LOG_DIR => ErrorCode::LOG_DIR_NOT_FOUND,
                        (_, Ok((_, it)))
                            if it.replicas.contains(&me) || it.assigned.contains(&me) =>
                        {
                            ErrorCode::NONE
                        }
                        (_, Err(code)) => code,
                        _ => ErrorCode::REPLICA_NOT_AVAILABLE,
                    };
                cx.count(error_code);
                AlterReplicaLogDirPartitionResult { partition_index, error_code }
            });
            response.results.push(AlterReplicaLogDirTopicResult {
                topic_name: topic.name.clone(),
                partitions: partitions.collect(),
            });
        }
    }
    response
}

fn named_groups(catalog: &TopicCatalog, request: &DescribeLogDirsRequest) -> SortedSet<u32> {
    let mut groups = SortedSet::new();
    if request.topics.is_none() {
        groups.extend(catalog.topics.values().flat_map(|it| &it.partitions).map(|it| it.group.0));
    }
    for topic in request.topics.iter().flatten() {
        let shards = topic
            .partitions
            .iter()
            .filter_map(|index| partition(catalog, &topic.topic, *index).ok());
        groups.extend(shards.map(|(_, it)| it.group.0));
    }
    groups
}
