//! Keeps the sum of the replicas' sizes. The process asks for it many times a second, so replicas at rest are not measured again.

use quorate_core::{GroupId, SortedMap, SortedSet};

use crate::Shards;
use crate::care::DiskUsage;

#[derive(Default)]
pub(super) struct Measurements {
    /// The groups that are to be measured again, beside the busy ones.
    pub(super) stale: SortedSet<GroupId>,
    /// The sizes of the replicas that have nothing else to report, and their sum.
    resting: SortedMap<GroupId, u64>,
    resting_bytes: u64,
}

impl Shards {
    /// Adds all replicas to a sum.
    pub fn add_usage(&mut self, usage: &mut DiskUsage) {
        let Measurements { stale, resting, resting_bytes } = &mut self.measured;
        for group in std::mem::take(stale).union(&self.busy) {
            *resting_bytes -= resting.remove(group).unwrap_or(0);
            let Some(info) = self.replicas.get(group).map(|it| it.info(Some(self.kind))) else {
                continue;
            };
            if self.busy.contains(group) {
                usage.add(info);
            } else if info.size.unflushed_bytes > 0 || info.is_disk_full || info.damage.is_some() {
                stale.insert(*group);
                usage.add(info);
            } else {
                resting.insert(*group, info.size.disk_bytes);
                *resting_bytes += info.size.disk_bytes;
            }
        }
        *usage.bytes.entry(Some(self.kind)).or_default() += *resting_bytes;
    }
}
