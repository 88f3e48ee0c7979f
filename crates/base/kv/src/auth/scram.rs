//! What Kafka's clients add to the users: SCRAM verifiers, and changes of them and of the [ACLs](super::acl).

use std::fmt;

use bytes::Bytes;
use prost::{Enumeration, Message, Oneof};

use super::acl::Acl;
use crate::request::Level;

/// The feature level from which on a store may have verifiers and ACLs.
pub const LEVEL: Level = Level(9);
/// The bounds on a verifier's iterations, as in Kafka.
pub const ITERATIONS_MIN: u32 = 4096;
/// See [`ITERATIONS_MIN`].
pub const ITERATIONS_MAX: u32 = 16_384;
/// The longest salt of a verifier.
pub const SALT_BYTES_MAX: usize = 256;

/// A hash function for SCRAM, with Kafka's number.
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

/// A change that a Kafka client asks for. It needs the role `root`, or an ACL to alter the cluster.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct KafkaCommand {
    /// The client's IP address, for the hosts of ACLs.
    #[prost(string, tag = "1")]
    pub host: String,
    /// The change.
    #[prost(oneof = "KafkaChange", tags = "2, 3, 4")]
    pub change: Option<KafkaChange>,
}

/// See [`KafkaCommand`].
#[derive(Clone, PartialEq, Eq, Hash, Oneof)]
pub enum KafkaChange {
    /// Adds the ACLs that do not exist.
    #[prost(message, tag = "2")]
    CreateAcls(AclList),
    /// Removes the ACLs that exist.
    #[prost(message, tag = "3")]
    DeleteAcls(AclList),
    /// Changes the verifiers of one user.
    #[prost(message, tag = "4")]
    Verifiers(VerifierChange),
}

/// Some ACLs.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct AclList {
    /// The ACLs.
    #[prost(message, repeated, tag = "1")]
    pub acls: Vec<Acl>,
}

/// Deletes and sets verifiers, and keeps the user's other credentials. A user that does not exist is added.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct VerifierChange {
    /// The user.
    #[prost(string, tag = "1")]
    pub user: String,
    /// The mechanisms whose verifiers are deleted. Each must have one.
    #[prost(enumeration = "Mechanism", repeated, tag = "2")]
    pub deleted: Vec<i32>,
    /// The new verifiers.
    #[prost(message, repeated, tag = "3")]
    pub set: Vec<Verifier>,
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
