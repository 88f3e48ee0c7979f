//! `SCRIPT`, and finding a script by its digest.

use bytes::Bytes;
use quorate_core::{SortedMap, lock};
use quorate_redis::script::Script;

use super::cache::DIGEST_BYTES;
use super::lua;
use super::registry::{Registry, ask_registry, check, kill};
use super::source;
use crate::parse::words::{are_flush_options, quoted, wrong_arity};
use crate::resp::value::{ErrorText, Value};

pub(super) const NO_SCRIPT: ErrorText = ErrorText::Borrowed("NOSCRIPT No matching script.");

/// The most digests in `SCRIPT EXISTS`. Each may cost a read of the registry.
const DIGESTS_MAX: usize = 1024;

/// The texts of a transaction's queued `SCRIPT LOAD` commands, by digest.
#[derive(Default)]
pub(crate) struct QueuedScripts(SortedMap<Bytes, Bytes>);

impl QueuedScripts {
    /// Records a `SCRIPT` request, if it loads a text.
    pub(crate) fn add(&mut self, request: &[Bytes]) {
        if let [_, subcommand, text] = request
            && subcommand.eq_ignore_ascii_case(b"load")
            && source::check_length(text).is_ok()
        {
            self.0.insert(source::sha1_hex(text), text.clone());
        }
    }

    /// Caches the text with this digest, so that an `EVALSHA` in the same transaction finds it.
    pub(crate) fn preload(&self, registry: &Registry, digest: &[u8]) {
        if let Some((digest, text)) = self.0.get_key_value(&digest.to_ascii_lowercase()[..]) {
            lock(&registry.scripts).put(digest, text);
        }
    }
}

/// The text of a script, from this node's memory or else from the registry.
pub(super) async fn find(registry: &Registry, digest: &[u8]) -> Result<Option<Bytes>, ErrorText> {
    let cached = lock(&registry.scripts).get(digest);
    if cached.is_some() || digest.len() != DIGEST_BYTES {
        return Ok(cached.map(|(_, source)| source));
    }
    let digest = Bytes::from(digest.to_ascii_lowercase());
    let fetched = ask_registry(registry, Script::Fetch { digest: digest.clone() }).await?;
    let Value::Bulk(source) = fetched else { return Ok(None) };
    lock(&registry.scripts).put(&digest, &source);
    Ok(Some(source))
}

pub(crate) async fn respond(registry: &Registry, request: &[Bytes]) -> Result<Value, ErrorText> {
    let subcommand = quoted(&request[1]).to_lowercase();
    match (subcommand.as_str(), &request[2..]) {
        ("load", [source]) => load(registry, source.clone()).await,
        ("exists", digests) if digests.len() > DIGESTS_MAX => {
            Err("ERR SCRIPT EXISTS takes at most 1024 digests".into())
        }
        ("exists", digests @ [_, ..]) => {
            let mut flags = Vec::new();
            for digest in digests {
                flags.push(Value::Integer(find(registry, digest).await?.is_some().into()));
            }
            Ok(Value::Array(flags))
        }
        ("show", [digest]) => find(registry, digest).await?.map(Value::Bulk).ok_or(NO_SCRIPT),
        ("flush", options) if are_flush_options(options) => {
            let _paused = registry.sharing.pause().await;
            let done = ask_registry(registry, Script::Flush).await?;
            registry.clear_caches().await;
            Ok(done)
        }
        ("flush", _) => Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into()),
        ("kill", []) => kill(registry).await,
        ("load" | "exists" | "show" | "kill", _) => {
            Err(wrong_arity(&format!("script|{subcommand}")))
        }
        ("debug", _) => Err("ERR SCRIPT DEBUG is refused: it would stop a shard".into()),
        _ => {
            Err(format!("ERR unknown subcommand '{}'. Try SCRIPT HELP.", quoted(&request[1]))
                .into())
        }
    }
}

async fn load(registry: &Registry, source: Bytes) -> Result<Value, ErrorText> {
    source::declared_flags(&source)?;
    let text = source.clone();
    check(registry, move || lua::check_script(&text)).await?;
    let digest = source::sha1_hex(&source);
    // As a replica of Redis, a member of a standby keeps the script only in its own memory.
    if !registry.is_standby() {
        let keep = Script::Keep { digest: digest.clone(), source: source.clone() };
        ask_registry(registry, keep).await?;
    }
    lock(&registry.scripts).put(&digest, &source);
    Ok(Value::Bulk(digest))
}
