//! Damages cold data, which no request, comparison or snapshot reads. The scrub must find it, and the replica must be replaced.
//!
//! Only one machine is struck, and only in groups with three voters, so that a majority can always repair it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_engine::MemoryDisk;
use quorate_members::LocalMember;
use quorate_node::Node;
use quorate_sim::Clients;

use super::AllDuties;
use crate::engine_disks::Disks;
use crate::members;

const ROTTING: NodeId = NodeId(1);
const POLLS_PER_STRIKE: u64 = 30;
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// See the module.
pub(super) struct Rot {
    /// Empty if nothing rots in this run.
    disks: SortedMap<NodeId, Disks>,
    /// The replicas that are damaged, by their event loops and groups.
    damaged: Vec<(NodeId, GroupId)>,
    /// Each task that waits for the report of a repair holds a clone.
    unreported: Arc<()>,
}

impl Rot {
    pub(super) fn new(mut disks: SortedMap<NodeId, Disks>, is_wanted: bool) -> Self {
        disks.retain(|_, _| is_wanted);
        Rot { disks, damaged: Vec::new(), unreported: Arc::default() }
    }

    pub(super) fn may_have_struck(&self, machine: NodeId) -> bool {
        machine == ROTTING && !self.disks.is_empty()
    }

    pub(super) fn act(&mut self, duties: &AllDuties, clients: &mut Clients<'_, Node>) {
        for (node, group) in std::mem::take(&mut self.damaged) {
            // A replica that has moved away has no disk.
            match self.disks[&node].of(group).as_ref().map(MemoryDisk::is_rotten) {
                Some(true) => self.damaged.push((node, group)),
                Some(false) => self.on_repaired(duties),
                None => {}
            }
        }
        let may_strike = !self.disks.is_empty() && !clients.is_healed();
        if may_strike && clients.rng().below(POLLS_PER_STRIKE) == 0 {
            self.strike(clients);
        }
    }

    pub(super) fn unsettled(&self) -> Option<&'static str> {
        if !self.damaged.is_empty() {
            return Some("a replica keeps damage in its cold data");
        }
        (Arc::strong_count(&self.unreported) > 1).then_some("repaired damage is not reported")
    }

    fn strike(&mut self, clients: &mut Clients<'_, Node>) {
        let (machines, cluster) = (clients.layout(), clients.cluster());
        let has_three_voters = |group: &GroupId| {
            members::committed(*group, &cluster).is_some_and(|it| it.voters().len() >= 3)
        };
        let mut replicas = Vec::new();
        for node in (0..machines.loops).map(|number| machines.node(ROTTING, number)) {
            let groups = self.disks[&node].groups().into_iter().filter(has_three_voters);
            replicas.extend(groups.map(|group| (node, group)));
        }
        replicas.retain(|it| !self.damaged.contains(it));
        if !replicas.is_empty() {
            let (node, group) = *clients.rng().pick(&replicas);
            self.disks[&node].of(group).inspect(|disk| disk.rot_cold_data());
            self.damaged.push((node, group));
        }
    }

    fn on_repaired(&self, duties: &AllDuties) {
        if let Some(member) = duties.member(ROTTING) {
            let task = await_report(member.clone(), duties.clone(), self.unreported.clone());
            member.node.spawn("report of a repair", task.boxed());
        }
    }
}

/// Ends when the process has counted the damage that its replicas list. They list none after a crash, or if a snapshot has
/// replaced the data before the scrub came to it.
async fn await_report(
    LocalMember { node, vitals, .. }: LocalMember,
    duties: AllDuties,
    _unreported: Arc<()>,
) {
    while node.disk_usage().await.is_ok_and(|it| !it.damage.is_empty()) {
        if vitals.integrity.borrow().damage_found > 0 {
            return duties.count("replicas repaired after a scrub");
        }
        node.sleep(CHECK_EVERY).await;
    }
}
