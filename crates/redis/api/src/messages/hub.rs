//! The subscriptions of all clients of this node, and the links that bring their events.
//!
//! Each shard has a link, which runs while a topic needs it. A change of the subscriptions gets a *version*. It is confirmed once
//! every shard that it concerns has taken it in; only then is the client told that it has subscribed.
//! A subscription gets no message that a shard had before that version, not even in a replay.
//!
//! Before a merge, the link of the lower shard subscribes to the sharded channels of the upper one too. The upper link then ends.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet, lock};
use quorate_frontend::memory::{MemoryPool, NodeMemory, Reservation, SMALL_BYTES};
use quorate_redis::message::{Event, Gap, Publication, TOPICS_BYTES_MAX, Topic, TopicKind};
use quorate_redis::publish_order::PublishOrder;
use quorate_redis::{Slot, SlotRange};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::catch_up::CatchUps;
use super::changes::Changes;
use super::confirmation::{Awaited, Behind};
use super::readers::Readers;
use crate::answer::unavailable_text;
use crate::clients::Client;
use crate::inbox::{Limits, Push, Shared};
use crate::keyspace::{Keyspace, Topology, Unavailable};
use crate::resp::value::ErrorText;

/// The most patterns of all clients of a node: each message is matched against them.
const PATTERNS_MAX: usize = 4096;
/// The most memory for the subscriptions of all clients of a node. Each client has its own copy of a name.
const SUBSCRIPTIONS_BYTES_MAX: usize = 256 << 20;
/// About how often the tables of the hub, its links and the shards take the memory of one topic.
const TOPIC_COPIES: usize = 4;
/// How long a client waits for the shards to confirm a change.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(5);
/// How long a reply waits for the invalidations of a shard.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(2);
/// How long the link of a frozen shard waits for the link before it. The shard waits for about as long.
const PREPARED_WITHIN: Duration = Duration::from_secs(1);
/// The channel on which clients of RESP2 get redirected invalidations. These do not come from a shard.
pub(crate) const INVALIDATIONS: &str = "__redis__:invalidate";

/// Starts the task of a link. The arguments are its first slot, the signal for changed subscriptions, and after a split the
/// version of the subscriptions that need all events of the new shard.
type SpawnLink = fn(Arc<Hub>, Slot, Arc<Notify>, Option<u64>);

/// See the module.
pub(crate) struct Hub {
    pub(crate) keyspace: Arc<dyn Keyspace>,
    pub(crate) limits: Limits,
    pub(crate) readers: Mutex<Readers>,
    pub(crate) changes: Changes,
    pub(crate) catch_ups: CatchUps,
    /// A random number, by which the shards know this node's links. Its stamps have it too.
    pub(crate) name: u64,
    /// How many requests the links have sent.
    pub(crate) requests: AtomicU64,
    /// The sequence number of the next stamp.
    pub(crate) stamps: AtomicU64,
    spawn_link: SpawnLink,
    table: Mutex<Table>,
    behind: watch::Sender<Vec<Behind>>,
}

struct Table {
    memory: Reservation,
    /// The clients of each topic, by their numbers.
    topics: SortedMap<Topic, SortedMap<u64, Subscription>>,
    /// Of the topics, each counted once.
    bytes: usize,
    /// The same, each counted for each of its clients.
    subscriptions_bytes: usize,
    patterns: usize,
    version: u64,
    /// By their first slots. Together they have all slots.
    links: SortedMap<Slot, Link>,
    order: PublishOrder,
}

struct Subscription {
    client: Arc<Client>,
    /// The first version that has it.
    version: u64,
}

struct Link {
    slots: SlotRange,
    /// It has the topics of the slots up to this one too, because their shard was about to merge into its own.
    reach: Slot,
    /// The oldest unconfirmed version of a link that it has taken over, until its next request has those topics.
    adopted: Option<u64>,
    /// Tells its task of changes, while one runs.
    task: Option<Arc<Notify>>,
    /// The topics that have changed since its last request.
    changed: SortedSet<Topic>,
    /// The oldest version that its shard has not confirmed.
    unconfirmed: Option<u64>,
    /// Whether the link's shard has long been unavailable.
    is_lost: bool,
    /// Whether subscriptions rely on its events.
    has_listened: bool,
}

