//! The libraries of functions, and their record in the registry.

use std::sync::Arc;

use bytes::Bytes;
use quorate_redis::script::Call;
use quorate_redis::{Reply, wire};

use super::source::{self, FLAGS, Flags};
use crate::resp::value::Value;

/// All libraries.
#[derive(Clone, Default)]
pub(super) struct Catalog {
    pub(super) version: u64,
    pub(super) libraries: Arc<Vec<Library>>,
}

#[derive(Clone)]
pub(super) struct Library {
    pub(super) name: Bytes,
    pub(super) source: Bytes,
    pub(super) digest: Bytes,
    pub(super) functions: Vec<Declared>,
}

/// What a library says of one of its functions.
#[derive(Clone)]
pub(super) struct Declared {
    pub(super) name: Bytes,
    pub(super) description: Option<Bytes>,
    /// A bit for each of [`FLAGS`], from the lowest on.
    pub(super) flags: i64,
}

impl Catalog {
    /// The call of a function, without keys and arguments, and its flags.
    pub(super) fn find(&self, name: &[u8]) -> Option<(Call, Flags)> {
        self.libraries.iter().find_map(|library| {
            let function = library.function(name)?;
            let call = Call {
                source: library.source.clone(),
                digest: library.digest.clone(),
                function: Some(function.name.clone()),
                ..Call::default()
            };
            Some((call, Flags(function.flags)))
        })
    }
}

impl Library {
    pub(super) fn function(&self, name: &[u8]) -> Option<&Declared> {
        self.functions.iter().find(|function| function.name.eq_ignore_ascii_case(name))
    }

    /// Its part of the catalog's record: a list of name, text and functions. Each of these is a list of name, description, flags.
    pub(super) fn encode(&self) -> Reply {
        let function = |Declared { name, description, flags }| {
            let description = description.map_or(Reply::Missing, Reply::Value);
            Reply::List(vec![Reply::Value(name), description, Reply::Integer(flags)])
        };
        let Library { name, source, functions, .. } = self.clone();
        let functions = Reply::List(functions.into_iter().map(function).collect());
        Reply::List(vec![Reply::Value(name), Reply::Value(source), functions])
    }

    pub(super) fn decode(library: &Reply) -> Option<Library> {
        let function = |function: &Reply| {
            let [Reply::Value(name), description, Reply::Integer(flags)] = parts(function)? else {
                return None;
            };
            let description = match description {
                Reply::Value(description) => Some(description.clone()),
                _ => None,
            };
            Some(Declared { name: name.clone(), description, flags: *flags })
        };
        let [Reply::Value(name), Reply::Value(text), functions] = parts(library)? else {
            return None;
        };
        let functions = parts(functions)?.iter().map(function).collect::<Option<_>>()?;
        let digest = source::sha1_hex(text);
        Some(Library { name: name.clone(), source: text.clone(), digest, functions })
    }

    /// What `FUNCTION LIST` tells of it.
    pub(super) fn describe(&self, with_code: bool) -> Value {
        let function = |function: &Declared| {
            let flags = (0..).zip(FLAGS).filter(|(bit, _)| function.flags >> bit & 1 == 1);
            let description = function.description.clone().map_or(Value::Null, Value::Bulk);
            Value::Map(vec![
                (Value::bulk("name"), Value::Bulk(function.name.clone())),
                (Value::bulk("description"), description),
                (Value::bulk("flags"), Value::Set(flags.map(|it| Value::Simple(it.1)).collect())),
            ])
        };
        let mut fields = vec![
            (Value::bulk("library_name"), Value::Bulk(self.name.clone())),
            (Value::bulk("engine"), Value::bulk("LUA")),
            (Value::bulk("functions"), Value::Array(self.functions.iter().map(function).collect())),
        ];
        if with_code {
            fields.push((Value::bulk("library_code"), Value::Bulk(self.source.clone())));
        }
        Value::Map(fields)
    }
}

pub(super) fn decode(record: &Bytes) -> Option<Vec<Library>> {
    parts(&wire::decode_reply(record.clone()).ok()?)?.iter().map(Library::decode).collect()
}

fn parts(reply: &Reply) -> Option<&[Reply]> {
    if let Reply::List(parts) = reply { Some(parts) } else { None }
}
