//! The handlers of the commands that list and place the shards of all keyspaces.

use quorate_admin::endpoints::Endpoints;
use quorate_admin::private_names;
use quorate_admin_proto::shards as wire;
use quorate_core::{GroupId, NodeId, SortedMap, StableSort};
use quorate_duties::event_loops::GetLeaders;
use quorate_frontend::node_client::NodeClient;
use quorate_members::load::follows_load;
use quorate_multiraft::directory::{Kind, PlacementChange};
use quorate_multiraft::load::{MERGE_AFTER, SPLIT_LOAD};
use quorate_root::error::Error;

/// Lists the shards of all keyspaces that are divided neither by slots nor by ranges.
pub(crate) async fn partition_list(
    endpoints: &Endpoints,
    node: &NodeClient,
    _: wire::PartitionsRequest,
) -> Result<wire::PartitionsResponse, Error> {
    let cluster = node.cluster_with_loops(false).await?;
    let (mut partitions, mut by_loop) = (Vec::new(), SortedMap::<_, Vec<_>>::new());
    let keyspaces = cluster.directory.keyspaces();
    for keyspace in keyspaces.filter(|it| ![Kind::SLOTS, Kind::RANGES].contains(&it.kind)) {
        for (shard, number) in keyspace.shards.iter().zip(0..) {
            by_loop.entry(cluster.loop_of_partition(shard)).or_default().push(shard.group());
            partitions.push(wire::Partition {
                id: shard.group().0,
                keyspace: keyspace.name.to_owned(),
                number,
                leader: 0,
                members: shard.nodes().map(|node| node.0).collect(),
                leaving: shard.leaving().map(|node| node.0).collect(),
                is_moving: shard.is_moving(),
                is_pinned: shard.is_pinned(),
                preferred_leader: shard.preferred_leader().map_or(0, |node| node.0),
            });
        }
    }
    let mut leaders = SortedMap::new();
    for (event_loop, groups) in by_loop {
        leaders.extend(node.call_loop(event_loop, GetLeaders(groups)).await.unwrap_or_default());
    }
    for partition in &mut partitions {
        partition.leader = leaders.get(&GroupId(partition.id)).map_or(0, |leader| leader.node.0);
    }
    partitions.stable_sort_by(|one, other| one.keyspace.cmp(&other.keyspace));
    private_names::hide(endpoints, node, &mut partitions, |it| &mut it.keyspace).await;
    Ok(wire::PartitionsResponse { partitions })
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
    let cluster = node.cluster(false).await?;
    let placement = node.placement().await?.unwrap_or_default();
    Ok(wire::PlacementResponse {
        replicas: placement.replicas,
        is_balancing: placement.is_balancing,
        split_bytes: placement.split_bytes,
        split_load: follows_load(node, &cluster)
            .then(|| placement.split_load.unwrap_or(SPLIT_LOAD)),
        merge_after_seconds: follows_load(node, &cluster)
            .then(|| placement.merge_after_seconds.unwrap_or(MERGE_AFTER.as_secs() as u32)),
        move_bytes_per_second: placement.move_bytes_per_second,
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
        Change::SplitLoad(load) => PlacementChange::SplitLoad(load),
        Change::MoveBytesPerSecond(bytes) => PlacementChange::MoveRate(bytes),
        Change::MergeAfterSeconds(seconds) => PlacementChange::MergeAfter(seconds),
        Change::Merge(group) => PlacementChange::Merge(GroupId(group)),
        Change::Cancel(group) => PlacementChange::Cancel(GroupId(group)),
        Change::MoveToLoop(it) => PlacementChange::MoveToLoop(GroupId(it.id), it.data_loop),
        Change::Drain(node) => PlacementChange::Drain(NodeId(node)),
        Change::Undrain(node) => PlacementChange::Undrain(NodeId(node)),
        Change::Unpin(group) => PlacementChange::Unpin(GroupId(group)),
    };
    node.change_placement(change).await?;
    Ok(wire::ConfigureResponse {})
}
