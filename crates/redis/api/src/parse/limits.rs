//! The parse errors that come from a limit of Quorate. They abort a transaction or script.

use quorate_redis::stream::StreamRefusal;

use super::message;
use crate::answer::stream_refused;

pub(crate) const SOURCE_TOO_LONG: &str = "ERR a script or library has at most 512 KiB";

/// Whether a request could not be parsed because of a [limit](quorate_redis::Refusal::is_limit) of Quorate.
pub(crate) fn is_limit(error: &str) -> bool {
    [message::CHANNEL_TOO_LONG, SOURCE_TOO_LONG].contains(&error)
        || StreamRefusal::LIMITS.map(stream_refused).contains(&error)
}
