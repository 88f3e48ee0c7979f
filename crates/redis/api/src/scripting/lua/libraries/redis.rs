//! The functions and constants of `redis` that need no shard.

use std::sync::LazyLock;

use mlua::{Lua, LuaString, MultiValue, Value, Variadic};
use quorate_tls::LogThrottle;

use super::library::Library;
use crate::answer::REDIS_VERSION;
use crate::scripting::lua::errors::coded;
use crate::scripting::lua::permissions::permits;
use crate::scripting::lua::values::tagged;
use crate::scripting::source::sha1_hex;

/// The most bytes of a line in the node's log.
const LOGGED_BYTES_MAX: usize = 1024;

/// Scripts are written by clients, and must not fill the disk through the log.
static LOG_THROTTLE: LazyLock<LogThrottle> = LazyLock::new(LogThrottle::default);

const NUMBERS: [(&str, i64); 10] = [
    ("LOG_DEBUG", 0),
    ("LOG_VERBOSE", 1),
    ("LOG_NOTICE", 2),
    ("LOG_WARNING", 3),
    ("REPL_NONE", 0),
    ("REPL_AOF", 1),
    ("REPL_SLAVE", 2),
    ("REPL_REPLICA", 2),
    ("REPL_ALL", 3),
    ("REDIS_VERSION_NUM", 0x07_04_00),
];

pub(super) fn fill(redis: &Library) -> mlua::Result<()> {
    NUMBERS.into_iter().try_for_each(|(name, number)| redis.table.raw_set(name, number))?;
    redis.table.raw_set("REDIS_VERSION", REDIS_VERSION)?;
    redis.add("error_reply", |lua, _, arguments| {
        with_text(lua, arguments, |text| {
            let text = text.strip_prefix(b"-").unwrap_or(text);
            let code: &[u8] = if text.contains(&b' ') { b"" } else { b"ERR " };
            tagged(lua, "err", lua.create_string([code, text].concat())?)
        })
    })?;
    redis.add("status_reply", |lua, _, arguments| {
        with_text(lua, arguments, |text| tagged(lua, "ok", lua.create_string(text)?))
    })?;
    redis.add("sha1hex", |lua, meter, texts: Variadic<Option<LuaString>>| match &texts[..] {
        [Some(text)] => meter.check().and_then(|()| lua.create_string(sha1_hex(&text.as_bytes()))),
        [None] => lua.create_string(sha1_hex(b"")),
        _ => Err(coded("ERR wrong number of arguments")),
    })?;
    redis.add("log", |lua, _, (level, words)| log(lua, level, words))?;
    // Redis ignores these outside its debugger, so scripts keep such calls.
    redis.add("debug", |_, _, ()| Ok(()))?;
    redis.add("breakpoint", |_, _, ()| Ok(false))?;
    // Effects are always what is replicated, and all of them are.
    redis.add("replicate_commands", |_, _, ()| Ok(true))?;
    redis.add("set_repl", |_, _, mode: f64| match mode {
        3.0 => Ok(()),
        _ => Err(coded("ERR every write is replicated: only REPL_ALL is accepted")),
    })?;
    redis.add("acl_check_cmd", |_, meter, words| meter.check().and_then(|()| permits(&words)))
}

fn with_text(
    lua: &Lua,
    arguments: MultiValue,
    reply: impl FnOnce(&[u8]) -> mlua::Result<Value>,
) -> mlua::Result<Value> {
    match &arguments.into_vec()[..] {
        [Value::String(text)] => reply(&text.as_bytes()),
        _ => tagged(lua, "err", "ERR wrong number or type of arguments"),
    }
}

fn log(lua: &Lua, level: Option<f64>, words: MultiValue) -> mlua::Result<()> {
    if words.is_empty() {
        return Err(coded("ERR server.log() requires two arguments or more."));
    }
    let mut line = Vec::new();
    for word in words {
        if let Some(word) = lua.coerce_string(word)? {
            let room = LOGGED_BYTES_MAX - line.len();
            line.extend(word.as_bytes().iter().chain(b" ").take(room));
        }
    }
    let text = String::from_utf8_lossy(line.trim_ascii_end());
    match level {
        Some(0.0 | 1.0) => tracing::debug!(?text, "a script logs"),
        Some(2.0 | 3.0) if !LOG_THROTTLE.is_news(&text) => {}
        Some(2.0) => tracing::info!(?text, "a script logs"),
        Some(3.0) => tracing::warn!(?text, "a script logs"),
        _ => return Err(coded("ERR Invalid log level.")),
    }
    Ok(())
}
