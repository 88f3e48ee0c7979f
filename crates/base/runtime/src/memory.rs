//! The memory budget of a process, and its division into shares.
//!
//! Each part of a node that holds memory takes its limit from a [`MemoryShare`]. Memory that clients cause is reserved from a
//! [`MemoryPool`] before it is allocated.

mod pool;
mod window;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

pub use pool::{
    MEMORY_WITHIN, MemoryPool, MemoryRefusal, Reservation, SMALL_BYTES, StallTimer, guarded,
};
pub use window::{ReplyWindow, WindowPermit};

/// The most bytes of unread replies and events, whatever the budget.
const REPLY_BYTES_MAX: usize = 512 << 20;
/// The budget if neither the operator nor the system states a limit.
pub const DEFAULT_BYTES: usize = 4 << 30;
/// A buffer for messages that has grown beyond this size is freed after its use.
pub(crate) const BUFFER_BYTES_KEPT: usize = 8 << 20;

/// A use of memory. The shares leave a part of the budget for code, stacks and the allocator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryShare {
    /// Connections, and requests from their first byte until they are answered.
    Requests,
    /// Replies and events, from before they are built until the client has taken them.
    Replies,
    /// Copies of data that is also on the disk.
    Caches,
    /// Applied writes that await their flush, with their log entries.
    WriteBuffers,
    /// Log entries that are kept for followers, kept replies of forwarded writes, and messages between nodes.
    Replication,
}

/// The memory budget of one node. Its clones share the pools.
#[derive(Clone, Debug)]
pub struct NodeMemory {
    bytes: usize,
    /// The pool of [`MemoryShare::Requests`], for all APIs.
    pub requests: Arc<MemoryPool>,
    /// The pool of [`MemoryShare::Replies`], for all APIs.
    pub replies: Arc<MemoryPool>,
    /// The part of [`MemoryShare::Replication`] for messages that wait for slow peers.
    pub peer_queues: Arc<MemoryPool>,
    /// The heaps of script interpreters. They are large only briefly, so they use the part of the budget that is in no share.
    pub scripts: Arc<MemoryPool>,
    /// The long replies and the writes of large scripts, which use that part too.
    pub script_data: Arc<MemoryPool>,
    /// The tables of Pub/Sub subscriptions and of fetch sessions, which use that part too.
    pub subscriptions: Arc<MemoryPool>,
    /// The bytes in the storage engines' caches, as last measured.
    pub cached_bytes: Arc<AtomicU64>,
    /// The bytes in the storage engines' write buffers, as last measured.
    pub buffered_bytes: Arc<AtomicU64>,
}

impl MemoryShare {
    fn of(self, budget_bytes: usize) -> usize {
        let sixteenth = budget_bytes / 16;
        match self {
            MemoryShare::Replies => (3 * sixteenth).min(REPLY_BYTES_MAX),
            MemoryShare::Requests => 3 * sixteenth,
            MemoryShare::Caches | MemoryShare::WriteBuffers | MemoryShare::Replication => {
                2 * sixteenth
            }
        }
    }
}

impl NodeMemory {
    /// A budget of `bytes` for the whole process.
    pub fn new(bytes: usize) -> Self {
        let pool = |name, share: MemoryShare| MemoryPool::new(name, share.of(bytes), bytes);
        NodeMemory {
            bytes,
            cached_bytes: Arc::default(),
            buffered_bytes: Arc::default(),
            requests: pool("requests", MemoryShare::Requests),
            replies: pool("unread replies", MemoryShare::Replies),
            scripts: MemoryPool::new("scripts", bytes / 4, bytes),
            script_data: MemoryPool::new("the data of large scripts", bytes / 4, bytes),
            subscriptions: MemoryPool::new("subscriptions", bytes / 16, bytes),
            peer_queues: MemoryPool::new(
                "messages to peers",
                MemoryShare::Replication.of(bytes) / 8 * 3,
                bytes,
            ),
        }
    }

    /// The whole budget.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The bytes of one share.
    pub fn share(&self, share: MemoryShare) -> usize {
        share.of(self.bytes)
    }
}

impl Default for NodeMemory {
    fn default() -> Self {
        NodeMemory::new(DEFAULT_BYTES)
    }
}
