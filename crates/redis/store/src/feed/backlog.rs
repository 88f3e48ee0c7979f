//! The latest events of a shard, which every replica keeps while the shard has an [`Audience`].
//!
//! A listener that registers again is sent the events behind its [`Cursor`]. The backlog also remembers the channels of the
//! events that it has dropped, so that only their subscribers are closed.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};

use crate::message::{Audience, Cursor, Event, Publication, Topic};

/// The size of a backlog until its owner sets one.
const DEFAULT_BYTES: usize = 1 << 20;
/// What the queue and the allocator take for an event, beside [`Event::bytes`].
const OVERHEAD_BYTES: usize = 128;
/// The most bytes of channels in a [`Loss`]. A registration matches each of them against the listener's patterns.
const CHANNELS_BYTES_MAX: usize = 64 << 10;

/// See the module.
#[derive(Debug)]
pub(super) struct Backlog {
    events: VecDeque<(Cursor, Event)>,
    bytes: usize,
    bytes_max: usize,
    messages: Loss,
    notifications: Loss,
    /// The place of the last change of a key that may be missing.
    changes: Option<Cursor>,
}

/// The messages or notifications that a backlog lacks.
#[derive(Debug, Default)]
struct Loss {
    /// The place of the last one whose channel is unknown.
    unknown: Option<Cursor>,
    /// The place of the last one on each channel, and whether that is a sharded channel.
    channels: SortedMap<(Bytes, bool), Cursor>,
    bytes: usize,
}

impl Default for Backlog {
    fn default() -> Self {
        Backlog {
            events: VecDeque::new(),
            bytes: 0,
            bytes_max: DEFAULT_BYTES,
            messages: Loss::default(),
            notifications: Loss::default(),
            changes: None,
        }
    }
}

impl Backlog {
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.messages.bytes + self.notifications.bytes
    }

    pub(super) fn limit(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.trim();
        self.events.shrink_to(2 * self.events.len());
    }

    /// Forgets all that it knows of the entries up to this one.
    pub(super) fn forget_upto(&mut self, entry: u64) {
        let last = Some(Cursor::end_of(entry));
        let loss = || Loss { unknown: last, ..Loss::default() };
        (self.events, self.bytes) = (VecDeque::new(), 0);
        (self.messages, self.notifications, self.changes) = (loss(), loss(), last);
    }

    /// Takes the events of an entry with a command, as far as the audience or a mirror needs them.
    pub(super) fn add(
        &mut self,
        entry: u64,
        events: &[(Cursor, Event)],
        audience: &Audience,
        is_mirror: bool,
    ) {
        let (last, tracks) = (Some(Cursor::end_of(entry)), audience.tracks());
        if !tracks {
            self.changes = last;
        }
        if audience.is_empty() && !is_mirror {
            self.notifications.unknown = last;
            if self.bytes() > 0 || events.iter().any(|it| matches!(it.1, Event::Published(_))) {
                self.forget_upto(entry);
            }
            return;
        }
        for (place, event) in events.iter().filter(|it| tracks || it.1.publication().is_some()) {
            if bytes_of(event) > self.bytes_max {
                self.lose(*place, event);
            } else {
                self.bytes += bytes_of(event);
                self.events.push_back((*place, detached(event)));
                self.trim();
            }
        }
    }

    /// Whether a message on an unknown channel may be missing behind a cursor.
    pub(super) fn lacks_messages(&self, cursor: Cursor) -> bool {
        self.messages.unknown >= Some(cursor)
    }

    /// The same for keyspace notifications.
    pub(super) fn lacks_notifications(&self, cursor: Cursor) -> bool {
        self.notifications.unknown >= Some(cursor)
    }

    /// The events that tell a listener which of its topics lack something behind its cursor.
    pub(super) fn losses(&self, cursor: Cursor, topics: &SortedMap<Topic, u64>) -> Vec<Event> {
        let mut missed = SortedSet::new();
        let channels = self.messages.channels.iter().chain(&self.notifications.channels);
        for ((channel, is_sharded), _) in channels.filter(|(_, place)| **place >= cursor) {
            let (channel, is_sharded) = (channel.clone(), *is_sharded);
            let message = Publication { channel, payload: Bytes::new(), is_sharded, stamp: None };
            missed.extend(message.receivers(topics).map(|(topic, _)| topic.clone()));
        }
        let lacks_changes = self.changes >= Some(cursor) && topics.contains_key(&Topic::CHANGES);
        missed
            .into_iter()
            .map(Event::Missed)
            .chain(lacks_changes.then_some(Event::Cleared))
            .collect()
    }

    /// The events behind a cursor.
    pub(super) fn behind(&self, cursor: Cursor) -> impl Iterator<Item = &(Cursor, Event)> {
        self.events.range(self.events.partition_point(|(place, _)| *place < cursor)..)
    }

    fn trim(&mut self) {
        while self.bytes > self.bytes_max
            && let Some((place, event)) = self.events.pop_front()
        {
            self.bytes -= bytes_of(&event);
            self.lose(place, &event);
        }
    }

    fn lose(&mut self, place: Cursor, event: &Event) {
        match event {
            Event::Published(message) => self.messages.add(place, message),
            Event::Notified(message) => self.notifications.add(place, message),
            _ => self.changes = self.changes.max(Some(place)),
        }
    }
}

impl Loss {
    fn add(&mut self, place: Cursor, message: &Publication) {
        if let Some(last) = self.channels.get_mut(&(message.channel.clone(), message.is_sharded)) {
            *last = place.max(*last);
            return;
        }
        self.bytes += message.channel.len() + OVERHEAD_BYTES;
        self.channels.insert((Bytes::copy_from_slice(&message.channel), message.is_sharded), place);
        if self.bytes > CHANNELS_BYTES_MAX {
            let unknown = self.unknown.max(self.channels.values().copied().max());
            *self = Loss { unknown, ..Loss::default() };
        }
    }
}

fn bytes_of(event: &Event) -> usize {
    event.bytes() + OVERHEAD_BYTES
}

/// A copy that keeps no entry of the log in memory.
fn detached(event: &Event) -> Event {
    let Event::Published(message) = event else { return event.clone() };
    let [channel, payload] =
        [&message.channel, &message.payload].map(|bytes| Bytes::copy_from_slice(bytes));
    Event::Published(Publication { channel, payload, ..*message })
}
