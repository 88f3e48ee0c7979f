//! The libraries that scripts for Redis expect. They are in Rust, so that their work counts against the script's limits.

mod bit;
mod json;
mod json_settings;
mod library;
mod matcher;
mod msgpack;
mod packing;
mod redis;
mod strings;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::LazyLock;
use std::time::Instant;

use mlua::{Lua, Table};

use super::errors::raised;
use super::meter::Meter;
use json_settings::SharedSettings;
use library::Library;

/// Where `os.clock` begins. Unlike `TIME`, it moves during a script. Replicas get only a script's writes, so they stay equal.
static CLOCK_START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// What a script can change in the libraries.
#[derive(Default)]
pub(super) struct State {
    random: Random,
    json: SharedSettings,
}

/// The state of `math.random`. That of C would be shared by all scripts.
#[derive(Clone, Default)]
struct Random(Rc<Cell<Option<u64>>>);

impl State {
    /// Undoes what the last script has changed. The next random number comes from a new seed.
    pub(super) fn reset(&self) {
        self.random.0.set(None);
        self.json.take();
    }
}

impl Random {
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
pub(super) fn all(lua: &Lua, meter: &Rc<Meter>, state: &State) -> mlua::Result<Table> {
    let all = lua.create_table()?;
    let library = |name: &str| {
        let table = lua.create_table()?;
        all.raw_set(name, &table).map(|()| Library { lua, meter, table })
    };
    bit::fill(&library("bit")?)?;
    json::fill(&library("cjson")?, &state.json)?;
    msgpack::fill(&library("cmsgpack")?)?;
    packing::fill(&library("struct")?)?;
    state.random.fill(&library("math")?)?;
    library("os")?.add("clock", |_, _, ()| Ok(CLOCK_START.elapsed().as_secs_f64()))?;
    redis::fill(&library("redis")?)?;
    strings::fill(&library("string")?)?;
    Ok(all)
}
