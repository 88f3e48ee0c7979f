//! Where a node is reached, and a connection to it.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use quorate_tls::Dialer;
use tonic::transport::{Channel, Endpoint as Transport};

use crate::ClientError;
use crate::client::BoxFuture;
use crate::connector::{Connector, SocketConnector};

/// Responses are as large as the caller asked for; a limit of the client's own would turn an answered request
/// into a failed one.
pub const ANSWER_BYTES_MAX: usize = usize::MAX;

/// How often a connection with calls under way is asked whether the node is still there. A call may wait for a lock for
/// ever, and the machine on which it waits may have vanished.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// How long such a question may go unanswered.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// Where one node is reached: `HOST:PORT`, with `http://`, `https://` or neither before it; or `unix://` and the path of a
/// socket.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// `HOST:PORT`, or `unix://PATH`.
    authority: String,
    socket: Option<PathBuf>,
    /// Whether it said which of the two.
    scheme: Option<Scheme>,
    /// Who shakes hands, if TLS is spoken.
    dialer: Option<Dialer>,
    transport: Transport,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scheme {
    Http,
    Https,
}

impl PartialEq for Endpoint {
    fn eq(&self, other: &Self) -> bool {
        self.authority == other.authority
    }
}

impl Eq for Endpoint {}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.authority)
    }
}

impl FromStr for Endpoint {
    type Err = ClientError;

    fn from_str(text: &str) -> Result<Self, ClientError> {
        // Applications log this error, and a URL may have a password before its host.
        let shown = || {
            text.rsplit_once('@').map_or_else(|| text.to_owned(), |(_, host)| format!("***@{host}"))
        };
        let bad = |fault| ClientError::BadEndpoint { value: shown(), fault };
        if let Some(path) = text.strip_prefix("unix://") {
            if path.is_empty() {
                return Err(bad("it has no path behind unix://"));
            }
            // The request needs a host, but the socket alone says which node is reached.
            let transport = Transport::from_static("http://localhost");
            let socket = Some(path.into());
            return Ok(Endpoint {
                authority: text.into(),
                socket,
                scheme: None,
                dialer: None,
                transport,
            });
        }
        if text.contains('@') {
            return Err(bad("it has a login, which must be given separately"));
        }
        let (scheme, authority) =
            match (text.strip_prefix("https://"), text.strip_prefix("http://")) {
                (Some(rest), _) => (Some(Scheme::Https), rest),
                (None, Some(rest)) => (Some(Scheme::Http), rest),
                (None, None) => (None, text),
            };
        let authority = authority.strip_suffix('/').unwrap_or(authority);
        let (host, port) = authority.rsplit_once(':').ok_or(bad("it has no port"))?;
        if !port.parse::<u16>().is_ok_and(|port| port != 0) {
            return Err(bad("its port is not between 1 and 65535"));
        }
        if host.is_empty() || host.contains(['/', ' ']) {
            return Err(bad("its host is neither a name nor an address"));
        }
        let transport = Transport::from_shared(format!("http://{authority}"))
            .map_err(|_| bad("its host is neither a name nor an address"))?;
        let authority = authority.into();
        Ok(Endpoint { authority, socket: None, scheme, dialer: None, transport })
    }
}

impl Endpoint {
    /// Whether it says itself that TLS is spoken there.
    pub fn is_https(&self) -> bool {
        self.scheme == Some(Scheme::Https)
    }

    /// Whether connections to it use TLS.
    pub fn has_tls(&self) -> bool {
        self.dialer.is_some()
    }

    pub(crate) fn is_socket(&self) -> bool {
        self.socket.is_some()
    }

    pub(crate) fn dialer(&self) -> Option<&Dialer> {
        self.dialer.as_ref()
    }

    /// The same endpoint with TLS, unless it says `http://` or is a Unix socket.
    pub fn with_tls(mut self, dialer: &Dialer) -> Self {
        if self.scheme != Some(Scheme::Http)
            && self.socket.is_none()
            && let Ok(origin) = format!("https://{}", self.authority).parse()
        {
            self.transport = self.transport.origin(origin);
            self.dialer = Some(dialer.clone());
        }
        self
    }

    /// How it is connected to in TLS, if it is.
    fn connector(&self) -> Option<Connector> {
        let (authority, dialer) = (self.authority.clone(), self.dialer.clone()?);
        Some(Connector { authority, dialer })
    }

    /// A connection that is made when it is first used, and again whenever it has broken.
    ///
    /// Must be called within a tokio runtime, which then drives the connection.
    pub fn channel(&self, connect_timeout: Duration) -> Channel {
        let transport = self.transport.clone().tcp_nodelay(true).connect_timeout(connect_timeout);
        let transport =
            transport.http2_keep_alive_interval(PING_INTERVAL).keep_alive_timeout(PING_TIMEOUT);
        match (&self.socket, self.connector()) {
            (Some(path), _) => transport.connect_with_connector_lazy(SocketConnector(path.clone())),
            (None, Some(connector)) => transport.connect_with_connector_lazy(connector),
            (None, None) => transport.connect_lazy(),
        }
    }

    /// A connection made now.
    pub fn connect(
        &self,
        connect_timeout: Duration,
    ) -> BoxFuture<'_, Result<Channel, ClientError>> {
        Box::pin(async move {
            let transport =
                self.transport.clone().tcp_nodelay(true).connect_timeout(connect_timeout);
            let connected = match (&self.socket, self.connector()) {
                (Some(path), _) => {
                    transport.connect_with_connector(SocketConnector(path.clone())).await
                }
                (None, Some(connector)) => transport.connect_with_connector(connector).await,
                (None, None) => transport.connect().await,
            };
            connected.map_err(|error| ClientError::Unreachable {
                endpoint: self.to_string(),
                reason: crate::error::innermost(&error),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_read_with_and_without_its_scheme() {
        for written in ["127.0.0.1:2379", "http://127.0.0.1:2379", "http://127.0.0.1:2379/"] {
            assert_eq!(written.parse::<Endpoint>().unwrap().to_string(), "127.0.0.1:2379");
        }
        assert_eq!("[::1]:2379".parse::<Endpoint>().unwrap().to_string(), "[::1]:2379");
    }

    #[test]
    fn an_endpoint_says_itself_whether_it_is_secure_or_leaves_it_open() {
        let is_https = |text: &str| text.parse::<Endpoint>().unwrap().is_https();
        assert!(is_https("https://127.0.0.1:2379/"));
        assert!(!is_https("http://127.0.0.1:2379") && !is_https("127.0.0.1:2379"));
    }

    #[test]
    fn a_unix_socket_is_an_endpoint() {
        let endpoint = "unix:///run/q.sock".parse::<Endpoint>().unwrap();
        assert_eq!(endpoint.to_string(), "unix:///run/q.sock");
        assert!(!endpoint.is_https());
    }

    #[test]
    fn an_endpoint_that_is_not_one_says_which_part_is_wrong() {
        for (written, fault) in [
            ("127.0.0.1", "no port"),
            ("127.0.0.1:0", "between 1 and 65535"),
            (":2379", "host"),
            ("http://a/b:2379", "host"),
            ("", "no port"),
            ("unix://", "no path"),
        ] {
            let said = written.parse::<Endpoint>().unwrap_err().to_string();
            assert!(said.contains(fault) && said.contains(written), "{written}: {said}");
        }
    }
}
