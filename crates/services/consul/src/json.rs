//! The JSON of the registry's records, with the fields that Consul has.

use std::collections::BTreeMap;
use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_kv::request::Revision;
use quorate_registry::NODE;
use quorate_registry::nodes::{self, AGENT_CHECK, AGENT_CHECK_NAME, AGENT_IS_ALIVE, local_id};
use quorate_registry::queries::PreparedQuery;
use quorate_registry::records::{self, CheckKind, Status};
use quorate_registry::view::{Entry, Stored};
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

/// A pair in the metadata of every agent of Consul, and the only pair of the shared node.
pub(crate) const NODE_META: (&str, &str) = ("consul-network-segment", "");

/// A node's record.
pub(crate) type StoredNode = Stored<records::Node>;

/// A node.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Node<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    address: &'a str,
    datacenter: &'static str,
    tagged_addresses: Meta<'a>,
    meta: Meta<'a>,
    #[serde(flatten)]
    indexes: Indexes,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Indexes {
    create_index: i64,
    modify_index: i64,
}

#[derive(Serialize)]
struct Empty {}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Address<'a> {
    address: &'a str,
    port: u32,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: u32,
    warning: u32,
}

struct Meta<'a>(&'a [records::Pair]);

/// An instance, as `agent/` shows it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AgentService<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    service: &'a str,
    tags: &'a [String],
    meta: Meta<'a>,
    port: u32,
    address: &'a str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    tagged_addresses: BTreeMap<&'a str, Address<'a>>,
    weights: Weights,
    enable_tag_override: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) content_hash: Option<String>,
}

/// An instance, as `health/service` and `catalog/node` show it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeService<'a> {
    #[serde(flatten)]
    service: AgentService<'a>,
    proxy: Empty,
    connect: Empty,
    #[serde(flatten)]
    indexes: Indexes,
}

/// An instance, as `catalog/service` shows it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CatalogService<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    node: &'a str,
    address: &'a str,
    datacenter: &'static str,
    tagged_addresses: Meta<'a>,
    node_meta: Meta<'a>,
    service_kind: &'static str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: &'a [String],
    service_address: &'a str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    service_tagged_addresses: BTreeMap<&'a str, Address<'a>>,
    service_weights: Weights,
    service_meta: Meta<'a>,
    service_port: u32,
    service_enable_tag_override: bool,
    service_proxy: Empty,
    service_connect: Empty,
    #[serde(flatten)]
    indexes: Indexes,
}

/// An instance with its checks.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Health<'a> {
    pub(crate) node: Node<'a>,
    pub(crate) service: NodeService<'a>,
    pub(crate) checks: Vec<Check<'a>>,
}

/// An instance with its checks, as `agent/health/service` shows it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AgentHealth<'a> {
    pub(crate) aggregated_status: &'static str,
    pub(crate) service: AgentService<'a>,
    pub(crate) checks: Vec<Check<'a>>,
}

/// A node with its instances.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeServices<'a> {
    pub(crate) node: Node<'a>,
    pub(crate) services: BTreeMap<&'a str, NodeService<'a>>,
}

/// A node with its instances, as `catalog/node-services` shows it.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeServiceList<'a> {
    pub(crate) node: Option<Node<'a>>,
    pub(crate) services: Option<Vec<NodeService<'a>>>,
}

/// A check. As in Consul, it shows only a definition from `catalog/register`: the headers of a probe may hold secrets.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Check<'a> {
    node: &'a str,
    #[serde(rename = "CheckID")]
    id: &'a str,
    name: &'a str,
    status: &'static str,
    notes: &'a str,
    output: &'a str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: &'a [String],
    #[serde(rename = "Type")]
    kind: &'static str,
    definition: Map<String, Value>,
    #[serde(flatten)]
    indexes: Indexes,
}

/// A configuration key.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Key<'a> {
    lock_index: u64,
    key: &'a str,
    flags: u64,
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    session: Option<&'a str>,
    #[serde(flatten)]
    indexes: Indexes,
}

/// A session.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Session<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    node: &'a str,
    lock_delay: u64,
    behavior: &'static str,
    #[serde(rename = "TTL")]
    ttl: &'a str,
    node_checks: Vec<&'a str>,
    service_checks: Option<Empty>,
    #[serde(flatten)]
    indexes: Indexes,
}

impl Indexes {
    const FIRST: Indexes = Indexes { create_index: 1, modify_index: 1 };

    fn of<T>(stored: &Stored<T>) -> Self {
        Indexes { create_index: stored.created.0, modify_index: stored.modified.0 }
    }
}

impl Serialize for Meta<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|pair| (&pair.name, &pair.value)))
    }
}

