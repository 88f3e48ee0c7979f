//! The feed of a shard: the nodes that listen to it, and the events that they have not received yet.
//!
//! A *listener* is a node whose clients subscribe to something. It registers at the shard's leader with its topics, and then asks
//! for events again and again ([`Listen`]). Each request says how many events it has received, so none is lost or repeated.
//!
//! The listeners are in the leader's memory. Another leader has none, and they register again, as does a listener that was
//! dropped because it left too much unreceived. The leader then replays what the listener lacks from the backlog
//! (`feed/backlog.rs`), which every replica keeps in memory while the shard has an [`Audience`].
//!
//! Below feature level 21 there is no backlog. Every replica remembers the last entry of the log that had a message, so the new
//! leader can tell whether a listener may have missed one.

mod backlog;

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_core::SortedMap;

use crate::command::VALUE_BYTES_MAX;
use crate::cross_shard::TransactionId;
use crate::message::{
    Audience, Cursor, Delivery, Event, Lineage, Listen, Publication, Registration,
    TOPICS_BYTES_MAX, Topic, TopicKind,
};
use crate::slot::Slot;
use backlog::Backlog;

/// The most listeners of a shard.
const LISTENERS_MAX: usize = 1024;
/// The most bytes of events that wait for one listener.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// After how many bytes of events a delivery ends.
const DELIVERY_BYTES: usize = 4 << 20;

/// See the module.
#[derive(Debug, Default)]
pub struct Feed {
    listeners: SortedMap<u64, Listener>,
    /// The last registration.
    registration: Registration,
    /// The entry of the log that was last applied.
    index: u64,
    /// No entry behind this one had a message.
    last_message: u64,
    /// No entry behind this one had a command, and so none had a notification.
    last_command: u64,
    /// No entry behind this one has split the shard.
    last_split: u64,
    backlog: Backlog,
    /// See [`Feed::set_mirror`].
    is_mirror: bool,
    /// The events of the entry that is being applied, and how many of them can no longer be taken back.
    staged: Vec<Event>,
    kept: usize,
    /// Who has got events of the last entry.
    receipts: Vec<Receipt>,
}

#[derive(Debug, Default)]
struct Listener {
    registration: Registration,
    has_missed: bool,
    /// Whether it has missed no notification between its previous registration and this one.
    is_seamless: bool,
    /// How many events were replayed to it, if it has registered with a cursor.
    replayed: Option<u64>,
    /// Those of its newest request.
    number: u64,
    cursor: Option<Cursor>,
    /// How many of its clients subscribe to each.
    topics: Arc<SortedMap<Topic, u64>>,
    topics_bytes: usize,
    received: u64,
    /// The events that follow those that it has received, each with its place.
    queue: VecDeque<(Cursor, Event)>,
    queue_bytes: usize,
    /// See [`Feed::await_transactions`].
    awaited: Vec<TransactionId>,
}

/// Says that a listener has got events, and finds out when it has received them: see [`Feed::is_received`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The listener.
    pub listener: u64,
    /// Whether a client's message is among the events.
    pub has_message: bool,
    registration: Registration,
    events: u64,
}

/// What becomes of a [`Listen`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listened {
    /// It is to be answered with a delivery now.
    Due,
    /// It may wait until there are events.
    Waits,
    /// It is not taken: the listener has sent a newer one, or this replica is behind, or has too many listeners.
    NotNow,
    /// The listener is not registered any more.
    Unknown,
}

impl Feed {
    /// Whether any node listens.
    pub fn has_listeners(&self) -> bool {
        !self.listeners.is_empty()
    }

    /// The next entry of the log is to be applied. To be called for each entry.
    pub fn begin_entry(&mut self, index: u64) {
        self.skip_to(index.saturating_sub(1));
        self.receipts.clear();
        self.index = index;
    }

    /// The store has the effects of all entries up to this one. Those that it has not applied itself, because they came with a
    /// snapshot or before a restart, may have had messages.
    pub fn skip_to(&mut self, index: u64) {
        // A mirror goes back when it loads an older base, and its listeners must not get the same events again.
        if index > self.index || (self.is_mirror && index < self.index) {
            (self.last_message, self.last_command) = (index, index);
            self.listeners.clear();
            self.backlog.forget_upto(index);
        }
        self.index = index;
    }

