//! The lines of RESP2 and RESP3, without I/O.

use std::io::Write;

/// The line with which a value begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RespLine<'a> {
    /// A simple string.
    Simple(&'a [u8]),
    /// An error reply.
    Error(&'a [u8]),
    /// An integer.
    Integer(i64),
    /// The null string, the null array, or the null of RESP3.
    Null,
    /// So many bytes follow, and then the end of a line.
    Bulk(usize),
    /// So many values follow.
    Array(usize),
    /// So many pairs of values follow.
    Map(usize),
    /// So many values follow, in no order.
    Set(usize),
    /// So many values follow, which answer no request.
    Push(usize),
    /// So many pairs of values follow, and then the value that they describe.
    Attributes(usize),
    /// As `Bulk`, for an error reply.
    BulkError(usize),
    /// As `Bulk`, for a text that begins with its format.
    Verbatim(usize),
    /// A double, a boolean or a big number.
    Scalar,
}

/// The bytes with which a [`RespLine`] may begin.
pub(crate) const TYPE_BYTES: &[u8] = b"+-:$*_%~>|!=,#(";

impl<'a> RespLine<'a> {
    /// Parses a line without its end; none if the line is malformed. The caller must bound the lengths.
    #[inline]
    pub fn parse(line: &'a [u8]) -> Option<Self> {
        match line {
            [b'+', text @ ..] => Some(Self::Simple(text)),
            [b'-', text @ ..] => Some(Self::Error(text)),
            [b':', digits @ ..] => decimal(digits).map(Self::Integer),
            b"$-1" | b"*-1" | b"_" => Some(Self::Null),
            [b'$', digits @ ..] => length(digits).map(Self::Bulk),
            [b'*', digits @ ..] => length(digits).map(Self::Array),
            [b'%', digits @ ..] => length(digits).map(Self::Map),
            [b'~', digits @ ..] => length(digits).map(Self::Set),
            [b'>', digits @ ..] => length(digits).map(Self::Push),
            [b'|', digits @ ..] => length(digits).map(Self::Attributes),
            [b'!', digits @ ..] => length(digits).map(Self::BulkError),
            [b'=', digits @ ..] => length(digits).map(Self::Verbatim),
            b"#t" | b"#f" | [b',' | b'(', _, ..] => Some(Self::Scalar),
            _ => None,
        }
    }
}

/// Appends a command.
pub fn put_command<W: AsRef<[u8]>>(words: &[W], out: &mut Vec<u8>) {
    let room = "a vector has room for any command";
    write!(out, "*{}\r\n", words.len()).expect(room);
    for word in words.iter().map(W::as_ref) {
        write!(out, "${}\r\n", word.len()).expect(room);
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

#[inline]
pub(crate) fn decimal(digits: &[u8]) -> Option<i64> {
    str::from_utf8(digits).ok()?.parse().ok()
}

#[inline]
fn length(digits: &[u8]) -> Option<usize> {
    decimal(digits)?.try_into().ok()
}
