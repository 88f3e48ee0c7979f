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

/// A well-formed request of a few short strings, found in one pass. Most requests are such.
pub(crate) struct ShortRequest {
    spans: [(u32, u32); SHORT_STRINGS_MAX],
    count: usize,
    /// Where the next request begins.
    pub(crate) end: usize,
}

/// Why no [`ShortRequest`] is there.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum NotShort {
    /// Further bytes may make it one.
    Unfinished,
    Other,
}

impl Limits {
    /// For bytes that were checked before.
    pub(crate) const NONE: Limits = Limits {
        strings_max: usize::MAX,
        string_bytes_max: usize::MAX,
        request_bytes_max: usize::MAX,
        skipped_bytes_max: usize::MAX,
    };
}

impl RequestReader {
    /// Whether it has taken nothing of the next request.
    pub(crate) fn is_between_requests(&self) -> bool {
        self.left == 0 && self.searched == 0
    }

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
        if self.is_between_requests() {
            match ShortRequest::find(input, 0, limits) {
                Ok(request) => {
                    return Ok(Some(request.words(&input.split_to(request.end).freeze())));
                }
                // It stays whole, so that it can begin a run. To read its few headers again costs little.
                Err(NotShort::Unfinished) => return Ok(None),
                Err(NotShort::Other) => {}
            }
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

impl ShortRequest {
    /// The request that begins at a place of the input.
    #[inline]
    pub(crate) fn find(input: &[u8], start: usize, limits: &Limits) -> Result<Self, NotShort> {
        let (count, mut at) = short_header(input, start, b'*')?;
        if !(1..=SHORT_STRINGS_MAX.min(limits.strings_max)).contains(&count) {
            return Err(NotShort::Other);
        }
        let mut spans = [(0, 0); SHORT_STRINGS_MAX];
        for span in &mut spans[..count] {
            let (length, first) = short_header(input, at, b'$')?;
            at = first + length + 2;
            match input.get(at - 2..at) {
                _ if length > limits.string_bytes_max => return Err(NotShort::Other),
                Some(b"\r\n") => *span = (first as u32, (at - 2) as u32),
                Some(_) => return Err(NotShort::Other),
                None => return Err(NotShort::Unfinished),
            }
        }
        let fits = at - start <= limits.request_bytes_max && u32::try_from(at).is_ok();
        if fits { Ok(ShortRequest { spans, count, end: at }) } else { Err(NotShort::Other) }
    }

    /// Where each word begins and ends in the input.
    pub(crate) fn spans(&self) -> &[(u32, u32)] {
        &self.spans[..self.count]
    }

    /// Its words, as slices of the input that it was found in.
    pub(crate) fn words(&self, input: &Bytes) -> Vec<Bytes> {
        self.spans()
            .iter()
            .map(|(start, end)| input.slice(*start as usize..*end as usize))
            .collect()
    }
}

/// The number in a line such as `$16`, if it has at most four digits, and where the next line begins.
#[inline]
fn short_header(input: &[u8], at: usize, kind: u8) -> Result<(usize, usize), NotShort> {
    let digit = |byte: u8| usize::from(byte - b'0');
    let line = &input[at..];
    if line.first().ok_or(NotShort::Unfinished)? != &kind {
        return Err(NotShort::Other);
    }
    if let [_, only @ b'0'..=b'9', b'\r', b'\n', ..] = *line {
        return Ok((digit(only), at + 4));
    }
    let (mut number, mut end) = (0, 1);
    while end < 5
        && let Some(next @ b'0'..=b'9') = line.get(end)
    {
        (number, end) = (10 * number + digit(*next), end + 1);
    }
    match line[end..] {
        [b'\r', b'\n', ..] if end > 1 && line[1] != b'0' => Ok((number, at + end + 2)),
        [] | [b'\r'] => Err(NotShort::Unfinished),
        _ => Err(NotShort::Other),
    }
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
