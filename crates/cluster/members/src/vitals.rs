//! The state of a node that its background tasks find out, and that probes and metrics report.

use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_multiraft::clock::ClockStatus;
use quorate_multiraft::health::{Health, NodeReport};
use tokio::sync::{mpsc, oneshot, watch};

use crate::progress::SharedMeasure;
use crate::version::BuildVersion;

/// What each member says of its replicas.
pub type Reports = SortedMap<NodeId, NodeReport>;

/// Cheap to clone; all clones share one state.
#[derive(Clone, Debug, Default)]
pub struct Vitals {
    /// The version that the node runs.
    pub version: BuildVersion,
    /// The groups in which the node has yet to regain its vote since its start. Once empty, it stays so.
    pub missing_votes: watch::Sender<Vec<GroupId>>,
    /// The last comparison of the members' clocks.
    pub clocks: watch::Sender<ClockStatus>,
    /// The last survey of all shards.
    pub survey: watch::Sender<ReplicaSurvey>,
    /// Takes the requests of [`Vitals::ask_members`], once the node's surveys run.
    pub surveyor: watch::Sender<Option<mpsc::Sender<oneshot::Sender<Reports>>>>,
    /// The keyspaces that can have a quota of their own, by name.
    pub keyspaces: watch::Sender<SortedMap<&'static str, KeyspaceSize>>,
    /// The disk of the data directory.
    pub disk: watch::Sender<DiskCapacity>,
    /// The inodes, and the disk of the log.
    pub room: watch::Sender<DiskRoom>,
    /// The progress of this member, and the verdicts of its peers.
    pub progress: SharedMeasure,
    /// Whether the node has Redis ports, and they have begun to admit clients.
    pub admits_redis_clients: watch::Sender<bool>,
    /// What is known of damage on this node.
    pub integrity: watch::Sender<IntegrityResults>,
}

/// The result of asking all members for their replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaSurvey {
    /// Whether the node's first survey is still running. Nothing is known then.
    pub is_pending: bool,
    /// Whether this node has asked the members itself, and has not fetched the result from root's leader.
    pub is_own: bool,
    /// The shards that need attention.
    pub health: Health,
    /// The keyspaces of `health` that have such shards, for frequent readers. A cluster may have thousands of others.
    pub troubled: Health,
    /// The members that are down, or run without the Redis API.
    pub without_redis: SortedSet<NodeId>,
}

/// The results of the checks of a node's replicas, since its start.
#[derive(Clone, Debug, Default)]
pub struct IntegrityResults {
    /// How often a replica was found damaged.
    pub damage_found: u64,
    /// The replicas that have given their state up, and wait for another.
    pub unusable: SortedSet<GroupId>,
    /// The replicas that go on beside damage, because no other replica can replace them, each with what is lost in words.
    pub irreplaceable: SortedMap<GroupId, Vec<String>>,
    /// The shards whose replicas differ, with no majority for one state.
    pub disputed: SortedSet<GroupId>,
    /// What the scrub has read.
    pub scrubbed_bytes: u64,
    /// How often this node has compared the replicas of a shard.
    pub comparisons: u64,
    /// How often this node has compared the replicas of root.
    pub root_comparisons: u64,
    /// The groups whose replicas have differed in any of those comparisons.
    pub mismatched: SortedSet<GroupId>,
}

impl IntegrityResults {
    /// How many replicas are damaged now, or may be.
    pub fn damaged(&self) -> usize {
        let others = &self.unusable | &self.disputed;
        others.len() + self.irreplaceable.keys().filter(|it| !others.contains(it)).count()
    }
}

/// The space of a disk. The sizes are 0 while they are not known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskCapacity {
    /// The free space, with the reserve.
    pub free_bytes: u64,
    /// The size of the file system.
    pub size_bytes: u64,
    /// Whether the node refuses writes that grow data.
    pub is_full: bool,
}

/// What else a node's disks may run out of. Each pair has the free and the whole amount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskRoom {
    /// The inodes of the data directory's disk or of the log's, whichever is fuller. None without a limit.
    pub inodes: Option<(u64, u64)>,
    /// The space of the log's disk. None unless the log has a separate disk.
    pub log_bytes: Option<(u64, u64)>,
}

impl DiskRoom {
    /// Whether the next few files may be refused.
    pub fn lacks_inodes(&self) -> bool {
        self.inodes.is_some_and(|(free, all)| free <= (all / 16).min(32))
    }

    /// Whether the next file of the log may be refused.
    pub fn is_log_disk_full(&self) -> bool {
        self.log_bytes.is_some_and(|(free, all)| free <= (all / 16).min(64 << 20))
    }
}

/// The replicas of one keyspace on this node.
#[derive(Clone, Copy, Debug)]
pub struct KeyspaceSize {
    /// What they occupy.
    pub used_bytes: u64,
    /// What they may occupy, if that is limited.
    pub quota_bytes: Option<u64>,
}

impl Vitals {
    /// The shards that the last survey found unavailable.
    pub fn unavailable_shards(&self) -> SortedSet<GroupId> {
        self.survey.borrow().troubled.unavailable()
    }

    /// Asks all members for their replicas now. None if the node runs no surveys.
    pub async fn ask_members(&self) -> Option<Reports> {
        let surveyor = self.surveyor.borrow().clone()?;
        let (answer, answered) = oneshot::channel();
        surveyor.send(answer).await.ok()?;
        answered.await.ok()
    }

    /// Waits until the survey is as described.
    pub async fn await_survey(&self, is_so: impl FnMut(&ReplicaSurvey) -> bool) {
        // This fails only without a sender, and `self` has one.
        let _ = self.survey.subscribe().wait_for(is_so).await;
    }
}
