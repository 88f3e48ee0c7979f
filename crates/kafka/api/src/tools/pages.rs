//! DescribeTopicPartitions: the answer of Metadata, in pages that follow the order of the topics' names.

use quorate_core::SortedSet;
use quorate_kafka_keyspace::TopicCatalog;
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, MetadataRequest,
    MetadataRequestTopic, MetadataResponsePartition, PageCursor, PagedPartition, PagedTopic,
};

use crate::context::Context;
use crate::metadata::{is_visible, metadata};

/// Kafka's default `max.request.partition.size.limit`.
const PAGE_PARTITIONS_MAX: i32 = 2_000;

pub(crate) async fn describe(
    cx: &Context,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let (mut response, mut names) = (DescribeTopicPartitionsResponse::default(), SortedSet::new());
    names.extend(request.topics.into_iter().map(|it| it.name));
    if let Some(cursor) = &request.cursor
        && (cursor.partition_index < 0 || !(names.is_empty() || names.contains(&cursor.topic_name)))
    {
        let error_code = ErrorCode::INVALID_REQUEST;
        cx.count(error_code);
        response.topics.extend(names.into_iter().map(|it| PagedTopic {
            error_code,
            name: Some(it),
            ..Default::default()
        }));
        return response;
    }
    let (catalog, start) = (cx.cluster().await, request.cursor.unwrap_or_default());
    let mut room = request.response_partition_limit.clamp(1, PAGE_PARTITIONS_MAX) as usize;
    let (topics, following) = candidates(cx, &catalog, names, &start, room);
    // This API's version is 0, in which Metadata takes an empty list for all topics.
    if topics.is_empty() {
        return response;
    }
    let wanted = MetadataRequest {
        topics: Some(topics),
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: true,
        ..Default::default()
    };
    let mut topics = metadata(cx, wanted).await.topics;
    topics.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    for topic in topics {
        let topic_name = topic.name.clone().unwrap_or_default();
        if room == 0 {
            response.next_cursor.get_or_insert(PageCursor { topic_name, partition_index: 0 });
            break;
        }
        let skipped =
            if topic_name == start.topic_name { start.partition_index as usize } else { 0 };
        let mut rest = topic.partitions.into_iter().skip(skipped);
        let partitions = Vec::from_iter(rest.by_ref().take(room).map(paged));
        room -= partitions.len();
        response.next_cursor =
            rest.next().map(|it| PageCursor { topic_name, partition_index: it.partition_index });
        response.topics.push(PagedTopic {
            error_code: topic.error_code,
            name: topic.name,
            topic_id: topic.topic_id,
            is_internal: topic.is_internal,
            partitions,
            topic_authorized_operations: topic.topic_authorized_operations,
        });
    }
    response.next_cursor = response.next_cursor.or(following);
    response
}

/// Enough topics to fill a page with so many partitions, and the start of the topic after them.
fn candidates(
    cx: &Context,
    catalog: &TopicCatalog,
    mut names: SortedSet<String>,
    start: &PageCursor,
    room: usize,
) -> (Vec<MetadataRequestTopic>, Option<PageCursor>) {
    if names.is_empty() {
        let internal = catalog.offsets_topic.iter().filter(|it| is_visible(cx, &it.name));
        names.extend(internal.map(|it| it.name.clone()));
        let rest = catalog.topics.values_from(start.topic_name.as_bytes());
        // The first topic may have no partition left, and the last one is only for the cursor.
        names.extend(
            rest.filter(|it| is_visible(cx, &it.name)).take(room + 2).map(|it| it.name.clone()),
        );
    }
    let (mut topics, mut partitions) = (Vec::new(), 0);
    for name in names.into_iter().filter(|it| *it >= start.topic_name) {
        if partitions >= room {
            return (topics, Some(PageCursor { topic_name: name, partition_index: 0 }));
        }
        if name != start.topic_name && is_visible(cx, &name) {
            partitions += catalog.topic(&name).map_or(0, |it| it.partitions.len());
        }
        topics.push(MetadataRequestTopic { name: Some(name), ..Default::default() });
    }
    (topics, None)
}

/// Unlike in Metadata, a missing leader is no error.
fn paged(partition: MetadataResponsePartition) -> PagedPartition {
    PagedPartition {
        error_code: ErrorCode::NONE,
        partition_index: partition.partition_index,
        leader_id: partition.leader_id,
        leader_epoch: partition.leader_epoch,
        replica_nodes: partition.replica_nodes,
        isr_nodes: partition.isr_nodes,
        eligible_leader_replicas: Some(Vec::new()),
        last_known_elr: Some(Vec::new()),
        offline_replicas: partition.offline_replicas,
    }
}
