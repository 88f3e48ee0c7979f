//! Pub/Sub, keyspace notifications and client tracking, while shards split, move and change their leaders.
//!
//! Writers use any node. Two nodes each have a subscriber of messages, one of notifications, and a client that caches counters.
//! `rules.rs` holds under all faults, and in the end no connected client may lack an event. In a run without faults, a write is
//! also answered only after its event has arrived, and no subscriber is disconnected. Below level 21 a split may do that.

pub(super) mod failovers;
mod links;
mod rules;
pub(super) mod slow_link;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, RequestId, SortedMap, SortedSet};
use quorate_duties::event_loops::Drain;
use quorate_kv::request::Level;
use quorate_node::Node;
use quorate_node::error::Error;
use quorate_node::service::NodeResponse;
use quorate_redis::command::{Expiry, Set, SetCondition};
use quorate_redis::message::{Event, Gap, Message, Publication, Registration, Topic, TopicKind};
use quorate_redis::notification::{Classes, Setting};
use quorate_redis::publish_order::{PublishOrder, Stamp};
use quorate_redis::{Command, Reply, Slot, StoreLevel};
use quorate_redis_duties::SlotCommand;
use quorate_sim::{Clients, Cluster, Machines, Workload};

use super::{KEYS, ask, has_keyspace, has_moved};
use crate::asking::number_of;
use crate::ensemble::Part;
use links::{Links, News};
use rules::{ClientCache, Fate, Kind, Subscriber, Write};

/// The writers have the tokens below that of the listeners.
const WRITERS: u64 = 3;
const LISTENERS: u64 = WRITERS;
const LISTENING_NODES: usize = 2;
const TICK: Duration = Duration::from_millis(20);
const CHANNEL: &str = "news";

/// See the module.
pub(crate) struct PubSub {
    machines: Machines,
    is_calm: bool,
    /// Whether the cluster begins at a level without stamps. Faults may reorder the messages that have none.
    may_lack_stamps: bool,
    /// Whether the cluster begins at a level without backlogs.
    may_lack_backlogs: bool,
    /// Whether the faults are too mild to make a subscriber miss a message.
    keeps_subscribers: bool,
    writes_left: u32,
    history: Vec<Write>,
    /// The number of each write in flight, and the listeners' registrations for its slot when it was sent.
    open: SortedMap<RequestId, (usize, Registrations)>,
    listeners: SortedMap<NodeId, Listener>,
    /// The write behind each event that has arrived, with the cached value that it has invalidated.
    events: Vec<(usize, Option<i64>)>,
    violation: Option<String>,
    is_done: bool,
    disconnects: u64,
    seamless_registrations: u64,
}

type Registrations = SortedSet<(NodeId, (Slot, Registration))>;

/// The clients of one node, until it crashes.
struct Listener {
    links: Links,
    order: PublishOrder,
    subscribers: [Subscriber; 2],
    cache: ClientCache,
    read: Option<(RequestId, &'static str)>,
    is_stopping: bool,
}

impl Listener {
    fn new(node: NodeId, name: u64) -> Self {
        let named = [(TopicKind::Channel, CHANNEL), (TopicKind::Pattern, "__keyevent@*:set")];
        let named = named.into_iter().chain(KEYS.map(|tag| (TopicKind::ShardChannel, tag)));
        let topics = named.map(|(kind, name)| Topic { kind, name: name.into() });
        let mut links = Links::new(node, name, topics.chain([Topic::CHANGES]).collect());
        let subscribers =
            [Kind::Publish, Kind::Notify].map(|kind| Subscriber::new(kind, links.subscribe()));
        Listener {
            links,
            order: PublishOrder::default(),
            subscribers,
            cache: ClientCache::default(),
            read: None,
            is_stopping: false,
        }
    }

    /// Reads a counter that is not cached. It is tracked from now on, so an invalidation may overtake the reply.
    fn fill_cache(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        let tag = *clients.rng().pick(&KEYS);
        if self.read.is_none()
            && self.links.confirmed() > 0
            && !matches!(self.cache.values.get(tag), Some(Some(_)))
        {
            self.cache.values.insert(tag, None);
            self.read = ask(node, slot_of(Some(tag)), Command::Get { key: counter(tag) }, clients)
                .map(|id| (id, tag));
        }
    }

    fn on_read(&mut self, tag: &'static str, reply: Option<Reply>) {
        let value = match reply {
            Some(Reply::Value(value)) => number_of(&value).map(|value| value as i64),
            Some(Reply::Missing) => Some(0),
            _ => None,
        };
        self.cache.values.entry(tag).and_modify(|cached| *cached = value);
    }