    /// The entry of the log that was last applied.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Says whether the shard is a standby's mirror. A mirror always keeps a backlog, because its listeners cannot join the
    /// audience, and may come from another member's mirror at each restore point.
    pub fn set_mirror(&mut self, is_mirror: bool) {
        self.is_mirror = is_mirror;
    }

    pub(crate) fn is_mirror(&self) -> bool {
        self.is_mirror
    }

    /// Sets how many bytes of events the backlog keeps.
    pub fn limit_backlog(&mut self, bytes_max: usize) {
        self.backlog.limit(bytes_max);
    }

    /// About how much memory the backlog takes.
    pub fn backlog_bytes(&self) -> usize {
        self.backlog.bytes()
    }

    /// Whether a listener has yet to receive replayed events.
    pub fn is_replaying(&self) -> bool {
        self.listeners.values().any(|it| !it.topics.is_empty() && it.replayed > Some(it.received))
    }

    /// Whether a listener gets the changes of all keys.
    pub fn tracks(&self, listener: u64) -> bool {
        self.listeners.get(&listener).is_some_and(|it| it.topics.contains_key(&Topic::CHANGES))
    }

    /// The present entry changes the shard's slots.
    pub(crate) fn note_split(&mut self) {
        self.last_split = self.index;
    }

    /// Says in which term this replica leads, or 0. The listeners of another term are dropped.
    pub fn lead_in(&mut self, term: u64) {
        if term != self.registration.0 {
            self.registration.0 = term;
            self.listeners.clear();
        }
    }

    /// Drops a listener.
    pub fn drop_listener(&mut self, listener: u64) {
        self.listeners.remove(&listener);
    }

    /// Whether a listener has topics. One without topics asks no more.
    pub fn is_subscribed(&self, listener: u64) -> bool {
        self.listeners.get(&listener).is_some_and(|listener| !listener.topics.is_empty())
    }

    /// Whether a listener is registered, and has no topics.
    pub fn has_ended(&self, listener: u64) -> bool {
        self.listeners.get(&listener).is_some_and(|listener| listener.topics.is_empty())
    }

    /// Whether a listener has events to receive, or is to be told of a split or that it was dropped.
    pub fn has_news(&self, listener: u64) -> bool {
        self.listeners.get(&listener).is_none_or(|it| {
            !it.queue.is_empty() || it.cursor.is_some_and(|cursor| cursor.entry < self.last_split)
        })
    }

    /// Marks a listener's deliveries as incomplete until some prepared transactions have ended. Their writes may be visible in
    /// other shards already.
    pub fn await_transactions(&mut self, listener: u64, prepared: Vec<TransactionId>) {
        if let Some(listener) = self.listeners.get_mut(&listener) {
            listener.awaited = prepared;
        }
    }

    /// Stops waiting for the transactions that are not among `prepared`.
    pub fn retain_transactions(&mut self, prepared: &[TransactionId]) {
        for listener in self.listeners.values_mut() {
            listener.awaited.retain(|id| prepared.contains(id));
        }
    }

    /// Whether a listener waits for a transaction.
    pub fn awaits_transactions(&self, listener: u64) -> bool {
        self.listeners.get(&listener).is_some_and(|it| !it.awaited.is_empty())
    }

    /// The receipts for the events of the entry that was last applied.
    pub fn take_receipts(&mut self) -> Vec<Receipt> {
        std::mem::take(&mut self.receipts)
    }

    /// Whether the listener has received these events, or never will.
    pub fn is_received(&self, receipt: &Receipt) -> bool {
        self.listeners.get(&receipt.listener).is_none_or(|listener| {
            // One without topics asks no more.
            listener.registration != receipt.registration
                || listener.received >= receipt.events
                || listener.topics.is_empty()
        })
    }

