//! `cjson`: JSON with the conventions of Lua CJSON. Strings are bytes, and need not be UTF-8.

use std::rc::Rc;

use mlua::{Lua, LuaString, Table, Value};

use super::json_settings::{self, NotFinite, Settings, SharedSettings};
use super::library::{Library, check_length, type_name};
use crate::scripting::lua::errors::raised;
use crate::scripting::lua::meter::Meter;
use crate::scripting::lua::values::{DEPTH_MAX, number, number_text, shape};

/// A table is an array, also if it is empty, if this field of its metatable is true.
const ARRAY_MARK: &str = "__is_cjson_array";
/// Bytes that have a short escape, each with the letter for it.
const ESCAPES: [(u8, u8); 8] = [
    (b'"', b'"'),
    (b'\\', b'\\'),
    (b'/', b'/'),
    (8, b'b'),
    (12, b'f'),
    (b'\n', b'n'),
    (b'\r', b'r'),
    (b'\t', b't'),
];

pub(super) fn fill(json: &Library, shared: &SharedSettings) -> mlua::Result<()> {
    json.table.raw_set("null", Value::NULL)?;
    json.table.raw_set("_NAME", "cjson")?;
    json.table.raw_set("_VERSION", "2.1.0")?;
    let settings = shared.clone();
    json.add("encode", move |lua, meter, value: Value| {
        let mut encoder = Encoder { lua, meter, settings: settings.get(), into: Vec::new() };
        encoder.value(&value, 0)?;
        lua.create_string(encoder.into)
    })?;
    let settings = shared.clone();
    json.add("decode", move |lua, meter, text: LuaString| {
        let settings = settings.get();
        let mut decoder = Decoder { lua, meter, settings, text: &text.as_bytes(), at: 0 };
        let value = decoder.value(0)?;
        if decoder.peek().is_none() { Ok(value) } else { Err(decoder.expected("the end")) }
    })?;
    json.add("new", new)?;
    json_settings::fill(json, shared)
}

/// `cjson.new`: a copy of the library with its own settings.
fn new(lua: &Lua, meter: &Rc<Meter>, (): ()) -> mlua::Result<Table> {
    meter.step(1024)?;
    let copy = Library { lua, meter, table: lua.create_table()? };
    fill(&copy, &SharedSettings::default())?;
    Ok(copy.table)
}

