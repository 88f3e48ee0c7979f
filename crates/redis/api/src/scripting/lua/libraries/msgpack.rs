//! `cmsgpack`: MessagePack, without its extension types.

use mlua::{Lua, LuaString, MultiValue, Table, Value};

use super::library::{Library, check_length};
use crate::scripting::lua::errors::raised;
use crate::scripting::lua::meter::Meter;
use crate::scripting::lua::values::{DEPTH_MAX, shape};

/// A table that lies deeper is packed as nil, as in Redis. So one that holds itself has an end.
const PACKED_DEPTH_MAX: usize = 16;
/// The most values that one call returns: they fit on Lua's stack.
const RESULTS_MAX: usize = 7_900;

pub(super) fn fill(msgpack: &Library) -> mlua::Result<()> {
    msgpack.add("pack", |lua, meter, values: MultiValue| {
        if values.is_empty() {
            return Err(raised(lua, "bad argument #0 to 'pack' (MessagePack pack needs input.)"));
        }
        let mut packer = Packer { meter, into: Vec::new() };
        values.iter().try_for_each(|value| packer.value(value, 0))?;
        lua.create_string(packer.into)
    })?;
    msgpack.add("unpack", |lua, meter, bytes: LuaString| {
        Unpacker { lua, meter, rest: &bytes.as_bytes() }.values(usize::MAX)
    })?;
    msgpack.add("unpack_one", |lua, meter, (bytes, offset)| part(lua, meter, bytes, 1, offset))?;
    msgpack.add("unpack_limit", |lua, meter, (bytes, limit, offset)| {
        part(lua, meter, bytes, limit, offset)
    })
}

/// The offset of the rest, or -1 if there is none, and some values from an offset on.
fn part(
    lua: &Lua,
    meter: &Meter,
    bytes: LuaString,
    limit: usize,
    offset: Option<usize>,
) -> mlua::Result<(i64, MultiValue)> {
    let bytes = bytes.as_bytes();
    let rest = bytes.get(offset.unwrap_or(0)..);
    let rest = rest.ok_or_else(|| raised(lua, "Start offset greater than input length."))?;
    let mut unpacker = Unpacker { lua, meter, rest };
    let values = unpacker.values(limit)?;
    let left = unpacker.rest.len();
    Ok((if left == 0 { -1 } else { (bytes.len() - left) as i64 }, values))
}

struct Packer<'a> {
    meter: &'a Meter,
    into: Vec<u8>,
}

impl Packer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        self.meter.step(8)?;
        match value {
            Value::Boolean(flag) => self.into.push(0xc2 + u8::from(*flag)),
            Value::Integer(number) => self.integer(*number),
            Value::Number(number) if f64::from(*number as f32) == *number => {
                self.put(0xca, (*number as f32).to_bits().into(), 4);
            }
            Value::Number(number) => self.put(0xcb, number.to_bits(), 8),
            Value::String(text) => {
                let text = text.as_bytes();
                match text.len() {
                    length @ 32..256 => self.put(0xd9, length as u64, 1),
                    length => self.length(length, (0xa0, 32), 0xda),
                }
                self.into.extend_from_slice(&text);
            }
            Value::Table(table) if depth < PACKED_DEPTH_MAX => self.table(table, depth + 1)?,
            _ => self.into.push(0xc0),
        }
        check_length(self.meter, self.into.len())
    }

    /// A marker, and the lowest bytes of a number.
    fn put(&mut self, marker: u8, number: u64, bytes: usize) {
        self.into.push(marker);
        self.into.extend_from_slice(&number.to_be_bytes()[8 - bytes..]);
    }

    fn integer(&mut self, number: i64) {
        if (-32..128).contains(&number) {
            return self.into.push(number as u8);
        }
        let fits = |power: &u8| match number < 0 {
            true => number >> ((8 << power) - 1) == -1,
            false => number >> (8 << power) == 0,
        };
        let power = (0..3).find(fits).unwrap_or(3);
        self.put(if number < 0 { 0xd0 } else { 0xcc } + power, number as u64, 1 << power);
    }

    /// A length in the marker `short` if it is below `limit`, or else behind `long` or the next marker.
    fn length(&mut self, length: usize, (short, limit): (u8, usize), long: u8) {
        match length {
            _ if length < limit => self.into.push(short + length as u8),
            ..0x1_0000 => self.put(long, length as u64, 2),
            _ => self.put(long + 1, length as u64, 4),
        }
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        let (count, highest) = shape(table, self.meter)?;
        if highest == Some(count) {
            self.length(count, (0x90, 16), 0xdc);
            return (1..=count).try_for_each(|place| self.value(&table.raw_get(place)?, depth));
        }
        self.length(count, (0x80, 16), 0xde);
        table.for_each(|key: Value, value: Value| {
            self.value(&key, depth)?;
            self.value(&value, depth)
        })
    }
}