    /// Flushes the cache, and has the affected subscribers connect again. Returns how many had been connected.
    fn on_gap(&mut self, gap: Gap) -> u64 {
        self.cache.values.clear();
        self.disconnect(|kind| {
            gap == Gap::Messages || (gap, kind) == (Gap::Notifications, Kind::Notify)
        })
    }

    /// The same for an event that tells of a loss.
    fn on_loss(&mut self, event: &Event) -> u64 {
        match event {
            Event::Missed(topic) => {
                self.disconnect(|kind| (kind == Kind::Notify) == (topic.kind == TopicKind::Pattern))
            }
            Event::Cleared => self.on_gap(Gap::Changes),
            _ => 0,
        }
    }

    fn disconnect(&mut self, is_affected: impl Fn(Kind) -> bool) -> u64 {
        let mut disconnects = 0;
        for subscriber in &mut self.subscribers {
            if is_affected(subscriber.kind) {
                disconnects += u64::from(subscriber.since.is_some());
                *subscriber = Subscriber::new(subscriber.kind, self.links.subscribe());
            }
        }
        disconnects
    }
}

impl PubSub {
    pub(crate) fn new(writes: u32, machines: Machines, is_calm: bool) -> Self {
        PubSub {
            machines,
            is_calm,
            may_lack_stamps: false,
            may_lack_backlogs: false,
            keeps_subscribers: is_calm,
            writes_left: writes,
            history: Vec::new(),
            open: SortedMap::new(),
            listeners: SortedMap::new(),
            events: Vec::new(),
            violation: None,
            is_done: false,
            disconnects: 0,
            seamless_registrations: 0,
        }
    }

    /// Sets the feature level at which the cluster begins.
    pub(crate) fn starting_at(self, level: Level) -> Self {
        let level = StoreLevel::of_cluster(level.0.into());
        PubSub {
            may_lack_stamps: level < StoreLevel::CrossShard,
            may_lack_backlogs: level < StoreLevel::Unbounded,
            ..self
        }
    }

    fn tick(&mut self, clients: &mut Clients<'_, Node>) {
        if self.listeners.len() < LISTENING_NODES && has_keyspace(clients) {
            let (node, name) = (clients.any_machine(), clients.rng().below(u64::MAX));
            if clients.cluster().state(node).is_some() {
                self.listeners.entry(node).or_insert_with(|| Listener::new(node, name));
            }
        }
        for (node, listener) in &mut self.listeners {
            listener.links.poll(clients);
            listener.fill_cache(*node, clients);
        }
        self.is_done |= clients.is_healed() && self.unsettled().is_none();
    }

    fn write(&mut self, client: u64, clients: &mut Clients<'_, Node>) {
        let tag = Some(*clients.rng().pick(&KEYS));
        let (kind, tag) = match clients.rng().below(8) {
            0..2 => (Kind::Publish, None),
            2..4 => (Kind::Publish, tag),
            4 => (Kind::Notify, tag),
            _ => (Kind::Increment, tag),
        };
        let (write, number) =
            (Write { client, kind, tag, fate: Fate::Unknown }, self.history.len());
        let Some(id) = ask(clients.any_node(), slot_of(tag), command(&write, number), clients)
        else {
            return think(client, clients);
        };
        self.writes_left -= 1;
        self.history.push(write);
        self.open.insert(id, (number, self.registrations(slot_of(tag), &clients.cluster())));
    }

    /// The current registrations for a slot. None count in a run with faults, where a leader may drop a listener at any time.
    fn registrations(&self, slot: Slot, cluster: &Cluster<'_, Node>) -> Registrations {
        let listeners = self.listeners.iter().filter(|_| self.is_calm);
        listeners
            .filter_map(|(node, it)| Some((*node, it.links.registration(slot, cluster)?)))
            .collect()
    }

    /// The nodes that were registered throughout a write have its message, and the writer's node has its invalidation.
    fn check_answer(
        &self,
        through: NodeId,
        number: usize,
        before: &Registrations,
        cluster: &Cluster<'_, Node>,
    ) -> Result<(), String> {
        let write = &self.history[number];
        let registered = self.registrations(slot_of(write.tag), cluster);
        let throughout = Vec::from_iter(registered.intersection(before).copied());
        for (node, _) in &throughout {
            let Listener { subscribers: [messages, _], cache, .. } = &self.listeners[node];
            if messages.lacks(number, &self.history) {
                return Err(format!(
                    "PUBLISH is answered before message {number} has reached {node}"
                ));
            }
            if *node == self.machines.machine_of(through) && cache.is_older_than(write) {
                return Err(format!("{node} answers {write:?} before it has the invalidation"));
            }
        }
        match (write.kind, write.fate) {
            (Kind::Publish, Fate::Done(receivers)) if receivers < throughout.len() as i64 => {
                Err(format!(
                    "PUBLISH counts {receivers} of {} receivers of message {number}",
                    throughout.len()
                ))
            }
            _ => Ok(()),
        }
    }

