//! Starts the duties that a member runs until its process ends.
//!
//! The server and the simulator both call [`LocalMember::start_all`], so the simulator runs each duty that is added there.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::UnixMillis;
use quorate_duties::table::CallTable;
use quorate_duties::{busy_loops, rest};
use quorate_engine::DiskSpace;
use quorate_multiraft::clock::Reading;

use crate::address_check::{self, AddressWatch};
use crate::quotas::{self, KeyspaceQuota};
use crate::{
    LoadSettings, LocalMember, clocks, disk_reserve, integrity, lease_reads, levels, zones,
};

/// The clocks, threads and disk of a member's machine, real or simulated.
pub trait Hardware: Send + Sync {
    /// Steady time and the system clock, at the same moment.
    fn read_clocks(&self) -> Reading;

    /// Sets how far [cluster time](quorate_duties::Process::cluster_time) is ahead of steady time.
    fn correct_clock(&self, correction_ms: i64);

    /// Sets the [held time](quorate_duties::Process::held_time).
    fn hold_time(&self, held_time: Option<UnixMillis>);

    /// Whether an event loop has computed in one turn since the last call.
    fn sample_busy(&self) -> bool;

    /// The space of the data directory's disk, if the system tells it. This may block.
    fn disk_space(&self) -> Option<DiskSpace>;

    /// Notes that the stores have run out of room, or have room again. It is called only for a change.
    fn note_disk_full(&self, is_full: bool);

    /// Whether the log of the first event loop has run out of room.
    fn is_first_log_full(&self) -> bool;
}

/// What a node's flags say about its duties.
pub struct DutySettings {
    /// The pause between two comparisons of replicas, and between two scrubs. None switches both off.
    pub corrupt_check_time: Option<Duration>,
    /// The quotas of all keyspaces. The node may also hold replicas of those that it does not serve.
    pub quotas: Vec<KeyspaceQuota>,
    /// Whether the node was given a zone.
    pub has_zone: bool,
    /// Whether the node reads by lease.
    pub reads_by_lease: bool,
    /// How the load of shards is measured.
    pub load: LoadSettings,
}

impl LocalMember {
    /// Starts the duties, and answers the calls of peers.
    ///
    /// The caller itself starts the duties that decide when the process serves or ends: [`behaviours`](crate::behaviours),
    /// [`cluster_identity`](crate::cluster_identity), [`readiness`](crate::readiness), [`maintenance`](crate::maintenance),
    /// [`progress`](crate::progress) and [`drain`](crate::drain).
    pub fn start_all(
        &self,
        settings: DutySettings,
        hardware: Arc<dyn Hardware>,
        addresses: Arc<dyn AddressWatch>,
        services: &mut CallTable,
    ) {
        let (node, threads) = (&self.node, hardware.clone());
        busy_loops::start(node, self.election_timeout, Box::new(move || threads.sample_busy()));
        rest::start(node);
        node.spawn("clock", clocks::run(self.clone(), hardware.clone()));
        // The replicas of a standby share no log, so no index names equal states. Its level is that of its source.
        let compare_every = settings.corrupt_check_time.filter(|_| !node.is_standby());
        self.start(compare_every, settings.load, services);
        if !node.is_standby() {
            levels::start(self);
        }
        node.spawn("disk reserve", disk_reserve::keep(self.clone(), hardware));
        quotas::start(self, settings.quotas);
        integrity::start(self, settings.corrupt_check_time);
        address_check::start(node, addresses);
        node.spawn("zone risks", zones::log_risks(node.clone(), settings.has_zone));
        if settings.reads_by_lease {
            node.spawn("lease reads", lease_reads::log_missing_promises(node.clone()));
        }
    }
}