struct Encoder<'a> {
    lua: &'a Lua,
    meter: &'a Meter,
    settings: Settings,
    into: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        self.meter.step(8)?;
        match value {
            Value::Nil | Value::LightUserData(_) => self.into.extend(b"null"),
            Value::Boolean(flag) => self.into.extend(flag.to_string().bytes()),
            Value::String(text) => self.string(&text.as_bytes())?,
            Value::Table(_) if depth == DEPTH_MAX.min(self.settings.encode_depth_max) => {
                let text = format!("Cannot serialise, excessive nesting ({})", depth + 1);
                return Err(raised(self.lua, text));
            }
            Value::Table(table) => self.table(table, depth + 1)?,
            _ => {
                let text = self.number(value, "type not supported")?;
                self.into.extend(text.bytes());
            }
        }
        check_length(self.meter, self.into.len())
    }

    fn refuse(&self, what: &str, why: &str) -> mlua::Error {
        raised(self.lua, format!("Cannot serialise {what}: {why}"))
    }

    fn number(&self, value: &Value, why_not: &str) -> mlua::Result<String> {
        let number = number(value).ok_or_else(|| self.refuse(type_name(value), why_not))?;
        match self.settings.not_finite {
            _ if number.is_finite() => Ok(general(number, self.settings.digits)),
            NotFinite::Refused => Err(self.refuse("number", "must not be NaN or Inf")),
            NotFinite::Written => Ok(number_text(number)),
            NotFinite::Null => Ok("null".into()),
        }
    }

    fn string(&mut self, text: &[u8]) -> mlua::Result<()> {
        self.into.push(b'"');
        for &byte in text {
            self.meter.step(1)?;
            match ESCAPES.iter().find(|(escaped, _)| *escaped == byte) {
                Some((_, letter)) => self.into.extend([b'\\', *letter]),
                None if byte.is_ascii_control() => {
                    self.into.extend(format!("\\u{byte:04x}").bytes())
                }
                None => self.into.push(byte),
            }
            check_length(self.meter, self.into.len())?;
        }
        self.into.push(b'"');
        Ok(())
    }

    /// The length of a table that is written as an array.
    fn array_length(&self, table: &Table) -> mlua::Result<Option<usize>> {
        if let Some(metatable) = table.metatable()
            && metatable.raw_get::<bool>(ARRAY_MARK)?
        {
            return Ok(Some(table.raw_len()));
        }
        let (count, Some(length @ 1..)) = shape(table, self.meter)? else { return Ok(None) };
        let Settings { converts_sparse, sparse_ratio, sparse_safe, .. } = self.settings;
        match sparse_ratio > 0 && length > sparse_safe.max(sparse_ratio.saturating_mul(count)) {
            false => Ok(Some(length)),
            true if converts_sparse => Ok(None),
            true => Err(self.refuse("table", "excessively sparse array")),
        }
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        if let Some(length) = self.array_length(table)? {
            self.into.push(b'[');
            for place in 1..=length {
                self.into.extend((place > 1).then_some(b','));
                self.value(&table.raw_get(place)?, depth)?;
            }
            self.into.push(b']');
            return Ok(());
        }
        self.into.push(b'{');
        let first = self.into.len();
        table.for_each(|key: Value, value: Value| {
            if self.into.len() > first {
                self.into.push(b',');
            }
            match &key {
                Value::String(key) => self.string(&key.as_bytes())?,
                _ => {
                    let key = self.number(&key, "table key must be a number or string")?;
                    self.string(key.as_bytes())?;
                }
            }
            self.into.push(b':');
            self.value(&value, depth)
        })?;
        self.into.push(b'}');
        Ok(())
    }
}

/// A finite number as `printf("%.*g")` writes it, with at least one digit.
fn general(number: f64, precision: usize) -> String {
    let trimmed = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    let text = format!("{:.*e}", precision - 1, number);
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    match exponent.parse::<i32>().unwrap_or_default() {
        exponent if (-4..precision as i32).contains(&exponent) => {
            trimmed(&format!("{:.*}", (precision as i32 - 1 - exponent) as usize, number))
        }
        exponent => format!("{}e{exponent:+03}", trimmed(digits)),
    }
}

struct Decoder<'a> {
    lua: &'a Lua,
    meter: &'a Meter,
    settings: Settings,
    text: &'a [u8],
    at: usize,
}

