//! The errors of a script, as it sees them itself and as its client does.

use mlua::{Error, Lua, Value};

use super::meter::{Abort, Meter};

/// The names under which scripts and libraries are compiled.
pub(super) const SCRIPT: &str = "@user_script";
pub(super) const LIBRARY: &str = "@user_function";

/// How many calls deep the place of an error is looked for.
const LEVELS_MAX: usize = 8;
/// The longest text of an error that is kept.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// An error whose text begins with its code, as those of commands do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Coded(String);

pub(super) fn coded(text: impl Into<String>) -> Error {
    Error::external(Coded(text.into()))
}

/// The error of a library function. It names the line that has called it.
pub(super) fn raised(lua: &Lua, text: impl std::fmt::Display) -> Error {
    match place(lua) {
        Some(place) => Error::runtime(format!("{}: {text}", &place[1..])),
        None => Error::runtime(text),
    }
}

/// The innermost line of the client's code that runs, as `@user_script:3`.
pub(super) fn place(lua: &Lua) -> Option<String> {
    (0..LEVELS_MAX).find_map(|level| {
        lua.inspect_stack(level, |frame| {
            let source = frame.source().source.filter(|it| it == SCRIPT || it == LIBRARY)?;
            Some(format!("{source}:{}", frame.current_line()?))
        })?
    })
}

/// What `pcall` returns for an error. A lack of memory can't be caught: it stops the script.
pub(super) fn caught(lua: &Lua, meter: &Meter, error: Value) -> mlua::Result<Value> {
    let caught = match &error {
        Value::Error(error) => Value::String(lua.create_string(of_rust(meter, error).0)?),
        Value::String(text) if text == "not enough memory" => {
            return Err(meter.abort(Abort::Memory));
        }
        Value::Table(table) => match table.raw_get("err")? {
            text @ Value::String(_) => text,
            _ => error,
        },
        _ => error,
    };
    meter.check().map(|()| caught)
}

/// What the client is told of an error that ends a script, with its code.
pub(super) fn told(meter: &Meter, error: &Value) -> String {
    let text = |text: &mlua::LuaString| {
        let bytes = text.as_bytes();
        String::from_utf8_lossy(&bytes[..bytes.len().min(TEXT_BYTES_MAX)]).into_owned()
    };
    let (text, has_code) = match error {
        Value::Error(error) => of_rust(meter, error),
        Value::String(message) if message == "not enough memory" => {
            (meter.abort(Abort::Memory).to_string(), false)
        }
        Value::String(message) => (text(message), false),
        Value::Table(table) => match table.raw_get("err") {
            Ok(Value::String(message)) => (text(&message), true),
            _ => ("unknown error".into(), false),
        },
        other => (other.to_string().unwrap_or_default(), false),
    };
    if has_code { text } else { format!("ERR {text}") }
}

/// The text of an error that has passed through Rust, and whether it has a code.
fn of_rust(meter: &Meter, mut error: &Error) -> (String, bool) {
    while let Error::CallbackError { cause, .. } = error {
        error = cause;
    }
    match error {
        Error::MemoryError(_) => (meter.abort(Abort::Memory).to_string(), false),
        Error::RuntimeError(text) => {
            (text.split("\nstack traceback:").next().unwrap_or_default().into(), false)
        }
        error => (error.to_string(), error.downcast_ref::<Coded>().is_some()),
    }
}
