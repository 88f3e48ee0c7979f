//! The Redis flags: where the API listens, and where clients are told to find the members.

use std::path::PathBuf;

use clap::{ArgAction, Args};
use quorate_frontend::flags::{BadValue, count, units};
use quorate_frontend::ports::Listener;
use quorate_frontend::socket_file::SocketFile;
use quorate_frontend::url::HttpUrl;
use quorate_multiraft::directory::SHARDS_MAX;
use quorate_redis::database::{DATABASES, DATABASES_MAX};
use quorate_redis::large::LARGE_VALUE_BYTES_MAX;
use thiserror::Error;

use crate::Port;
use crate::acl::Configured;
use crate::settings::dialect::Renames;

/// The flags of `quorate serve` for Redis.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct RedisFlags {
    /// The largest size of this node's Redis data on the disk; beyond it, the cluster refuses commands that grow it; 0: no limit
    #[arg(long, value_name = "BYTES", env = "QUORATE_REDIS_QUOTA_BYTES", default_value_t = 0)]
    #[arg(value_parser = units::size)]
    pub redis_quota_bytes: u64,

    /// Also serve the Redis API; with client port 2379, it listens on 6379, and on 6380 for cluster clients
    #[arg(long, env = "QUORATE_REDIS", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    pub redis: bool,

    /// The offset from each client port to its Redis port; the same at all nodes
    #[arg(long, value_name = "N", env = "QUORATE_REDIS_PORT_OFFSET")]
    #[arg(default_value_t = 4000)]
    pub redis_port_offset: u16,

    /// With how many shards the keys of the Redis API begin, up to 1,024; it counts only when the cluster first runs with --redis
    #[arg(long, value_name = "N", env = "QUORATE_REDIS_SHARDS")]
    #[arg(default_value_t = 1)]
    pub redis_shards: usize,

    /// With --redis, about how many bytes of memory cache keys; 0 for none [default: the free part of --memory]
    #[arg(long, value_name = "BYTES", env = "QUORATE_REDIS_CACHE_BYTES")]
    #[arg(value_parser = units::size)]
    pub redis_cache_bytes: Option<u64>,

    /// How many databases Redis clients can select, up to 256; the same at all nodes
    #[arg(long, value_name = "N", env = "QUORATE_REDIS_DATABASES", default_value_t = DATABASES)]
    pub redis_databases: usize,

    /// The longest Redis value, from 1MiB to 128MiB; one above 16MiB also needs ten times its size in --memory
    #[arg(long, value_name = "BYTES", env = "QUORATE_REDIS_MAX_VALUE_BYTES")]
    #[arg(default_value = "128MiB", value_parser = units::size)]
    pub redis_max_value_bytes: u64,

    /// How many queues of tasks /metrics names [default: 256, or 0 while authentication is on or Redis has a password]
    #[arg(long, value_name = "N", env = "QUORATE_REDIS_METRICS_QUEUES")]
    pub redis_metrics_queues: Option<usize>,

    /// With --redis, also serve Redis clients at this Unix socket
    #[arg(long, value_name = "PATH", env = "QUORATE_REDIS_SOCKET")]
    pub redis_socket: Option<PathBuf>,

    /// The permissions of --redis-socket, in octal
    #[arg(long, value_name = "MODE", env = "QUORATE_REDIS_SOCKET_MODE")]
    #[arg(default_value = "600")]
    pub redis_socket_mode: String,

    /// The names by which Sentinel clients ask for the primary; all mean the same keys
    #[arg(long, value_name = "NAMES", value_delimiter = ',', env = "QUORATE_REDIS_SENTINEL_NAMES")]
    #[arg(default_value = crate::settings::SENTINEL_NAME)]
    pub redis_sentinel_names: Vec<String>,
}

/// Why the Redis flags are invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RedisFlagError {
    /// There is no port for the Redis API beside a port for clients.
    #[error(
        "--redis-port-offset {offset}: there is no port so far above {port}, which is for clients; choose lower ones"
    )]
    NoPort {
        /// The port for clients.
        port: u16,
        /// The distance from that port.
        offset: u16,
    },
    /// A flag of the Redis API that cannot be used.
    #[error("--{flag}: {advice}")]
    Invalid {
        /// The flag's name, without its dashes.
        flag: &'static str,
        /// What to do.
        advice: &'static str,
    },
    /// A number is out of range.
    #[error(transparent)]
    BadValue(#[from] BadValue),
}

/// A node's configuration of the Redis keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedisKeyspaceConfig {
    /// The Redis API, if the node serves it.
    pub api: Option<RedisConfig>,
    /// The number of shards, if this node creates the keyspace.
    pub shards: u32,
    /// The number of databases that clients can select.
    pub databases: usize,
    /// The longest argument of a command.
    pub value_bytes_max: usize,
    /// The commands that have another name, or none.
    pub renames: Renames,
    /// The users that are stored at each start.
    pub users: Configured,
    /// The size of the cache for keys; none for a size that follows the memory budget.
    pub cache_bytes: Option<u64>,
    /// The largest total size of this node's replicas.
    pub quota_bytes: Option<u64>,
    /// How many queues of tasks have metrics of their own.
    pub metrics_queues: Option<usize>,
}

