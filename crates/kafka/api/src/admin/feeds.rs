//! The handlers of the commands on change feeds.

use quorate_admin::command::{Command, CommandCall, CommandError};
use quorate_admin::wire;
use quorate_feed::{FeedError, FeedSnapshot, NewFeed};
use quorate_frontend::node_client::NodeClient;
use quorate_multiraft::directory::{RANGE_KEYSPACE, SLOT_KEYSPACE};

/// Creates or restarts a feed.
pub(super) async fn create(
    call: &CommandCall<'_>,
    request: wire::CreateFeedRequest,
) -> Result<wire::CreateFeedResponse, CommandError> {
    if ![RANGE_KEYSPACE, SLOT_KEYSPACE].contains(&request.keyspace.as_str()) {
        return Err(CommandError::Invalid("the keyspace of a feed is etcd or redis".into()));
    }
    let new = NewFeed {
        topic: request.topic,
        partitions: Some(request.partitions).filter(|it| *it > 0),
        is_redis: request.keyspace == SLOT_KEYSPACE,
        redis_user: call.redis_user.map(str::to_owned),
        prefix: request.prefix,
        has_contents: request.has_contents,
        backlog_max: Some(request.backlog_max).filter(|it| *it > 0),
        is_restart: call.command == Command::FeedRestart,
    };
    Ok(wire::CreateFeedResponse {
        id: quorate_feed::create(call.node, new).await.map_err(command_error)?,
    })
}

pub(super) async fn delete(
    node: &NodeClient,
    request: wire::DeleteFeedRequest,
) -> Result<wire::DeleteFeedResponse, CommandError> {
    quorate_feed::delete(node, &request.topic).await.map_err(command_error)?;
    Ok(wire::DeleteFeedResponse {})
}

pub(super) async fn list(
    node: &NodeClient,
    request: wire::FeedsRequest,
) -> Result<wire::FeedsResponse, CommandError> {
    let topic = Some(request.topic.as_str()).filter(|it| !it.is_empty());
    let feeds = quorate_feed::list(node, topic).await.map_err(command_error)?;
    Ok(wire::FeedsResponse { feeds: feeds.into_iter().map(feed).collect() })
}

/// The name of a feed's keyspace.
pub(super) fn keyspace_of(status: &FeedSnapshot) -> &'static str {
    if status.feed.is_redis { SLOT_KEYSPACE } else { RANGE_KEYSPACE }
}

fn feed(status: FeedSnapshot) -> wire::Feed {
    let (state, keyspace) = (status.state().into(), keyspace_of(&status).into());
    let error = status.error().unwrap_or_default();
    let FeedSnapshot { topic, feed, lag } = status;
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

fn command_error(error: FeedError) -> CommandError {
    match error {
        FeedError::Invalid(why) => CommandError::Invalid(why),
        FeedError::Refused(why) => CommandError::Refused(why),
        FeedError::Denied(_) => CommandError::Denied(error.to_string()),
        FeedError::Node(error) => error.into(),
    }
}
