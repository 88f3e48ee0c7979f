//! Where a request comes from, and which credential it shows. The audit log, the denials and the list of connections say both.

use std::net::SocketAddr;
use std::sync::Arc;

/// Stands for a name that no user has. Such a name may be a password that was typed into the wrong field.
pub const UNKNOWN_USER: &str = "(unknown)";

/// A client chooses the claims of a token that is refused, so an id is cut here.
const ID_BYTES_MAX: usize = 512;

/// The kinds of credentials.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum CredentialKind {
    /// The client has shown nothing.
    #[default]
    None,
    /// A password, or a proof of one.
    Password,
    /// The token that the etcd API gives for a password.
    Session,
    /// A client certificate.
    Certificate,
    /// A token of an OpenID provider.
    Token,
    /// One of Consul's tokens.
    ConsulToken,
    /// A text in the place of a token that is none of these.
    Unknown,
}

/// Names a credential. It never holds a secret, or anything that is computed from a password.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct CredentialLabel {
    /// The credential's kind.
    pub kind: CredentialKind,
    /// What tells it from the others of its kind.
    pub id: Option<Arc<str>>,
}

/// The sender of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientOrigin {
    /// `HOST:PORT`, or `unix` for the client of a socket. It is empty if the node does not know the client.
    pub address: String,
    /// The credential that the client shows, whether or not it is accepted.
    pub credential: CredentialLabel,
}

impl CredentialKind {
    /// The name in logs and lists.
    pub fn name(self) -> &'static str {
        match self {
            CredentialKind::None => "none",
            CredentialKind::Password => "password",
            CredentialKind::Session => "session",
            CredentialKind::Certificate => "certificate",
            CredentialKind::Token => "token",
            CredentialKind::ConsulToken => "consul-token",
            CredentialKind::Unknown => "unknown",
        }
    }
}

impl CredentialLabel {
    /// A label with an id.
    pub fn new(kind: CredentialKind, id: &str) -> Self {
        CredentialLabel { kind, id: Some(id[..id.floor_char_boundary(ID_BYTES_MAX)].into()) }
    }
}

impl From<CredentialKind> for CredentialLabel {
    fn from(kind: CredentialKind) -> Self {
        CredentialLabel { kind, id: None }
    }
}

impl ClientOrigin {
    /// The client of a Unix socket has the port 0.
    pub fn new(address: SocketAddr, credential: CredentialLabel) -> Self {
        let address = if address.port() == 0 { "unix".into() } else { address.to_string() };
        ClientOrigin { address, credential }
    }

    /// The address without its port.
    pub fn host(&self) -> &str {
        self.address.rsplit_once(':').map_or(&self.address, |(host, _)| host)
    }
}
