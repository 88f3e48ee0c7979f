//! Reads the maps of a history one by one, from EDN or JSON.
//!
//! JSON is EDN with colons after its keys, so one reader takes both, and knows the line of each error. Keywords and symbols
//! become strings, sets become lists, and tags are dropped. A key that is no string becomes its text.

use std::io::BufRead;

use serde_json::{Map, Value};

use super::Malformed;

/// How deep lists and maps may be nested.
pub const DEPTH_MAX: usize = 64;
/// How long one event may be.
pub const EVENT_BYTES_MAX: usize = 256 << 20;

pub(super) struct Maps<R> {
    input: R,
    line: u64,
    /// How many bytes were read since the last event ended.
    event_bytes: usize,
    place: Place,
    token: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Start,
    InSequence,
    /// The history is one list, which this byte ends.
    InList(u8),
}

impl<R: BufRead> Maps<R> {
    pub(super) fn new(input: R) -> Self {
        Maps { input, line: 1, event_bytes: 0, place: Place::Start, token: Vec::new() }
    }

    /// The next map, and the line in which it begins.
    pub(super) fn next(&mut self) -> Result<Option<(u64, Value)>, Malformed> {
        self.event_bytes = 0;
        loop {
            match (self.place, self.skip_blanks()?) {
                (Place::Start, Some(0xef)) => drop(self.word()?),
                (Place::Start, Some(open @ (b'[' | b'('))) => {
                    self.advance()?;
                    self.place = Place::InList(closing(open));
                }
                (Place::Start, _) => self.place = Place::InSequence,
                (Place::InSequence, None) => return Ok(None),
                (Place::InList(end), next) if next == Some(end) => {
                    self.advance()?;
                    self.place = Place::InSequence;
                }
                (Place::InList(end), None) => return self.expected(&quoted(end)),
                (_, Some(b'{' | b'#')) => {
                    let line = self.line;
                    match self.value(0)? {
                        Some(map @ Value::Object(_)) => return Ok(Some((line, map))),
                        Some(other) => return self.error(super::expected("a map", &other)),
                        None => {}
                    }
                }
                _ => return self.expected("an operation, which is a map in `{` and `}`"),
            }
        }
    }

    /// The next value; `None` for one that `#_` discards.
    fn value(&mut self, depth: usize) -> Result<Option<Value>, Malformed> {
        if depth > DEPTH_MAX {
            return self.error(format!("expected at most {DEPTH_MAX} levels of nesting"));
        }
        Ok(Some(match self.skip_blanks()? {
            Some(b'{') => self.map(depth)?,
            Some(open @ (b'[' | b'(')) => Value::Array(self.items(closing(open), depth)?),
            Some(b'"') => Value::String(self.string()?),
            Some(b'#') => {
                self.advance()?;
                match self.peek()? {
                    Some(b'{') => Value::Array(self.items(b'}', depth)?),
                    Some(b'_') => {
                        self.advance()?;
                        return self.value(depth + 1).map(|_| None);
                    }
                    // ##Inf and ##NaN.
                    Some(b'#') => Value::String(self.word()?),
                    _ => return self.word().and_then(|_| self.value(depth + 1)),
                }
            }
            Some(b']' | b')' | b'}') | None => return self.expected("a value"),
            Some(_) => atom(self.word()?),
        }))
    }

    /// Reads from an opening bracket to `end`.
    fn items(&mut self, end: u8, depth: usize) -> Result<Vec<Value>, Malformed> {
        let (mut items, began) = (Vec::new(), self.line);
        self.advance()?;
        loop {
            match self.skip_blanks()? {
                Some(next) if next == end => return self.advance().map(|()| items),
                Some(b']' | b')' | b'}') | None => {
                    let what = format!("{} for the bracket of line {began}", quoted(end));
                    return self.expected(&what);
                }
                Some(_) => items.extend(self.value(depth + 1)?),
            }
        }
    }

    fn map(&mut self, depth: usize) -> Result<Value, Malformed> {
        let (mut map, began) = (Map::new(), self.line);
        self.advance()?;
        loop {
            let key = match self.skip_blanks()? {
                Some(b'}') => return self.advance().map(|()| Value::Object(map)),
                // No history has a map as a key. This is the next event.
                Some(b']' | b')' | b'{') | None => {
                    return self.expected(&format!("`}}` for the map of line {began}"));
                }
                Some(b'"') => self.string_key()?,
                Some(_) => match self.value(depth + 1)? {
                    Some(Value::String(key)) => key,
                    // Each level of such keys would double the backslashes of the text.
                    Some(key) if has_map(&key) => {
                        return self.error("expected a key without a map in it".into());
                    }
                    Some(key) => key.to_string(),
                    None => continue,
                },
            };
            let value = loop {
                if let Some(value) = self.value(depth + 1)? {
                    break value;
                }
            };
            map.insert(key, value);
        }
    }

