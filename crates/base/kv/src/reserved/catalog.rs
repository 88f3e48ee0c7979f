//! The registry's catalog, as etcd clients may use it.
//!
//! A permission names keys, but only a record's value says which service it belongs to, and a check's value may hold secrets.
//!
//! | an etcd request that | also needs |
//! |---|---|
//! | reads the value of a check | to read all reserved keys |
//! | writes an instance or a check | to write the whole catalog |

use bytes::Bytes;
use prost::encoding::{DecodeContext, decode_key, skip_field};

use crate::request::{KeyRange, KeyValue, RangeEnd};

/// The first key of the catalog, and the first key after it.
const CATALOG: (&str, &str) = ("/quorate/registry/catalog/", "/quorate/registry/catalog0");
const CHECKS: (&str, &str) =
    ("/quorate/registry/catalog/check/", "/quorate/registry/catalog/check0");
/// The field of a check's record that holds its probe, with the headers and the body.
const PROBE_FIELD: u32 = 9;

/// The further keys that a user must be permitted to read, in order to read a range.
pub fn needed_to_read(range: &KeyRange) -> Option<KeyRange> {
    meets(range, CHECKS).then(super::keys)
}

/// The further keys that a user must be permitted to write, in order to write a range.
pub fn needed_to_write(range: &KeyRange) -> Option<KeyRange> {
    meets(range, CATALOG)
        .then(|| KeyRange { start: CATALOG.0.into(), end: RangeEnd::Before(CATALOG.1.into()) })
}

/// Removes the probe from the record of a check. Other keys and values stay as they are.
pub fn remove_probe(kv: &mut KeyValue) {
    if kv.key.starts_with(CHECKS.0.as_bytes())
        && let Some(value) = without_probe(&kv.value)
    {
        kv.value = value;
    }
}

/// A record is one byte for its format, and a protobuf message.
fn without_probe(record: &[u8]) -> Option<Bytes> {
    let (format, mut rest) = record.split_first()?;
    let mut kept = vec![*format];
    while !rest.is_empty() {
        let field = rest;
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
        if number != PROBE_FIELD {
            kept.extend_from_slice(&field[..field.len() - rest.len()]);
        }
    }
    Some(kept.into())
}

fn meets(range: &KeyRange, (first, after): (&str, &str)) -> bool {
    match &range.end {
        RangeEnd::Single => range.start.starts_with(first.as_bytes()),
        RangeEnd::Before(end) => range.start < after && *end > first,
        RangeEnd::Unbounded => range.start < after,
    }
}
