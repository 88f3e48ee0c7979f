//! Errors in the TLS configuration, and in certificates and keys.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

/// What is wrong with the files, or with what was asked for. Each says which file, and what to do.
#[derive(Debug, Error)]
pub enum TlsError {
    /// A file could not be read.
    #[error("cannot read the {what} in {}: {source}", path.display())]
    Read {
        /// What it should hold.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's reason.
        source: io::Error,
    },
    /// A file has no certificate in it.
    #[error("{} holds no certificate; the {what} must be in PEM, between BEGIN CERTIFICATE and END CERTIFICATE", path.display())]
    NoCertificate {
        /// What it should hold.
        what: &'static str,
        /// The file.
        path: PathBuf,
    },
    /// A file is no PEM, or what is in it is no certificate.
    #[error("{} is damaged, or holds no usable {what}: {fault}", path.display())]
    Damaged {
        /// What it should hold.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// What is wrong.
        fault: String,
    },
    /// A file has no private key in it.
    #[error("{} holds no private key; it must be in PEM, between BEGIN PRIVATE KEY and END PRIVATE KEY", path.display())]
    NoKey {
        /// The file.
        path: PathBuf,
    },
    /// A private key that is encrypted with a password.
    #[error("the key in {0} is encrypted, and there is no way to give its password; write it without one: openssl pkey -in {0} -out plain.key", path.display())]
    EncryptedKey {
        /// The file.
        path: PathBuf,
    },
    /// A private key of a kind or size that is not supported.
    #[error("the key in {} cannot be used ({fault}); use RSA with 2048 to 8192 bits (openssl genrsa 2048), one of the curves P-256, P-384 and P-521 (openssl ecparam -genkey -noout -name prime256v1), or Ed25519 (openssl genpkey -algorithm ed25519)", path.display())]
    KeyRefused {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        fault: String,
    },
    /// A key of another certificate.
    #[error("the key in {} does not belong to the certificate in {}; give the two that were made together", key.display(), cert.display())]
    OtherKey {
        /// The certificate's file.
        cert: PathBuf,
        /// The key's file.
        key: PathBuf,
    },
    /// The system has no list of trusted authorities.
    #[error(
        "this machine has no list of trusted authorities; name a file with those that sign for the cluster"
    )]
    NoAuthorities,
    /// What was asked for cannot be had.
    #[error("TLS cannot be set up: {0}")]
    Setup(String),
    /// A certificate of one's own could not be made.
    #[error("cannot make a certificate in {}: {fault}", path.display())]
    SelfSigned {
        /// Where it should be.
        path: PathBuf,
        /// What is wrong.
        fault: String,
    },
}
