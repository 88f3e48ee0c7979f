//! Takes requests off the bytes that a client has sent.
//!
//! A request is an array of strings, or a line of words ([`inline`](super::inline)). It may arrive in any pieces: the reader
//! remembers what it has taken, so its work is linear in the request.

use std::mem::size_of;

use bytes::{Buf, Bytes, BytesMut};
use quorate_redis::large::overhead_bytes;

use super::inline;

/// The longest line: of a request of words, or of a length.
const LINE_BYTES_MAX: usize = 64 << 10;

/// The most strings of a request that is taken in one pass.
const SHORT_STRINGS_MAX: usize = 8;

/// What a client may send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    /// The most strings of a request.
    pub(crate) strings_max: usize,
    /// The longest string, in bytes.
    pub(crate) string_bytes_max: usize,
    /// The longest request, in bytes of its strings and their [overhead](overhead_bytes).
    pub(crate) request_bytes_max: usize,
    /// A request beyond those two limits is skipped, if no string is longer than this. Otherwise the connection ends.
    pub(crate) skipped_bytes_max: usize,
}

/// Why the bytes are no request. Unless it was skipped, what follows can't be read either, so the connection ends.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProtocolError {
    #[error("invalid multibulk length")]
    Count,
    #[error("invalid bulk length")]
    Length,
    #[error("expected '$', got '{0}'")]
    NoLength(char),
    #[error("a string does not end with CRLF")]
    NoEnd,
    #[error("too big mbulk count string")]
    LongCount,
    #[error("too big bulk count string")]
    LongLength,
    #[error("too big inline request")]
    LongLine,
    #[error("unbalanced quotes in request")]
    Quotes,
    /// A request was too long. This is its first word. The next request can be read.
    #[error("the request is too long")]
    Skipped(Bytes),
}

/// Reads one request after the other.
#[derive(Debug, Default)]
pub(crate) struct RequestReader {
    /// How many strings of the present request are still to come.
    left: usize,
    strings: Vec<Bytes>,
    /// The length of the next string, once it is known.
    length: Option<usize>,
    /// The bytes of the strings that were taken.
    bytes: usize,
    /// How much of the input was searched for the end of a line.
    searched: usize,
    /// Whether the present request is too long, so that its bytes are dropped as they arrive.
    is_skipping: bool,
}

impl RequestReader {
    /// The memory that the unfinished request takes beside the input.
    pub(crate) fn memory(&self) -> usize {
        self.bytes + self.strings.capacity() * size_of::<Bytes>()
    }

    /// How many bytes the input must have for the string that is arriving; 0 between strings.
    pub(crate) fn awaited_bytes(&self) -> usize {
        self.length.filter(|_| !self.is_skipping).map_or(0, |length| length + 2)
    }

    /// The next request, if it is there from its first byte to its last. Empty requests are skipped.
    pub(crate) fn next(
        &mut self,
        input: &mut BytesMut,
        limits: &Limits,
    ) -> Result<Option<Vec<Bytes>>, ProtocolError> {
        if self.left == 0
            && self.searched == 0
            && let Some(request) = take_short(input, limits)
        {
            return Ok(Some(request));
        }
        loop {
            if self.left == 0 {
                match input.first() {
                    None => return Ok(None),
                    Some(b'*') => {
                        let read = |line: &[u8]| count(&line[1..], limits.strings_max);
                        let Some(count) = self.line(input, ProtocolError::LongCount, read)? else {
                            return Ok(None);
                        };
                        self.left = count;
                        continue;
                    }
                    Some(_) => {
                        let read = |line: &[u8]| inline::words(line).ok_or(ProtocolError::Quotes);
                        let Some(words) = self.line(input, ProtocolError::LongLine, read)? else {
                            return Ok(None);
                        };
                        if words.is_empty() {
                            continue;
                        }
                        return Ok(Some(words));
                    }
                }
            }
            if !self.take_string(input, limits)? {
                return Ok(None);
            }
            if self.left == 0 {
                self.bytes = 0;
                let mut strings = std::mem::take(&mut self.strings);
                if std::mem::take(&mut self.is_skipping) {
                    return Err(ProtocolError::Skipped(strings.pop().unwrap_or_default()));
                }
                return Ok(Some(strings));
            }
        }
    }

