//! Carries out commands on channels and notifications, and turns the changes of keys into events for the [`Feed`].

use bytes::Bytes;
use quorate_core::SortedSet;

use super::Store;
use super::elements::Outcome;
use super::notifications::{Change, MOVE_FROM};
use super::value::Value;
use crate::collection::Collection;
use crate::command::{Command, UnixMillis};
use crate::cross_shard::CrossShard;
use crate::database::Database;
use crate::extended::Extended;
use crate::feed::{Feed, Listened};
use crate::level::StoreLevel;
use crate::message::{
    Audience, Event, Lineage, Listen, Message, Publication, Successor, TopicKind,
};
use crate::pattern;
use crate::reply::{ANSWER_BYTES_MAX, Refusal, Reply};
use crate::slot::{Position, Slot};

/// What the present command has done to keys. It is noted only while a node listens.
#[derive(Debug, Default)]
pub(super) struct Changes {
    keys: Vec<Change>,
    /// See [`Message::Sign`].
    pub(super) author: u64,
}

impl Store {
    /// The listeners and their events.
    pub fn feed(&self) -> &Feed {
        &self.feed
    }

    /// The same, for the shard's owner to say how far the log is, and who leads.
    pub fn feed_mut(&mut self) -> &mut Feed {
        &mut self.feed
    }

    /// The nodes for which all replicas keep the latest events.
    pub fn audience(&self) -> &Audience {
        &self.meta.audience
    }

    /// Whether the changes of keys cause events that the audience needs.
    pub(super) fn keeps_changes(&self) -> bool {
        let audience = &self.meta.audience;
        !audience.is_empty() && (audience.tracks() || self.meta.notifications.classes.is_on())
    }

    /// Whether the changes of keys are turned into events.
    pub(super) fn notes_changes(&self) -> bool {
        self.feed.has_listeners()
            || self.keeps_changes()
            || (self.feed.is_mirror() && self.meta.notifications.classes.is_on())
    }

