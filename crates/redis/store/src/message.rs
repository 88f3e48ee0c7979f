//! Commands on channels and notifications, and what a shard tells the nodes that listen to it. See [`feed`](crate::feed) for how
//! a shard keeps that.

use bytes::Bytes;
use quorate_core::{NodeId, SortedMap};

use crate::extended::{Extended, Family};
use crate::notification::Setting;
use crate::publish_order::Stamp;
use crate::reply::Reply;
use crate::slot::Slot;

/// The most bytes of topics that the clients of one node subscribe to, as [`Topic::bytes`] counts them. They fit into a request.
pub const TOPICS_BYTES_MAX: usize = 16 << 20;

/// A command on channels and notifications.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Sends a message, and answers how many subscriptions get it. Only the leader knows them, so only its reply is right.
    Publish(Publication),
    /// Answers how many clients subscribe to a topic.
    Count {
        /// The topic.
        topic: Topic,
    },
    /// Answers the names of the topics that clients subscribe to, as [`Reply::Keys`](crate::Reply::Keys).
    List {
        /// A slot of the shard. The reply says where the next shard begins.
        from: Slot,
        /// Of which kind.
        kind: TopicKind,
        /// Which names, if not all: see [`crate::pattern`].
        pattern: Option<Bytes>,
    },
    /// Asks for events: see [`Store::listen`](crate::Store::listen).
    Listen(Listen),
    /// Answers which keyspace notifications a shard sends: see [`Setting::from_reply`].
    Notify {
        /// A slot of the shard.
        slot: Slot,
        /// A setting that the shard takes first, unless it has a greater one.
        offer: Option<Setting>,
    },
    /// Says who makes the changes of the commands that follow in its batch or transaction.
    Sign {
        /// A number that the client's node has chosen; not 0.
        author: u64,
    },
    /// Replaces the shard's audience.
    Enroll {
        /// The new audience.
        audience: Audience,
    },
    /// Does nothing. A new leader refuses it until the audience has the messages of earlier terms.
    AwaitListeners,
}

/// The nodes that listen to a shard, or lately did. It is a part of the replicated state, and a split copies it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Audience {
    /// Each node in order, and whether it tracks keys.
    pub(crate) members: Vec<(u64, bool)>,
}

/// A place among the events of a shard. It is the same on all replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor {
    /// The last entry of the log whose events are all before this place.
    pub entry: u64,
    /// How many messages and notifications of the next entry are before it. Not all replicas note changes, so those do not count.
    pub messages: u64,
}

/// A message on a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    /// The channel.
    pub channel: Bytes,
    /// What is sent.
    pub payload: Bytes,
    /// Whether the channel is in a slot, like a key. Any shard takes a message on another channel.
    pub is_sharded: bool,
    /// Its place among its publisher's messages. None for a notification, and below feature level 9.
    pub stamp: Option<Stamp>,
}

/// Something that a client subscribes to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Topic {
    /// What the name stands for.
    pub kind: TopicKind,
    /// The channel or the pattern.
    pub name: Bytes,
}

/// See [`Topic`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicKind {
    /// The changes of all keys. It has no name.
    Changes,
    /// A channel.
    Channel,
    /// All channels that match a pattern.
    Pattern,
    /// A channel that is in a slot.
    ShardChannel,
}

/// Tells one registration of a listener from all others of the shard: the leader's term, and a number within it.
pub type Registration = (u64, u64);

/// A node's request for the events of a shard. It may arrive twice, or late.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listen {
    /// The first slot of the shard.
    pub slot: Slot,
    /// A random number that names the listener.
    pub listener: u64,
    /// Rises with each request of the listener.
    pub number: u64,
    /// What the shard has answered before. Without it, the listener is registered.
    pub registration: Option<Registration>,
    /// The entry of the log up to which the listener has had all messages, if it has listened before.
    pub complete_upto: Option<u64>,
    /// The place up to which it has had all events. A registration replays the later ones. None below feature level 21.
    pub cursor: Option<Cursor>,
    /// The [origin](Lineage::origin) of the shard that those places belong to, once a delivery has named it.
    pub origin: Option<u32>,
    /// How many events of this registration it has received.
    pub received: u64,
    /// How many clients subscribe to each topic: all topics when it registers, and later those that have changed.
    pub topics: Vec<(Topic, u64)>,
}

