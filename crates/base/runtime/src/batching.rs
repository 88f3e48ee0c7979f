//! Decides when a batch leaves. A message or a sync costs more CPU time than the writes in it, so a busy node delays writes
//! briefly. `docs/internals/batching.md` follows a write through these delays.
//!
//! | file | what waits | for what |
//! |---|---|---|
//! | `gathering.rs` | a batch of Redis commands, or a turn | the requests that have arrived but are unread |
//! | `forwards.rs` | the requests for a leader on another node | further ones, if they come as a steady stream |
//! | `pacer.rs` | a leader's batch | as many requests as were lately open at one time |
//! | `syncs.rs` | a sync | the batches of other leaders, or a record that a client waits for |
//!
//! Each decision is a function that is given the time. Only [`gather`] reads a clock and waits. This file has the bounds.
//!
//! No delay can break a protocol, because to a protocol it looks like a slow client, network or disk. The host still holds each
//! message back until the records that it depends on are durable.

mod forwards;
mod gathering;
mod pacer;
mod syncs;

use std::time::Duration;

pub(crate) use forwards::Forwards;
pub(crate) use gathering::QUIET_YIELDS;
pub use gathering::gather;
pub(crate) use pacer::Pacer;
pub(crate) use syncs::{SyncPlan, SyncPlanner};

/// For how long connections may go on reading requests for one batch.
const GATHER_FOR: Duration = Duration::from_millis(1);
/// Held forwards leave with the first one that comes so long after the oldest. So a stream needs no wake-up by a timer.
const HOLD_FOR: Duration = Duration::from_micros(900);
/// Held forwards leave after so long without a new one: their stream has dried up.
const DRY_AFTER: Duration = Duration::from_micros(1_500);
/// A leader's batch, or a sync that several leaders share, waits at most until so long after the previous one.
const BATCH_INTERVAL: Duration = Duration::from_millis(2);
/// How long records may stay unsynced if no commit waits for them.
const LATE_SYNC_AFTER: Duration = Duration::from_millis(10);
/// A sync of so many bytes is not put off: a larger one would save little.
const DELAYED_BYTES_MAX: usize = 64 << 10;

/// How busy a protocol is. The default has every batch sent and synced immediately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The requests that wait for the [paced](crate::Roster::is_paced) timer.
    pub held: usize,
    /// The requests of earlier batches that are not finished.
    pub in_flight: usize,
    /// Whether no client waits for the records that are not durable.
    pub may_sync_late: bool,
    /// Whether the protocol can make progress while these records are synced.
    pub has_work_during_sync: bool,
    /// Changes whenever the protocol serves reads, which need no disk.
    pub reads: u64,
}

/// A part of a protocol with records that are not durable yet: a Raft group, for example.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Writer {
    /// Tells it from the other writers.
    pub id: u64,
    /// How many of its requests are not finished. One alone may be that of a lone client, and never waits.
    pub requests: usize,
}
