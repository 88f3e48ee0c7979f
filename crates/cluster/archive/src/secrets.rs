//! The stand-in that an archive has for a secret of the cluster.

use bytes::Bytes;
use ring::digest::{SHA256, digest};

/// The stand-in for a random secret of up to 32 bytes: a hash of the same length.
///
/// All replicas compute the same one, so their chains stay equal. A constant would do for this version, whose restore never
/// uses the stand-in as it is. But an earlier version signs tokens with it, so it must be as hard to guess as the secret.
pub fn withhold(secret: &[u8]) -> Bytes {
    let hash = digest(&SHA256, &[&b"quorate withheld secret"[..], secret].concat());
    hash.as_ref().iter().copied().take(secret.len()).collect()
}
