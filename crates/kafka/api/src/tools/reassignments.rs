//! AlterPartitionReassignments, ListPartitionReassignments, and the request behind `quorate topic alter --replicas`.

use quorate_core::NodeId;
use quorate_kafka_catalog::Reassignment;
use quorate_kafka_keyspace::{KafkaShard, TopicCatalog, TopicRefusal};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment, OngoingTopicReassignment, ReassignableTopic,
    SetReplicaCountRequest, SetReplicaCountResponse, TopicIndexes, TopicOutcomes,
};

use super::{all_partitions, outcome};
use crate::access::{Operation, Resource};
use crate::context::{Context, deadline};
use crate::errors::Refused;
use crate::offsets::partition;
use crate::topics::{attempt, current_catalog, named};

pub(crate) async fn alter(
    cx: &Context,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let (deadline, may_change_count) =
        (deadline(request.timeout_ms), request.allow_replication_factor_change);
    let permission = cx.check(Operation::Alter, Resource::Cluster);
    let (catalog, mut responses) = (current_catalog(cx).await, Vec::new());
    for ReassignableTopic { name, partitions } in request.topics {
        let changes = Vec::from_iter(partitions.into_iter().map(|it| Reassignment {
            partition: it.partition_index,
            brokers: it.replicas,
            may_change_count,
        }));
        let mut refusals: Vec<Option<TopicRefusal>> = Vec::new();
        let result =
            attempt(cx, Some(("AlterPartitionReassignments", name.as_str())), deadline, async {
                permission.and_then(|()| cx.check(Operation::Alter, Resource::Cluster))?;
                let id = named(&catalog, &name)?.id;
                refusals = cx.node().reassign(id, &changes).await?;
                // The audit log says "refused" only if no partition has changed.
                let refusal =
                    refusals.first().copied().flatten().filter(|_| !refusals.contains(&None));
                refusal.map_or(Ok(()), |it| Err(Refused::from(it)))
            });
        let of_topic = result.await.err();
        let partitions = changes.iter().enumerate().map(|(place, change)| {
            let refused =
                refusals.get(place).map_or_else(|| of_topic.clone(), |it| it.map(Refused::from));
            outcome(cx, change.partition, refused)
        });
        responses.push(TopicOutcomes { name, partitions: partitions.collect() });
    }
    AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: may_change_count,
        error_code: permission.err().unwrap_or(ErrorCode::NONE),
        responses,
        ..Default::default()
    }
}

pub(crate) async fn list(
    cx: &Context,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let mut response = ListPartitionReassignmentsResponse::default();
    match in_progress(cx, request.topics).await {
        Ok(topics) => response.topics = topics,
        Err(refused) => (response.error_code, response.error_message) = cx.report(Some(refused)),
    }
    response
}

pub(crate) async fn set_count(
    cx: &Context,
    request: SetReplicaCountRequest,
) -> SetReplicaCountResponse {
    let audit = Some(("SetReplicaCount", request.topic.as_str()));
    let result = attempt(cx, audit, deadline(request.timeout_ms), async {
        cx.check(Operation::Alter, Resource::Cluster)?;
        let id = named(&current_catalog(cx).await, &request.topic)?.id;
        Ok(cx.node().set_topic_replicas(id, request.replicas.max(0) as u32).await?)
    });
    let (error_code, error_message) = cx.report(result.await.err());
    SetReplicaCountResponse { error_code, error_message, ..Default::default() }
}

async fn in_progress(
    cx: &Context,
    named: Option<Vec<TopicIndexes>>,
) -> Result<Vec<OngoingTopicReassignment>, Refused> {
    cx.check(Operation::Describe, Resource::Cluster)?;
    let (catalog, mut topics) = (current_catalog(cx).await?, Vec::new());
    for TopicIndexes { name, partitions } in named.unwrap_or_else(|| all_partitions(&catalog)) {
        let of_index = |index| ongoing(&catalog, index, partition(&catalog, &name, index).ok()?.1);
        let partitions = Vec::from_iter(partitions.into_iter().filter_map(of_index));
        if !partitions.is_empty() {
            topics.push(OngoingTopicReassignment { name, partitions });
        }
    }
    Ok(topics)
}

fn ongoing(
    catalog: &TopicCatalog,
    partition_index: i32,
    shard: &KafkaShard,
) -> Option<OngoingPartitionReassignment> {
    shard.original.first()?;
    let brokers = |nodes: &[NodeId], without: &[NodeId]| {
        let nodes = nodes.iter().filter(|node| !without.contains(node));
        Vec::from_iter(nodes.filter_map(|node| Some(catalog.broker_of(*node)?.id)))
    };
    let removing_replicas = brokers(&shard.original, &shard.assigned);
    Some(OngoingPartitionReassignment {
        partition_index,
        replicas: [brokers(&shard.assigned, &[]), removing_replicas.clone()].concat(),
        adding_replicas: brokers(&shard.assigned, &shard.original),
        removing_replicas,
    })
}
