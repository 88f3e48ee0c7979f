//! The ports of a node. They are taken before anything else, so that a second start fails before it touches any data.

use std::io;
use std::net::SocketAddr;

use quorate_api_etcd::ClientListener;
use quorate_api_redis::Port;
use quorate_dns::{Datagrams, Sockets};
use quorate_runtime::PeerListener;
use quorate_tls::{Acceptor, Dialer, PortOrSocket, self_signed};
use rustix::io::Errno;
use tokio::net::{TcpListener, TcpSocket, UdpSocket, UnixListener};
use tracing::{info, warn};

use crate::config::{Config, RedisConfig, RedisListener, SelfSigned, SocketFile, TlsConfig};
use crate::node::ServerError;
use crate::socket_file::{self, Bound};
use crate::standalone::Standalone;

/// How many connections may wait to be accepted: as many as with etcd, so that thousands of clients can reconnect together
/// after a node was down. Linux also bounds it by `net.core.somaxconn`.
const BACKLOG: u32 = 4096;

/// What a node listens on, and dials its peers with.
pub(crate) struct Ports {
    pub(crate) clients: Vec<ClientListener>,
    /// For probes and scrapers only.
    pub(crate) metrics: Vec<ClientListener>,
    /// For clients of the Redis API.
    pub(crate) redis: Vec<(Port, ClientListener)>,
    /// For clients of the Kafka API.
    pub(crate) kafka: Vec<ClientListener>,
    /// For DNS queries.
    pub(crate) dns: Vec<Sockets>,
    /// Connections are alike, whichever address they came to.
    pub(crate) peers: Vec<PeerListener>,
    pub(crate) dialer: Option<Dialer>,
    /// The files of its Unix sockets, which go when the node ends.
    _files: Vec<Bound>,
}

impl Ports {
    /// Takes the ports, and reads the certificates. Those that the node makes itself are made now. Where `config` has
    /// port 0, it gets the port that the system has chosen.
    pub(crate) fn open(
        config: &mut Config,
        standalone: Option<&Standalone>,
    ) -> Result<Self, ServerError> {
        let (mut clients, mut files) = (Vec::new(), Vec::new());
        for at in &mut config.listen_client {
            let asked = at.address.port();
            let listener = listen_and_note("clients", "listen-client-urls", &mut at.address)?;
            let scheme = if at.is_tls { "https:" } else { "http:" };
            for url in config
                .advertise_client_urls
                .iter_mut()
                .filter(|url| asked == 0 && url.starts_with(scheme))
            {
                if let Some(host) = url.strip_suffix(":0") {
                    *url = format!("{host}:{}", at.address.port());
                }
            }
            clients.push((PortOrSocket::from(listener), at.is_tls));
        }
        for path in &config.listen_client_sockets {
            let file = SocketFile { path: path.clone(), mode: None, group: None };
            let (listener, bound) = listen_at("clients", "listen-client-urls", &file)?;
            clients.push((listener.into(), false));
            files.push(bound);
        }
        let mut metrics = Vec::new();
        for at in &mut config.listen_metrics {
            let listener = listen_and_note("metrics", "listen-metrics-urls", &mut at.address)?;
            info!(address = %at.address, "serving metrics");
            metrics.push((PortOrSocket::from(listener), at.is_tls));
        }
        let redis = config.redis.as_ref();
        let redis = redis.map(|it| listen_for_redis(it, standalone.is_some(), &mut files));
        let redis = redis.transpose()?.unwrap_or_default();
        if let Some(file) = standalone.and_then(|it| it.admin_socket.as_ref()) {
            // Some shared volumes cannot hold a socket, and Redis clients do not need it.
            match listen_at("administration", "dir", file) {
                Ok((listener, bound)) => {
                    clients.push((listener.into(), false));
                    files.push(bound);
                }
                Err(error) => warn!("{error}; for backups, set QUORATE_LISTEN_CLIENT_URLS"),
            }
        }
        let mut kafka = Vec::new();
        for at in config.kafka.iter().flat_map(|kafka| &kafka.listen) {
            let listener = listen("clients of the Kafka API", "kafka-listen", at.address)?;
            kafka.push((PortOrSocket::from(listener), at.is_tls));
        }
        let dns =
            config.listen_dns.iter().copied().map(listen_for_dns).collect::<Result<_, _>>()?;
        let mut peers = Vec::new();
        for at in &mut config.listen_peer {
            peers.push((listen_and_note("peers", "listen-peer-urls", &mut at.address)?, at.is_tls));
        }
        let client_tls = acceptor(&config.client_tls, "clients")?;
        let peer_tls = acceptor(&config.peer_tls, "peers")?;
        let callers = config.peer_tls.as_ref().map(|tls| Dialer::new(&tls.port.caller()));
        let dialer =
            callers.transpose().map_err(|source| ServerError::Tls { whom: "peers", source })?;
        let names_users = config.client_tls.as_ref().is_some_and(|tls| tls.names_users);
        let client_listener = |(listener, is_tls)| {
            let tls = client_tls.clone().filter(|_| is_tls);
            ClientListener::with_tls(listener, tls).naming_users(names_users)
        };
        let clients = clients.into_iter().map(client_listener).collect();
        let metrics = metrics.into_iter().map(client_listener).collect();
        let own_tls = standalone.and_then(|it| it.tls.as_ref()).map(Acceptor::new).transpose();
        let own_tls =
            own_tls.map_err(|source| ServerError::Tls { whom: "Redis clients", source })?;
        let redis = redis.into_iter().map(|(port, at)| match (at, &own_tls) {
            ((listener, true), Some(_)) => {
                (port, ClientListener::with_tls(listener, own_tls.clone()))
            }
            (at, _) => (port, client_listener(at)),
        });
        let redis = redis.collect();
        let kafka = kafka.into_iter().map(client_listener).collect();
        let peers = peers.into_iter().map(|(listener, is_tls)| match &peer_tls {
            Some(tls) if is_tls => PeerListener::with_tls(listener, tls.clone()),
            _ => PeerListener::from(listener),
        });
        Ok(Ports {
            clients,
            metrics,
            redis,
            kafka,
            dns,
            peers: peers.collect(),
            dialer,
            _files: files,
        })
    }
}

