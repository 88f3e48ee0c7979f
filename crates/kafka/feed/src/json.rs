//! The JSON form of etcd's changes. `docs/kafka/feeds.md` documents it, and consumers depend on it: fields may only be added.

use quorate_changes::json::{CONTENTS, bytes, finish};
use quorate_kv::request::{KeyValue, Revision};
use serde_json::{Value, json};

/// The record with which a restarted feed of either keyspace begins.
pub(crate) fn reset(feed: u64) -> Vec<u8> {
    finish(json!({"op": "reset"}), feed, CONTENTS.into())
}

/// An etcd key that a feed begins with.
pub(crate) fn etcd_contents(feed: u64, kv: &KeyValue) -> Vec<u8> {
    finish(etcd_put(kv), feed, CONTENTS.into())
}

/// A change of an etcd key.
pub(crate) fn etcd_change(feed: u64, kv: &KeyValue, is_deletion: bool) -> Vec<u8> {
    let Revision(revision) = kv.mod_revision;
    let record = match is_deletion {
        true => json!({"op": "delete", "key": bytes(&kv.key), "revision": revision}),
        false => etcd_put(kv),
    };
    finish(record, feed, revision.to_string())
}

fn etcd_put(kv: &KeyValue) -> Value {
    json!({
        "op": "put",
        "key": bytes(&kv.key),
        "value": bytes(&kv.value),
        "revision": kv.mod_revision.0,
        "create_revision": kv.create_revision.0,
        "version": kv.version,
        // As `etcdctl` shows it. JavaScript could not read the number.
        "lease": (kv.lease.0 != 0).then(|| format!("{:016x}", kv.lease.0)),
    })
}
