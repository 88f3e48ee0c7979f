//! Remembers which shards have been unavailable for longer than a command would wait.
//!
//! Replies keep their order. So each command that waited for such a shard would hold up the eventual keys behind it.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use quorate_core::{GroupId, lock};

const LOST_AFTER: Duration = Duration::from_secs(5);

/// The unavailable shards, each with the time at which this node first saw it so.
#[derive(Default)]
pub(super) struct Outages {
    since: Mutex<Vec<(GroupId, Instant)>>,
    has_any: AtomicBool,
}

impl Outages {
    pub(super) fn update(&self, unavailable: impl Iterator<Item = GroupId>) {
        let mut since = lock(&self.since);
        let began = |group: GroupId| {
            since.iter().find(|it| it.0 == group).map_or_else(Instant::now, |it| it.1)
        };
        let next = unavailable.map(|group| (group, began(group))).collect();
        *since = next;
        self.has_any.store(!since.is_empty(), Ordering::Relaxed);
    }

    /// This is cheap enough for each command.
    pub(super) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Relaxed)
    }

    /// Whether the shard with this number is lost.
    pub(super) fn is_lost(&self, shard: u64) -> bool {
        lock(&self.since)
            .iter()
            .any(|(it, since)| u64::from(it.0) == shard && since.elapsed() >= LOST_AFTER)
    }
}
