//! `redis.register_function`: the functions that a library declares while it runs.

use bytes::Bytes;
use mlua::{Error, Function, LuaString, MultiValue, Table, Value};

use crate::resp::value::ErrorText;
use crate::scripting::catalog::Declared;
use crate::scripting::source::{FLAGS, check_name};

const FUNCTIONS_MAX: usize = 1024;
/// The longest name or description.
const TEXT_BYTES_MAX: usize = 4096;

#[derive(Default)]
pub(super) struct Registered(Vec<(Declared, Function)>);

impl Registered {
    /// Takes the arguments of `redis.register_function`: a name and a function, or a table.
    pub(super) fn add(&mut self, arguments: MultiValue) -> mlua::Result<()> {
        let wrong = |what| Err(Error::runtime(what));
        let function = match &arguments.into_vec()[..] {
            _ if self.0.len() == FUNCTIONS_MAX => wrong("a library has at most 1024 functions"),
            [Value::Table(named)] => from_table(named),
            [Value::String(name), Value::Function(function)] => {
                Ok((Declared { name: text(name)?, description: None, flags: 0 }, function.clone()))
            }
            [Value::String(_), _] => {
                wrong("second argument to server.register_function must be a function")
            }
            [_, _] => wrong("first argument to server.register_function must be a string"),
            _ => wrong("wrong number of arguments to server.register_function"),
        };
        self.0.push(function?);
        Ok(())
    }

    pub(super) fn into_function(self, name: &[u8]) -> Option<Function> {
        self.0.into_iter().find(|(declared, _)| declared.name == name).map(|(_, function)| function)
    }

    /// The functions, if a library may have them.
    pub(super) fn declared(self) -> Result<Vec<Declared>, ErrorText> {
        let mut all = Vec::<Declared>::new();
        for (declared, _) in self.0 {
            check_name("Function", &declared.name)?;
            if all.iter().any(|other| other.name.eq_ignore_ascii_case(&declared.name)) {
                return Err("ERR Function already exists in the library".into());
            }
            all.push(declared);
        }
        if all.is_empty() { Err("ERR No functions registered".into()) } else { Ok(all) }
    }
}

fn from_table(named: &Table) -> mlua::Result<(Declared, Function)> {
    let (mut name, mut function, mut description, mut flags) = (None, None, None, 0);
    for pair in named.pairs::<LuaString, Value>() {
        let (key, value) = pair?;
        match (&key.as_bytes()[..], value) {
            (b"function_name", Value::String(given)) => name = Some(text(&given)?),
            (b"description", Value::String(given)) => description = Some(text(&given)?),
            (b"callback", Value::Function(given)) => function = Some(given),
            (b"flags", Value::Table(given)) => {
                for flag in given.sequence_values::<LuaString>() {
                    let flag = flag?;
                    let bit = FLAGS.iter().position(|known| flag == *known);
                    flags |= 1 << bit.ok_or_else(|| Error::runtime("unknown flag given"))?;
                }
            }
            _ => return Err(Error::runtime("unknown argument given to server.register_function")),
        }
    }
    let missing =
        |what| Error::runtime(format!("server.register_function must get a {what} argument"));
    let name = name.ok_or_else(|| missing("function name"))?;
    Ok((Declared { name, description, flags }, function.ok_or_else(|| missing("callback"))?))
}

fn text(text: &LuaString) -> mlua::Result<Bytes> {
    match text.as_bytes() {
        bytes if bytes.len() <= TEXT_BYTES_MAX => Ok(Bytes::copy_from_slice(&bytes)),
        _ => Err(Error::runtime("a name or description has at most 4096 bytes")),
    }
}
