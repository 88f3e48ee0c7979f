//! The settings of Redis, as `redis.conf`, the command line of `redis-server` and `CONFIG` name them.
//!
//! | module | what it does |
//! |---|---|
//! | [`catalog`] | says what becomes of each name |
//! | [`dialect`] | has the number of databases, and the renamed commands |
//! | [`file`](mod@file) | reads a `redis.conf` |
//! | `idle.rs` | closes idle connections |
//! | `output_limits.rs` | has `client-output-buffer-limit` |
//! | `rewrite.rs` | writes the present settings into it |
//! | `save_rules.rs` | parses and evaluates `save` |
//! | `setting.rs` | parses the settings that can change while a node runs |
//! | `sizes.rs` | limits values and requests |
//! | `tuning.rs` | lists the settings that are kept without an effect |

pub mod catalog;
pub mod dialect;
pub mod file;
mod idle;
pub(crate) mod output_limits;
pub(crate) mod rewrite;
mod save_rules;
mod setting;
mod sizes;
mod tuning;

#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use quorate_core::SortedMap;

pub use crate::monitoring::command_log::LogKind;
use crate::rdb_file::RdbFile;
use crate::service::Service;
pub use output_limits::OutputLimits;
pub use quorate_redis::database::{DATABASES, DATABASES_MAX};
pub use quorate_redis::large::LARGE_VALUE_BYTES_MAX;
pub use rewrite::ConfigFile;
pub use save_rules::SaveRules;
pub(crate) use setting::policy_name;
pub use setting::{Setting, bytes as memory_value, integer_in, one_of, switch};
pub use tuning::Tuning;

/// The primary's name for Sentinel clients, unless a node is given others.
pub const SENTINEL_NAME: &str = "mymaster";

/// What a node was started with.
pub struct Startup {
    /// Settings that never change, with their true values.
    pub facts: Vec<(&'static str, String)>,
    /// The names by which Sentinel clients ask for the primary.
    pub sentinel_names: Vec<String>,
    /// The file that `CONFIG REWRITE` writes.
    pub file: Option<ConfigFile>,
    /// The file that `SAVE` and `BGSAVE` write. Without it, they are refused.
    pub rdb_file: Option<RdbFile>,
    /// Begins to stop the node. Without it, `SHUTDOWN` is refused.
    pub shut_down: Option<Box<dyn Fn() + Send + Sync>>,
}

/// The settings that hold on one node.
#[derive(Default)]
pub(crate) struct NodeSettings {
    pub(crate) startup: Startup,
    /// `timeout`; 0 for none.
    pub(crate) idle_timeout_s: AtomicU64,
    /// `repl-timeout`; 0 for the default.
    pub(crate) replica_timeout_s: AtomicU64,
    /// `protected-mode`
    pub(crate) is_protected: AtomicBool,
    /// The tunings that were given a value, by their places.
    pub(crate) tunings: Mutex<SortedMap<usize, Tuning>>,
    /// Held while the file is rewritten.
    pub(crate) rewriting: tokio::sync::Mutex<()>,
}

impl Default for Startup {
    fn default() -> Self {
        let sentinel_names = vec![SENTINEL_NAME.into()];
        Startup { facts: Vec::new(), sentinel_names, file: None, rdb_file: None, shut_down: None }
    }
}

impl Service {
    /// Whether protected mode refuses a new client at this address.
    pub(crate) fn is_protected_from(&self, address: IpAddr) -> bool {
        self.settings.keeps_out(address) && !self.needs_login()
    }

    /// Whether any client that reaches a port may use the data.
    pub fn is_open_to_all(&self) -> bool {
        !self.settings.is_protected.load(Ordering::Relaxed) && !self.needs_login()
    }
}

impl NodeSettings {
    /// The absolute path of the node's `redis.conf`, if it has one.
    pub(crate) fn config_file(&self) -> Option<&Path> {
        self.startup.file.as_ref().map(|file| &*file.path)
    }

    /// For how long a replica may be silent, and a receiver of an RDB file may read nothing.
    pub(crate) fn replica_timeout(&self) -> Duration {
        Duration::from_secs(match self.replica_timeout_s.load(Ordering::Relaxed) {
            0 => setting::REPLICA_TIMEOUT_S,
            seconds => seconds,
        })
    }

    /// Whether protected mode keeps a client at this address out while no login is needed.
    pub(crate) fn keeps_out(&self, address: IpAddr) -> bool {
        self.is_protected.load(Ordering::Relaxed) && !address.to_canonical().is_loopback()
    }
}
