//! Turns a request into a [`Call`]. An option that would change the meaning and is not supported is refused by name.

mod acl;
mod catalog;
mod fields;
mod hosts;
mod keys;
mod params;
mod queries;
pub(crate) mod rules;
mod scanner;
mod sessions;

use std::net::IpAddr;

use http::{Method, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use quorate_registry::layout::NAME_BYTES_MAX;
use quorate_registry::nodes;
use quorate_registry::records::Status;
use quorate_registry::topic::fold;
use quorate_registry::write::Write;

use crate::call::{Call, ClusterQuery, HeartbeatOptions, Instances, Lookup, Query};
use crate::failure::ConsulError;
pub(crate) use acl::is_uuid;
pub use fields::{fill_null_texts, is_blank, lossy_json, remove_field};
use params::Params;
pub use scanner::Scanner;

/// The beginning of all paths.
pub const PREFIX: &str = "/v1/";
/// The header in which an agent names its node, in the calls that it forwards.
pub const NODE_HEADER: &str = "x-quorate-node";

/// The parts of a request that decide its meaning.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// Its method.
    pub method: &'a Method,
    /// Its path and parameters.
    pub uri: &'a Uri,
    /// Its body.
    pub body: &'a [u8],
    /// The [key](nodes::key) of the node in [`NODE_HEADER`]; empty without that header.
    pub node: &'a str,
    /// The address of an instance that is registered on the shared node without one.
    pub caller: IpAddr,
    /// The only datacenter that the request may name. None accepts any name.
    pub datacenter: Option<&'a str>,
    /// Gives the ids of new sessions, queries, policies and tokens.
    pub random: fn() -> Result<u128, ConsulError>,
}

impl<'a> Request<'a> {
    /// The body of a write. A wrong method is refused before a malformed body.
    fn put_body(self) -> Result<&'a [u8], ConsulError> {
        if self.method == Method::PUT {
            Ok(self.body)
        } else {
            Err(not_allowed(self.method, "PUT"))
        }
    }
}

/// Decodes a request.
///
/// # Errors
/// If it is malformed, or asks for something that is not supported.
pub fn decode(request: Request<'_>) -> Result<Call, ConsulError> {
    let path = request.uri.path().strip_prefix(PREFIX).unwrap_or_default();
    let path = percent_decode_str(path).decode_utf8();
    let path = path.map_err(|_| ConsulError::invalid("the path is not UTF-8"))?;
    let params = Params::of(request)?;
    if !request.node.is_empty() {
        hosts::node_name(request.node)?;
    }
    let (area, rest) = split(&path);
    let call = match area {
        "acl" => acl::call(request, rest, &params)?,
        "agent" => agent(request, rest, &params)?,
        "catalog" | "health" | "status" => discovery(request, area, rest, &params)?,
        "kv" => return keys::call(request, limited(rest)?, &params),
        "query" => return queries::call(request, rest, &params),
        "txn" if rest.is_empty() => Some(Call::Write(keys::transaction(request.put_body()?)?)),
        "session" => sessions::call(request, rest, &params)?,
        _ => None,
    };
    let Some(call) = call else {
        let text = format!("/v1/{} is not supported by Quorate's registry", path.escape_debug());
        // Clients read 404 as an empty result.
        return Err(ConsulError::new(StatusCode::NOT_IMPLEMENTED, text));
    };
    let expected = match call {
        Call::AclWrite(_) => return Ok(call),
        Call::Write(_) | Call::Heartbeat { .. } | Call::Dns(_) | Call::ForceLeave(_) => Method::PUT,
        _ => Method::GET,
    };
    if *request.method == expected {
        Ok(call)
    } else {
        Err(not_allowed(request.method, expected.as_str()))
    }
}

