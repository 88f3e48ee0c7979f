//! The handlers of the commands that place the shards of all keyspaces.

use quorate_admin_proto::shards as wire;
use quorate_core::{GroupId, NodeId};
use quorate_frontend::node_client::NodeClient;
use quorate_multiraft::directory::PlacementChange;
use quorate_root::error::Error;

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
