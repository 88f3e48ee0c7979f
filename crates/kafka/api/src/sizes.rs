//! How large a batch may be on this node, whatever its topic allows. A batch is one entry of a Raft log.

use quorate_kafka_keyspace::TopicCatalog;
use quorate_kafka_wire::batch::{Rules, USUAL_INFLATED_BYTES_MAX};
use quorate_kafka_wire::{ErrorCode, REQUEST_BYTES_MAX};

use crate::context::Context;
use crate::errors::Refused;

/// The largest batch that every feature level and every memory budget allows.
pub(crate) const USUAL_BATCH_BYTES_MAX: usize = 16 << 20;
/// A leader has a batch in the request, the entry, the log's buffers, a frame for each follower, and the segment's buffer.
const BUDGET_BYTES_PER_BATCH_BYTE: usize = 10;

/// The limit that the memory budget and the feature level set.
#[derive(Clone, Copy)]
pub(crate) struct BatchLimit {
    bytes: usize,
    has_level: bool,
}

impl BatchLimit {
    pub(crate) fn of(cx: &Context, catalog: &TopicCatalog) -> Self {
        let has_level = catalog.has_extensions();
        let share = cx.session.service.node.memory().bytes() / BUDGET_BYTES_PER_BATCH_BYTE;
        let most = if has_level { REQUEST_BYTES_MAX } else { USUAL_BATCH_BYTES_MAX };
        BatchLimit { bytes: share.clamp(USUAL_BATCH_BYTES_MAX, most), has_level }
    }

    /// Refuses a larger batch with a code after which clients do not send it again.
    pub(crate) fn check(self, batch_bytes: usize) -> Result<(), Refused> {
        if batch_bytes <= self.bytes {
            return Ok(());
        }
        let needed_mib = (batch_bytes * BUDGET_BYTES_PER_BATCH_BYTE).div_ceil(1 << 20);
        let why = match self.has_level {
            true => format!(
                "a batch of {batch_bytes} bytes needs nodes with --memory {needed_mib}MiB or more"
            ),
            false => {
                "a batch of more than 16 MiB needs feature level 18; upgrade all members".into()
            }
        };
        Err(Refused::new(ErrorCode::MESSAGE_TOO_LARGE, why))
    }

    /// The most that a compressed batch may hold.
    pub(crate) fn inflated_bytes(self) -> usize {
        self.bytes.max(USUAL_INFLATED_BYTES_MAX)
    }

    /// The rules of a topic for large batches, within this limit. No other topic lets a producer cause a large decompression.
    pub(crate) fn bound(self, rules: Rules) -> Rules {
        let batch_bytes_max = rules.batch_bytes_max.min(self.bytes);
        Rules { batch_bytes_max, inflated_bytes_max: self.inflated_bytes(), ..rules }
    }
}
