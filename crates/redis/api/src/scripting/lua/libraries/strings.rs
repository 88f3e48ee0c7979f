//! The functions of `string` that could run for long in C: those with patterns, and `rep`.

use std::cell::Cell;
use std::ops::Range;

use mlua::{IntoLuaMulti, Lua, LuaString, MultiValue, Value};

use super::library::{Library, check_length, type_name};
use super::matcher::{Capture, Matcher};
use crate::scripting::lua::errors::raised;
use crate::scripting::lua::meter::Meter;

pub(super) fn fill(string: &Library) -> mlua::Result<()> {
    string.add("find", |lua, meter, arguments| find(lua, meter, arguments))?;
    string.add("gsub", |lua, meter, arguments| substitute(lua, meter, arguments))?;
    string.add("match", |lua, meter, (text, pattern, from): (LuaString, LuaString, _)| {
        let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
        let (pattern, is_anchored) = unanchored(&pattern);
        let mut matcher = Matcher { lua, meter, text: &text, captures: Vec::new() };
        match matcher.search(start(from, text.len()), pattern, is_anchored)? {
            Some(whole) => captures(&matcher, Some(whole)),
            None => Value::Nil.into_lua_multi(lua),
        }
    })?;
    string.add("gmatch", |lua, meter, (text, pattern): (LuaString, LuaString)| {
        let (meter, from) = (meter.clone(), Cell::new(0));
        let next = move |lua: &Lua, (text, pattern): (LuaString, LuaString)| {
            let text = text.as_bytes();
            let mut matcher = Matcher { lua, meter: &meter, text: &text, captures: Vec::new() };
            let Some(whole) = matcher.search(from.get(), &pattern.as_bytes(), false)? else {
                return Ok(MultiValue::new());
            };
            from.set(whole.end + usize::from(whole.is_empty()));
            captures(&matcher, Some(whole))
        };
        // Lua holds the strings: Rust has only some thousand references, and would keep them until the collector comes.
        lua.create_function(next)?.bind((text, pattern))
    })?;
    string.add("rep", |lua, meter, (text, count): (LuaString, f64)| {
        let (text, count) = (text.as_bytes(), count as usize);
        check_length(meter, text.len().saturating_mul(count))?;
        meter.check()?;
        lua.create_string(text.repeat(count))
    })
}

/// The place that an argument stands for, which counts from 1, or from the end if it is negative.
fn start(from: Option<f64>, length: usize) -> usize {
    match from.unwrap_or(1.0) {
        from if from <= -1.0 => length.saturating_sub(-from as usize),
        from => (from as usize).saturating_sub(1).min(length),
    }
}

fn unanchored(pattern: &[u8]) -> (&[u8], bool) {
    pattern.strip_prefix(b"^").map_or((pattern, false), |rest| (rest, true))
}

/// The captures of the last match. If the pattern has none, `whole` stands for them.
fn captures(matcher: &Matcher, whole: Option<Range<usize>>) -> mlua::Result<MultiValue> {
    let Matcher { lua, text, captures, .. } = matcher;
    let whole = whole.filter(|_| captures.is_empty()).map(Capture::Text);
    let value = |capture: &Capture| match capture {
        Capture::Text(range) => lua.create_string(&text[range.clone()]).map(Value::String),
        Capture::Position(at) => Ok(Value::Number(*at as f64 + 1.0)),
        Capture::Open(_) => Err(raised(lua, "unfinished capture")),
    };
    captures.iter().chain(&whole).map(value).collect()
}