    fn on_news(
        &mut self,
        node: NodeId,
        news: News,
        cluster: &Cluster<'_, Node>,
    ) -> Result<(), String> {
        let Some(listener) = self.listeners.get_mut(&node) else { return Ok(()) };
        let disconnects = news.gap.map_or(0, |gap| listener.on_gap(gap))
            + news.events.iter().map(|event| listener.on_loss(event)).sum::<u64>();
        self.disconnects += disconnects;
        self.seamless_registrations += u64::from(news.is_resumed && disconnects == 0);
        let must_stay = self.keeps_subscribers && !listener.is_stopping;
        let lacks_backlog =
            || (news.is_first && self.may_lack_backlogs) || news.is_first_after_snapshot(cluster);
        if disconnects > 0 && must_stay && !lacks_backlog() && !news.is_overtaken {
            return Err(format!("{node} disconnects a subscriber without need: {:?}", news.gap));
        }
        for event in &news.events {
            let Some(number) = number_in(event) else { continue };
            let Write { kind, tag, fate, .. } = self.history[number];
            if let Event::Published(message) = event
                && !listener.order.admit(message)
            {
                if must_stay && fate != Fate::Unknown {
                    return Err(format!("at {node}, message {number} is overtaken without need"));
                }
                let [messages, _] = &mut listener.subscribers;
                self.disconnects += u64::from(messages.since.is_some());
                *messages = Subscriber::new(kind, listener.links.subscribe());
                continue;
            }
            let is_ordered = matches!(event, Event::Published(it) if it.stamp.is_some() || !self.may_lack_stamps);
            let mut invalidated = None;
            match listener.subscribers.iter_mut().find(|subscriber| subscriber.kind == kind) {
                Some(subscriber) => subscriber
                    .receive(number, is_ordered, &self.history)
                    .map_err(|why| format!("at {node}, {why}"))?,
                None => invalidated = tag.and_then(|tag| listener.cache.values.remove(tag)?),
            }
            self.events.push((number, invalidated));
        }
        let confirmed = listener.links.confirmed();
        for subscriber in listener.subscribers.iter_mut().filter(|it| it.version <= confirmed) {
            subscriber.since.get_or_insert(self.history.len());
        }
        Ok(())
    }

    /// What has yet to happen, if anything.
    fn unsettled(&self) -> Option<String> {
        if self.writes_left > 0 || !self.open.is_empty() {
            return Some("a publisher has no answer".into());
        }
        self.listeners.iter().find_map(|(node, Listener { subscribers, cache, .. })| {
            if subscribers.iter().any(|subscriber| subscriber.since.is_none()) {
                return Some(format!("{node} does not confirm a subscription"));
            }
            if let Some(number) = subscribers.iter().find_map(|it| it.missing(&self.history).next())
            {
                return Some(format!(
                    "a subscriber at {node} lacks message {number}, and stays connected"
                ));
            }
            let write = self.history.iter().find(|write| cache.is_older_than(write))?;
            Some(format!("a cache at {node} is not told of {write:?}"))
        })
    }
}

impl Part for PubSub {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        let received = |kind| {
            self.events.iter().filter(|(number, _)| self.history[*number].kind == kind).count()
                as u64
        };
        vec![
            ("Pub/Sub messages received", received(Kind::Publish)),
            ("Pub/Sub notifications received", received(Kind::Notify)),
            ("Pub/Sub subscribers disconnected", self.disconnects),
            ("Pub/Sub failovers without a gap", self.seamless_registrations),
            (
                "cached keys invalidated",
                self.events.iter().filter_map(|event| event.1).count() as u64,
            ),
        ]
    }

    fn observe(&mut self, node: NodeId, response: &NodeResponse, _: bool) {
        if response.reply::<Drain>().is_some() {
            self.listeners.entry(node).and_modify(|listener| listener.is_stopping = true);
        }
    }
}

