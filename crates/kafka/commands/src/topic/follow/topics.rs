//! Creates the followed topics, and keeps their partitions and configs like the source's.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quorate_core::{SortedMap, SortedSet};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    AlterConfigsResourceResponse, CreatableTopic, CreatableTopicConfig, CreatePartitionsRequest,
    CreatePartitionsTopic, CreateTopicsRequest, DescribeConfigsRequest, DescribeConfigsResource,
    DescribeConfigsResourceResult, FOLLOWS_CONFIG, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResource, IncrementalAlterableConfig, MetadataResponse,
    MetadataResponseTopic,
};

use super::records::FollowedPartition;
use super::{Fault, Follower, defer, is_among};
use crate::brokers::{Brokers, TIMEOUT_MS, leaders};
use crate::topic::{DELETE, SET, TOPIC_RESOURCE, TOPIC_SOURCE};

/// For how many topics one request asks for the configs.
const TOPICS_AT_ONCE: usize = 256;
/// With another value than the source's, these would delete records that the source keeps.
const VITAL: [&str; 5] = [
    "cleanup.policy",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

/// The configs of a topic, by name.
type Configs = SortedMap<String, DescribeConfigsResourceResult>;
type Topics<'a> = SortedMap<&'a str, &'a MetadataResponseTopic>;

impl Follower<'_> {
    /// Fails if a name matches no topic of the source.
    pub(super) async fn check_names(&mut self) -> Result<MetadataResponse, Fault> {
        let source = self.source.metadata(None).await?;
        let chosen = self.chosen(&source);
        let is_missing = |pattern: &&String| {
            !chosen.keys().any(|name| is_among(name, std::slice::from_ref(pattern)))
        };
        match self.choice.topic.iter().find(is_missing) {
            Some(name) => Err(Fault::stop(&format!("the source shows this user no topic {name}"))),
            None if chosen.is_empty() => Err(Fault::stop("the source shows this user no topics")),
            None => Ok(source),
        }
    }

    /// The same, and fails if a topic exists here and cannot follow. It changes nothing.
    pub(super) async fn check_choice(&mut self) -> Result<(), Fault> {
        let (source, here) = (self.check_names().await?, self.cluster.metadata(None).await?);
        let (chosen, here) = (self.chosen(&source), self.chosen(&here));
        let both = Vec::from_iter(chosen.into_keys().filter(|name| here.contains_key(name)));
        let configs = configs(self.cluster, &both, "here").await?;
        match configs.iter().find(|(_, configs)| !configs.contains_key(FOLLOWS_CONFIG)) {
            Some((name, _)) => Err(Fault::stop(&format!(
                "topic {name} exists here and is open for producers, so it cannot follow the source; \
                 leave it out with --skip-topic, or delete it"
            ))),
            None => Ok(()),
        }
    }

    /// Compares the topics of both clusters, and finds their leaders.
    pub(super) async fn refresh(&mut self) -> Result<(), Fault> {
        let (source, mut deferred) = (self.source.metadata(None).await?, Ok(()));
        let (theirs, mut cluster) = (self.chosen(&source), self.cluster.metadata(None).await?);
        let counts = self
            .chosen(&cluster)
            .into_iter()
            .map(|(name, it)| (name.to_owned(), it.partitions.len()))
            .collect::<SortedMap<_, _>>();
        let missing =
            Vec::from_iter(theirs.iter().filter(|(name, _)| !counts.contains_key(**name)));
        for (name, topic) in &missing {
            defer(self.create(name, topic, origin(&source, topic)).await, &mut deferred)?;
        }
        if !missing.is_empty() {
            cluster = self.cluster.metadata(None).await?;
        }
        let ours = self.chosen(&cluster);
        let our_configs =
            configs(self.cluster, &Vec::from_iter(ours.keys().copied()), "here").await?;
        let followed = self.sort(&source, &our_configs)?;
        let their_configs = configs(&mut self.source, &followed, "at the source").await?;
        self.partitions.retain(|(topic, _), _| followed.binary_search(&topic.as_str()).is_ok());
        for name in followed {
            let (Some(their), Some(our)) = (theirs.get(name), ours.get(name)) else { continue };
            if let Some((from, to)) = their_configs.get(name).zip(our_configs.get(name)) {
                defer(self.copy_configs(name, from, to).await, &mut deferred)?;
            }
            defer(self.grow(name, their, our.partitions.len()).await, &mut deferred)?;
            let (mut from, mut to) = (leaders(&source, their), leaders(&cluster, our));
            let [their_epochs, epochs] = [their, our].map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|it| (it.partition_index, it.leader_epoch))
                    .collect::<SortedMap<_, _>>()
            });
            let value = |config| their_configs.get(name)?.get(config)?.value.as_deref();
            let is_compacted = value("cleanup.policy").is_some_and(|it| it.contains("compact"));
            let retention_ms = value("delete.retention.ms").and_then(|it| it.parse().ok());
            for index in 0..their.partitions.len() as i32 {
                let new = || FollowedPartition::new(their.topic_id, origin(&source, their));
                let partition = self.partitions.entry((name.into(), index)).or_insert_with(new);
                let term = epochs.get(&index).map(|epoch| (our.topic_id, *epoch));
                if partition.term != term {
                    *partition = new();
                    partition.term = term;
                }
                partition.set_source_leader(from.remove(&index), their_epochs.get(&index).copied());
                partition.leader = to.remove(&index);
                partition
                    .compaction
                    .configure(is_compacted, Duration::from_millis(retention_ms.unwrap_or(0)));
            }
        }
        deferred
    }

    /// Opens a topic for producers.
    pub(super) async fn release(&mut self, name: &str) -> Result<(), Fault> {
        let answer = self.alter(name, vec![change(FOLLOWS_CONFIG, None)]).await?;
        Fault::check(answer.error_code, answer.error_message.as_deref(), &format!("topic {name}"))
    }

    fn chosen<'a>(&self, cluster: &'a MetadataResponse) -> Topics<'a> {
        let named = cluster.topics.iter().filter_map(|it| Some((it.name.as_deref()?, it)));
        named.filter(|(name, topic)| !topic.is_internal && self.choice.has_topic(name)).collect()
    }

    /// The topics here that follow the source, in order. It notes the others.
    fn sort<'a>(
        &mut self,
        source: &MetadataResponse,
        ours: &'a SortedMap<String, Configs>,
    ) -> Result<Vec<&'a str>, Fault> {
        let (theirs, mut followed, mut open) = (self.chosen(source), Vec::new(), SortedSet::new());
        let cluster_id = format!("{}/", source.cluster_id.as_deref().unwrap_or_default());
        for (name, configs) in ours {
            let follows = configs.get(FOLLOWS_CONFIG).and_then(|it| it.value.as_deref());
            match (theirs.get(name.as_str()), follows) {
                (Some(topic), _) if topic.error_code.is_error() => {
                    Fault::check(topic.error_code, None, &format!("topic {name} at the source"))?;
                }
                (Some(topic), Some(follows)) if follows == origin(source, topic) => {
                    followed.push(name.as_str());
                }
                (Some(_), Some(_)) => {
                    return Err(Fault::stop(&format!(
                        "topic {name} is the copy of another cluster's topic, or of one that the source has deleted; \
                         delete it here, or leave it out with --skip-topic"
                    )));
                }
                (Some(_), None) => {
                    self.note(&format!("topic {name} is open for producers here, and is not copied"))?;
                    open.insert(name.clone());
                }
                (None, Some(follows)) if follows.starts_with(&cluster_id) => self.note(&format!(
                    "the source no longer shows topic {name}; its copy stays here, closed for producers"
                ))?,
                (None, _) => {}
            }
        }
        self.open = open;
        Ok(followed)
    }

    /// The other configs follow. Until then the topic deletes nothing.
    async fn create(
        &mut self,
        name: &str,
        source: &MetadataResponseTopic,
        origin: String,
    ) -> Result<(), Fault> {
        Fault::check(source.error_code, None, &format!("topic {name} at the source"))?;
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: source.partitions.len() as i32,
            replication_factor: self.choice.replicas.unwrap_or(-1),
            assignments: Vec::new(),
            // This cluster's default policy could compact records that the source keeps.
            configs: [(FOLLOWS_CONFIG, origin), ("cleanup.policy", "delete".into())]
                .map(|(name, value)| CreatableTopicConfig { name: name.into(), value: Some(value) })
                .into(),
        };
        let request = CreateTopicsRequest {
            topics: vec![topic],
            timeout_ms: TIMEOUT_MS,
            validate_only: false,
        };
        let result = self.cluster.any(7, &request).await?.topics.pop().unwrap_or_default();
        Fault::check(result.error_code, result.error_message.as_deref(), &format!("topic {name}"))
    }

    async fn grow(
        &mut self,
        name: &str,
        source: &MetadataResponseTopic,
        count_here: usize,
    ) -> Result<(), Fault> {
        let count = source.partitions.len();
        if count < count_here {
            let why =
                format!("topic {name} has {count_here} partitions here, and {count} at the source");
            return Err(Fault::Passing(why));
        }
        if count == count_here {
            return Ok(());
        }
        let topic =
            CreatePartitionsTopic { name: name.into(), count: count as i32, assignments: None };
        let request = CreatePartitionsRequest {
            topics: vec![topic],
            timeout_ms: TIMEOUT_MS,
            validate_only: false,
        };
        let result = self.cluster.any(3, &request).await?.results.pop().unwrap_or_default();
        // Another copier may have added them.
        if result.error_code == ErrorCode::INVALID_PARTITIONS
            && self.cluster.topic(name).await?.0.partitions.len() >= count
        {
            return Ok(());
        }
        Fault::check(result.error_code, result.error_message.as_deref(), &format!("topic {name}"))
    }

    /// Gives a topic the values that are in effect at the source, also those that it has from its broker.
    async fn copy_configs(
        &mut self,
        topic: &str,
        from: &Configs,
        to: &Configs,
    ) -> Result<(), Fault> {
        let mut changes = Vec::new();
        for (name, theirs) in from.iter().filter(|(name, _)| !name.starts_with("quorate.")) {
            let Some(value) = &theirs.value else { continue };
            let is_own = theirs.config_source == TOPIC_SOURCE;
            match to.get(name) {
                Some(ours) if !ours.read_only => {
                    let is_set = ours.config_source == TOPIC_SOURCE;
                    let synonym = ours.synonyms.iter().find(|it| it.source != TOPIC_SOURCE);
                    let default =
                        if is_set { synonym.map(|it| &it.value) } else { Some(&ours.value) };
                    // A topic's own value stays its own, because the cluster's default may change.
                    let inherits = !is_own && default == Some(&theirs.value);
                    if (ours.value != theirs.value || is_set == inherits)
                        && !self.refused.contains(&[topic.into(), name.clone(), value.clone()])
                    {
                        changes.push((name, value, inherits));
                    }
                }
                Some(ours) if ours.value == theirs.value => {}
                _ if is_own => {
                    self.note(&format!(
                        "topic {topic}: {name}={value} is not supported, and is left out"
                    ))?;
                }
                _ => {}
            }
        }
        let change = |(name, value, is_default): &(&String, &String, bool)| {
            change(name, (!is_default).then(|| value.to_string()))
        };
        if changes.is_empty()
            || !self.alter(topic, changes.iter().map(change).collect()).await?.error_code.is_error()
        {
            return Ok(());
        }
        // One at a time, to find those that are refused.
        for one @ (name, value, _) in &changes {
            let answer = self.alter(topic, vec![change(one)]).await?;
            let why = answer.error_message.as_deref();
            if answer.error_code != ErrorCode::INVALID_CONFIG || VITAL.contains(&name.as_str()) {
                Fault::check(answer.error_code, why, &format!("topic {topic}"))?;
                continue;
            }
            self.refused.insert([topic.into(), name.to_string(), value.to_string()]);
            self.note(&format!("topic {topic}: {}, so it is left out", why.unwrap_or(name)))?;
        }
        Ok(())
    }

    async fn alter(
        &mut self,
        topic: &str,
        configs: Vec<IncrementalAlterableConfig>,
    ) -> Result<AlterConfigsResourceResponse, Fault> {
        let resources = vec![IncrementalAlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.into(),
            configs,
        }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
        let answer = self.cluster.any(1, &request).await?.responses.pop();
        answer.ok_or_else(|| Fault::stop("a broker has given an empty answer"))
    }
}

