//! Carries out commands on channels and notifications, and turns the changes of keys into events for the [`Feed`].

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_engine::Engine;

use super::Store;
use super::elements::Outcome;
use super::value::Value;
use crate::command::{Command, UnixMillis};
use crate::feed::{Feed, Listened};
use crate::message::{Event, Listen, Message, TopicKind};
use crate::pattern;
use crate::reply::{ANSWER_BYTES_MAX, Refusal, Reply};
use crate::slot::{Position, Slot};

/// What the present command has done to keys. It is noted only while a node listens.
#[derive(Debug, Default)]
pub(super) struct Changes {
    keys: Vec<Bytes>,
    /// See [`Message::Sign`].
    author: u64,
}

impl<E: Engine> Store<E> {
    /// The listeners and their events.
    pub fn feed(&self) -> &Feed {
        &self.feed
    }

    /// The same, for the shard's owner to say how far the log is, and who leads.
    pub fn feed_mut(&mut self) -> &mut Feed {
        &mut self.feed
    }

    /// Takes a listener's request in. Returns the reply, unless the request may wait for [`Feed::has_news`]. The reply is that of
    /// [`Store::deliver`], or `Done` if the request was not taken and can be sent again.
    pub fn listen(&mut self, request: &Listen) -> Option<Reply> {
        if !self.meta.owns(request.slot) {
            return Some(Reply::Moved(request.slot));
        }
        match self.feed.listen(request) {
            Listened::Due => Some(self.deliver(request.listener, request.slot)),
            Listened::Waits => None,
            Listened::NotNow => Some(Reply::Done),
            Listened::Unknown => Some(Reply::Missing),
        }
    }

    /// The reply to a listener that has asked for a slot: a [`Delivery`](crate::message::Delivery), or `Missing` if it must
    /// register again.
    pub fn deliver(&self, listener: u64, slot: Slot) -> Reply {
        let delivery = self.last_owned(slot).and_then(|last| self.feed.delivery(listener, last));
        delivery.map_or(Reply::Missing, |delivery| Reply::Value(delivery.encode()))
    }

    /// The end of the range of slots that a slot is in, if the store owns it.
    fn last_owned(&self, slot: Slot) -> Option<Slot> {
        self.meta.slots.iter().find(|range| range.contains(slot)).map(|range| range.last)
    }

    pub(super) fn read_message(&self, _: UnixMillis, command: &Message) -> Outcome {
        match command {
            Message::Count { topic } => Ok(integer(self.feed.subscribers(topic))),
            Message::List { from, kind, pattern } => {
                self.list_topics(*from, *kind, pattern.as_ref())
            }
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    fn list_topics(&self, from: Slot, kind: TopicKind, pattern: Option<&Bytes>) -> Outcome {
        let Some(last) = self.last_owned(from) else { return Ok(Reply::Moved(from)) };
        let topics = self.feed.topics(kind).filter(|topic| {
            topic.slot().is_none_or(|slot| (from..=last).contains(&slot))
                && pattern.is_none_or(|pattern| pattern::matches(pattern, &topic.name))
        });
        let names: BTreeSet<Bytes> = topics.map(|topic| topic.name.clone()).collect();
        if names.iter().map(Bytes::len).sum::<usize>() > ANSWER_BYTES_MAX {
            return Err(Refusal::AnswerTooLong.into());
        }
        let next = last.next().map(Position::before_slot);
        Ok(Reply::Keys { keys: names.into_iter().collect(), next })
    }

    pub(super) fn change_message(&mut self, command: &Message) -> Outcome {
        match command {
            Message::Publish(message) => {
                self.feed.stage(Event::Published(message.clone()));
                Ok(integer(self.feed.receivers(message)))
            }
            Message::Sign { author } => {
                self.changes.author = *author;
                Ok(Reply::Done)
            }
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    /// Notes that the record of a key is written.
    pub(super) fn note_change(
        &mut self,
        key: &Bytes,
        before: Option<&Value>,
        after: Option<&Value>,
    ) {
        if self.feed.has_listeners() && (before.is_some() || after.is_some()) {
            // A copy, so that the key does not keep a whole entry of the log in memory.
            self.changes.keys.push(Bytes::copy_from_slice(key));
        }
    }

    /// Stages the events for what a single command has changed.
    pub(super) fn announce(&mut self, command: &Command) {
        if self.changes.keys.is_empty() {
            return;
        }
        let keys = std::mem::take(&mut self.changes.keys);
        if let Command::Clear { .. } = command {
            return self.feed.stage(Event::Cleared);
        }
        for key in keys {
            self.feed.stage(Event::Changed { key, author: self.changes.author });
        }
    }

    /// Stages the events for keys that were removed beside a command.
    pub(super) fn announce_removals(&mut self) {
        self.changes.author = 0;
        self.announce(&Command::Tick);
    }

    /// Takes back the changes and the events of the present command.
    pub(super) fn roll_back_events(&mut self) {
        self.changes = Changes::default();
        self.feed.roll_back();
    }

    /// Ends an entry of the log: the listeners get its events, and those of the keys that were removed beside it.
    pub(super) fn dispatch_events(&mut self) {
        self.announce_removals();
        self.feed.dispatch();
    }
}

fn integer(count: u64) -> Reply {
    Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX))
}
