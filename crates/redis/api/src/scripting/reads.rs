//! The undeclared keys that a script has read, on their way to the node of a client that tracks keys.
//!
//! They stand before the script's reply: `|`, their number, and each as a bulk string. No reply begins with that byte.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::SortedSet;

use crate::resp::encoded::Token;
use crate::resp::value::{Resp, Value};

/// The most bytes of keys that one call reports.
const BYTES_MAX: usize = 256 << 10;
/// What each key counts beside its bytes.
const KEY_OVERHEAD_BYTES: usize = 16;

/// What a running script has read so far.
#[derive(Default)]
pub(super) struct Reads {
    keys: SortedSet<Bytes>,
    bytes: usize,
}

/// What a script has reported.
pub(crate) enum Report {
    Keys(Vec<Bytes>),
    TooMany,
}

impl Reads {
    pub(super) fn add(&mut self, key: &Bytes, declared: &[Bytes]) {
        if self.keys.is_empty() {
            // The declared keys are tracked anyway, and do not count for the limit.
            self.keys.extend(declared.iter().cloned());
        }
        if self.bytes <= BYTES_MAX && self.keys.insert(key.clone()) {
            self.bytes += key.len() + KEY_OVERHEAD_BYTES;
        }
    }

    /// The reply, behind a report if there are undeclared keys.
    pub(super) fn before(mut self, declared: &[Bytes], reply: Bytes) -> Bytes {
        if self.bytes > BYTES_MAX {
            return [&b"|-1\r\n"[..], &reply[..]].concat().into();
        }
        for key in declared {
            self.keys.remove(key);
        }
        if self.keys.is_empty() {
            return reply;
        }
        let mut all = BytesMut::from(format!("|{}\r\n", self.keys.len()).as_bytes());
        self.keys.into_iter().for_each(|key| Value::Bulk(key).encode(Resp::V3, &mut all));
        all.put_slice(&reply);
        all.freeze()
    }
}

impl Report {
    /// Takes the report off a reply, if that has one.
    pub(crate) fn take(reply: &mut Value) -> Option<Report> {
        let Value::Encoded(encoded) = reply else { return None };
        let mut rest = &encoded[..];
        let head = Token::take(&mut rest).filter(|it| it.kind == b'|')?;
        let key = |_| Some(encoded.slice_ref(Token::take(&mut rest)?.body?));
        let report = match head.count() {
            Some(count) => Report::Keys((0..count).map(key).collect::<Option<_>>()?),
            None => Report::TooMany,
        };
        *encoded = encoded.slice_ref(rest);
        Some(report)
    }
}