/// What a link is to tell its shard.
pub(crate) struct Update {
    pub(crate) version: u64,
    pub(crate) topics: Vec<(Topic, u64)>,
    /// Whether the link has a topic left.
    pub(crate) is_subscribed: bool,
}

impl Link {
    fn new(slots: SlotRange) -> Self {
        let (adopted, task, changed, unconfirmed, is_lost, has_listened) = Default::default();
        Link {
            slots,
            reach: slots.last,
            adopted,
            task,
            changed,
            unconfirmed,
            is_lost,
            has_listened,
        }
    }

    /// Removes the slots after `last` from the link, and returns a link for them.
    fn cut_after(&mut self, last: Slot) -> Option<Link> {
        let rest = SlotRange::new(last.next()?, self.slots.last)?;
        self.slots = SlotRange::new(self.slots.first, last)?;
        Some(Link { reach: std::mem::replace(&mut self.reach, last), ..Link::new(rest) })
    }

    fn reached_slots(&self) -> SlotRange {
        SlotRange { first: self.slots.first, last: self.reach }
    }

    fn oldest_unconfirmed(&self) -> Option<u64> {
        self.unconfirmed.into_iter().chain(self.adopted).min()
    }

    fn has(&self, topic: &Topic) -> bool {
        topic.slot().is_none_or(|slot| self.reached_slots().contains(slot))
    }
}

impl Hub {
    /// At most `bytes_max` wait for one client, and all share `memory`. The `budget` bounds the tables.
    pub(crate) fn new(
        keyspace: Arc<dyn Keyspace>,
        bytes_max: usize,
        memory: Arc<MemoryPool>,
        budget: &NodeMemory,
        spawn_link: SpawnLink,
    ) -> Self {
        Hub {
            keyspace,
            limits: Limits { bytes_max, output: Arc::default(), memory },
            readers: Mutex::new(Readers::new(budget.bytes())),
            changes: Changes::default(),
            catch_ups: CatchUps::default(),
            name: getrandom::u64().unwrap_or_default(),
            requests: AtomicU64::new(1),
            stamps: AtomicU64::new(0),
            spawn_link,
            table: Mutex::new(Table {
                memory: budget.subscriptions.reservation(),
                topics: SortedMap::new(),
                bytes: 0,
                subscriptions_bytes: 0,
                patterns: 0,
                version: 0,
                links: SortedMap::from([(Slot::FIRST, Link::new(SlotRange::ALL))]),
                order: PublishOrder::default(),
            }),
            behind: watch::Sender::default(),
        }
    }

    /// Subscribes a client to all of some new topics, or to none. Returns the version that has them.
    pub(crate) fn subscribe(
        self: &Arc<Self>,
        client: &Arc<Client>,
        topics: &SortedSet<Topic>,
    ) -> Result<u64, ErrorText> {
        let mut table = lock(&self.table);
        if table.links.values().any(|link| link.is_lost && topics.iter().any(|it| link.has(it))) {
            return Err(unavailable_text(&unconfirmed()));
        }
        let new = topics.iter().filter(|topic| !table.topics.contains_key(topic));
        let bytes = table.bytes + new.clone().map(Topic::bytes).sum::<usize>();
        let patterns = table.patterns + new.filter(|it| it.kind == TopicKind::Pattern).count();
        if bytes > TOPICS_BYTES_MAX {
            return Err(
                "ERR the channels of this node's clients would take more than 16 MiB".into()
            );
        }
        if patterns > PATTERNS_MAX {
            return Err("ERR the clients of a node subscribe to at most 4096 patterns".into());
        }
        let all = table.subscriptions_bytes + topics.iter().map(Topic::bytes).sum::<usize>();
        if all > SUBSCRIPTIONS_BYTES_MAX {
            return Err(
                "ERR the subscriptions of this node's clients would take more than 256 MiB".into(),
            );
        }
        if let Err(refusal) = table.memory.grow_to(all + TOPIC_COPIES * bytes) {
            return Err(format!("ERR {refusal}").into());
        }
        (table.bytes, table.subscriptions_bytes, table.patterns) = (bytes, all, patterns);
        for topic in topics {
            let subscription = Subscription { client: client.clone(), version: table.version + 1 };
            table.topics.entry(topic.clone()).or_default().insert(client.id, subscription);
        }
        table.split_idle_links(&self.keyspace.topology());
        let version = table.note_changes(topics);
        for link in table.links.values_mut().filter(|link| link.unconfirmed.is_some()) {
            self.start(link, None);
        }
        self.note_confirmed(&table);
        Ok(version)
    }

