//! Leader hints (KIP-951): a refusal names the partition's leader and its address, which saves the client a Metadata request.
//!
//! A hint may be old. Clients follow it only if its epoch is newer than the one that they know.

use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_kafka_keyspace::{KafkaLeader, KafkaShard, TopicCatalog};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{LeaderIdAndEpoch, NodeEndpoint, ProduceResponse};

use crate::context::Context;

/// The hints of one response.
pub(crate) struct LeaderHints<'a> {
    cx: &'a Context,
    catalog: &'a TopicCatalog,
    leaders: SortedMap<GroupId, KafkaLeader>,
    /// The brokers that the hints have named, at their addresses for the request's listener.
    pub(crate) endpoints: Vec<NodeEndpoint>,
}

impl<'a> LeaderHints<'a> {
    /// Asks this node for the leaders of the refused partitions.
    pub(crate) async fn new(
        cx: &'a Context,
        catalog: &'a TopicCatalog,
        mut refused: Vec<&KafkaShard>,
    ) -> Self {
        // Any broker serves a journal, under an epoch that never changes.
        refused.retain(|shard| shard.journal.is_none());
        let leaders = cx.node().leaders(refused).await;
        LeaderHints { cx, catalog, leaders, endpoints: Vec::new() }
    }

    /// The leader of a partition, unless the client knows a newer epoch.
    pub(crate) fn leader(&self, shard: &KafkaShard, known_epoch: i32) -> Option<NodeId> {
        self.leaders.get(&shard.group).filter(|it| it.epoch >= known_epoch).map(|it| it.node)
    }

    /// The hint for a partition; none if no leader is known that the client can reach.
    pub(crate) fn hint(&mut self, shard: &KafkaShard) -> Option<LeaderIdAndEpoch> {
        let leader = self.leaders.get(&shard.group)?;
        let broker = self.catalog.broker_of(leader.node)?;
        if self.endpoints.iter().all(|it| it.node_id != broker.id) {
            let (host, port) = self.cx.address_of(broker)?;
            let (node_id, rack) = (broker.id, broker.zone.clone());
            self.endpoints.push(NodeEndpoint { node_id, host, port, rack });
        }
        Some(LeaderIdAndEpoch { leader_id: broker.id, leader_epoch: leader.epoch })
    }
}

/// Whether an error says that the client's metadata is old. Only a client with access to the topic gets these errors.
pub(crate) fn needs_hint(code: ErrorCode) -> bool {
    code == ErrorCode::NOT_LEADER_OR_FOLLOWER || code == ErrorCode::FENCED_LEADER_EPOCH
}

/// Adds the hints to the refused partitions of a response.
pub(crate) async fn add_to_produce(cx: &Context, response: &mut ProduceResponse) {
    let catalog = cx.node().cached_catalog();
    let (mut shards, mut places) = (Vec::new(), Vec::new());
    for topic in &mut response.responses {
        for answer in topic.partition_responses.iter_mut().filter(|it| needs_hint(it.error_code)) {
            if let Some(shard) =
                catalog.topic(&topic.name).and_then(|it| it.partition(answer.index))
            {
                shards.push(shard);
                places.push((shard, &mut answer.current_leader));
            }
        }
    }
    let mut hints = LeaderHints::new(cx, &catalog, shards).await;
    for (shard, place) in places {
        *place = hints.hint(shard).unwrap_or_default();
    }
    response.node_endpoints = hints.endpoints;
}
