//! `SUBSCRIBE` and the like, and pushing messages to the client.

use std::io;

use bytes::{Bytes, BytesMut};
use quorate_core::SortedSet;
use quorate_redis::Command;
use quorate_redis::command::KEY_BYTES_MAX;
use quorate_redis::message::{Topic, TopicKind};

use super::state::Session;
use crate::access::Access;
use crate::answer;
use crate::commands::spec::{Parser, Spec};
use crate::inbox::{End, Push};
use crate::operation::{Keyed, Local};
use crate::output::Output;
use crate::parse::message::{CHANNEL_TOO_LONG, PATTERN_BYTES_MAX, PATTERN_TOO_LONG};
use crate::port::Port;
use crate::resp::value::{ErrorText, Value};

/// One of the six commands that begin or end subscriptions.
#[derive(Clone, Copy)]
pub(super) struct Subscription {
    pub(super) name: &'static str,
    pub(super) kind: TopicKind,
    pub(super) begins: bool,
}

impl Subscription {
    /// What a client is told of each topic: the command, the topic, and how many subscriptions it has then.
    fn confirmation(self, topic: Option<Bytes>, count: usize) -> Value {
        let topic = topic.map_or(Value::Null, Value::Bulk);
        Value::Push(vec![Value::bulk(self.name), topic, Value::Integer(count as i64)])
    }
}

impl Session {
    /// What a request is answered because the connection is in subscriber mode.
    pub(crate) fn answer_subscriber(&self, spec: &Spec, request: &[Bytes]) -> Option<Value> {
        if !self.is_in_subscriber_mode()
            || matches!(spec.parser, Parser::Session(Local::Subscribe(_) | Local::Unsubscribe(_)))
        {
            return None;
        }
        let name = match (spec.name, request) {
            ("ping", [_] | [_, _]) => {
                let text = request.get(1).cloned().unwrap_or_default();
                return Some(Value::Array(vec![Value::bulk("pong"), Value::Bulk(text)]));
            }
            ("ping" | "quit" | "reset", _) => return None,
            ("client" | "cluster" | "command" | "config" | "object" | "pubsub", [_, which, ..]) => {
                let which = String::from_utf8_lossy(&which[..which.len().min(128)]).to_lowercase();
                format!("{}|{which}", spec.name)
            }
            (name, _) => name.to_owned(),
        };
        let allowed = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed";
        Some(Value::error(format!("ERR Can't execute '{name}': {allowed} in this context")))
    }

    /// Carries out a command that begins or ends subscriptions, and returns its replies, encoded.
    pub(super) async fn change_subscriptions(
        &mut self,
        command: Subscription,
        names: &[Bytes],
    ) -> Value {
        self.subscriber.change.get_or_insert_with(|| self.service.hub.changes.begin());
        let replies = match self.topics_named(command, names) {
            Ok(topics) if command.begins => self.subscribe(command, topics).await,
            Ok(topics) => self.unsubscribe(command, topics).await,
            Err(error) => vec![Value::Error(error)],
        };
        let mut encoded = BytesMut::new();
        for reply in replies {
            reply.encode(self.resp, &mut encoded);
        }
        Value::Raw(encoded.freeze())
    }

    /// Waits for the [changes](crate::messages::changes) of other connections. A subscriber would wait for its own.
    pub(super) async fn await_subscribers(&self) {
        let changes = &self.service.hub.changes;
        if !changes.is_empty() && self.subscriber.is_passive() {
            Box::pin(changes.await_earlier()).await;
        }
    }

    fn topics_named(
        &self,
        command: Subscription,
        names: &[Bytes],
    ) -> Result<Vec<Topic>, ErrorText> {
        let (bytes_max, too_long) = match command.kind {
            TopicKind::Pattern => (PATTERN_BYTES_MAX, PATTERN_TOO_LONG),
            _ => (KEY_BYTES_MAX, CHANNEL_TOO_LONG),
        };
        if names.iter().any(|name| name.len() > bytes_max) {
            return Err(too_long.into());
        }
        if command.kind == TopicKind::ShardChannel && command.begins && self.port == Port::Cluster {
            self.check_keys(&Keyed::plain(Command::Exists { keys: names.to_vec() }))?;
        }
        let topic = |name: &Bytes| Topic { kind: command.kind, name: Bytes::copy_from_slice(name) };
        Ok(names.iter().map(topic).collect())
    }