    /// Ends subscriptions of a client. Returns the version that is without them.
    pub(crate) fn unsubscribe(&self, client: &Client, topics: &SortedSet<Topic>) -> u64 {
        if topics.is_empty() {
            return 0;
        }
        let mut guard = lock(&self.table);
        let table = &mut *guard;
        for topic in topics {
            let Some(clients) = table.topics.get_mut(topic) else { continue };
            if clients.remove(&client.id).is_some() {
                table.subscriptions_bytes -= topic.bytes();
            }
            if clients.is_empty() {
                table.topics.remove(topic);
                table.bytes -= topic.bytes();
                table.patterns -= usize::from(topic.kind == TopicKind::Pattern);
            }
        }
        table.memory.shrink_to(table.subscriptions_bytes + TOPIC_COPIES * table.bytes);
        let version = table.note_changes(topics);
        self.note_confirmed(table);
        version
    }

    /// Waits until the shards have confirmed a version that subscribes to these topics. A lost shard ends the wait with an error,
    /// because the client's later replies would wait too.
    pub(crate) async fn confirmation(
        &self,
        version: u64,
        topics: &SortedSet<Topic>,
    ) -> Result<(), Unavailable> {
        let (awaited, mut behind) = (Awaited::new(version, topics), self.behind.subscribe());
        let is_decided =
            |it: &Vec<Behind>| awaited.is_confirmed(it) || awaited.needs_lost_shard(it);
        match timeout(CONFIRMED_WITHIN, behind.wait_for(is_decided)).await {
            Ok(Ok(it)) if awaited.is_confirmed(&it) => Ok(()),
            _ => Err(unconfirmed()),
        }
    }

    /// Waits until the shards have confirmed a version that ends subscriptions to these topics. A shard that does not answer
    /// drops the subscriptions by itself.
    pub(crate) async fn await_end(&self, version: u64, topics: &SortedSet<Topic>) {
        let (awaited, mut behind) = (Awaited::new(version, topics), self.behind.subscribe());
        drop(timeout(CONFIRMED_WITHIN, behind.wait_for(|it| !awaited.is_in_flight(it))).await);
    }

    /// Waits until the inboxes have the invalidations of all earlier writes. If a shard is late, all caches are flushed instead.
    /// The caller must track keys, so that all links run.
    pub(crate) async fn catch_up(&self) {
        let number = self.catch_ups.begin();
        if timeout(CAUGHT_UP_WITHIN, self.catch_ups.await_finished(number)).await.is_err() {
            lock(&self.readers).flush(&self.limits);
            self.catch_ups.give_up(number);
        }
    }

    /// How many topics of a kind have a client here.
    pub(crate) fn count_topics(&self, kind: TopicKind) -> usize {
        let table = lock(&self.table);
        let topics = table.topics.range(Topic { kind, name: Bytes::new() }..);
        topics.take_while(|(topic, _)| topic.kind == kind).count()
    }

    /// Starts the task of a link, unless it runs.
    fn start(self: &Arc<Self>, link: &mut Link, served: Option<u64>) {
        if link.task.is_none() {
            let changes = link.task.insert(Arc::default()).clone();
            self.catch_ups.finish(link.slots.first, 0);
            (self.spawn_link)(self.clone(), link.slots.first, changes, served);
        }
    }

