//! The shards of etcd's keyspace, as `quorate shards list` shows them.

use base64::prelude::{BASE64_STANDARD, Engine};
use quorate_client::proto::shards::Range;
use serde_json::{Value, json};

use super::{leader_cell, state_cell};
use crate::output::bytes;
use crate::quoting;
use crate::shard_health::ShardReport;
use crate::table::Align;
use crate::topology::Topology;

/// The first id that a shard of etcd's keyspace can have.
pub(super) const FIRST_ID: u32 = 1_000_000;

/// How many bytes of a key a table shows.
const SHOWN_BYTES: usize = 48;

/// Keys are in base64, as in all other JSON of etcd.
pub(super) fn as_json(shard: &Range) -> Value {
    json!({
        "id": shard.id,
        "start": BASE64_STANDARD.encode(&shard.start),
        "end": BASE64_STANDARD.encode(&shard.end),
        "are_keys_hidden": shard.are_keys_hidden,
        "leader": shard.leader,
        "members": shard.members,
        "leaving": shard.leaving,
        "keys": shard.keys,
        "bytes": shard.bytes,
        "is_beginning": shard.is_beginning,
        "is_moving": shard.is_moving,
        "is_pinned": shard.is_pinned,
        "is_split_off_automatically": shard.is_split_off_automatically,
        "load": shard.load,
        "preferred_leader": shard.preferred_leader,
    })
}

pub(super) fn as_table(shards: &[Range], topology: &Topology, health: &ShardReport) -> String {
    let row = |shard: &Range| {
        let start = match &shard.start[..] {
            _ if shard.are_keys_hidden => "(for root only)".into(),
            [] => "(the first)".into(),
            key if key.len() > SHOWN_BYTES => format!("{}...", quoting::bytes(&key[..SHOWN_BYTES])),
            key => quoting::bytes(key),
        };
        let states = [
            (shard.leader == 0, "no-leader"),
            (shard.is_beginning, "beginning"),
            (shard.is_moving, "moving"),
            (shard.is_pinned, "pinned"),
        ];
        vec![
            shard.id.to_string(),
            start,
            leader_cell(shard.leader, topology),
            topology.names(&shard.members),
            shard.keys.to_string(),
            bytes(i64::try_from(shard.bytes).unwrap_or(i64::MAX)),
            state_cell(health.state_of(shard.id), &states),
        ]
    };
    let header = [
        ("shard", Align::Right),
        ("from key", Align::Left),
        ("leader", Align::Left),
        ("members", Align::Left),
        ("keys", Align::Right),
        ("size", Align::Right),
        ("state", Align::Left),
    ];
    topology.table(&header, "zones", shards.iter().map(|it| (row(it), it.members.clone())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_stays_text_in_the_table() {
        let shard = Range { id: FIRST_ID, start: "a\n\x1b[2Jb".into(), ..Range::default() };
        let text = as_table(&[shard], &Topology::default(), &ShardReport::default());
        assert_eq!((text.lines().count(), text.contains('\x1b')), (2, false), "{text}");
    }
}
