//! Scripts and functions in Lua.
//!
//! The node that a client asks finds the text of the script, and sends it with the call to the shard's leader. There
//! [`LuaEvaluator`] runs it.
//!
//! | module | what it does |
//! |---|---|
//! | `calls.rs` | turns `EVAL`, `EVALSHA` and `FCALL` into a call for a shard |
//! | `scripts.rs`, `functions.rs` | `SCRIPT` and `FUNCTION`, and this node's copy of the registry |
//! | `source.rs` | checks a text, and reads its first line |
//! | `lua/` | the interpreter in its sandbox |

mod calls;
mod functions;
mod lua;
mod scripts;
mod source;

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_redis::script::Script;

pub(crate) use calls::{anchor, has_no_slot, is_call, look_up, parse};
pub use lua::LuaEvaluator;
pub(crate) use source::SOURCE_TOO_LONG;

use crate::parse::{ErrorText, Keyed};
use crate::resp::value::Value;
use crate::router::Pipeline;
use crate::service::Service;

/// What a node knows of scripts and functions.
#[derive(Default)]
pub(crate) struct Known {
    scripts: Mutex<scripts::Cache>,
    catalog: Mutex<functions::Catalog>,
    /// Held while a text is compiled to check it, so that only one interpreter takes memory for that.
    checking: tokio::sync::Mutex<()>,
}

/// Carries out `SCRIPT`, `FUNCTION`, or a call without keys.
pub(crate) async fn respond(service: &Service, name: &str, request: &[Bytes]) -> Value {
    let value = match name {
        "script" => scripts::respond(service, request).await,
        "function" => functions::respond(service, request).await,
        _ => calls::call_without_keys(service, name, request).await,
    };
    value.unwrap_or_else(Value::Error)
}

/// Has a shard carry out one command.
async fn ask(service: &Service, keyed: Keyed) -> Result<Value, ErrorText> {
    match Pipeline::new(vec![keyed]).next(&*service.keyspace).await {
        Value::Error(error) => Err(error),
        value => Ok(value),
    }
}

async fn ask_registry(service: &Service, command: Script) -> Result<Value, ErrorText> {
    ask(service, Keyed::plain(command.into())).await
}

/// Runs a check of a text on another thread than an event loop's.
async fn check<T: Send + 'static>(
    service: &Service,
    check: impl FnOnce() -> Result<T, ErrorText> + Send + 'static,
) -> Result<T, ErrorText> {
    let _checking = service.scripts.checking.lock().await;
    let checked = tokio::task::spawn_blocking(check).await;
    checked.unwrap_or(Err("ERR the script could not be checked; the command did not happen".into()))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A client's word, to be quoted in an error.
fn quoted(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(128)]).into_owned()
}

/// Whether the words are what may follow `FLUSH`.
fn are_flush_options(words: &[Bytes]) -> bool {
    match words {
        [] => true,
        [mode] => mode.eq_ignore_ascii_case(b"sync") || mode.eq_ignore_ascii_case(b"async"),
        _ => false,
    }
}

/// The answer to `SCRIPT KILL` and `FUNCTION KILL`: a script ends by itself within a fraction of a second.
const NOT_BUSY: ErrorText = ErrorText::Borrowed("NOTBUSY No scripts in execution right now.");
