//! LZF, with which Redis compresses strings: runs of plain bytes, and references to bytes that came before.

use crate::Error;

/// How far back a reference reaches.
pub(super) const DISTANCE_MAX: usize = 8192;
pub(super) const DAMAGED: Error = Error::Damaged("a compressed string can't be expanded");

/// The unit of a compressed string.
#[derive(Clone, Copy)]
pub(super) enum Token<'a> {
    Literal(&'a [u8]),
    Reference { distance: usize, length: usize },
}

impl<'a> Token<'a> {
    /// Takes a token off the front. Takes nothing if the token is cut short.
    pub(super) fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        let reference = |control: u8, more: u8, low: u8| Token::Reference {
            distance: (usize::from(control & 0x1f) << 8 | usize::from(low)) + 1,
            length: usize::from(control >> 5) + usize::from(more) + 2,
        };
        let (token, rest) = match *bytes {
            [control @ ..0x20, rest @ ..] => {
                let (literal, rest) = rest.split_at_checked(usize::from(*control) + 1)?;
                (Token::Literal(literal), rest)
            }
            [control @ 0x20..0xe0, low, rest @ ..] => (reference(*control, 0, *low), rest),
            [control @ 0xe0..=0xff, more, low, rest @ ..] => {
                (reference(*control, *more, *low), rest)
            }
            _ => return None,
        };
        *bytes = rest;
        Some(token)
    }

    /// How many bytes it stands for.
    pub(super) fn length(self) -> usize {
        match self {
            Token::Literal(bytes) => bytes.len(),
            Token::Reference { length, .. } => length,
        }
    }

    /// Appends these bytes. None if a reference reaches too far back.
    pub(super) fn expand(self, plain: &mut Vec<u8>) -> Option<()> {
        match self {
            Token::Literal(bytes) => plain.extend_from_slice(bytes),
            Token::Reference { distance, length } => {
                let (start, end) = (plain.len().checked_sub(distance)?, plain.len() + length);
                // A reference may reach into the bytes that it makes. They repeat then.
                while plain.len() < end {
                    let count = (plain.len() - start).min(end - plain.len());
                    plain.extend_from_within(start..start + count);
                }
            }
        }
        Some(())
    }
}

/// The bytes that were compressed. There must be `length` of them.
pub(super) fn expand(mut compressed: &[u8], length: usize) -> Result<Vec<u8>, Error> {
    let mut plain = Vec::new();
    while !compressed.is_empty() && plain.len() <= length {
        Token::take(&mut compressed).and_then(|token| token.expand(&mut plain)).ok_or(DAMAGED)?;
    }
    if plain.len() == length { Ok(plain) } else { Err(DAMAGED) }
}