/// The answer to [`Listen`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// What the next request is to bring.
    pub registration: Registration,
    /// The last slot of the shard. It is lower after a split, once the listener has the events from before the split.
    pub last: Slot,
    /// Whether a message may have been published before the registration, and is neither replayed nor told as [`Event::Missed`].
    pub has_missed: bool,
    /// Whether the listener may have missed keyspace notifications before the registration.
    pub notifies: bool,
    /// The entry of the log up to which the listener now has all messages. It is 0 if more events wait, or if
    /// the listener [awaits](crate::feed::Feed::await_transactions) those of a prepared transaction.
    pub complete_upto: u64,
    /// The events that follow those that were received.
    pub events: Vec<Event>,
    /// The place behind these events, and whether the registration began at the listener's cursor. None below feature level 21.
    pub progress: Option<(Cursor, bool)>,
    /// Which shard it comes from. It is sent only with the progress.
    pub lineage: Lineage,
}

/// What a delivery says of its shard. A change is named by its [id](crate::merge), and 0 stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// The split that has made the shard.
    pub origin: u32,
    /// The change for which the shard is frozen, if the listener now has all its events.
    pub final_for: u32,
}

/// The answer to a listener whose shard is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Successor {
    /// The slots belong to the shard before them, whose last merge was this one. That shard ends with this slot.
    Lower(u32, Slot),
    /// Another shard begins with the same slot, and this split has made it.
    InPlace(u32),
}

/// What a listener is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A client has published a message.
    Published(Publication),
    /// The shard has published a keyspace notification.
    Notified(Publication),
    /// A key was written, deleted or removed.
    Changed {
        /// The key.
        key: Bytes,
        /// See [`Message::Sign`]; 0 if the change was not signed.
        author: u64,
    },
    /// Many keys were deleted, or a replay lacks changes.
    Cleared,
    /// A replay lacks a message or a notification of this topic.
    Missed(Topic),
}

/// What a listener may have missed between two registrations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    /// Changes of keys.
    Changes,
    /// Keyspace notifications and changes.
    Notifications,
    /// All of these, and messages.
    Messages,
}

impl Audience {
    /// These nodes, each with whether it tracks keys.
    pub fn of(members: &SortedMap<NodeId, bool>) -> Self {
        Audience { members: members.iter().map(|(node, tracks)| (node.0, *tracks)).collect() }
    }

    /// Each node, and whether it tracks keys.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, bool)> {
        self.members.iter().map(|(node, tracks)| (NodeId(*node), *tracks))
    }

    /// The nodes.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.members().map(|(node, _)| node)
    }

    /// Whether no node listens.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether some node tracks keys.
    pub fn tracks(&self) -> bool {
        self.members.iter().any(|(_, tracks)| *tracks)
    }
}

impl Cursor {
    /// The place behind all events up to an entry.
    pub const fn behind(entry: u64) -> Self {
        Cursor { entry, messages: 0 }
    }

    /// The last place at which an event of an entry can be.
    pub(crate) fn end_of(entry: u64) -> Self {
        Cursor { entry: entry.saturating_sub(1), messages: u64::MAX }
    }
}

impl Listen {
    /// The entry that the first state of a shard stands for. A shard that was split off has had no message up to there.
    pub const FIRST_ENTRY: u64 = 1;

    /// A node's first request to the shard that begins with `slot`. It replaces an earlier listener of that name and slot.
    pub fn new(node_name: u64, slot: Slot, complete_upto: Option<u64>) -> Self {
        let listener = node_name ^ u64::from(slot.number());
        Listen {
            slot,
            listener,
            number: 0,
            registration: None,
            complete_upto,
            cursor: complete_upto.map(Cursor::behind),
            origin: None,
            received: 0,
            topics: Vec::new(),
        }
    }

    /// Prepares the request that follows a delivery. Returns what may have been missed before its events.
    pub fn advance(&mut self, delivery: &Delivery) -> Option<Gap> {
        let was_interrupted = self.registration.is_none() && self.complete_upto.is_some();
        self.registration = Some(delivery.registration);
        self.received += delivery.events.len() as u64;
        self.complete_upto = self.complete_upto.max(Some(delivery.complete_upto));
        self.cursor = delivery.progress.map(|(cursor, _)| cursor);
        self.origin = delivery.progress.map(|_| delivery.lineage.origin);
        let gap = match (delivery.has_missed, delivery.notifies, delivery.progress) {
            (true, ..) => Gap::Messages,
            (false, true, _) => Gap::Notifications,
            (false, false, Some((_, true))) => return None,
            (false, false, _) => Gap::Changes,
        };
        was_interrupted.then_some(gap)
    }

    /// Prepares the request that follows a failure.
    pub fn register_again(&mut self) {
        (self.registration, self.received) = (None, 0);
    }
}

