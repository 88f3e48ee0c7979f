//! The bodies that register and remove nodes: an agent's heartbeat, `catalog/register` and `catalog/deregister`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use prost::Message;
use quorate_registry::records::{Check, Instance, Node, Pair};
use quorate_registry::write::{CHECKS_MAX, Heartbeat, Refusal, Registration, Removal, Write};
use quorate_registry::{NODE, nodes};
use serde_json::{Map, Value};

use super::acl::is_uuid;
use super::catalog::{self, or_else};
use super::fields::{Fields, malformed};
use super::params::{Params, check_datacenter};
use super::{Request, id_on, name, required_id};
use crate::call::DnsQuery;
use crate::failure::ConsulError;
use crate::json;

const TTL_MS_DEFAULT: u64 = 15_000;
const TTLS_MS: RangeInclusive<u64> = 1000..=3_600_000;
/// As in Consul.
const REAP_AFTER_MS_DEFAULT: u64 = 72 * 3_600_000;
/// The longest record of a node. An answer repeats it for each instance.
const NODE_BYTES_MAX: usize = 64 << 10;

pub(super) fn heartbeat(request: Request<'_>) -> Result<Box<Heartbeat>, ConsulError> {
    let mut fields = Fields::of_body(request.put_body()?)?;
    let node = node(&mut fields)?;
    if nodes::key(&node.name).is_empty() || node.uuid.is_empty() || node.address.is_empty() {
        return Err(malformed(format_args!(
            "an agent needs an ID, an Address, and another Node than {NODE}"
        )));
    }
    let given = |ms: u64| (ms > 0).then_some(ms);
    let ttl_ms = given(fields.milliseconds("TTL")?).unwrap_or(TTL_MS_DEFAULT);
    if !TTLS_MS.contains(&ttl_ms) {
        return Err(malformed("TTL: write a time from 1s to 1h"));
    }
    let reap_after_ms = given(fields.milliseconds("ReapAfter")?).unwrap_or(REAP_AFTER_MS_DEFAULT);
    // Further fields are ignored, so that agents can be upgraded before the members.
    Ok(Box::new(Heartbeat { node: json::with_agent_defaults(node), ttl_ms, reap_after_ms }))
}

pub(super) fn dns_query(request: Request<'_>, params: &Params) -> Result<DnsQuery, ConsulError> {
    let (is_filtered, only_passing) = (params.switch("filtered")?, params.switch("passing")?);
    match request.put_body()? {
        query if query.len() <= quorate_dns::QUERY_BYTES_MAX => {
            Ok(DnsQuery { message: query.to_vec(), is_filtered, only_passing })
        }
        _ => Err(malformed("the DNS query is too long")),
    }
}

pub(super) fn register(request: Request<'_>) -> Result<Write, ConsulError> {
    let mut fields = body(request)?;
    let (node, keeps_node) = (node(&mut fields)?, fields.take::<bool>("SkipNodeUpdate")?);
    if node.address.is_empty() && !keeps_node {
        return Err(ConsulError::invalid(
            "Missing node address: give Address, or set SkipNodeUpdate",
        ));
    }
    let key = nodes::key(&node.name);
    // The shared node has no address that an instance could inherit.
    let address = if key.is_empty() {
        or_else(node.address.clone(), || request.caller.to_string())
    } else {
        String::new()
    };
    let instance = instance(fields.object("Service")?, &key, address)?;
    let mut given = fields.objects("Checks")?;
    given.push(fields.object("Check")?);
    given.retain(|it| !it.is_blank());
    fields.finish()?;
    if given.len() > CHECKS_MAX {
        return Err(ConsulError::invalid(Refusal::TooManyChecks.to_string()));
    }
    let mut checks = Vec::new();
    for fields in given {
        checks.push(check(fields, &key)?);
    }
    catalog::refuse_repeated_ids(&checks)?;
    Ok(Write::RegisterExternal(Box::new(Registration { node, keeps_node, instance, checks })))
}

pub(super) fn deregister(request: Request<'_>) -> Result<Write, ConsulError> {
    let mut fields = body(request)?;
    let node = nodes::key(&node_name(&fields.take::<String>("Node")?)?);
    let (instance, check): (String, String) = (fields.take("ServiceID")?, fields.take("CheckID")?);
    fields.remove("Address");
    // A misspelled `ServiceID` must not remove the whole node.
    fields.finish()?;
    Ok(Write::Remove(if !instance.is_empty() {
        Removal::Instance(id_on(&node, &instance)?)
    } else if !check.is_empty() {
        Removal::Check(catalog::check_id(&node, &check)?)
    } else if !node.is_empty() {
        Removal::Node(node)
    } else {
        return Err(ConsulError::invalid(format!(
            "the node {NODE} stands for the cluster, and cannot be removed"
        )));
    }))
}

