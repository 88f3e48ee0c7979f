//! `SCRIPT`, and the texts that this node has seen. A digest always stands for the same text, so a copy is never wrong.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use quorate_redis::script::Script;

use super::{NOT_BUSY, are_flush_options, ask_registry, check, lock, lua, quoted, source};
use crate::parse::{ErrorText, wrong_arity};
use crate::resp::value::Value;
use crate::service::Service;

pub(super) const NO_SCRIPT: ErrorText = ErrorText::Borrowed("NOSCRIPT No matching script.");

const DIGEST_BYTES: usize = 40;
/// How many bytes of scripts a node keeps in memory.
const CACHED_BYTES_MAX: usize = 32 << 20;
/// What a script takes beside its text.
const OVERHEAD_BYTES: usize = 256;
/// The most digests in `SCRIPT EXISTS`. Each may cost a read of the registry.
const DIGESTS_MAX: usize = 1024;

/// Texts by their digests. The oldest goes first.
#[derive(Default)]
pub(super) struct Cache {
    sources: HashMap<Bytes, Bytes>,
    order: VecDeque<Bytes>,
    bytes: usize,
}

impl Cache {
    /// The digest in small letters, and its text.
    pub(super) fn get(&self, digest: &[u8]) -> Option<(Bytes, Bytes)> {
        let digest = (digest.len() == DIGEST_BYTES).then(|| digest.to_ascii_lowercase())?;
        let (digest, source) = self.sources.get_key_value(&digest[..])?;
        Some((digest.clone(), source.clone()))
    }

    pub(super) fn put(&mut self, digest: &Bytes, source: &[u8]) {
        if self.sources.contains_key(digest) {
            return;
        }
        // A copy, so that the buffer of the request is not kept.
        self.sources.insert(digest.clone(), Bytes::copy_from_slice(source));
        self.order.push_back(digest.clone());
        self.bytes += source.len() + OVERHEAD_BYTES;
        while self.bytes > CACHED_BYTES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.bytes -= self.sources.remove(&oldest).map_or(0, |it| it.len() + OVERHEAD_BYTES);
        }
    }
}

/// The text of a script, from this node's memory or else from the registry.
pub(super) async fn find(service: &Service, digest: &[u8]) -> Result<Option<Bytes>, ErrorText> {
    let cached = lock(&service.scripts.scripts).get(digest);
    if cached.is_some() || digest.len() != DIGEST_BYTES {
        return Ok(cached.map(|(_, source)| source));
    }
    let digest = Bytes::from(digest.to_ascii_lowercase());
    let fetched = ask_registry(service, Script::Fetch { digest: digest.clone() }).await?;
    let Value::Bulk(source) = fetched else { return Ok(None) };
    lock(&service.scripts.scripts).put(&digest, &source);
    Ok(Some(source))
}

pub(super) async fn respond(service: &Service, request: &[Bytes]) -> Result<Value, ErrorText> {
    let subcommand = quoted(&request[1]).to_lowercase();
    match (subcommand.as_str(), &request[2..]) {
        ("load", [source]) => load(service, source.clone()).await,
        ("exists", digests) if digests.len() > DIGESTS_MAX => {
            Err("ERR SCRIPT EXISTS takes at most 1024 digests".into())
        }
        ("exists", digests @ [_, ..]) => {
            let mut flags = Vec::new();
            for digest in digests {
                flags.push(Value::Integer(find(service, digest).await?.is_some().into()));
            }
            Ok(Value::Array(flags))
        }
        ("show", [digest]) => find(service, digest).await?.map(Value::Bulk).ok_or(NO_SCRIPT),
        ("flush", options) if are_flush_options(options) => {
            let done = ask_registry(service, Script::Flush).await?;
            *lock(&service.scripts.scripts) = Cache::default();
            Ok(done)
        }
        ("flush", _) => Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into()),
        ("kill", []) => Err(NOT_BUSY),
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

async fn load(service: &Service, source: Bytes) -> Result<Value, ErrorText> {
    source::declares_writes(&source)?;
    let text = source.clone();
    check(service, move || lua::check_script(&text)).await?;
    let digest = source::sha1_hex(&source);
    ask_registry(service, Script::Keep { digest: digest.clone(), source: source.clone() }).await?;
    lock(&service.scripts.scripts).put(&digest, &source);
    Ok(Value::Bulk(digest))
}