fn find(
    lua: &Lua,
    meter: &Meter,
    (text, pattern, from, is_plain): (LuaString, LuaString, Option<f64>, bool),
) -> mlua::Result<MultiValue> {
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let from = start(from, text.len());
    if is_plain || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte)) {
        for at in from..=text.len() {
            meter.step(1 + pattern.len() / 16)?;
            if text[at..].starts_with(&pattern) {
                return (at + 1, at + pattern.len()).into_lua_multi(lua);
            }
        }
        return Value::Nil.into_lua_multi(lua);
    }
    let (pattern, is_anchored) = unanchored(&pattern);
    let mut matcher = Matcher { lua, meter, text: &text, captures: Vec::new() };
    match matcher.search(from, pattern, is_anchored)? {
        Some(whole) => (whole.start + 1, whole.end, captures(&matcher, None)?).into_lua_multi(lua),
        None => Value::Nil.into_lua_multi(lua),
    }
}

/// `string.gsub`
fn substitute(
    lua: &Lua,
    meter: &Meter,
    (text, pattern, with, count_max): (LuaString, LuaString, Value, Option<f64>),
) -> mlua::Result<(LuaString, usize)> {
    let with = match with {
        Value::Table(_) | Value::Function(_) => with,
        _ => Value::String(lua.coerce_string(with)?.ok_or_else(|| {
            raised(lua, "bad argument #3 to 'gsub' (string/function/table expected)")
        })?),
    };
    let (text, pattern) = (text.as_bytes(), pattern.as_bytes());
    let (pattern, is_anchored) = unanchored(&pattern);
    let count_max = count_max.map_or(usize::MAX, |count| count as usize);
    let count_max = if is_anchored { count_max.min(1) } else { count_max };
    let mut matcher = Matcher { lua, meter, text: &text, captures: Vec::new() };
    let (mut into, mut copied, mut from, mut count) = (Vec::new(), 0, 0, 0);
    while count < count_max
        && let Some(whole) = matcher.search(from, pattern, is_anchored)?
    {
        into.extend_from_slice(&text[copied..whole.start]);
        (copied, from) = (whole.end, whole.end + usize::from(whole.is_empty()));
        count += 1;
        replace(&matcher, whole, &with, &mut into)?;
        check_length(meter, into.len())?;
    }
    into.extend_from_slice(&text[copied..]);
    Ok((lua.create_string(into)?, count))
}

/// Adds what takes the place of the last match.
fn replace(
    matcher: &Matcher,
    whole: Range<usize>,
    with: &Value,
    into: &mut Vec<u8>,
) -> mlua::Result<()> {
    let Matcher { lua, meter, text, .. } = matcher;
    let mut captures = captures(matcher, Some(whole.clone()))?;
    let add = |value: Value, into: &mut Vec<u8>| {
        let kind = type_name(&value);
        let text = lua.coerce_string(value)?;
        let text =
            text.ok_or_else(|| raised(lua, format!("invalid replacement value (a {kind})")))?;
        into.extend_from_slice(&text.as_bytes());
        meter.step(8)
    };
    let value = match with {
        Value::Function(function) => {
            // The function may call this again, and each level holds its own bytes outside Lua's limit.
            check_length(meter, into.len().saturating_mul(8))?;
            function.call(captures)?
        }
        Value::Table(table) => table.get(captures.pop_front())?,
        Value::String(template) => {
            let template = template.as_bytes();
            let mut bytes = template.iter().copied();
            while let Some(byte) = bytes.next() {
                match (byte == b'%').then(|| bytes.next().unwrap_or(0)) {
                    Some(b'0') => into.extend_from_slice(&text[whole.clone()]),
                    Some(digit @ b'1'..=b'9') => match captures.get(usize::from(digit - b'1')) {
                        Some(capture) => add(capture.clone(), into)?,
                        None => return Err(raised(lua, "invalid capture index")),
                    },
                    escaped => into.push(escaped.unwrap_or(byte)),
                }
                meter.step(1)?;
                check_length(meter, into.len())?;
            }
            return Ok(());
        }
        _ => Value::Nil,
    };
    match value {
        Value::Nil | Value::Boolean(false) => into.extend_from_slice(&text[whole]),
        value => add(value, into)?,
    }
    Ok(())
}
