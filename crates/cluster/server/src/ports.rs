//! The ports of a node. They are taken before anything else, so that a second start fails before it touches any data.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use quorate_api_etcd::ClientListener;
use quorate_api_redis::Port;
use quorate_dns::{Datagrams, Sockets};
use quorate_runtime::PeerListener;
use quorate_tls::{Acceptor, Dialer, PortOrSocket, self_signed};
use tokio::net::{TcpListener, TcpSocket, UdpSocket, UnixListener};

use crate::config::{Config, SelfSigned, TlsConfig};
use crate::node::ServerError;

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
    /// The configuration has at least one; connections are alike, whichever address they came to.
    pub(crate) peers: Vec<PeerListener>,
    pub(crate) dialer: Option<Dialer>,
}

impl Ports {
    /// Takes the ports, and reads the certificates. Those that the node makes itself are made now.
    pub(crate) fn open(config: &Config) -> Result<Self, ServerError> {
        let mut clients = Vec::new();
        for at in &config.listen_client {
            let listener = listen("clients", "listen-client-urls", at.address)?;
            clients.push((PortOrSocket::from(listener), at.is_tls));
        }
        for path in &config.listen_client_sockets {
            clients.push((listen_at(path)?.into(), false));
        }
        let mut metrics = Vec::new();
        for at in &config.listen_metrics {
            let listener = listen("metrics", "listen-metrics-urls", at.address)?;
            metrics.push((PortOrSocket::from(listener), at.is_tls));
        }
        let mut redis = Vec::new();
        for at in &config.listen_redis {
            for (port, at) in [Port::Any, Port::Cluster].into_iter().zip(at) {
                let listener = listen("clients of the Redis API", "redis", at.address)?;
                redis.push((port, (PortOrSocket::from(listener), at.is_tls)));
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
        for at in &config.listen_peer {
            peers.push((listen("peers", "listen-peer-urls", at.address)?, at.is_tls));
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
        let redis = redis.into_iter().map(|(port, at)| (port, client_listener(at))).collect();
        let kafka = kafka.into_iter().map(client_listener).collect();
        let peers = peers.into_iter().map(|(listener, is_tls)| match &peer_tls {
            Some(tls) if is_tls => PeerListener::with_tls(listener, tls.clone()),
            _ => PeerListener::from(listener),
        });
        Ok(Ports { clients, metrics, redis, kafka, dns, peers: peers.collect(), dialer })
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
    let bind = || {
        let socket = match address {
            SocketAddr::V4(_) => TcpSocket::new_v4()?,
            SocketAddr::V6(_) => TcpSocket::new_v6()?,
        };
        // So that a node can be restarted while old connections to its port time out.
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    };
    bind().map_err(|source| cannot_listen(whom, flag, address, source))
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

/// Listens at a Unix socket. Replaces the file of an earlier process, but not one at which another process still listens.
fn listen_at(path: &Path) -> Result<UnixListener, ServerError> {
    let bind = || {
        let is_left = std::os::unix::net::UnixStream::connect(path)
            .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused);
        if is_left {
            std::fs::remove_file(path)?;
        }
        UnixListener::bind(path)
    };
    bind().map_err(|source| ServerError::Listen {
        whom: "clients",
        address: format!("unix://{}", path.display()),
        source,
        advice: "give this node a path of its own with --listen-client-urls, in a directory that is there".into(),
    })
}