impl Decoder<'_> {
    /// The next byte that is no space.
    fn peek(&mut self) -> Option<u8> {
        self.at = self.text.len() - self.text[self.at..].trim_ascii_start().len();
        self.text.get(self.at).copied()
    }

    /// Takes these bytes off, if they come next.
    fn eat(&mut self, word: &[u8]) -> bool {
        self.peek();
        let is_there = self.text[self.at..].starts_with(word);
        self.at += if is_there { word.len() } else { 0 };
        is_there
    }

    fn expected(&self, what: &str) -> mlua::Error {
        let found = if self.at < self.text.len() { "invalid token" } else { "T_END" };
        raised(self.lua, format!("Expected {what} but found {found} at character {}", self.at + 1))
    }

    fn value(&mut self, depth: usize) -> mlua::Result<Value> {
        self.meter.step(8)?;
        match self.peek() {
            Some(b'[' | b'{') if depth == DEPTH_MAX.min(self.settings.decode_depth_max) => {
                let (depth, at) = (depth + 1, self.at + 1);
                let text =
                    format!("Found too many nested data structures ({depth}) at character {at}");
                Err(raised(self.lua, text))
            }
            _ if self.eat(b"[") => self.table(b"]", depth + 1),
            _ if self.eat(b"{") => self.table(b"}", depth + 1),
            _ if self.eat(b"\"") => self.string(),
            _ if self.eat(b"true") => Ok(Value::Boolean(true)),
            _ if self.eat(b"false") => Ok(Value::Boolean(false)),
            _ if self.eat(b"null") => Ok(Value::NULL),
            _ => self.number().map(Value::Number),
        }
    }

    fn number(&mut self) -> mlua::Result<f64> {
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
        let word = self.text[self.at..].split(|byte| !is_part(byte)).next().unwrap_or_default();
        let (sign, digits) = word.strip_prefix(b"-").map_or((1.0, word), |digits| (-1.0, digits));
        let is_valid = match digits {
            [b'0', next, ..] => !next.is_ascii_digit() && !next.eq_ignore_ascii_case(&b'x'),
            _ => digits.first().is_some_and(u8::is_ascii_digit),
        };
        let text = |bytes| str::from_utf8(bytes).unwrap_or_default();
        let number = match digits {
            _ if !is_valid && !self.settings.decodes_invalid_numbers => None,
            [b'0', b'x' | b'X', hex @ ..] => {
                u128::from_str_radix(text(hex), 16).ok().map(|number| sign * number as f64)
            }
            _ => text(word).parse().ok(),
        };
        let number = number.ok_or_else(|| self.expected("value"))?;
        self.at += word.len();
        Ok(number)
    }

    /// The rest of an array or object.
    fn table(&mut self, end: &[u8], depth: usize) -> mlua::Result<Value> {
        let table = self.lua.create_table()?;
        if end == b"]" && self.settings.marks_arrays {
            table.set_metatable(Some(self.lua.create_table_from([(ARRAY_MARK, true)])?))?;
        }
        let mut count = 0;
        while count > 0 || !self.eat(end) {
            count += 1;
            let key = match end {
                b"]" => Value::Integer(count),
                _ if self.eat(b"\"") => self.string()?,
                _ => return Err(self.expected("object key string")),
            };
            if end == b"}" && !self.eat(b":") {
                return Err(self.expected("colon"));
            }
            table.raw_set(key, self.value(depth)?)?;
            if self.eat(end) {
                break;
            }
            if !self.eat(b",") {
                let what = if end == b"]" { "comma or array end" } else { "comma or object end" };
                return Err(self.expected(what));
            }
        }
        Ok(Value::Table(table))
    }

    /// The rest of a string.
    fn string(&mut self) -> mlua::Result<Value> {
        let mut bytes = Vec::new();
        loop {
            self.meter.step(1)?;
            match self.text[self.at..] {
                [] => return Err(self.expected("the end of a string")),
                [b'"', ..] => break,
                [b'\\', b'u', ..] => {
                    let character = self.character().ok_or_else(|| self.expected("a character"))?;
                    bytes.extend(character.encode_utf8(&mut [0; 4]).bytes());
                }
                [b'\\', letter, ..] => {
                    let escape = ESCAPES.iter().find(|(_, known)| *known == letter);
                    bytes.push(escape.ok_or_else(|| self.expected("an escape code"))?.0);
                    self.at += 2;
                }
                [byte, ..] => {
                    bytes.push(byte);
                    self.at += 1;
                }
            }
        }
        self.at += 1;
        self.lua.create_string(bytes).map(Value::String)
    }

    /// A character as one or two `\uXXXX`.
    fn character(&mut self) -> Option<char> {
        let units = std::iter::from_fn(|| {
            let digits = self.text[self.at..].strip_prefix(b"\\u")?.get(..4)?;
            self.at += 6;
            u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
        });
        char::decode_utf16(units).next()?.ok()
    }
}
