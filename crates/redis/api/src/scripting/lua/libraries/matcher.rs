//! The patterns of Lua 5.1 (reference manual, section 5.4.1), matched by backtracking.
//!
//! Lua's own matcher can't be stopped, and a short pattern can keep it busy for years. This one counts its steps and its depth.

use std::ops::Range;

use mlua::Lua;

use super::super::errors::raised;
use super::super::meter::Meter;

const CAPTURES_MAX: usize = 32;
/// How many repetitions and captures a pattern may have to go back to.
const DEPTH_MAX: usize = 200;

/// A part of the text that a pattern has put in parentheses.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Capture {
    /// It begins here, and has no end yet.
    Open(usize),
    Text(Range<usize>),
    /// `()`
    Position(usize),
}

/// The place in the text behind a match, if there is one.
type End = mlua::Result<Option<usize>>;

pub(super) struct Matcher<'a> {
    pub(super) lua: &'a Lua,
    pub(super) meter: &'a Meter,
    pub(super) text: &'a [u8],
    /// Those of the last match.
    pub(super) captures: Vec<Capture>,
}

impl Matcher<'_> {
    /// The first match that begins at a place or, unless it is anchored, behind it.
    pub(super) fn search(
        &mut self,
        from: usize,
        pattern: &[u8],
        is_anchored: bool,
    ) -> mlua::Result<Option<Range<usize>>> {
        for start in (from..=self.text.len()).take(if is_anchored { 1 } else { usize::MAX }) {
            self.captures.clear();
            if let Some(end) = self.here(start, pattern, 0)? {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    fn here(&mut self, mut at: usize, mut pattern: &[u8], depth: usize) -> End {
        if depth > DEPTH_MAX {
            return Err(raised(self.lua, "pattern too complex"));
        }
        loop {
            self.meter.step(1)?;
            let (end, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', rest @ ..] => {
                    return self.open(Capture::Position(at), at, rest, depth);
                }
                [b'(', rest @ ..] => return self.open(Capture::Open(at), at, rest, depth),
                [b')', rest @ ..] => return self.close(at, rest, depth),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return Err(raised(self.lua, "unbalanced pattern")),
                [b'%', b'f', rest @ ..] => self.frontier(at, rest)?,
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.repeated(at, *digit)?, rest),
                _ => match self.class(pattern)? {
                    (class, [count @ (b'?' | b'*' | b'+' | b'-'), rest @ ..]) => {
                        return self.several(at, class, *count, rest, depth);
                    }
                    (class, rest) => (self.is_at(at, class)?.then_some(at + 1), rest),
                },
            };
            let Some(end) = end else { return Ok(None) };
            (at, pattern) = (end, rest);
        }
    }

    /// Splits a pattern behind its first character class.
    fn class<'p>(&self, pattern: &'p [u8]) -> mlua::Result<(&'p [u8], &'p [u8])> {
        let length = match pattern {
            [b'%'] => return Err(raised(self.lua, "malformed pattern (ends with '%')")),
            [b'%', ..] => 2,
            [b'[', rest @ ..] => {
                // The first member may be `]`.
                let mut at = 1 + usize::from(rest.first() == Some(&b'^'));
                loop {
                    at += if pattern.get(at) == Some(&b'%') { 2 } else { 1 };
                    match pattern.get(at) {
                        None => return Err(raised(self.lua, "malformed pattern (missing ']')")),
                        Some(b']') => break at + 1,
                        Some(_) => {}
                    }
                }
            }
            _ => 1,
        };
        self.meter.step(length).map(|()| pattern.split_at(length))
    }

    fn is_at(&self, at: usize, class: &[u8]) -> mlua::Result<bool> {
        self.meter.step(class.len())?;
        Ok(self.text.get(at).is_some_and(|byte| is_in_class(*byte, class)))
    }

    /// A class with `?`, `*`, `+` or `-`, and the rest of the pattern.
    fn several(&mut self, at: usize, class: &[u8], count: u8, rest: &[u8], depth: usize) -> End {
        let mut end = at;
        if count == b'-' {
            loop {
                let found = self.here(end, rest, depth + 1)?;
                if found.is_some() || !self.is_at(end, class)? {
                    return Ok(found);
                }
                end += 1;
            }
        }
        while (count != b'?' || end == at) && self.is_at(end, class)? {
            end += 1;
        }
        for end in (at + usize::from(count == b'+')..=end).rev() {
            if let Some(found) = self.here(end, rest, depth + 1)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn open(&mut self, capture: Capture, at: usize, rest: &[u8], depth: usize) -> End {
        if self.captures.len() == CAPTURES_MAX {
            return Err(raised(self.lua, "too many captures"));
        }
        self.captures.push(capture);
        let found = self.here(at, rest, depth + 1)?;
        if found.is_none() {
            self.captures.pop();
        }
        Ok(found)
    }

    fn close(&mut self, at: usize, rest: &[u8], depth: usize) -> End {
        let open =
            self.captures.iter().enumerate().rev().find_map(|(place, capture)| match capture {
                Capture::Open(start) => Some((place, *start)),
                _ => None,
            });
        let (place, start) = open.ok_or_else(|| raised(self.lua, "invalid pattern capture"))?;
        self.captures[place] = Capture::Text(start..at);
        let found = self.here(at, rest, depth + 1)?;
        if found.is_none() {
            self.captures[place] = Capture::Open(start);
        }
        Ok(found)
    }

    /// `%b()`
    fn balanced(&self, at: usize, open: u8, close: u8) -> End {
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut depth = 1;
        for (place, byte) in self.text.iter().enumerate().skip(at + 1) {
            self.meter.step(1)?;
            depth += if *byte == close { -1 } else { i64::from(*byte == open) };
            if depth == 0 {
                return Ok(Some(place + 1));
            }
        }
        Ok(None)
    }

    /// `%f[set]`: the place at which the text enters the set. Returns the rest of the pattern too.
    fn frontier<'p>(
        &self,
        at: usize,
        pattern: &'p [u8],
    ) -> mlua::Result<(Option<usize>, &'p [u8])> {
        if pattern.first() != Some(&b'[') {
            return Err(raised(self.lua, "missing '[' after '%f' in pattern"));
        }
        let (set, rest) = self.class(pattern)?;
        let is_in = |at: usize| is_in_class(self.text.get(at).copied().unwrap_or(0), set);
        Ok(((!is_in(at.wrapping_sub(1)) && is_in(at)).then_some(at), rest))
    }

    /// `%1`: the same bytes as an earlier capture.
    fn repeated(&self, at: usize, digit: u8) -> End {
        match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
            Some(Capture::Text(range)) => {
                self.meter.step(range.len() / 16)?;
                let is_same = self.text[at..].starts_with(&self.text[range.clone()]);
                Ok(is_same.then_some(at + range.len()))
            }
            Some(Capture::Position(_)) => Ok(None),
            _ => Err(raised(self.lua, "invalid capture index")),
        }
    }
}

fn is_in_class(byte: u8, class: &[u8]) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => is_named(byte, *letter),
        [b'[', b'^', members @ .., b']'] => !is_in_set(byte, members),
        [b'[', members @ .., b']'] => is_in_set(byte, members),
        _ => class == [byte],
    }
}

fn is_in_set(byte: u8, mut members: &[u8]) -> bool {
    loop {
        let (is_in, rest) = match members {
            [] => return false,
            [b'%', letter, rest @ ..] => (is_named(byte, *letter), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
        if is_in {
            return true;
        }
        members = rest;
    }
}

/// Whether a byte is in the class that `%` and a letter stand for. A capital stands for the complement.
fn is_named(byte: u8, letter: u8) -> bool {
    let is_in = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return byte == letter,
    };
    is_in != letter.is_ascii_uppercase()
}
