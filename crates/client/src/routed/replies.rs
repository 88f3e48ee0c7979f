//! Reads replies in RESP3. Each function returns none if a reply has another shape.

use std::str::FromStr;

use bytes::Bytes;
use quorate_resp_client::Resp3Value as Value;

/// A map whose names are known.
pub(super) struct Fields(Vec<(Bytes, Value)>);

impl Fields {
    pub(super) fn of(reply: Value) -> Option<Self> {
        pairs(reply).map(Fields)
    }

    /// The value of a name; nil if there is none.
    pub(super) fn take(&mut self, name: &str) -> Value {
        let field = self.0.iter_mut().find(|(known, _)| known == name);
        field.map_or(Value::Null, |(_, value)| std::mem::take(value))
    }
}

pub(super) fn ok(reply: Value) -> Option<()> {
    reply.is_ok().then_some(())
}

pub(super) fn bytes(reply: Value) -> Option<Bytes> {
    match reply {
        Value::Bulk(bytes) | Value::Simple(bytes) => Some(bytes),
        _ => None,
    }
}

pub(super) fn optional_bytes(reply: Value) -> Option<Option<Bytes>> {
    optional(reply, bytes)
}

pub(super) fn optional<T>(
    reply: Value,
    read: impl FnOnce(Value) -> Option<T>,
) -> Option<Option<T>> {
    if reply == Value::Null { Some(None) } else { read(reply).map(Some) }
}

pub(super) fn parsed<T: FromStr>(reply: Value) -> Option<T> {
    str::from_utf8(&bytes(reply)?).ok()?.parse().ok()
}

pub(super) fn number(reply: Value) -> Option<u64> {
    match reply {
        Value::Integer(number) => number.try_into().ok(),
        reply => parsed(reply),
    }
}

pub(super) fn tuple<const N: usize>(reply: Value) -> Option<[Value; N]> {
    list(reply, Some)?.try_into().ok()
}

pub(super) fn list<T>(reply: Value, read: impl FnMut(Value) -> Option<T>) -> Option<Vec<T>> {
    let Value::Array(items) = reply else { return None };
    items.into_iter().map(read).collect()
}

/// A map, or a flat array of names and values.
pub(super) fn pairs(reply: Value) -> Option<Vec<(Bytes, Value)>> {
    let pairs = match reply {
        Value::Map(pairs) => pairs,
        reply => {
            let mut items = list(reply, Some)?.into_iter();
            std::iter::from_fn(|| items.next().zip(items.next())).collect()
        }
    };
    pairs.into_iter().map(|(name, value)| Some((bytes(name)?, value))).collect()
}
