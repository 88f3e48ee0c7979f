//! Replies that are in RESP already, as those of scripts are.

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
