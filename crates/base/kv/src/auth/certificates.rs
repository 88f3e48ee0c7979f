//! The certificates that the cluster refuses on all its ports.

use prost::Message;

use super::AuthCommand;
use super::acl::AccessChange;
use crate::request::{Command, Level};

/// The level from which on a store may have revoked certificates, and login names that have ended.
pub const LEVEL: Level = Level(21);
/// The most revoked certificates. Every node has all of them in memory.
pub const REVOKED_MAX: usize = 4096;
/// The longest text in a [`RevokedCertificate`].
pub const TEXT_BYTES_MAX: usize = 256;

/// One revocation. The store compares the serial number and the issuer as texts; the rest is for the operator.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct RevokedCertificate {
    /// The serial number.
    #[prost(string, tag = "1")]
    pub serial: String,
    /// A hash of the issuer's name; empty for the certificates of all issuers.
    #[prost(string, tag = "2")]
    pub issuer: String,
    /// The certificate's subject or URI; empty if only its serial number was known.
    #[prost(string, tag = "3")]
    pub name: String,
    /// When the certificate expires, in milliseconds since 1970; 0 if that was not known.
    #[prost(uint64, tag = "4")]
    pub expires_ms: u64,
    /// When it was revoked, in cluster time.
    #[prost(uint64, tag = "5")]
    pub revoked_ms: u64,
}

/// Revokes certificates, or takes revocations back.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct RevocationChange {
    /// The revocations. An existing one stays as it is.
    #[prost(message, repeated, tag = "1")]
    pub certificates: Vec<RevokedCertificate>,
    /// Whether they are removed.
    #[prost(bool, tag = "2")]
    pub undoes: bool,
}

impl RevokedCertificate {
    /// The key by which revocations are sorted.
    pub fn id(&self) -> (&str, &str) {
        (&self.serial, &self.issuer)
    }

    pub(crate) fn is_valid(&self) -> bool {
        let texts = [&self.serial, &self.issuer, &self.name];
        !self.serial.is_empty()
            && self.serial.bytes().all(|it| it.is_ascii_hexdigit())
            && texts.iter().all(|it| it.len() <= TEXT_BYTES_MAX)
    }
}

/// Whether a command needs [`LEVEL`].
pub fn needs_level(command: &Command) -> bool {
    match command {
        Command::Auth(AuthCommand::Access(it)) => {
            matches!(it.change, Some(AccessChange::Revocations(_)))
        }
        Command::Auth(AuthCommand::User(it)) => {
            it.grants.iter().any(|it| !it.ended_names.is_empty())
        }
        _ => false,
    }
}
