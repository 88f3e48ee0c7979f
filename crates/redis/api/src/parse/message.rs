//! `PUBLISH` and `PUBSUB`. Subscriptions concern the connection: see `session/subscriptions.rs`.

use bytes::Bytes;
use quorate_redis::command::KEY_BYTES_MAX;
use quorate_redis::message::{Message, Publication, TopicKind};

use super::words::{Parsed, Request, wrong_arity};
use crate::operation::Keyed;
use crate::resp::value::Value;

/// The longest pattern: each message is matched against it.
pub(crate) const PATTERN_BYTES_MAX: usize = 1024;
pub(crate) const PATTERN_TOO_LONG: &str = "ERR a pattern for channels has at most 1024 bytes";
pub(crate) const CHANNEL_TOO_LONG: &str = "ERR a channel has at most 32768 bytes";

/// What `PUBSUB` asks for.
pub(crate) enum Query<'a> {
    /// The topics of a kind that match a pattern.
    List(TopicKind, Option<&'a Bytes>),
    /// The number of subscribers of each channel.
    Count(TopicKind, &'a [Bytes]),
}

pub(crate) fn publish(request: &Request) -> Parsed {
    let (channel, payload) = (request.word(1), request.word(2));
    if channel.len() > KEY_BYTES_MAX {
        return Err(CHANNEL_TOO_LONG.into());
    }
    let is_sharded = request.name == "spublish";
    let message = Publication { channel, payload, is_sharded, stamp: None };
    Ok(Keyed::plain(Message::Publish(message).into()))
}

pub(crate) fn query(request: &[Bytes]) -> Parsed<Query<'_>> {
    let name = request[1].to_ascii_lowercase();
    let kind =
        if name.starts_with(b"shard") { TopicKind::ShardChannel } else { TopicKind::Channel };
    let wrong = match (&name[..], &request[2..]) {
        (b"channels" | b"shardchannels", [pattern]) if pattern.len() > PATTERN_BYTES_MAX => {
            return Err(PATTERN_TOO_LONG.into());
        }
        (b"channels" | b"shardchannels", pattern @ ([] | [_])) => {
            return Ok(Query::List(kind, pattern.first()));
        }
        (b"numpat", []) => return Ok(Query::List(TopicKind::Pattern, None)),
        (b"numsub" | b"shardnumsub", channels) => return Ok(Query::Count(kind, channels)),
        (b"numpat", _) => return Err(wrong_arity("pubsub|numpat")),
        (b"channels" | b"shardchannels", _) => {
            "unknown subcommand or wrong number of arguments for"
        }
        _ => "unknown subcommand",
    };
    let shown = String::from_utf8_lossy(&request[1][..name.len().min(128)]);
    Err(format!("ERR {wrong} '{shown}'. Try PUBSUB HELP.").into())
}

/// The reply to [`Query::List`]. Patterns are only counted.
pub(crate) fn listed(kind: TopicKind, names: Vec<Value>) -> Value {
    if kind == TopicKind::Pattern {
        Value::Integer(names.len() as i64)
    } else {
        Value::Array(names)
    }
}
