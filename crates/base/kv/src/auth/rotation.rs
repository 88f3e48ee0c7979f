//! The replacement of the [key that signs tokens](super::TokenKey).

use std::fmt;

use bytes::Bytes;
use prost::Message;

use crate::request::Level;

/// The level from which on the key can be replaced.
pub const LEVEL: Level = Level(21);

/// Gives the stand-in for a secret. The secret cannot be computed from it.
pub type Withhold<'a> = &'a dyn Fn(&[u8]) -> Bytes;

/// A new key.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
#[prost(skip_debug)]
pub struct KeyRotation {
    /// Random bytes.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// Whether it is the first key of a restored cluster. Such a rotation counts only once, and ends no login by password.
    #[prost(bool, tag = "2")]
    pub is_first: bool,
}

impl fmt::Debug for KeyRotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyRotation")
    }
}
