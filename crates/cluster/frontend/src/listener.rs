//! Accepts the connections of clients, in TLS or not, and identifies the caller.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_tls::{Acceptor, LogThrottle, PortOrSocket, Refusal, Standing, Stream};
use rustix::net::sockopt;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::certificate_names::{CertificateNames, NameRules};
use crate::connections::ClientConnection;
use crate::origin::{CredentialKind, CredentialLabel};

/// How long to wait before accepting again when the process has run out of files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Each API may have one connection for so many bytes of the memory budget, because no pool counts their small buffers.
pub const BUDGET_BYTES_PER_CONNECTION: usize = 64 << 10;

/// Where clients connect.
#[derive(Debug)]
pub struct ClientListener {
    listener: PortOrSocket,
    tls: Option<Acceptor>,
    name_rules: Option<Arc<NameRules>>,
}

impl ClientListener {
    /// A listener for clients that speak TLS, if there is an acceptor for it.
    pub fn with_tls(listener: impl Into<PortOrSocket>, tls: Option<Acceptor>) -> Self {
        ClientListener { listener: listener.into(), tls, name_rules: None }
    }

    /// The same listener. With rules, the certificate of a client logs its user in.
    pub fn naming_users(self, name_rules: Option<Arc<NameRules>>) -> Self {
        ClientListener { name_rules, ..self }
    }

    /// Begins to accept connections. Each holds one of the `permits`; a connection without one is closed, so that the client
    /// tries its next endpoint.
    pub fn accept_with(
        self,
        permits: Arc<Semaphore>,
        keep_alive: Option<KeepAlive>,
        log_throttle: Arc<LogThrottle>,
    ) -> Accepting {
        let refused = AtomicU64::new(0);
        Accepting { listener: self, permits, keep_alive, log_throttle, refused, refusal: b"" }
    }
}

impl From<TcpListener> for ClientListener {
    fn from(listener: TcpListener) -> Self {
        ClientListener::with_tls(listener, None)
    }
}

/// TCP keep-alive, which finds clients whose machine is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeepAlive {
    /// For how long a connection is idle before the system asks whether the client is there.
    pub interval: Duration,
    /// How long that may go unanswered.
    pub timeout: Duration,
}

/// A listener that accepts connections. It is closed when this is dropped.
#[derive(Debug)]
pub struct Accepting {
    listener: ClientListener,
    permits: Arc<Semaphore>,
    keep_alive: Option<KeepAlive>,
    log_throttle: Arc<LogThrottle>,
    refused: AtomicU64,
    refusal: &'static [u8],
}

impl Accepting {
    /// Sets what a connection without a permit is sent before it is closed. A client of TLS gets nothing: a handshake would
    /// keep its file open.
    pub fn refusing_with(self, refusal: &'static [u8]) -> Self {
        Accepting { refusal, ..self }
    }

    /// How many connections were closed for lack of a permit since the previous call.
    pub fn take_refused(&self) -> u64 {
        self.refused.swap(0, Ordering::Relaxed)
    }

    /// The next connection, with its permit, which is to be held for as long as it is open. The future can be dropped without
    /// losing a connection.
    ///
    /// # Errors
    /// If the socket is lost. All other errors may pass: they are logged, and the wait goes on.
    pub async fn next(&self) -> io::Result<(Connection, OwnedSemaphorePermit)> {
        let ClientListener { listener, tls, name_rules } = &self.listener;
        loop {
            let (tcp, address) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    self.pause_after(error).await?;
                    continue;
                }
            };
            let Ok(permit) = self.permits.clone().try_acquire_owned() else {
                refuse(tcp, if tls.is_none() { self.refusal } else { b"" });
                self.refused.fetch_add(1, Ordering::Relaxed);
                if self.log_throttle.is_news("too many connections") {
                    tracing::warn!(%address, "closed a client's connection: the limit on open files, --memory or maxclients allows no \
                        more; if clients need more, raise it");
                }
                continue;
            };
            if let Err(error) = prepare(&tcp, self.keep_alive) {
                tracing::debug!(%error, "could not set the options of a connection");
            }
            let (tls, name_rules) = (tls.clone(), name_rules.clone());
            let log_throttle = self.log_throttle.clone();
            return Ok((Connection { address, tcp, tls, name_rules, log_throttle }, permit));
        }
    }

    /// Waits a moment: for files to be closed, or for a network to come back. Only a socket that no longer exists is lost.
    async fn pause_after(&self, error: io::Error) -> io::Result<()> {
        const NO_SUCH_FILE: i32 = 9;
        const NOT_LISTENING: i32 = 22;
        const NO_SOCKET: i32 = 88;
        if let Some(NO_SUCH_FILE | NOT_LISTENING | NO_SOCKET) = error.raw_os_error() {
            return Err(error);
        }
        if self.log_throttle.is_news("not accepted") {
            tracing::warn!(%error, "cannot accept a connection; if it lasts, raise the limit on open files");
        }
        tokio::time::sleep(ACCEPT_PAUSE).await;
        Ok(())
    }
}