impl<'a> Node<'a> {
    pub(crate) fn of(node: &'a StoredNode, datacenter: &'static str) -> Self {
        Node {
            id: &node.uuid,
            node: &node.name,
            address: &node.address,
            datacenter,
            tagged_addresses: Meta(&node.tagged_addresses),
            meta: Meta(&node.meta),
            indexes: Indexes::of(node),
        }
    }
}

impl<'a> AgentService<'a> {
    pub(crate) fn of(instance: &'a Stored<records::Instance>) -> Self {
        let (address, port) = (instance.address.as_str(), instance.port);
        let mut tagged_addresses: BTreeMap<_, _> =
            implied_tags(address).iter().map(|tag| (*tag, Address { address, port })).collect();
        for (tag, given) in &instance.tagged_addresses {
            tagged_addresses
                .insert(tag.as_str(), Address { address: &given.address, port: given.port });
        }
        AgentService {
            id: local_id(&instance.id),
            service: &instance.service,
            tags: &instance.tags,
            meta: Meta(&instance.meta),
            port,
            address,
            tagged_addresses,
            weights: Weights { passing: instance.passing_weight, warning: instance.warning_weight },
            enable_tag_override: instance.enable_tag_override,
            content_hash: None,
        }
    }
}

impl<'a> NodeService<'a> {
    pub(crate) fn of(instance: &'a Stored<records::Instance>) -> Self {
        let (service, indexes) = (AgentService::of(instance), Indexes::of(instance));
        NodeService { service, proxy: Empty {}, connect: Empty {}, indexes }
    }
}

impl<'a> CatalogService<'a> {
    pub(crate) fn of(
        node: &'a StoredNode,
        instance: &'a Stored<records::Instance>,
        datacenter: &'static str,
    ) -> Self {
        let service = AgentService::of(instance);
        CatalogService {
            id: &node.uuid,
            node: &node.name,
            address: &node.address,
            datacenter,
            tagged_addresses: Meta(&node.tagged_addresses),
            node_meta: Meta(&node.meta),
            service_kind: "",
            service_id: service.id,
            service_name: service.service,
            service_tags: service.tags,
            service_address: service.address,
            service_tagged_addresses: service.tagged_addresses,
            service_weights: service.weights,
            service_meta: service.meta,
            service_port: service.port,
            service_enable_tag_override: service.enable_tag_override,
            service_proxy: Empty {},
            service_connect: Empty {},
            indexes: Indexes::of(instance),
        }
    }
}

impl<'a> Check<'a> {
    /// `service_tags` are those of its instance.
    pub(crate) fn of(
        node: &'a StoredNode,
        check: &'a Stored<records::Check>,
        service_tags: &'a [String],
    ) -> Self {
        let definition: Map<String, Value> = match check.definition.as_bytes() {
            [] => Map::new(),
            text => serde_json::from_slice(text).unwrap_or_default(),
        };
        let kind = match &check.probe {
            Some(probe) if !probe.grpc.is_empty() => "grpc",
            Some(probe) if probe.http.is_empty() => "tcp",
            Some(_) => "http",
            None if check.kind() != CheckKind::Plain => check.kind().word(),
            None if nodes::is_agent_check(&check.id) => "",
            None if check.ttl_ms > 0 => "ttl",
            None if nodes::is_maintenance(&check.id) => "maintenance",
            None if definition.contains_key("HTTP") => "http",
            None if definition.contains_key("TCP") => "tcp",
            None => "",
        };
        Check {
            node: &node.name,
            id: local_id(&check.id),
            name: &check.name,
            status: check.status().word(),
            notes: &check.notes,
            output: &check.output,
            service_id: local_id(&check.instance),
            service_name: &check.service,
            service_tags,
            kind,
            definition,
            indexes: Indexes::of(check),
        }
    }

    /// The shared node's own check, which always passes.
    pub(crate) fn of_shared_node() -> Self {
        Check {
            node: NODE,
            id: AGENT_CHECK,
            name: AGENT_CHECK_NAME,
            status: Status::Passing.word(),
            notes: "",
            output: AGENT_IS_ALIVE,
            service_id: "",
            service_name: "",
            service_tags: &[],
            kind: "",
            definition: Map::new(),
            indexes: Indexes::FIRST,
        }
    }
}

impl<'a> Key<'a> {
    pub(crate) fn of(entry: &'a Entry) -> Self {
        let Entry { value, lock } = entry;
        Key {
            lock_index: lock.as_ref().map_or(0, |lock| lock.index),
            key: &value.id,
            flags: value.flags,
            value: (!value.data.is_empty()).then(|| STANDARD.encode(&value.data)),
            session: entry.holder(),
            indexes: Indexes::of(value),
        }
    }
}

