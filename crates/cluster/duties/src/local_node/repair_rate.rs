//! Keeps duties within the node's [limit for repairs and backups](quorate_multiraft::repair_rate).

use std::sync::Arc;
use std::time::Duration;

use quorate_multiraft::repair_rate::RepairRate;

use crate::{BoxFuture, LocalNode};

const POLL_EVERY: Duration = Duration::from_millis(10);
/// A piece waits for two seconds at most, because clients and peers give up on a silent backup.
const POLLS_MAX: u32 = 200;

impl LocalNode {
    /// Lets this node and all its clones share the limit of the event loops.
    pub fn set_repair_rate(&self, rate: Arc<RepairRate>) {
        self.shared.repair_rate.get_or_init(|| rate);
    }

    /// The bytes that have counted against the limit.
    pub fn repair_bytes(&self) -> u64 {
        self.shared.repair_rate.get().map_or(0, |rate| rate.spent_bytes())
    }

    /// Counts a piece of a repair or a backup, and waits until the limit allows the next one.
    pub fn pace_repair(&self, bytes: usize) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(rate) = self.shared.repair_rate.get() else { return };
            let (turn, mut polls) = (rate.spend(bytes), 0);
            while !rate.is_due(turn) && polls < POLLS_MAX {
                self.sleep(POLL_EVERY).await;
                polls += 1;
            }
        })
    }
}
