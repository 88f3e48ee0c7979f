//! A node that stands in for a Redis server: what `redis-server` adds to the node's flags.

use std::path::PathBuf;
use std::time::Duration;

use quorate_frontend::socket_file::SocketFile;
use tokio::sync::mpsc;

use crate::settings::{ConfigFile, Setting};

/// What a `redis.conf` says beyond the node's flags, and the way back to the program that runs the node.
#[derive(Debug)]
pub struct Standalone {
    /// The settings that take effect before the first client is served.
    pub settings: Vec<Setting>,
    /// More settings for `CONFIG GET`, which the program has put into effect.
    pub facts: Vec<(&'static str, String)>,
    /// The file for `CONFIG REWRITE`.
    pub file: Option<ConfigFile>,
    /// The path of `dbfilename`, unless that is empty.
    pub rdb_path: Option<PathBuf>,
    /// The TLS of the Redis ports that speak it.
    pub tls: Option<quorate_tls::Port>,
    /// Whether a client may show no certificate, although `tls` demands one.
    pub is_certificate_optional: bool,
    /// Whether the common name of a client's certificate logs that user in.
    pub names_users: bool,
    /// `maxclients`. The limit on open files may allow fewer.
    pub clients_max: Option<usize>,
    /// `tcp-keepalive`
    pub keep_alive: Option<Duration>,
    /// Where the etcd API is served too, if the file system allows that.
    pub admin_socket: Option<SocketFile>,
    /// Whether the node runs only to take in an RDB file. It then tells no one that it is ready, except through `events`.
    pub is_loading: bool,
    /// Each event is sent once, or once for each `SHUTDOWN`.
    pub events: mpsc::UnboundedSender<StandaloneEvent>,
}

/// What the program learns from the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StandaloneEvent {
    /// Redis clients are served from now on.
    Serving,
    /// A client has sent `SHUTDOWN`.
    Shutdown,
}
