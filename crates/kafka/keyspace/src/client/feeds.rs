//! Changes of feeds.

use quorate_duties::event_loops::ClusterView;
use quorate_kafka_catalog::{
    FeedDirectory, FeedEntry, FeedRefusal, NewTopic, TOPIC_PREFIX, TopicDirectory,
};
use quorate_multiraft::directory::Directory;
use quorate_root::error::Error;
use quorate_root::levels::{FEED_RESTARTS, KAFKA_TRANSACTIONS};

use super::TopicError;
use super::changes::{draw_topic_id, with_coordinators, with_deletions};
use crate::KafkaClient;

impl KafkaClient {
    /// Adds a feed, and returns its id. With `new` the same change creates the topic, unless it exists.
    /// A topic that exists is refused unless the caller `may_close` it to producers.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn add_feed(
        &self,
        topic: &str,
        feed: &FeedEntry,
        new: Option<&NewTopic>,
        may_close: bool,
    ) -> Result<Result<u64, FeedRefusal>, TopicError> {
        let id = draw_topic_id(self);
        self.change(|cluster: &ClusterView| {
            super::changes::check_fence(cluster)?;
            let directory = with_coordinators(cluster)?;
            if cluster.level < KAFKA_TRANSACTIONS.0 {
                return Err(Error::Unsupported("a feed before all members run this version").into());
            }
            if feed.replaces != 0 && cluster.level < FEED_RESTARTS.0 {
                return Err(Error::Unsupported(
                    "the restart of a feed before all members run this version",
                )
                .into());
            }
            if !may_close && directory.topic(topic).is_some_and(|it| it.feed.is_none()) {
                return Ok((None, Err(FeedRefusal::TopicExists)));
            }
            let next = match new.filter(|_| directory.topic(topic).is_none()) {
                Some(new) => with_deletions(cluster).create_topic(new, id, &cluster.members)?,
                None => directory.successor().with_chosen_count(&format!("{TOPIC_PREFIX}{topic}")),
            };
            self.check_capacity(cluster, &next)?;
            Ok(match next.with_feed(topic, feed) {
                Ok((next, id)) => (Some(next), Ok(id)),
                Err(refusal) => (None, Err(refusal)),
            })
        })
        .await
    }

    /// Deletes a feed for a client.
    ///
    /// # Errors
    /// As [`KafkaClient::change_feeds`]; also if the cluster is fenced.
    pub async fn delete_feed(&self, id: u64) -> Result<(), Error> {
        let changed = self.change(|cluster: &ClusterView| {
            super::changes::check_fence(cluster)?;
            Ok((cluster.directory.delete_feed(id), ()))
        });
        changed.await.map_err(node_error)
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
        changed.await.map_err(node_error)
    }
}

fn node_error(error: TopicError) -> Error {
    match error {
        TopicError::Node(error) => error,
        TopicError::Refused(_) | TopicError::NotReady => Error::NoLeader,
    }
}
