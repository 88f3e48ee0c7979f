//! Decodes values from bytes that arrive in pieces. Memory grows with those bytes, never with an announced length.

use std::borrow::Cow;
use std::io;

use bytes::Bytes;

use crate::framing::{RespLine, TYPE_BYTES};
use crate::{LINE_BYTES_MAX, no_resp};

/// The longest string that Redis takes by default.
const STRING_BYTES_MAX: usize = 512 << 20;
/// The memory that one value may take with all its parts.
const VALUE_BYTES_MAX: u64 = 4 << 30;

/// A value of RESP3, which includes those of RESP2.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Resp3Value {
    /// Any null.
    #[default]
    Null,
    /// A simple string.
    Simple(Bytes),
    /// A bulk string.
    Bulk(Bytes),
    /// A simple error or a bulk error.
    Error(ErrorReply),
    /// An integer.
    Integer(i64),
    /// An array.
    Array(Vec<Resp3Value>),
    /// A map, in the order of the wire.
    Map(Vec<(Resp3Value, Resp3Value)>),
    /// A message that answers no request. The first item is its kind.
    Push(Vec<Resp3Value>),
    /// A set, a double, a boolean, a big number or a verbatim string. No caller reads their contents.
    Other,
}

/// The text of an error reply, as the server has sent it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorReply(pub(crate) Bytes);

/// The state between two pieces of input. After an error, the position in the input is lost.
#[derive(Debug)]
pub struct RespDecoder {
    depth_max: usize,
    /// The aggregates that lack items, outermost first.
    open: Vec<Aggregate>,
    /// The string whose bytes are arriving. Without one, a line is arriving.
    string: Option<Announced>,
    /// The bytes of that string or line so far.
    partial: Vec<u8>,
    /// The memory of the finished parts of the current value.
    held_bytes: u64,
}

#[derive(Debug)]
struct Aggregate {
    items: Vec<Resp3Value>,
    count: usize,
    finish: fn(Vec<Resp3Value>) -> Resp3Value,
}

#[derive(Clone, Copy, Debug)]
struct Announced {
    length: usize,
    finish: fn(Bytes) -> Resp3Value,
}

impl Resp3Value {
    /// Whether it is the simple string `OK`.
    pub fn is_ok(&self) -> bool {
        matches!(self, Resp3Value::Simple(text) if text == "OK")
    }
}

impl ErrorReply {
    /// The first word, such as `MOVED`.
    pub fn code(&self) -> Cow<'_, str> {
        self.part(0).unwrap_or_default()
    }

    /// The text after the first word.
    pub fn details(&self) -> Cow<'_, str> {
        self.part(1).unwrap_or_default()
    }

    fn part(&self, place: usize) -> Option<Cow<'_, str>> {
        self.0.splitn(2, |byte| *byte == b' ').nth(place).map(String::from_utf8_lossy)
    }
}

impl RespDecoder {
    /// A decoder that refuses more than `depth_max` aggregates within each other.
    pub fn new(depth_max: usize) -> Self {
        Self { depth_max, open: Vec::new(), string: None, partial: Vec::new(), held_bytes: 0 }
    }

