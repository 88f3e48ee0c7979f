//! An operator who puts five members into three zones, and has the shards go from three replicas to five and back.
//!
//! Four replicas could lose no zone there. So the balancer adds two in one step, and removes two in one step.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{NodeId, RequestId};
use quorate_duties::root_calls::{ChangeMembers, ChangePlacement};
use quorate_node::directory::PlacementChange;
use quorate_node::service::{NodeRequest, NodeResponse, RequestBody};
use quorate_node::{DEFAULT_GROUP, Node};
use quorate_sim::{Clients, Cluster, Workload};

use crate::ensemble::Part;
use crate::{members, zones};

const ACT_EVERY: Duration = Duration::from_millis(100);
/// It changes the count at one in so many of its turns, whether or not the last change is complete.
const TURNS_PER_CHANGE: u64 = 12;
/// The count that the run must end with, and the other one.
const FEW: u32 = 3;
const MANY: u32 = 5;

/// See the module.
#[derive(Default)]
pub(super) struct ReplicaCounts {
    is_done: bool,
}

impl ReplicaCounts {
    /// What it wants next; none if all is as the run must end.
    fn wish(clients: &mut Clients<'_, Node>) -> Option<RequestBody> {
        let directory = members::directory(&clients.cluster());
        let root = members::committed(DEFAULT_GROUP, &clients.cluster()).cloned()?;
        if let Some(change) = root.nodes().into_iter().find_map(|it| zones::next_change(it, &root))
        {
            return Some(ChangeMembers(change).into());
        }
        let replicas = directory.keyspaces().next()?.replicas;
        let change = if !clients.is_healed() {
            let other = if replicas == FEW { MANY } else { FEW };
            (clients.rng().below(TURNS_PER_CHANGE) == 0).then_some(PlacementChange::Replicas(other))
        } else if replicas != FEW {
            Some(PlacementChange::Replicas(FEW))
        } else {
            directory
                .placed()
                .find(|it| it.is_pinned())
                .map(|it| PlacementChange::Unpin(it.group()))
        };
        change.map(|it| ChangePlacement(it).into())
    }
}

impl Workload<Node> for ReplicaCounts {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(ACT_EVERY, 0);
    }

    fn wake(&mut self, _: u64, clients: &mut Clients<'_, Node>) {
        clients.wake_after(ACT_EVERY, 0);
        let wish = ReplicaCounts::wish(clients);
        self.is_done = clients.is_healed() && wish.is_none();
        let rafts = members::rafts(DEFAULT_GROUP, &clients.cluster());
        let leader = rafts.into_iter().find(|(_, raft)| raft.is_leader()).map(|(node, _)| node);
        if let Some((leader, body)) = leader.zip(wish) {
            clients.ask(leader, NodeRequest::new(DEFAULT_GROUP, body));
        }
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn is_done(&self) -> bool {
        self.is_done
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        Ok(())
    }
}

impl Part for ReplicaCounts {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }
}
