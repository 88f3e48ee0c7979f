//! `COMMAND`: what the table says, in the form that clients read.

use bytes::Bytes;

use super::spec::{Flag, Spec};
use super::table::{self, SPECS};
use crate::parse::words::wrong_arity;
use crate::resp::value::Value;

pub(crate) fn respond(request: &[Bytes]) -> Value {
    let Some(subcommand) = request.get(1) else {
        return Value::Array(covered().map(row).collect());
    };
    let rest = &request[2..];
    match subcommand.to_ascii_lowercase().as_slice() {
        b"count" if rest.is_empty() => Value::Integer(covered().count() as i64),
        b"list" if rest.is_empty() => {
            Value::Array(covered().map(|it| Value::bulk(it.name)).collect())
        }
        b"list" => Value::error("ERR COMMAND LIST has no filters here"),
        b"info" if rest.is_empty() => Value::Array(covered().map(row).collect()),
        b"info" => {
            let known = |name: &Bytes| table::find(name).filter(|spec| spec.is_covered());
            Value::Array(rest.iter().map(|name| known(name).map_or(Value::Null, row)).collect())
        }
        b"docs" => {
            let is_asked_for = |spec: &&Spec| {
                rest.is_empty()
                    || rest.iter().any(|name| name.eq_ignore_ascii_case(spec.name.as_bytes()))
            };
            Value::Map(covered().filter(is_asked_for).map(docs).collect())
        }
        b"getkeys" if !rest.is_empty() => keys(rest),
        b"count" | b"getkeys" => {
            let name = String::from_utf8_lossy(subcommand).to_lowercase();
            Value::Error(wrong_arity(&format!("command|{name}")))
        }
        _ => {
            let name = String::from_utf8_lossy(subcommand);
            Value::error(format!("ERR unknown subcommand '{name}'. Try COMMAND HELP."))
        }
    }
}

fn covered() -> impl Iterator<Item = &'static Spec> {
    SPECS.iter().filter(|spec| spec.is_covered())
}

/// A command as `COMMAND` lists it: ten fields, of which clients read the first six.
fn row(spec: &'static Spec) -> Value {
    let none = || Value::Array(Vec::new());
    let flags = spec.flags.iter().map(|flag| Value::Simple(flag.name())).collect();
    let [first, last, step] = spec.keys.fixed().map(Value::Integer);
    let name = Value::bulk(spec.name);
    let categories = Value::Array(categories(spec).into_iter().map(Value::Simple).collect());
    let arity = Value::Integer(spec.arity);
    let flags = Value::Array(flags);
    Value::Array(vec![name, arity, flags, first, last, step, categories, none(), none(), none()])
}

fn categories(spec: &Spec) -> Vec<&'static str> {
    let (_, group) = spec.category.names();
    let access = [(Flag::Write, "@write"), (Flag::ReadOnly, "@read")];
    let access = access.into_iter().find(|(flag, _)| spec.is(*flag)).map(|(_, category)| category);
    let speed = if spec.is(Flag::Fast) { "@fast" } else { "@slow" };
    access.into_iter().chain(group).chain([speed]).collect()
}

fn docs(spec: &Spec) -> (Value, Value) {
    let (group, _) = spec.category.names();
    let pairs = [("summary", spec.summary), ("since", "1.0.0"), ("group", group)];
    let pairs = pairs.into_iter().map(|(key, value)| (Value::bulk(key), Value::bulk(value)));
    (Value::bulk(spec.name), Value::Map(pairs.collect()))
}

fn keys(request: &[Bytes]) -> Value {
    let Some(spec) = table::find(&request[0]) else {
        return Value::error("ERR Invalid command specified");
    };
    if !spec.takes(request.len()) {
        return Value::error("ERR Invalid number of arguments specified for command");
    }
    match spec.keys_in(request) {
        keys if keys.is_empty() => Value::error("ERR The command has no key arguments"),
        keys => Value::Array(keys.into_iter().cloned().map(Value::Bulk).collect()),
    }
}
