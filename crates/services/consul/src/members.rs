//! The answers about the cluster itself.

use http::Uri;
use quorate_agent::Agent;
use quorate_duties::service::Member;
use quorate_kv::auth::Access;
use quorate_kv::auth::policy::Resource;
use quorate_registry::rights::Rights;
use quorate_registry::{DATACENTER, NODE};
use serde_json::{Value, json};

use crate::call::ClusterQuery;
use crate::failure::ConsulError;
use crate::json::{NODE_META, Node};

/// The version of Consul whose answers this API is compared with.
const CONSUL_VERSION: &str = "1.7.3";
/// The status of a member that has not left.
const ALIVE: u8 = 1;

/// `rights` filter the list of members.
pub(crate) async fn answer(
    agent: &Agent,
    node: &Node,
    query: ClusterQuery,
    rights: Option<&Rights>,
) -> Result<Value, ConsulError> {
    let members = agent.node().members(false).await?.members;
    let address =
        |member: &Member| peer_address(member).map(|(host, port)| format!("{host}:{port}"));
    Ok(match query {
        ClusterQuery::Datacenters => json!([DATACENTER]),
        ClusterQuery::Leader => {
            let leader = agent.node().status().await?.leader;
            let member = members.iter().find(|member| Some(member.node) == leader);
            member.and_then(address).unwrap_or_default().into()
        }
        ClusterQuery::Peers => {
            members.iter().filter(|member| !member.is_learner).filter_map(address).collect()
        }
        ClusterQuery::Members => {
            let sees =
                |name: &str| rights.is_none_or(|it| it.may(Access::Read, Resource::Node, name));
            members
                .iter()
                .filter(|it| sees(&it.info.name))
                .map(|it| member(&it.info.name, Some(it)))
                .collect()
        }
        ClusterQuery::Agent => json!({
            "Config": {
                "Datacenter": DATACENTER,
                "NodeName": NODE,
                "NodeID": node.id,
                "Revision": "quorate",
                "Server": true,
                "Version": CONSUL_VERSION,
            },
            "DebugConfig": {},
            "Coord": {},
            // Clients take this name for that of their node in the catalog.
            "Member": member(NODE, members.iter().find(|member| member.node == agent.me())),
            "Stats": {},
            "Meta": { (NODE_META.0): NODE_META.1 },
        }),
    })
}

fn member(name: &str, member: Option<&Member>) -> Value {
    let (host, port) = member.and_then(peer_address).unwrap_or_default();
    json!({
        "Name": name,
        "Addr": host.trim_matches(['[', ']']),
        "Port": port,
        "Tags": { "role": "consul", "dc": DATACENTER, "build": CONSUL_VERSION, "vsn": "2", "port": port.to_string() },
        "Status": ALIVE,
    })
}

fn peer_address(member: &Member) -> Option<(String, u16)> {
    let url: Uri = member.info.peer_urls.first()?.parse().ok()?;
    Some((url.host()?.into(), url.port_u16()?))
}
