//! Replies that are in RESP already, as those of scripts are.

use bytes::{BufMut, BytesMut};

/// A scalar, or the head of an aggregate.
pub(crate) struct Token<'a> {
    /// The byte that tells its type.
    pub(crate) kind: u8,
    /// The rest of its first line.
    pub(crate) line: &'a [u8],
    /// The bytes behind that line, if it is a string with a length.
    pub(crate) body: Option<&'a [u8]>,
}

impl<'a> Token<'a> {
    /// Takes the next token off some bytes. None if they don't begin with a whole one.
    pub(crate) fn take(rest: &mut &'a [u8]) -> Option<Token<'a>> {
        let (&kind, tail) = rest.split_first()?;
        let (line, tail) = tail.split_at(tail.iter().position(|byte| *byte == b'\r')?);
        *rest = tail.get(2..)?;
        let mut token = Token { kind, line, body: None };
        if let (b'$' | b'=', Some(length)) = (kind, token.count()) {
            let (body, tail) = rest.split_at_checked(length)?;
            (token.body, *rest) = (Some(body), tail.get(2..)?);
        }
        Some(token)
    }

    /// The length in its first line. None for a null of RESP2.
    pub(crate) fn count(&self) -> Option<usize> {
        str::from_utf8(self.line).ok()?.parse().ok()
    }
}

/// Adds a reply in RESP3 to the output, in the forms of RESP2.
pub(super) fn put_as_resp2(mut rest: &[u8], into: &mut BytesMut) {
    use super::value::{bulk, line};
    while let Some(token) = Token::take(&mut rest) {
        match (token.kind, token.body) {
            // Its first bytes tell its format.
            (b'=', Some(text)) => bulk(into, text.get(4..).unwrap_or_default()),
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
