//! The limits that apply when a request is parsed. Those that Redis lacks abort a transaction or script.

use quorate_redis::Command;
use quorate_redis::bitmap::Bitmap;
use quorate_redis::extended::Extended;
use quorate_redis::stream::StreamRefusal;

use super::bitmap::BAD_OFFSET;
use super::message;
use super::words::Parsed;
use crate::answer::stream_refused;
use crate::operation::{Keyed, Operation};

pub(crate) const SOURCE_TOO_LONG: &str = "ERR a script or library has at most 512 KiB";

/// Applies a lowered `proto-max-bulk-len` to the commands on parts of strings.
pub(crate) fn limit_length(
    mut parsed: Parsed<Operation>,
    length_max: Option<u32>,
) -> Parsed<Operation> {
    if let (Ok(Operation::Keyed(Keyed { command, .. })), Some(length_max)) =
        (&mut parsed, length_max)
    {
        if let Command::Extended(extended) = command
            && let Extended::Bitmap(Bitmap::Fields { accesses, .. }) = &**extended
            && accesses.iter().any(|access| access.offset / 8 >= length_max.into())
        {
            return Err(BAD_OFFSET.into());
        }
        command.limit_length(length_max);
    }
    parsed
}

/// Whether a request could not be parsed because of a [limit](quorate_redis::Refusal::is_limit) of Quorate.
pub(crate) fn is_limit(error: &str) -> bool {
    [message::CHANNEL_TOO_LONG, SOURCE_TOO_LONG].contains(&error)
        || StreamRefusal::LIMITS.map(stream_refused).contains(&error)
}
