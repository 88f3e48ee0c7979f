//! The SCRAM verifiers of a user's password.

use std::fmt;

use bytes::Bytes;
use prost::{Enumeration, Message};

/// The bounds on a verifier's iterations.
pub const ITERATIONS_MIN: u32 = 4096;
/// See [`ITERATIONS_MIN`].
pub const ITERATIONS_MAX: u32 = 16_384;
/// The longest salt of a verifier.
pub const SALT_BYTES_MAX: usize = 256;

/// A hash function for SCRAM, with its stored number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Enumeration)]
pub enum Mechanism {
    /// SCRAM-SHA-256
    Sha256 = 1,
    /// SCRAM-SHA-512
    Sha512 = 2,
}

/// What SCRAM keeps of a password (RFC 5802, section 3). It is not enough to log in.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
#[prost(skip_debug)]
pub struct Verifier {
    /// The hash function.
    #[prost(enumeration = "Mechanism", tag = "1")]
    pub mechanism: i32,
    /// The iterations of PBKDF2.
    #[prost(uint32, tag = "2")]
    pub iterations: u32,
    /// The salt of PBKDF2.
    #[prost(bytes = "bytes", tag = "3")]
    pub salt: Bytes,
    /// The key that checks a client's proof.
    #[prost(bytes = "bytes", tag = "4")]
    pub stored_key: Bytes,
    /// The key that signs the server's answer.
    #[prost(bytes = "bytes", tag = "5")]
    pub server_key: Bytes,
}

impl Mechanism {
    /// Both mechanisms.
    pub const ALL: [Mechanism; 2] = [Mechanism::Sha256, Mechanism::Sha512];

    /// Its name in SASL.
    pub fn name(self) -> &'static str {
        match self {
            Mechanism::Sha256 => "SCRAM-SHA-256",
            Mechanism::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The length of its keys.
    pub fn key_bytes(self) -> usize {
        match self {
            Mechanism::Sha256 => 32,
            Mechanism::Sha512 => 64,
        }
    }
}

impl Verifier {
    /// Whether all its fields are within their bounds.
    pub fn is_valid(&self) -> bool {
        let key_bytes = self.mechanism().key_bytes();
        Mechanism::try_from(self.mechanism).is_ok()
            && (ITERATIONS_MIN..=ITERATIONS_MAX).contains(&self.iterations)
            && (1..=SALT_BYTES_MAX).contains(&self.salt.len())
            && [&self.stored_key, &self.server_key].iter().all(|key| key.len() == key_bytes)
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Verifier({})", self.mechanism().name())
    }
}
