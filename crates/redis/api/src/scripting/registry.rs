//! This node's client of the registry of scripts and functions, which the shard of the first slot keeps.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use futures_util::future::join_all;
use quorate_core::lock;
use quorate_duties::LocalNode;
use quorate_duties::caches;
use quorate_duties::table::CallTable;
use quorate_redis::Reply;
use quorate_redis::cross_shard::CrossShard;
use quorate_redis::script::{Script, TIME_MAX};

use super::cache::Cache;
use super::catalog::Catalog;
use super::sharing::Sharing;
use crate::answer;
use crate::keyspace::Keyspace;
use crate::operation::Keyed;
use crate::resp::value::{ErrorText, Value};
use crate::router::Pipeline;

/// The default of `lua-time-limit`, as in Redis.
pub(crate) const TIME_LIMIT_MS: u64 = 5_000;

/// The way to the registry, and this node's copy of it.
pub(crate) struct Registry {
    keyspace: Arc<dyn Keyspace>,
    /// The node through which a flush reaches the other members.
    node: OnceLock<LocalNode>,
    pub(super) scripts: Arc<Mutex<Cache>>,
    pub(super) catalog: Mutex<Catalog>,
    pub(crate) sharing: Sharing,
    /// `lua-time-limit`, also named `busy-reply-threshold`.
    pub(crate) time_limit_ms: Arc<AtomicU64>,
    /// Held while a text is compiled to check it, so that only one interpreter takes memory for that.
    checking: tokio::sync::Mutex<()>,
}

impl Registry {
    pub(crate) fn new(keyspace: Arc<dyn Keyspace>) -> Self {
        Registry {
            sharing: Sharing::new(keyspace.clone()),
            time_limit_ms: Arc::new(TIME_LIMIT_MS.into()),
            keyspace,
            node: OnceLock::new(),
            scripts: Arc::default(),
            catalog: Mutex::default(),
            checking: tokio::sync::Mutex::default(),
        }
    }

    /// Whether the node is a member of a standby, whose registry only the archive changes.
    pub(super) fn is_standby(&self) -> bool {
        self.keyspace.is_standby()
    }

    /// Exchanges flushes with the other members from now on.
    pub(crate) fn share_flushes(&self, node: &LocalNode, services: &mut CallTable) {
        self.node.get_or_init(|| node.clone());
        let scripts = self.scripts.clone();
        caches::serve(services, Box::new(move || *lock(&scripts) = Cache::default()));
    }

    /// Removes all scripts from the memory of this node, and of the members that answer.
    pub(super) async fn clear_caches(&self) {
        *lock(&self.scripts) = Cache::default();
        if let Some(node) = self.node.get() {
            caches::clear_at_peers(node).await;
        }
    }

    /// How much longer than usual a script may run. Redis stops no script at `lua-time-limit`, so a low value takes no time away.
    pub(crate) fn extra_ms(&self) -> u32 {
        let limit_ms = self.time_limit_ms.load(Ordering::Relaxed);
        limit_ms.saturating_sub(TIME_MAX.as_millis() as u64).try_into().unwrap_or(u32::MAX)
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