    /// Takes the next string of a request, if it is all there.
    fn take_string(
        &mut self,
        input: &mut BytesMut,
        limits: &Limits,
    ) -> Result<bool, ProtocolError> {
        let mut length = match self.length {
            Some(length) => length,
            None => {
                if let Some(other) = input.first().filter(|byte| **byte != b'$') {
                    return Err(ProtocolError::NoLength(char::from(*other)));
                }
                let read = |line: &[u8]| {
                    let length = number(&line[1..]).filter(|it| *it <= limits.skipped_bytes_max);
                    length.ok_or(ProtocolError::Length)
                };
                let Some(length) = self.line(input, ProtocolError::LongLength, read)? else {
                    return Ok(false);
                };
                let overhead = overhead_bytes(self.strings.len() as u64 + 1);
                if length > limits.string_bytes_max
                    || self.bytes + length + overhead > limits.request_bytes_max
                {
                    let name = self.strings.first().filter(|name| name.len() <= LINE_BYTES_MAX);
                    self.strings = Vec::from_iter(name.map(|name| Bytes::copy_from_slice(name)));
                    (self.is_skipping, self.bytes) = (true, 0);
                }
                *self.length.insert(length)
            }
        };
        if self.is_skipping {
            let dropped = length.min(input.len());
            input.advance(dropped);
            length -= dropped;
            self.length = Some(length);
        }
        if input.len() < length + 2 {
            return Ok(false);
        }
        if input[length..length + 2] != *b"\r\n" {
            return Err(ProtocolError::NoEnd);
        }
        if !self.is_skipping {
            self.strings.push(input.split_to(length).freeze());
        }
        input.advance(2);
        self.bytes += length;
        self.left -= 1;
        self.length = None;
        Ok(true)
    }

    /// Takes a line, if it is all there. Returns what `read` makes of it without its end.
    fn line<T>(
        &mut self,
        input: &mut BytesMut,
        too_long: ProtocolError,
        read: impl FnOnce(&[u8]) -> Result<T, ProtocolError>,
    ) -> Result<Option<T>, ProtocolError> {
        let Some(end) = input[self.searched..].iter().position(|byte| *byte == b'\n') else {
            self.searched = input.len();
            return if input.len() > LINE_BYTES_MAX { Err(too_long) } else { Ok(None) };
        };
        let end = std::mem::take(&mut self.searched) + end;
        let line = &input[..end];
        let found = read(line.strip_suffix(b"\r").unwrap_or(line));
        input.advance(end + 1);
        found.map(Some)
    }
}

/// Takes a well-formed request of a few short strings in one pass, if it is all there. Most requests are such.
fn take_short(input: &mut BytesMut, limits: &Limits) -> Option<Vec<Bytes>> {
    let (count, mut at) = short_header(input, 0, b'*')?;
    let mut spans = [(0_usize, 0_usize); SHORT_STRINGS_MAX];
    let spans = spans.get_mut(..count).filter(|_| (1..=limits.strings_max).contains(&count))?;
    for span in spans.iter_mut() {
        let (length, start) = short_header(input, at, b'$')?;
        at = start + length + 2;
        if length > limits.string_bytes_max || !matches!(input.get(at - 2..at)?, b"\r\n") {
            return None;
        }
        *span = (start, at - 2);
    }
    if at > limits.request_bytes_max {
        return None;
    }
    let (&(last_start, last_end), others) = spans.split_last()?;
    let (mut whole, mut strings) = (input.split_to(at).freeze(), Vec::with_capacity(count));
    for &(start, end) in others {
        // A static string has no count of references to update.
        strings.push(match &whole[start..end] {
            b"GET" => Bytes::from_static(b"GET"),
            b"SET" => Bytes::from_static(b"SET"),
            _ => whole.slice(start..end),
        });
    }
    whole.truncate(last_end);
    whole.advance(last_start);
    strings.push(whole);
    Some(strings)
}