    /// Takes bytes from `input` up to the end of the next value. Returns none if it has taken all, and needs more.
    ///
    /// # Errors
    /// If the input is not RESP, or is beyond a limit.
    pub fn decode(&mut self, input: &mut &[u8]) -> io::Result<Option<Resp3Value>> {
        while !input.is_empty() {
            let part = match self.string {
                Some(string) => self.continue_string(string, input)?,
                None => self.continue_line(input)?,
            };
            if self.held_bytes > VALUE_BYTES_MAX {
                return Err(no_resp());
            }
            if let Some(value) = part.and_then(|part| self.add(part)) {
                self.held_bytes = 0;
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    fn continue_string(
        &mut self,
        Announced { length, finish }: Announced,
        input: &mut &[u8],
    ) -> io::Result<Option<Resp3Value>> {
        let missing = length + 2 - self.partial.len();
        let piece = take(input, missing.min(input.len()));
        if self.partial.capacity() - self.partial.len() < piece.len() {
            self.partial.reserve_exact(self.partial.len().clamp(piece.len(), missing));
        }
        self.partial.extend_from_slice(piece);
        if piece.len() < missing {
            return Ok(None);
        }
        if !self.partial.ends_with(b"\r\n") {
            return Err(no_resp());
        }
        let mut text = std::mem::take(&mut self.partial);
        text.truncate(length);
        self.string = None;
        self.held_bytes += length as u64;
        Ok(Some(finish(text.into())))
    }

    fn continue_line(&mut self, input: &mut &[u8]) -> io::Result<Option<Resp3Value>> {
        let end = input.iter().position(|byte| *byte == b'\n');
        let piece = take(input, end.map_or(input.len(), |end| end + 1));
        let bytes_max = match self.partial.first().or(piece.first()) {
            // A server sends empty lines while it prepares a snapshot.
            Some(b'\n') => return Ok(None),
            // An error may quote an argument.
            Some(b'-') => STRING_BYTES_MAX,
            Some(first) if TYPE_BYTES.contains(first) => LINE_BYTES_MAX as usize,
            // Another protocol may never end the line.
            _ => return Err(no_resp()),
        };
        if self.partial.len() + piece.len() > bytes_max {
            return Err(no_resp());
        }
        if end.is_some() && self.partial.is_empty() {
            return self.begin(piece);
        }
        self.partial.extend_from_slice(piece);
        if end.is_none() {
            return Ok(None);
        }
        let line = std::mem::take(&mut self.partial);
        self.begin(&line)
    }

    /// Begins a value with its first line. Returns the value if nothing follows that line.
    fn begin(&mut self, line: &[u8]) -> io::Result<Option<Resp3Value>> {
        self.held_bytes += (line.len() + size_of::<Resp3Value>()) as u64;
        let error = |text| Resp3Value::Error(ErrorReply(text));
        let line = line.strip_suffix(b"\r\n").and_then(RespLine::parse).ok_or_else(no_resp)?;
        match line {
            RespLine::Simple(text) => Ok(Some(Resp3Value::Simple(Bytes::copy_from_slice(text)))),
            RespLine::Error(text) => Ok(Some(error(Bytes::copy_from_slice(text)))),
            RespLine::Integer(number) => Ok(Some(Resp3Value::Integer(number))),
            RespLine::Null => Ok(Some(Resp3Value::Null)),
            RespLine::Scalar => Ok(Some(Resp3Value::Other)),
            RespLine::Bulk(length) => self.begin_string(length, Resp3Value::Bulk),
            RespLine::BulkError(length) => self.begin_string(length, error),
            RespLine::Verbatim(length) => self.begin_string(length, |_| Resp3Value::Other),
            RespLine::Array(count) => self.begin_aggregate(count, Resp3Value::Array),
            RespLine::Push(count) => self.begin_aggregate(count, Resp3Value::Push),
            RespLine::Set(count) => self.begin_aggregate(count, |_| Resp3Value::Other),
            RespLine::Map(pairs) => self.begin_aggregate(pairs.saturating_mul(2), map),
            RespLine::Attributes(pairs) => {
                let count = pairs.saturating_mul(2).saturating_add(1);
                self.begin_aggregate(count, |mut items| items.pop().unwrap_or_default())
            }
        }
    }

    fn begin_string(
        &mut self,
        length: usize,
        finish: fn(Bytes) -> Resp3Value,
    ) -> io::Result<Option<Resp3Value>> {
        if length > STRING_BYTES_MAX {
            return Err(no_resp());
        }
        self.string = Some(Announced { length, finish });
        Ok(None)
    }

    fn begin_aggregate(
        &mut self,
        count: usize,
        finish: fn(Vec<Resp3Value>) -> Resp3Value,
    ) -> io::Result<Option<Resp3Value>> {
        if self.open.len() >= self.depth_max {
            return Err(no_resp());
        }
        if count == 0 {
            return Ok(Some(finish(Vec::new())));
        }
        self.open.push(Aggregate { items: Vec::new(), count, finish });
        Ok(None)
    }

    /// Adds a finished part to its aggregate. Returns the outermost value if that is finished too.
    fn add(&mut self, mut part: Resp3Value) -> Option<Resp3Value> {
        while let Some(aggregate) = self.open.last_mut() {
            aggregate.items.push(part);
            let whole = self.open.pop_if(|it| it.items.len() == it.count)?;
            part = (whole.finish)(whole.items);
        }
        Some(part)
    }
}

fn take<'a>(input: &mut &'a [u8], count: usize) -> &'a [u8] {
    let (taken, rest) = input.split_at(count);
    *input = rest;
    taken
}

fn map(items: Vec<Resp3Value>) -> Resp3Value {
    let mut items = items.into_iter();
    Resp3Value::Map(std::iter::from_fn(|| items.next().zip(items.next())).collect())
}

#[cfg(test)]
mod tests {
    use super::Resp3Value::{Array, Bulk, Error, Integer, Map, Null, Other, Push, Simple};
    use super::*;
    use crate::{RespValue, read_frame};

