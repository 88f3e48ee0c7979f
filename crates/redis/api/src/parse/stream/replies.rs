//! What a client is told of commands on streams.

use quorate_redis::Reply;

use crate::answer::{self, Form};
use crate::resp::value::Value;

/// How many entries Valkey keeps in a node of its tree. Clients expect the size of that tree in `XINFO STREAM`.
const NODE_ENTRIES: u64 = 100;

const STREAM: [&str; 5] = [
    "length",
    "last-generated-id",
    "max-deleted-entry-id",
    "entries-added",
    "recorded-first-entry-id",
];

pub(super) fn range(reply: Reply) -> Value {
    if reply == Reply::Missing { Value::NullArray } else { plain(reply) }
}

pub(super) fn read(reply: Reply) -> Value {
    match attempt(reply) {
        Value::Array(_) => Value::NullArray,
        value => value,
    }
}

/// As [`read`]; but if there is no entry, an array of the ids behind which was looked.
pub(super) fn attempt(reply: Reply) -> Value {
    if let Some((key, group)) = missing_group(&reply) {
        return Value::error(format!(
            "NOGROUP No such key '{key}' or consumer group '{group}' in XREADGROUP with GROUP option"
        ));
    }
    let found = match pair(plain(reply)) {
        Ok((Value::Array(found), _)) if !found.is_empty() => found,
        Ok((_, other)) | Err(other) => return other,
    };
    let entry = |entry| match pair(entry) {
        Ok((id, Value::Null)) => Value::Array(vec![id, Value::NullArray]),
        Ok((id, fields)) => Value::Array(vec![id, fields]),
        Err(other) => other,
    };
    let streams = found.into_iter().filter_map(|stream| pair(stream).ok());
    Value::Keyed(streams.map(|(key, entries)| (key, each(entries, entry))).collect())
}

/// Of `XGROUP`.
pub(super) fn managed(reply: Reply) -> Value {
    match missing_group(&reply) {
        Some((key, group)) => {
            Value::error(format!("NOGROUP No such consumer group '{group}' for key name '{key}'"))
        }
        None => plain(reply),
    }
}

/// Of the commands on pending entries.
pub(super) fn of_group(reply: Reply) -> Value {
    match missing_group(&reply) {
        Some((key, group)) => {
            Value::error(format!("NOGROUP No such key '{key}' or consumer group '{group}'"))
        }
        None => plain(reply),
    }
}

pub(super) fn summary(reply: Reply) -> Value {
    match of_group(reply) {
        Value::Array(told) if told.first() == Some(&Value::Integer(0)) => {
            Value::Array(vec![Value::Integer(0), Value::Null, Value::Null, Value::NullArray])
        }
        value => value,
    }
}

pub(super) fn consumers(reply: Reply) -> Value {
    each(managed(reply), |consumer| named(consumer, &["name", "pending", "idle", "inactive"]))
}

pub(super) fn groups(reply: Reply) -> Value {
    let names = ["name", "consumers", "pending", "last-delivered-id", "entries-read", "lag"];
    each(plain(reply), |group| named(group, &names))
}

pub(super) fn stream(reply: Reply) -> Value {
    let names = [&STREAM[..], &["groups", "first-entry", "last-entry"]].concat();
    with_tree(named(plain(reply), &names))
}

pub(super) fn full_stream(reply: Reply) -> Value {
    let consumer =
        |consumer| named(consumer, &["name", "seen-time", "active-time", "pel-count", "pending"]);
    let group = |group| {
        let names = [
            "name",
            "last-delivered-id",
            "entries-read",
            "lag",
            "pel-count",
            "pending",
            "consumers",
        ];
        named(each_of_last(group, consumer), &names)
    };
    let names = [&STREAM[..], &["entries", "groups"]].concat();
    with_tree(named(each_of_last(plain(reply), group), &names))
}

fn plain(reply: Reply) -> Value {
    answer::value(reply, Form::Plain)
}

/// The key and the name of the group, if a reply says that there is no such group.
fn missing_group(reply: &Reply) -> Option<(String, String)> {
    let Reply::List(parts) = reply else { return None };
    let [Reply::Refused(_), Reply::Value(key), Reply::Value(group)] = &parts[..] else {
        return None;
    };
    Some((String::from_utf8_lossy(key).into(), String::from_utf8_lossy(group).into()))
}

/// The items of an array of two, or else the value as it is.
fn pair(value: Value) -> Result<(Value, Value), Value> {
    let Value::Array(items) = value else { return Err(value) };
    <[Value; 2]>::try_from(items).map(Into::into).map_err(Value::Array)
}

/// Changes each item of an array. An error stays as it is, here and below.
fn each(value: Value, change: impl Fn(Value) -> Value) -> Value {
    let Value::Array(items) = value else { return value };
    Value::Array(items.into_iter().map(change).collect())
}

/// Changes each item of the array that is the last item of an array.
fn each_of_last(mut value: Value, change: impl Fn(Value) -> Value) -> Value {
    if let Value::Array(items) = &mut value {
        let last = items.pop();
        items.extend(last.map(|last| each(last, change)));
    }
    value
}

/// A map from names to the items of an array.
fn named(value: Value, names: &[&str]) -> Value {
    let Value::Array(items) = value else { return value };
    Value::Map(names.iter().map(|name| Value::bulk(*name)).zip(items).collect())
}

/// Adds behind the length of a stream about how large its tree would be in Valkey.
fn with_tree(mut value: Value) -> Value {
    if let Value::Map(pairs) = &mut value
        && let Some((_, Value::Integer(length))) = pairs.first()
    {
        let keys = length.unsigned_abs().div_ceil(NODE_ENTRIES) as i64;
        let tree = [("radix-tree-keys", keys), ("radix-tree-nodes", keys + 1)];
        pairs.splice(1..1, tree.map(|(name, size)| (Value::bulk(name), Value::Integer(size))));
    }
    value
}
