//! CreateTopics, DeleteTopics and CreatePartitions. Each topic of a request is changed by itself, atomically.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{SortedMap, SortedSet};
use quorate_kafka_keyspace::{CatalogTopic, NewTopic, TopicCatalog, TopicError, TopicRefusal};
use quorate_kafka_wire::messages::{
    CreatableTopic, CreatableTopicResult, CreatePartitionsRequest, CreatePartitionsResponse,
    CreatePartitionsTopic, CreatePartitionsTopicResult, CreateTopicsRequest, CreateTopicsResponse,
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
    FOLLOWS_CONFIG,
};
use quorate_kafka_wire::{ErrorCode, Uuid};
use tokio::time::{Instant, timeout_at};

use crate::access::{Operation, Resource};
use crate::configs::cluster::{DELETES_TOPICS, PARTITIONS};
use crate::configs::{self, table};
use crate::context::{Context, deadline};
use crate::errors::{Refused, code_of};
use crate::metadata::elected_leaders;

/// How long a response waits for the leaders of new partitions. A client that finds none backs off for much longer.
const LEADERS_WITHIN: Duration = Duration::from_secs(2);
/// How long one Metadata request creates topics. The client asks again for the others.
const FIRST_USE_MS: i32 = 5_000;
/// What stands for the default number of partitions or replicas.
const DEFAULT: i32 = -1;

pub(crate) async fn create(cx: &Context, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let deadline = deadline(request.timeout_ms);
    let repeated = repeated(request.topics.iter().map(|topic| &topic.name));
    let (mut response, mut created) = (CreateTopicsResponse::default(), Vec::new());
    for topic in first_of_each(&request.topics, |topic| &topic.name) {
        let audit = (!request.validate_only).then_some(("CreateTopics", &*topic.name));
        let outcome = attempt(cx, audit, deadline, async {
            check_once(repeated.contains(&topic.name))?;
            cx.check_for_cluster_or(Operation::Create, &topic.name)?;
            create_one(cx, topic, request.validate_only).await
        });
        let mut result = CreatableTopicResult { name: topic.name.clone(), ..Default::default() };
        match outcome.await {
            Ok(topic) => {
                match cx.may(Operation::DescribeConfigs, Resource::Topic(&topic.name)) {
                    true => {
                        result.num_partitions = topic.partitions.len() as i32;
                        result.replication_factor = replicas(&topic) as i16;
                        result.configs =
                            Some(configs::of_new_topic(&topic, &cx.node().cached_catalog()));
                    }
                    false => result.topic_config_error_code = ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                }
                if !request.validate_only {
                    result.topic_id = Uuid(topic.id);
                    created.push(topic);
                }
            }
            Err(refused) => (result.error_code, result.error_message) = cx.report(Some(refused)),
        }
        response.topics.push(result);
    }
    await_leaders(cx, &created).await;
    response
}

async fn create_one(
    cx: &Context,
    wanted: &CreatableTopic,
    validate_only: bool,
) -> Result<Arc<CatalogTopic>, Refused> {
    let brokers = assigned_brokers(wanted)?;
    let count = |given: i32, default| if given == DEFAULT { default } else { given.max(0) as u32 };
    let factor = i32::from(wanted.replication_factor);
    let catalog = current_catalog(cx).await?;
    let mut topic = NewTopic {
        name: wanted.name.clone(),
        partitions: count(wanted.num_partitions, default_partitions(cx, &catalog)),
        replicas: count(factor, catalog.default_replicas()),
        settings: BTreeMap::new(),
    };
    if let Some(first) = brokers.first() {
        (topic.partitions, topic.replicas) = (brokers.len() as u32, first.len() as u32);
    }
    if topic.replicas == 0 {
        return Err(TopicRefusal::InvalidReplicas.into());
    }
    // A cluster with too few nodes gives a topic fewer replicas. Only the default may be lowered so.
    let possible = replicas(&*cx.node().create_topic_on(&topic, &brokers, true).await?);
    if factor > possible as i32 {
        let why =
            format!("{factor} replicas need more nodes than the {possible} that can have one");
        return Err(Refused::new(ErrorCode::INVALID_REPLICATION_FACTOR, why));
    }
    let given = wanted.configs.iter().map(|config| (&*config.name, config.value.as_deref()));
    topic.settings = table::settings(given.clone().filter(|it| it.0 != FOLLOWS_CONFIG))?;
    configs::rules::check_level(&topic.settings, possible, &cx.node().cached_catalog())?;
    if let Some((name, origin)) = given.rev().find(|it| it.0 == FOLLOWS_CONFIG) {
        if !cx.node().cached_catalog().has_transactions() {
            let why = "a topic can follow another cluster once all members run this version";
            return Err(Refused::new(ErrorCode::UNSUPPORTED_VERSION, why));
        }
        topic.settings.insert(name.into(), origin.unwrap_or_default().into());
    }
    Ok(cx.node().create_topic_on(&topic, &brokers, validate_only).await?)
}

