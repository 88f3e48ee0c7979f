//! ElectLeaders. A preferred election is a leader transfer. An unclean one could lose records, and never happens.

use std::time::Duration;

use quorate_core::{GroupId, NodeId};
use quorate_kafka_keyspace::{KafkaLeader, KafkaShard, TopicCatalog};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    ElectLeadersRequest, ElectLeadersResponse, TopicIndexes, TopicOutcomes,
};
use tokio::time::{Instant, sleep};

use super::{all_partitions, outcome};
use crate::access::{Operation, Resource};
use crate::context::{Context, deadline};
use crate::errors::Refused;
use crate::metadata::{broken_replicas, describe};
use crate::topics::{attempt, current_catalog};

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The transfer that a partition needs: the partition, its leader, and the node that is to lead.
type Election<'a> = Result<(&'a KafkaShard, KafkaLeader, NodeId), Refused>;

pub(crate) async fn elect(cx: &Context, request: ElectLeadersRequest) -> ElectLeadersResponse {
    let (deadline, is_for_all) = (deadline(request.timeout_ms), request.topics.is_none());
    let catalog = match cx.check(Operation::Alter, Resource::Cluster) {
        Ok(()) if matches!(request.election_type, PREFERRED | UNCLEAN) => current_catalog(cx).await,
        Ok(()) => Err(Refused::new(ErrorCode::INVALID_REQUEST, "the election type is unknown")),
        Err(code) => Err(code.into()),
    };
    let catalog = match catalog {
        Ok(catalog) => catalog,
        Err(refused) => return refuse_all(cx, request.topics.unwrap_or_default(), &refused),
    };
    let topics = request.topics.unwrap_or_else(|| all_partitions(&catalog));
    let mut plans = plan(cx, &catalog, &topics, request.election_type).await;
    for (topic, elections) in topics.iter().zip(&mut plans) {
        begin(cx, &topic.name, elections, deadline).await;
    }
    let mut response = ElectLeadersResponse::default();
    for (topic, elections) in topics.into_iter().zip(plans) {
        let mut partitions = Vec::new();
        for (index, election) in topic.partitions.into_iter().zip(elections) {
            match await_end(cx, election, deadline).await {
                Err(refused) if is_for_all && refused.code == ErrorCode::ELECTION_NOT_NEEDED => {}
                result => partitions.push(outcome(cx, index, result.err())),
            }
        }
        response.results.push(TopicOutcomes { name: topic.name, partitions });
    }
    response
}

fn refuse_all(cx: &Context, topics: Vec<TopicIndexes>, refused: &Refused) -> ElectLeadersResponse {
    cx.audit("ElectLeaders", "").finish(refused.code);
    let results = topics.into_iter().map(|TopicIndexes { name, partitions }| {
        let partitions =
            partitions.into_iter().map(|index| outcome(cx, index, Some(refused.clone())));
        TopicOutcomes { name, partitions: partitions.collect() }
    });
    ElectLeadersResponse {
        error_code: refused.code,
        results: results.collect(),
        ..Default::default()
    }
}

/// Decides for each partition by what Metadata shows.
async fn plan<'a>(
    cx: &Context,
    catalog: &'a TopicCatalog,
    topics: &[TopicIndexes],
    election_type: i8,
) -> Vec<Vec<Election<'a>>> {
    let (broken, mut plans) = (broken_replicas(cx), Vec::new());
    for wanted in topics {
        let Some(topic) = catalog.topic(&wanted.name) else {
            plans.push(vec![
                Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.into());
                wanted.partitions.len()
            ]);
            continue;
        };
        let leaders = cx.node().leaders(Vec::from_iter(&topic.partitions)).await;
        let shown = describe(cx, catalog, topic, &leaders, &broken).partitions;
        let election = |index: i32| -> Election<'a> {
            let shard = topic.partition(index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
            let (shown, leader) = (&shown[index as usize], leaders.get(&shard.group));
            let preferred =
                catalog.brokers.iter().find(|it| Some(&it.id) == shown.replica_nodes.first());
            match (leader, preferred) {
                (None, _) if election_type == UNCLEAN => Err(Refused::new(
                    ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE,
                    "only a majority of the replicas elects a leader; see quorate shards recover",
                )),
                _ if election_type == UNCLEAN => Err(ErrorCode::ELECTION_NOT_NEEDED.into()),
                (_, Some(it)) if it.id == shown.leader_id => {
                    Err(ErrorCode::ELECTION_NOT_NEEDED.into())
                }
                (Some(leader), Some(it)) if shown.isr_nodes.contains(&it.id) => {
                    Ok((shard, *leader, it.node))
                }
                _ => Err(ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE.into()),
            }
        };
        plans.push(wanted.partitions.iter().copied().map(election).collect());
    }
    plans
}

/// Asks for the transfers of one topic. If that fails, they get its error.
async fn begin(cx: &Context, topic: &str, elections: &mut [Election<'_>], deadline: Instant) {
    let needed: Vec<(GroupId, _, _)> =
        elections.iter().flatten().map(|it| (it.0.group, it.1, it.2)).collect();
    if needed.is_empty() {
        return;
    }
    let request = async {
        cx.check(Operation::Alter, Resource::Cluster)?;
        Ok(cx.node().request_elections(&needed).await?)
    };
    if let Err(refused) = attempt(cx, Some(("ElectLeaders", topic)), deadline, request).await {
        elections.iter_mut().filter(|it| it.is_ok()).for_each(|it| *it = Err(refused.clone()));
    }
}

async fn await_end(cx: &Context, election: Election<'_>, deadline: Instant) -> Result<(), Refused> {
    let (shard, _, node) = election?;
    while cx.node().leaders(vec![shard]).await.values().all(|it| it.node != node) {
        if Instant::now() >= deadline {
            return Err(ErrorCode::REQUEST_TIMED_OUT.into());
        }
        sleep(CHECK_EVERY).await;
    }
    Ok(())
}
