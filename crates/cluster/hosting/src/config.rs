//! The settings of a node.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use quorate_core::GroupId;
use quorate_kv::behaviours::Behaviours;
use quorate_kv::request::{Level, TXN_OPERATIONS_MAX};
use quorate_kv::store::DELETED_AT_ONCE;
use quorate_multiraft::deferral::DeferralLimits;
use quorate_multiraft::repair_rate::RepairRate;
use quorate_multiraft::{self as multiraft, EventLoop, LoopLayout, ReplicaMemory};
use quorate_raft as raft;
use quorate_root::{PlacementConfig, levels};

use crate::{KeyspaceList, KeyspaceSettings};

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// The keyspaces that the node hosts.
    pub keyspaces: KeyspaceList,
    /// The settings that only one of those keyspaces knows.
    pub settings: KeyspaceSettings,
    /// The shards that this node hosts a replica of.
    pub groups: Vec<GroupId>,
    /// Which event loop of its process this is. Only the first has `groups`.
    pub event_loop: EventLoop,
    /// How the node divides its shards among its loops. Without a layout, the shards that may belong to another loop than the
    /// first wait for [`SetLayout`](quorate_duties::event_loops::SetLayout).
    pub layout: Option<LoopLayout>,
    /// The number of loops that the operator has asked for, or 1. If this node creates the first keyspace, the directory notes
    /// it: as the number in the uniform layout, and the least number of Redis shards. Above 1, new ranges leave root's loop.
    pub event_loops: u32,
    /// Whether the node serves an API whose shards need data loops.
    pub has_data_clients: bool,
    /// How each of them replicates.
    pub raft: raft::Config,
    /// What [`raft::Config::sleeps_after`] is for shards.
    pub shards_sleep_after: Option<u32>,
    /// When followers defer their entries; none if they never do.
    pub deferral: Option<DeferralLimits>,
    /// How often stores are looked after. Above [`quorate_kv::store::TICK_MS_MAX`], leases end late or never.
    pub upkeep_interval: Duration,
    /// How much earlier the process may fire that timer, to make up for one that was late.
    pub tick_catch_up: Duration,
    /// Whether root's leader revokes a lease when its time is over. Otherwise the lease clock ends it, a second later.
    pub ends_leases_on_time: bool,
    /// After how many entries a store is made durable, however little they changed.
    pub flush_entries: u64,
    /// How many bytes may be new in a store until they are made durable. The first time, each member begins earlier.
    pub flush_bytes: u64,
    /// The size of a chunk of a snapshot.
    pub snapshot_chunk_bytes: usize,
    /// Root's memory for log entries and unflushed writes.
    pub root_memory: ReplicaMemory,
    /// The same for the shards that have root's keys, which must not wait for the flushes of other keyspaces.
    pub key_shard_memory: ReplicaMemory,
    /// The same for all other shards.
    pub shard_memory: ReplicaMemory,
    /// The size of the pool for requests in flight, if there is one: see [`Config::limit_requests`].
    pub request_bytes_max: Option<usize>,
    /// The memory for the answers that are being gathered from shards.
    pub answer_bytes_max: usize,
    /// How long the log may be, in bytes, until replicas that need its oldest records write those again.
    pub log_bytes_max: u64,
    /// Whether other nodes use the same disk. The log then begins with short files.
    pub shares_disk: bool,
    /// How large a store may be, in bytes, until no more writes are taken; none for as large as its disk.
    pub quota_bytes: Option<u64>,
    /// The shortest time to live of a lease; one that is granted for less lives as long as this.
    pub lease_ttl_seconds_min: i64,
    /// How many operations one block of a transaction may have.
    pub operations_max: usize,
    /// The most learners that do not wait to become voters. The leader's value counts for the cluster.
    pub learners_max: usize,
    /// The highest feature level that the node knows.
    pub level: Level,
    /// The highest feature level that the node needs. It asks for a higher one only if another member demands that.
    pub level_needed: Level,
    /// Whether the node keeps the cluster's level from rising.
    pub level_hold: levels::LevelHold,
    /// Whether the node makes all members ask for the level of the service registry.
    pub serves_registry: bool,
    /// Whether the node raises a lower level than its own only after
    /// [`Root::note_earlier_member`](quorate_root::Root::note_earlier_member).
    pub skips_lower_levels: bool,
    /// How many keys the deletions of one turn write at once. More are written later, in steps.
    pub deleted_at_once: usize,
    /// How many changes a step of removing what compactions have put out of reach looks at. A step of writing deletions does
    /// as much work.
    pub collected_at_once: usize,
    /// How patient the placement of shards is.
    pub placement: PlacementConfig,
    /// The earlier behaviours that the cluster stores if this node raises it to their level.
    pub kept_behaviours: Behaviours,
    /// The limit for repairs, which all event loops of the process share.
    pub repair_rate: Arc<RepairRate>,
    /// How often a replica of a shard has entered a new term. All event loops of the process share the counter.
    pub shard_elections: Arc<AtomicU64>,
    /// Whether the process sends [clock readings](quorate_duties::event_loops::SetClocks). Then no command that needs the time
    /// is executed before the clocks were compared. Otherwise the times of requests and envelopes count as they are.
    pub has_clock_readings: bool,
    /// Whether the node only replays its log, so that its data can be exported. Its guest then gets no input.
    pub is_offline: bool,
    /// Whether the node is a member of a [standby](multiraft::standby).
    pub is_standby: bool,
}

