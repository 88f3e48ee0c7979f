//! The handlers of the commands on change feeds.

use bytes::Bytes;
use prost::Message as _;
use quorate_etcd_proto::shards as wire;
use quorate_feed::{FeedError, NewFeed, Status};
use quorate_frontend::node_client::NodeClient;
use quorate_multiraft::directory::{RANGE_KEYSPACE, SLOT_KEYSPACE};

/// The prefix of the Redis keys that a request to create a feed would read.
pub(crate) fn redis_prefix(message: Bytes) -> Option<Bytes> {
    let request = wire::CreateFeedRequest::decode(message).ok()?;
    (request.keyspace == SLOT_KEYSPACE).then_some(request.prefix)
}

pub(crate) async fn create(
    node: &NodeClient,
    redis_user: Option<&str>,
    request: wire::CreateFeedRequest,
) -> Result<wire::CreateFeedResponse, FeedError> {
    if ![RANGE_KEYSPACE, SLOT_KEYSPACE].contains(&request.keyspace.as_str()) {
        return Err(FeedError::Invalid("the keyspace of a feed is etcd or redis".into()));
    }
    let new = NewFeed {
        topic: request.topic,
        partitions: Some(request.partitions).filter(|it| *it > 0),
        is_redis: request.keyspace == SLOT_KEYSPACE,
        redis_user: redis_user.map(str::to_owned),
        prefix: request.prefix,
        has_contents: request.has_contents,
        backlog_max: Some(request.backlog_max).filter(|it| *it > 0),
    };
    Ok(wire::CreateFeedResponse { id: quorate_feed::create(node, new).await? })
}

pub(crate) async fn delete(
    node: &NodeClient,
    request: wire::DeleteFeedRequest,
) -> Result<wire::DeleteFeedResponse, FeedError> {
    quorate_feed::delete(node, &request.topic).await.map(|()| wire::DeleteFeedResponse {})
}

pub(crate) async fn list(
    node: &NodeClient,
    request: wire::FeedsRequest,
) -> Result<wire::FeedsResponse, FeedError> {
    let topic = Some(request.topic.as_str()).filter(|it| !it.is_empty());
    let feeds = quorate_feed::list(node, topic).await?;
    Ok(wire::FeedsResponse { feeds: feeds.into_iter().map(feed).collect() })
}

/// The name of a feed's keyspace.
pub(crate) fn keyspace_of(status: &Status) -> &'static str {
    if status.feed.is_redis { SLOT_KEYSPACE } else { RANGE_KEYSPACE }
}

fn feed(status: Status) -> wire::Feed {
    let (state, keyspace) = (status.state().into(), keyspace_of(&status).into());
    let error = status.error().unwrap_or_default();
    let Status { topic, feed, lag } = status;
    let known = lag.and_then(Result::ok).unwrap_or_default();
    wire::Feed {
        id: feed.id,
        topic,
        keyspace,
        prefix: feed.prefix,
        has_contents: feed.has_contents,
        partitions: feed.partitions,
        state,
        lag: known.changes,
        backlog: if feed.is_redis { known.bytes } else { known.changes },
        backlog_max: feed.backlog_max,
        error,
    }
}
