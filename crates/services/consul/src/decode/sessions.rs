//! The calls about sessions.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_frontend::duration;
use quorate_registry::nodes::{self, AGENT_CHECK};
use quorate_registry::records::Session;
use quorate_registry::write::Write;

use super::fields::{Fields, milliseconds};
use super::params::Params;
use super::{Request, id_on, name, session_id, split, uuid};
use crate::call::{Call, Query};
use crate::failure::ConsulError;

// The limits and the default are Consul's.
const TTLS: RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_secs(24 * 3600);
const LOCK_DELAY_DEFAULT: Duration = Duration::from_secs(15);
const LOCK_DELAY_MAX: Duration = Duration::from_secs(60);

pub(super) fn call(
    request: Request<'_>,
    path: &str,
    params: &Params,
) -> Result<Option<Call>, ConsulError> {
    let (verb, id) = split(path);
    Ok(Some(match (verb, id) {
        ("create", "") => {
            Call::Write(Write::CreateSession(uuid((request.random)()?), session(request)?))
        }
        ("renew", _) => Call::Write(Write::RenewSession(session_id(id)?)),
        ("destroy", _) => Call::Write(Write::DestroySession(session_id(id)?)),
        ("info", _) => params.read(Query::Session(session_id(id)?))?,
        ("list", "") => params.read(Query::Sessions)?,
        ("node", _) => params.read(Query::NodeSessions(nodes::key(&name(id, "node name")?)))?,
        _ => return Ok(None),
    }))
}

fn session(request: Request<'_>) -> Result<Session, ConsulError> {
    let mut fields = Fields::of_lenient_body(request.put_body()?)?;
    let node = match fields.take::<String>("Node")?.as_str() {
        "" => request.node.to_owned(),
        given => nodes::key(&name(given, "node name")?),
    };
    let deletes_keys = match fields.take::<String>("Behavior")?.as_str() {
        "" | "release" => false,
        "delete" => true,
        _ => return Err(ConsulError::invalid("Invalid Behavior setting: write release or delete")),
    };
    let lock_delay = match fields.duration("LockDelay")? {
        None => LOCK_DELAY_DEFAULT,
        // Consul reads a small number as seconds.
        Some(given) if given.as_nanos() < 1000 => Duration::from_secs(given.subsec_nanos().into()),
        Some(given) => given,
    };
    let ttl_text: String = fields.take("TTL")?;
    let ttl = if ttl_text.is_empty() { Some(Duration::ZERO) } else { duration::parse(&ttl_text) };
    let Some(ttl) = ttl.filter(|ttl| ttl.is_zero() || TTLS.contains(ttl)) else {
        return Err(ConsulError::invalid("Invalid Session TTL: it must be between 10s and 24h"));
    };
    let (checks, names_node_check) = checks(&mut fields, &node)?;
    let name = fields.take("Name")?;
    // As in Consul, a session ignores unknown fields.
    fields.refuse_other_tenants()?;
    let (lock_delay_ms, ttl_ms) = (milliseconds(lock_delay.min(LOCK_DELAY_MAX)), milliseconds(ttl));
    Ok(Session {
        name,
        deletes_keys,
        lock_delay_ms,
        ttl_ms,
        ttl_text,
        checks,
        names_node_check,
        node,
    })
}

/// The ids of the checks, and whether the shared node's own check is named too.
fn checks(fields: &mut Fields, node: &str) -> Result<(Vec<String>, bool), ConsulError> {
    let lists: [Option<Vec<String>>; 2] =
        [fields.optional("Checks")?, fields.optional("NodeChecks")?];
    // As in Consul, further `Checks` do not let a session outlive its host.
    let has_default = lists[1].is_none()
        && lists[0].as_ref().is_none_or(|ids| !ids.is_empty() && !node.is_empty());
    let mut ids: Vec<String> = lists.into_iter().flatten().flatten().collect();
    for mut check in fields.objects("ServiceChecks")? {
        ids.push(check.take("ID")?);
        check.finish()?;
    }
    let names_node_check = has_default || ids.iter().any(|id| id == AGENT_CHECK);
    ids.retain(|id| id != AGENT_CHECK);
    if names_node_check && !node.is_empty() {
        ids.insert(0, AGENT_CHECK.into());
    }
    for id in &mut ids {
        *id = id_on(node, id)?;
    }
    Ok((ids, names_node_check && node.is_empty()))
}