/// Creates the topics that a Metadata request names. Returns the codes for those that it could not create.
pub(crate) async fn create_on_first_use(
    cx: &Context,
    names: Vec<&str>,
) -> SortedMap<String, ErrorCode> {
    let (deadline, catalog) = (deadline(FIRST_USE_MS), cx.node().cached_catalog());
    let (mut created, mut refusals) = (Vec::new(), SortedMap::new());
    for name in names {
        let topic = NewTopic {
            name: name.into(),
            partitions: default_partitions(cx, &catalog),
            replicas: catalog.default_replicas(),
            settings: BTreeMap::new(),
        };
        let creation = async {
            cx.check_for_cluster_or(Operation::Create, name)?;
            Ok(cx.node().create_topic(&topic, false).await?)
        };
        match attempt(cx, Some(("CreateTopics", name)), deadline, creation).await {
            Ok(topic) => created.push(topic),
            Err(Refused { code, .. }) => {
                let is_final = [
                    ErrorCode::INVALID_TOPIC_EXCEPTION,
                    ErrorCode::POLICY_VIOLATION,
                    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                ]
                .contains(&code);
                let code = if is_final { code } else { ErrorCode::LEADER_NOT_AVAILABLE };
                refusals.insert(name.into(), code);
            }
        }
    }
    await_leaders(cx, &created).await;
    refusals
}

pub(crate) async fn delete(cx: &Context, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let deadline = deadline(request.timeout_ms);
    let by_name = |name| DeleteTopicState { name: Some(name), topic_id: Uuid::ZERO };
    let mut topics = request.topics;
    topics.extend(request.topic_names.into_iter().map(by_name));
    let repeated = repeated(topics.iter().map(|topic| (&topic.name, topic.topic_id)));
    let (catalog, mut response) = (current_catalog(cx).await, DeleteTopicsResponse::default());
    let mut deleted = Vec::new();
    let is_visible = |name: &str| {
        cx.may(Operation::Describe, Resource::Topic(name))
            || cx.may(Operation::Delete, Resource::Cluster)
    };
    for DeleteTopicState { name, topic_id } in first_of_each(&topics, |it| (&it.name, it.topic_id))
    {
        let found = check_once(repeated.contains(&(name, *topic_id))).and_then(|()| {
            match (name, *topic_id == Uuid::ZERO) {
                (Some(name), true) if is_visible(name) => named(&catalog, name),
                (Some(name), true) => Err(cx.deny(Operation::Delete, Resource::Topic(name)).into()),
                (None, false) => {
                    let topic = catalog.clone()?.topic_with_id(topic_id.0).cloned();
                    topic.ok_or(ErrorCode::UNKNOWN_TOPIC_ID.into())
                }
                _ => Err(Refused::new(ErrorCode::INVALID_REQUEST, "give a name or an id")),
            }
        });
        let (name, topic_id) = match &found {
            Ok(topic) if cx.check_for_cluster_or(Operation::Delete, &topic.name).is_ok() => {
                (Some(topic.name.clone()), Uuid(topic.id))
            }
            Ok(topic) if is_visible(&topic.name) => (Some(topic.name.clone()), *topic_id),
            _ => (name.clone(), *topic_id),
        };
        let audit = Some(("DeleteTopics", name.as_deref().unwrap_or_default()));
        let deletion = async {
            let topic = found?;
            cx.check_for_cluster_or(Operation::Delete, &topic.name)?;
            if cx.node().cached_catalog().settings.get::<bool>(DELETES_TOPICS) == Some(false) {
                return Err(Refused::new(
                    ErrorCode::TOPIC_DELETION_DISABLED,
                    "delete.topic.enable is false",
                ));
            }
            cx.node().delete_topic(topic.id).await?;
            deleted.push(topic);
            Ok(())
        };
        let (error_code, error_message) =
            cx.report(attempt(cx, audit, deadline, deletion).await.err());
        response.responses.push(DeletableTopicResult { name, topic_id, error_code, error_message });
    }
    crate::offsets_topic::retract(cx, deleted);
    response
}

pub(crate) async fn grow(
    cx: &Context,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let deadline = deadline(request.timeout_ms);
    let repeated = repeated(request.topics.iter().map(|topic| &topic.name));
    let (catalog, mut grown) = (current_catalog(cx).await, Vec::new());
    let mut response = CreatePartitionsResponse::default();
    for topic in first_of_each(&request.topics, |topic| &topic.name) {
        let audit = (!request.validate_only).then_some(("CreatePartitions", &*topic.name));
        let outcome = attempt(cx, audit, deadline, async {
            check_once(repeated.contains(&topic.name))?;
            cx.check(Operation::Alter, Resource::Topic(&topic.name))?;
            let known = named(&catalog, &topic.name)?;
            let (id, brokers) = (known.id, added_brokers(topic, &known)?);
            cx.node()
                .grow_topic(id, topic.count.max(0) as u32, &brokers, request.validate_only)
                .await?;
            grown.extend(cx.node().cached_catalog().topic_with_id(id).cloned());
            Ok(())
        });
        let (error_code, error_message) = cx.report(outcome.await.err());
        let name = topic.name.clone();
        response.results.push(CreatePartitionsTopicResult { name, error_code, error_message });
    }
    await_leaders(cx, &grown).await;
    response
}

