//! `EVAL`, `EVALSHA` and `FCALL`, also with `_RO`: from the words of a request to a call for a shard.

use bytes::Bytes;
use quorate_core::lock;
use quorate_redis::Reply;
use quorate_redis::number::parse_integer;
use quorate_redis::script::{Call, Script};
use quorate_root::error::Error;

use super::registry::Registry;
use super::scripts::{self, NO_SCRIPT};
use super::source::{self, Flags};
use super::{functions, lua};
use crate::answer::{self, Form, Teller};
use crate::keyspace::Keyspace;
use crate::operation::Keyed;
use crate::parse::words::{NOT_AN_INTEGER, Parsed};
use crate::port::Port;
use crate::resp::value::{ErrorText, Value};
use crate::router::Pipeline;

/// Gets from the registry what [`parse`] needs for a call. `has_catalog` tells whether the catalog was read since the request
/// arrived.
pub(crate) async fn look_up(
    registry: &Registry,
    request: &[Bytes],
    has_catalog: &mut bool,
) -> Result<(), ErrorText> {
    let [name, script, _, ..] = request else { return Ok(()) };
    let name = name.to_ascii_lowercase();
    if name.starts_with(b"evalsha") {
        scripts::find(registry, script).await?;
    } else if name.starts_with(b"fcall") && !*has_catalog {
        functions::refresh(registry).await?;
        *has_catalog = true;
    }
    Ok(())
}

/// The command for the shard of the call's keys. `options` has what the connection decides about a call.
pub(crate) fn parse(registry: &Registry, options: Call, name: &str, request: &[Bytes]) -> Parsed {
    call(registry, options, name, request).map(|call| keyed(call, told))
}

fn call(
    registry: &Registry,
    options: Call,
    name: &str,
    request: &[Bytes],
) -> Result<Call, ErrorText> {
    let script = &request[1];
    let function = name.starts_with("fcall").then(|| lock(&registry.catalog).find(script));
    let function = function.map(|found| found.ok_or("ERR Function not found")).transpose()?;
    let count = parse_integer(&request[2]).ok_or(match function {
        Some(_) => "ERR Bad number of keys provided".into(),
        None => NOT_AN_INTEGER,
    })?;
    let count = usize::try_from(count).map_err(|_| "ERR Number of keys can't be negative")?;
    let (keys, arguments) = request[3..]
        .split_at_checked(count)
        .ok_or("ERR Number of keys can't be greater than number of args")?;
    let (call, flags) = match function {
        Some((call, flags)) => (call, Some(flags)),
        None => {
            let (digest, source) = if name.starts_with("evalsha") {
                lock(&registry.scripts).get(script).ok_or(NO_SCRIPT)?
            } else {
                source::check_length(script)?;
                (source::sha1_hex(script), script.clone())
            };
            let flags = source::declared_flags(&source)?;
            lock(&registry.scripts).put(&digest, &source);
            (Call { source, digest, ..Call::default() }, flags)
        }
    };
    let (writes, allows_oom) = (flags.map(Flags::may_write), flags.is_some_and(Flags::allows_oom));
    if name.ends_with("_ro") && writes == Some(true) {
        return Err("ERR Can not execute a script with write flag using *_ro command.".into());
    }
    // As at a replica of Redis, a script without flags runs in a standby until it tries to write.
    let is_read_only = name.ends_with("_ro") || writes.map_or(registry.is_standby(), |it| !it);
    let Call { source, digest, function, .. } = call;
    let (keys, arguments) = (keys.to_vec(), arguments.to_vec());
    Ok(Call { source, digest, function, keys, arguments, is_read_only, allows_oom, ..options })
}

fn keyed(call: Call, teller: fn(Reply) -> Value) -> Keyed {
    Keyed::told(Script::Call(call).into(), Form::Own(Teller(teller)))
}

fn told(reply: Reply) -> Value {
    match reply {
        Reply::Value(encoded) => Value::Encoded(encoded),
        Reply::Keys { .. } => Value::error(
            "ERR a script in a transaction without keys can't use any; the script had no effect",
        ),
        Reply::Refused(refusal) if refusal.is_limit() && !reply.is_redirect() => {
            answer::aborted_script(refusal)
        }
        reply => answer::value(reply, Form::Plain),
    }
}

/// A script without keys is stopped at the first key outside its scope, and is run again where that key is.
pub(crate) async fn call_without_keys(
    registry: &Registry,
    options: Call,
    port: Port,
    keyspace: &dyn Keyspace,
    name: &str,
    request: &[Bytes],
) -> Result<Value, ErrorText> {
    let key_or_told = |reply| match reply {
        Reply::Keys { mut keys, .. } => Value::Bulk(keys.pop().unwrap_or_default()),
        reply => told(reply),
    };
    let call = call(registry, options, name, request)?;
    let ask = |keyed| async move { Pipeline::of_client(port, vec![keyed]).next(keyspace).await };
    Ok(match ask(keyed(call.clone(), key_or_told)).await {
        Value::Bulk(key) => ask(keyed(Call { anchor: Some(key), ..call }, told)).await,
        value => value,
    })
}

/// Gives a script that has tried to write in a standby the error of any other write, because clients then look for the primary.
pub(crate) fn explain_refused_write(registry: &Registry, reply: &mut Value) {
    if let Value::Encoded(encoded) = reply
        && encoded.strip_prefix(b"-").is_some_and(|it| it.starts_with(lua::READ_ONLY.as_bytes()))
        && registry.is_standby()
    {
        *reply = answer::unavailable(&Error::Fenced.into());
    }
}

/// Whether it calls a script without keys.
pub(crate) fn has_no_slot(keyed: &Keyed) -> bool {
    keyed.command.as_call().is_some_and(|call| call.home().is_none())
}

/// Puts the scripts of a transaction that have no keys into the slot of its other keys, of which `watched` is one.
pub(crate) fn anchor(commands: &mut [Keyed], watched: Option<&Bytes>) {
    let mut anchor = watched.cloned();
    for keyed in commands.iter().filter(|keyed| !has_no_slot(keyed)) {
        keyed.command.for_each_key(&mut |key| {
            anchor.get_or_insert_with(|| key.clone());
        });
    }
    for command in commands.iter_mut().filter(|keyed| has_no_slot(keyed)) {
        if let Some(call) = command.command.as_call() {
            *command = keyed(Call { anchor: anchor.clone(), ..call.clone() }, told);
        }
    }
}
