//! Binds the ports and Unix sockets of a node.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use quorate_tls::{Acceptor, Decoders, PortOrSocket, TlsError, self_signed};
use rustix::io::Errno;
use thiserror::Error;
use tokio::net::TcpListener;

use crate::certificate_names::NameRules;
use crate::dual_stack::Families;
use crate::listener::ClientListener;
use crate::port_tls::{SelfSigned, TlsConfig};
use crate::socket_file::{self, BoundFile, SocketFile};

/// How many connections may wait to be accepted: as many as with etcd, so that thousands of clients can reconnect together
/// after a node was down. Linux also bounds it by `net.core.somaxconn`.
pub(crate) const BACKLOG: u32 = 4096;

/// An address at which a node listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The address to bind.
    pub address: SocketAddr,
    /// Whether connections use TLS.
    pub is_tls: bool,
}

/// A bound port or socket, and whether its clients use TLS.
pub type BoundPort = (PortOrSocket, bool);

/// The sockets that the APIs of a node share.
#[derive(Debug, Default)]
pub struct NodeSockets {
    /// The ports and sockets that serve HTTP and gRPC.
    pub http: Vec<BoundPort>,
    /// The files of all Unix sockets. Dropping them removes the files.
    pub files: Vec<BoundFile>,
    /// Whether an API's own port at `0.0.0.0` takes only IPv4, as in earlier releases.
    pub keeps_ipv4: bool,
}

/// The TLS that the client ports of all APIs share.
#[derive(Clone)]
pub struct ClientTls {
    /// The certificates, if the node has any.
    pub acceptor: Option<Acceptor>,
    /// The rules for the names of certificates.
    pub name_rules: Arc<NameRules>,
    /// Whether certificates log users in.
    names_users: bool,
    /// Whether a client needs a certificate.
    pub demands_certificate: bool,
}

/// Why a port could not be opened.
#[derive(Debug, Error)]
pub enum PortError {
    /// A port could not be taken. Nothing has been touched.
    #[error("cannot listen for {whom} on {address}: {source}; {advice}")]
    Listen {
        /// Whom the port serves.
        whom: &'static str,
        /// The address or path.
        address: String,
        /// The system's reason.
        source: io::Error,
        /// What to do.
        advice: String,
    },
    /// The certificates could not be loaded.
    #[error("cannot speak TLS with {whom}: {source}")]
    Tls {
        /// Whom the port serves.
        whom: &'static str,
        /// The reason.
        source: TlsError,
    },
}

impl NodeSockets {
    /// The families for one of `all` addresses of an API's own ports.
    pub fn families(&self, address: SocketAddr, all: &[SocketAddr]) -> Families {
        match self.keeps_ipv4 && address.is_ipv4() {
            true => Families::Own,
            false => Families::among(address, all),
        }
    }

    /// Binds a Unix socket, and keeps its file. `whom` and `flag` are for the error.
    pub fn listen_at(
        &mut self,
        whom: &'static str,
        flag: &str,
        file: &SocketFile,
    ) -> Result<BoundPort, PortError> {
        let advice =
            format!("give this node a path of its own with --{flag}, in a directory that is there");
        let address = format!("unix://{}", file.path.display());
        let (listener, bound) = socket_file::listen(file, BACKLOG)
            .map_err(|source| PortError::Listen { whom, address, source, advice })?;
        self.files.push(bound);
        Ok((listener.into(), false))
    }
}

impl ClientTls {
    /// Loads the certificates, as [`acceptor`] does.
    pub fn load(config: &Option<TlsConfig>) -> Result<Self, PortError> {
        ClientTls::load_decoded(config, None)
    }

    /// The same, for files that may have other formats than PEM.
    pub fn load_decoded(
        config: &Option<TlsConfig>,
        decoders: Option<Decoders>,
    ) -> Result<Self, PortError> {
        Ok(ClientTls {
            acceptor: decoding_acceptor(config, "clients", decoders)?,
            name_rules: Arc::default(),
            names_users: config.as_ref().is_some_and(|tls| tls.names_users),
            demands_certificate: config
                .as_ref()
                .is_some_and(|tls| tls.port.demands_certificate && !tls.is_certificate_optional),
        })
    }

    /// The same, with other rules for the names of certificates.
    pub fn with_name_rules(self, rules: Arc<NameRules>) -> Self {
        ClientTls { name_rules: rules, ..self }
    }

    /// The listener for a port, with TLS if the port uses it.
    pub fn listener(&self, (listener, is_tls): BoundPort) -> ClientListener {
        let tls = self.acceptor.clone().filter(|_| is_tls);
        ClientListener::with_tls(listener, tls)
            .naming_users(self.names_users.then(|| self.name_rules.clone()))
    }
}

/// Loads a port's certificates. A missing self-signed certificate is created in the data directory.
pub fn acceptor(
    config: &Option<TlsConfig>,
    whom: &'static str,
) -> Result<Option<Acceptor>, PortError> {
    decoding_acceptor(config, whom, None)
}

fn decoding_acceptor(
    config: &Option<TlsConfig>,
    whom: &'static str,
    decoders: Option<Decoders>,
) -> Result<Option<Acceptor>, PortError> {
    let Some(TlsConfig { port, self_signed, is_certificate_optional, .. }) = config else {
        return Ok(None);
    };
    let failed = |source| PortError::Tls { whom, source };
    if let Some(SelfSigned { dir, hosts, years }) = self_signed {
        self_signed::ensure(dir, hosts, *years).map_err(failed)?;
    }
    Acceptor::with_decoders(port, *is_certificate_optional, decoders).map(Some).map_err(failed)
}

/// Binds a TCP port. `whom` and `flag` are for the error.
pub fn listen(
    whom: &'static str,
    flag: &'static str,
    address: SocketAddr,
    families: Families,
) -> Result<TcpListener, PortError> {
    families.bind_tcp(address).map_err(|source| cannot_listen(whom, flag, address, source))
}

/// Binds the TCP ports of a flag, and replaces each port 0 with the bound port. Returns them with whether they use TLS.
pub fn listen_and_note(
    whom: &'static str,
    flag: &'static str,
    listeners: &mut [Listener],
) -> Result<Vec<(TcpListener, bool)>, PortError> {
    let all = Vec::from_iter(listeners.iter().map(|at| at.address));
    let mut bound = Vec::new();
    for Listener { address, is_tls } in listeners {
        let listener = listen(whom, flag, *address, Families::among(*address, &all))?;
        let local =
            listener.local_addr().map_err(|source| cannot_listen(whom, flag, *address, source))?;
        address.set_port(local.port());
        bound.push((listener, *is_tls));
    }
    Ok(bound)
}

/// The error for a failed bind, with advice that names `flag`.
pub fn cannot_listen(
    whom: &'static str,
    flag: &str,
    address: SocketAddr,
    source: io::Error,
) -> PortError {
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
    PortError::Listen { whom, address: address.to_string(), source, advice }
}

/// Whether a bind has failed because this machine lacks the address or its family.
pub fn is_missing_address(error: &io::Error) -> bool {
    let missing = [Errno::ADDRNOTAVAIL, Errno::AFNOSUPPORT, Errno::PROTONOSUPPORT];
    Errno::from_io_error(error).is_some_and(|errno| missing.contains(&errno))
}

/// Lists addresses for the log.
pub fn addresses(listeners: &[Listener]) -> String {
    let all: Vec<String> = listeners
        .iter()
        .map(|at| format!("{}{}", at.address, if at.is_tls { " (TLS)" } else { "" }))
        .collect();
    all.join(", ")
}
