//! Divides the shares of the memory budget among engines and replicas.
//!
//! Each limit holds for all event loops together. Root has parts of its own, so it never waits for a shard. etcd's keys are
//! either in root or in etcd's shards, so those two have limits of the same size, which count once.

pub mod key_caches;
pub mod pressure;

use quorate_engine::{Limits, LongWrites, RangeLimits};
use quorate_frontend::memory_size;
use quorate_node::{self as node, ReplicaMemory};
use quorate_runtime::memory::{MemoryShare, NodeMemory};
use tracing::{info, warn};

/// The name under which operators find and filter these lines of the log.
const LOG_TARGET: &str = "quorate_server::memory";
/// Root's part of a share, in quarters.
pub(crate) const ROOT_QUARTERS: usize = 1;
/// The shards' part of a share, in quarters.
pub(crate) const SHARD_QUARTERS: usize = 3;
/// More memory for unflushed writes, or for kept entries, would not make a node faster.
const REPLICA_BYTES_MAX: usize = 1 << 30;
/// The most bytes of replies to forwarded writes that one event loop keeps.
const KEPT_REPLY_BYTES_MAX: usize = 64 << 20;
/// About what code and stacks take.
const PROGRAM_BYTES: usize = 64 << 20;

/// The requests that take much of their pool. A large merge uses their memory while they pause.
pub(crate) struct LongRequests(pub(crate) NodeMemory);

impl LongWrites for LongRequests {
    fn conflict_with(&self, merge_bytes: u64) -> bool {
        merge_bytes > self.0.requests.bytes() as u64
    }

    fn set_paused(&self, is_paused: bool) {
        self.0.requests.pause_largest(is_paused);
    }

    fn are_waiting(&self) -> bool {
        self.0.requests.is_short()
    }

    fn are_in_flight(&self) -> bool {
        // Up to a quarter of the pool may only be withheld by `pressure`.
        self.0.requests.reserved_bytes() > self.0.requests.bytes() / 2
    }
}

/// Creates a node's budget, and logs it.
pub fn budget(bytes: usize) -> NodeMemory {
    let memory = NodeMemory::new(bytes);
    info!(
        target: LOG_TARGET,
        budget_mib = bytes >> 20,
        requests_mib = memory.requests.bytes() >> 20,
        replies_mib = memory.replies.bytes() >> 20,
        "the node has this memory budget; --memory sets another"
    );
    if let Some(limit) = memory_size::bytes().filter(|limit| *limit < bytes as u64) {
        warn!(
            target: LOG_TARGET,
            "--memory is above the {} MiB of this container or machine; choose less",
            limit >> 20
        );
    }
    memory
}

/// The limits of the engines that get so many quarters. A large budget does not raise the engine's defaults.
pub(crate) fn engine_limits(memory: &NodeMemory, quarters: usize) -> (Limits, RangeLimits) {
    // The other halves are for log entries, and for the caches of keys.
    let half_of = |share| (memory.share(share) / 8 * quarters) as u64;
    let (buffers, caches) = (half_of(MemoryShare::WriteBuffers), half_of(MemoryShare::Caches));
    let (usual, ranges) = (Limits::default(), RangeLimits::default());
    let limits = Limits {
        memtables_bytes: usual.memtables_bytes.min(buffers),
        cache_bytes: usual.cache_bytes.min(caches / 4 * 3),
        merge_bytes: usual.merge_bytes.min(memory.bytes() as u64 / 32),
        ..usual
    };
    (limits, RangeLimits { bytes: ranges.bytes.min(caches / 4), ..ranges })
}

/// Sets the limits of a node's replicas.
pub fn limit_replicas(config: &mut node::Config, memory: &NodeMemory) {
    let replication = memory.share(MemoryShare::Replication);
    let part = |quarters: usize| {
        ReplicaMemory::new(
            (memory.share(MemoryShare::WriteBuffers) / 4 * quarters).min(REPLICA_BYTES_MAX),
            (replication / 8 * quarters).min(REPLICA_BYTES_MAX),
            (replication / 32).min(KEPT_REPLY_BYTES_MAX),
        )
    };
    // Outgoing snapshots, and the entries that wait for the archive, use the part of the budget that is in no share.
    let sixteenth = (memory.bytes() / 16).min(REPLICA_BYTES_MAX);
    config.root_memory =
        part(ROOT_QUARTERS).with_archive_bytes(sixteenth).with_snapshot_bytes(sixteenth);
    config.key_shard_memory = part(ROOT_QUARTERS);
    config.shard_memory = part(SHARD_QUARTERS);
    config.answer_bytes_max = memory.share(MemoryShare::Replies);
    config.limit_requests(memory.share(MemoryShare::Requests));
    // Backlogs are rare and large, so they use the quarter of the budget that is in no share.
    let unshared = (memory.bytes() / 4).saturating_sub(PROGRAM_BYTES);
    config.raft.backlog_bytes_max = unshared.max(replication);
}