impl<'a> Session<'a> {
    pub(crate) fn of(session: &'a Stored<records::Session>) -> Self {
        let of_node = session.names_node_check.then_some(AGENT_CHECK);
        Session {
            id: &session.id,
            name: &session.name,
            node: nodes::name(&session.node),
            lock_delay: session.lock_delay_ms.saturating_mul(1_000_000),
            behavior: if session.deletes_keys { "delete" } else { "release" },
            ttl: &session.ttl_text,
            node_checks: of_node
                .into_iter()
                .chain(session.checks.iter().map(String::as_str).map(local_id))
                .collect(),
            service_checks: None,
            indexes: Indexes::of(session),
        }
    }
}

/// The definition of a prepared query. As in Consul, a list or a map that was not given is `null`.
pub(crate) fn prepared_query(query: &Stored<PreparedQuery>) -> Value {
    let texts = |texts: &[String]| if texts.is_empty() { Value::Null } else { texts.into() };
    let pairs =
        |pairs: &[records::Pair]| if pairs.is_empty() { Value::Null } else { json!(Meta(pairs)) };
    let token = if query.token_hash.is_empty() { "" } else { "<hidden>" };
    let kind = if query.is_template { "name_prefix_match" } else { "" };
    json!({
        "ID": &*query.id,
        "Name": query.name,
        "Session": query.session,
        "Token": token,
        "Template": { "Type": kind, "Regexp": query.pattern, "RemoveEmptyTags": query.drops_empty_tags },
        "Service": {
            "Service": query.service,
            "Failover": { "NearestN": query.nearest_datacenters, "Datacenters": null },
            "OnlyPassing": query.needs_passing,
            "IgnoreCheckIDs": texts(&query.ignored_checks),
            "Near": query.near,
            "Tags": texts(&query.tags),
            "NodeMeta": pairs(&query.node_meta),
            "ServiceMeta": pairs(&query.service_meta),
            "Connect": false,
        },
        "DNS": { "TTL": query.dns_ttl },
        "CreateIndex": query.created.0,
        "ModifyIndex": query.modified.0,
    })
}

/// The shared node, as the member at an address shows it.
pub(crate) fn shared_node(uuid: String, address: String) -> StoredNode {
    let node = records::Node { name: NODE.into(), uuid, address, ..records::Node::default() };
    Stored {
        id: "".into(),
        record: with_agent_defaults(node),
        created: Revision(1),
        modified: Revision(1),
    }
}

/// Adds the tagged addresses and the metadata that every agent of Consul has.
pub(crate) fn with_agent_defaults(mut node: records::Node) -> records::Node {
    let add = |pairs: &mut Vec<records::Pair>, name: &str, value: &str| {
        if let Err(place) = pairs.binary_search_by(|pair| pair.name.as_str().cmp(name)) {
            pairs.insert(place, records::Pair { name: name.into(), value: value.into() });
        }
    };
    for tag in implied_tags(&node.address).iter().chain(&["lan", "wan"]) {
        add(&mut node.tagged_addresses, tag, &node.address);
    }
    add(&mut node.meta, NODE_META.0, NODE_META.1);
    node
}

/// The tagged addresses that Consul adds for an IP address.
fn implied_tags(address: &str) -> &'static [&'static str] {
    match address.parse() {
        Ok(IpAddr::V4(_)) => &["lan_ipv4", "wan_ipv4"],
        Ok(IpAddr::V6(_)) => &["lan_ipv6", "wan_ipv6"],
        Err(_) => &[],
    }
}

pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all keys of maps are strings")
}

/// Encodes an object from the JSON of its fields. The names need no escapes.
pub(crate) fn object(fields: &[(&str, Vec<u8>)]) -> Vec<u8> {
    let mut bytes = vec![b'{'];
    for (place, (name, value)) in fields.iter().enumerate() {
        bytes.extend_from_slice(
            format!("{}\"{name}\":", if place == 0 { "" } else { "," }).as_bytes(),
        );
        bytes.extend_from_slice(value);
    }
    bytes.push(b'}');
    bytes
}

/// Encodes the items one by one, without a list of them in memory.
pub(crate) fn list<T: Serialize>(items: impl Iterator<Item = T>) -> Vec<u8> {
    let mut bytes = Vec::new();
    serde_json::Serializer::new(&mut bytes)
        .collect_seq(items)
        .expect("all keys of maps are strings");
    bytes
}

/// The same for an object.
pub(crate) fn map<'a, T: Serialize>(pairs: impl Iterator<Item = (&'a str, T)>) -> Vec<u8> {
    let mut bytes = Vec::new();
    serde_json::Serializer::new(&mut bytes)
        .collect_map(pairs)
        .expect("all keys of maps are strings");
    bytes
}