    /// A string, and JSON's colon after it. If the colon begins an EDN keyword instead, the rest is read as a symbol.
    fn string_key(&mut self) -> Result<String, Malformed> {
        let key = self.string()?;
        if self.skip_blanks()? == Some(b':') {
            self.advance()?;
        }
        Ok(key)
    }

    fn string(&mut self) -> Result<String, Malformed> {
        let began = self.line;
        self.token.clear();
        self.take()?;
        let mut has_escapes = false;
        loop {
            match self.take()? {
                Some(b'"') => break,
                Some(b'\\') => has_escapes = self.take()?.is_some(),
                Some(_) => {}
                None => return self.expected(&format!("`\"` for the string of line {began}")),
            }
        }
        let text = String::from_utf8_lossy(&self.token);
        if !has_escapes {
            return Ok(text[1..text.len() - 1].into());
        }
        // EDN has JSON's escapes, and also takes control characters as they are.
        let mut json = String::with_capacity(text.len());
        for character in text.chars() {
            match character < ' ' {
                true => json += &format!("\\u{:04x}", u32::from(character)),
                false => json.push(character),
            }
        }
        serde_json::from_str(&json)
            .or_else(|_| self.error("expected valid escapes in the string".into()))
    }

    /// A keyword, symbol, number, character or tag.
    fn word(&mut self) -> Result<String, Malformed> {
        self.token.clear();
        while let Some(byte) = self.peek()?
            && (self.token == b"\\" || !(is_blank(byte) || b"{}[]()\";".contains(&byte)))
        {
            self.take()?;
        }
        Ok(String::from_utf8_lossy(&self.token).into())
    }

    /// Skips white space, commas and comments, and returns the next byte.
    fn skip_blanks(&mut self) -> Result<Option<u8>, Malformed> {
        let mut is_comment = false;
        while let Some(byte) = self.peek()? {
            is_comment = (is_comment || byte == b';') && byte != b'\n';
            if !is_comment && !is_blank(byte) {
                return Ok(Some(byte));
            }
            self.advance()?;
        }
        Ok(None)
    }

    fn peek(&mut self) -> Result<Option<u8>, Malformed> {
        match self.input.fill_buf().map(|bytes| bytes.first().copied()) {
            Ok(byte) => Ok(byte),
            Err(error) => self.error(format!("cannot read on: {error}")),
        }
    }

    /// Adds the next byte to the token.
    fn take(&mut self) -> Result<Option<u8>, Malformed> {
        let byte = self.peek()?;
        self.token.extend(byte);
        self.advance().map(|()| byte)
    }

    fn advance(&mut self) -> Result<(), Malformed> {
        let Some(byte) = self.peek()? else { return Ok(()) };
        self.input.consume(1);
        self.line += u64::from(byte == b'\n');
        self.event_bytes += 1;
        if self.event_bytes > EVENT_BYTES_MAX {
            return self
                .error(format!("expected an event of at most {} MiB", EVENT_BYTES_MAX >> 20));
        }
        Ok(())
    }

    fn expected<T>(&mut self, what: &str) -> Result<T, Malformed> {
        let found = self.peek()?.map_or("the end of the file".into(), quoted);
        self.error(format!("expected {what}, found {found}"))
    }

    fn error<T>(&self, what: String) -> Result<T, Malformed> {
        Err(Malformed { line: self.line, what })
    }
}

fn atom(mut word: String) -> Value {
    let digits = word.strip_suffix('N').unwrap_or(&word);
    if let Ok(number) =
        digits.parse::<u64>().map(Value::from).or(digits.parse::<i64>().map(Value::from))
    {
        return number;
    }
    match word.as_str() {
        "nil" | "null" => Value::Null,
        "true" => Value::Bool(true),
        "false" => Value::Bool(false),
        _ => {
            if word.starts_with(':') {
                word.remove(0);
            }
            Value::String(word)
        }
    }
}

fn has_map(value: &Value) -> bool {
    value.is_object() || value.as_array().is_some_and(|items| items.iter().any(has_map))
}

fn is_blank(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte == b','
}

fn closing(open: u8) -> u8 {
    if open == b'(' { b')' } else { b']' }
}

fn quoted(byte: u8) -> String {
    format!("`{}`", byte.escape_ascii())
}