pub(super) fn node_name(text: &str) -> Result<String, ConsulError> {
    let why = "Invalid node name: write 1 to 255 bytes, without a slash or a control character";
    if nodes::is_valid_name(text) { Ok(text.into()) } else { Err(ConsulError::invalid(why)) }
}

fn body(request: Request<'_>) -> Result<Fields, ConsulError> {
    let mut fields = Fields::of_lenient_body(request.put_body()?)?;
    check_datacenter(request, &fields.take::<String>("Datacenter")?)?;
    // py-consul repeats its token there.
    fields.remove("WriteRequest");
    Ok(fields)
}

fn node(fields: &mut Fields) -> Result<Node, ConsulError> {
    let addresses = fields.take::<BTreeMap<String, String>>("TaggedAddresses")?;
    let node = Node {
        name: node_name(&fields.take::<String>("Node")?)?,
        uuid: fields.take::<String>("ID")?.to_ascii_lowercase(),
        address: fields.take("Address")?,
        tagged_addresses: addresses.into_iter().map(|(name, value)| Pair { name, value }).collect(),
        meta: catalog::meta(fields.take("NodeMeta")?, "Node")?,
    };
    if !node.uuid.is_empty() && !is_uuid(&node.uuid) {
        return Err(malformed("ID: write a UUID"));
    }
    if node.encoded_len() > NODE_BYTES_MAX {
        return Err(malformed(format_args!(
            "a node's texts have at most {} KiB",
            NODE_BYTES_MAX >> 10
        )));
    }
    Ok(node)
}

fn instance(
    mut fields: Fields,
    node: &str,
    address: String,
) -> Result<Option<(String, Instance)>, ConsulError> {
    if fields.is_blank() {
        return Ok(None);
    }
    // Go's client sends weights of 0 for the default.
    fields.drop_blanks();
    let service = name(&fields.take::<String>("Service")?, "service name")?;
    let id = required_id(node, &or_else(fields.take("ID")?, || service.clone()), "service ID")?;
    let instance = catalog::instance(&mut fields, service, address)?;
    finish_record(fields)?;
    Ok(Some((id, instance)))
}

fn check(mut fields: Fields, node: &str) -> Result<(String, Check), ConsulError> {
    let (name, named_node): (String, String) = (fields.take("Name")?, fields.take("Node")?);
    if !named_node.is_empty() && nodes::key(&named_node) != node {
        return Err(ConsulError::invalid("Invalid check: it names another node than the request"));
    }
    let id = catalog::check_id(node, &or_else(fields.take("CheckID")?, || name.clone()))?;
    let check = Check {
        name,
        instance: id_on(node, &fields.take::<String>("ServiceID")?)?,
        notes: fields.take("Notes")?,
        status: catalog::given_status(&mut fields)?.into(),
        output: catalog::output(&fields.take::<String>("Output")?),
        definition: definition(fields.object("Definition")?)?,
        ..Check::default()
    };
    finish_record(fields)?;
    Ok((id, catalog::bounded(check)?))
}

/// Keeps only known fields with their right types, because every reader of the check must be able to decode them.
fn definition(mut fields: Fields) -> Result<String, ConsulError> {
    let mut kept = Map::new();
    fields.drop_blanks();
    for name in ["HTTP", "TCP", "GRPC", "Method", "Body", "TLSServerName"] {
        if let Some(text) = fields.optional::<String>(name)? {
            kept.insert(name.into(), text.into());
        }
    }
    for name in ["Interval", "Timeout", "DeregisterCriticalServiceAfter"] {
        let text = match fields.milliseconds(name)? {
            0 => continue,
            ms if ms.is_multiple_of(1000) => format!("{}s", ms / 1000),
            ms => format!("{ms}ms"),
        };
        kept.insert(name.into(), text.into());
    }
    if let Some(headers) = fields.optional::<BTreeMap<String, Vec<String>>>("Header")? {
        kept.insert("Header".into(), Value::from_iter(headers));
    }
    if fields.take::<bool>("TLSSkipVerify")? {
        kept.insert("TLSSkipVerify".into(), true.into());
    }
    Ok(if kept.is_empty() { String::new() } else { Value::Object(kept).to_string() })
}

/// Drops the fields that the server derives. Clients send back a record that they have read.
fn finish_record(mut fields: Fields) -> Result<(), ConsulError> {
    for name in [
        "CreateIndex",
        "ModifyIndex",
        "ContentHash",
        "Datacenter",
        "ServiceName",
        "ServiceTags",
        "Type",
    ] {
        fields.remove(name);
    }
    fields.finish()
}
