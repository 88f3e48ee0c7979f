//! How long a value and a request may be on this node: `proto-max-bulk-len`, within the memory budget.

use std::sync::atomic::Ordering;

use quorate_redis::command::VALUE_BYTES_MAX;
use quorate_redis::large::{LARGE_TOTAL_BYTES_MAX, LARGE_VALUE_BYTES_MAX, MARGIN_BYTES};
use quorate_redis::reply::ANSWER_BYTES_MAX;

use crate::service::Service;

/// A leader has a value in the request, the entry, the log's buffers, a frame for each follower, and the store.
const BUDGET_BYTES_PER_VALUE_BYTE: usize = 10;
/// A transaction may have so many bytes with any setting.
const TRANSACTION_BYTES_MIN: usize = 60 << 20;

impl Service {
    /// The longest argument of a command.
    pub(crate) fn value_bytes_max(&self) -> usize {
        let affordable = self.config.memory.bytes() / BUDGET_BYTES_PER_VALUE_BYTE;
        self.bulk_bytes_max.load(Ordering::Relaxed).min(affordable.max(VALUE_BYTES_MAX))
    }

    /// How far a string may grow in place, if the setting is lowered. Its highest value stands for the 512 MiB of Redis.
    pub(crate) fn length_max(&self) -> Option<u32> {
        let bytes = self.bulk_bytes_max.load(Ordering::Relaxed);
        (bytes < LARGE_VALUE_BYTES_MAX).then_some(bytes as u32)
    }

    /// The most bytes of all arguments of a command.
    pub(crate) fn request_bytes_max(&self) -> usize {
        self.value_bytes_max().max(VALUE_BYTES_MAX) + MARGIN_BYTES
    }

    /// The most bytes of a transaction. With its headers it fits into a record of the log and into a message between members.
    pub(crate) fn transaction_bytes_max(&self) -> usize {
        self.request_bytes_max().max(TRANSACTION_BYTES_MIN)
    }

    /// The most bytes of values in a reply that this node gathers. A shard has the same limit for a read.
    pub(crate) fn reply_bytes_max(&self) -> usize {
        self.config.memory.replies.bytes().clamp(ANSWER_BYTES_MAX, LARGE_TOTAL_BYTES_MAX)
    }

    /// The error for a request beyond these limits.
    pub(crate) fn too_long(&self) -> String {
        let (value, request) = (self.value_bytes_max(), self.request_bytes_max());
        let is_budget = value < self.bulk_bytes_max.load(Ordering::Relaxed);
        let advice = match is_budget {
            true => "; a longer value needs ten times its size in --memory or QUORATE_MEMORY",
            false => "",
        };
        format!(
            "ERR string exceeds maximum allowed size (proto-max-bulk-len): a value has at most {value} bytes, \
             and a request {request}{advice}"
        )
    }
}
