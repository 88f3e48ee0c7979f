//! The answers about the cluster and its agents.

use bytes::Bytes;
use http::{Response, StatusCode};
use quorate_agent::WriteError;
use quorate_duties::service::Member;
use quorate_frontend::plain_http::text;
use quorate_kv::auth::Access;
use quorate_registry::rights::Rights;
use quorate_registry::view::View;
use quorate_registry::write::Refusal;
use quorate_registry::{NODE, nodes};
use serde_json::{Value, json};

use crate::call::ClusterQuery;
use crate::failure::ConsulError;
use crate::json::StoredNode;
use crate::reply::JSON;
use crate::roster::peer_address;
use crate::select::{RECORD_BYTES, Selection};
use crate::service::Service;
use crate::{json, permissions};

/// The version of Consul whose calls for services, checks, keys, sessions and queries are served. Nomad needs at least this one.
const CONSUL_VERSION: &str = "1.8.0";
// The statuses in Consul's list of members.
const ALIVE: u8 = 1;
const FAILED: u8 = 4;

/// An entry of `agent/members`: a member of the cluster, or a host with an agent.
struct Participant {
    name: String,
    address: String,
    port: u16,
    role: &'static str,
    is_alive: bool,
}

impl Service {
    /// A query without `rights` needs no login.
    pub(crate) async fn describe(
        &self,
        query: ClusterQuery,
        rights: Option<Rights>,
    ) -> Result<Response<Bytes>, ConsulError> {
        rights.as_ref().map_or(Ok(()), |rights| permissions::authorize_cluster(rights, &query))?;
        let members = self.agent.node().members(false).await?.members;
        let address =
            |member: &Member| peer_address(member).map(|(host, port)| format!("{host}:{port}"));
        let datacenter = self.agent.datacenter();
        let answer: Value = match query {
            ClusterQuery::Datacenters => json!([datacenter]),
            ClusterQuery::Leader => {
                let leader = self.agent.node().status().await?.leader;
                let member = members.iter().find(|member| Some(member.node) == leader);
                member.and_then(address).unwrap_or_default().into()
            }
            ClusterQuery::Peers => {
                members.iter().filter(|member| !member.is_learner).filter_map(address).collect()
            }
            ClusterQuery::Members { has_hosts } => {
                let selection = self.participants(&members, has_hosts, rights.as_ref());
                return Ok(text(StatusCode::OK, JSON, self.answers.encode(selection).await?));
            }
            ClusterQuery::Agent(node) => self.describe_agent(node, &members).await?,
        };
        Ok(text(StatusCode::OK, JSON, json::encode(&answer)))
    }

    /// `agent/self`, with the figures that `consul info` prints.
    async fn describe_agent(&self, node: String, members: &[Member]) -> Result<Value, ConsulError> {
        let (status, datacenter) = (self.agent.node().status().await?, self.agent.datacenter());
        let found = self.agent.read(|view| {
            let checks = view.checks_on(&node).filter(|it| !nodes::is_agent_check(&it.id));
            let (instances, checks) = (view.instances_on(&node).count(), checks.count());
            if node.is_empty() {
                // Clients take the member's name for that of their node in the catalog.
                let me = members.iter().find(|member| member.node == self.agent.me());
                let me = Participant::of_member(NODE, me, true);
                return Some(agent(&self.answers.node, &me, (instances, checks), datacenter));
            }
            let host = view.node(&node)?;
            Some(agent(host, &Participant::of_host(view, host), (instances, checks), datacenter))
        });
        let is_member = node.is_empty();
        let mut described = found.ok_or(WriteError::Refused(Refusal::UnknownNode(node)))?;
        let leader =
            members.iter().find(|it| Some(it.node) == status.leader).and_then(peer_address);
        let consul = &mut described["Stats"]["consul"];
        consul["acl"] = if self.agent.table().is_enabled() { "enabled" } else { "disabled" }.into();
        consul["known_servers"] = members.len().to_string().into();
        consul["leader_addr"] =
            leader.map(|(host, port)| format!("{host}:{port}")).unwrap_or_default().into();
        if is_member {
            let leads = status.leader == Some(self.agent.me());
            consul["leader"] = leads.to_string().into();
            let state = if leads { "Leader" } else { "Follower" };
            described["Stats"]["raft"] = json!({ "state": state, "term": status.term.to_string() });
        }
        Ok(described)
    }

