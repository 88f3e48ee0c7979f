//! Tells the hits of a read from its misses, by its reply. So each is counted once, by the node that has the client.
//!
//! A reply does not say whether a key or only its element is missing. Both are misses here; Redis has the second as a hit.

use bytes::Bytes;

use crate::commands::spec::{Flag, Keys, Spec};
use crate::resp::value::Value;

/// How a command answers that it has found nothing.
#[derive(Clone, Copy)]
pub(super) enum Lookup {
    /// With a null.
    Null,
    /// With a null, a zero or nothing, or a list of only these.
    Empty,
    /// With a null for each missing key.
    EachNull,
    /// With the number of the keys that exist.
    Count,
    /// With -2.
    TimeLeft,
    /// With the type `none`.
    Type,
    /// With an empty last page.
    Page,
}

impl Lookup {
    /// None if the command is no lookup.
    pub(super) fn of(spec: &Spec) -> Option<Lookup> {
        Some(match spec.name {
            "get" | "getdel" | "getex" | "getset" | "hget" | "lindex" | "lpos" | "zrank"
            | "zrevrank" | "zscore" | "object|freq" | "object|idletime" => Lookup::Null,
            "mget" => Lookup::EachNull,
            "exists" | "touch" => Lookup::Count,
            "ttl" | "pttl" | "expiretime" | "pexpiretime" => Lookup::TimeLeft,
            "type" => Lookup::Type,
            "hscan" | "sscan" | "zscan" => Lookup::Page,
            // Their replies do not tell, and Redis does not count the last.
            "bitfield_ro" | "bitpos" | "getbit" | "memory|usage" => return None,
            _ if spec.is(Flag::ReadOnly) && spec.keys != Keys::None && !spec.is_call() => {
                Lookup::Empty
            }
            _ => return None,
        })
    }

    /// The hits and the misses of a request.
    pub(super) fn count(self, words: &[Bytes], reply: &Value) -> (u64, u64) {
        let keys = words.len() as u64 - 1;
        let is_miss = match (self, reply) {
            (_, Value::Error(text)) => return (text.starts_with("WRONGTYPE").into(), 0),
            (_, Value::Raw(_)) => return (0, 0),
            (Lookup::EachNull, Value::Array(values)) => {
                let misses = values.iter().filter(|value| matches!(value, Value::Null)).count();
                return (keys.saturating_sub(misses as u64), misses as u64);
            }
            (Lookup::Count, Value::Integer(found)) => {
                return (found.unsigned_abs(), keys.saturating_sub(found.unsigned_abs()));
            }
            (Lookup::TimeLeft, _) => *reply == Value::Integer(-2),
            (Lookup::Type, _) => *reply == Value::Simple("none"),
            (Lookup::Page, Value::Array(parts)) => {
                matches!(&parts[..], [Value::Bulk(cursor), Value::Array(page)] if cursor == "0" && page.is_empty())
            }
            (Lookup::Empty, Value::Bulk(bytes)) => bytes.is_empty(),
            (Lookup::Empty, Value::Array(values) | Value::Set(values)) => {
                values.iter().all(is_nothing)
            }
            (Lookup::Empty, Value::Map(pairs) | Value::Pairs(pairs)) => pairs.is_empty(),
            (Lookup::Empty, _) => is_nothing(reply),
            _ => matches!(reply, Value::Null | Value::NullArray),
        };
        ((!is_miss).into(), is_miss.into())
    }
}

/// A field that is missing has the time -2.
fn is_nothing(value: &Value) -> bool {
    matches!(value, Value::Null | Value::NullArray | Value::Integer(0 | -2))
}
