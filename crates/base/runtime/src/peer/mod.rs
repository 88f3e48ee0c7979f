//! Connections between peers.
//!
//! Each node dials every other one, and sends only on the connections that it has dialled. So a connection carries messages
//! in one direction, in order. There are two to each peer: one for messages that may take long ([`crate::Codec::is_bulk`]),
//! and one for all others, which are so not delayed by megabytes. They are opened together, and both are closed when one
//! breaks. A message to a peer that is not connected is dropped: protocols tolerate loss, and a queue for a dead peer would
//! only grow. Messages wait only for the first attempt to connect.
//!
//! The urgent connection of the first event loop also carries calls ([`asking`], [`answering`]). Their answers are the only
//! traffic in the other direction.
//!
//! The first message on a connection is a [`hello`]. If it is anything else, the caller is no peer: the
//! connection is counted and closed.
//!
//! The protocol names the peers and their addresses ([`crate::Roster`]), and both may change ([`connections`]). A node that is
//! behind may be called by a peer that its protocol does not know yet, and must answer to catch up. So a greeting has the
//! caller's address, and a node calls each caller back for as long as the caller is connected.
//!
//! If a network drops all packets, connections stay open: TCP would try for a quarter of an hour, with up to two minutes
//! between two attempts, so a peer would stay unreachable long after the network has healed. So a connection whose other
//! side is silent for [`SILENCE_MAX`] is closed by the system ([`limit_silence`]), and the node dials again. If that
//! fails, it tries to reach the peer through a third node ([`routes`]).
//!
//! A peer that is reached at `https://host:port` is reached over TLS ([`secure`]). If only one end uses TLS, each sends the
//! other an explanation that it can read: a frame without encryption.

pub(crate) mod answering;
pub(crate) mod asking;
pub(crate) mod connections;
pub(crate) mod dialling;
pub(crate) mod frame;
pub(crate) mod hello;
pub(crate) mod incoming;
pub(crate) mod outgoing;
pub(crate) mod port;
pub(crate) mod probes;
pub(crate) mod routes;
pub(crate) mod screen;
mod unidentified;
pub(crate) mod waiting;

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_tls::{Dialer, Standing, Stream};
use rustix::net::sockopt;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use asking::Dialled;
use connections::ConnectionNumber;

/// How long a peer's machine may leave what it was sent, or was asked, without any answer.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// How often an idle connection is asked whether the other side is still there.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// What connections tell the event loop.
#[derive(Debug)]
pub(crate) enum PeerEvent<M> {
    /// A message arrived.
    Message {
        /// Its sender.
        from: NodeId,
        /// The message.
        message: M,
    },
    /// A peer dialled, and has greeted this node. Every call ends in a [`PeerEvent::HungUp`].
    Called {
        /// The peer.
        peer: NodeId,
        /// Where it says that it listens; empty if it doesn't say.
        address: String,
    },
    /// We reached a peer.
    Connected {
        /// The peer.
        peer: NodeId,
        /// The connection that was dialled. A newer one may have replaced it.
        connection: ConnectionNumber,
        /// The connections to send on.
        links: Links,
    },
    /// A connection that we dialled broke, or the first attempt to connect has failed.
    Disconnected {
        /// The peer.
        peer: NodeId,
        /// The connection that broke.
        connection: ConnectionNumber,
    },
    /// A connection that a peer dialled broke.
    HungUp {
        /// The peer.
        peer: NodeId,
    },
    /// A connection that was full takes bytes again.
    Writable {
        /// The peer.
        peer: NodeId,
        /// Whether it is the one for messages that may take long.
        is_bulk: bool,
    },
}

/// The connections that were dialled to one peer.
#[derive(Clone, Debug)]
pub(crate) struct Links {
    /// For messages that may take long.
    pub(crate) bulk: Arc<Dialled>,
    /// For all others.
    pub(crate) urgent: Arc<Dialled>,
    /// Tells when the certificate is revoked that the peer has shown on the urgent one.
    pub(crate) standing: Standing,
}

/// What an address begins with whose owner is spoken to in TLS.
const TLS_SCHEME: &str = "https://";

/// Connects to the peer port at `host:port` or `https://host:port`.
async fn connect_tcp(address: &str) -> io::Result<TcpStream> {
    let addresses = resolve(address.strip_prefix(TLS_SCHEME).unwrap_or(address)).await?;
    let tcp = TcpStream::connect(&addresses[..]).await?;
    tcp.set_nodelay(true)?;
    limit_silence(&tcp)?;
    Ok(tcp)
}

/// Looks up `host:port` on a thread of its own. A runtime that stops waits for its blocking tasks, and a resolver may take longer
/// than a container's grace period.
async fn resolve(authority: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = authority.parse() {
        return Ok(vec![address]);
    }
    let (authority, (found, answer)) = (authority.to_owned(), oneshot::channel());
    let look_up = move || drop(found.send(authority.to_socket_addrs().map(Iterator::collect)));
    std::thread::Builder::new().name("resolver".into()).spawn(look_up)?;
    answer.await.map_err(io::Error::other)?
}

/// Starts TLS on a connection to a peer port, if its address asks for that.
async fn secure(tcp: TcpStream, address: &str, dialer: Option<&Dialer>) -> io::Result<Stream> {
    let Some(authority) = address.strip_prefix(TLS_SCHEME) else { return Ok(Stream::Plain(tcp)) };
    let dialer = dialer.ok_or_else(|| {
        let what =
            "the peer requires TLS, for which this node needs --peer-cert-file and --peer-key-file";
        io::Error::new(io::ErrorKind::InvalidData, what)
    })?;
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    dialer.connect(host, tcp).await
}

/// Has the system break the connection once its other side is silent for [`SILENCE_MAX`], whether or not there is
/// something to send.
fn limit_silence(stream: &TcpStream) -> std::io::Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    #[cfg(target_os = "linux")]
    {
        let probes = SILENCE_MAX.as_secs() / PROBE_INTERVAL.as_secs();
        sockopt::set_tcp_keepidle(stream, PROBE_INTERVAL)?;
        sockopt::set_tcp_keepintvl(stream, PROBE_INTERVAL)?;
        sockopt::set_tcp_keepcnt(stream, probes as u32)?;
        sockopt::set_tcp_user_timeout(stream, SILENCE_MAX.as_millis() as u32)?;
    }
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_to_a_peer_does_not_outlive_a_long_silence() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let stream = &connect_tcp(&address).await.unwrap();
        assert_eq!(u128::from(sockopt::tcp_user_timeout(stream).unwrap()), SILENCE_MAX.as_millis());
        assert!(sockopt::socket_keepalive(stream).unwrap());
    }
}
