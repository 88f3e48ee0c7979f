//! This node's client of the registry of scripts and functions, which the shard of the first slot keeps.

use std::sync::{Arc, Mutex};

use quorate_redis::script::Script;

use super::cache::Cache;
use super::catalog::Catalog;
use crate::keyspace::Keyspace;
use crate::operation::Keyed;
use crate::resp::value::{ErrorText, Value};
use crate::router::Pipeline;

/// The answer to `SCRIPT KILL` and `FUNCTION KILL`: a script ends by itself within a fraction of a second.
pub(super) const NOT_BUSY: ErrorText =
    ErrorText::Borrowed("NOTBUSY No scripts in execution right now.");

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

/// Has a shard carry out one command.
pub(super) async fn ask(registry: &Registry, keyed: Keyed) -> Result<Value, ErrorText> {
    match Pipeline::new(vec![keyed]).next(&*registry.keyspace).await {
        Value::Error(error) => Err(error),
        value => Ok(value),
    }
}

pub(super) async fn ask_registry(registry: &Registry, command: Script) -> Result<Value, ErrorText> {
    ask(registry, Keyed::plain(command.into())).await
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