    fn note_confirmed(&self, table: &Table) {
        let behind = |link: &Link| {
            Some(Behind {
                slots: link.reached_slots(),
                oldest: link.oldest_unconfirmed()?,
                is_lost: link.is_lost,
            })
        };
        let now = table.links.values().filter_map(behind).collect();
        self.behind.send_if_modified(|known| std::mem::replace(known, now) != *known);
    }

    /// Notes after a failed request whether a link's shard is lost.
    pub(crate) fn note_outage(&self, first: Slot, is_lost: bool) {
        let mut table = lock(&self.table);
        if let Some(link) = table.links.get_mut(&first).filter(|link| link.is_lost != is_lost) {
            link.is_lost = is_lost;
            self.note_confirmed(&table);
        }
    }

    /// What a link is to send next: all its topics if it registers, and else those that have changed. None if its task is to end.
    /// A link catches up by naming the topic of changes.
    pub(crate) fn update(&self, first: Slot, registers: bool, catches_up: bool) -> Option<Update> {
        let mut guard = lock(&self.table);
        let Table { topics, links, version, .. } = &mut *guard;
        let link = links.get_mut(&first)?;
        let mut changed = std::mem::take(&mut link.changed);
        (link.unconfirmed, link.adopted) = (link.oldest_unconfirmed(), None);
        let is_subscribed = topics.keys().any(|topic| link.has(topic));
        if (registers || changed.is_empty()) && !is_subscribed {
            *link = Link::new(link.slots);
            self.note_confirmed(&guard);
            return None;
        }
        changed.extend(catches_up.then_some(Topic::CHANGES));
        let count = |topic: Topic| {
            let clients = topics.get(&topic).map_or(0, SortedMap::len);
            (topic, clients as u64)
        };
        let topics = if registers {
            topics.keys().filter(|topic| link.has(topic)).cloned().map(count).collect()
        } else {
            changed.into_iter().map(count).collect()
        };
        Some(Update { version: *version, topics, is_subscribed })
    }

    /// A link's shard has confirmed a version, and ends with the slot `last`. If it was split, the rest gets another link.
    /// `served` is the version of the subscriptions that have relied on the link, if it has listened before.
    pub(crate) fn confirm(
        self: &Arc<Self>,
        first: Slot,
        version: u64,
        last: Slot,
        served: Option<u64>,
    ) {
        let mut table = lock(&self.table);
        let Some(link) = table.links.get_mut(&first) else { return };
        let unconfirmed = link.oldest_unconfirmed();
        (link.is_lost, link.has_listened) = (false, true);
        if link.unconfirmed.is_some_and(|oldest| oldest <= version) {
            link.unconfirmed = (!link.changed.is_empty()).then_some(version + 1);
        }
        if let Some(rest) = link.cut_after(last) {
            let mut link = Link { unconfirmed, has_listened: served.is_some(), ..rest };
            self.start(&mut link, served);
            table.links.insert(link.slots.first, link);
        }
        if unconfirmed.is_some() {
            self.note_confirmed(&table);
        }
    }

    /// A link's shard ends with the slot `last`. If it has taken over a shard whose link lacks its last events, this reports that
    /// link's gap. Its subscribers must not get the later events first.
    pub(crate) fn report_overtaken(&self, first: Slot, last: Slot) {
        let table = lock(&self.table);
        let Some(reach) = table.links.get(&first).map(|it| it.reach).filter(|it| *it < last) else {
            return;
        };
        let is_overtaken =
            |it: &&Link| it.has_listened && reach < it.slots.first && it.slots.first <= last;
        let links = table.links.values().filter(is_overtaken);
        let overtaken = Vec::from_iter(links.map(|it| it.slots.first));
        drop(table);
        for first in overtaken {
            self.report(first, Gap::Messages);
        }
    }

