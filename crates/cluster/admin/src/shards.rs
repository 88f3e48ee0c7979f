//! The handlers of the shard commands, for all keyspaces.

use quorate_core::{GroupId, NodeId};
use quorate_etcd_keyspace::RangeStatus;
use quorate_etcd_keyspace::client::RangesClient;
use quorate_etcd_proto::shards as wire;
use quorate_frontend::access::OpenTo;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::vitals::Vitals;
use quorate_kafka_keyspace::KafkaClient;
use quorate_kv::request::RangeEnd;
use quorate_multiraft::directory::{Kind, PlacementChange};
use quorate_redis::Slot;
use quorate_redis_duties::ShardStatus;
use quorate_redis_duties::SlotsClient;
use quorate_root::error::Error;

use crate::{health, topic_names};

pub(crate) async fn shard_list(
    node: &NodeClient,
    _: wire::ListRequest,
) -> Result<wire::ListResponse, Error> {
    let shards = SlotsClient(node).shards().await?;
    Ok(wire::ListResponse { shards: shards.iter().map(shard).collect() })
}

pub(crate) async fn partition_list(
    node: &NodeClient,
    _: wire::PartitionsRequest,
) -> Result<wire::PartitionsResponse, Error> {
    let catalog = KafkaClient::new(node).catalog(false).await?;
    let of_topics = catalog.topics.values().flat_map(|topic| &topic.partitions);
    let leaders = KafkaClient::new(node)
        .leaders(of_topics.chain(&catalog.coordinators).collect::<Vec<_>>())
        .await;
    let keyspaces = catalog.directory().keyspaces();
    let mut partitions = Vec::new();
    for keyspace in keyspaces.filter(|it| [Kind::COORDINATORS, Kind::TOPIC].contains(&it.kind)) {
        partitions.extend(keyspace.shards.iter().zip(0..).map(|(shard, number)| wire::Partition {
            id: shard.group().0,
            keyspace: keyspace.name.to_owned(),
            number,
            leader: leaders.get(&shard.group()).map_or(0, |leader| leader.node.0),
            members: shard.nodes().map(|node| node.0).collect(),
            leaving: shard.leaving().map(|node| node.0).collect(),
            is_moving: shard.is_moving(),
            is_pinned: shard.is_pinned(),
            preferred_leader: shard.preferred_leader().map_or(0, |node| node.0),
        }));
    }
    partitions.sort_by(|one, other| one.keyspace.cmp(&other.keyspace));
    topic_names::hide(node, &mut partitions, |it| &mut it.keyspace).await;
    Ok(wire::PartitionsResponse { partitions })
}

pub(crate) async fn keyspace_create(
    node: &NodeClient,
    request: wire::CreateRequest,
) -> Result<wire::CreateResponse, Error> {
    SlotsClient(node).create(request.shards, request.replicas).await?;
    Ok(wire::CreateResponse {})
}

pub(crate) async fn shard_split(
    node: &NodeClient,
    request: wire::SplitRequest,
) -> Result<wire::SplitResponse, Error> {
    let slot = |at| u16::try_from(at).ok().and_then(Slot::new);
    let at = match request.at {
        0 => None,
        at => Some(slot(at).ok_or(Error::Refused("a slot above 16,383"))?),
    };
    SlotsClient(node).split(GroupId(request.id), at).await?;
    Ok(wire::SplitResponse {})
}

/// Shard boundaries reveal keys, so only root sees them.
pub(crate) async fn range_list(
    node: &NodeClient,
    vitals: &Vitals,
    _: wire::RangesRequest,
) -> Result<wire::RangesResponse, Error> {
    let is_root = OpenTo::Root.check(node).await.is_ok();
    let shards = health::ranges(node, vitals).await?;
    Ok(wire::RangesResponse { ranges: shards.into_iter().map(|it| range(it, is_root)).collect() })
}

pub(crate) async fn range_split(
    node: &NodeClient,
    wire::SplitRangeRequest { id, key }: wire::SplitRangeRequest,
) -> Result<wire::SplitRangeResponse, Error> {
    let at = Some(key).filter(|key| !key.is_empty());
    RangesClient(node).split((id != 0).then_some(GroupId(id)), at).await?;
    Ok(wire::SplitRangeResponse {})
}

pub(crate) async fn replica_move(
    node: &NodeClient,
    request: wire::MoveRequest,
) -> Result<wire::MoveResponse, Error> {
    let wire::MoveRequest { id, from, to } = request;
    node.move_replica(GroupId(id), NodeId(from), NodeId(to)).await?;
    Ok(wire::MoveResponse {})
}

pub(crate) async fn placement(
    node: &NodeClient,
    _: wire::PlacementRequest,
) -> Result<wire::PlacementResponse, Error> {
    let placement = node.placement().await?.unwrap_or_default();
    Ok(wire::PlacementResponse {
        replicas: placement.replicas,
        is_balancing: placement.is_balancing,
        split_bytes: placement.split_bytes,
        draining: placement.draining,
    })
}

pub(crate) async fn placement_change(
    node: &NodeClient,
    request: wire::ConfigureRequest,
) -> Result<wire::ConfigureResponse, Error> {
    use wire::configure_request::Change;
    let none = Error::Refused("a request that names no change");
    let change = match request.change.ok_or(none)? {
        Change::Replicas(replicas) => PlacementChange::Replicas(replicas),
        Change::IsBalancing(is_balancing) => PlacementChange::Balancing(is_balancing),
        Change::SplitBytes(bytes) => PlacementChange::SplitBytes(bytes),
        Change::Drain(node) => PlacementChange::Drain(NodeId(node)),
        Change::Undrain(node) => PlacementChange::Undrain(NodeId(node)),
        Change::Unpin(group) => PlacementChange::Unpin(GroupId(group)),
    };
    node.change_placement(change).await?;
    Ok(wire::ConfigureResponse {})
}

fn range(status: RangeStatus, shows_keys: bool) -> wire::Range {
    let end = if let RangeEnd::Before(end) = status.range.end { end } else { Default::default() };
    let (start, end) = if shows_keys { (status.range.start, end) } else { Default::default() };
    wire::Range {
        id: status.group.0,
        start,
        end,
        are_keys_hidden: !shows_keys,
        leader: status.leader.map_or(0, |node| node.0),
        members: status.nodes.iter().map(|node| node.0).collect(),
        leaving: status.leaving.iter().map(|node| node.0).collect(),
        keys: status.keys,
        bytes: status.bytes,
        is_beginning: status.is_beginning,
        is_moving: status.is_moving,
        is_pinned: status.is_pinned,
        preferred_leader: status.preferred_leader.map_or(0, |node| node.0),
    }
}

fn shard(status: &ShardStatus) -> wire::Shard {
    wire::Shard {
        id: status.group.0,
        first_slot: status.slots.first.number().into(),
        last_slot: status.slots.last.number().into(),
        leader: status.leader.map_or(0, |node| node.0),
        members: status.nodes.iter().map(|node| node.0).collect(),
        keys: status.keys,
        bytes: status.bytes,
        commands: status.commands,
        is_being_split: status.is_being_split,
        is_moving: status.is_moving,
        leaving: status.leaving.iter().map(|node| node.0).collect(),
        is_catching_up: status.is_catching_up,
        is_pinned: status.is_pinned,
        preferred_leader: status.preferred_leader.map_or(0, |node| node.0),
    }
}
