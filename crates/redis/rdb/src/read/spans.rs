//! Reads a long string as its length and its spans, in bounded memory.

use super::input::{Input, STEP_BYTES};
use super::{Visit, lzf};
use crate::{Element, Error};

/// Reads a string that is stored as it is.
pub(super) fn plain<E: From<Error>>(
    input: &mut Input,
    length: u64,
    visit: Visit<E>,
) -> Result<(), E> {
    visit(Element::Length(length))?;
    for offset in (0..length).step_by(STEP_BYTES) {
        let bytes = input.bytes((length - offset).min(STEP_BYTES as u64))?;
        Element::spans(offset, &bytes).try_for_each(&mut *visit)?;
    }
    Ok(())
}

/// Reads a string of `length` bytes that was compressed to `unread` bytes. Long runs of zeros are not expanded.
pub(super) fn compressed<E: From<Error>>(
    input: &mut Input,
    mut unread: u64,
    length: u64,
    visit: Visit<E>,
) -> Result<(), E> {
    visit(Element::Length(length))?;
    let (mut tokens, mut window) = (Vec::new(), Window::default());
    while unread > 0 {
        let step = unread.min(STEP_BYTES as u64);
        tokens.extend(input.bytes(step)?);
        unread -= step;
        let mut rest = &tokens[..];
        while let Some(token) = lzf::Token::take(&mut rest) {
            if token.length() as u64 > length - window.end {
                return Err(lzf::DAMAGED.into());
            }
            window.add(token, visit)?;
        }
        tokens = rest.to_vec();
    }
    if !tokens.is_empty() || window.end != length {
        return Err(lzf::DAMAGED.into());
    }
    window.flush(visit)
}

/// Reads what [`write::part`](crate::write::part) has written.
pub(super) fn listed<E: From<Error>>(input: &mut Input, visit: Visit<E>) -> Result<(), E> {
    let (length, mut end) = (input.number()?, 0_u64);
    visit(Element::Length(length))?;
    for _ in 0..input.number()? {
        let (offset, bytes) = (end.saturating_add(input.number()?), input.string()?);
        let next = offset.checked_add(bytes.len() as u64).filter(|end| *end <= length);
        end = next.ok_or(Error::Damaged("a span ends behind its string"))?;
        visit(Element::Span { offset, bytes })?;
    }
    Ok(())
}

/// The latest bytes of a string that is being expanded.
#[derive(Default)]
struct Window {
    bytes: Vec<u8>,
    /// The offset in the string behind the last byte.
    end: u64,
    /// How many of the last bytes were not visited yet.
    unvisited: usize,
    /// How many of the last bytes are zeros.
    zeros: usize,
}

impl Window {
    fn add<E: From<Error>>(&mut self, token: lzf::Token, visit: Visit<E>) -> Result<(), E> {
        let length = token.length();
        let is_in_gap =
            self.zeros >= lzf::DISTANCE_MAX && matches!(token, lzf::Token::Reference { .. });
        if self.unvisited >= STEP_BYTES || (is_in_gap && self.unvisited > 0) {
            self.flush(visit)?;
        }
        self.end += length as u64;
        if !is_in_gap {
            token.expand(&mut self.bytes).ok_or(lzf::DAMAGED)?;
            self.unvisited += length;
            let zeros = self.bytes.iter().rev().take(length).position(|byte| *byte != 0);
            self.zeros = zeros.unwrap_or(self.zeros + length);
        }
        Ok(())
    }

    /// Visits the new bytes, and keeps only those that a reference can reach.
    fn flush<E>(&mut self, visit: Visit<E>) -> Result<(), E> {
        let new = &self.bytes[self.bytes.len() - std::mem::take(&mut self.unvisited)..];
        Element::spans(self.end - new.len() as u64, new).try_for_each(visit)?;
        self.bytes.drain(..self.bytes.len().saturating_sub(lzf::DISTANCE_MAX));
        Ok(())
    }
}
