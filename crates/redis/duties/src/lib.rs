//! The calls and duties of the Redis keyspace. The server and the simulator run them unchanged.
//!
//! What must never live here: RESP, a rule about keys, or reading a clock, a socket, a file or randomness.
//!
//! Open first: `client.rs`, `hosting.rs`, `orphans.rs`.

mod changes;
mod client;
mod concerns;
mod creation;
mod export_cut;
mod freeze;
pub mod hosting;
pub mod key_counts;
mod member;
pub mod merges;
pub mod orphans;
mod slow_replicas;
pub mod waiting;

pub use changes::{ChangeCounts, EventualWrites};
pub use client::{
    ClientCommand, CopyReplica, CreateSlots, ForkWhole, ListQueues, ListSlotShards, SlotCommand,
    SlotSeries, SlotsClient, SplitSlots,
};
pub use export_cut::{CutShard, ExportCut, ScratchEngines};
pub use freeze::RedisBackup;
pub use member::{SlotsRemovalCheck, quota};
pub use quorate_redis_keyspace::{QueueStatus, ShardStatus};

/// Starts the duties that each node runs for the Redis keyspace, also without Redis ports.
pub fn start(node: &quorate_duties::LocalNode, quota_bytes: Option<u64>) {
    if !node.is_standby() {
        orphans::start(node);
        merges::start(node);
    }
    key_counts::start(node);
    slow_replicas::start(node, quota_bytes);
}
