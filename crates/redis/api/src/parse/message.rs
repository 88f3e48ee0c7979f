//! Commands that publish. Those that subscribe concern the connection: see `messages/`.

use bytes::Bytes;
use quorate_redis::command::KEY_BYTES_MAX;
use quorate_redis::message::{Message, Publication};

use super::{ErrorText, Keyed};

pub(crate) const CHANNEL_TOO_LONG: &str = "ERR a channel has at most 32768 bytes";

pub(super) fn parse(name: &str, request: &[Bytes]) -> Option<Result<Keyed, ErrorText>> {
    let ("publish" | "spublish", [_, channel, payload]) = (name, request) else { return None };
    if channel.len() > KEY_BYTES_MAX {
        return Some(Err(CHANNEL_TOO_LONG.into()));
    }
    let (channel, payload, is_sharded) = (channel.clone(), payload.clone(), name == "spublish");
    Some(Ok(Keyed::plain(Message::Publish(Publication { channel, payload, is_sharded }).into())))
}

impl Keyed {
    /// Whether the commands before it in a pipeline, of which `last` is the last, must be done before it is sent. A message is
    /// not sent before the writes that it may announce, nor before earlier messages that go through another shard.
    pub(crate) fn waits_for(&self, last: &Keyed) -> bool {
        self.command.as_message().is_some()
            && (last.command.as_message().is_none() || last.command.slot() != self.command.slot())
    }
}
