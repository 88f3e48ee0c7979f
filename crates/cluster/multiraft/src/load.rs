//! The *load* of a shard: the requests that it serves in a second, and one more for each 4 KiB that it writes.
//!
//! Each replica only adds to a counter, which travels in its [report](crate::health::ReplicaReport). So an idle shard has no
//! timer, and sends nothing for this. The node that surveys the cluster turns the counters into loads with a [`LoadMeter`], and
//! puts them into the directory, where the balancer reads them.
//!
//! A model with slots also takes [`KeySamples`]. They say where a busy shard splits, or that one slot has most of its load.

mod busy;
mod loops;
mod meter;
mod quiet;
mod samples;
#[cfg(test)]
mod tests;

pub use busy::{HotShard, SPLIT_LOAD};
pub use meter::{LoadChange, LoadMeter, LoadSettings, Survey};
pub use quiet::MERGE_AFTER;
pub use samples::KeySamples;

/// The feature level from which on the directory may have loads, the sizes of disks, and shards that two nodes join.
pub const LEVEL: u32 = 21;

/// So many written bytes count as much as a request.
const REQUEST_BYTES: u64 = 4 << 10;

/// The work that a replica has done for clients since it started.
#[derive(Debug, Default)]
pub struct Work {
    /// Which keys that work was for.
    pub keys: KeySamples,
    bytes: u64,
}

impl Work {
    /// Counts requests. Those that the router brings, and the bytes of proposals, are counted without the model.
    pub fn add_requests(&mut self, count: usize) {
        self.add_bytes(count * REQUEST_BYTES as usize);
    }

    pub(crate) fn add_bytes(&mut self, bytes: usize) {
        self.bytes = self.bytes.wrapping_add(bytes as u64);
    }

    pub(crate) fn requests(&self) -> u64 {
        self.bytes / REQUEST_BYTES
    }
}
