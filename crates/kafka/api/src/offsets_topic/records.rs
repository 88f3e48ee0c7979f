//! The changes of a journal as Kafka's records. Each key and value begins with the number of its schema.

use bytes::BufMut;
use quorate_kafka_groups::Offset;
use quorate_kafka_groups::journal::{Change, Generation};
use quorate_kafka_wire::batch::{self, Builder, Compression};

use super::EPOCH;

const OFFSET_COMMIT_KEY: i16 = 1;
const GROUP_METADATA_KEY: i16 = 2;
/// The last version of both values without tagged fields, which older monitors cannot read.
const VALUE_VERSION: i16 = 3;

/// Each change has a batch of its own, so a response can end after any of them.
pub(super) fn batch_of(change: &Change) -> Vec<u8> {
    let time_ms = change.happened_at_ms;
    let value = match (&change.offset, &change.generation) {
        (Some(offset), _) => Some(offset_value(offset, time_ms)),
        (_, Some(generation)) => Some(group_value(generation, time_ms)),
        (None, None) => None,
    };
    let mut bytes = Builder::default()
        .record(change.appended_at_ms as i64, Some(key(change).as_slice()), value.as_deref())
        .finish(Compression::None);
    batch::assign(&mut bytes, change.position as i64, EPOCH).expect("a new batch has a header");
    bytes
}

fn key(change: &Change) -> Vec<u8> {
    let mut key: Vec<u8> = Vec::new();
    key.put_i16(if change.partition.is_some() { OFFSET_COMMIT_KEY } else { GROUP_METADATA_KEY });
    put_string(&mut key, &change.group);
    if let Some(partition) = &change.partition {
        put_string(&mut key, &partition.topic);
        key.put_i32(partition.index);
    }
    key
}

fn offset_value(offset: &Offset, time_ms: u64) -> Vec<u8> {
    let mut value = VALUE_VERSION.to_be_bytes().to_vec();
    value.put_i64(offset.offset);
    value.put_i32(offset.leader_epoch);
    put_string(&mut value, &offset.metadata);
    value.put_u64(time_ms);
    value
}

fn group_value(generation: &Generation, time_ms: u64) -> Vec<u8> {
    let (group, mut value) = (&generation.description, VALUE_VERSION.to_be_bytes().to_vec());
    put_string(&mut value, &group.summary.protocol_type);
    value.put_i32(group.generation);
    for name in [&group.protocol, &generation.leader] {
        put_nullable(&mut value, Some(name.as_str()).filter(|it| !it.is_empty()));
    }
    value.put_u64(time_ms);
    value.put_u32(group.members.len() as u32);
    for (place, member) in group.members.iter().enumerate() {
        put_string(&mut value, &member.who.member);
        put_nullable(&mut value, member.who.instance.as_deref());
        put_string(&mut value, &member.client_id);
        put_string(&mut value, &member.client_host);
        for timeouts_ms in [&generation.rebalance_timeouts_ms, &generation.session_timeouts_ms] {
            value.put_u32(timeouts_ms.get(place).copied().unwrap_or_default());
        }
        for bytes in [&member.metadata, &member.assignment] {
            value.put_u32(bytes.len() as u32);
            value.put_slice(bytes);
        }
    }
    value
}

/// The limits of groups keep all strings far below 32 KiB.
fn put_string(output: &mut Vec<u8>, text: &str) {
    output.put_i16(text.len() as i16);
    output.put_slice(text.as_bytes());
}

fn put_nullable(output: &mut Vec<u8>, text: Option<&str>) {
    match text {
        Some(text) => put_string(output, text),
        None => output.put_i16(-1),
    }
}