impl Workload<Node> for PubSub {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        (0..=LISTENERS).for_each(|token| think(token, clients));
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        match token {
            LISTENERS if self.is_done => self.listeners.clear(),
            LISTENERS => {
                self.tick(clients);
                clients.wake_after(TICK, LISTENERS);
            }
            _ if self.writes_left == 0 => {}
            client if self.listeners.values().any(|it| it.links.confirmed() > 0) => {
                self.write(client, clients)
            }
            client => think(client, clients),
        }
    }

    fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) {
        let outcome = response.into_reply::<SlotCommand>().flatten();
        let mut checked = Ok(());
        if let Some((number, before)) = self.open.remove(&id) {
            self.history[number].fate = fate_of(&outcome);
            checked = self.check_answer(node, number, &before, &clients.cluster());
            think(self.history[number].client, clients);
        } else if let Some(listener) = self.listeners.get_mut(&node) {
            if let Some((_, tag)) = listener.read.take_if(|(read, _)| *read == id) {
                listener.on_read(tag, outcome.ok());
            } else if let Some(news) = listener.links.on_reply(id, outcome.ok()) {
                listener.links.poll(clients);
                checked = self.on_news(node, news, &clients.cluster());
            }
        }
        self.violation = self.violation.take().or(checked.err());
    }

    fn crashed(
        &mut self,
        node: NodeId,
        orphans: &BTreeSet<RequestId>,
        clients: &mut Clients<'_, Node>,
    ) {
        self.listeners.remove(&node);
        for (number, _) in orphans.iter().filter_map(|id| self.open.remove(id)) {
            think(self.history[number].client, clients);
        }
    }

    fn healed(&mut self, _: &mut Clients<'_, Node>) {
        self.writes_left = self.writes_left.min(10);
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.violation.take().map_or(Ok(()), Err)
    }

    fn is_done(&self) -> bool {
        self.is_done
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        for (number, invalidated) in &self.events {
            rules::check_event(&self.history[*number], *invalidated)?;
        }
        let unsettled = self.unsettled().filter(|_| !self.is_done);
        unsettled.map_or(Ok(()), |why| Err(format!("all has been well for long, yet {why}")))
    }
}

fn think(token: u64, clients: &mut Clients<'_, Node>) {
    let after =
        clients.rng().duration_by_magnitude(&(Duration::from_micros(200)..Duration::from_secs(1)));
    clients.wake_after(after, token);
}

/// Plain messages go through the shard of the first slot.
fn slot_of(tag: Option<&str>) -> Slot {
    tag.map_or(Slot::FIRST, |tag| Slot::of(tag.as_bytes()))
}

fn counter(tag: &str) -> Bytes {
    format!("{{{tag}}}tracked").into()
}

fn command(write: &Write, number: usize) -> Command {
    let name = write.tag.unwrap_or(CHANNEL);
    match write.kind {
        Kind::Publish => {
            let (channel, payload) = (name.into(), number.to_string().into());
            let stamp = Some(Stamp { node: 0, connection: write.client, sequence: number as u64 });
            Message::Publish(Publication {
                channel,
                payload,
                is_sharded: write.tag.is_some(),
                stamp,
            })
            .into()
        }
        Kind::Notify => {
            let offer = Classes::parse(b"E$").map(|classes| Setting { version: 1, classes });
            let (key, value) = (format!("{{{name}}}#{number}").into(), Bytes::new());
            let set = Set {
                key,
                value,
                expiry: Expiry::Never,
                condition: SetCondition::Always,
                gives_old: false,
            };
            Command::Transaction(vec![
                Message::Notify { slot: slot_of(write.tag), offer }.into(),
                Command::Set(set),
            ])
        }
        Kind::Increment => Command::Transaction(vec![
            Message::Sign { author: number as u64 + 1 }.into(),
            Command::Increment { key: counter(name), by: 1 },
        ]),
    }
}

/// The number of the write behind an event; none if another workload has caused it.
fn number_in(event: &Event) -> Option<usize> {
    let number = match event {
        Event::Published(message) => number_of(&message.payload),
        Event::Notified(message) => number_of(message.payload.split(|byte| *byte == b'#').nth(1)?),
        Event::Changed { author, .. } => author.checked_sub(1),
        Event::Cleared | Event::Missed(_) => None,
    };
    number.map(|number| number as usize)
}

fn fate_of(outcome: &Result<Reply, Error>) -> Fate {
    match outcome {
        Err(Error::TimedOut) => Fate::Unknown,
        Err(_) | Ok(Reply::Moved(_)) => Fate::Refused,
        Ok(reply) if has_moved(reply) => Fate::Refused,
        Ok(Reply::Integer(receivers)) => Fate::Done(*receivers),
        Ok(Reply::List(replies)) => match replies[..] {
            [_, Reply::Integer(value)] => Fate::Done(value),
            [_, Reply::Done] => Fate::Done(0),
            _ => panic!("a transaction was answered with {replies:?}"),
        },
        Ok(other) => panic!("a write was answered with {other:?}"),
    }
}
