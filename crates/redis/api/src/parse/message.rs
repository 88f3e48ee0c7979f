//! Commands that publish. Those that subscribe concern the connection: see `session/subscriptions.rs`.

use quorate_redis::command::KEY_BYTES_MAX;
use quorate_redis::message::{Message, Publication};

use super::words::{Parsed, Request};
use crate::operation::Keyed;

/// The longest pattern: each message is matched against it.
pub(crate) const PATTERN_BYTES_MAX: usize = 1024;
pub(crate) const PATTERN_TOO_LONG: &str = "ERR a pattern for channels has at most 1024 bytes";
pub(crate) const CHANNEL_TOO_LONG: &str = "ERR a channel has at most 32768 bytes";

pub(crate) fn publish(request: &Request) -> Parsed {
    let (channel, payload) = (request.word(1), request.word(2));
    if channel.len() > KEY_BYTES_MAX {
        return Err(CHANNEL_TOO_LONG.into());
    }
    let is_sharded = request.name == "spublish";
    Ok(Keyed::plain(Message::Publish(Publication { channel, payload, is_sharded }).into()))
}
