//! TLS for both ports of a node and for clients.
//!
//! A [`Port`] describes a process that listens and dials its peers, and a [`Caller`] one that only dials. An [`Acceptor`] or
//! a [`Dialer`] is made from it. It reads the files once, and again before a handshake if they have changed. So certificates
//! are replaced without a restart, and if a new one is invalid, the old one stays in use.
//!
//! The result is a [`Stream`], which may also be a plain connection, or a [`Link`] for non-blocking writes.
//!
//! The cryptography is *ring*'s: it needs nothing to be built but the C compiler that links Rust anyway, while
//! aws-lc-rs asks for more on some systems, and takes several times as long. One curve comes from elsewhere (`provider.rs`).
//!
//! Users of etcd have certificates that Go accepts. rustls refuses some of them only for their form; `legacy.rs` checks those.
//!
//! What must never live here: anything of the database, and a default that trusts a certificate without having been
//! configured to.
//!
//! Omitted: OCSP.
//!
//! Open first: [`options`], [`accept`], [`dial`].

pub mod accept;
pub mod authority;
mod blocklist;
mod certificate;
pub mod dial;
mod error;
mod expiry;
mod key_files;
mod keys;
mod legacy;
mod link;
mod log_throttle;
pub mod options;
mod p521;
mod port_or_socket;
mod provider;
mod revoked;
pub mod self_signed;
mod stream;
mod subject;
mod verify;
mod watched;
mod x509;

pub use accept::{Accepted, Acceptor, Certificate, Refusal, looks_like_tls};
pub use blocklist::{Blocklist, Standing};
pub use certificate::{CertificateId, Purpose};
pub use dial::Dialer;
pub use error::TlsError;
pub use expiry::Expiry;
pub use key_files::{Decoder, Decoders};
pub use link::Link;
pub use log_throttle::LogThrottle;
pub use options::{Allowed, Authorities, Caller, CipherSuites, PairFiles, Port, Version, Versions};
pub use port_or_socket::PortOrSocket;
pub use stream::Stream;
pub use verify::refuse_expired_authorities;