/// The number in a line such as `$16`, if it has at most four digits, and where the next line begins.
fn short_header(input: &[u8], at: usize, kind: u8) -> Option<(usize, usize)> {
    let (first, rest) = input.get(at..)?.split_first()?;
    let (mut number, mut digits) = (0_usize, 0_usize);
    while digits < 4 && rest.get(digits)?.is_ascii_digit() {
        number = 10 * number + usize::from(rest[digits] - b'0');
        digits += 1;
    }
    let is_canonical = digits == 1 || (digits > 1 && rest[0] != b'0');
    let is_ended = matches!(rest[digits..], [b'\r', b'\n', ..]);
    (*first == kind && is_canonical && is_ended).then_some((number, at + digits + 3))
}

/// The number of strings. Clients may send 0 or -1, which means nothing.
fn count(text: &[u8], max: usize) -> Result<usize, ProtocolError> {
    if text == b"-1" {
        return Ok(0);
    }
    number(text).filter(|count| *count <= max).ok_or(ProtocolError::Count)
}

fn number(text: &[u8]) -> Option<usize> {
    quorate_redis::number::parse_integer(text).and_then(|number| usize::try_from(number).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        strings_max: 4,
        string_bytes_max: 10,
        request_bytes_max: 20,
        skipped_bytes_max: 15,
    };

    /// All requests in some bytes that arrive in pieces of a length, and the error that ends them.
    fn requests(bytes: &str, piece: usize) -> (Vec<Vec<String>>, Option<ProtocolError>) {
        let (mut reader, mut input) = (RequestReader::default(), BytesMut::new());
        let mut found = Vec::new();
        for piece in bytes.as_bytes().chunks(piece) {
            input.extend_from_slice(piece);
            loop {
                match reader.next(&mut input, &LIMITS) {
                    Ok(None) => break,
                    Ok(Some(strings)) => {
                        let text = |bytes: Bytes| String::from_utf8_lossy(&bytes).into_owned();
                        found.push(strings.into_iter().map(text).collect());
                    }
                    Err(ProtocolError::Skipped(name)) => {
                        found.push(vec![format!("no {}", name.escape_ascii())])
                    }
                    Err(error) => return (found, Some(error)),
                }
            }
        }
        (found, None)
    }

    #[test]
    fn requests_arrive_in_any_pieces() {
        let bytes = "*2\r\n$3\r\nGET\r\n$1\r\na\r\n\r\n*0\r\n*-1\r\nset a 'b c'\n*1\r\n$0\r\n\r\n";
        let expected = [vec!["GET", "a"], vec!["set", "a", "b c"], vec![""]];
        for piece in 1..bytes.len() {
            let (found, error) = requests(bytes, piece);
            assert_eq!(
                (found, error),
                (
                    expected
                        .iter()
                        .map(|it| it.iter().map(|it| it.to_string()).collect())
                        .collect(),
                    None
                ),
                "{piece}"
            );
        }
    }

    #[test]
    fn a_request_that_is_too_long_is_skipped_to_its_end() {
        let long_string = "*3\r\n$1\r\na\r\n$12\r\nQUIT\r\nQUIT\r\n\r\n$1\r\nx\r\n";
        let long_request = "*3\r\n$1\r\nb\r\n$10\r\n0123456789\r\n$10\r\n0123456789\r\n";
        let bytes = format!("{long_string}{long_request}PING\r\n");
        for piece in 1..=bytes.len() {
            let (found, error) = requests(&bytes, piece);
            assert_eq!((found.concat().join(",").as_str(), error), ("no a,no b,PING", None));
        }
    }

    #[test]
    fn what_is_malformed_or_too_long_is_refused() {
        for (bytes, error) in [
            ("*5\r\n", ProtocolError::Count),
            ("*x\r\n", ProtocolError::Count),
            ("*1\r\n$16\r\n", ProtocolError::Length),
            ("*1\r\n$-1\r\n", ProtocolError::Length),
            ("*1\r\nGET\r\n", ProtocolError::NoLength('G')),
            ("*1\r\n$1\r\nab\r\n", ProtocolError::NoEnd),
            ("get 'a\r\n", ProtocolError::Quotes),
        ] {
            assert_eq!(requests(bytes, bytes.len()), (vec![], Some(error)), "{bytes}");
        }
        let (_, error) = requests(&"x".repeat(100_000), 1000);
        assert_eq!(error, Some(ProtocolError::LongLine));
    }
}
