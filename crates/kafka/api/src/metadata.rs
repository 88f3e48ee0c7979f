//! Metadata and DescribeCluster. Every broker takes the requests for a controller, so each names itself.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_kafka_catalog::is_topic_name;
use quorate_kafka_keyspace::{CatalogBroker, CatalogTopic, KafkaLeader, KafkaShard, TopicCatalog};
use quorate_kafka_wire::messages::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse, MetadataRequest,
    MetadataRequestTopic, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
    MetadataResponseTopic,
};
use quorate_kafka_wire::{ErrorCode, Uuid};
use tokio::time::{Instant, sleep};

use crate::access::{Operation, Resource};
use crate::configs::cluster::CREATES_TOPICS;
use crate::context::Context;
use crate::topics;

/// The first version of Metadata whose clients know that a leader may lack their listener.
const LISTENERS_VERSION: i16 = 6;
const BROKER_ENDPOINTS: i8 = 1;
const CONTROLLER_ENDPOINTS: i8 = 2;
/// How long Metadata waits for an election. Kafka names a leader throughout a hand-over,
/// so the admin calls of librdkafka give up if they find none.
const ELECTION_WITHIN: Duration = Duration::from_millis(500);
const LEADERS_EVERY: Duration = Duration::from_millis(10);

pub(crate) async fn metadata(cx: &Context, request: MetadataRequest) -> MetadataResponse {
    // In version 0, an empty list stands for all topics.
    let mut named = request.topics.filter(|topics| cx.version > 0 || !topics.is_empty());
    let confirmed = cx.confirmed_catalog().await;
    let is_confirmed = confirmed.is_some();
    let mut catalog = confirmed.unwrap_or_else(|| cx.node().cached_catalog());
    let mut refusals = SortedMap::new();
    if let Some(named) = &mut named {
        let mut seen = SortedSet::new();
        named.retain(|topic| seen.insert((topic.name.clone(), topic.topic_id)));
        let creates_topics =
            catalog.settings.get(CREATES_TOPICS).unwrap_or(cx.config().creates_topics);
        if is_confirmed && request.allow_auto_topic_creation && creates_topics {
            let names = named.iter().filter(|it| it.topic_id == Uuid::ZERO);
            let names = names.filter_map(|it| it.name.as_deref());
            let names = names.filter(|name| is_visible(cx, name));
            let missing: Vec<_> = names.filter(|name| catalog.topic(name).is_none()).collect();
            if !missing.is_empty() {
                refusals = topics::create_on_first_use(cx, missing).await;
                catalog = cx.cluster().await;
            }
        }
    }
    let mut response = MetadataResponse::default();
    let mut found = SortedMap::new();
    for wanted in named.iter().flatten() {
        match find(cx, &catalog, wanted) {
            Ok(topic) => drop(found.insert(topic.name.clone(), topic.clone())),
            Err(code) => {
                let error_code = match wanted.name.as_ref().and_then(|name| refusals.get(name)) {
                    Some(refusal) => *refusal,
                    // This node may only be behind.
                    None if !is_confirmed && code != ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
                        ErrorCode::LEADER_NOT_AVAILABLE
                    }
                    None => code,
                };
                cx.count(error_code);
                let (name, topic_id) = (wanted.name.clone(), wanted.topic_id);
                let mut topic =
                    MetadataResponseTopic { error_code, name, topic_id, ..Default::default() };
                if let Some(name) = &topic.name
                    && request.include_topic_authorized_operations
                    && error_code != ErrorCode::TOPIC_AUTHORIZATION_FAILED
                {
                    topic.topic_authorized_operations =
                        cx.authorized_operations(Resource::Topic(name));
                }
                response.topics.push(topic);
            }
        }
    }
    let mut topics: Vec<_> = if named.is_some() {
        found.values().collect()
    } else {
        catalog.topics.values().chain(&catalog.offsets_topic).collect()
    };
    topics.retain(|topic| is_visible(cx, &topic.name));
    let shards: Vec<&KafkaShard> = topics.iter().flat_map(|topic| &topic.partitions).collect();
    let mut leaders = cx.node().leaders(shards.clone()).await;
    if is_confirmed {
        let unavailable = cx.config().vitals.survey.borrow().troubled.unavailable();
        let mut electing = shards;
        electing.retain(|it| !leaders.contains_key(&it.group) && !unavailable.contains(&it.group));
        leaders.extend(elected_leaders(cx, electing, ELECTION_WITHIN).await);
    }
    let broken = broken_replicas(cx);
    for topic in topics {
        let mut described = describe(cx, &catalog, topic, &leaders, &broken);
        if request.include_topic_authorized_operations {
            described.topic_authorized_operations =
                cx.authorized_operations(Resource::Topic(&topic.name));
        }
        response.topics.push(described);
    }
    let leading: SortedSet<NodeId> =
        leaders.values().map(|leader| leader.node).chain(catalog.lister).collect();
    let listed = catalog.brokers.iter().filter(|it| is_up(cx, it) || leading.contains(&it.node));
    response.brokers.extend(listed.filter_map(|broker| {
        let (host, port) = cx.address_of(broker)?;
        Some(MetadataResponseBroker { node_id: broker.id, host, port, rack: broker.zone.clone() })
    }));
    response.cluster_id = Some(cluster_id(cx, &catalog));
    response.controller_id = own_id(cx, &catalog);
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = cx.authorized_operations(Resource::Cluster);
    }
    response
}