/// The Redis API of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedisConfig {
    /// Its TCP ports.
    pub listen: Vec<RedisListener>,
    /// Its Unix socket, which takes any command.
    pub socket: Option<SocketFile>,
    /// How far a member's port for any client, and its port for cluster clients, are above its port for etcd clients. That is
    /// the same at all nodes, so that each knows the ports of the others.
    pub offsets: [i32; 2],
    /// This node's own host and port for all clients, if they do not follow from its client URL.
    pub announced: Option<(String, u16)>,
    /// The names by which Sentinel clients ask for the primary.
    pub sentinel_names: Vec<String>,
}

/// A TCP port of the Redis API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RedisListener {
    /// Which clients it is for.
    pub port: Port,
    /// The port's address.
    pub at: Listener,
    /// Whether the node starts without it on a machine that lacks the address.
    pub is_optional: bool,
}

impl RedisFlags {
    /// Checks the flags. `clients` are the node's client ports.
    pub fn check(&self, clients: &[Listener]) -> Result<RedisKeyspaceConfig, RedisFlagError> {
        if !((1 << 20)..=LARGE_VALUE_BYTES_MAX as u64).contains(&self.redis_max_value_bytes) {
            return Err(RedisFlagError::Invalid {
                flag: "redis-max-value-bytes",
                advice: "write a size from 1MiB to 128MiB",
            });
        }
        Ok(RedisKeyspaceConfig {
            api: api(self, clients)?,
            shards: count("redis-shards", self.redis_shards, SHARDS_MAX)?,
            databases: count("redis-databases", self.redis_databases, DATABASES_MAX as u32)?
                as usize,
            value_bytes_max: self.redis_max_value_bytes as usize,
            renames: Renames::default(),
            users: Configured::default(),
            metrics_queues: self.redis_metrics_queues,
            cache_bytes: self.redis_cache_bytes,
            quota_bytes: Some(self.redis_quota_bytes).filter(|bytes| *bytes > 0),
        })
    }
}

impl RedisConfig {
    /// The host and the two ports of a member with these client URLs.
    pub(crate) fn address_of(&self, is_me: bool, urls: &[String]) -> Option<(String, [u16; 2])> {
        if let Some((host, port)) = self.announced.as_ref().filter(|_| is_me) {
            return Some((host.clone(), [*port; 2]));
        }
        let url: HttpUrl = urls.iter().find_map(|url| url.parse().ok())?;
        Some((url.host, ports_beside(url.port, self.offsets)?))
    }
}

fn ports_beside(client_port: u16, offsets: [i32; 2]) -> Option<[u16; 2]> {
    let [any, cluster] = offsets.map(|offset| u16::try_from(i32::from(client_port) + offset).ok());
    // Nothing is known to be free beside a port that the system chooses.
    Some([any?, cluster?]).filter(|_| client_port != 0)
}

/// The Redis API, if it is asked for. Its ports are beside those for `clients`.
fn api(settings: &RedisFlags, clients: &[Listener]) -> Result<Option<RedisConfig>, RedisFlagError> {
    let wrong = |flag, advice| RedisFlagError::Invalid { flag, advice };
    let is_word = |name: &String| !name.is_empty() && name.bytes().all(|it| it.is_ascii_graphic());
    if !settings.redis_sentinel_names.iter().all(is_word) {
        return Err(wrong("redis-sentinel-names", "write names in ASCII, without spaces"));
    }
    let mode = SocketFile::parse_mode(&settings.redis_socket_mode);
    let mode = mode.ok_or(wrong("redis-socket-mode", "write permissions in octal, such as 660"))?;
    let socket = settings.redis_socket.clone();
    let socket = socket.map(|path| SocketFile { path, mode: Some(mode), group: None });
    if !settings.redis {
        return socket.map_or(Ok(None), |_| Err(wrong("redis-socket", "it needs --redis")));
    }
    let offset = settings.redis_port_offset;
    let offsets = [i32::from(offset), i32::from(offset) + 1];
    let mut listen = Vec::new();
    for client in clients {
        let port = client.address.port();
        let ports = ports_beside(port, offsets).ok_or(RedisFlagError::NoPort { port, offset })?;
        for (port, number) in [Port::Any, Port::Cluster].into_iter().zip(ports) {
            let at = Listener { address: (client.address.ip(), number).into(), ..*client };
            listen.push(RedisListener { port, at, is_optional: false });
        }
    }
    let sentinel_names = settings.redis_sentinel_names.clone();
    let config = RedisConfig { listen, socket, offsets, announced: None, sentinel_names };
    Ok(Some(config).filter(|it| !it.listen.is_empty() || it.socket.is_some()))
}