    async fn subscribe(&mut self, command: Subscription, topics: Vec<Topic>) -> Vec<Value> {
        let hub = self.service.hub.clone();
        let own = self.subscriber.of_kind(command.kind);
        let mut count = own.len();
        let mut new: SortedSet<Topic> =
            topics.iter().filter(|it| !own.contains(it)).cloned().collect();
        let version = match hub.subscribe(&self.client, &new) {
            Ok(version) => version,
            Err(error) => return vec![Value::Error(error)],
        };
        own.extend(new.iter().cloned());
        if let Err(error) = hub.confirmation(version, &new).await {
            own.retain(|topic| !new.contains(topic));
            hub.unsubscribe(&self.client, &new);
            if self.subscriber.topics.is_empty() && self.subscriber.sharded.is_empty() {
                self.client.inbox.drop_messages();
            }
            return vec![answer::unavailable(&error)];
        }
        let confirm = |topic: Topic| {
            count += usize::from(new.remove(&topic));
            command.confirmation(Some(topic.name), count)
        };
        topics.into_iter().map(confirm).collect()
    }

    async fn unsubscribe(&mut self, command: Subscription, mut topics: Vec<Topic>) -> Vec<Value> {
        let own = self.subscriber.of_kind(command.kind);
        if topics.is_empty() {
            topics.extend(own.iter().filter(|topic| topic.kind == command.kind).cloned());
        }
        if topics.is_empty() {
            return vec![command.confirmation(None, own.len())];
        }
        let (mut ended, mut replies) = (SortedSet::new(), Vec::new());
        for topic in topics {
            if own.remove(&topic) {
                ended.insert(topic.clone());
            }
            replies.push(command.confirmation(Some(topic.name), own.len()));
        }
        let version = self.service.hub.unsubscribe(&self.client, &ended);
        self.service.hub.await_end(version, &ended).await;
        replies
    }

    /// Adds the pushes that wait now to the output.
    ///
    /// # Errors
    /// If the client has left too much unread, or the connection breaks.
    pub(crate) async fn push(&mut self, output: &mut Output) -> io::Result<()> {
        let client = self.client.clone();
        let overflow = || {
            tracing::info!(client = client.id, "closes a subscriber or monitor that does not read");
            Err(io::Error::other("the client does not read its messages"))
        };
        let mut messages = self.invalidate_before_messages(output).await?;
        for _ in 0..=client.inbox.size().0 {
            self.refresh_rights();
            if self.is_over {
                break;
            }
            let next = match client.inbox.take(messages > 0) {
                Ok(Some(push)) if !self.access.is_confirmed() => {
                    restrict(push, &self.access).await.map(Some)
                }
                next => next,
            };
            messages -= usize::from(matches!(next, Ok(Some(Push::Message(..)))));
            let value = match next {
                Ok(Some(push)) => self.value_of(push),
                Ok(None) => break,
                Err(End::Overflow) => return overflow(),
                Err(End::Gap) => {
                    tracing::info!(
                        client = client.id,
                        "closes a subscriber that may miss messages"
                    );
                    self.subscriber.leave();
                    self.is_over = true;
                    break;
                }
            };
            let Some(value) = value else { continue };
            tokio::select! {
                biased;
                put = output.put(&value, self.resp) => put?,
                () = client.inbox.overflow() => return overflow(),
            }
        }
        Ok(())
    }

    fn value_of(&mut self, push: Push) -> Option<Value> {
        let (shared, pattern) = match push {
            Push::Message(shared, pattern) => (shared, pattern),
            Push::Invalidation(key) => return self.invalidation(key),
            Push::Redirected(key) => return self.redirected(key),
            Push::Monitored(line) => return self.is_monitoring().then_some(Value::Raw(line)),
        };
        let message = &shared.message;
        let kind = match (&pattern, message.is_sharded) {
            (Some(_), _) => "pmessage",
            (None, true) => "smessage",
            (None, false) => "message",
        };
        let kind = Bytes::from_static(kind.as_bytes());
        let words =
            [Some(kind), pattern, Some(message.channel.clone()), Some(message.payload.clone())];
        Some(Value::Push(words.into_iter().flatten().map(Value::Bulk).collect()))
    }
}

/// What a connection gets of a push while its access is not confirmed. A message waits for the confirmation. An invalidation
/// must not wait, so it names no key and flushes the whole cache.
async fn restrict(push: Push, access: &Access) -> Result<Push, End> {
    match push {
        Push::Message(..) | Push::Monitored(_) => {
            access.confirm().await.map(|()| push).map_err(|_| End::Gap)
        }
        Push::Invalidation(_) => Ok(Push::Invalidation(None)),
        Push::Redirected(_) => Ok(Push::Redirected(None)),
    }
}