impl Successor {
    /// The successor in a reply, if that is one.
    pub fn from_reply(reply: &Reply) -> Option<Self> {
        let Reply::Integer(number) = *reply else { return None };
        let (id, last) = ((number >> 1) as u32, Slot::new(u16::try_from(number >> 33).ok()?)?);
        Some(if number & 1 == 0 { Successor::Lower(id, last) } else { Successor::InPlace(id) })
    }

    pub(crate) fn to_reply(self) -> Reply {
        Reply::Integer(match self {
            Successor::Lower(id, last) => i64::from(last.number()) << 33 | i64::from(id) << 1,
            Successor::InPlace(id) => i64::from(id) << 1 | 1,
        })
    }

    /// Whether a listener misses nothing if its last delivery had this lineage.
    pub fn continues(self, last: Lineage) -> bool {
        let (Successor::Lower(id, _) | Successor::InPlace(id)) = self;
        id > 0 && id == last.final_for
    }
}

impl Topic {
    /// The changes of all keys.
    pub const CHANGES: Topic = Topic::first(TopicKind::Changes);

    /// The topic before all others of a kind.
    pub const fn first(kind: TopicKind) -> Topic {
        Topic { kind, name: Bytes::new() }
    }

    /// Its slot, if only one shard has its messages.
    pub fn slot(&self) -> Option<Slot> {
        (self.kind == TopicKind::ShardChannel).then(|| Slot::of(&self.name))
    }

    /// About how much memory it takes.
    pub fn bytes(&self) -> usize {
        self.name.len() + 64
    }
}

impl Publication {
    /// The entries of a table whose topics get this message: that of its channel, and those of the patterns that match.
    pub fn receivers<'a, T>(
        &'a self,
        table: &'a SortedMap<Topic, T>,
    ) -> impl Iterator<Item = (&'a Topic, &'a T)> {
        let kind = if self.is_sharded { TopicKind::ShardChannel } else { TopicKind::Channel };
        let patterns = table
            .range(Topic::first(TopicKind::Pattern)..)
            .take_while(|(topic, _)| topic.kind == TopicKind::Pattern && !self.is_sharded)
            .filter(|(topic, _)| crate::pattern::matches(&topic.name, &self.channel));
        table.get_key_value(&Topic { kind, name: self.channel.clone() }).into_iter().chain(patterns)
    }
}

impl Event {
    /// About how much memory it takes.
    pub fn bytes(&self) -> usize {
        size_of::<Event>()
            + match self {
                Event::Published(message) | Event::Notified(message) => {
                    message.channel.len() + message.payload.len()
                }
                Event::Changed { key, .. } => key.len(),
                Event::Cleared => 0,
                Event::Missed(topic) => topic.name.len(),
            }
    }

    /// The message or the notification that it is, if it is one.
    pub fn publication(&self) -> Option<&Publication> {
        match self {
            Event::Published(message) | Event::Notified(message) => Some(message),
            Event::Changed { .. } | Event::Cleared | Event::Missed(_) => None,
        }
    }
}

impl Family for Message {
    fn is_read(&self) -> bool {
        !matches!(
            self,
            Message::Publish(_)
                | Message::Sign { .. }
                | Message::Notify { offer: Some(_), .. }
                | Message::Enroll { .. }
        )
    }

    fn gives_values(&self) -> bool {
        matches!(self, Message::List { .. } | Message::Listen(_))
    }

    fn takes_room(&self) -> bool {
        false
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        match self {
            Message::Publish(message) if message.is_sharded => visit(&message.channel),
            Message::Count { topic } if topic.kind == TopicKind::ShardChannel => visit(&topic.name),
            _ => {}
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Message::Publish(message) => message.channel.len() + message.payload.len(),
            Message::Count { topic } => topic.bytes(),
            Message::Listen(listen) => listen.topics.iter().map(|(topic, _)| topic.bytes()).sum(),
            _ => 0,
        }
    }
}

impl From<Message> for crate::Command {
    fn from(message: Message) -> Self {
        Extended::Message(message).into()
    }
}

impl crate::Command {
    /// The command on channels or notifications that this is, if it is one.
    pub fn as_message(&self) -> Option<&Message> {
        let crate::Command::Extended(extended) = self else { return None };
        if let Extended::Message(message) = &**extended { Some(message) } else { None }
    }

    /// Whether it is a [`Message::Sign`]. That belongs to the command after it, so no batch may end with it.
    pub fn is_signature(&self) -> bool {
        matches!(self.as_message(), Some(Message::Sign { .. }))
    }
}