/// Sends a short text and closes the connection, without waiting. Errors mean that the client has gone, or has sent nothing yet.
fn refuse(tcp: TcpStream, text: &[u8]) {
    // Tokio would not write before it has polled the new socket.
    if !text.is_empty()
        && let Ok(mut tcp) = tcp.into_std()
    {
        let _ = tcp.write(text);
        // A close with unread input resets the connection, and the client might never see the text.
        let _ = tcp.read(&mut [0; 4096]);
    }
}

/// Sets TCP_NODELAY, so that small answers leave immediately, and TCP keep-alive.
fn prepare(tcp: &TcpStream, keep_alive: Option<KeepAlive>) -> io::Result<()> {
    tcp.set_nodelay(true)?;
    let Some(KeepAlive { interval, timeout }) = keep_alive else { return Ok(()) };
    sockopt::set_socket_keepalive(tcp, true)?;
    #[cfg(target_os = "linux")]
    {
        const PROBES: u32 = 4;
        let second = Duration::from_secs(1);
        sockopt::set_tcp_keepidle(tcp, interval.max(second))?;
        sockopt::set_tcp_keepintvl(tcp, (timeout / PROBES).max(second))?;
        sockopt::set_tcp_keepcnt(tcp, PROBES)?;
    }
    Ok(())
}

/// A connection that was accepted. The TLS handshake is still to come.
#[derive(Debug)]
pub struct Connection {
    address: SocketAddr,
    tcp: TcpStream,
    tls: Option<Acceptor>,
    name_rules: Option<Arc<NameRules>>,
    log_throttle: Arc<LogThrottle>,
}

/// The other side of a connection.
#[derive(Clone, Debug)]
pub struct Caller {
    /// Its address.
    pub address: SocketAddr,
    /// Whether it speaks TLS.
    pub is_tls: bool,
    /// Tells when its certificate is revoked. The connection must end then.
    pub standing: Standing,
    /// What its requests share.
    pub connection: Arc<ClientConnection>,
    common_name: Option<Arc<str>>,
    certified: Option<Arc<CertificateNames>>,
}

impl Caller {
    /// The common name of its certificate, if it shows one. This is for the log: it need not be that of a user.
    pub fn shown_name(&self) -> Option<&str> {
        self.common_name.as_deref()
    }

    /// The names of its certificate, if certificates log users in.
    pub fn certified_user(&self) -> Option<Arc<CertificateNames>> {
        self.certified.clone()
    }
}

impl Connection {
    /// The client's address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Shakes hands, if the listener speaks TLS. A client that speaks something else there is sent `not_tls`. None if the
    /// handshake fails.
    pub async fn open(self, not_tls: &[u8]) -> Option<(Stream, Caller)> {
        let Connection { address, tcp, tls, name_rules, log_throttle } = self;
        let Some(tls) = tls else {
            let standing = Standing::default();
            let connection = ClientConnection::new(address, CredentialLabel::default());
            let caller = Caller {
                address,
                is_tls: false,
                standing,
                connection,
                common_name: None,
                certified: None,
            };
            return Some((Stream::Plain(tcp), caller));
        };
        let (why, tcp) = match tls.accept(tcp).await {
            Ok(accepted) => {
                let certified = name_rules.and_then(|rules| {
                    let (shown, common_name) =
                        (accepted.certificate.as_ref()?, &accepted.common_name);
                    CertificateNames::of(shown, common_name.as_deref(), &rules).map(Arc::new)
                });
                let standing = tls.blocklist().standing(accepted.certificate.as_ref());
                let common_name = accepted.common_name.map(Arc::from);
                let label =
                    accepted.certificate.as_ref().zip(certified.as_ref()).map(|(it, names)| {
                        let mut id = format!("serial={} subject={}", it.id().serial, names.subject);
                        id.extend(names.uri.iter().flat_map(|uri| [" uri=", uri]));
                        CredentialLabel::new(CredentialKind::Certificate, &id)
                    });
                let connection = ClientConnection::new(address, label.unwrap_or_default());
                let caller =
                    Caller { address, is_tls: true, standing, connection, common_name, certified };
                return Some((accepted.stream, caller));
            }
            Err(Refusal::Gone) => return None,
            Err(Refusal::NotTls(tcp)) => {
                let why = "it does not speak TLS and this port does; write https:// in its endpoints, or switch its TLS on";
                (why.to_string(), Some(tcp))
            }
            Err(Refusal::Failed(why)) => (why, None),
        };
        if log_throttle.is_news(&format!("{} {why}", address.ip())) {
            tracing::warn!(%address, why, "refused a client's connection");
        }
        if let Some(mut tcp) = tcp
            && tcp.write_all(not_tls).await.is_ok()
        {
            // If this fails, the client has hung up already.
            let _ = tcp.shutdown().await;
        }
        None
    }
}
