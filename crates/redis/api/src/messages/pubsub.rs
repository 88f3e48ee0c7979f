//! `PUBSUB`: what the clients of all nodes subscribe to. Every shard knows the channels and patterns, and the first is asked. A
//! sharded channel is known to its own shard.

use bytes::Bytes;
use quorate_redis::message::{Message, Topic, TopicKind};
use quorate_redis::{Reply, Slot};

use crate::answer::{self, Form};
use crate::keyspace::Keyspace;
use crate::operation::Keyed;
use crate::parse::message::{PATTERN_BYTES_MAX, PATTERN_TOO_LONG};
use crate::parse::words::wrong_arity;
use crate::resp::value::Value;
use crate::router::Pipeline;

pub(crate) async fn respond(keyspace: &dyn Keyspace, request: &[Bytes]) -> Value {
    let name = request[1].to_ascii_lowercase();
    let kind =
        if name.starts_with(b"shard") { TopicKind::ShardChannel } else { TopicKind::Channel };
    let shown = String::from_utf8_lossy(&request[1][..name.len().min(128)]);
    let told = match (&name[..], &request[2..]) {
        (b"channels" | b"shardchannels", pattern @ ([] | [_])) => {
            list(keyspace, kind, pattern.first()).await.map(Value::Array)
        }
        (b"numpat", []) => {
            let patterns = list(keyspace, TopicKind::Pattern, None).await;
            patterns.map(|patterns| Value::Integer(patterns.len() as i64))
        }
        (b"numsub" | b"shardnumsub", channels) => count(keyspace, kind, channels).await,
        (b"numpat", _) => Err(Value::Error(wrong_arity("pubsub|numpat"))),
        (b"channels" | b"shardchannels", _) => Err(Value::error(format!(
            "ERR unknown subcommand or wrong number of arguments for '{shown}'. Try PUBSUB HELP."
        ))),
        _ => Err(Value::error(format!("ERR unknown subcommand '{shown}'. Try PUBSUB HELP."))),
    };
    told.unwrap_or_else(|error| error)
}

/// The names of the topics of a kind.
async fn list(
    keyspace: &dyn Keyspace,
    kind: TopicKind,
    pattern: Option<&Bytes>,
) -> Result<Vec<Value>, Value> {
    if pattern.is_some_and(|pattern| pattern.len() > PATTERN_BYTES_MAX) {
        return Err(Value::error(PATTERN_TOO_LONG));
    }
    let (mut names, mut next_slot) = (Vec::new(), Some(Slot::FIRST));
    while let Some(from) = next_slot {
        let command = Message::List { from, kind, pattern: pattern.cloned() };
        match keyspace.ask(from, command.into()).await {
            Ok(Reply::Keys { keys, next }) => {
                names.extend(keys.into_iter().map(Value::Bulk));
                let next = next.map(|position| position.slot()).filter(|next| *next > from);
                next_slot = next.filter(|_| kind == TopicKind::ShardChannel);
            }
            Ok(refused) => return Err(answer::value(refused, Form::Plain)),
            Err(error) => return Err(answer::unavailable(&error)),
        }
    }
    Ok(names)
}

/// Each channel, followed by the number of its subscribers.
async fn count(keyspace: &dyn Keyspace, kind: TopicKind, names: &[Bytes]) -> Result<Value, Value> {
    let question = |name: &Bytes| {
        Keyed::plain(Message::Count { topic: Topic { kind, name: name.clone() } }.into())
    };
    let mut pipeline = Pipeline::new(names.iter().map(question).collect());
    let mut told = Vec::with_capacity(2 * names.len());
    for name in names {
        match pipeline.next(keyspace).await {
            count @ Value::Integer(_) => told.extend([Value::Bulk(name.clone()), count]),
            error => return Err(error),
        }
    }
    Ok(Value::Array(told))
}
