//! CopyRecords, which is Quorate's own: `quorate topic follow` writes the records of another cluster at their offsets.

use std::sync::Arc;

use quorate_kafka_keyspace::TopicCatalog;
use quorate_kafka_log::{Command, Reply, Stretch};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::batch::{self, BatchError};
use quorate_kafka_wire::messages::{
    CopiedPartition, CopiedPartitionResult, CopyRecordsRequest, CopyRecordsResponse, FOLLOWS_CONFIG,
};
use tokio::task::spawn_blocking;
use tokio::time::timeout_at;

use crate::access::{Operation, Resource};
use crate::backpressure::Appending;
use crate::configs::rules::TopicRules;
use crate::context::{Context, deadline};
use crate::errors::{self, Refused, code_of};
use crate::offsets::partition;
use crate::produce::{awaited_replicas, replicated};
use crate::sizes::BatchLimit;

pub(crate) async fn copy(cx: &Context, request: CopyRecordsRequest) -> CopyRecordsResponse {
    // An old catalog could let a late copy into a topic that producers write by now.
    let catalog = cx.confirmed_catalog().await;
    let (mut asked, mut bytes) = (Vec::new(), 0);
    for wanted in request.partitions {
        let entry = cx.audit("CopyRecords", &wanted.topic);
        let sent = match &catalog {
            Some(catalog) => send(cx, catalog, wanted, &mut bytes).await,
            None => Err(ErrorCode::LEADER_NOT_AVAILABLE.into()),
        };
        asked.push((entry, sent));
    }
    let (deadline, mut response) = (deadline(request.timeout_ms), CopyRecordsResponse::default());
    for (entry, sent) in asked {
        let outcome = match sent {
            Ok(reply) => match timeout_at(deadline, reply).await {
                Ok(Ok(Reply::Copied { end_offset })) => Ok(end_offset),
                Ok(Ok(Reply::Refused(refusal))) => Err(errors::of_refusal(refusal).into()),
                Ok(Err(failure)) => Err(Refused::of_write(failure)),
                Ok(Ok(_)) | Err(_) => Err(ErrorCode::REQUEST_TIMED_OUT.into()),
            },
            Err(refused) => Err(refused),
        };
        entry.finish(code_of(&outcome));
        let end_offset = *outcome.as_ref().unwrap_or(&-1);
        let (error_code, error_message) = cx.report(outcome.err());
        response.partitions.push(CopiedPartitionResult { error_code, error_message, end_offset });
    }
    response
}

/// `bytes` counts what the request has sent to partitions. Long gaps make that more than the request's size.
async fn send(
    cx: &Context,
    catalog: &TopicCatalog,
    wanted: CopiedPartition,
    bytes: &mut usize,
) -> Result<Appending, Refused> {
    let CopiedPartition { topic, origin, index, start_offset, base_offset, end_offset, records } =
        wanted;
    cx.check(Operation::Write, Resource::Topic(&topic))?;
    // A copy passes the closed topic, and deletes records. Only the right to change its configs allows as much.
    cx.check(Operation::AlterConfigs, Resource::Topic(&topic))?;
    let (topic, shard) = partition(catalog, &topic, index)?;
    if topic.settings.get(FOLLOWS_CONFIG) != Some(&origin) {
        let why = "the topic does not follow this source";
        return Err(Refused::new(ErrorCode::POLICY_VIOLATION, why));
    }
    let awaited =
        awaited_replicas(catalog, topic, shard, TopicRules::of(&topic.settings).replicas_min)?;
    let invalid = |error: BatchError| Refused::new(error.code(), error.to_string());
    let limit = BatchLimit::of(cx, catalog);
    limit.check(records.len())?;
    let turn = Arc::clone(&cx.session.service.decompressions).acquire_owned().await;
    // The thread holds the turn, because it goes on when the client hangs up.
    let checked = spawn_blocking(move || {
        let _turn = turn;
        batch::copy(&records, base_offset..end_offset, limit.inflated_bytes())
    });
    let batches = checked.await.map_err(|_| ErrorCode::NOT_LEADER_OR_FOLLOWER)?.map_err(invalid)?;
    let size = batches.len();
    cx.reserve(*bytes + size)
        .map_err(|why| Refused::new(ErrorCode::NOT_ENOUGH_REPLICAS, why.to_string()))?;
    *bytes += size;
    let command = Command::Copy(Stretch { start_offset, base_offset, batches: batches.into() });
    let permit = cx.session.await_append(shard, size).await;
    let (node, shard) = (cx.node().clone(), shard.clone());
    let sent = node.command_partition(&shard, command);
    Ok(permit
        .follow(sent, move |reply| async move { replicated(&node, &shard, awaited, reply).await }))
}
