//! The calls about sessions.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_frontend::duration;
use quorate_registry::NODE;
use quorate_registry::records::Session;
use quorate_registry::write::Write;

use super::fields::{Fields, milliseconds};
use super::params::Params;
use super::{NODE_CHECK, Request, name, split, uuid};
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
        ("create", "") => Call::Write(Write::CreateSession(
            uuid((request.random)()?),
            session(request.put_body()?)?,
        )),
        ("renew", _) => Call::Write(Write::RenewSession(name(id, "session")?)),
        ("destroy", _) => Call::Write(Write::DestroySession(name(id, "session")?)),
        ("info", _) => params.read(Query::Session(name(id, "session")?))?,
        ("list", "") | ("node", NODE) => params.read(Query::Sessions)?,
        ("node", _) => name(id, "node name").and(params.read(Query::NoNode("[]")))?,
        _ => return Ok(None),
    }))
}

fn session(body: &[u8]) -> Result<Session, ConsulError> {
    let mut fields = Fields::of_body(body)?;
    if !matches!(fields.take::<String>("Node")?.as_str(), "" | NODE) {
        return Err(ConsulError::internal(format!(
            "Missing node registration: the only node is {NODE}"
        )));
    }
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
    let (checks, names_node_check) = checks(&mut fields)?;
    let name = fields.take("Name")?;
    fields.finish()?;
    let (lock_delay_ms, ttl_ms) = (milliseconds(lock_delay.min(LOCK_DELAY_MAX)), milliseconds(ttl));
    Ok(Session { name, deletes_keys, lock_delay_ms, ttl_ms, ttl_text, checks, names_node_check })
}

/// The ids of the checks, and whether that of the node is among them.
fn checks(fields: &mut Fields) -> Result<(Vec<String>, bool), ConsulError> {
    let lists: [Option<Vec<String>>; 2] =
        [fields.optional("Checks")?, fields.optional("NodeChecks")?];
    let has_default = lists.iter().all(Option::is_none);
    let mut ids: Vec<String> = lists.into_iter().flatten().flatten().collect();
    for mut check in fields.objects("ServiceChecks")? {
        ids.push(check.take("ID")?);
        check.finish()?;
    }
    let names_node_check = has_default || ids.iter().any(|id| id == NODE_CHECK);
    ids.retain(|id| id != NODE_CHECK);
    Ok((ids, names_node_check))
}
