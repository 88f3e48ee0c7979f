//! The words of a request, and the numbers and errors that all parsers share.

use std::borrow::Cow;
use std::ops::Deref;
use std::time::Duration;

use bytes::Bytes;
use quorate_frontend::clock::now;
use quorate_redis::number::parse_integer;

use crate::operation::Keyed;
use crate::resp::value::ErrorText;

pub(crate) const SYNTAX: ErrorText = Cow::Borrowed("ERR syntax error");
pub(crate) const NOT_AN_INTEGER: ErrorText =
    Cow::Borrowed("ERR value is not an integer or out of range");

/// The result of a parser.
pub(crate) type Parsed<T = Keyed> = Result<T, ErrorText>;

/// A request for a known command. It has as many words as the command's arity demands.
pub(crate) struct Request<'a> {
    /// The command's name in lower case.
    pub(crate) name: &'static str,
    /// All words, beginning with the name as the client wrote it.
    pub(crate) words: &'a [Bytes],
}

impl Request<'_> {
    /// The first argument.
    pub(super) fn key(&self) -> Bytes {
        self.word(1)
    }

    pub(super) fn word(&self, at: usize) -> Bytes {
        self.words[at].clone()
    }
}

impl Deref for Request<'_> {
    type Target = [Bytes];

    fn deref(&self) -> &[Bytes] {
        self.words
    }
}

pub(crate) fn integer(text: &[u8]) -> Result<i64, ErrorText> {
    parse_integer(text).ok_or(NOT_AN_INTEGER)
}

/// A number of elements, which is not below zero.
pub(crate) fn positive(text: &[u8]) -> Result<u64, ErrorText> {
    let number = integer(text).ok().and_then(|number| u64::try_from(number).ok());
    number.ok_or("ERR value is out of range, must be positive".into())
}

/// A client's word, to be quoted in an error.
pub(crate) fn quoted(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(128)]).into_owned()
}

/// The error of a request with too few or too many words.
pub(crate) fn wrong_arity(name: &str) -> ErrorText {
    format!("ERR wrong number of arguments for '{name}' command").into()
}

/// Refuses a timeout whose end, in milliseconds since 1970, is no signed number of 64 bits.
pub(super) fn in_range(timeout: Duration) -> Result<Duration, ErrorText> {
    let end = i64::try_from(timeout.as_millis() + u128::from(now().0));
    end.map(|_| timeout).map_err(|_| "ERR timeout is out of range".into())
}

/// Whether the words are what may follow `FLUSH`.
pub(crate) fn are_flush_options(words: &[Bytes]) -> bool {
    match words {
        [] => true,
        [mode] => mode.eq_ignore_ascii_case(b"sync") || mode.eq_ignore_ascii_case(b"async"),
        _ => false,
    }
}

pub(crate) fn timeout_ms(text: &[u8]) -> Parsed<Duration> {
    let ms = parse_integer(text).ok_or("ERR timeout is not an integer or out of range")?;
    let ms = u64::try_from(ms).map_err(|_| "ERR timeout is negative")?;
    in_range(Duration::from_millis(ms))
}
