//! `PUBSUB`: what the clients of all nodes subscribe to. Every shard knows the channels and patterns, and the first is asked. A
//! sharded channel is known to its own shard.

use bytes::Bytes;
use quorate_redis::message::{Message, Topic, TopicKind};
use quorate_redis::{Reply, Slot};

use crate::answer::{self, Form};
use crate::keyspace::Keyspace;
use crate::operation::Keyed;
use crate::parse::message::{self, Query};
use crate::resp::value::Value;
use crate::router::Pipeline;

pub(crate) async fn respond(keyspace: &dyn Keyspace, request: &[Bytes]) -> Value {
    let told = match message::query(request) {
        Ok(Query::List(kind, pattern)) => {
            list(keyspace, kind, pattern).await.map(|names| message::listed(kind, names))
        }
        Ok(Query::Count(kind, names)) => count(keyspace, kind, names).await,
        Err(error) => Err(Value::Error(error)),
    };
    told.unwrap_or_else(|error| error)
}

/// The names of the topics of a kind.
async fn list(
    keyspace: &dyn Keyspace,
    kind: TopicKind,
    pattern: Option<&Bytes>,
) -> Result<Vec<Value>, Value> {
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
