//! What the groups of one event loop share.
//!
//! All groups have one timer for heartbeats and one for the end of a batch, so their messages to a peer leave in one
//! [`Envelope`](crate::Envelope). Their records go into one log, and one sync serves them all.
//!
//! A node gives each input to a [`Context`], together with the owners of its replicas ([`Groups`]). Then it lets its models
//! handle their events, and calls [`Context::end_step`].

mod backlogs;
pub mod busy;
mod dispatch;
pub mod drain;
mod effects;
mod guest;
pub mod handover;
pub mod impaired;
pub(crate) mod leaders;
mod load;
mod loops;
mod outbox;
mod peers;
pub mod readiness;
mod releases;
mod sleepers;
pub(crate) mod snapshot_turns;
mod time;

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_raft::{self as raft, Membership};

use crate::activity::{Activity, Observer};
use crate::archive::LoopArchive;
use crate::deferral::Deferrals;
use crate::directory::{Directory, Kind};
use crate::disk_pressure::DiskPressure;
use crate::repair_rate::{RepairRate, RepairTurn};
use crate::router::sessions::KeptBytes;
use crate::standby::PointGate;
use crate::{Config, EventLoop, LEVEL, LoopLayout, Notice};
use backlogs::Backlogs;
pub use dispatch::{Groups, Owners, Signal};
use drain::Drain;
pub use effects::{Context, Effects};
use handover::Siblings;
pub use leaders::Leader;
use leaders::Leaders;
use outbox::Outbox;
pub use peers::Peers;
pub use releases::Logs;
use releases::Releases;
use sleepers::Sleepers;

/// The feature level from which on followers state promises for reads by lease. Below it, a node could go back to a version that
/// does not keep them.
pub const LEASE_LEVEL: u32 = 19;

/// The timers of an event loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// All leaders send heartbeats.
    Heartbeat,
    /// All replicas that have gathered a batch send it.
    Flush,
    /// Requests that have waited too long for a state to catch up are given up.
    Overdue,
    /// Models take the next step of their garbage collection. The node handles it.
    Collect,
    /// Regular maintenance.
    Tick,
    /// The routers repeat or give up requests.
    Requests,
    /// A model's own timer. The node handles it.
    Model(Kind),
    /// Heartbeats between nodes, for the groups that sleep.
    Peers,
    /// A timer of one replica.
    Group(GroupId, raft::Timer),
    /// The snapshots that wait for a storage's work in the background go on.
    Transfers,
    /// All replicas that have gathered requests send them. It may fire late: see [`raft::thrift`].
    Batch,
    /// All replicas apply the entries that they have [deferred](crate::deferral).
    Apply,
    /// The halves of a split take their next step towards a leader, because clients wait for them.
    Split,
}

/// A durable write of one replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Record {
    /// The group.
    pub group: GroupId,
    /// What is written.
    pub record: RecordBody,
}

/// What a [`Record`] says.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RecordBody {
    /// A record of a Raft member.
    Raft(raft::Record),
    /// A record of the guest machine, in its own encoding. Since level 12.
    Guest(Bytes),
}

impl Record {
    /// The record of a group's Raft member.
    pub fn of_raft(group: GroupId, record: raft::Record) -> Self {
        Record { group, record: RecordBody::Raft(record) }
    }
}

/// What shards need to know of this node's replica of root. It may be old, but must be from the present run of the process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RootState {
    /// It changes when the node has lost durable state.
    pub incarnation: u64,
    /// It rises with each start, and names the node's requests.
    pub run: u64,
    /// Whether no later start can have the same `run`.
    pub is_run_durable: bool,
    /// The committed members of the cluster.
    pub members: Arc<Membership>,
    /// The cluster's feature level.
    pub level: u32,
    /// The version of `directory`.
    pub directory_version: u64,
    /// The shards.
    pub directory: Arc<Directory>,
}

/// See the [module](self).
pub struct Host {
    config: Arc<Config>,
    root: RootState,
    directory: Arc<Directory>,
    /// Counts the changes of root's members; 0 until root is known.
    members_version: u64,
    /// The groups that wait for a heartbeat, each with how often [`Timer::Heartbeat`] fires until then.
    heartbeats: SortedMap<GroupId, u32>,
    /// The groups that wait for the end of the batch.
    flushes: SortedSet<GroupId>,
    /// The groups that wait for [`Timer::Batch`].
    batches: SortedSet<GroupId>,
    /// The groups for which it has fired last.
    batched: Vec<GroupId>,
    /// The number of the last record that holds anything but entries.
    last_urgent_record: u64,
    pub(crate) read_rounds: u64,
    /// The groups with requests that wait for their state.
    waiting: SortedSet<GroupId>,
    /// The groups that wait for [`Timer::Transfers`].
    transfers: SortedSet<GroupId>,
    /// The groups with records that are not durable yet, each with the number of its last one.
    unsynced: SortedMap<GroupId, u64>,
    /// The timers of [`Context::arm_once`] that are running.
    armed: SortedSet<Timer>,
    pub(crate) deferrals: Deferrals,
    pub(crate) outbox: Outbox,
    pub(crate) leaders: Leaders,
    pub(crate) kept_replies: KeptBytes,
    peers: Peers,
    layout: Option<LoopLayout>,
    siblings: Siblings,
    busy: busy::BusyNodes,
    impaired: impaired::ImpairedMembers,
    /// The node's limit for repairs. A new host has none.
    pub repair_rate: Arc<RepairRate>,
    /// How often a replica of a shard has entered a new term. All event loops of the process share the counter.
    pub shard_elections: Arc<AtomicU64>,
    guest_repair_turn: RepairTurn,
    /// What the process last said about the disk.
    pub disk_pressure: DiskPressure,
    /// The entries that wait for the archive, and the pause of a cut.
    pub archive: LoopArchive,
    pub(crate) point_gate: Option<PointGate>,
    pub(crate) releases: Releases,
    backlogs: Backlogs,
    snapshot_lines: snapshot_turns::Lines,
    sleepers: Sleepers,
    time: time::Timekeeping,
    /// The planned stop, once it has begun.
    drain: Option<Drain>,
    /// The shards that had no replica here when root had first caught up. Readiness does not wait for them.
    elsewhere_at_start: Option<SortedSet<GroupId>>,
    observer: RefCell<Option<Observer>>,
    pub(crate) invalid_inputs: u64,
    unread: u64,
}