/// Waits for the leaders of some shards, and returns those that this node has learnt of in time.
pub(crate) async fn elected_leaders(
    cx: &Context,
    mut waiting: Vec<&KafkaShard>,
    within: Duration,
) -> SortedMap<GroupId, KafkaLeader> {
    let (deadline, mut leaders) = (Instant::now() + within, SortedMap::new());
    while !waiting.is_empty() && Instant::now() < deadline {
        sleep(LEADERS_EVERY).await;
        leaders.extend(cx.node().leaders(waiting.clone()).await);
        waiting.retain(|shard| !leaders.contains_key(&shard.group));
    }
    leaders
}

pub(crate) fn is_visible(cx: &Context, topic: &str) -> bool {
    cx.may(Operation::Describe, Resource::Topic(topic))
}

fn find<'a>(
    cx: &Context,
    catalog: &'a TopicCatalog,
    wanted: &MetadataRequestTopic,
) -> Result<&'a Arc<CatalogTopic>, ErrorCode> {
    let name = match &wanted.name {
        Some(name) if wanted.topic_id == Uuid::ZERO => name,
        _ => &catalog.topic_with_id(wanted.topic_id.0).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?.name,
    };
    cx.check(Operation::Describe, Resource::Topic(name))?;
    match is_topic_name(name) {
        true => catalog.topic(name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        false => Err(ErrorCode::INVALID_TOPIC_EXCEPTION),
    }
}

/// The replicas that the last survey found not to work, such as those that lag or are getting a snapshot.
pub(crate) fn broken_replicas(cx: &Context) -> SortedSet<(GroupId, NodeId)> {
    cx.config().vitals.survey.borrow().troubled.broken_replicas()
}

pub(crate) fn describe(
    cx: &Context,
    catalog: &TopicCatalog,
    topic: &CatalogTopic,
    leaders: &SortedMap<GroupId, KafkaLeader>,
    broken: &SortedSet<(GroupId, NodeId)>,
) -> MetadataResponseTopic {
    let partition = |(partition_index, shard): (i32, &KafkaShard)| {
        let mut answer = MetadataResponsePartition { partition_index, ..Default::default() };
        let leader = leaders.get(&shard.group);
        match leader.and_then(|it| Some((catalog.broker_of(it.node)?, it.epoch))) {
            Some((broker, epoch)) if cx.session.listener.address_of(broker).is_some() => {
                (answer.leader_id, answer.leader_epoch) = (broker.id, epoch);
            }
            Some(_) if cx.version >= LISTENERS_VERSION => {
                (answer.leader_id, answer.error_code) = (-1, ErrorCode::LISTENER_NOT_FOUND);
            }
            _ => (answer.leader_id, answer.error_code) = (-1, ErrorCode::LEADER_NOT_AVAILABLE),
        }
        cx.count(answer.error_code);
        let works = |it: &CatalogBroker| {
            let is_whole = shard.replicas.contains(&it.node) && !shard.joining.contains(&it.node);
            is_up(cx, it) && is_whole && !broken.contains(&(shard.group, it.node))
        };
        for broker in shown_replicas(catalog, topic, shard, answer.leader_id, &works) {
            answer.replica_nodes.push(broker.id);
            if broker.id == answer.leader_id || works(broker) {
                answer.isr_nodes.push(broker.id);
            } else if !is_up(cx, broker) {
                answer.offline_replicas.push(broker.id);
            }
        }
        answer
    };
    MetadataResponseTopic {
        name: Some(topic.name.clone()),
        topic_id: Uuid(topic.id),
        is_internal: topic.is_internal(),
        partitions: (0..).zip(&topic.partitions).map(partition).collect(),
        ..Default::default()
    }
}

