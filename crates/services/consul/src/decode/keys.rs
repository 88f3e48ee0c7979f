//! The calls about configuration keys.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Method, StatusCode};
use quorate_registry::records::Value;
use quorate_registry::write::{KeyOperation, Verb, Write};

use super::fields::{self, Fields, malformed};
use super::params::Params;
use super::{Request, limited, name, not_allowed, session_id};
use crate::call::{Call, Query};
use crate::failure::ConsulError;

/// As in Consul.
const OPERATIONS_MAX: usize = 128;

pub(super) fn call(request: Request<'_>, key: &str, params: &Params) -> Result<Call, ConsulError> {
    let (verb, value) = match *request.method {
        Method::GET => return params.read(query(key, params)?),
        Method::PUT => {
            let flags = params.number("flags")?.unwrap_or_default();
            (put(params)?, Value { data: Bytes::copy_from_slice(request.body), flags })
        }
        Method::DELETE => (delete(params)?, Value::default()),
        _ => return Err(not_allowed(request.method, "GET, PUT or DELETE")),
    };
    Ok(Call::Write(Write::Key(operation(verb, key, value)?)))
}

pub(super) fn transaction(body: &[u8]) -> Result<Write, ConsulError> {
    let given: Vec<_> = fields::parse::<Option<_>>(body)?.unwrap_or_default();
    if given.len() > OPERATIONS_MAX {
        let why = format!(
            "Transaction contains too many operations ({} > {OPERATIONS_MAX})",
            given.len()
        );
        return Err(ConsulError::new(StatusCode::PAYLOAD_TOO_LARGE, why));
    }
    let operations = given.into_iter().map(|object| {
        let mut outer = Fields::of(object);
        let inner = outer.object("KV")?;
        outer.finish()?;
        transaction_operation(inner)
    });
    operations.collect::<Result<_, _>>().map(Write::Transaction)
}

fn query(key: &str, params: &Params) -> Result<Query, ConsulError> {
    Ok(if params.has("keys") {
        let separator = params.separator().into();
        Query::Keys { prefix: key.into(), separator }
    } else if params.has("recurse") {
        Query::Tree(key.into())
    } else if params.has("raw") {
        Query::RawKey(name(key, "key name")?)
    } else {
        Query::Key(name(key, "key name")?)
    })
}

fn put(params: &Params) -> Result<Verb, ConsulError> {
    match (params.number("cas")?, params.get("acquire"), params.get("release")) {
        (None, None, None) => Ok(Verb::Set),
        (Some(index), None, None) => Ok(Verb::Cas(index)),
        (None, Some(session), None) => Ok(Verb::Lock(session_id(session)?)),
        (None, None, Some(session)) => Ok(Verb::Unlock(session_id(session)?)),
        _ => Err(ConsulError::invalid("Conflicting flags: give one of cas, acquire and release")),
    }
}

fn delete(params: &Params) -> Result<Verb, ConsulError> {
    match (params.number("cas")?, params.has("recurse")) {
        (None, false) => Ok(Verb::Delete),
        (None, true) => Ok(Verb::DeleteTree),
        (Some(index), false) => Ok(Verb::DeleteCas(index)),
        (Some(_), true) => {
            Err(ConsulError::invalid("Conflicting flags: give one of cas and recurse"))
        }
    }
}

fn transaction_operation(mut fields: Fields) -> Result<KeyOperation, ConsulError> {
    let (index, session) = (fields.take("Index")?, fields.take::<String>("Session")?);
    let verb = match fields.take::<String>("Verb")?.as_str() {
        "set" => Verb::Set,
        "cas" => Verb::Cas(index),
        "lock" => Verb::Lock(session_id(&session)?),
        "unlock" => Verb::Unlock(session_id(&session)?),
        "get" => Verb::Get,
        "get-or-empty" => Verb::GetOrEmpty,
        "get-tree" => Verb::GetTree,
        "check-index" => Verb::CheckIndex(index),
        "check-session" => Verb::CheckSession(limited(&session)?.to_ascii_lowercase()),
        "check-not-exists" => Verb::CheckNotExists,
        "delete" => Verb::Delete,
        "delete-tree" => Verb::DeleteTree,
        "delete-cas" => Verb::DeleteCas(index),
        other => return Err(ConsulError::unsupported(format_args!("the KV verb {other:?}"))),
    };
    // The command `base64` and some libraries break long lines.
    let data = STANDARD.decode(fields.take::<String>("Value")?.replace(['\r', '\n'], ""));
    let data = data.map_err(|error| malformed(format_args!("Value is not Base64: {error}")))?;
    let value = Value { data: data.into(), flags: fields.take("Flags")? };
    let key: String = fields.take("Key")?;
    fields.finish()?;
    operation(verb, limited(&key)?, value)
}

fn operation(verb: Verb, key: &str, value: Value) -> Result<KeyOperation, ConsulError> {
    let is_prefix = matches!(verb, Verb::GetTree | Verb::DeleteTree);
    let key = if is_prefix { key.into() } else { name(key, "key name")? };
    Ok(KeyOperation { verb, key, value })
}