/// Runs one change until the deadline, and logs it under a method and an object. None begins after the deadline.
pub(crate) async fn attempt<T>(
    cx: &Context,
    audit: Option<(&'static str, &str)>,
    deadline: Instant,
    change: impl Future<Output = Result<T, Refused>>,
) -> Result<T, Refused> {
    let entry = audit.map(|(method, object)| cx.audit(method, object));
    let outcome = match Instant::now() < deadline {
        true => timeout_at(deadline, change).await.ok(),
        false => None,
    };
    let outcome = outcome.unwrap_or_else(|| Err(ErrorCode::REQUEST_TIMED_OUT.into()));
    if let Some(entry) = entry {
        entry.finish(code_of(&outcome));
    }
    outcome
}

/// The catalog with every acknowledged change.
pub(crate) async fn current_catalog(cx: &Context) -> Result<Arc<TopicCatalog>, Refused> {
    cx.node().catalog(true).await.map_err(|error| TopicError::Node(error).into())
}

/// The topic with a name.
pub(crate) fn named(
    catalog: &Result<Arc<TopicCatalog>, Refused>,
    name: &str,
) -> Result<Arc<CatalogTopic>, Refused> {
    catalog.clone()?.topic(name).cloned().ok_or_else(|| TopicRefusal::NotFound.into())
}

/// How many replicas each partition of a topic has.
pub(crate) fn replicas(topic: &CatalogTopic) -> usize {
    let fewest = topic.partitions.iter().map(|shard| shard.replicas.len()).min();
    fewest.unwrap_or(0).min(topic.replicas as usize)
}

/// The items that occur more than once.
pub(crate) fn repeated<T: Ord + Copy>(items: impl Iterator<Item = T>) -> SortedSet<T> {
    let mut seen = SortedSet::new();
    items.filter(|item| !seen.insert(*item)).collect()
}

/// A topic that a request names twice gets one result.
fn first_of_each<'a, T, K: Ord>(topics: &'a [T], key: impl Fn(&'a T) -> K) -> Vec<&'a T> {
    let mut seen = SortedSet::new();
    topics.iter().filter(|topic| seen.insert(key(topic))).collect()
}

pub(crate) fn check_once(is_repeated: bool) -> Result<(), Refused> {
    match is_repeated {
        true => Err(Refused::new(ErrorCode::INVALID_REQUEST, "the request names it twice")),
        false => Ok(()),
    }
}

fn default_partitions(cx: &Context, catalog: &TopicCatalog) -> u32 {
    catalog.settings.get(PARTITIONS).unwrap_or(cx.config().partitions)
}

async fn await_leaders(cx: &Context, topics: &[Arc<CatalogTopic>]) {
    let shards = topics.iter().flat_map(|topic| &topic.partitions).collect();
    elected_leaders(cx, shards, LEADERS_WITHIN).await;
}

/// The brokers of each partition of a new topic; none if the cluster is to choose.
fn assigned_brokers(wanted: &CreatableTopic) -> Result<Vec<Vec<i32>>, Refused> {
    let Some(first) = wanted.assignments.first() else { return Ok(Vec::new()) };
    if (wanted.num_partitions, i32::from(wanted.replication_factor)) != (DEFAULT, DEFAULT) {
        let why = "with assigned replicas, the numbers of partitions and replicas must be -1";
        return Err(Refused::new(ErrorCode::INVALID_REQUEST, why));
    }
    let mut brokers = vec![Vec::new(); wanted.assignments.len()];
    for given in &wanted.assignments {
        let place = usize::try_from(given.partition_index).ok().and_then(|it| brokers.get_mut(it));
        let gap = TopicRefusal::InvalidAssignment(
            "partitions that are not numbered from 0 without a gap",
        );
        *place.ok_or(gap)? = given.broker_ids.clone();
    }
    with_count(brokers, first.broker_ids.len())
}

/// The brokers of each partition that a topic gains; none if the cluster is to choose.
fn added_brokers(
    wanted: &CreatePartitionsTopic,
    topic: &CatalogTopic,
) -> Result<Vec<Vec<i32>>, Refused> {
    let brokers = wanted.assignments.iter().flatten().map(|it| it.broker_ids.clone()).collect();
    let assigned = topic.partitions.first().map_or(0, |it| it.assigned.len());
    with_count(brokers, if assigned > 0 { assigned } else { replicas(topic) })
}

fn with_count(brokers: Vec<Vec<i32>>, count: usize) -> Result<Vec<Vec<i32>>, Refused> {
    if brokers.iter().any(|it| it.is_empty() || it.len() != count) {
        let what = "a partition without replicas, or with another number of them than the others";
        return Err(TopicRefusal::InvalidAssignment(what).into());
    }
    Ok(brokers)
}