    fn participants(
        &self,
        members: &[Member],
        has_hosts: bool,
        rights: Option<&Rights>,
    ) -> Selection {
        let mut all =
            Vec::from_iter(members.iter().map(|it| {
                Participant::of_member(&it.info.name, Some(it), self.roster.is_up(it.node))
            }));
        self.agent.read(|view| {
            let hosts = view.nodes().filter(|it| has_hosts && view.agent_check(&it.id).is_some());
            // Clients take the name as a key, so a member hides the agent on its own machine.
            let is_member =
                |name: &str| members.iter().any(|it| it.info.name.eq_ignore_ascii_case(name));
            all.extend(
                hosts.filter(|it| !is_member(&it.name)).map(|it| Participant::of_host(view, it)),
            );
        });
        all.retain(|it| rights.is_none_or(|rights| rights.may_node(Access::Read, &it.name)));
        let datacenter = self.agent.datacenter();
        Selection::new(all.len() * RECORD_BYTES, move || {
            json::list(all.iter().map(|it| it.json(datacenter)))
        })
    }
}

impl Participant {
    fn of_member(name: &str, member: Option<&Member>, is_alive: bool) -> Self {
        let (address, port) = member.and_then(peer_address).unwrap_or_default();
        Participant { name: name.into(), address, port, role: "consul", is_alive }
    }

    fn of_host(view: &View, node: &StoredNode) -> Self {
        Participant { is_alive: view.lease_of(&node.id).is_some(), ..Participant::of_running(node) }
    }

    fn of_running(node: &StoredNode) -> Self {
        let (name, address) = (node.name.clone(), node.address.clone());
        Participant { name, address, port: 0, role: "node", is_alive: true }
    }

    fn json(&self, datacenter: &str) -> Value {
        let status = if self.is_alive { ALIVE } else { FAILED };
        json!({
            "Name": self.name,
            "Addr": self.address.trim_matches(['[', ']']),
            "Port": self.port,
            "Tags": {
                "role": self.role,
                "dc": datacenter,
                "build": format!("{CONSUL_VERSION}:quorate"),
                "segment": "",
                "vsn": "2",
                "port": self.port.to_string(),
            },
            "Status": status,
        })
    }
}

/// The part of `agent/self` that a host's agent knows by itself.
pub(crate) fn describe_host(
    node: &StoredNode,
    instances: usize,
    checks: usize,
    datacenter: &str,
) -> Value {
    agent(node, &Participant::of_running(node), (instances, checks), datacenter)
}

/// The entry of a running host in `agent/members`.
pub(crate) fn host_as_member(node: &StoredNode, datacenter: &str) -> Value {
    Participant::of_running(node).json(datacenter)
}

fn agent(
    node: &StoredNode,
    participant: &Participant,
    (instances, checks): (usize, usize),
    datacenter: &str,
) -> Value {
    let meta = Value::from_iter(node.meta.iter().map(|it| (it.name.as_str(), it.value.as_str())));
    json!({
        "Config": {
            "Datacenter": datacenter,
            "NodeName": node.name,
            "NodeID": node.uuid,
            "Revision": "quorate",
            "Server": node.id.is_empty(),
            "Version": CONSUL_VERSION,
        },
        "DebugConfig": { "ConnectEnabled": false, "GRPCPort": -1 },
        "Coord": {},
        "Member": participant.json(datacenter),
        "Stats": {
            "agent": { "services": instances.to_string(), "checks": checks.to_string() },
            "build": { "version": CONSUL_VERSION, "revision": "quorate", "prerelease": "" },
            "consul": { "server": node.id.is_empty().to_string() },
        },
        "Meta": meta,
    })
}
