//! The duties that every member of a cluster has, whatever its keyspaces are. They run on a [`LocalNode`].
//!
//! | module | what it does |
//! |---|---|
//! | `background` | starts the duties, and names the [`Hardware`] that they need |
//! | `changes` | changes the members through root's leader |
//! | [`removal_check`] | refuses to remove a member that a keyspace needs |
//! | `survey` | finds out the health of all shards |
//! | [`load`] | records the loads of shards and the sizes of disks that the survey has found |
//! | [`progress`] | judges the member by its syncs, round trips and pauses, and ends it if its disk hangs |
//! | `integrity` | compares replicas, scrubs files, and reports damage |
//! | [`maintenance`] | introduces the node, promotes learners, compacts the history, and notices the node's removal |
//! | `levels` | brings the cluster to this version's feature level |
//! | [`quotas`] | raises the alarms of quotas, and frees space under pressure |
//! | `disk_reserve` | counts the disk as full while it has room left for deletions |
//! | `clocks` | gives the event loops their clock readings |
//! | [`address_check`] | finds the members whose peer URLs are out of date |
//! | [`readiness`], [`drain`] | follow the node's start and its planned stop |
//! | `zones`, `lease_reads` | log the zones that the cluster cannot afford to lose, and missing leases |
//! | [`behaviours`] | finds out which behaviours of earlier releases the cluster keeps |
//! | [`cluster_identity`] | draws the cluster's identity, and ends a node with the disk of another cluster |
//! | [`vitals`] | keeps the results for probes and metrics |
//! | [`calls`] | lists the members and reads clocks on the peer port |
//!
//! What must never live here: a call of one keyspace, or reading a clock, a socket, a file or randomness.
//!
//! Open first: `background.rs`, `changes.rs`, `integrity/comparison.rs`.

pub mod address_check;
mod background;
pub mod behaviours;
pub mod calls;
mod changes;
mod clocks;
pub mod cluster_identity;
mod compactor;
mod disk_reserve;
pub mod drain;
mod founding;
mod integrity;
mod leader_log;
mod lease_reads;
mod levels;
pub mod load;
pub mod maintenance;
mod own_alarm;
pub mod progress;
pub mod quotas;
pub mod readiness;
mod recent_lines;
pub mod removal_check;
mod survey;
pub mod version;
pub mod vitals;
mod zones;

use std::sync::Arc;
use std::time::Duration;

use quorate_duties::LocalNode;
use quorate_duties::service::Member;
use quorate_duties::table::CallTable;
pub use quorate_multiraft::load::LoadSettings;

pub use background::{DutySettings, Hardware};
pub use compactor::AutoCompaction;
use removal_check::RemovalCheck;
use vitals::Vitals;

/// This node as a member of its cluster. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LocalMember {
    /// The node.
    pub node: LocalNode,
    /// Takes the results of the duties.
    pub vitals: Vitals,
    /// Raft's election timeout.
    pub election_timeout: Duration,
    /// Whether the node has Redis ports. The survey tells the other members.
    pub serves_redis: bool,
    /// The keyspaces' checks before a removal.
    pub removal_checks: Arc<[&'static dyn RemovalCheck]>,
}

impl LocalMember {
    /// Starts the survey and the corruption check, and answers the calls of peers. Without `compare_every`, this node compares
    /// replicas only when a peer asks for it.
    pub fn start(
        &self,
        compare_every: Option<Duration>,
        load: LoadSettings,
        services: &mut CallTable,
    ) {
        self.serve_changes(services);
        self.start_survey(load, services);
        self.start_comparisons(compare_every, services);
    }
}

/// The members as far as a node knows; empty if the node cannot tell.
pub async fn known_members(node: &LocalNode) -> Vec<Member> {
    node.members(false).await.map(|it| it.members).unwrap_or_default()
}