    /// Takes a listener's request in. Returns the reply, unless the request may wait for [`Feed::has_news`]. The reply is that of
    /// [`Store::deliver`], a [`Successor`], or `Done` if the request was not taken and can be sent again.
    pub fn listen(&mut self, request: &Listen) -> Option<Reply> {
        let Some(last) = self.last_owned(request.slot) else {
            return Some(Reply::Moved(request.slot));
        };
        let lineage = &self.meta.lineage;
        if lineage.merged > 0 && request.slot != self.first_slot() {
            return Some(Successor::Lower(lineage.merged, last).to_reply());
        }
        if request.origin.is_some_and(|origin| origin != lineage.origin) {
            return Some(Successor::InPlace(lineage.origin).to_reply());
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
        let notifies = self.meta.notifications.classes.is_on();
        let delivery =
            self.last_owned(slot).and_then(|last| self.feed.delivery(listener, last, notifies));
        let Some(mut delivery) = delivery else { return Reply::Missing };
        delivery.progress.take_if(|_| self.rules() < StoreLevel::Unbounded);
        // A mirror's merge does not wait until the listener has subscribed at the lower shard.
        let is_final = delivery.complete_upto > 0 && !self.feed.is_mirror();
        let final_for = self.frozen_for().filter(|_| is_final).unwrap_or(0);
        delivery.lineage = Lineage { origin: self.meta.lineage.origin, final_for };
        Reply::Value(delivery.encode())
    }

    /// The end of the range of slots that a slot is in, if the store owns it.
    fn last_owned(&self, slot: Slot) -> Option<Slot> {
        self.meta.slots.iter().find(|range| range.contains(slot)).map(|range| range.last)
    }

    pub(super) fn read_message(&self, _: UnixMillis, command: &Message) -> Outcome {
        match command {
            Message::Count { topic } => Ok(integer(self.feed.subscribers(topic))),
            Message::Notify { slot, .. } => Ok(self.tell_setting(*slot)),
            Message::AwaitListeners => Ok(Reply::Done),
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
        let names: SortedSet<Bytes> = topics.map(|topic| topic.name.clone()).collect();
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
            Message::Notify { slot, offer: Some(offer) } => {
                if self.meta.owns(*slot) && offer.version > 0 && *offer > self.meta.notifications {
                    self.meta.notifications = *offer;
                    self.is_meta_stale = true;
                }
                Ok(self.tell_setting(*slot))
            }
            // The entry that raises the level may have been refused, and a lower level does not store the audience.
            Message::Enroll { audience } if self.rules() >= StoreLevel::Unbounded => {
                self.meta.audience = audience.clone();
                self.is_meta_stale = true;
                Ok(Reply::Done)
            }
            Message::Sign { author } => {
                self.changes.author = *author;
                Ok(Reply::Done)
            }
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    /// See [`Message::Notify`].
    fn tell_setting(&self, slot: Slot) -> Reply {
        self.last_owned(slot)
            .map_or(Reply::Moved(slot), |last| self.meta.notifications.to_reply(last))
    }

    /// Notes that the record of a key is written.
    pub(super) fn note_change(
        &mut self,
        key: &Bytes,
        before: Option<&Value>,
        after: Option<&Value>,
    ) {
        if !self.notes_changes() {
            return;
        }
        let Some(database) = self.selected_database() else { return };
        // The record of a lease stands for a key that is missing.
        let [before, after] =
            [before, after].map(|it| it.filter(|it| it.lease().is_none()).map(Value::summary));
        if before.is_some() || after.is_some() {
            // A copy, so that an event does not keep a whole entry of the log in memory.
            self.changes.keys.push(Change {
                database,
                key: Bytes::copy_from_slice(key),
                before,
                after,
            });
        }
    }

    /// Stages the events for what a single command has changed.
    pub(super) fn announce(&mut self, command: &Command) {
        if self.changes.keys.is_empty() {
            return;
        }
        let mut changes = std::mem::take(&mut self.changes.keys);
        match command {
            Command::Clear { .. } => return self.feed.stage(Event::Cleared),
            Command::Extended(command) if matches!(**command, Extended::AllKeys(_)) => {
                return self.feed.stage(Event::Cleared);
            }
            // Redis tells of the push first.
            Command::Collection(Collection::MoveItem { .. }) => changes.reverse(),
            // A value is restored in several steps, which are one change for clients.
            Command::Extended(command)
                if matches!(**command, Extended::Dump(_) | Extended::CrossShard(_)) =>
            {
                if let Some(last) = changes.split_off(1).pop() {
                    changes[0].after = last.after;
                }
            }
            _ => {}
        }
        for change in changes {
            if self.meta.notifications.classes.is_on() {
                for (name, key) in change.events(command, self.meta.now) {
                    let source = self.selected_database().filter(|_| name == MOVE_FROM);
                    self.notify(source.unwrap_or(change.database), name, key);
                }
                if let Some(CrossShard::Install(install)) = command.as_cross_shard()
                    && let [class, name @ ..] = &install.event[..]
                {
                    self.notify(
                        change.database,
                        (*class, &String::from_utf8_lossy(name)),
                        &change.key,
                    );
                }
            }
            // A command that only finds a key expired is not the author of that change.
            let has_expired = change.after.is_none()
                && change.before.is_some_and(|value| !value.is_live(self.meta.now));
            let author = if has_expired { 0 } else { self.changes.author };
            self.feed.stage(Event::Changed { key: change.key, author });
        }
    }

    /// Stages the keyspace notifications of an event, as far as the setting has them.
    fn notify(&mut self, database: Database, (class, name): (u8, &str), key: &[u8]) {
        let (classes, name) = (self.meta.notifications.classes, name.as_bytes());
        let channels = [(b'K', "keyspace", key, name), (b'E', "keyevent", name, key)];
        for (letter, prefix, subject, payload) in channels {
            if classes.has(class) && classes.has(letter) {
                let channel =
                    [format!("__{prefix}@{database}__:").as_bytes(), subject].concat().into();
                let payload = Bytes::copy_from_slice(payload);
                self.feed.stage(Event::Notified(Publication {
                    channel,
                    payload,
                    is_sharded: false,
                    stamp: None,
                }));
            }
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
        self.feed.dispatch(&self.meta.audience);
    }
}

fn integer(count: u64) -> Reply {
    Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX))
}
