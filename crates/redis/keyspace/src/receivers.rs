//! The reply to `PUBLISH` counts subscribers, and only the leader knows them. Its entry carries the counts, so that the other
//! replicas can answer if the leader dies.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_redis::feed::Feed;
use quorate_redis::message::Message;
use quorate_redis::{Command, Reply};

use crate::machine::RECEIVERS;

/// The places of some commands in their request, each with its reply.
#[derive(Debug, Default)]
pub(crate) struct Receivers(Vec<(u32, i64)>);

impl Receivers {
    /// The counts for the messages of a request, as they are now.
    pub(crate) fn of(request: &Command, feed: &Feed) -> Self {
        let count = |(place, command): (u32, &Command)| match command.as_message()? {
            Message::Publish(message) => {
                Some((place, i64::try_from(feed.receivers(message)).unwrap_or(i64::MAX)))
            }
            _ => None,
        };
        Receivers((0..).zip(request.commands()).filter_map(count).collect())
    }

    /// Removes the counts from an entry, if it has some.
    pub(crate) fn take(entry: &mut Bytes) -> Option<Self> {
        if entry.first() != Some(&RECEIVERS) {
            return Some(Receivers::default());
        }
        entry.advance(1);
        let places = 0..entry.try_get_u32_le().ok()?;
        places
            .map(|_| Some((entry.try_get_u32_le().ok()?, entry.try_get_i64_le().ok()?)))
            .collect::<Option<_>>()
            .map(Receivers)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The entry with these counts.
    pub(crate) fn before(&self, entry: &[u8]) -> Bytes {
        let mut bytes = BytesMut::from(&[RECEIVERS][..]);
        bytes.put_u32_le(self.0.len() as u32);
        for (place, count) in &self.0 {
            bytes.put_u32_le(*place);
            bytes.put_i64_le(*count);
        }
        bytes.put_slice(entry);
        bytes.freeze()
    }

    /// Puts the counts into the reply of a replica that has no listeners.
    pub(crate) fn fill_in(self, reply: &mut Reply) {
        let replies = if let Reply::List(replies) = reply {
            &mut replies[..]
        } else {
            std::slice::from_mut(reply)
        };
        for (place, count) in self.0 {
            if let Some(Reply::Integer(own)) = replies.get_mut(place as usize) {
                *own = count;
            }
        }
    }
}
