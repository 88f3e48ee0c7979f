//! The replicas that clients choose for partitions. Assignments belong to feature level 18.

use quorate_core::NodeId;
use quorate_multiraft::directory::{Directory, Keyspace, ShardEntry};
use quorate_raft::Membership;

use crate::BrokerDirectory;
use crate::TopicRefusal::{self, InvalidAssignment, InvalidReplicaChange};
use crate::topics::topic_with_id;

/// A change of one partition's replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// The partition's number.
    pub partition: i32,
    /// The ids of the brokers, the preferred leader first; none to cancel the reassignment in progress.
    pub brokers: Option<Vec<i32>>,
    /// Whether the number of replicas may change.
    pub may_change_count: bool,
}

/// Changes where the partitions of a directory are to be.
pub trait PlacementDirectory {
    /// This directory, in which the partitions that it has just added to a topic begin on these brokers.
    ///
    /// # Errors
    /// [`TopicRefusal::InvalidAssignment`], also unless there is one list for each partition that `earlier` lacks.
    fn with_assignments(
        self,
        earlier: &Directory,
        id: [u8; 16],
        brokers: &[Vec<i32>],
        root: &Membership,
    ) -> Result<Directory, TopicRefusal>;

    /// The next directory, with the valid ones of some changes of a topic, and the refusal of each change.
    ///
    /// # Errors
    /// [`TopicRefusal::NotFound`].
    fn reassign(
        &self,
        id: [u8; 16],
        changes: &[Reassignment],
        root: &Membership,
    ) -> Result<(Directory, Vec<Option<TopicRefusal>>), TopicRefusal>;

    /// The next directory, in which a topic has a replica count, and the balancer chooses all its replicas.
    ///
    /// # Errors
    /// See [`TopicRefusal`].
    fn set_topic_replicas(
        &self,
        id: [u8; 16],
        replicas: u32,
        root: &Membership,
    ) -> Result<Directory, TopicRefusal>;
}

impl PlacementDirectory for Directory {
    fn with_assignments(
        mut self,
        earlier: &Directory,
        id: [u8; 16],
        brokers: &[Vec<i32>],
        root: &Membership,
    ) -> Result<Directory, TopicRefusal> {
        let before = topic_with_id(earlier, id).map_or(0, |it| it.shards.len());
        let added = Vec::from_iter(
            topic_with_id(&self, id)?.shards.iter().skip(before).map(ShardEntry::group),
        );
        if added.len() != brokers.len() {
            return Err(InvalidAssignment(
                "an assignment without exactly one list of brokers for each new partition",
            ));
        }
        let (holders, _) = self.data_holders(root);
        for (group, brokers) in added.into_iter().zip(brokers) {
            let nodes = nodes_of(&self, brokers, &holders)?;
            self.assign_new(group, &nodes, root).map_err(InvalidAssignment)?;
        }
        Ok(self)
    }

    fn reassign(
        &self,
        id: [u8; 16],
        changes: &[Reassignment],
        root: &Membership,
    ) -> Result<(Directory, Vec<Option<TopicRefusal>>), TopicRefusal> {
        let (mut next, (holders, _)) = (self.successor(), self.data_holders(root));
        let refusals =
            changes.iter().map(|it| reassign_one(&mut next, id, it, &holders).err()).collect();
        // New partitions and a restored cluster go by the topic's count, so it follows once all partitions are assigned.
        let mut topic = topic_with_id(&next, id)?.clone();
        let counts = Vec::from_iter(topic.shards.iter().map(|it| it.assigned().count() as u32));
        if !counts.contains(&0) {
            let name = topic.name.clone();
            topic.replicas = counts.into_iter().fold(1, u32::max);
            next.put_keyspace(topic);
            next = next.with_chosen_count(&name);
        }
        Ok((next, refusals))
    }

    fn set_topic_replicas(
        &self,
        id: [u8; 16],
        replicas: u32,
        root: &Membership,
    ) -> Result<Directory, TopicRefusal> {
        if replicas as usize > self.data_holders(root).0.len() {
            return Err(InvalidReplicaChange(
                "more replicas than there are nodes that can have one",
            ));
        }
        if !self.placement().is_some_and(|it| it.is_balancing) {
            return Err(InvalidReplicaChange(
                "a replica count while the balancer is off; run quorate shards placement --balancer on",
            ));
        }
        self.set_replicas(&topic_with_id(self, id)?.name, replicas).map_err(InvalidReplicaChange)
    }
}

fn reassign_one(
    directory: &mut Directory,
    id: [u8; 16],
    change: &Reassignment,
    holders: &[u64],
) -> Result<(), TopicRefusal> {
    let topic = topic_with_id(directory, id)?;
    let shard = usize::try_from(change.partition).ok().and_then(|it| topic.shards.get(it));
    let shard = shard.ok_or(TopicRefusal::NotFound)?;
    let (group, original) = (shard.group(), Vec::from_iter(shard.original()));
    let (nodes, original) = match &change.brokers {
        None if original.is_empty() => return Err(TopicRefusal::NoReassignment),
        None => (original, Vec::new()),
        Some(brokers) => {
            let (nodes, present) =
                (nodes_of(directory, brokers, holders)?, present_nodes(directory, topic, shard));
            let original = if original.is_empty() { present } else { original };
            if !change.may_change_count && nodes.len() != original.len() {
                return Err(InvalidReplicaChange(
                    "another replica count in a request that forbids it",
                ));
            }
            (nodes, original)
        }
    };
    directory.assign(group, &nodes, &original).map_err(InvalidAssignment)
}

/// The replicas of a partition in the order that clients see, without spare ones.
fn present_nodes(directory: &Directory, topic: &Keyspace, shard: &ShardEntry) -> Vec<NodeId> {
    let mut nodes = Vec::from_iter(shard.nodes());
    nodes.sort_unstable_by_key(|node| {
        let place = shard.assigned().take_while(|it| it != node).count();
        let broker = directory.brokers().take_while(|it| it.node != node.0).count();
        (place, shard.preferred_leader() != Some(*node), broker)
    });
    let assigned = shard.assigned().count();
    nodes.truncate(if assigned > 0 { assigned } else { topic.replicas as usize });
    nodes
}

fn nodes_of(
    directory: &Directory,
    brokers: &[i32],
    holders: &[u64],
) -> Result<Vec<NodeId>, TopicRefusal> {
    let mut nodes = Vec::new();
    for id in brokers {
        let broker = directory.brokers().find(|it| i64::from(it.id) == i64::from(*id));
        let node = NodeId(
            broker.ok_or(InvalidAssignment("a replica on a broker that does not exist"))?.node,
        );
        if !holders.contains(&node.0) {
            return Err(InvalidAssignment(
                "a replica on a broker that is draining, or holds no data",
            ));
        } else if nodes.contains(&node) {
            return Err(InvalidAssignment("two replicas of a partition on one broker"));
        }
        nodes.push(node);
    }
    Ok(nodes)
}
