//! DescribeQuorum. Root stands for Kafka's metadata log: its voters are the controllers, and its learners the observers.

use quorate_core::NodeId;
use quorate_duties::service::Member;
use quorate_kafka_keyspace::{TopicCatalog, TopicError, progress};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    DescribeQuorumRequest, DescribeQuorumResponse, QuorumListener, QuorumNode, QuorumReplica,
    QuorumState, QuorumTopicState,
};

use crate::access::{Operation, Resource};
use crate::context::Context;
use crate::errors::Refused;
use crate::topics::current_catalog;

const METADATA_LOG: &str = "__cluster_metadata";
/// A member that is no broker has an id from this one on.
const FIRST_OTHER_ID: u64 = 1_000_000_000;

pub(crate) async fn describe(
    cx: &Context,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    answer(cx, request).await.unwrap_or_else(|refused| {
        let (error_code, error_message) = cx.report(Some(refused));
        DescribeQuorumResponse { error_code, error_message, ..Default::default() }
    })
}

async fn answer(
    cx: &Context,
    request: DescribeQuorumRequest,
) -> Result<DescribeQuorumResponse, Refused> {
    cx.check(Operation::Describe, Resource::Cluster)?;
    let mut response = DescribeQuorumResponse::default();
    for topic in request.topics {
        let unknown = topic.partitions.iter().map(|it| QuorumState {
            partition_index: it.partition_index,
            error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            ..Default::default()
        });
        response
            .topics
            .push(QuorumTopicState { partitions: unknown.collect(), topic_name: topic.topic_name });
    }
    if let [topic] = &mut response.topics[..]
        && let [state] = &mut topic.partitions[..]
        && (topic.topic_name.as_str(), state.partition_index) == (METADATA_LOG, 0)
    {
        (*state, response.nodes) = of_root(cx).await?;
    }
    Ok(response)
}

/// A member's log end is its commit index. A member that does not answer has -1 in all numbers.
async fn of_root(cx: &Context) -> Result<(QuorumState, Vec<QuorumNode>), Refused> {
    let (catalog, node) = (current_catalog(cx).await?, cx.node());
    let status = node.status().await.map_err(TopicError::Node)?;
    let members = node.members(false).await.map_err(TopicError::Node)?.members;
    let asked = members.iter().map(|it| (it.clone(), Vec::new())).collect();
    let answers = progress::of_members(node, asked).await;
    let mut state = QuorumState {
        leader_id: id_of(
            &catalog,
            &members,
            status.leader.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?,
        ),
        leader_epoch: status.term.try_into().unwrap_or(i32::MAX),
        high_watermark: status.commit_index as i64,
        ..Default::default()
    };
    let (now_ms, mut nodes) = (node.cluster_time().0 as i64, Vec::new());
    for member in &members {
        let mut replica = QuorumReplica {
            replica_id: id_of(&catalog, &members, member.node),
            ..Default::default()
        };
        if let Some(answer) = answers.get(&member.node) {
            // The members answer at different moments. Entries since the first one would show as lag.
            replica.log_end_offset = answer.root_index.min(status.commit_index) as i64;
            replica.last_fetch_timestamp = now_ms;
            if answer.root_index >= status.commit_index {
                replica.last_caught_up_timestamp = now_ms;
            }
        }
        if member.is_learner {
            state.observers.push(replica);
        } else {
            let listeners =
                Vec::from_iter(node.peer_addresses(member).iter().find_map(|it| listener(it)));
            nodes.push(QuorumNode { node_id: replica.replica_id, listeners });
            state.current_voters.push(replica);
        }
    }
    Ok((state, nodes))
}

/// A process that is only a controller has its `node.id` in its name.
fn id_of(catalog: &TopicCatalog, members: &[Member], node: NodeId) -> i32 {
    let name = members.iter().find(|it| it.node == node).map(|it| it.info.name.as_str());
    let named = name.and_then(|it| it.strip_prefix("node-")?.parse::<i32>().ok());
    let named = named.filter(|id| *id >= 0 && catalog.brokers.iter().all(|it| it.id != *id));
    let known = catalog.broker_of(node).map(|it| it.id).or(named);
    known.unwrap_or((FIRST_OTHER_ID + node.0 % FIRST_OTHER_ID) as i32)
}

fn listener(address: &str) -> Option<QuorumListener> {
    let (host, port) = address.rsplit("://").next()?.rsplit_once(':')?;
    Some(QuorumListener {
        name: "CONTROLLER".into(),
        host: host.trim_matches(['[', ']']).into(),
        port: port.parse().ok()?,
    })
}