    fn decode(input: &[u8], piece_bytes: usize) -> io::Result<Vec<Resp3Value>> {
        let (mut decoder, mut values) = (RespDecoder::new(3), Vec::new());
        for mut piece in input.chunks(piece_bytes) {
            while let Some(value) = decoder.decode(&mut piece)? {
                values.push(value);
            }
        }
        Ok(values)
    }

    #[test]
    fn each_type_is_decoded_from_pieces_of_any_size() {
        let (input, expected): (String, Vec<_>) = [
            ("+OK\r\n", Simple("OK".into())),
            ("\n:-7\r\n", Integer(-7)),
            ("$4\r\na\r\nb\r\n", Bulk("a\r\nb".into())),
            ("$0\r\n\r\n", Bulk("".into())),
            ("-ERR no\r\n", Error(ErrorReply("ERR no".into()))),
            ("!6\r\nERR\r\nx\r\n", Error(ErrorReply("ERR\r\nx".into()))),
            ("*3\r\n_\r\n$-1\r\n*-1\r\n", Array(vec![Null; 3])),
            ("%1\r\n:1\r\n*1\r\n*0\r\n", Map(vec![(Integer(1), Array(vec![Array(vec![])]))])),
            (">2\r\n+kind\r\n_\r\n", Push(vec![Simple("kind".into()), Null])),
            ("|1\r\n+ttl\r\n:1\r\n:2\r\n", Integer(2)),
            ("*5\r\n,1.5\r\n#t\r\n(9\r\n=5\r\ntxt:a\r\n~1\r\n:1\r\n", Array(vec![Other; 5])),
        ]
        .into_iter()
        .collect();
        for piece_bytes in 1..=input.len() {
            assert_eq!(decode(input.as_bytes(), piece_bytes).unwrap(), expected, "{piece_bytes}");
        }
    }

    #[test]
    fn malformed_input_and_input_beyond_a_limit_are_refused() {
        let endless = "+".repeat(LINE_BYTES_MAX as usize + 1);
        let deep = "*1\r\n%1\r\n~1\r\n>1\r\n";
        for input in
            ["\0", "+OK\n", ":x\r\n", "$1\r\nabc", "%-1\r\n", "$536870913\r\n", deep, &endless]
        {
            for piece_bytes in [1, input.len()] {
                assert!(decode(input.as_bytes(), piece_bytes).is_err(), "{input:.20}");
            }
        }
        let mut decoder = RespDecoder { held_bytes: VALUE_BYTES_MAX, ..RespDecoder::new(1) };
        assert!(decoder.decode(&mut &b"_\r\n"[..]).is_err());
    }

    #[test]
    fn an_announced_length_takes_no_memory() {
        let mut decoder = RespDecoder::new(1);
        let mut input = &b"%9223372036854775807\r\n$536870912\r\nabc"[..];
        assert_eq!(decoder.decode(&mut input).unwrap(), None);
        assert!(decoder.open[0].items.capacity() + decoder.partial.capacity() < 100);
    }

    #[test]
    fn an_error_has_a_code_and_details_of_any_length() {
        let long = "x ".repeat(LINE_BYTES_MAX as usize);
        for (text, details) in [("ERR".into(), ""), (format!("ERR {long}"), &long)] {
            let values = decode(format!("-{text}\r\n").as_bytes(), 1000).unwrap();
            let [Error(error)] = &values[..] else { panic!("it is one error") };
            assert!(error.code() == "ERR" && error.details() == details);
        }
    }

    #[test]
    fn a_blocking_read_takes_one_value_in_resp2_and_no_byte_more() {
        let mut input = &b"*2\r\n+a\r\n$1\r\nb\r\n%0\r\n"[..];
        let texts = ["a", "b"].map(|text| RespValue::Text(text.into()));
        assert_eq!(read_frame(&mut input).unwrap(), RespValue::Array(texts.into()));
        assert_eq!(input, b"%0\r\n");
        assert_eq!(read_frame(&mut input).unwrap_err().kind(), io::ErrorKind::InvalidData);
        let cut = read_frame(&mut &b"$2\r\na"[..]);
        assert_eq!(cut.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }
}
