//! The settings of replicas.

use std::time::Duration;

use quorate_core::Mutants;
use quorate_raft as raft;

use crate::ReplicaMemory;
use crate::deferral::DeferralLimits;
use crate::directory::SLOTS;

/// The most event loops of a node beside root's.
pub const EVENT_LOOPS_MAX: u32 = 16;

/// One of the event loops of a node, counted from 0. Each has its own [`Host`](crate::Host).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EventLoop(pub u32);

impl EventLoop {
    /// The loop that has root.
    pub const FIRST: EventLoop = EventLoop(0);

    /// The loop that has a slot, if there are `loops` of them.
    pub fn of(slot: u16, loops: u32) -> Self {
        EventLoop(((u32::from(slot) + 1) * loops.max(1) - 1) / u32::from(SLOTS))
    }
}

/// The settings of a host and its replicas.
#[derive(Clone, Debug)]
pub struct Config {
    /// How a group replicates.
    pub raft: raft::Config,
    /// Which event loop of its process the host is.
    pub event_loop: EventLoop,
    /// The time between two ticks.
    pub tick_interval: Duration,
    /// After how many entries a state is flushed, however little they changed.
    pub flush_entries: u64,
    /// After how many new bytes a state is flushed.
    pub flush_bytes: u64,
    /// The size of a chunk of a snapshot. Reading one must not hold up anything else for long.
    pub snapshot_chunk_bytes: usize,
    /// The memory that the replicas share with each other, and with those of other event loops.
    pub memory: ReplicaMemory,
    /// How long the shared log may be, until replicas that need its oldest records write those again.
    pub log_bytes_max: u64,
    /// Above this size a replica [is full](crate::Replica::is_full).
    pub quota_bytes: Option<u64>,
    /// When followers defer their entries; none if they never do.
    pub deferral: Option<DeferralLimits>,
    /// Whether the node is a member of a [standby](crate::standby).
    pub is_standby: bool,
}

impl Config {
    /// The deliberate bugs that are switched on.
    pub fn mutants(&self) -> Mutants {
        self.raft.mutants
    }
}
