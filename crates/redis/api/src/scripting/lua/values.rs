//! Replies as values of Lua, and values of Lua as replies.

use bytes::{Bytes, BytesMut};
use mlua::{IntoLua, Lua, Table, Value};
use quorate_redis::command::VALUE_BYTES_MAX;

use super::meter::{Abort, Meter};
use crate::resp::encoded::Token;
use crate::resp::value::{self as resp, ErrorText, Resp, bulk, line};

/// How deep tables may lie in each other where Rust walks them.
pub(super) const DEPTH_MAX: usize = 128;

/// The number that a value is, if it is one.
pub(super) fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

/// The shortest text that stands for a number.
pub(super) fn number_text(number: f64) -> String {
    match number.abs() {
        0.0 => "0".into(),
        size if size.is_nan() => "nan".into(),
        size if size.is_infinite() || (1e-6..1e19).contains(&size) => number.to_string(),
        size if size < 1.0 => format!("{number:e}"),
        _ => format!("{number:e}").replace('e', "e+"),
    }
}

/// A table with one field.
pub(super) fn tagged(lua: &Lua, tag: &str, value: impl IntoLua) -> mlua::Result<Value> {
    lua.create_table_from([(tag, value)]).map(Value::Table)
}

/// A reply as a script gets it. Each element of an array is freed once Lua has its copy.
pub(super) fn from_reply(
    lua: &Lua,
    reply: resp::Value,
    resp: Resp,
    meter: &Meter,
) -> mlua::Result<Value> {
    match reply {
        resp::Value::Bulk(text) => {
            meter.step(8).and_then(|()| lua.create_string(&text).map(Value::String))
        }
        resp::Value::Array(elements) => {
            let table = lua.create_table_with_capacity(elements.len(), 0)?;
            for (place, element) in (1_usize..).zip(elements) {
                table.raw_set(place, from_reply(lua, element, resp, meter)?)?;
            }
            Ok(Value::Table(table))
        }
        reply => {
            let mut encoded = BytesMut::new();
            reply.encode(resp, &mut encoded);
            drop(reply);
            from_resp(lua, &mut &encoded[..], meter)
        }
    }
}

/// Takes a reply off bytes that this node has encoded.
fn from_resp(lua: &Lua, rest: &mut &[u8], meter: &Meter) -> mlua::Result<Value> {
    meter.step(8)?;
    let token = Token::take(rest).ok_or_else(|| mlua::Error::runtime("a reply is cut short"))?;
    let number = || str::from_utf8(token.line).ok().and_then(|text| text.parse::<f64>().ok());
    match (token.kind, token.body) {
        (b'=', Some(text)) => {
            lua.create_string(text.get(4..).unwrap_or_default()).map(Value::String)
        }
        (_, Some(body)) => lua.create_string(body).map(Value::String),
        (b'+', _) => tagged(lua, "ok", lua.create_string(token.line)?),
        (b'-', _) => tagged(lua, "err", lua.create_string(token.line)?),
        (b':', _) => number().into_lua(lua),
        (b',', _) => tagged(lua, "double", number()),
        (b'#', _) => Ok(Value::Boolean(token.line == b"t")),
        (b'_', _) => Ok(Value::Nil),
        (kind, _) => {
            let Some(count) = token.count() else { return Ok(Value::Boolean(false)) };
            let table = lua.create_table_with_capacity(if kind == b'*' { count } else { 0 }, 0)?;
            for place in 1..=count {
                let first = from_resp(lua, rest, meter)?;
                match kind {
                    b'%' => table.raw_set(first, from_resp(lua, rest, meter)?)?,
                    b'~' => table.raw_set(first, true)?,
                    _ => table.raw_set(place, first)?,
                }
            }
            match kind {
                b'%' => tagged(lua, "map", table),
                b'~' => tagged(lua, "set", table),
                _ => Ok(Value::Table(table)),
            }
        }
    }
}

/// What a script has returned, in RESP3. `resp` is the version that the script has chosen.
pub(super) fn to_resp3(value: &Value, resp: Resp, meter: &Meter) -> mlua::Result<Bytes> {
    // One string of the greatest length fits.
    let bytes_max = meter.total_bytes_max() + 1024;
    let mut writer = Writer { into: BytesMut::new(), bytes_max, resp, meter };
    writer.value(value, 0)?;
    Ok(writer.into.freeze())
}