impl RootState {
    /// Whether both are the same state of one replica. Unlike `==`, this is cheap enough for each step.
    pub fn is_same(&self, other: &RootState) -> bool {
        let numbers = |it: &RootState| {
            (it.incarnation, it.run, it.is_run_durable, it.level, it.directory_version)
        };
        numbers(self) == numbers(other) && Arc::ptr_eq(&self.members, &other.members)
    }

    /// Whether a node is the only voter, and has data in an event loop that no data node has.
    pub fn has_only_copy(&self, node: NodeId, layout: &LoopLayout, event_loop: EventLoop) -> bool {
        self.members.voters().iter().eq([&node])
            && (self.is_directory_unreadable()
                || self.directory.has_only_replica(node, layout, event_loop))
    }

    /// Whether `directory` is empty only because root's stored directory cannot be decoded.
    fn is_directory_unreadable(&self) -> bool {
        self.directory_version > 0 && *self.directory == Directory::default()
    }
}

impl Host {
    /// Starts a host. `groups` must name all volumes on the disk, so that the log keeps their records.
    pub fn start(
        config: Arc<Config>,
        groups: Vec<GroupId>,
        logs: &Logs,
        out: &mut dyn Effects,
    ) -> Self {
        out.arm(Timer::Tick, config.tick_interval..config.tick_interval);
        Host {
            archive: LoopArchive::new(&config.memory),
            point_gate: config.is_standby.then(PointGate::default),
            backlogs: Backlogs::new(&config.memory),
            snapshot_lines: snapshot_turns::Lines::default(),
            time: time::Timekeeping::new(config.raft.me),
            config,
            root: RootState::default(),
            directory: Arc::default(),
            members_version: 0,
            heartbeats: SortedMap::new(),
            flushes: SortedSet::new(),
            batches: SortedSet::new(),
            batched: Vec::new(),
            last_urgent_record: 0,
            read_rounds: 0,
            waiting: SortedSet::new(),
            transfers: SortedSet::new(),
            unsynced: SortedMap::new(),
            armed: SortedSet::new(),
            deferrals: Deferrals::default(),
            outbox: Outbox::default(),
            leaders: Leaders::default(),
            kept_replies: KeptBytes::default(),
            peers: Peers::default(),
            layout: Some(LoopLayout::Uniform),
            siblings: Siblings::default(),
            busy: busy::BusyNodes::default(),
            impaired: impaired::ImpairedMembers::default(),
            repair_rate: Arc::default(),
            shard_elections: Arc::default(),
            guest_repair_turn: RepairTurn::default(),
            disk_pressure: DiskPressure::default(),
            releases: Releases::new(logs, groups),
            sleepers: Sleepers::default(),
            drain: None,
            elsewhere_at_start: None,
            observer: RefCell::default(),
            invalid_inputs: 0,
            unread: 0,
        }
    }

    /// The state of root that was last [followed](Context::follow).
    pub fn root(&self) -> &RootState {
        &self.root
    }

    /// The directory in that state.
    pub fn directory(&self) -> &Arc<Directory> {
        &self.directory
    }

    /// Counts the changes of root's members; 0 until root is known.
    pub fn members_version(&self) -> u64 {
        self.members_version
    }

    /// Which peers are connected, and which are stopping.
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// The number of inputs that a Raft member found invalid, or that were for groups without a replica here.
    pub fn invalid_inputs(&self) -> u64 {
        self.invalid_inputs
    }

    /// The number of messages of a kind that this version does not know.
    pub fn unread(&self) -> u64 {
        self.unread
    }

    /// Sends a notice at the end of the step.
    pub fn notify(&mut self, to: NodeId, notice: Notice) {
        self.outbox.push_notice(to, notice);
    }

    /// Sets or removes the observer. That is no change of the node's state.
    pub fn set_observer(&self, observer: Option<Observer>) {
        self.observer.replace(observer);
    }

    /// Tells the observer of an activity, if there is one.
    #[inline]
    pub fn tell(&mut self, activity: Activity) {
        if let Some(observer) = self.observer.get_mut() {
            observer(activity);
        }
    }

    /// Whether there is an observer.
    #[inline]
    pub(crate) fn is_observed(&mut self) -> bool {
        self.observer.get_mut().is_some()
    }

    /// Whether all members know [`LEVEL`].
    pub(crate) fn has_level(&self) -> bool {
        self.root.level >= LEVEL
    }
}
