//! A connection's subscriptions, and how what it has subscribed to is pushed to it.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use quorate_redis::Command;
use quorate_redis::command::KEY_BYTES_MAX;
use quorate_redis::message::{Topic, TopicKind};

use super::hub::Hub;
use super::inbox::{End, Push};
use super::lock;
use super::tracking::Tracking;
use crate::access::Access;
use crate::answer;
use crate::clients::Client;
use crate::output::Output;
use crate::parse::message::CHANNEL_TOO_LONG;
use crate::parse::{ErrorText, Keyed};
use crate::resp::value::{Resp, Value};
use crate::session::{Port, Session};
use crate::table::Spec;

/// The longest pattern: each message is matched against it.
pub(super) const PATTERN_BYTES_MAX: usize = 1024;
pub(super) const PATTERN_TOO_LONG: &str = "ERR a pattern for channels has at most 1024 bytes";

/// What a connection subscribes to. That ends when this is dropped.
pub(crate) struct Subscriber {
    hub: Arc<Hub>,
    client: Arc<Client>,
    /// Channels and patterns. A client is told their number apart from that of its sharded channels.
    topics: BTreeSet<Topic>,
    sharded: BTreeSet<Topic>,
    pub(super) tracking: Option<Box<Tracking>>,
}

/// One of the six commands that begin or end subscriptions.
#[derive(Clone, Copy)]
pub(crate) struct Subscription {
    name: &'static str,
    kind: TopicKind,
    begins: bool,
}

impl Subscription {
    /// The command with this name, if it is one of them.
    pub(crate) fn named(name: &'static str) -> Option<Self> {
        let kind = match name {
            "subscribe" | "unsubscribe" => TopicKind::Channel,
            "psubscribe" | "punsubscribe" => TopicKind::Pattern,
            "ssubscribe" | "sunsubscribe" => TopicKind::ShardChannel,
            _ => return None,
        };
        Some(Subscription { name, kind, begins: !name.ends_with("unsubscribe") })
    }

    /// What a client is told of each topic: the command, the topic, and how many subscriptions it has then.
    fn confirmation(self, topic: Option<Bytes>, count: usize) -> Value {
        let topic = topic.map_or(Value::Null, Value::Bulk);
        Value::Push(vec![Value::bulk(self.name), topic, Value::Integer(count as i64)])
    }
}

impl Subscriber {
    pub(crate) fn new(hub: Arc<Hub>, client: Arc<Client>) -> Self {
        Subscriber {
            hub,
            client,
            topics: BTreeSet::new(),
            sharded: BTreeSet::new(),
            tracking: None,
        }
    }

    /// Whether the connection has a subscription or tracks keys.
    pub(crate) fn is_active(&self) -> bool {
        !self.topics.is_empty() || !self.sharded.is_empty() || self.tracking.is_some()
    }

    fn of_kind(&mut self, kind: TopicKind) -> &mut BTreeSet<Topic> {
        if kind == TopicKind::ShardChannel { &mut self.sharded } else { &mut self.topics }
    }

    pub(super) fn stop_tracking(&mut self) {
        if self.tracking.take().is_some() {
            lock(&self.hub.readers).remove(self.client.id);
            self.hub.unsubscribe(&self.client, &[Topic::CHANGES].into());
        }
    }

    /// Ends all subscriptions. Returns the version of the hub that is without them.
    pub(crate) fn leave(&mut self) -> u64 {
        self.stop_tracking();
        self.topics.append(&mut self.sharded);
        self.hub.unsubscribe(&self.client, &std::mem::take(&mut self.topics))
    }

    /// The same for `RESET`. Waits until publishers do not count the client any more.
    pub(crate) async fn reset(&mut self) {
        let version = self.leave();
        self.client.inbox.clear();
        // A shard that does not answer drops the subscriptions by itself.
        let _ = self.hub.confirmation(version).await;
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.leave();
    }
}

impl Session {
    /// Whether the client can't tell replies from messages, and so may send only a few commands.
    pub(super) fn is_in_subscriber_mode(&self) -> bool {
        let Subscriber { topics, sharded, .. } = &self.subscriber;
        self.resp == Resp::V2 && !(topics.is_empty() && sharded.is_empty())
    }

    /// What a request is answered because the connection is in subscriber mode.
    pub(crate) fn answer_subscriber(&self, spec: &Spec, request: &[Bytes]) -> Option<Value> {
        if !self.is_in_subscriber_mode() || Subscription::named(spec.name).is_some() {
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

    /// Carries out a command that begins or ends subscriptions, and adds its replies to the output.
    pub(crate) async fn change_subscriptions(
        &mut self,
        command: Subscription,
        names: &[Bytes],
        output: &mut Output,
    ) -> io::Result<()> {
        let replies = match self.topics_named(command, names) {
            Ok(topics) if command.begins => self.subscribe(command, topics).await,
            Ok(topics) => {
                let replies = self.unsubscribe(command, topics).await;
                // No message follows the reply that ends its subscription.
                self.push(output).await?;
                replies
            }
            Err(error) => vec![Value::Error(error)],
        };
        for reply in replies {
            output.put(&reply, self.resp).await?;
        }
        Ok(())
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
            self.check_slots(&Keyed::plain(Command::Exists { keys: names.to_vec() }))?;
        }
        let topic = |name: &Bytes| Topic { kind: command.kind, name: Bytes::copy_from_slice(name) };
        Ok(names.iter().map(topic).collect())
    }

    async fn subscribe(&mut self, command: Subscription, topics: Vec<Topic>) -> Vec<Value> {
        let hub = self.service.hub.clone();
        let own = self.subscriber.of_kind(command.kind);
        let mut count = own.len();
        let mut new: BTreeSet<Topic> =
            topics.iter().filter(|it| !own.contains(it)).cloned().collect();
        let version = match hub.subscribe(&self.client, &new) {
            Ok(version) => version,
            Err(error) => return vec![Value::Error(error)],
        };
        own.extend(new.iter().cloned());
        if let Err(error) = hub.confirmation(version).await {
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
        let (mut ended, mut replies) = (BTreeSet::new(), Vec::new());
        for topic in topics {
            ended.extend(own.take(&topic));
            replies.push(command.confirmation(Some(topic.name), own.len()));
        }
        let version = self.service.hub.unsubscribe(&self.client, &ended);
        // A shard that does not answer drops the subscriptions by itself.
        let _ = self.service.hub.confirmation(version).await;
        replies
    }

    /// Adds the pushes that wait now to the output.
    ///
    /// # Errors
    /// If the client has left too much unread, or the connection breaks.
    pub(crate) async fn push(&mut self, output: &mut Output) -> io::Result<()> {
        let client = self.client.clone();
        let overflow = || {
            tracing::info!(client = client.id, "closes a subscriber that does not read");
            Err(io::Error::other("the client does not read its messages"))
        };
        for _ in 0..=client.inbox.len() {
            let next = match client.inbox.take() {
                Ok(Some(push)) if !self.access.is_confirmed() => {
                    restrict(push, &self.access).await.map(Some)
                }
                next => next,
            };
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
                    (self.is_over, self.blocked) = (true, None);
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
        Push::Message(..) => access.confirm().await.map(|()| push).map_err(|_| End::Gap),
        Push::Invalidation(_) => Ok(Push::Invalidation(None)),
        Push::Redirected(_) => Ok(Push::Redirected(None)),
    }
}
