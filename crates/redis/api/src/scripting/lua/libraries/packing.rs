//! `struct`: numbers and strings as bytes, by a format, with the interface of Roberto Ierusalimschy's library of that name.

use mlua::{FromLua, Lua, LuaString, MultiValue, Value};

use super::library::{Library, check_length};
use crate::scripting::lua::errors::raised;
use crate::scripting::lua::meter::Meter;
use crate::scripting::lua::values::number;

/// The longest format: its values fit on Lua's stack.
const FORMAT_BYTES_MAX: usize = 4096;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Signed,
    Unsigned,
    Float,
    Padding,
    /// A string with a size. The size 0 stands for all of it, or for the number before it.
    Fixed,
    /// A string that ends with a zero.
    Terminated,
}

struct Field {
    kind: Kind,
    size: usize,
    is_big_endian: bool,
    alignment: usize,
}

impl Field {
    /// Where it begins if the field before it ends here.
    fn start(&self, at: usize) -> usize {
        at.next_multiple_of(self.alignment)
    }

    /// Turns little-endian bytes into its order, or back.
    fn order(&self, bytes: &mut [u8]) {
        if self.is_big_endian {
            bytes.reverse();
        }
    }
}

pub(super) fn fill(packing: &Library) -> mlua::Result<()> {
    packing.add("pack", |lua, meter, (format, values)| {
        lua.create_string(pack(lua, meter, &fields(lua, format)?, values)?)
    })?;
    packing.add("unpack", |lua, _, (format, bytes, from): (_, LuaString, Option<i64>)| {
        let from = usize::try_from(from.unwrap_or(1)).ok().and_then(|from| from.checked_sub(1));
        let from = from.ok_or_else(|| raised(lua, "offset must be 1 or greater"))?;
        unpack(lua, &fields(lua, format)?, &bytes.as_bytes(), from)
    })?;
    packing.add("size", |lua, _, format| {
        fields(lua, format)?.iter().try_fold(0, |at, field| match field.size {
            0 => Err(raised(lua, "options 'c0' - 's' have undefined sizes")),
            size => Ok(field.start(at) + size),
        })
    })
}

fn fields(lua: &Lua, format: LuaString) -> mlua::Result<Vec<Field>> {
    let format = format.as_bytes();
    if format.len() > FORMAT_BYTES_MAX {
        return Err(raised(lua, "a format has at most 4096 bytes"));
    }
    let (mut fields, mut is_big_endian, mut alignment_max) = (Vec::new(), false, 1);
    let mut rest = &format[..];
    while let Some(&letter) = rest.split_off_first() {
        let mut size = |default: u32| {
            let (digits, tail) =
                rest.split_at(rest.iter().take_while(|it| it.is_ascii_digit()).count());
            rest = tail;
            let size = if digits.is_empty() {
                Ok(default)
            } else {
                String::from_utf8_lossy(digits).parse()
            };
            size.map(|size| size as usize).map_err(|_| raised(lua, "integral size overflow"))
        };
        let integer = if letter.is_ascii_lowercase() { Kind::Signed } else { Kind::Unsigned };
        let (kind, size) = match letter {
            b'b' | b'B' => (integer, 1),
            b'h' | b'H' => (integer, 2),
            b'l' | b'L' | b'T' => (integer, 8),
            b'i' | b'I' => match size(4)? {
                size @ 1..=8 => (integer, size),
                _ => return Err(raised(lua, "an integer has 1 to 8 bytes")),
            },
            b'f' => (Kind::Float, 4),
            b'd' => (Kind::Float, 8),
            b'x' => (Kind::Padding, 1),
            b'c' => (Kind::Fixed, size(1)?),
            b's' => (Kind::Terminated, 0),
            _ => {
                match letter {
                    b' ' => {}
                    b'<' | b'>' | b'=' => is_big_endian = letter == b'>',
                    b'!' => alignment_max = size(8)?,
                    _ => {
                        return Err(raised(
                            lua,
                            format!("invalid format option '{}'", letter as char),
                        ));
                    }
                }
                continue;
            }
        };
        let alignment = if kind == Kind::Fixed { 1 } else { size.min(alignment_max).max(1) };
        fields.push(Field { kind, size, is_big_endian, alignment });
    }
    Ok(fields)
}

fn pack(
    lua: &Lua,
    meter: &Meter,
    fields: &[Field],
    mut values: MultiValue,
) -> mlua::Result<Vec<u8>> {
    let mut into = Vec::new();
    let mut next = || values.pop_front().unwrap_or_default();
    for field in fields {
        into.resize(field.start(into.len()), 0);
        match field.kind {
            Kind::Padding => into.push(0),
            Kind::Fixed | Kind::Terminated => {
                let text = LuaString::from_lua(next(), lua)?.as_bytes();
                let part = text.get(..if field.size == 0 { text.len() } else { field.size });
                into.extend_from_slice(part.ok_or_else(|| raised(lua, "string too short"))?);
                into.extend((field.kind == Kind::Terminated).then_some(0));
            }
            Kind::Signed | Kind::Unsigned | Kind::Float => {
                let number = f64::from_lua(next(), lua)?;
                let bits = match (field.kind, field.size) {
                    (Kind::Float, 4) => (number as f32).to_bits().into(),
                    (Kind::Float, _) => number.to_bits(),
                    _ => number as i128 as u64,
                };
                let bytes = &mut bits.to_le_bytes()[..field.size];
                field.order(bytes);
                into.extend_from_slice(bytes);
            }
        }
        check_length(meter, into.len())?;
    }
    Ok(into)
}

/// The values, and the place behind them, counted from 1.
fn unpack(lua: &Lua, fields: &[Field], bytes: &[u8], mut at: usize) -> mlua::Result<MultiValue> {
    let short = || raised(lua, "bad argument #2 to 'unpack' (data string too short)");
    let mut values = MultiValue::new();
    for field in fields {
        at = field.start(at);
        let rest = bytes.get(at..).ok_or_else(short)?;
        let size = match (field.kind, field.size) {
            (Kind::Fixed, 0) => {
                let size = values.pop_back().as_ref().and_then(number);
                size.ok_or_else(|| raised(lua, "format 'c0' needs a previous size"))? as usize
            }
            (Kind::Terminated, _) => {
                let size = rest.iter().position(|byte| *byte == 0);
                size.ok_or_else(|| raised(lua, "unfinished string in data"))?
            }
            (_, size) => size,
        };
        let part = rest.get(..size).ok_or_else(short)?;
        at += size + usize::from(field.kind == Kind::Terminated);
        match field.kind {
            Kind::Padding => {}
            Kind::Fixed | Kind::Terminated => {
                values.push_back(Value::String(lua.create_string(part)?))
            }
            Kind::Signed | Kind::Unsigned | Kind::Float => {
                let mut bits = [0; 8];
                bits[..size].copy_from_slice(part);
                field.order(&mut bits[..size]);
                let (bits, unused) = (u64::from_le_bytes(bits), 64 - 8 * size);
                values.push_back(Value::Number(match (field.kind, size) {
                    (Kind::Float, 4) => f32::from_bits(bits as u32).into(),
                    (Kind::Float, _) => f64::from_bits(bits),
                    (Kind::Signed, _) => ((bits << unused) as i64 >> unused) as f64,
                    _ => bits as f64,
                }));
            }
        }
    }
    values.push_back(Value::Number(at as f64 + 1.0));
    Ok(values)
}
