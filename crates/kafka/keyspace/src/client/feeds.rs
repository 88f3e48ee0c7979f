//! Changes of feeds, and compactions that feeds have put off.

use std::time::Duration;

use quorate_duties::event_loops::ClusterView;
use quorate_kv::request::Revision;
use quorate_multiraft::ROOT;
use quorate_multiraft::directory::{Directory, Feed, FeedRefusal, NewTopic, TOPIC_PREFIX};
use quorate_root::error::Error;
use quorate_root::levels::KAFKA_TRANSACTIONS;
use tokio::time::{Instant, sleep};

use super::TopicError;
use super::changes::{draw_topic_id, with_coordinators};
use crate::KafkaClient;

/// How often a client that waits for a compaction checks.
const CHECK_EVERY: Duration = Duration::from_millis(20);

impl KafkaClient {
    /// Adds a feed, and returns its id. With `new` the same change creates the topic, unless it exists.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn add_feed(
        &self,
        topic: &str,
        feed: &Feed,
        new: Option<&NewTopic>,
    ) -> Result<Result<u64, FeedRefusal>, TopicError> {
        let id = draw_topic_id(self);
        self.change(|cluster: &ClusterView| {
            let directory = with_coordinators(cluster)?;
            if cluster.level < KAFKA_TRANSACTIONS.0 {
                return Err(Error::Unsupported("a feed before all members run this version").into());
            }
            let next = match new.filter(|_| directory.topic(topic).is_none()) {
                Some(new) => directory.create_topic(new, id, &cluster.members)?,
                None => directory.successor().with_chosen_count(&format!("{TOPIC_PREFIX}{topic}")),
            };
            Ok(match next.with_feed(topic, feed) {
                Ok((next, id)) => (Some(next), Ok(id)),
                Err(refusal) => (None, Err(refusal)),
            })
        })
        .await
    }

    /// Commits the directory that `change` makes from the newest one, and returns whether it has made one.
    ///
    /// # Errors
    /// See [`LocalNode`](quorate_duties::LocalNode).
    pub async fn change_feeds(
        &self,
        change: impl Fn(&Directory) -> Option<Directory>,
    ) -> Result<bool, Error> {
        let changed = self.change(|cluster: &ClusterView| {
            let next = change(&cluster.directory);
            let is_change = next.is_some();
            Ok((next, is_change))
        });
        changed.await.map_err(|error| match error {
            TopicError::Node(error) => error,
            TopicError::Refused(_) | TopicError::NotReady => Error::NoLeader,
        })
    }

    /// To be called after root has accepted a compaction. If a feed has put that off, it is noted for root's leader, and awaited
    /// for at most `patience`. Returns whether it is made.
    ///
    /// # Errors
    /// See [`LocalNode`](quorate_duties::LocalNode).
    pub async fn follow_compaction(
        &self,
        revision: Revision,
        patience: Duration,
    ) -> Result<bool, Error> {
        if self.status().await?.compact_revision >= revision {
            return Ok(true);
        }
        self.change_feeds(|directory| directory.defer_compaction(revision.0)).await?;
        if self.catalog(true).await?.directory().deferred_compaction() < revision.0 {
            // There was never a feed, so only this node's status is behind.
            return Ok(true);
        }
        let deadline = Instant::now() + patience;
        while self.status().await?.compact_revision < revision {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            sleep(CHECK_EVERY).await;
        }
        Ok(true)
    }

    /// To be called after a physical compaction is made. Root has not waited for the garbage of one that a feed had put off.
    ///
    /// # Errors
    /// See [`LocalNode`](quorate_duties::LocalNode).
    pub async fn finish_physical_compaction(&self) -> Result<(), Error> {
        if self.catalog(false).await?.directory().feeds_version() > 0 {
            let replicas = self.replicas().await?;
            if let Some(root) = replicas.iter().find(|it| it.info.group == ROOT) {
                root.await_collection().await;
            }
        }
        Ok(())
    }
}