/// Who shakes hands on a port.
fn acceptor(
    config: &Option<TlsConfig>,
    whom: &'static str,
) -> Result<Option<Acceptor>, ServerError> {
    let Some(TlsConfig { port, self_signed, .. }) = config else { return Ok(None) };
    let failed = |source| ServerError::Tls { whom, source };
    if let Some(SelfSigned { dir, hosts, years }) = self_signed {
        self_signed::ensure(dir, hosts, *years).map_err(failed)?;
    }
    Acceptor::new(port).map(Some).map_err(failed)
}

fn listen(
    whom: &'static str,
    flag: &'static str,
    address: SocketAddr,
) -> Result<TcpListener, ServerError> {
    bind(address, false).map_err(|source| cannot_listen(whom, flag, address, source))
}

/// Listens, and sets `address` to where it does.
fn listen_and_note(
    whom: &'static str,
    flag: &'static str,
    address: &mut SocketAddr,
) -> Result<TcpListener, ServerError> {
    let listener = listen(whom, flag, *address)?;
    *address =
        listener.local_addr().map_err(|source| cannot_listen(whom, flag, *address, source))?;
    Ok(listener)
}

/// With `is_one_family`, `::` leaves IPv4 to another listener.
fn bind(address: SocketAddr, is_one_family: bool) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if is_one_family && address.is_ipv6() {
        rustix::net::sockopt::set_ipv6_v6only(&socket, true)?;
    }
    // So that a node can be restarted while old connections to its port time out.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

fn listen_for_dns(address: SocketAddr) -> Result<Sockets, ServerError> {
    let (whom, flag) = ("DNS queries", "listen-dns");
    let bind = || {
        let socket = std::net::UdpSocket::bind(address)?;
        socket.set_nonblocking(true)?;
        Datagrams::new(UdpSocket::from_std(socket)?)
    };
    let udp = bind().map_err(|source| cannot_listen(whom, flag, address, source))?;
    Ok(Sockets { udp, tcp: listen(whom, flag, address)? })
}

fn cannot_listen(
    whom: &'static str,
    flag: &str,
    address: SocketAddr,
    source: io::Error,
) -> ServerError {
    let advice = match source.kind() {
        io::ErrorKind::AddrInUse => {
            format!("stop what is listening there, or give this node another port with --{flag}")
        }
        io::ErrorKind::PermissionDenied => {
            format!(
                "give a port above 1023 with --{flag}, or allow the process CAP_NET_BIND_SERVICE"
            )
        }
        _ => "the address must be one of this machine's".into(),
    };
    ServerError::Listen { whom, address: address.to_string(), source, advice }
}

/// A listener, and whether its clients use TLS.
type Listening = (PortOrSocket, bool);

/// Takes the ports and the socket of the Redis API.
fn listen_for_redis(
    config: &RedisConfig,
    is_standalone: bool,
    files: &mut Vec<Bound>,
) -> Result<Vec<(Port, Listening)>, ServerError> {
    let whom = "clients of the Redis API";
    let (port_flag, socket_flag) =
        if is_standalone { ("port", "unixsocket") } else { ("redis-port-offset", "redis-socket") };
    let mut listeners = Vec::new();
    for &RedisListener { port, at, is_optional } in &config.listen {
        match bind(at.address, is_standalone) {
            Ok(listener) => listeners.push((port, (listener.into(), at.is_tls))),
            Err(error) if is_optional && is_missing_address(&error) => {
                warn!(address = %at.address, %error, "this machine lacks an optional address of `bind`");
            }
            Err(error) => return Err(cannot_listen(whom, port_flag, at.address, error)),
        }
    }
    if let Some(file) = &config.socket {
        let (listener, bound) = listen_at(whom, socket_flag, file)?;
        listeners.push((Port::Any, (listener.into(), false)));
        files.push(bound);
    }
    match config.listen.first().filter(|_| listeners.is_empty()) {
        Some(first) => {
            let source = io::ErrorKind::AddrNotAvailable.into();
            Err(cannot_listen(whom, port_flag, first.at.address, source))
        }
        None => Ok(listeners),
    }
}

fn is_missing_address(error: &io::Error) -> bool {
    let missing = [Errno::ADDRNOTAVAIL, Errno::AFNOSUPPORT, Errno::PROTONOSUPPORT];
    Errno::from_io_error(error).is_some_and(|errno| missing.contains(&errno))
}

fn listen_at(
    whom: &'static str,
    flag: &str,
    file: &SocketFile,
) -> Result<(UnixListener, Bound), ServerError> {
    socket_file::listen(file, BACKLOG).map_err(|source| ServerError::Listen {
        whom,
        address: format!("unix://{}", file.path.display()),
        source,
        advice: format!(
            "give this node a path of its own with --{flag}, in a directory that is there"
        ),
    })
}