struct Writer<'a> {
    into: BytesMut,
    bytes_max: usize,
    resp: Resp,
    meter: &'a Meter,
}

impl Writer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        self.meter.step(8)?;
        match value {
            Value::String(text) => bulk(&mut self.into, &text.as_bytes()),
            Value::Integer(number) => self.head(b':', number),
            // What does not fit is the lowest integer, as in Redis on x86.
            Value::Number(number) if number.abs() < i64::MAX as f64 => {
                self.head(b':', *number as i64)
            }
            Value::Number(_) => self.head(b':', i64::MIN),
            Value::Boolean(flag) if self.resp == Resp::V3 => {
                self.head(b'#', if *flag { 't' } else { 'f' });
            }
            Value::Boolean(true) => self.head(b':', 1),
            Value::Table(_) if depth == DEPTH_MAX => return Err(self.meter.abort(Abort::Reply)),
            Value::Table(table) => self.table(table, depth + 1)?,
            _ => self.head(b'_', ""),
        }
        let room = self.bytes_max.checked_sub(self.into.len());
        let room = room.ok_or_else(|| self.meter.abort(Abort::Reply))?;
        if self.into.len() > VALUE_BYTES_MAX {
            // Each growth would copy the reply. Pages that stay unused take no memory.
            self.into.reserve(room);
        }
        Ok(())
    }

    fn head(&mut self, kind: u8, text: impl ToString) {
        line(&mut self.into, kind, text.to_string().as_bytes());
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        for (tag, kind) in [("err", b'-'), ("ok", b'+'), ("big_number", b'(')] {
            if let Value::String(text) = table.raw_get(tag)? {
                let in_one_line = |byte: &u8| if b"\r\n".contains(byte) { b' ' } else { *byte };
                let text: Vec<u8> = text.as_bytes().iter().map(in_one_line).collect();
                line(&mut self.into, kind, &text);
                return Ok(());
            }
        }
        if let Some(double) = number(&table.raw_get("double")?) {
            self.head(b',', number_text(double));
            return Ok(());
        }
        if let Value::Table(verbatim) = table.raw_get("verbatim_string")?
            && let Value::String(format) = verbatim.raw_get("format")?
            && let Value::String(text) = verbatim.raw_get("string")?
        {
            self.head(b'=', text.as_bytes().len() + 4);
            self.into.extend(format.as_bytes().iter().chain(b"   ").take(3));
            [b":", &text.as_bytes()[..], b"\r\n"]
                .iter()
                .for_each(|it| self.into.extend_from_slice(it));
            return Ok(());
        }
        for (tag, kind) in [("map", b'%'), ("set", b'~')] {
            if let Value::Table(entries) = table.raw_get(tag)? {
                self.head(kind, shape(&entries, self.meter)?.0);
                return entries.for_each(|key: Value, value: Value| {
                    self.value(&key, depth)?;
                    if kind == b'%' { self.value(&value, depth) } else { Ok(()) }
                });
            }
        }
        let mut count = 0;
        while !table.raw_get::<Value>(count + 1)?.is_nil() {
            self.meter.step(1)?;
            count += 1;
        }
        self.head(b'*', count);
        (1..=count).try_for_each(|place: usize| self.value(&table.raw_get(place)?, depth))
    }
}

/// How many entries a table has, and its highest key if all keys are integers from 1 on.
pub(super) fn shape(table: &Table, meter: &Meter) -> mlua::Result<(usize, Option<usize>)> {
    let (mut count, mut highest) = (0, Some(0));
    table.for_each(|key: Value, _: Value| {
        count += 1;
        highest = match key {
            Value::Integer(key @ 1..) => highest.map(|highest: usize| highest.max(key as usize)),
            _ => None,
        };
        meter.step(4)
    })?;
    Ok((count, highest))
}

pub(super) fn encoded_error(text: impl Into<ErrorText>) -> Bytes {
    let mut encoded = BytesMut::new();
    crate::resp::value::Value::error(text).encode(Resp::V3, &mut encoded);
    encoded.freeze()
}
