//! What operators do with feeds. Each command runs as the user of its node.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_core::StableSort;
use quorate_duties::LocalNode;
use quorate_kafka_catalog::{
    FeedDirectory, FeedEntry, FeedRefusal, TOPIC_PARTITIONS_MAX, is_reserved_name, is_topic_name,
};
use quorate_kafka_keyspace::KafkaClient;
use quorate_kafka_keyspace::{NewTopic, TopicError, TopicRefusal};
use quorate_kv::auth::acl::{CLUSTER_NAME, Operation, ResourceType};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Query, RangeRequest};
use quorate_kv::store::AuthTable;
use quorate_multiraft::directory::Directory;
use quorate_root::error::Error;

use crate::access::{may, may_deliver};
use crate::{Interruption, Lag, duties, etcd, reset};

/// The bounds of a backlog unless its creator chooses others, and the lowest that it may choose.
const BYTES_DEFAULT: u64 = 1 << 30;
const BYTES_MIN: u64 = 1 << 20;
const REVISIONS_DEFAULT: u64 = 10_000_000;
/// How long a command waits for shards. Its client waits not much longer.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
const CLOSES_TOPIC: &str = "a feed closes its topic to producers, so a topic that exists needs an ACL that allows ALTER_CONFIGS";

/// A feed that is to be created.
#[derive(Clone, Debug)]
pub struct NewFeed {
    /// The topic. It is created if it does not exist.
    pub topic: String,
    /// How many partitions the topic has. None for one, or for any number if it exists.
    pub partitions: Option<u32>,
    /// Whether the keys are those of the Redis API. The caller has checked that the user may read those.
    pub is_redis: bool,
    /// See [`FeedEntry::redis_user`].
    pub redis_user: Option<String>,
    /// What the keys begin with.
    pub prefix: Bytes,
    /// Whether the feed begins with the keys that exist.
    pub has_contents: bool,
    /// See [`FeedEntry::backlog_max`]; none for the default.
    pub backlog_max: Option<u64>,
    /// Whether it takes the place of the topic's feed of the same keys. It then begins with the contents.
    pub is_restart: bool,
}

/// A feed at one moment.
#[derive(Clone, Debug)]
pub struct FeedSnapshot {
    /// Its topic.
    pub topic: String,
    /// What the directory says.
    pub feed: FeedEntry,
    /// Its lag, or why that is not known. None unless it has started and is live.
    pub lag: Option<Result<Lag, String>>,
}

