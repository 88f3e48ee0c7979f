//! Turns a request into a [`Call`]. An option that would change the meaning and is not supported is refused by name.

mod acl;
mod catalog;
mod fields;
mod keys;
mod params;
mod rules;
mod sessions;

use std::net::IpAddr;

use http::{Method, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use quorate_registry::NODE;
use quorate_registry::layout::NAME_BYTES_MAX;
use quorate_registry::records::Status;
use quorate_registry::topic::fold;
use quorate_registry::write::Write;

use crate::call::{Call, ClusterQuery, Query};
use crate::failure::ConsulError;
use params::Params;

/// The beginning of all paths.
pub const PREFIX: &str = "/v1/";
/// The id of the node's own check, which always passes.
pub(crate) const NODE_CHECK: &str = "serfHealth";

/// The parts of a request that decide its meaning.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// Its method.
    pub method: &'a Method,
    /// Its path and parameters.
    pub uri: &'a Uri,
    /// Its body.
    pub body: &'a [u8],
    /// The address of an instance that is registered without one.
    pub caller: IpAddr,
    /// Gives the ids of new sessions, policies and tokens.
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
    let params = Params::of(request.uri)?;
    let (area, rest) = split(&path);
    let call = match area {
        "acl" => acl::call(request, rest, &params)?,
        "agent" => agent(request, rest, &params)?,
        "catalog" | "health" | "status" => read(area, rest, &params)?,
        "kv" => return keys::call(request, limited(rest)?, &params),
        "txn" if rest.is_empty() => Some(Call::Write(keys::transaction(request.put_body()?)?)),
        "session" => sessions::call(request, rest, &params)?,
        _ => None,
    };
    let Some(call) = call else {
        let text = format!("/v1/{} is not supported by Quorate's registry", path.escape_debug());
        return Err(ConsulError::new(StatusCode::NOT_FOUND, text));
    };
    let expected = match call {
        Call::AclWrite(_) => return Ok(call),
        Call::Write(_) => Method::PUT,
        _ => Method::GET,
    };
    if *request.method == expected {
        Ok(call)
    } else {
        Err(not_allowed(request.method, expected.as_str()))
    }
}

/// A UUID in its usual form.
pub(crate) fn uuid(bits: u128) -> String {
    let hex = format!("{bits:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

fn agent(request: Request<'_>, path: &str, params: &Params) -> Result<Option<Call>, ConsulError> {
    let (kind, rest) = split(path);
    let (verb, id) = split(rest);
    let write = match (kind, verb) {
        ("self", "") => return Ok(Some(Call::Cluster(ClusterQuery::Agent))),
        ("members", "") => return Ok(Some(Call::Cluster(ClusterQuery::Members))),
        ("services", "") => return params.read(Query::AgentServices).map(Some),
        ("checks", "") => return params.read(Query::AgentChecks).map(Some),
        ("service", "register") if id.is_empty() => {
            catalog::register(request, params.switch("replace-existing-checks")?)?
        }
        ("service", "deregister") => Write::Deregister(name(id, "service ID")?),
        ("service", "maintenance") => catalog::maintenance(name(id, "service ID")?, params)?,
        ("service", _) => {
            return params.read(Query::AgentService(name(rest, "service ID")?)).map(Some);
        }
        ("check", "register") if id.is_empty() => catalog::register_check(request.put_body()?)?,
        ("check", "deregister") => Write::DeregisterCheck(name(id, "check ID")?),
        ("check", "update") => catalog::update_check(name(id, "check ID")?, request.put_body()?)?,
        ("check", "pass" | "warn" | "fail") => {
            let status = match verb {
                "pass" => Status::Passing,
                "warn" => Status::Warning,
                _ => Status::Critical,
            };
            let output = catalog::output(params.get("note").unwrap_or_default());
            Write::UpdateCheck { id: name(id, "check ID")?, status, output }
        }
        _ => return Ok(None),
    };
    Ok(Some(Call::Write(write)))
}

fn read(area: &str, path: &str, params: &Params) -> Result<Option<Call>, ConsulError> {
    let (kind, rest) = split(path);
    let service = || name(rest, "service name").map(|name| fold(&name));
    let is_node = || name(rest, "node name").map(|name| name.eq_ignore_ascii_case(NODE));
    let query = match (area, kind, rest) {
        ("status", "leader", "") => return Ok(Some(Call::Cluster(ClusterQuery::Leader))),
        ("status", "peers", "") => return Ok(Some(Call::Cluster(ClusterQuery::Peers))),
        ("catalog", "datacenters", "") => {
            return Ok(Some(Call::Cluster(ClusterQuery::Datacenters)));
        }
        ("catalog", "nodes", "") => Query::Nodes,
        ("catalog", "services", "") => Query::Services,
        ("catalog", "service", _) => Query::Catalog { service: service()?, tags: params.tags() },
        ("catalog", "node", _) if is_node()? => Query::Node,
        ("catalog", "node", _) => Query::NoNode("null"),
        ("health", "service", _) => {
            let is_passing = params.switch("passing")?;
            Query::Health { service: service()?, tags: params.tags(), is_passing }
        }
        ("health", "checks", _) => Query::ServiceChecks(service()?),
        ("health", "node", _) if is_node()? => Query::Checks(None),
        ("health", "node", _) => Query::NoNode("[]"),
        ("health", "state", "any") => Query::Checks(None),
        ("health", "state", word) => Query::Checks(Some(catalog::status(word)?)),
        _ => return Ok(None),
    };
    let query = match query {
        query if params.matches_node() => query,
        Query::Services => Query::NoNode("{}"),
        query @ (Query::Node | Query::NoNode(_)) => query,
        _ => Query::NoNode("[]"),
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
