//! What full partitions still take from the feeds for which a compaction waits. That compaction may be what frees the disk.
//!
//! Only the partitions' growth counts. So a trim makes room for the next part of a backlog, however long the backlog is.

use std::task::Poll;

use quorate_core::{GroupId, SortedMap};
use quorate_engine::DiskSpace;
use quorate_multiraft::model::Storage;
use quorate_multiraft::{Replica, TypedShards};

use crate::Partition;
use crate::store::Job;

/// The partitions may always grow by so much, also above a quota.
const GROWTH_BYTES_MIN: u64 = 16 << 20;

/// The growth of the full partitions of one event loop.
#[derive(Default)]
pub(crate) struct Overdraft {
    accounts: SortedMap<GroupId, Account>,
    /// The last measurement of this node's disk, and the next one. A disk that hangs must not stop the event loop.
    disk: Option<DiskSpace>,
    measuring: Option<Job<Option<DiskSpace>>>,
}

/// The sizes of one partition.
struct Account {
    /// At the first delivery that found it full.
    first_bytes: u64,
    /// Once the delivery in flight is applied.
    expected_bytes: u64,
}

impl Overdraft {
    /// Whether a full partition takes a batch. If this node's disk is full too, the partitions may use half of its reserve.
    pub(crate) fn admit(
        &mut self,
        group: GroupId,
        batch_bytes: u64,
        shards: &TypedShards<Partition>,
    ) -> bool {
        let Some(replica) = shards.get(group) else { return false };
        let growth_of = |(group, account): (&GroupId, &Account)| {
            let bytes = shards.get(*group).map_or(0, bytes_of).max(account.expected_bytes);
            bytes.saturating_sub(account.first_bytes)
        };
        let growth: u64 = self.accounts.iter().map(growth_of).sum();
        let has_room = |disk: DiskSpace| {
            let unflushed: u64 = shards.iter().map(|(_, it)| it.state.size().unflushed_bytes).sum();
            let half = disk.reserve_bytes() / 2;
            // This disk stands for the followers' disks, and counts all event loops. A disk with room says nothing of them.
            let left = disk.free_bytes.saturating_sub(unflushed);
            growth < half && left > half && left < disk.reserve_bytes() + GROWTH_BYTES_MIN
        };
        let is_admitted = growth < GROWTH_BYTES_MIN
            || (!shards.is_over_quota() && self.measure(replica).is_some_and(has_room));
        if is_admitted {
            let first_bytes =
                self.accounts.get(&group).map_or(bytes_of(replica), |it| it.first_bytes);
            let expected_bytes = bytes_of(replica) + batch_bytes;
            self.accounts.insert(group, Account { first_bytes, expected_bytes });
        }
        is_admitted
    }

    /// Forgets the partitions that have room again, and the deliveries that were in flight.
    pub(crate) fn survey(&mut self, shards: &TypedShards<Partition>) {
        self.accounts.retain(|group, _| shards.get(*group).is_some_and(|it| it.is_full()));
        self.accounts.values_mut().for_each(|account| account.expected_bytes = 0);
    }

    /// Returns the last measurement, and begins the next.
    fn measure(&mut self, replica: &Replica<Partition>) -> Option<DiskSpace> {
        if let Some(Poll::Ready(measured)) = self.measuring.as_ref().map(Job::poll) {
            (self.disk, self.measuring) = (measured.ok().flatten(), None);
        }
        self.measuring.get_or_insert_with(|| replica.state.volume.folder.measure_disk());
        self.disk
    }
}

fn bytes_of(replica: &Replica<Partition>) -> u64 {
    let size = replica.state.size();
    size.disk_bytes + size.unflushed_bytes
}
