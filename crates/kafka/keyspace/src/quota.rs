//! The limit on the disk space of topics.

use quorate_members::quotas::KeyspaceQuota;
use quorate_multiraft::directory::Kind;

/// The quota of all topics together. Coordinators have none, so consumers go on committing their offsets.
pub fn quota(bytes: Option<u64>) -> KeyspaceQuota {
    let (flag, remedy) =
        ("--kafka-quota-bytes", "Delete topics or records, shorten their retention");
    KeyspaceQuota { keyspace: "kafka", kind: Kind::TOPIC, flag, bytes, remedy }
}
