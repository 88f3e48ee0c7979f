//! The keys and values of the buckets.

use bytes::Bytes;
use prost::Message;
use quorate_kv::auth::grants::Grants;
use quorate_kv::auth::roles::{OldPassword, RoleGrants};
use quorate_kv::auth::scram::Verifier;
use quorate_kv::request::Revision;

use crate::proto::authpb;

pub(super) const KEY: &[u8] = b"key";
pub(super) const LEASE: &[u8] = b"lease";
pub(super) const META: &[u8] = b"meta";
pub(super) const AUTH: &[u8] = b"auth";
pub(super) const AUTH_USERS: &[u8] = b"authUsers";
pub(super) const AUTH_ROLES: &[u8] = b"authRoles";
/// The buckets that Quorate leaves empty.
pub(super) const OTHERS: [&[u8]; 4] = [b"alarm", b"cluster", b"members", b"members_removed"];

pub(super) const AUTH_ENABLED: &[u8] = b"authEnabled";
pub(super) const AUTH_REVISION: &[u8] = b"authRevision";
/// Each quota is in [`AUTH`] under this prefix and a number.
pub(super) const QUOTA: &[u8] = b"quota";
/// Each Redis user is in [`AUTH`] under this prefix and a number. etcd does not read such keys.
pub(super) const REDIS_USER: &[u8] = b"redisUser";
/// Two bytes in [`AUTH`], if there are Redis users: whether they guard the data, and whether roles are ignored.
pub(super) const REDIS_GUARD: &[u8] = b"redisGuard";
/// The fingerprints of revoked Redis logins, of eight bytes each.
pub(super) const REDIS_REVOKED: &[u8] = b"redisRevoked";
/// The registry's policies and tokens in [`AUTH`], if there are any.
pub(super) const POLICIES: &[u8] = b"registryPolicies";
/// Each revoked certificate is in [`AUTH`] under this prefix and a number.
pub(super) const REVOKED_CERTIFICATE: &[u8] = b"revokedCertificate";
/// A key in [`AUTH`] beside revoked certificates. The releases that would drop those take it for a damaged
/// quota, and so refuse the file.
pub(super) const NEEDS_REVOCATIONS: &[u8] = b"quotaOrRevocations";
/// The earlier behaviours that the cluster keeps, as four bytes in [`AUTH`], if there are any.
pub(super) const KEPT_BEHAVIOURS: &[u8] = b"keptBehaviours";
pub(super) const CONF_STATE: &[u8] = b"confState";
pub(super) const CONSISTENT_INDEX: &[u8] = b"consistent_index";
pub(super) const FINISHED_COMPACTION: &[u8] = b"finishedCompactRev";
pub(super) const PREFIX_COMPACTION: &[u8] = b"quoratePrefixCompactRev";
pub(super) const SCHEDULED_COMPACTION: &[u8] = b"scheduledCompactRev";
pub(super) const TERM: &[u8] = b"term";

/// The length of a change's key, and of a deletion's.
pub(super) const REVISION_BYTES: usize = 17;
pub(super) const TOMBSTONE_BYTES: usize = REVISION_BYTES + 1;
const TOMBSTONE: u8 = b't';

/// A lease.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Lease {
    #[prost(int64, tag = "1")]
    pub(super) id: i64,
    #[prost(int64, tag = "2")]
    pub(super) ttl_seconds: i64,
}

/// A user.
#[derive(Clone, PartialEq, Message)]
pub(super) struct User {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) name: Bytes,
    /// Its bcrypt hash.
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) password: Bytes,
    /// Sorted, since etcd uses a binary search.
    #[prost(string, repeated, tag = "3")]
    pub(super) roles: Vec<String>,
    #[prost(message, optional, tag = "4")]
    pub(super) options: Option<authpb::UserAddOptions>,
    /// Only Quorate has this field.
    #[prost(message, repeated, tag = "100")]
    pub(super) verifiers: Vec<Verifier>,
    /// Only Quorate has this field.
    #[prost(message, optional, tag = "101")]
    pub(super) grants: Option<Grants>,
    /// Only Quorate has this field.
    #[prost(message, optional, tag = "102")]
    pub(super) old_password: Option<OldPassword>,
}

/// A role.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Role {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) name: Bytes,
    /// Sorted by key, since etcd uses a binary search.
    #[prost(message, repeated, tag = "2")]
    pub(super) permissions: Vec<authpb::Permission>,
    /// Only Quorate has this field.
    #[prost(message, optional, tag = "100")]
    pub(super) grants: Option<RoleGrants>,
}

/// The key of a change. `sub` is the number of changes before it at the same revision.
pub(super) fn revision_key(revision: Revision, sub: u64, is_deletion: bool) -> Vec<u8> {
    let mut key = Vec::with_capacity(TOMBSTONE_BYTES);
    key.extend_from_slice(&revision.0.to_be_bytes());
    key.push(b'_');
    key.extend_from_slice(&sub.to_be_bytes());
    if is_deletion {
        key.push(TOMBSTONE);
    }
    key
}

/// The revision in a key, and whether it is a deletion.
pub(super) fn parse_revision(key: &[u8]) -> Option<(Revision, bool)> {
    let is_deletion = match key.get(REVISION_BYTES..)? {
        [] => false,
        [TOMBSTONE] => true,
        _ => return None,
    };
    let revision = i64::from_be_bytes(*key.first_chunk()?);
    (revision > 0 && key[8] == b'_').then_some((Revision(revision), is_deletion))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_are_read_as_they_are_written_and_nothing_else_is_one() {
        for is_deletion in [false, true] {
            let key = revision_key(Revision(258), 3, is_deletion);
            assert_eq!(key[6..17], *b"\x01\x02_\0\0\0\0\0\0\0\x03");
            assert_eq!(parse_revision(&key), Some((Revision(258), is_deletion)));
        }
        assert_eq!(parse_revision(&revision_key(Revision(-1), 0, false)), None);
        assert_eq!(parse_revision(b"short"), None);
        assert_eq!(parse_revision(&[1; 18]), None);
    }
}
