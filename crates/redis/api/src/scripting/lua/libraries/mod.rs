//! The libraries that scripts for Redis expect. They are in Rust, so that their work counts against the script's limits.

mod bit;
mod json;
mod matcher;
mod msgpack;
mod packing;
mod redis;
mod strings;

use std::cell::Cell;
use std::rc::Rc;

use mlua::{FromLuaMulti, IntoLuaMulti, Lua, Table, Value};

use super::errors::raised;
use super::meter::{Abort, Meter};
use super::values::BYTES_MAX;

/// A library that is being put together.
struct Library<'a> {
    lua: &'a Lua,
    meter: &'a Rc<Meter>,
    table: Table,
}

impl Library<'_> {
    fn add<A: FromLuaMulti, R: IntoLuaMulti>(
        &self,
        name: &str,
        function: impl Fn(&Lua, &Rc<Meter>, A) -> mlua::Result<R> + 'static,
    ) -> mlua::Result<()> {
        let meter = self.meter.clone();
        let function = move |lua: &Lua, arguments| function(lua, &meter, arguments);
        self.table.raw_set(name, self.lua.create_function(function)?)
    }
}

/// The state of `math.random`. That of C would be shared by all scripts.
#[derive(Clone, Default)]
pub(super) struct Random(Rc<Cell<Option<u64>>>);

impl Random {
    /// Has the next number come from a new seed.
    pub(super) fn reset(&self) {
        self.0.set(None);
    }

    /// A number from 0 to below 1, by SplitMix64.
    fn next(&self) -> f64 {
        let seed = self.0.get().unwrap_or_else(|| getrandom::u64().unwrap_or_default());
        let mut bits = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        self.0.set(Some(bits));
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((bits ^ (bits >> 31)) >> 11) as f64 / (1u64 << 53) as f64
    }

    fn fill(&self, math: &Library) -> mlua::Result<()> {
        let random = self.clone();
        math.add("randomseed", move |_, _, seed: f64| {
            random.0.set(Some(seed.to_bits()));
            Ok(())
        })?;
        let random = self.clone();
        math.add("random", move |lua, _, bounds: (Option<f64>, Option<f64>)| {
            let (low, high) = match bounds {
                (None, _) => return Ok(random.next()),
                (Some(high), None) => (1.0, high.trunc()),
                (Some(low), Some(high)) => (low.trunc(), high.trunc()),
            };
            match low <= high {
                true => Ok((random.next() * (high - low + 1.0)).floor() + low),
                false => Err(raised(lua, "bad argument to 'random' (interval is empty)")),
            }
        })
    }
}

/// All libraries by their names. `math` and `string` have only the functions that replace those of Lua.
pub(super) fn all(lua: &Lua, meter: &Rc<Meter>, random: &Random) -> mlua::Result<Table> {
    let all = lua.create_table()?;
    let library = |name: &str| {
        let table = lua.create_table()?;
        all.raw_set(name, &table).map(|()| Library { lua, meter, table })
    };
    bit::fill(&library("bit")?)?;
    json::fill(&library("cjson")?)?;
    msgpack::fill(&library("cmsgpack")?)?;
    packing::fill(&library("struct")?)?;
    random.fill(&library("math")?)?;
    redis::fill(&library("redis")?)?;
    strings::fill(&library("string")?)?;
    Ok(all)
}

/// Stops the script if a library is to make a string of so many bytes, and that is too long. Lua's limit does not see it yet.
fn check_length(meter: &Meter, bytes: usize) -> mlua::Result<()> {
    if bytes > BYTES_MAX { Err(meter.abort(Abort::Memory)) } else { Ok(()) }
}

/// The name of a value's type in Lua.
fn type_name(value: &Value) -> &'static str {
    if value.is_integer() { "number" } else { value.type_name() }
}
