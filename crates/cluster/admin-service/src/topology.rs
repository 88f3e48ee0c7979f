//! The handlers of the commands for zones, data nodes and the replica counts of keyspaces.

use std::hash::{BuildHasher, RandomState};

use quorate_admin::endpoints::Endpoints;
use quorate_admin::private_names;
use quorate_admin_proto::shards as wire;
use quorate_core::NodeId;
use quorate_duties::service::MemberChange;
use quorate_frontend::node_client::NodeClient;
use quorate_root::error::Error;
use quorate_root::topology::{KeyspaceSummary, MemberLoad, Topology, ZoneRisk};

/// Ids below this one are for simulated nodes, which are numbered from one.
const RESERVED_IDS: u64 = 1 << 16;

/// A number that no node ever had, as far as 64 random bits can promise: the system's hash seeds are random.
pub fn draw_id(peer_urls: &[String]) -> NodeId {
    let drawn = RandomState::new().hash_one(peer_urls);
    NodeId(if drawn < RESERVED_IDS { drawn | 1 << 63 } else { drawn })
}

pub(crate) async fn topology(
    endpoints: &Endpoints,
    node: &NodeClient,
    _: wire::TopologyRequest,
) -> Result<wire::TopologyResponse, Error> {
    let Topology { members, mut keyspaces, risks } = node.topology().await?;
    private_names::hide(endpoints, node, &mut keyspaces, |it| &mut it.name).await;
    Ok(wire::TopologyResponse {
        nodes: members.into_iter().map(member).collect(),
        keyspaces: keyspaces.into_iter().map(|it| keyspace(endpoints, it)).collect(),
        risks: risks.into_iter().map(risk).collect(),
    })
}

pub(crate) async fn set_replicas(
    node: &NodeClient,
    request: wire::SetReplicasRequest,
) -> Result<wire::SetReplicasResponse, Error> {
    node.set_replicas(request.keyspace, request.replicas).await?;
    Ok(wire::SetReplicasResponse {})
}

pub(crate) async fn add_data_node(
    leader: &NodeClient,
    wire::AddDataNodeRequest { peer_urls }: wire::AddDataNodeRequest,
) -> Result<wire::AddDataNodeResponse, Error> {
    let node = draw_id(&peer_urls);
    leader.change_members(MemberChange::AddDataNode { node, peer_urls }).await?;
    Ok(wire::AddDataNodeResponse { id: node.0 })
}

pub(crate) async fn give_up_member(
    leader: &NodeClient,
    wire::GiveUpMemberRequest { id }: wire::GiveUpMemberRequest,
) -> Result<wire::GiveUpMemberResponse, Error> {
    leader.give_up_member(NodeId(id)).await?;
    Ok(wire::GiveUpMemberResponse {})
}

fn member(MemberLoad { member, replicas, bytes, load }: MemberLoad) -> wire::Node {
    wire::Node {
        id: member.node.0,
        name: member.info.name,
        zone: member.info.zone,
        is_learner: member.is_learner,
        is_data_node: member.info.is_data_node,
        replicas,
        bytes,
        load,
    }
}

fn keyspace(
    endpoints: &Endpoints,
    KeyspaceSummary { name, kind, replicas, shards }: KeyspaceSummary,
) -> wire::Keyspace {
    let known = endpoints.keyspaces.iter().find_map(|it| it.kind_name(kind));
    let kind = known.map_or_else(|| kind.0.to_string(), str::to_owned);
    wire::Keyspace { name, kind, replicas, shards }
}

fn risk(ZoneRisk { zone, stops_root, shards }: ZoneRisk) -> wire::ZoneRisk {
    wire::ZoneRisk {
        zone,
        stops_cluster: stops_root,
        shards: shards.iter().map(|group| group.0).collect(),
    }
}