struct Unpacker<'a> {
    lua: &'a Lua,
    meter: &'a Meter,
    rest: &'a [u8],
}

impl<'a> Unpacker<'a> {
    fn values(&mut self, limit: usize) -> mlua::Result<MultiValue> {
        let mut values = MultiValue::new();
        while !self.rest.is_empty() && values.len() < limit {
            if values.len() == RESULTS_MAX {
                return Err(raised(self.lua, "too many return values at once"));
            }
            values.push_back(self.value(0)?);
        }
        Ok(values)
    }

    fn take(&mut self, bytes: u64) -> mlua::Result<&'a [u8]> {
        let taken = self.rest.split_off(..bytes as usize);
        taken.ok_or_else(|| raised(self.lua, "Missing bytes in input."))
    }

    /// A number of 2 to the `power` bytes.
    fn number(&mut self, power: u8) -> mlua::Result<u64> {
        Ok(self.take(1 << power)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn value(&mut self, depth: usize) -> mlua::Result<Value> {
        self.meter.step(8)?;
        let marker = self.number(0)? as u8;
        let length = match marker {
            0x80..=0x9f => u64::from(marker & 15),
            0xa0..=0xbf => u64::from(marker & 31),
            0xc4..=0xc6 => self.number(marker - 0xc4)?,
            0xd9..=0xdb => self.number(marker - 0xd9)?,
            0xdc..=0xdf => self.number(1 + marker % 2)?,
            _ => 0,
        };
        Ok(match marker {
            0x00..=0x7f | 0xe0..=0xff => Value::Number((marker as i8).into()),
            0xc0 => Value::Nil,
            0xc2 | 0xc3 => Value::Boolean(marker == 0xc3),
            0xca => Value::Number(f32::from_bits(self.number(2)? as u32).into()),
            0xcb => Value::Number(f64::from_bits(self.number(3)?)),
            0xcc..=0xcf => Value::Number(self.number(marker - 0xcc)? as f64),
            0xd0..=0xd3 => {
                let unused = 64 - (8 << (marker - 0xd0));
                Value::Number(((self.number(marker - 0xd0)? << unused) as i64 >> unused) as f64)
            }
            0xa0..=0xbf | 0xc4..=0xc6 | 0xd9..=0xdb => {
                Value::String(self.lua.create_string(self.take(length)?)?)
            }
            0x80..=0x9f | 0xdc..=0xdf if depth < DEPTH_MAX => {
                let is_map = matches!(marker, 0x80..=0x8f | 0xde | 0xdf);
                let table = self.lua.create_table()?;
                for place in 1..=length {
                    let key =
                        if is_map { self.value(depth + 1)? } else { Value::Number(place as f64) };
                    table.raw_set(key, self.value(depth + 1)?)?;
                }
                Value::Table(table)
            }
            _ => return Err(raised(self.lua, "Bad data format in input.")),
        })
    }
}
