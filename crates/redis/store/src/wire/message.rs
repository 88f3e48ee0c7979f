//! The bytes of commands on channels and notifications, and of what a listener is sent.

use bytes::{BufMut, Bytes, BytesMut};

use super::WireError;
use super::collection::{Field, fields, variants};
use super::token::{Reader, put_number};
use crate::message::{
    Audience, Cursor, Delivery, Event, Lineage, Listen, Message, Publication, Topic, TopicKind,
};
use crate::notification::{Classes, Setting};
use crate::publish_order::Stamp;
use crate::slot::Slot;

/// The flags of a message. A stamp follows them.
const SHARDED: u8 = 1;
const STAMPED: u8 = 2;

/// The flags of a listener's request, which say which of its places follow.
const HAS_LISTENED: u8 = 1;
const HAS_CURSOR: u8 = 2;
const HAS_ORIGIN: u8 = 4;

impl Field for Publication {
    fn put(&self, into: &mut BytesMut) {
        self.channel.put(into);
        self.payload.put(into);
        let sharded = if self.is_sharded { SHARDED } else { 0 };
        into.put_u8(sharded | self.stamp.map_or(0, |_| STAMPED));
        self.stamp.iter().for_each(|stamp| stamp.put(into));
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        let (channel, payload) = Field::take(reader)?;
        let field = "flags of a message";
        let flags = reader.byte(field)?;
        if flags & !(SHARDED | STAMPED) != 0 {
            return Err(WireError::Unknown { field, value: flags.into() });
        }
        let stamp = (flags & STAMPED != 0).then(|| Field::take(reader)).transpose()?;
        Ok(Publication { channel, payload, is_sharded: flags & SHARDED != 0, stamp })
    }
}

impl Field for Listen {
    fn put(&self, into: &mut BytesMut) {
        self.slot.put(into);
        (self.listener, self.number).put(into);
        self.registration.put(into);
        let has_listened = self.complete_upto.map_or(0, |_| HAS_LISTENED);
        let has_origin = self.origin.map_or(0, |_| HAS_ORIGIN);
        into.put_u8(has_listened | self.cursor.map_or(0, |_| HAS_CURSOR) | has_origin);
        self.complete_upto.iter().for_each(|entry| entry.put(into));
        self.cursor.iter().for_each(|cursor| cursor.put(into));
        self.origin.iter().for_each(|origin| origin.put(into));
        self.received.put(into);
        self.topics.put(into);
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        let (slot, (listener, number)) = Field::take(reader)?;
        let registration = Field::take(reader)?;
        let field = "flags of a listener";
        let flags = reader.byte(field)?;
        if flags & !(HAS_LISTENED | HAS_CURSOR | HAS_ORIGIN) != 0 {
            return Err(WireError::Unknown { field, value: flags.into() });
        }
        let complete_upto = (flags & HAS_LISTENED != 0).then(|| Field::take(reader)).transpose()?;
        let cursor = (flags & HAS_CURSOR != 0).then(|| Field::take(reader)).transpose()?;
        let origin = (flags & HAS_ORIGIN != 0).then(|| Field::take(reader)).transpose()?;
        let (received, topics) = Field::take(reader)?;
        Ok(Listen {
            slot,
            listener,
            number,
            registration,
            complete_upto,
            cursor,
            origin,
            received,
            topics,
        })
    }
}

/// Below level 21 it ends before its progress.
impl Field for Delivery {
    fn put(&self, into: &mut BytesMut) {
        (self.registration, self.last).put(into);
        ((self.has_missed, self.notifies), self.complete_upto).put(into);
        self.events.put(into);
        self.progress.iter().for_each(|progress| (*progress, self.lineage).put(into));
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        let (registration, last) = Field::take(reader)?;
        let ((has_missed, notifies), complete_upto) = Field::take(reader)?;
        let events = Field::take(reader)?;
        let rest: Option<(_, Lineage)> =
            (!reader.is_at_end()).then(|| Field::take(reader)).transpose()?;
        let (progress, lineage) = (rest.map(|it| it.0), rest.map(|it| it.1).unwrap_or_default());
        Ok(Delivery {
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
}

impl Field for Slot {
    fn put(&self, into: &mut BytesMut) {
        put_number(into, self.number().into());
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        reader.slot()
    }
}

fields!(Classes { 0 });

variants!(Message, "kind of command on channels" {
    1 => Count { topic },
    2 => List { from, kind, pattern },
    3 => Sign { author },
    6 => Notify { slot, offer },
    25 => Enroll { audience },
    26 => AwaitListeners {},
    = 4 => Publish(message),
    = 5 => Listen(listen),
});

variants!(TopicKind, "kind of topic" {
    1 => Changes {},
    2 => Channel {},
    3 => Pattern {},
    4 => ShardChannel {},
});

variants!(Event, "kind of event" {
    1 => Changed { key, author },
    2 => Cleared {},
    = 3 => Published(message),
    = 4 => Notified(message),
    = 23 => Missed(topic),
});

fields!(Stamp { node, connection, sequence });
fields!(Setting { version, classes });
fields!(Topic { kind, name });
fields!(Audience { members });
fields!(Cursor { entry, messages });
fields!(Lineage { origin, final_for });

impl Delivery {
    /// Its bytes, which a shard sends as a [`Reply::Value`](crate::Reply::Value).
    pub fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        self.put(&mut bytes);
        bytes.freeze()
    }

    /// The delivery in some bytes.
    ///
    /// # Errors
    /// If they are none that this version knows.
    pub fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes);
        let delivery = Delivery::take(&mut reader)?;
        reader.end().map(|()| delivery)
    }
}