    /// Takes a listener's request in.
    pub fn listen(&mut self, request: &Listen) -> Listened {
        let known = self.listeners.get(&request.listener);
        let mut replay_from = None;
        match (request.registration, known) {
            (_, Some(known)) if request.number < known.number => return Listened::NotNow,
            (Some(registration), Some(known)) if registration == known.registration => {}
            (Some(_), _) => return Listened::Unknown,
            (None, Some(known)) if request.number == known.number => return Listened::Due,
            (None, _) => {
                let is_behind = request.complete_upto.is_some_and(|upto| upto > self.index)
                    || request.cursor > Some(Cursor::behind(self.index));
                if is_behind || (known.is_none() && self.listeners.len() >= LISTENERS_MAX) {
                    return Listened::NotNow;
                }
                self.registration.1 += 1;
                let (has_missed, is_seamless) = match request.cursor {
                    Some(cursor) => (
                        self.backlog.lacks_messages(cursor),
                        !self.backlog.lacks_notifications(cursor),
                    ),
                    None => (
                        request.complete_upto.is_some_and(|upto| upto < self.last_message),
                        request.complete_upto >= Some(self.last_command),
                    ),
                };
                replay_from = request.cursor;
                let registration = self.registration;
                let listener =
                    Listener { registration, has_missed, is_seamless, ..Listener::default() };
                self.listeners.insert(request.listener, listener);
            }
        }
        let Some(listener) = self.listeners.get_mut(&request.listener) else {
            return Listened::Unknown;
        };
        listener.update(request);
        if listener.topics_bytes > TOPICS_BYTES_MAX {
            self.drop_listener(request.listener);
            return Listened::Unknown;
        }
        if let Some(cursor) = replay_from {
            listener.replay(&self.backlog, cursor);
        }
        let is_plain = request.registration.is_some() && request.topics.is_empty();
        if is_plain && listener.queue.is_empty() { Listened::Waits } else { Listened::Due }
    }

    /// What a listener is to be sent, if it is registered. The shard ends with the slot `last`.
    pub(crate) fn delivery(&self, listener: u64, last: Slot, notifies: bool) -> Option<Delivery> {
        let Listener { registration, has_missed, is_seamless, replayed, queue, awaited, .. } =
            self.listeners.get(&listener)?;
        let notifies = notifies && !is_seamless;
        let mut bytes = 0;
        let fits = |event: &&Event| {
            let before = bytes;
            bytes += event.bytes();
            before < DELIVERY_BYTES
        };
        let events: Vec<Event> = queue.iter().map(|it| &it.1).take_while(fits).cloned().collect();
        let cursor = queue.get(events.len()).map_or(Cursor::behind(self.index), |it| it.0);
        // A node that knows of the split takes the new shard's events, which must not overtake the earlier ones.
        let last = if cursor.entry < self.last_split { Slot::LAST } else { last };
        let progress = Some((cursor, replayed.is_some()));
        let complete_upto =
            if events.len() == queue.len() && awaited.is_empty() { self.index } else { 0 };
        let (registration, has_missed) = (*registration, *has_missed);
        let lineage = Lineage::default();
        Some(Delivery {
            registration,
            last,
            has_missed,
            notifies,
            complete_upto,
            events,
            progress,
            lineage,
        })
    }

    /// A feed with the same subscriptions, and no events.
    pub(crate) fn subscriptions(&self) -> Feed {
        let copy = |(name, listener): (&u64, &Listener)| {
            (*name, Listener { topics: listener.topics.clone(), ..Listener::default() })
        };
        Feed { listeners: self.listeners.iter().map(copy).collect(), ..Feed::default() }
    }

    /// How many subscriptions get a message.
    pub fn receivers(&self, message: &Publication) -> u64 {
        let tables = self.listeners.values().map(|listener| &listener.topics);
        let counts = tables.flat_map(|topics| message.receivers(topics));
        counts.fold(0, |sum, (_, count)| sum.saturating_add(*count))
    }

    /// How many clients subscribe to a topic.
    pub(crate) fn subscribers(&self, topic: &Topic) -> u64 {
        let counts = self.listeners.values().filter_map(|listener| listener.topics.get(topic));
        counts.fold(0, |sum, count| sum.saturating_add(*count))
    }

    /// The topics of a kind, once for each listener that has them.
    pub(crate) fn topics(&self, kind: TopicKind) -> impl Iterator<Item = &Topic> {
        self.listeners.values().flat_map(move |listener| {
            let topics = listener.topics.range(Topic::first(kind)..).map(|(topic, _)| topic);
            topics.take_while(move |topic| topic.kind == kind)
        })
    }

    /// Adds an event of the present command.
    pub(crate) fn stage(&mut self, event: Event) {
        self.staged.push(event);
    }

    /// Begins a command. The events of those before it can no longer be taken back.
    pub(crate) fn begin(&mut self) {
        self.kept = self.staged.len();
    }

