//! What the replicas of a node hold, for its status and its quota.

use quorate_multiraft::TypedShards;
use quorate_multiraft::directory::Directory;
use quorate_root::Status;

use crate::{RangeState, Ranges};

/// The sums over the replicas of one event loop.
#[derive(Clone)]
pub(crate) struct Usage {
    keys: usize,
    bytes: u64,
    occupied_bytes: u64,
    /// What the replicas of live shards occupy.
    live_bytes: u64,
    is_disk_full: bool,
    trouble: Option<String>,
}

impl Usage {
    pub(crate) fn of(shards: &TypedShards<RangeState>, directory: &Directory) -> Self {
        let replicas = || shards.iter().map(|(_, replica)| replica);
        let live = directory.ranges().iter().filter_map(|shard| shards.get(shard.group()));
        Usage {
            keys: replicas().map(|it| it.state.store.live_keys()).sum(),
            bytes: replicas().map(|it| it.state.store.bytes()).sum(),
            occupied_bytes: replicas().map(|it| it.occupied_bytes()).sum(),
            live_bytes: live.map(|it| it.occupied_bytes()).sum(),
            is_disk_full: replicas().any(|it| it.is_disk_full()),
            trouble: replicas().find_map(|it| it.storage_trouble()).map(ToString::to_string),
        }
    }
}

impl Ranges {
    /// Root's status, with what the node's replicas hold. The quota is for those of live shards together, so that the copies of a
    /// split do not count twice.
    pub fn add_to(&self, root: Status, directory: &Directory) -> Status {
        let own = Usage::of(&self.shards, directory);
        let all = || [&own].into_iter().chain(self.loops.usages.values());
        let live_bytes: u64 = all().map(|it| it.live_bytes).sum();
        let is_over_quota =
            root.is_over_quota || root.quota_bytes.is_some_and(|quota| live_bytes > quota);
        Status {
            keys: root.keys + all().map(|it| it.keys).sum::<usize>(),
            bytes: root.bytes + all().map(|it| it.bytes).sum::<u64>(),
            occupied_bytes: root.occupied_bytes + all().map(|it| it.occupied_bytes).sum::<u64>(),
            is_over_quota,
            is_full: root.is_full || is_over_quota || all().any(|it| it.is_disk_full),
            store_trouble: root
                .store_trouble
                .clone()
                .or_else(|| all().find_map(|it| it.trouble.clone())),
            ..root
        }
    }
}
