//! Lost disks in a cluster with shards.
//!
//! [`Losses`] follows the damaged node in root. A group of three survives only one replica without a vote, so no disk is ruined
//! while any shard has such a replica. That all replicas vote again in the end is checked with their placement.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{GroupId, NodeId, RequestId};
use quorate_node::service::NodeResponse;
use quorate_node::{DEFAULT_GROUP, Envelope, Node};
use quorate_raft::Standing;
use quorate_sim::{Clients, Cluster, Loss, Workload};

use super::{Losses, may_be_told};
use crate::disk::Word;
use crate::ensemble::Part;
use crate::members;

const CHECK_EVERY: Duration = Duration::from_millis(20);

/// See the module.
pub(crate) struct LostDisks {
    root: Losses,
    is_settled: bool,
    /// How many replicas of shards were on the disks that were lost.
    replicas_lost: u64,
}

impl LostDisks {
    pub(crate) fn new(seed: u64, heartbeat_interval: Duration, word: Word) -> Self {
        let root = Losses::new(seed, vec![DEFAULT_GROUP], heartbeat_interval, word);
        LostDisks { root, is_settled: true, replicas_lost: 0 }
    }

    /// Whether a shard has three voters whose votes are sure. Before the first loss, a voter that is down or has yet to create
    /// its first replica counts as sure, so that disks are also lost during crashes and splits.
    fn can_lose_a_replica(&self, group: GroupId, cluster: &Cluster<'_, Node>) -> bool {
        let is_first_loss = self.root.ever_lost.is_empty();
        let Some(membership) = members::committed(group, cluster) else { return is_first_loss };
        membership.voters().len() >= 3
            && membership.members.iter().all(|(node, member)| {
                let incarnation = members::raft(group, *node, cluster).map(|it| it.incarnation());
                match (member.standing, member.incarnation, incarnation) {
                    (Standing::Recovering, ..) => false,
                    (_, 0, None | Some(0)) if is_first_loss => true,
                    (_, named, own) => own == Some(named) && !may_be_told(*node, group, cluster),
                }
            })
    }
}

impl Part for LostDisks {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("replicas of shards lost with a disk", self.replicas_lost),
            ("losses found out by others", self.root.found_out),
        ]
    }
}

impl Workload<Node> for LostDisks {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        self.wake(0, clients);
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        let cluster = clients.cluster();
        if clients.is_healed() {
            self.is_settled = self.root.unsettled(&cluster).is_none();
        } else {
            let directory = members::directory(&cluster);
            let mut shards = directory.placed().chain(directory.retired());
            self.root.is_any_shard_in_doubt = clients.damaged().is_some()
                || !shards.all(|shard| {
                    shard.nodes().len() >= 3 && self.can_lose_a_replica(shard.group(), &cluster)
                });
        }
        clients.wake_after(CHECK_EVERY, token);
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn lost_memory(&mut self, node: NodeId, _: Loss, clients: &mut Clients<'_, Node>) {
        let directory = members::directory(&clients.cluster());
        self.replicas_lost +=
            directory.placed().filter(|it| it.nodes().any(|at| at == node)).count() as u64;
        (self.root.is_any_shard_in_doubt, self.is_settled) = (true, false);
        self.root.note(node, clients);
    }

    fn reaches_damaged(&mut self, from: NodeId, message: &Envelope, cluster: &Cluster<'_, Node>) {
        self.root.look_at_message(from, message, cluster);
    }

    fn stepped(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        self.root.stepped(node, clients);
    }

    fn invariant(&mut self, _: NodeId, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.root.invariant()
    }

    fn is_done(&self) -> bool {
        self.is_settled
    }

    fn verdict(&mut self, cluster: &Cluster<'_, Node>) -> Result<(), String> {
        self.root.unsettled(cluster).map_or(Ok(()), Err)
    }
}