/// Why a command has failed.
#[derive(Debug, thiserror::Error)]
pub enum FeedError {
    /// The request is wrong. Nothing has happened.
    #[error("{0}")]
    Invalid(String),
    /// The cluster's state does not permit it. Nothing has happened.
    #[error("{0}")]
    Refused(String),
    /// The user may not do it.
    #[error("permission denied: {0}")]
    Denied(&'static str),
    /// The node has failed. After a timeout the command may have happened.
    #[error(transparent)]
    Node(#[from] Error),
}

impl NewFeed {
    fn validate(&self) -> Result<(), String> {
        if !is_topic_name(&self.topic) {
            Err("a topic's name has 1 to 249 of the characters a-z A-Z 0-9 . _ -".into())
        } else if is_reserved_name(&self.topic) {
            Err(format!("{} is the name of an internal topic", self.topic))
        } else if self.partitions.is_some_and(|it| it > TOPIC_PARTITIONS_MAX) {
            Err(format!("a topic has 1 to {TOPIC_PARTITIONS_MAX} partitions"))
        } else if self.is_redis && self.backlog_max.is_some_and(|it| it < BYTES_MIN) {
            Err(format!("the bound of the backlog is at least {BYTES_MIN} bytes"))
        } else {
            Ok(())
        }
    }
}

impl FeedSnapshot {
    /// Its state in a word.
    pub fn state(&self) -> &'static str {
        match &self.lag {
            _ if !self.feed.is_live() => "stopped",
            None => "starting",
            Some(Err(_)) => "unavailable",
            Some(Ok(lag)) if lag.has_overflowed => "stopping",
            Some(Ok(lag)) if lag.is_copying => "copying",
            Some(Ok(_)) => "running",
        }
    }

    /// Whether it takes no more changes, and never will.
    pub fn has_failed(&self) -> bool {
        !self.feed.is_live() || matches!(self.lag, Some(Ok(Lag { has_overflowed: true, .. })))
    }

    /// Why it has failed, or is unavailable.
    pub fn error(&self) -> Option<String> {
        match &self.lag {
            Some(Err(why)) => Some(why.clone()),
            Some(Ok(lag)) => lag.has_overflowed.then(|| {
                format!(
                    "the backlog of a shard has passed its bound of {} bytes",
                    self.feed.backlog_max
                )
            }),
            None => self.feed.error.clone(),
        }
    }
}

impl From<TopicError> for FeedError {
    fn from(error: TopicError) -> Self {
        FeedError::Refused(match error {
            TopicError::Node(error) => return error.into(),
            TopicError::NotReady => error.to_string(),
            TopicError::Refused(TopicRefusal::Capacity(limit)) => limit.to_string(),
            TopicError::Refused(_) => "no member can have the new topic now; try again".into(),
        })
    }
}

/// Creates a feed, and returns its id. If its shards do not answer soon, root's leader starts it later.
///
/// # Errors
/// See [`FeedError`].
pub async fn create(node: &LocalNode, new: NewFeed) -> Result<u64, FeedError> {
    new.validate().map_err(FeedError::Invalid)?;
    let NewFeed {
        topic,
        partitions,
        is_redis,
        redis_user,
        prefix,
        has_contents,
        backlog_max,
        is_restart,
    } = new;
    let backlog_max =
        backlog_max.unwrap_or(if is_redis { BYTES_DEFAULT } else { REVISIONS_DEFAULT });
    let (catalog, users) =
        (KafkaClient::new(node).catalog(true).await?, node.history(None).await?.auth);
    if let Some(user) = node.user().filter(|it| !it.groups.is_empty()) {
        let own = user.without_groups();
        let may_read = is_redis || users.may_read(Some(&own), &etcd::with_prefix(&prefix));
        if !may_read || !may_deliver(&users, Some(&own), &topic) {
            return Err(FeedError::Denied(
                "a feed outlasts your token, so it needs a user that has its rights without the token's groups",
            ));
        }
    }
    if !may(&users, node, Operation::Write, (ResourceType::Topic, &topic))
        || !may_deliver(&users, node.user(), &topic)
    {
        return Err(FeedError::Denied("a feed needs an ACL that allows WRITE on its topic"));
    }
    if !is_redis {
        let read = RangeRequest {
            limit: 1,
            keys_only: true,
            skips_count: true,
            ..RangeRequest::of(etcd::with_prefix(&prefix))
        };
        node.query(Query::Range(read), false).await.map_err(|error| match error {
            Error::Store(StoreError::PermissionDenied) => {
                FeedError::Denied("a feed needs a role that may read all keys with its prefix")
            }
            other => other.into(),
        })?;
    }
    let known = catalog.topic(&topic).map(|it| it.partitions.len() as u32);
    if let Some((known, _)) = known.zip(partitions).filter(|(known, wanted)| known != wanted) {
        return Err(FeedError::Refused(format!(
            "the topic exists, with {known} partitions; leave --partitions out"
        )));
    }
    let may_create = may(&users, node, Operation::Create, (ResourceType::Topic, &topic))
        || may(&users, node, Operation::Create, (ResourceType::Cluster, CLUSTER_NAME));
    let may_close = may(&users, node, Operation::AlterConfigs, (ResourceType::Topic, &topic));
    let partitions = partitions.unwrap_or(1);
    let replicas = catalog.directory().own_replicas();
    let new = NewTopic { name: topic.clone(), partitions, replicas, settings: [].into() };
    let creator = node.user().filter(|_| users.is_enabled()).map(|it| it.user.clone());
    let replaces =
        if is_restart { feed_to_end(node, &users, catalog.directory(), &topic)? } else { 0 };
    let feed = FeedEntry {
        is_redis,
        prefix,
        has_contents: has_contents || is_restart,
        replaces,
        backlog_max,
        creator,
        redis_user,
        ..FeedEntry::default()
    };
    let id = match KafkaClient::new(node)
        .add_feed(&topic, &feed, may_create.then_some(&new), may_close)
        .await?
    {
        Ok(id) => id,
        Err(FeedRefusal::NoTopic) => {
            return Err(FeedError::Denied(
                "the topic does not exist, and no ACL allows CREATE on it",
            ));
        }
        Err(FeedRefusal::TopicExists) => return Err(FeedError::Denied(CLOSES_TOPIC)),
        Err(refusal) => return Err(FeedError::Refused(refusal.to_string())),
    };
    node.timeout(ANSWER_WITHIN, duties::start_feed(&KafkaClient::new(node), id)).await;
    Ok(id)
}

/// Deletes the feed of a topic. The topic stays.
///
/// # Errors
/// See [`FeedError`].
pub async fn delete(node: &LocalNode, topic: &str) -> Result<(), FeedError> {
    let (catalog, users) =
        (KafkaClient::new(node).catalog(true).await?, node.history(None).await?.auth);
    if !may(&users, node, Operation::Write, (ResourceType::Topic, topic)) {
        return Err(FeedError::Denied(
            "to delete a feed needs an ACL that allows WRITE on its topic",
        ));
    }
    let id = feed_to_end(node, &users, catalog.directory(), topic)?;
    Ok(KafkaClient::new(node).delete_feed(id).await?)
}

/// The id of a topic's feed, if the user may delete or replace that feed.
fn feed_to_end(
    node: &LocalNode,
    users: &AuthTable,
    directory: &Directory,
    topic: &str,
) -> Result<u64, FeedError> {
    let feed = directory.feeds().find(|(name, _)| *name == topic);
    let (_, feed) = feed.ok_or_else(|| {
        FeedError::Refused("no feed writes to this topic; see `quorate feed list`".into())
    })?;
    let is_own = node.user().is_some_and(|it| feed.creator.as_ref() == Some(&it.user));
    if !is_own && !may(users, node, Operation::AlterConfigs, (ResourceType::Topic, topic)) {
        return Err(FeedError::Denied(
            "to delete or restart another user's feed needs an ACL that allows ALTER_CONFIGS on its topic",
        ));
    }
    Ok(feed.id)
}

/// The feeds whose topics the user may see, in the order of those; or only that of one topic.
///
/// # Errors
/// See [`FeedError`].
pub async fn list(node: &LocalNode, topic: Option<&str>) -> Result<Vec<FeedSnapshot>, FeedError> {
    // Without a majority, an operator gets what this node knows.
    let has_leader = node.status().await?.leader.is_some();
    let (catalog, users) =
        (KafkaClient::new(node).catalog(has_leader).await?, node.history(None).await?.auth);
    let mut feeds: Vec<_> = catalog.directory().feeds().collect();
    feeds.retain(|(name, _)| {
        topic.is_none_or(|it| it == *name)
            && may(&users, node, Operation::Describe, (ResourceType::Topic, name))
    });
    feeds.stable_sort_by_key(|(name, _)| *name);
    Ok(inspect(node, feeds, true).await)
}

/// Without `is_linearizable` it wakes no idle shard, and a deposed leader may answer.
pub(crate) async fn inspect(
    node: &LocalNode,
    feeds: Vec<(&str, &FeedEntry)>,
    is_linearizable: bool,
) -> Vec<FeedSnapshot> {
    let mut all = Vec::new();
    for (topic, feed) in feeds {
        all.push(status(node, topic, feed, is_linearizable));
    }
    join_all(all).await
}

async fn status(
    node: &LocalNode,
    topic: &str,
    feed: &FeedEntry,
    is_linearizable: bool,
) -> FeedSnapshot {
    let lag = match feed.start.filter(|_| feed.is_live()) {
        None => None,
        Some(start) => {
            Some(match node.timeout(ANSWER_WITHIN, lag(node, feed, start, is_linearizable)).await {
                Some(lag) => lag.map_err(|why| why.to_string()),
                None => Err(
                    "a shard of its keyspace or its topic does not answer; see `quorate status`"
                        .into(),
                ),
            })
        }
    };
    FeedSnapshot { topic: topic.to_owned(), feed: feed.clone(), lag }
}

async fn lag(
    node: &LocalNode,
    feed: &FeedEntry,
    start: i64,
    is_linearizable: bool,
) -> Result<Lag, Interruption> {
    if !feed.is_redis {
        let now = node.status().await?.revision.0;
        let delivered = etcd::delivered(&KafkaClient::new(node), feed.id).await?;
        let changes = now.saturating_sub(delivered.unwrap_or(start)).max(0).unsigned_abs();
        return Ok(Lag { changes, is_copying: delivered.is_none(), ..Lag::default() });
    }
    let lag = quorate_changes::source(node)?.lag(node, feed.id, is_linearizable).await?;
    let is_copying = lag.is_copying || !reset::is_written(&KafkaClient::new(node), feed).await?;
    Ok(Lag { is_copying, ..lag })
}