async fn configs(
    brokers: &mut Brokers,
    topics: &[&str],
    whose: &str,
) -> Result<SortedMap<String, Configs>, Fault> {
    let mut all = SortedMap::new();
    for names in topics.chunks(TOPICS_AT_ONCE) {
        let resources = names.iter().map(|name| DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: (*name).into(),
            configuration_keys: None,
        });
        let request = DescribeConfigsRequest {
            resources: resources.collect(),
            include_synonyms: true,
            include_documentation: false,
        };
        for result in brokers.any(4, &request).await?.results {
            let what = format!("the configs of topic {} {whose}", result.resource_name);
            Fault::check(result.error_code, result.error_message.as_deref(), &what)?;
            let configs = result.configs.into_iter().map(|it| (it.name.clone(), it));
            all.insert(result.resource_name, configs.collect());
        }
    }
    Ok(all)
}

/// Sets a config, or without a value gives it its default.
fn change(name: &str, value: Option<String>) -> IncrementalAlterableConfig {
    let config_operation = if value.is_some() { SET } else { DELETE };
    IncrementalAlterableConfig { name: name.into(), config_operation, value }
}

/// The ids of a cluster and of its topic, as Kafka's tools print them.
fn origin(cluster: &MetadataResponse, topic: &MetadataResponseTopic) -> String {
    let cluster_id = cluster.cluster_id.as_deref().unwrap_or_default();
    format!("{cluster_id}/{}", URL_SAFE_NO_PAD.encode(topic.topic_id.0))
}
