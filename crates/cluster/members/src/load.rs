//! Puts the [loads](quorate_multiraft::load) that the survey has measured into the directory, where the balancer reads them.
//! The splits of busy shards and the merges of quiet ones go the same way.
//!
//! Only the node that asks the members for their replicas has a meter. So the directory has one writer of loads, however many
//! members there are. A second writer, as in a partition, does no harm: any load is only a hint.

use quorate_core::NodeId;
use quorate_duties::LocalNode;
use quorate_duties::behaviours::NodeBehaviours;
use quorate_duties::event_loops::ClusterView;
use quorate_multiraft::load::{LEVEL, LoadChange, LoadMeter, LoadSettings};
use quorate_multiraft::member::holders;
use quorate_root::behaviours::IGNORES_LOAD;
use quorate_root::error::Error;

use crate::vitals::Vitals;

/// Whether a cluster's balancer has the rules for load and disks, as far as a node knows.
pub fn follows_load(node: &LocalNode, cluster: &ClusterView) -> bool {
    cluster.level >= LEVEL && !node.state::<NodeBehaviours>().keeps(IGNORES_LOAD)
}

/// The members that the measure of progress blames.
pub fn impaired(vitals: &Vitals, cluster: &ClusterView) -> Vec<NodeId> {
    let progress = vitals.progress.lock();
    cluster.members.nodes().into_iter().filter(|it| progress.cause_of(*it).is_some()).collect()
}

/// The members that could take more load.
pub(crate) fn able_members(vitals: &Vitals, cluster: &ClusterView) -> Vec<NodeId> {
    let (directory, impaired) = (&cluster.directory, impaired(vitals, cluster));
    let members = directory.complete_members(holders(&cluster.members)).into_iter();
    let staying = members.filter(|it| !it.is_draining).map(|it| it.node);
    staying.filter(|node| !directory.is_unavailable(*node) && !impaired.contains(node)).collect()
}

pub(crate) fn new_meter(node: &LocalNode, mut settings: LoadSettings) -> LoadMeter {
    if node.mutants().has("keeps_old_loads") {
        settings.fall_windows = u32::MAX;
    }
    LoadMeter::new(settings)
}

/// Commits a change in the background, because the survey must go on without a majority. A later window makes up for a failure.
pub(crate) fn record(node: &LocalNode, cluster: &ClusterView, change: LoadChange) {
    // A standby has the source's shards, and a fenced cluster must keep those of its last restore point.
    if change.is_empty()
        || node.write_gate().is_closed()
        || !follows_load(node, cluster)
        || change.apply_to(&cluster.directory).is_none()
    {
        return;
    }
    if node.mutants().has("records_no_load") {
        return;
    }
    let local = node.clone();
    node.spawn("loads", async move {
        local.change_directory(|it| Ok::<_, Error>((change.apply_to(&it.directory), ()))).await
    });
}