    /// Takes back the events since the last [`Feed::begin`].
    pub(crate) fn roll_back(&mut self) {
        self.roll_back_to(self.kept);
    }

    /// How many events are staged.
    pub(crate) fn staged(&self) -> usize {
        self.staged.len()
    }

    /// Takes back all but so many of them.
    pub(crate) fn roll_back_to(&mut self, kept: usize) {
        self.staged.truncate(kept);
    }

    /// Gives the staged events to the listeners that want them, and to the backlog.
    pub(crate) fn dispatch(&mut self, audience: &Audience) {
        self.last_command = self.index;
        if self.staged.is_empty() {
            return self.backlog.add(self.index, &[], audience, self.is_mirror);
        }
        let mut next = Cursor::behind(self.index.saturating_sub(1));
        let place = |event: Event| {
            let place = next;
            next.messages += u64::from(event.publication().is_some());
            (place, event)
        };
        let events: Vec<_> = std::mem::take(&mut self.staged).into_iter().map(place).collect();
        self.kept = 0;
        self.backlog.add(self.index, &events, audience, self.is_mirror);
        if events.iter().any(|(_, event)| matches!(event, Event::Published(_))) {
            self.last_message = self.index;
            self.receipts.extend((!audience.is_empty()).then_some(Receipt::OF_AUDIENCE));
        }
        let receipts = &mut self.receipts;
        self.listeners.retain(|id, listener| {
            receipts.extend(listener.add(*id, &events));
            listener.has_room()
        });
    }
}

impl Receipt {
    /// Stands for the listeners that have yet to register. It names none, so [`Feed::is_received`] holds for it.
    const OF_AUDIENCE: Receipt =
        Receipt { listener: 0, has_message: true, registration: (0, 0), events: 0 };
}

impl Listener {
    /// One large message does not count, because dropping a listener disconnects all subscribers of its node.
    fn has_room(&self) -> bool {
        let excess = self.queue_bytes.saturating_sub(QUEUE_BYTES_MAX);
        excess == 0 || self.queue.iter().any(|it| it.1.bytes() > excess.max(VALUE_BYTES_MAX))
    }

    fn update(&mut self, request: &Listen) {
        (self.number, self.cursor) = (request.number, request.cursor);
        while self.received < request.received
            && let Some((_, event)) = self.queue.pop_front()
        {
            self.received += 1;
            self.queue_bytes -= event.bytes();
        }
        for (topic, count) in &request.topics {
            if Arc::make_mut(&mut self.topics).remove(topic).is_some() {
                self.topics_bytes -= topic.bytes();
            }
            if *count > 0 {
                // A copy, so that the name does not keep the whole request in memory.
                let name = bytes::Bytes::copy_from_slice(&topic.name);
                Arc::make_mut(&mut self.topics).insert(Topic { kind: topic.kind, name }, *count);
                self.topics_bytes += topic.bytes();
            }
        }
    }

    fn wants(&self, event: &Event) -> bool {
        match event.publication() {
            Some(message) => message.receivers(&self.topics).next().is_some(),
            None => self.topics.contains_key(&Topic::CHANGES),
        }
    }

    fn push(&mut self, place: Cursor, event: Event) {
        self.queue_bytes += event.bytes();
        self.queue.push_back((place, event));
    }

    /// Queues what the backlog lacks behind a cursor, and then what it has.
    fn replay(&mut self, backlog: &Backlog, cursor: Cursor) {
        for loss in backlog.losses(cursor, &self.topics) {
            self.push(cursor, loss);
        }
        for (place, event) in backlog.behind(cursor) {
            if self.wants(event) {
                self.push(*place, event.clone());
            }
        }
        self.replayed = Some(self.queue.len() as u64);
    }

    /// Queues the events that it wants. Returns a receipt if there are any.
    fn add(&mut self, id: u64, events: &[(Cursor, Event)]) -> Option<Receipt> {
        let (before, mut has_message) = (self.queue.len(), false);
        for (place, event) in events {
            if self.wants(event) {
                has_message |= matches!(event, Event::Published(_));
                self.push(*place, event.clone());
            }
        }
        let (registration, events) = (self.registration, self.received + self.queue.len() as u64);
        let receipt = Receipt { listener: id, has_message, registration, events };
        (self.queue.len() > before).then_some(receipt)
    }
}
