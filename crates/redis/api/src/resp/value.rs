//! What a client is sent.

use std::borrow::Cow;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_frontend::memory::SMALL_BYTES;
use quorate_redis::score::Score;

use super::encoded::Token;

/// The text of an error, with its code.
pub(crate) type ErrorText = Cow<'static, str>;

/// The version of the protocol that a connection speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resp {
    /// What every client speaks at first.
    #[default]
    V2,
    /// Has maps and its own null.
    V3,
}

/// A value in a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    /// A short text without an end of line.
    Simple(&'static str),
    /// An error: a code in capitals and a text.
    Error(Cow<'static, str>),
    Integer(i64),
    Bulk(Bytes),
    /// Bytes that are sent as they are: a part of a file, or several replies to one command.
    Raw(Bytes),
    /// A text for people.
    Text(String),
    /// Any value in the bytes of RESP3.
    Encoded(Bytes),
    Null,
    /// Where an array would be.
    NullArray,
    /// A text in RESP2.
    Number(Score),
    /// The same for a number whose digits are chosen already.
    Decimal(String),
    Array(Vec<Value>),
    /// An array in RESP2.
    Set(Vec<Value>),
    /// What is sent without a request. An array in RESP2.
    Push(Vec<Value>),
    /// An array of arrays, and in RESP2 an array of all.
    Pairs(Vec<(Value, Value)>),
    /// A map, and in RESP2 an array with an array for each key and its value.
    Keyed(Vec<(Value, Value)>),
    /// An array of keys and values in RESP2.
    Map(Vec<(Value, Value)>),
}

impl Value {
    pub(crate) const OK: Value = Value::Simple("OK");

    pub(crate) fn error(text: impl Into<Cow<'static, str>>) -> Value {
        Value::Error(text.into())
    }

    pub(crate) fn bulk(text: impl Into<String>) -> Value {
        Value::Bulk(text.into().into())
    }

    /// Adds its bytes to the output.
    pub(crate) fn encode(&self, resp: Resp, into: &mut BytesMut) {
        self.encode_with(resp, into, &mut |into, string| into.put_slice(string));
    }

    /// How many bytes [`Value::encode`] adds.
    pub(crate) fn encoded_bytes(&self, resp: Resp) -> usize {
        let (mut rest, mut bytes) = (BytesMut::new(), 0);
        self.encode_with(resp, &mut rest, &mut |rest, string| {
            bytes += rest.len() + string.len();
            rest.clear();
        });
        bytes + rest.len()
    }

    /// A bound of that, which is quick to find.
    pub(crate) fn encoded_bytes_max(&self) -> usize {
        let pair =
            |(one, other): &(Value, Value)| one.encoded_bytes_max() + other.encoded_bytes_max();
        48 + match self {
            Value::Simple(text) => text.len(),
            Value::Error(text) => text.len(),
            Value::Text(text) | Value::Decimal(text) => text.len(),
            Value::Bulk(bytes) | Value::Raw(bytes) => bytes.len(),
            // A null or a number is longer in RESP2.
            Value::Encoded(bytes) => 2 * bytes.len(),
            Value::Integer(_) | Value::Null | Value::NullArray | Value::Number(_) => 0,
            Value::Array(values) | Value::Set(values) | Value::Push(values) => {
                values.iter().map(Value::encoded_bytes_max).sum()
            }
            Value::Pairs(pairs) | Value::Keyed(pairs) | Value::Map(pairs) => {
                pairs.iter().map(pair).sum()
            }
        }
    }

    /// As [`Value::encode`], but `put` adds the strings that may be long.
    pub(crate) fn encode_with(
        &self,
        resp: Resp,
        into: &mut BytesMut,
        put: &mut dyn FnMut(&mut BytesMut, &Bytes),
    ) {
        match self {
            Value::Simple("OK") => into.put_slice(b"+OK\r\n"),
            Value::Simple(text) => line(into, b'+', text.as_bytes()),
            // An end of line in it would end the reply early.
            Value::Error(text) => line(into, b'-', text.replace(['\r', '\n'], " ").as_bytes()),
            Value::Integer(number) => number_line(into, b':', *number),
            Value::Bulk(bytes) => {
                number_line(into, b'$', bytes.len());
                put(into, bytes);
                into.put_slice(b"\r\n");
            }
            Value::Raw(bytes) => put(into, bytes),
            Value::Text(text) if resp == Resp::V2 => bulk(into, text.as_bytes()),
            Value::Text(text) => {
                number_line(into, b'=', text.len() + 4);
                into.put_slice(b"txt:");
                into.put_slice(text.as_bytes());
                into.put_slice(b"\r\n");
            }
            Value::Encoded(bytes) if resp == Resp::V2 && !is_long_resp2(bytes) => {
                put_as_resp2(bytes, into, put)
            }
            Value::Encoded(bytes) => put(into, bytes),
            Value::Null => into.put_slice(if resp == Resp::V2 { b"$-1\r\n" } else { b"_\r\n" }),
            Value::NullArray => {
                into.put_slice(if resp == Resp::V2 { b"*-1\r\n" } else { b"_\r\n" });
            }
            Value::Number(score) if resp == Resp::V2 => bulk(into, score.to_string().as_bytes()),
            Value::Number(score) => line(into, b',', score.to_string().as_bytes()),
            Value::Decimal(text) if resp == Resp::V2 => bulk(into, text.as_bytes()),
            Value::Decimal(text) => line(into, b',', text.as_bytes()),
            Value::Pairs(pairs) => {
                let is_flat = resp == Resp::V2;
                let length = if is_flat { 2 * pairs.len() } else { pairs.len() };
                number_line(into, b'*', length);
                for (one, other) in pairs {
                    if !is_flat {
                        line(into, b'*', b"2");
                    }
                    one.encode_with(resp, into, put);
                    other.encode_with(resp, into, put);
                }
            }
            Value::Array(values) | Value::Set(values) => {
                let is_set = matches!(self, Value::Set(_)) && resp == Resp::V3;
                let kind = if is_set { b'~' } else { b'*' };
                number_line(into, kind, values.len());
                values.iter().for_each(|value| value.encode_with(resp, into, put));
            }
            Value::Push(values) => {
                let kind = if resp == Resp::V2 { b'*' } else { b'>' };
                number_line(into, kind, values.len());
                values.iter().for_each(|value| value.encode_with(resp, into, put));
            }
            Value::Keyed(pairs) if resp == Resp::V2 => {
                number_line(into, b'*', pairs.len());
                for (key, value) in pairs {
                    line(into, b'*', b"2");
                    key.encode_with(resp, into, put);
                    value.encode_with(resp, into, put);
                }
            }
            Value::Map(pairs) | Value::Keyed(pairs) => {
                let (kind, length) =
                    if resp == Resp::V2 { (b'*', 2 * pairs.len()) } else { (b'%', pairs.len()) };
                number_line(into, kind, length);
                for (key, value) in pairs {
                    key.encode_with(resp, into, put);
                    value.encode_with(resp, into, put);
                }
            }
        }
    }
}

pub(crate) fn line(into: &mut BytesMut, kind: u8, text: &[u8]) {
    into.reserve(text.len() + 3);
    into.put_u8(kind);
    into.put_slice(text);
    into.put_slice(b"\r\n");
}

fn number_line(into: &mut BytesMut, kind: u8, number: impl itoa::Integer) {
    line(into, kind, itoa::Buffer::new().format(number).as_bytes());
}

pub(crate) fn bulk(into: &mut BytesMut, bytes: &[u8]) {
    // The line of the length is built from its end, and added in one piece.
    let mut head = *b"$00000000000000000000\r\n";
    let (mut start, mut rest) = (head.len() - 3, bytes.len());
    while rest > 9 {
        head[start] = b'0' + (rest % 10) as u8;
        (start, rest) = (start - 1, rest / 10);
    }
    (head[start - 1], head[start]) = (b'$', b'0' + rest as u8);
    into.extend_from_slice(&head[start - 1..]);
    into.extend_from_slice(bytes);
    into.extend_from_slice(b"\r\n");
}

/// Whether a long reply in RESP3 has the same bytes in RESP2, so that it need not be copied.
fn is_long_resp2(mut encoded: &[u8]) -> bool {
    encoded.len() > SMALL_BYTES
        && std::iter::from_fn(|| Token::take(&mut encoded)).all(|it| b"*$:+-".contains(&it.kind))
}

/// Adds a reply in RESP3 to the output, in the forms of RESP2.
fn put_as_resp2(encoded: &Bytes, into: &mut BytesMut, put: &mut dyn FnMut(&mut BytesMut, &Bytes)) {
    let mut rest = &encoded[..];
    while let Some(token) = Token::take(&mut rest) {
        match (token.kind, token.body) {
            // Its first bytes tell its format.
            (b'=', Some(text)) => bulk(into, text.get(4..).unwrap_or_default()),
            // A slice keeps the whole reply in memory, so only a string that is most of it is shared.
            (_, Some(body)) if body.len() > SMALL_BYTES.max(encoded.len() / 8 * 7) => {
                Value::Bulk(encoded.slice_ref(body)).encode_with(Resp::V2, into, put);
            }
            (_, Some(body)) => bulk(into, body),
            (b'_', _) => into.put_slice(b"$-1\r\n"),
            (b'#', _) => line(into, b':', if token.line == b"t" { b"1" } else { b"0" }),
            (b',' | b'(', _) => bulk(into, token.line),
            (b'~', _) => line(into, b'*', token.line),
            (b'%', _) => {
                let count = token.count().unwrap_or_default().saturating_mul(2);
                line(into, b'*', count.to_string().as_bytes());
            }
            (kind, _) => line(into, kind, token.line),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_version_has_its_own_form() {
        let value = Value::Array(vec![
            Value::OK,
            Value::error("ERR a\r\nb"),
            Value::Null,
            Value::Map(vec![(Value::bulk("a"), Value::Integer(-1))]),
            Value::Text("hi".into()),
        ]);
        let encoded = |resp| {
            let mut bytes = BytesMut::new();
            value.encode(resp, &mut bytes);
            String::from_utf8(bytes.to_vec()).expect("it is text")
        };
        let begin = "*5\r\n+OK\r\n-ERR a  b\r\n";
        let second = encoded(Resp::V2);
        assert_eq!(second, format!("{begin}$-1\r\n*2\r\n$1\r\na\r\n:-1\r\n$2\r\nhi\r\n"));
        let third = encoded(Resp::V3);
        assert_eq!(third, format!("{begin}_\r\n%1\r\n$1\r\na\r\n:-1\r\n=6\r\ntxt:hi\r\n"));
    }
}