impl Config {
    /// The usual settings.
    pub fn new(keyspaces: KeyspaceList, groups: Vec<GroupId>, raft: raft::Config) -> Self {
        Config {
            keyspaces,
            settings: KeyspaceSettings::default(),
            groups,
            event_loop: EventLoop::FIRST,
            layout: Some(LoopLayout::Uniform),
            event_loops: 1,
            has_data_clients: false,
            shards_sleep_after: raft.sleeps_after,
            deferral: None,
            is_offline: false,
            is_standby: false,
            raft,
            upkeep_interval: Duration::from_millis(100),
            tick_catch_up: Duration::ZERO,
            ends_leases_on_time: false,
            flush_entries: 1_000_000,
            flush_bytes: 64 << 20,
            snapshot_chunk_bytes: 128 << 10,
            root_memory: ReplicaMemory::default(),
            key_shard_memory: ReplicaMemory::default(),
            shard_memory: ReplicaMemory::default(),
            request_bytes_max: None,
            answer_bytes_max: usize::MAX,
            log_bytes_max: 256 << 20,
            shares_disk: false,
            quota_bytes: None,
            lease_ttl_seconds_min: 2,
            operations_max: TXN_OPERATIONS_MAX,
            learners_max: 1,
            level: levels::LEVEL,
            level_needed: Level(u32::MAX),
            level_hold: levels::LevelHold::Off,
            serves_registry: false,
            skips_lower_levels: false,
            deleted_at_once: DELETED_AT_ONCE,
            collected_at_once: 500,
            kept_behaviours: Behaviours::NONE,
            placement: PlacementConfig::default(),
            repair_rate: Arc::default(),
            shard_elections: Arc::default(),
            has_clock_readings: false,
        }
    }

    /// Fits the limits for requests in flight to a pool of `bytes`. They also bound the requests that other nodes forward.
    pub fn limit_requests(&mut self, bytes: usize) {
        self.raft.proposal_bytes_max = self.raft.proposal_bytes_max.min(bytes);
        self.request_bytes_max = Some(bytes);
    }

    /// The settings of what all replicas of the event loop share.
    pub fn of_host(&self) -> multiraft::Config {
        multiraft::Config {
            raft: self.raft.clone(),
            tick_interval: self.upkeep_interval,
            event_loop: self.event_loop,
            flush_entries: self.flush_entries,
            flush_bytes: self.flush_bytes,
            snapshot_chunk_bytes: self.snapshot_chunk_bytes,
            memory: self.root_memory.clone(),
            log_bytes_max: self.log_bytes_max,
            deferral: self.deferral,
            is_standby: self.is_standby,
            quota_bytes: self.quota_bytes,
        }
    }

    /// Root refuses the writes of clients at the usual limits. Its replica has room beyond those for the requests that go first.
    pub fn of_root_replica(&self) -> multiraft::Config {
        let mut config = self.of_host();
        config.raft.requests_max *= 2;
        config.raft.proposal_bytes_max += config.raft.proposal_bytes_max / 8;
        config
    }

    /// The usual settings of a shard's replicas.
    pub fn of_shards(&self) -> multiraft::Config {
        let mut config = self.of_host();
        (config.raft.sleeps_after, config.quota_bytes) = (self.shards_sleep_after, None);
        config.memory = self.shard_memory.clone();
        config
    }

    /// The settings of root.
    pub fn of_root(&self) -> quorate_root::Config {
        quorate_root::Config {
            raft: self.raft.clone(),
            tick_interval: self.upkeep_interval,
            tick_catch_up: self.tick_catch_up,
            ends_leases_on_time: self.ends_leases_on_time,
            quota_bytes: self.quota_bytes,
            lease_ttl_seconds_min: self.lease_ttl_seconds_min,
            operations_max: self.operations_max,
            learners_max: self.learners_max,
            level: self.level,
            level_needed: self.level_needed,
            level_hold: self.level_hold,
            serves_registry: self.serves_registry,
            skips_lower_levels: self.skips_lower_levels,
            deleted_at_once: self.deleted_at_once,
            collected_at_once: self.collected_at_once,
            kept_behaviours: self.kept_behaviours,
            placement: self.placement,
            event_loops: self.event_loops,
            has_data_clients: self.has_data_clients,
        }
    }
}
