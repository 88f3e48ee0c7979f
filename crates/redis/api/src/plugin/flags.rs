//! Where the Redis API listens, and where clients are told to find the members.

use std::path::PathBuf;

use quorate_api_redis::Port;

use super::{ConfigError, HttpUrl, Listener, Settings};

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
    /// Where it is.
    pub at: Listener,
    /// Whether the node starts without it on a machine that lacks the address.
    pub is_optional: bool,
}

/// The file of a Unix socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SocketFile {
    /// Where it is.
    pub path: PathBuf,
    /// Its permissions, unless the umask decides them.
    pub mode: Option<u32>,
    /// The id of its group, unless that is the process's own.
    pub group: Option<u32>,
}

impl SocketFile {
    /// Parses permissions such as `660`.
    pub fn parse_mode(octal: &str) -> Option<u32> {
        u32::from_str_radix(octal, 8).ok().filter(|mode| *mode <= 0o777)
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
pub(super) fn read(
    settings: &Settings,
    clients: &[Listener],
) -> Result<Option<RedisConfig>, ConfigError> {
    let wrong = |flag, advice| ConfigError::Redis { flag, advice };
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
        let ports = ports_beside(port, offsets).ok_or(ConfigError::NoRedisPort { port, offset })?;
        for (port, number) in [Port::Any, Port::Cluster].into_iter().zip(ports) {
            let at = Listener { address: (client.address.ip(), number).into(), ..*client };
            listen.push(RedisListener { port, at, is_optional: false });
        }
    }
    let sentinel_names = settings.redis_sentinel_names.clone();
    let config = RedisConfig { listen, socket, offsets, announced: None, sentinel_names };
    Ok(Some(config).filter(|it| !it.listen.is_empty() || it.socket.is_some()))
}