/// The replicas that clients see. To Kafka's tools, the first one is the preferred leader.
fn shown_replicas<'a>(
    catalog: &'a TopicCatalog,
    topic: &CatalogTopic,
    shard: &KafkaShard,
    leader_id: i32,
    works: &dyn Fn(&CatalogBroker) -> bool,
) -> Vec<&'a CatalogBroker> {
    let is_reassigning = !shard.original.is_empty();
    let is_shown = |it: &&CatalogBroker| match is_reassigning {
        true => {
            shard.assigned.contains(&it.node)
                || shard.original.contains(&it.node)
                || it.id == leader_id
        }
        false => shard.replicas.contains(&it.node),
    };
    let mut replicas = Vec::from_iter(catalog.brokers.iter().filter(is_shown));
    let order = |it: &CatalogBroker| {
        let place = shard.assigned.iter().take_while(|node| **node != it.node).count();
        (place, Some(it.node) != shard.preferred_leader, it.id)
    };
    let count = match shard.assigned.len() {
        0 => topic.has_spare_replicas.then_some(topic.replicas as usize),
        assigned => (!is_reassigning).then_some(assigned),
    };
    if let Some(count) = count {
        replicas.sort_unstable_by_key(|it| {
            (it.id != leader_id, !shard.assigned.contains(&it.node), !works(it), order(it))
        });
        replicas.truncate(count);
    }
    replicas.sort_unstable_by_key(|it| order(it));
    replicas
}

pub(crate) async fn describe_cluster(
    cx: &Context,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    let mut response = DescribeClusterResponse::default();
    if request.endpoint_type != BROKER_ENDPOINTS {
        response.error_code = match request.endpoint_type {
            CONTROLLER_ENDPOINTS => ErrorCode::MISMATCHED_ENDPOINT_TYPE,
            _ => ErrorCode::UNSUPPORTED_ENDPOINT_TYPE,
        };
        response.error_message = Some("this cluster has only brokers".into());
        cx.count(response.error_code);
        return response;
    }
    let catalog = cx.cluster().await;
    let listed =
        catalog.brokers.iter().filter(|it| request.include_fenced_brokers || is_up(cx, it));
    response.brokers.extend(listed.filter_map(|broker| {
        let ((host, port), is_fenced) = (cx.address_of(broker)?, !is_up(cx, broker));
        let rack = broker.zone.clone();
        Some(DescribeClusterBroker { broker_id: broker.id, host, port, rack, is_fenced })
    }));
    response.cluster_id = cluster_id(cx, &catalog);
    response.controller_id = own_id(cx, &catalog);
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = cx.authorized_operations(Resource::Cluster);
    }
    response
}

fn is_up(cx: &Context, broker: &CatalogBroker) -> bool {
    broker.is_available || broker.node == cx.config().me
}

fn cluster_id(cx: &Context, catalog: &TopicCatalog) -> String {
    catalog.chosen_cluster_id().unwrap_or(&cx.config().cluster_id).into()
}

fn own_id(cx: &Context, catalog: &TopicCatalog) -> i32 {
    catalog.broker_of(cx.config().me).map_or(-1, |broker| broker.id)
}
