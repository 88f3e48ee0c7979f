//! RESP2 without I/O.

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
    /// The null string or the null array.
    Null,
    /// So many bytes follow, and then the end of a line.
    Bulk(usize),
    /// So many values follow.
    Array(usize),
}

impl<'a> RespLine<'a> {
    /// Parses a line without its end; none if the line is malformed. The caller must bound the lengths.
    #[inline]
    pub fn parse(line: &'a [u8]) -> Option<Self> {
        match line {
            [b'+', text @ ..] => Some(Self::Simple(text)),
            [b'-', text @ ..] => Some(Self::Error(text)),
            [b':', digits @ ..] => decimal(digits).map(Self::Integer),
            b"$-1" | b"*-1" => Some(Self::Null),
            [b'$', digits @ ..] => decimal(digits)?.try_into().ok().map(Self::Bulk),
            [b'*', digits @ ..] => decimal(digits)?.try_into().ok().map(Self::Array),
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
