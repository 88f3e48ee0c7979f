//! The members of a group, as seen from outside.

use quorate_core::{GroupId, NodeId, Protocol as _};
use quorate_node::Node;
use quorate_node::directory::Directory;
use quorate_raft::{Membership, Raft};
use quorate_sim::Cluster;

/// The replica of a group on a node, unless the node is down.
pub(crate) fn raft<'a>(
    group: GroupId,
    node: NodeId,
    cluster: &Cluster<'a, Node>,
) -> Option<&'a Raft> {
    cluster.state(node)?.raft(group)
}

/// The replicas of a group on the nodes that are up.
pub(crate) fn rafts<'a>(group: GroupId, cluster: &Cluster<'a, Node>) -> Vec<(NodeId, &'a Raft)> {
    cluster.live().filter_map(|(id, node)| Some((id, node.raft(group)?))).collect()
}

/// The newest membership that any running node knows to be committed; none if no running node knows of one.
pub(crate) fn committed<'a>(group: GroupId, cluster: &Cluster<'a, Node>) -> Option<&'a Membership> {
    let replicas = cluster.live().filter_map(|(_, node)| node.raft(group));
    let knowing = replicas.filter(|raft| !raft.committed_membership().members.is_empty());
    knowing.max_by_key(|raft| raft.commit()).map(|raft| &**raft.committed_membership())
}

/// Whether a node takes part in a group, as far as the running nodes know.
pub(crate) fn is_member(node: NodeId, group: GroupId, cluster: &Cluster<'_, Node>) -> bool {
    committed(group, cluster).is_some_and(|membership| membership.get(node).is_some())
}

/// The verdict on a run in which something never happens, with the states of the running nodes.
pub(crate) fn stalled(why: &str, cluster: &Cluster<'_, Node>) -> String {
    let states: Vec<String> =
        cluster.live().map(|(id, node)| format!("{id}: {}", node.view())).collect();
    format!("all has been well for long, yet {why}; {}", states.join("; "))
}

/// The newest directory that a running node has.
pub(crate) fn directory(cluster: &Cluster<'_, Node>) -> Directory {
    let directories = cluster.live().map(|(_, node)| node.directory());
    directories.max_by_key(|directory| directory.version).cloned().unwrap_or_default()
}