/// A UUID in its usual form.
pub fn uuid(bits: u128) -> String {
    let hex = format!("{bits:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

fn agent(request: Request<'_>, path: &str, params: &Params) -> Result<Option<Call>, ConsulError> {
    let (kind, rest) = split(path);
    let (verb, id) = split(rest);
    let node = request.node;
    let write = match (kind, verb) {
        ("self", "") => return Ok(Some(Call::Cluster(ClusterQuery::Agent(node.into())))),
        ("health", "service") => return agent_health(node, id, params),
        ("members", "") if params.filter().is_some() => {
            return Err(ConsulError::unsupported("a filter of members"));
        }
        ("members", "") => {
            let has_hosts = params.get("wan").is_none_or(str::is_empty);
            return Ok(Some(Call::Cluster(ClusterQuery::Members { has_hosts })));
        }
        ("services", "") => return params.read(Query::AgentServices(node.into())).map(Some),
        ("checks", "") => return params.read(Query::AgentChecks(node.into())).map(Some),
        ("heartbeat", "") => {
            let options = HeartbeatOptions {
                describes_cluster: params.has("cluster"),
                syncs_first: params.has("sync-first"),
            };
            return Ok(Some(Call::Heartbeat { heartbeat: hosts::heartbeat(request)?, options }));
        }
        ("dns", "") => return hosts::dns_query(request, params).map(|it| Some(Call::Dns(it))),
        ("rights", "") => return Ok(Some(Call::Rights(node.into()))),
        ("force-leave", _) => {
            return Ok(Some(Call::ForceLeave(nodes::key(&name(rest, "node name")?))));
        }
        ("maintenance", "") => catalog::maintenance(nodes::id(node, ""), params)?,
        ("service", "register") if id.is_empty() => {
            catalog::register(request, params.switch("replace-existing-checks")?)?
        }
        ("service", "deregister") => Write::Deregister(required_id(node, id, "service ID")?),
        ("service", "maintenance") => {
            catalog::maintenance(required_id(node, id, "service ID")?, params)?
        }
        ("service", _) => {
            return params
                .read(Query::AgentService(required_id(node, rest, "service ID")?))
                .map(Some);
        }
        ("check", "register") if id.is_empty() => catalog::register_check(request)?,
        ("check", "deregister") => Write::DeregisterCheck(required_id(node, id, "check ID")?),
        ("check", "update") => {
            catalog::update_check(required_id(node, id, "check ID")?, request.put_body()?)?
        }
        ("check", "pass" | "warn" | "fail") => {
            let status = match verb {
                "pass" => Status::Passing,
                "warn" => Status::Warning,
                _ => Status::Critical,
            };
            let output = catalog::output(params.get("note").unwrap_or_default());
            Write::UpdateCheck { id: required_id(node, id, "check ID")?, status, output }
        }
        _ => return Ok(None),
    };
    Ok(Some(Call::Write(write)))
}

fn agent_health(node: &str, path: &str, params: &Params) -> Result<Option<Call>, ConsulError> {
    let instances = match split(path) {
        ("id", id) => Instances::WithId(required_id(node, id, "service ID")?),
        ("name", service) => {
            Instances::OfService { node: node.into(), service: name(service, "service name")? }
        }
        _ => return Ok(None),
    };
    let lookup = Lookup::AgentHealth { instances, is_text: params.get("format") == Some("text") };
    Ok(Some(Call::Lookup(lookup, params.options(&Query::Nodes)?)))
}

fn discovery(
    request: Request<'_>,
    area: &str,
    path: &str,
    params: &Params,
) -> Result<Option<Call>, ConsulError> {
    let (kind, rest) = split(path);
    let service = || name(rest, "service name").map(|name| fold(&name));
    let node = || name(rest, "node name").map(|name| nodes::key(&name));
    let query = match (area, kind, rest) {
        ("status", "leader", "") => return Ok(Some(Call::Cluster(ClusterQuery::Leader))),
        ("status", "peers", "") => return Ok(Some(Call::Cluster(ClusterQuery::Peers))),
        ("catalog", "datacenters", "") => {
            return Ok(Some(Call::Cluster(ClusterQuery::Datacenters)));
        }
        ("catalog", "register", "") => return Ok(Some(Call::Write(hosts::register(request)?))),
        ("catalog", "deregister", "") => return Ok(Some(Call::Write(hosts::deregister(request)?))),
        ("catalog", "nodes", "") => Query::Nodes,
        ("catalog", "services", "") => Query::Services,
        ("catalog", "service", _) => Query::Catalog { service: service()?, tags: params.tags() },
        ("catalog", "node", _) => return params.read(Query::Node(node()?)).map(Some),
        ("catalog", "node-services", _) => {
            return params.read(Query::NodeServices(node()?)).map(Some);
        }
        ("health", "service", _) => {
            let is_passing = params.switch("passing")?;
            Query::Health { service: service()?, tags: params.tags(), is_passing }
        }
        ("health", "checks", _) => Query::ServiceChecks(service()?),
        ("health", "node", _) => Query::NodeChecks(node()?),
        ("health", "state", "any") => Query::Checks(None),
        ("health", "state", word) => Query::Checks(Some(catalog::status(word)?)),
        _ => return Ok(None),
    };
    let meta = params.node_meta();
    let query = if meta.is_empty() { query } else { Query::WithNodeMeta(Box::new(query), meta) };
    let query = match params.get("near") {
        None | Some("") => query,
        Some("_agent" | "_ip") => Query::Near(Box::new(query), request.node.into()),
        Some(node) => Query::Near(Box::new(query), nodes::key(limited(node)?)),
    };
    params.read(query).map(Some)
}

fn split(path: &str) -> (&str, &str) {
    path.split_once('/').unwrap_or((path, ""))
}

/// An id or a name that must be given.
fn name(text: &str, what: &str) -> Result<String, ConsulError> {
    match text {
        "" => Err(ConsulError::invalid(format!("Missing {what}"))),
        text => limited(text).map(String::from),
    }
}

/// A session's id is a UUID, so its case does not matter.
fn session_id(text: &str) -> Result<String, ConsulError> {
    name(&text.to_ascii_lowercase(), "session")
}

/// The [id](nodes::id) for a local id that must be given.
fn required_id(node: &str, local_id: &str, what: &str) -> Result<String, ConsulError> {
    id_on(node, &name(local_id, what)?)
}

/// The [id](nodes::id) for a local id, which must not pass for an id on another node.
fn id_on(node: &str, local_id: &str) -> Result<String, ConsulError> {
    if nodes::is_on_host(local_id) {
        return Err(ConsulError::invalid("an ID must not begin with a control character"));
    }
    Ok(nodes::id(node, limited(local_id)?))
}

fn limited(name: &str) -> Result<&str, ConsulError> {
    match name.len() {
        0..=NAME_BYTES_MAX => Ok(name),
        _ => Err(ConsulError::invalid(format!(
            "a name, ID or key has at most {NAME_BYTES_MAX} bytes"
        ))),
    }
}

fn not_allowed(method: &Method, expected: &str) -> ConsulError {
    ConsulError::new(
        StatusCode::METHOD_NOT_ALLOWED,
        format!("method {method} not allowed; use {expected}"),
    )
}
