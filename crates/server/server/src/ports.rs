//! The ports of a node. They are bound before anything else, so that a second start fails before it touches any data.

use quorate_admin::security::{OpenWhile, PortSecurity};
use quorate_frontend::ports::{
    BoundPort, ClientTls, NodeSockets, PortError, acceptor, listen_and_note,
};
use quorate_frontend::socket_file::SocketFile;
use quorate_node::behaviours::ONLY_IPV4;
use quorate_runtime::PeerListener;
use quorate_tls::{Dialer, PortOrSocket};
use tracing::info;

use crate::config::Config;
use crate::keyspaces::Keyspaces;

/// The ports that no keyspace has for itself, and the node's TLS.
pub(crate) struct Ports {
    pub(crate) sockets: NodeSockets,
    /// The ports for probes and scrapers only.
    pub(crate) metrics: Vec<BoundPort>,
    pub(crate) client_tls: ClientTls,
    pub(crate) peers: Vec<PeerListener>,
    pub(crate) dialer: Option<Dialer>,
    pub(crate) security: PortSecurity,
}

impl Ports {
    /// Binds all ports, then loads the certificates. Where `config` has port 0, it gets the port that the system has chosen.
    pub(crate) fn open(config: &mut Config, keyspaces: &mut Keyspaces) -> Result<Self, PortError> {
        let keeps_ipv4 = config.behaviours.kept.has(ONLY_IPV4);
        let mut sockets = NodeSockets { keeps_ipv4, ..NodeSockets::default() };
        let asked = config.listen_client.clone();
        for (listener, is_tls) in
            listen_and_note("clients", "listen-client-urls", &mut config.listen_client)?
        {
            sockets.http.push((PortOrSocket::from(listener), is_tls));
        }
        for (at, asked) in config.listen_client.iter().zip(asked) {
            let scheme = if at.is_tls { "https:" } else { "http:" };
            for url in config
                .advertise_client_urls
                .iter_mut()
                .filter(|url| asked.address.port() == 0 && url.starts_with(scheme))
            {
                if let Some(host) = url.strip_suffix(":0") {
                    *url = format!("{host}:{}", at.address.port());
                }
            }
        }
        for path in &config.listen_client_sockets {
            let file = SocketFile { path: path.clone(), mode: None, group: None };
            let socket = sockets.listen_at("clients", "listen-client-urls", &file)?;
            sockets.http.push(socket);
        }
        let metrics =
            listen_and_note("metrics", "listen-metrics-urls", &mut config.listen_metrics)?;
        let metrics =
            metrics.into_iter().map(|(it, is_tls)| (PortOrSocket::from(it), is_tls)).collect();
        for at in &config.listen_metrics {
            info!(address = %at.address, "serving metrics");
        }
        for keyspace in keyspaces.all() {
            keyspace.listen(&mut sockets)?;
        }
        let peers = listen_and_note("peers", "listen-peer-urls", &mut config.listen_peer)?;
        let client_tls = ClientTls::load(&config.client_tls)?;
        let peer_tls = acceptor(&config.peer_tls, "peers")?;
        let callers = config.peer_tls.as_ref().map(|tls| Dialer::new(&tls.port.caller()));
        let dialer =
            callers.transpose().map_err(|source| PortError::Tls { whom: "peers", source })?;
        let mut security = risks(config, &client_tls);
        security.acceptors.extend(client_tls.acceptor.clone().map(|tls| ("client", tls)));
        security.acceptors.extend(peer_tls.clone().map(|tls| ("peer", tls)));
        security.peer_dialer = dialer.clone();
        let peers = peers.into_iter().map(|(listener, is_tls)| match &peer_tls {
            Some(tls) if is_tls => PeerListener::with_tls(listener, tls.clone()),
            _ => PeerListener::from(listener),
        });
        Ok(Ports { sockets, metrics, client_tls, peers: peers.collect(), dialer, security })
    }
}

fn risks(config: &Config, client_tls: &ClientTls) -> PortSecurity {
    let mut security = PortSecurity::default();
    for at in &config.listen_client {
        security.add_client_port(
            *at,
            client_tls.demands_certificate,
            OpenWhile::AuthenticationIsOff,
        );
    }
    for at in &config.listen_peer {
        security.add_peer_port(*at, config.peer_tls.as_ref(), config.client_tls.as_ref());
    }
    security
}