    /// A link's shard is frozen. Has the link before it subscribe to its sharded channels, and returns whether that is confirmed.
    pub(crate) async fn prepare_merge(self: &Arc<Self>, first: Slot) -> bool {
        let (version, topics) = {
            let mut table = lock(&self.table);
            let topics = self.extend_lower_link(&mut table, first);
            let version = table.note_changes(&topics);
            self.note_confirmed(&table);
            (version, topics)
        };
        // Only the lower link can confirm now, because the caller is the task of the upper one.
        let lags =
            |it: &Behind| it.slots.first < first && it.slots.last >= first && it.oldest <= version;
        let mut behind = self.behind.subscribe();
        let confirmed = behind.wait_for(|all| topics.is_empty() || !all.iter().any(lags));
        timeout(PREPARED_WITHIN, confirmed).await.is_ok()
    }

    /// A link's shard has merged. The link before it takes its slots and its unconfirmed subscriptions.
    pub(crate) fn end_link(self: &Arc<Self>, first: Slot) {
        let mut table = lock(&self.table);
        let topics = self.extend_lower_link(&mut table, first);
        let Some(upper) = table.links.remove(&first) else { return };
        if let Some((_, lower)) = table.links.range_mut(..first).next_back() {
            lower.slots.last = upper.slots.last;
            if let Some(task) = lower.task.as_ref().filter(|_| !topics.is_empty()) {
                lower.adopted = lower.adopted.into_iter().chain(upper.oldest_unconfirmed()).min();
                lower.changed.extend(topics);
                task.notify_one();
            }
        }
        self.catch_ups.forget(first);
        self.note_confirmed(&table);
    }

    /// Lets the link before another reach as far as that one. Returns the sharded channels of those slots.
    fn extend_lower_link(self: &Arc<Self>, table: &mut Table, first: Slot) -> SortedSet<Topic> {
        let mut links = table.links.range_mut(..=first).rev().map(|(_, link)| link);
        let Some((upper, lower)) = links.next().zip(links.next()) else { return SortedSet::new() };
        lower.reach = lower.reach.max(upper.reach);
        let sharded = table.topics.range(Topic::first(TopicKind::ShardChannel)..);
        let topics: SortedSet<Topic> =
            sharded.map(|it| it.0).filter(|it| upper.has(it)).cloned().collect();
        if !topics.is_empty() {
            self.start(lower, None);
        }
        topics
    }

    /// Gives events to the clients that want them. Messages are only for the subscriptions up to a version.
    pub(crate) fn fan_out(&self, events: Vec<Event>, version: u64) {
        for event in events {
            match event {
                Event::Published(message) | Event::Notified(message) => {
                    self.publish(&message, version)
                }
                Event::Changed { key, author } => {
                    lock(&self.readers).change(&key, author, &self.limits)
                }
                Event::Cleared => lock(&self.readers).flush(&self.limits),
                Event::Missed(topic) => self.close_subscribers(&topic, version),
            }
        }
    }

    /// Closes the subscribers of a topic that lacks a message.
    fn close_subscribers(&self, topic: &Topic, version: u64) {
        if let Some(clients) = lock(&self.table).topics.get(topic)
            && topic.name != INVALIDATIONS
        {
            clients_upto(clients, version).for_each(|client| client.inbox.end_with_gap());
        }
    }

    fn publish(&self, message: &Publication, version: u64) {
        // Copies, so that a client that does not read keeps no other messages in memory.
        let [channel, payload] =
            [&message.channel, &message.payload].map(|bytes| Bytes::copy_from_slice(bytes));
        let mut reservation = self.limits.memory.reservation();
        // The outputs of the subscribers share a long payload, so it has a reservation of its own.
        reservation
            .force(channel.len() + if payload.len() > SMALL_BYTES { 0 } else { payload.len() });
        let payload = self.limits.memory.count(payload);
        let copy = Publication { channel, payload, ..*message };
        let shared = Arc::new(Shared { message: copy, _reservation: reservation });
        // One lock covers the check and the pushes, so that no other link comes between them.
        let mut table = lock(&self.table);
        let is_in_order = table.order.admit(message);
        for (topic, clients) in message.receivers(&table.topics) {
            if !is_in_order {
                clients_upto(clients, version).for_each(|client| client.inbox.end_with_gap());
                continue;
            }
            let pattern = (topic.kind == TopicKind::Pattern).then_some(&topic.name);
            for client in clients_upto(clients, version) {
                let push = Push::Message(shared.clone(), pattern.cloned());
                client.inbox.add(push, &self.limits);
            }
        }
    }

