//! Change feeds: the changes of etcd or Redis keys as a topic.

use crate::client::{BoxFuture, Client};
use crate::error::ClientError;
use crate::proto::shards::{CreateFeedRequest, DeleteFeedRequest, Feed, FeedsRequest};

impl Client {
    /// Creates a feed, and returns its id. It has all changes from when its state is no longer `starting`.
    pub fn create_feed(
        &self,
        request: CreateFeedRequest,
    ) -> BoxFuture<'_, Result<u64, ClientError>> {
        Box::pin(async move { Ok(self.admin_create_feed(request).await?.id) })
    }

    /// Replaces the feed of a topic with one that begins with a `reset` record and the contents, and returns the new id. The
    /// request must name the feed's keyspace and prefix.
    pub fn restart_feed(
        &self,
        request: CreateFeedRequest,
    ) -> BoxFuture<'_, Result<u64, ClientError>> {
        Box::pin(async move { Ok(self.admin_restart_feed(request).await?.id) })
    }

    /// Lists the feeds with their lag, or only the feed of one topic.
    pub fn feeds(&self, topic: Option<&str>) -> BoxFuture<'_, Result<Vec<Feed>, ClientError>> {
        let request = FeedsRequest { topic: topic.unwrap_or_default().to_owned() };
        Box::pin(async move { Ok(self.admin_feeds(request).await?.feeds) })
    }

    /// Deletes the feed of a topic. The topic stays.
    pub fn delete_feed(&self, topic: &str) -> BoxFuture<'_, Result<(), ClientError>> {
        let request = DeleteFeedRequest { topic: topic.to_owned() };
        Box::pin(async move { self.admin_delete_feed(request).await.map(|_| ()) })
    }
}
