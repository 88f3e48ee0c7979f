//! The flags of `serve` for the ways in which Redis clients find a node.

use std::path::PathBuf;

use clap::Args;
use quorate_server::Settings;

#[derive(Debug, Args)]
pub(super) struct RedisFlags {
    /// With --redis, also serve Redis clients at this Unix socket
    #[arg(long, value_name = "PATH", env = "QUORATE_REDIS_SOCKET")]
    pub(super) redis_socket: Option<PathBuf>,

    /// The permissions of --redis-socket, in octal
    #[arg(long, value_name = "MODE", env = "QUORATE_REDIS_SOCKET_MODE")]
    #[arg(default_value_t = Settings::default().redis_socket_mode)]
    pub(super) redis_socket_mode: String,

    /// The names by which Sentinel clients ask for the primary; all mean the same keys
    #[arg(long, value_name = "NAMES", value_delimiter = ',', env = "QUORATE_REDIS_SENTINEL_NAMES")]
    #[arg(default_values_t = Settings::default().redis_sentinel_names)]
    pub(super) redis_sentinel_names: Vec<String>,
}