    /// Gives a message to this node's subscribers only.
    pub(crate) fn publish_here(&self, message: &Publication, reaches_patterns: bool) {
        let reservation = self.limits.memory.reservation();
        let shared = Arc::new(Shared { message: message.clone(), _reservation: reservation });
        for (topic, clients) in message.receivers(&lock(&self.table).topics) {
            let pattern = (topic.kind == TopicKind::Pattern).then_some(&topic.name);
            for it in clients.values().filter(|_| reaches_patterns || pattern.is_none()) {
                let push = Push::Message(shared.clone(), pattern.cloned());
                it.client.inbox.add(push, &self.limits);
            }
        }
    }

    /// Makes visible what a link may have missed: caches are flushed, and subscribers are disconnected.
    pub(crate) fn report(&self, first: Slot, gap: Gap) {
        lock(&self.readers).flush(&self.limits);
        let table = lock(&self.table);
        let Some(link) = table.links.get(&first) else { return };
        let is_affected = |topic: &Topic| {
            let is_channel = topic.kind != TopicKind::Changes && topic.name != INVALIDATIONS;
            let is_missed =
                gap == Gap::Messages || (gap == Gap::Notifications && may_be_notified(topic));
            is_channel && is_missed && link.has(topic)
        };
        for (_, clients) in table.topics.iter().filter(|(topic, _)| is_affected(topic)) {
            clients.values().for_each(|it| it.client.inbox.end_with_gap());
        }
    }
}

impl Table {
    /// Gives each known shard a link of its own. A link that runs learns of a split from its shard instead.
    fn split_idle_links(&mut self, topology: &Topology) {
        for last in topology.shards().iter().flat_map(|shard| &shard.slots).map(|it| it.last) {
            if let Some((_, link)) = self.links.range_mut(..=last).next_back()
                && link.task.is_none()
                && let Some(rest) = link.cut_after(last)
            {
                self.links.insert(rest.slots.first, rest);
            }
        }
    }

    /// Has the links tell their shards of topics whose clients have changed. Returns the new version.
    fn note_changes(&mut self, topics: &SortedSet<Topic>) -> u64 {
        self.version += 1;
        for link in self.links.values_mut() {
            for topic in topics {
                // A link that does not run has told its shard nothing that must be taken back.
                if link.has(topic) && (link.task.is_some() || self.topics.contains_key(topic)) {
                    link.changed.insert(topic.clone());
                    link.unconfirmed.get_or_insert(self.version);
                }
            }
            if let Some(task) = link.task.as_ref().filter(|_| !link.changed.is_empty()) {
                task.notify_one();
            }
        }
        self.version
    }
}

/// The clients of the subscriptions that a version has.
fn clients_upto(all: &SortedMap<u64, Subscription>, version: u64) -> impl Iterator<Item = &Client> {
    all.values().filter(move |it| it.version <= version).map(|it| &*it.client)
}

fn unconfirmed() -> Unavailable {
    Unavailable::NotDone("a shard does not answer".into())
}

/// Whether keyspace notifications may be among the messages of a topic. Their channels begin with `__key`.
fn may_be_notified(topic: &Topic) -> bool {
    let is_wild = |byte: &u8| topic.kind == TopicKind::Pattern && b"*?[\\".contains(byte);
    match topic.name.iter().position(is_wild) {
        Some(literal) if b"__key".starts_with(&topic.name[..literal]) => true,
        _ => topic.kind != TopicKind::ShardChannel && topic.name.starts_with(b"__key"),
    }
}
