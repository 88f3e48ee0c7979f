//! This node's client of the registry of scripts and functions, which the shard of the first slot keeps.

use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use quorate_redis::Reply;
use quorate_redis::cross_shard::CrossShard;
use quorate_redis::script::Script;

use super::cache::Cache;
use super::catalog::Catalog;
use crate::answer;
use crate::keyspace::Keyspace;
use crate::operation::Keyed;
use crate::resp::value::{ErrorText, Value};
use crate::router::Pipeline;

/// The way to the registry, and this node's copy of it.
pub(crate) struct Registry {
    keyspace: Arc<dyn Keyspace>,
    pub(super) scripts: Mutex<Cache>,
    pub(super) catalog: Mutex<Catalog>,
    /// Held while a text is compiled to check it, so that only one interpreter takes memory for that.
    checking: tokio::sync::Mutex<()>,
}

impl Registry {
    pub(crate) fn new(keyspace: Arc<dyn Keyspace>) -> Self {
        Registry {
            keyspace,
            scripts: Mutex::default(),
            catalog: Mutex::default(),
            checking: tokio::sync::Mutex::default(),
        }
    }
}

pub(super) async fn ask_registry(registry: &Registry, command: Script) -> Result<Value, ErrorText> {
    match Pipeline::new(vec![Keyed::plain(command.into())]).next(&*registry.keyspace).await {
        Value::Error(error) => Err(error),
        value => Ok(value),
    }
}

/// `SCRIPT KILL` and `FUNCTION KILL`: stops the scripts that have been running for a while, in all shards.
pub(super) async fn kill(registry: &Registry) -> Result<Value, ErrorText> {
    let shards = registry.keyspace.topology().slot_ranges();
    let replies = join_all(
        shards.iter().map(|slots| registry.keyspace.ask(slots.first, CrossShard::Kill.into())),
    )
    .await;
    if replies.iter().any(|reply| matches!(reply, Ok(Reply::Integer(1..)))) {
        return Ok(Value::OK);
    }
    let failure =
        replies.into_iter().filter_map(Result::err).find(|error| !error.is_before_upgrade());
    failure
        .map(|error| answer::unavailable(&error))
        .ok_or("NOTBUSY No scripts in execution right now.".into())
}

/// Runs a check of a text on another thread than an event loop's.
pub(super) async fn check<T: Send + 'static>(
    registry: &Registry,
    check: impl FnOnce() -> Result<T, ErrorText> + Send + 'static,
) -> Result<T, ErrorText> {
    let _checking = registry.checking.lock().await;
    let checked = tokio::task::spawn_blocking(check).await;
    checked.unwrap_or(Err("ERR the script could not be checked; the command did not happen".into()))
}
