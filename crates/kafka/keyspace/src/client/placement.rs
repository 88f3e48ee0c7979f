//! Reassignments, replica counts and elections. Each only changes the directory; the balancer and the leaders then follow it.

use quorate_core::{GroupId, NodeId};
use quorate_duties::BoxFuture;
use quorate_duties::event_loops::ClusterView;
use quorate_kafka_catalog::{PlacementDirectory, Reassignment, TopicRefusal};
use quorate_multiraft::directory::Directory;
use quorate_root::levels::KAFKA_EXTENSIONS;

use crate::{KafkaClient, KafkaLeader, TopicError, TopicId};

/// The refusal of each part of a change. The parts without one have happened.
type Refusals = Vec<Option<TopicRefusal>>;
type Plan<'a> = dyn Fn(&ClusterView) -> Result<(Directory, Refusals), TopicRefusal> + Sync + 'a;

impl KafkaClient {
    /// Begins or cancels reassignments in one topic, and returns the refusal of each.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn reassign(
        &self,
        id: TopicId,
        changes: &[Reassignment],
    ) -> Result<Refusals, TopicError> {
        self.place(&|cluster: &ClusterView| {
            check_level(cluster)?;
            cluster.directory.reassign(id, changes, &cluster.members)
        })
        .await
    }

    /// Gives a topic another replica count, and drops its assignments.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn set_topic_replicas(&self, id: TopicId, replicas: u32) -> Result<(), TopicError> {
        self.place(&|cluster: &ClusterView| {
            Ok((cluster.directory.set_topic_replicas(id, replicas, &cluster.members)?, vec![None]))
        })
        .await
        .map(drop)
    }

    /// Asks the leader of each partition to yield to a node.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn request_elections(
        &self,
        elections: &[(GroupId, KafkaLeader, NodeId)],
    ) -> Result<(), TopicError> {
        self.place(&|cluster: &ClusterView| {
            check_level(cluster)?;
            let mut next = cluster.directory.successor();
            for (group, leader, node) in elections {
                next.request_election(*group, leader.term, *node);
            }
            Ok((next, vec![None]))
        })
        .await
        .map(drop)
    }

    /// Commits a plan, unless all its parts are refused.
    fn place<'a>(&'a self, plan: &'a Plan<'a>) -> BoxFuture<'a, Result<Refusals, TopicError>> {
        Box::pin(self.change(move |cluster| {
            let (next, refusals) = plan(cluster)?;
            let members = next.data_holders(&cluster.members).0.len();
            self.capacity(cluster)
                .check_planned(&cluster.directory, &next, members)
                .map_err(TopicRefusal::Capacity)?;
            Ok((refusals.contains(&None).then_some(next), refusals))
        }))
    }
}

/// A directory whose new partitions begin on the brokers that a client has chosen, if it has chosen any.
pub(super) fn with_assignments(
    next: Directory,
    cluster: &ClusterView,
    id: TopicId,
    brokers: &[Vec<i32>],
) -> Result<Directory, TopicRefusal> {
    if brokers.is_empty() {
        return Ok(next);
    }
    check_level(cluster)?;
    next.with_assignments(&cluster.directory, id, brokers, &cluster.members)
}

fn check_level(cluster: &ClusterView) -> Result<(), TopicRefusal> {
    if cluster.level >= KAFKA_EXTENSIONS.0 { Ok(()) } else { Err(TopicRefusal::NoAssignmentsYet) }
}
