//! The JSON form of Redis changes. The manual documents it, and consumers depend on it: fields may only be added.

use quorate_changes::json::{CONTENTS, binary, bytes, finish};
use quorate_redis::capture::{Cause, Change, Effect, Origin, Part, Splice, Write};
use quorate_redis::command::Kind;
use quorate_redis::score::Score;
use quorate_redis::stream::Id;
use quorate_redis::{Slot, SlotRange};
use serde_json::{Value, json};

/// Escapes can double a text. A longer record has its elements in Base64, so that the longest element fits a batch.
const TEXT_RECORD_BYTES_MAX: usize = 192 << 20;

/// How the bytes of elements are written.
type Encoding = fn(&[u8]) -> Value;

/// A change in a Redis shard.
pub(crate) fn change(feed: u64, change: &Change) -> Vec<u8> {
    Some(record(feed, change, bytes))
        .filter(|record| record.len() <= TEXT_RECORD_BYTES_MAX)
        .unwrap_or_else(|| record(feed, change, binary))
}

fn record(feed: u64, Change { origin, at, effect }: &Change, encoding: Encoding) -> Vec<u8> {
    let range = |slots: &SlotRange| [slots.first.number(), slots.last.number()];
    let mut record = match effect {
        Effect::Write(write) => of_write(write, encoding),
        Effect::Delete { database, key, cause } => json!({
            "op": "delete",
            "db": database.number(),
            "key": bytes(key),
            "slot": Slot::of(key).number(),
            "cause": match cause {
                Cause::Command => "command",
                Cause::Expired => "expired",
                Cause::Evicted => "evicted",
            },
        }),
        Effect::Flush { database, slots } => {
            json!({"op": "flush", "db": database.map(|it| it.number()), "slots": range(slots)})
        }
        Effect::Swap { databases: (a, b), slots } => {
            json!({"op": "swap", "dbs": [a.number(), b.number()], "slots": range(slots)})
        }
    };
    record["time"] = at.0.into();
    let transaction = match origin {
        Origin::Contents => CONTENTS.into(),
        Origin::Local { shard, first } => format!("{}-{first}", shard.number()),
        Origin::Shared(id) => format!("x{:016x}", id.0),
    };
    finish(record, feed, transaction)
}

fn of_write(write: &Write, encoding: Encoding) -> Value {
    let mut record = json!({
        "op": if write.is_new { "put" } else { "update" },
        "db": write.database.number(),
        "key": bytes(&write.key),
        "slot": Slot::of(&write.key).number(),
        "type": write.kind.name(),
        "length": write.length,
        "expires_at": write.deadline.map(|it| it.0),
    });
    if write.is_partial {
        record["partial"] = true.into();
    }
    if write.kind == Kind::Stream {
        record["first_id"] = write.first_id.map(id).into();
    }
    for part in &write.parts {
        let (name, element) = of_part(part, encoding);
        match &mut record[name] {
            place if matches!(part, Part::Value(_)) => *place = element,
            Value::Array(elements) => elements.push(element),
            place => *place = Value::Array(vec![element]),
        }
    }
    record
}

/// The field that a part goes into, and its form there.
fn of_part(part: &Part, bytes: Encoding) -> (&'static str, Value) {
    match part {
        Part::Value(value) => ("value", bytes(value)),
        Part::Span((offset, value)) => ("spans", json!({"offset": offset, "value": bytes(value)})),
        Part::Field { name, value, deadline } => {
            let mut field = json!({"name": bytes(name), "value": bytes(value)});
            if let Some(deadline) = deadline {
                field["expires_at"] = deadline.0.into();
            }
            ("fields", field)
        }
        Part::Member(name) => ("members", bytes(name)),
        Part::Scored((name, it)) => ("scores", json!({"member": bytes(name), "score": score(*it)})),
        Part::Splice(Splice { index, removed, items }) => {
            let items: Vec<Value> = items.iter().map(|item| bytes(item)).collect();
            ("splices", json!({"index": index, "remove": removed, "insert": items}))
        }
        Part::Entry((entry, fields)) => {
            let fields: Vec<_> = fields.iter().map(|(name, it)| [bytes(name), bytes(it)]).collect();
            ("entries", json!({"id": id(*entry), "fields": fields}))
        }
        Part::Task { id, state, payload } => {
            ("tasks", json!({"id": bytes(id), "state": state.name(), "payload": bytes(payload)}))
        }
        Part::Removed(name) => ("removed", bytes(name)),
        Part::RemovedEntry(entry) => ("removed", id(*entry).into()),
    }
}

fn id(Id { ms, sequence }: Id) -> String {
    format!("{ms}-{sequence}")
}

/// JSON has no number for infinity.
fn score(score: Score) -> Value {
    match score.get() {
        number if number.is_finite() => number.into(),
        number if number > 0.0 => "inf".into(),
        _ => "-inf".into(),
    }
}
