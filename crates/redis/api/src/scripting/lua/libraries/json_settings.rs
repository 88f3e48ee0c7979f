//! The settings of `cjson`, such as `cjson.encode_sparse_array`.
//!
//! In Redis a setting outlasts its script. Here it ends with the call, so no result depends on what ran on this node before.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{IntoLua, Lua, MultiValue, Value};

use super::library::{Library, type_name};
use crate::scripting::lua::errors::raised;

const INTEGER_MAX: usize = i32::MAX as usize;
/// The most digits of a number that are written.
const DIGITS_MAX: usize = 14;

/// The settings of one `cjson` table.
pub(in crate::scripting::lua) type SharedSettings = Rc<Cell<Settings>>;

/// The default is that of Lua CJSON.
#[derive(Clone, Copy)]
pub(in crate::scripting::lua) struct Settings {
    /// Whether an array that is too sparse is written as an object. Else it is refused.
    pub(super) converts_sparse: bool,
    /// An array is too sparse if its length is above so many times its elements, and above `sparse_safe`. 0 allows any.
    pub(super) sparse_ratio: usize,
    pub(super) sparse_safe: usize,
    pub(super) encode_depth_max: usize,
    pub(super) decode_depth_max: usize,
    pub(super) digits: usize,
    /// It has no effect on results.
    keeps_buffer: bool,
    pub(super) not_finite: NotFinite,
    /// Whether `inf`, `nan`, `0x1`, `+1` and `01` are read.
    pub(super) decodes_invalid_numbers: bool,
    /// Whether decoded arrays get a metatable by which an empty one is written as `[]` again, as in Redis 8.
    pub(super) marks_arrays: bool,
}

/// How infinity and NaN are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NotFinite {
    Refused,
    Written,
    Null,
}

/// The arguments of a function that changes settings. It returns the present value for each, also for one that is left out.
struct Arguments<'a> {
    lua: &'a Lua,
    function: &'static str,
    given: MultiValue,
    returned: MultiValue,
}

type Change = fn(&mut Arguments, &mut Settings) -> mlua::Result<()>;

const FUNCTIONS: [(&str, Change); 8] = [
    ("encode_sparse_array", |given, settings| {
        given.switch(&mut settings.converts_sparse)?;
        given.integer(&mut settings.sparse_ratio, 0, INTEGER_MAX)?;
        given.integer(&mut settings.sparse_safe, 0, INTEGER_MAX)
    }),
    ("encode_max_depth", |given, it| given.integer(&mut it.encode_depth_max, 1, INTEGER_MAX)),
    ("decode_max_depth", |given, it| given.integer(&mut it.decode_depth_max, 1, INTEGER_MAX)),
    ("encode_number_precision", |given, it| given.integer(&mut it.digits, 1, DIGITS_MAX)),
    ("encode_keep_buffer", |given, it| given.switch(&mut it.keeps_buffer)),
    ("encode_invalid_numbers", |given, it| given.not_finite(&mut it.not_finite)),
    ("decode_invalid_numbers", |given, it| given.switch(&mut it.decodes_invalid_numbers)),
    ("decode_array_with_array_mt", |given, it| given.switch(&mut it.marks_arrays)),
];

impl Default for Settings {
    fn default() -> Self {
        Settings {
            converts_sparse: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_depth_max: 1000,
            decode_depth_max: 1000,
            digits: DIGITS_MAX,
            keeps_buffer: true,
            not_finite: NotFinite::Refused,
            decodes_invalid_numbers: true,
            marks_arrays: false,
        }
    }
}

/// Adds the functions that read and change the settings.
pub(super) fn fill(json: &Library, shared: &SharedSettings) -> mlua::Result<()> {
    for (function, change) in FUNCTIONS {
        let shared = shared.clone();
        json.add(function, move |lua, _, given: MultiValue| {
            let mut arguments = Arguments { lua, function, given, returned: MultiValue::new() };
            let mut settings = shared.get();
            change(&mut arguments, &mut settings)?;
            if !arguments.given.is_empty() {
                return Err(arguments.refuse("found too many arguments"));
            }
            shared.set(settings);
            Ok(arguments.returned)
        })?;
    }
    Ok(())
}

impl Arguments<'_> {
    fn next(&mut self) -> Value {
        self.given.pop_front().unwrap_or(Value::Nil)
    }

    fn give(&mut self, value: impl IntoLua) -> mlua::Result<()> {
        self.returned.push_back(value.into_lua(self.lua)?);
        Ok(())
    }

    fn refuse(&self, why: &str) -> mlua::Error {
        let place = self.returned.len() + 1;
        raised(self.lua, format!("bad argument #{place} to '{}' ({why})", self.function))
    }

    fn integer(&mut self, setting: &mut usize, min: usize, max: usize) -> mlua::Result<()> {
        let value = self.next();
        if !value.is_nil() {
            let wrong_type = format!("number expected, got {}", type_name(&value));
            let number = self.lua.coerce_number(value)?.ok_or_else(|| self.refuse(&wrong_type))?;
            if !(min as f64..=max as f64).contains(&number.trunc()) {
                return Err(self.refuse(&format!("expected integer between {min} and {max}")));
            }
            *setting = number as usize;
        }
        self.give(*setting)
    }

    fn switch(&mut self, setting: &mut bool) -> mlua::Result<()> {
        let value = self.next();
        *setting = self.is_on(value)?.unwrap_or(*setting);
        self.give(*setting)
    }

    fn not_finite(&mut self, setting: &mut NotFinite) -> mlua::Result<()> {
        *setting = match self.next() {
            Value::String(word) if word == "null" => NotFinite::Null,
            value => match self.is_on(value)? {
                Some(true) => NotFinite::Written,
                Some(false) => NotFinite::Refused,
                None => *setting,
            },
        };
        match *setting {
            NotFinite::Null => self.give("null"),
            other => self.give(other == NotFinite::Written),
        }
    }

    fn is_on(&self, value: Value) -> mlua::Result<Option<bool>> {
        let wrong_type = format!("string expected, got {}", type_name(&value));
        match value {
            Value::Nil => Ok(None),
            Value::Boolean(is_on) => Ok(Some(is_on)),
            value => match self.lua.coerce_string(value)? {
                Some(word) if word == "on" || word == "off" => Ok(Some(word == "on")),
                Some(word) => Err(self.refuse(&format!("invalid option '{}'", word.display()))),
                None => Err(self.refuse(&wrong_type)),
            },
        }
    }
}
