//! The bytes of commands on channels and notifications, and of what a listener is sent.

use bytes::{BufMut, Bytes, BytesMut};

use super::WireError;
use super::collection::{Field, fields, variants};
use super::token::{Reader, put_number};
use crate::message::{Delivery, Event, Listen, Message, Publication, Topic, TopicKind};
use crate::notification::{Classes, Setting};
use crate::slot::Slot;

impl Field for Slot {
    fn put(&self, into: &mut BytesMut) {
        put_number(into, self.number().into());
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        reader.slot()
    }
}

impl Field for Classes {
    fn put(&self, into: &mut BytesMut) {
        self.0.put(into);
    }

    fn take(reader: &mut Reader) -> Result<Self, WireError> {
        Field::take(reader).map(Classes)
    }
}

variants!(Message, "kind of command on channels" {
    1 => Count { topic },
    2 => List { from, kind, pattern },
    3 => Sign { author },
    6 => Notify { slot, offer },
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
});

fields!(Publication { channel, payload, is_sharded });
fields!(Setting { version, classes });
fields!(Topic { kind, name });
fields!(Listen { slot, listener, number, registration, complete_upto, received, topics });
fields!(Delivery { registration, last, has_missed, notifies, complete_upto, events });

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
