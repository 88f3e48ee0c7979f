//! Writes a string that comes as spans. LZF compresses the zeros between them, to 3 bytes for 264.

use super::{put_number, put_string};
use crate::Element;

/// The first byte of a compressed string.
const COMPRESSED: u8 = 0xc3;
/// The most bytes of an LZF literal.
const LITERAL_MAX: usize = 32;
/// The fewest and the most bytes that a long LZF reference stands for.
const REFERENCE_MIN: u64 = 9;
const REFERENCE_MAX: u64 = 264;

/// What must be known of such a string before its first byte is written.
#[derive(Clone, Debug, Default)]
pub(super) struct Spans {
    length: u64,
    /// The offset behind the last span, and the compressed size up to there.
    end: u64,
    compressed_bytes: u64,
}

impl Spans {
    pub(super) fn add(&mut self, part: &[Element]) {
        for element in part {
            match element {
                Element::Length(length) => self.length = self.length.max(*length),
                Element::Span { offset, bytes } => {
                    self.compressed_bytes +=
                        compressed_zeros(advance(&mut self.end, *offset, bytes));
                    self.compressed_bytes +=
                        (bytes.len() + bytes.len().div_ceil(LITERAL_MAX)) as u64;
                }
                _ => {}
            }
        }
    }

    pub(super) fn put_head(&self, into: &mut Vec<u8>) {
        if let Some(bytes) = self.compressed_size() {
            into.push(COMPRESSED);
            put_number(into, bytes);
        }
        put_number(into, self.length);
    }

    /// `written` is the offset behind the spans of the earlier parts.
    pub(super) fn put_part(&self, part: &[Element], written: &mut u64, into: &mut Vec<u8>) {
        for element in part {
            let Element::Span { offset, bytes } = element else { continue };
            self.put_zeros(advance(written, *offset, bytes), into);
            match self.compressed_size() {
                Some(_) => put_literals(bytes, into),
                None => into.extend_from_slice(bytes),
            }
        }
    }

    pub(super) fn put_tail(&self, into: &mut Vec<u8>) {
        self.put_zeros(self.length.saturating_sub(self.end), into);
    }

    /// None if compression saves nothing.
    fn compressed_size(&self) -> Option<u64> {
        let bytes = self.compressed_bytes + compressed_zeros(self.length.saturating_sub(self.end));
        (bytes < self.length).then_some(bytes)
    }

    fn put_zeros(&self, count: u64, into: &mut Vec<u8>) {
        if self.compressed_size().is_none() {
            return into.resize(into.len() + count as usize, 0);
        }
        let (literal, repeated) = divide_zeros(count);
        let reference = |length: u64| [0xe0, (length - REFERENCE_MIN) as u8, 0];
        put_literals(&[0; LITERAL_MAX][..literal as usize], into);
        into.extend(reference(REFERENCE_MAX).repeat((repeated / REFERENCE_MAX) as usize));
        if let rest @ 1.. = repeated % REFERENCE_MAX {
            into.extend(reference(rest));
        }
    }
}

/// Writes the length of a string and some spans, each with its distance from the one before.
pub(super) fn put_listed(length: u64, spans: &[Element], into: &mut Vec<u8>) {
    put_number(into, length);
    put_number(into, spans.len() as u64);
    let mut end = 0;
    for span in spans {
        let Element::Span { offset, bytes } = span else { continue };
        put_number(into, advance(&mut end, *offset, bytes));
        put_string(into, bytes);
    }
}

/// Moves `end` behind a span, and returns the number of zeros before the span.
fn advance(end: &mut u64, offset: u64, bytes: &[u8]) -> u64 {
    offset.saturating_sub(std::mem::replace(end, offset + bytes.len() as u64))
}

/// How many zeros of a run are written as a literal, and how many as references to the byte before.
fn divide_zeros(count: u64) -> (u64, u64) {
    let rest = count.saturating_sub(1) % REFERENCE_MAX;
    let literal = count.min(if rest < REFERENCE_MIN { 1 + rest } else { 1 });
    (literal, count - literal)
}

fn compressed_zeros(count: u64) -> u64 {
    let (literal, repeated) = divide_zeros(count);
    literal + u64::from(literal > 0) + 3 * repeated.div_ceil(REFERENCE_MAX)
}

fn put_literals(bytes: &[u8], into: &mut Vec<u8>) {
    for literal in bytes.chunks(LITERAL_MAX) {
        into.push(literal.len() as u8 - 1);
        into.extend_from_slice(literal);
    }
}
