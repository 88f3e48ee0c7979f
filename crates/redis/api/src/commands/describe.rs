//! `COMMAND`: what the table says, in the form that clients read.

use bytes::Bytes;
use quorate_redis::pattern;

use super::categories::AclCategory;
use super::key_specs::{KeyFlags, KeyUse};
use super::spec::{Category, Flag, Keys, Spec};
use super::table::{self, SPECS};
use crate::parse::words::{Parsed, SYNTAX};
use crate::resp::value::Value;
use crate::settings::dialect::is_hidden;

/// Where the search for the keys of a key spec begins.
#[derive(Clone, Copy)]
enum Begin {
    Index(i64),
    /// After a keyword, which is searched from a position on.
    Keyword(&'static str, i64),
    Unknown,
}

/// Which words are keys, counted from the [`Begin`].
#[derive(Clone, Copy)]
enum Find {
    /// `limit` 2 means the first half of the remaining words.
    Range {
        last: i64,
        step: i64,
        limit: i64,
    },
    /// The first word is the number of keys.
    Counted {
        step: i64,
    },
    Unknown,
}

const ONE_KEY: Find = Find::Range { last: 0, step: 1, limit: 0 };

pub(crate) fn respond(request: &[Bytes]) -> Value {
    answer(request).unwrap_or_else(Value::Error)
}

fn answer(request: &[Bytes]) -> Parsed<Value> {
    let Some(subcommand) = request.get(1) else {
        return Ok(Value::Array(covered().map(row).collect()));
    };
    let known = |name: &Bytes| table::find_full(name).filter(|spec| is_offered(spec));
    // Each name adds a reply of some kilobytes.
    let names_max = table::all().count();
    Ok(match (subcommand.to_ascii_lowercase().as_slice(), &request[2..]) {
        (b"count", []) => Value::Integer(covered().count() as i64),
        (b"list", filter) => list(filter)?,
        (b"info" | b"docs", names) if names.len() > names_max => {
            return Err(format!("ERR COMMAND takes at most {names_max} names").into());
        }
        (b"info", []) => Value::Array(covered().map(row).collect()),
        (b"info", names) => {
            Value::Array(names.iter().map(|name| known(name).map_or(Value::Null, row)).collect())
        }
        (b"docs", []) => Value::Map(covered().map(docs).collect()),
        (b"docs", names) => Value::Map(names.iter().filter_map(known).map(docs).collect()),
        (b"getkeys", words @ [_, ..]) => {
            Value::Array(keys(words)?.iter().map(|it| Value::Bulk(it.key.clone())).collect())
        }
        (b"getkeysandflags", words @ [_, ..]) => {
            let pair = |it: &KeyUse| {
                Value::Array(vec![Value::Bulk(it.key.clone()), Value::Set(flag_names(it.flags))])
            };
            Value::Array(keys(words)?.iter().map(pair).collect())
        }
        _ => return Err(table::wrong_subcommand(request)),
    })
}

fn is_offered(spec: &Spec) -> bool {
    spec.is_covered() && !spec.name.split('|').next().is_some_and(is_hidden)
}

fn covered() -> impl Iterator<Item = &'static Spec> {
    SPECS.iter().filter(|spec| is_offered(spec))
}

/// `COMMAND LIST`
fn list(filter: &[Bytes]) -> Parsed<Value> {
    let names = |is_listed: &dyn Fn(&Spec) -> bool| {
        let specs = table::all().filter(|spec| is_offered(spec) && is_listed(spec));
        Ok(Value::Array(specs.map(|spec| Value::bulk(spec.name)).collect()))
    };
    let (kind, argument) = match filter {
        [] => return names(&|_| true),
        [by, kind, argument] if by.eq_ignore_ascii_case(b"filterby") => (kind, argument),
        _ => return Err(SYNTAX),
    };
    match kind.to_ascii_lowercase().as_slice() {
        b"module" => names(&|_| false),
        b"aclcat" => {
            let category = AclCategory::named(argument);
            names(&|spec| category.is_some_and(|category| spec.is_in(category)))
        }
        b"pattern" => {
            let wanted = argument.to_ascii_lowercase();
            names(&|spec| pattern::matches(&wanted, spec.name.as_bytes()))
        }
        _ => Err(SYNTAX),
    }
}

/// A command as `COMMAND` lists it.
fn row(spec: &'static Spec) -> Value {
    let subcommands: Vec<Value> = spec.subcommands().map(row).collect();
    // A container reads and writes only through its subcommands.
    let is_shown =
        |flag: &&Flag| subcommands.is_empty() || !matches!(flag, Flag::ReadOnly | Flag::Write);
    let flags = spec.flags.iter().filter(is_shown).map(|flag| Value::Simple(flag.name())).collect();
    let categories = AclCategory::ALL.into_iter().filter(|category| spec.is_in(*category));
    let keys = match spec.name {
        // A cluster client routes by the cursor.
        "clusterscan" => Keys::First,
        _ if subcommands.is_empty() => spec.keys,
        _ => Keys::None,
    };
    let [first, last, step] = keys.fixed().map(Value::Integer);
    Value::Array(vec![
        Value::bulk(spec.name),
        Value::Integer(spec.arity),
        Value::Set(flags),
        first,
        last,
        step,
        Value::Set(categories.map(|category| Value::Simple(category.tag())).collect()),
        Value::Set(tips(spec).iter().copied().map(Value::bulk).collect()),
        Value::Set(key_specs(spec, keys)),
        if subcommands.is_empty() { Value::Set(subcommands) } else { Value::Array(subcommands) },
    ])
}

/// How a cluster client routes a command on the keys of several nodes. Scripts, functions, users and settings are those of the
/// whole cluster, so any one node takes their commands.
fn tips(spec: &Spec) -> &'static [&'static str] {
    match spec.name {
        "dbsize" => &["request_policy:all_shards", "response_policy:agg_sum"],
        "del" | "exists" | "touch" | "unlink" => {
            &["request_policy:multi_shard", "response_policy:agg_sum"]
        }
        "flushall" | "flushdb" => &["request_policy:all_shards", "response_policy:all_succeeded"],
        "keys" => &["request_policy:all_shards", "nondeterministic_output_order"],
        "mget" => &["request_policy:multi_shard"],
        "mset" => &["request_policy:multi_shard", "response_policy:all_succeeded"],
        "randomkey" => {
            &["request_policy:all_shards", "response_policy:special", "nondeterministic_output"]
        }
        "clusterscan" | "scan" => {
            &["nondeterministic_output", "request_policy:special", "response_policy:special"]
        }
        _ => &[],
    }
}

fn key_specs(spec: &Spec, keys: Keys) -> Vec<Value> {
    let (first, others) = spec.key_flags();
    let entry = |flags, begin, find| key_spec(spec, flags, begin, find);
    let one = |at| entry(first, Begin::Index(at), ONE_KEY);
    let other = |begin, find| entry(others.unwrap_or(first), begin, find);
    let range = |from: i64, last: i64, step| match last {
        ..0 => Find::Range { last, step, limit: 0 },
        _ if last == from => ONE_KEY,
        _ => Find::Range { last: last - from, step, limit: 0 },
    };
    // The patterns of `BY` and `GET` name keys too.
    let patterns = || entry(first, Begin::Unknown, Find::Unknown);
    match keys {
        Keys::None => Vec::new(),
        Keys::First if spec.name == "sort_ro" => vec![one(1), patterns()],
        Keys::First => vec![one(1)],
        Keys::OfSubcommand => vec![one(2)],
        Keys::Range(from, last, step) if others.is_some() => {
            vec![one(from), other(Begin::Index(from + step), range(from + step, last, step))]
        }
        Keys::Range(from, last, step) => vec![other(Begin::Index(from), range(from, last, step))],
        Keys::Counted(at, step) => {
            vec![other(Begin::Index(at as i64), Find::Counted { step: step as i64 })]
        }
        Keys::FirstAndCounted => vec![one(1), other(Begin::Index(2), Find::Counted { step: 1 })],
        Keys::FirstAndStore if spec.name == "sort" => {
            vec![one(1), patterns(), other(Begin::Unknown, Find::Unknown)]
        }
        Keys::FirstAndStore => {
            let after = |keyword| other(Begin::Keyword(keyword, -spec.arity), ONE_KEY);
            vec![one(1), after("STORE"), after("STOREDIST")]
        }
        // `STREAMS`, a key and an id end the shortest request.
        Keys::Streams => {
            let half = Find::Range { last: -1, step: 1, limit: 2 };
            vec![other(Begin::Keyword("STREAMS", -spec.arity - 3), half)]
        }
    }
}

fn key_spec(spec: &Spec, flags: KeyFlags, begin: Begin, find: Find) -> Value {
    let typed = |kind: &str, fields| map(vec![("type", Value::bulk(kind)), ("spec", map(fields))]);
    let numbers = |fields: [(&'static str, i64); 3]| {
        fields.map(|(name, it)| (name, Value::Integer(it))).to_vec()
    };
    let begin = match begin {
        Begin::Index(at) => typed("index", vec![("index", Value::Integer(at))]),
        Begin::Keyword(word, from) => typed(
            "keyword",
            vec![("keyword", Value::bulk(word)), ("startfrom", Value::Integer(from))],
        ),
        Begin::Unknown => typed("unknown", Vec::new()),
    };
    let find = match find {
        Find::Range { last, step, limit } => {
            typed("range", numbers([("lastkey", last), ("keystep", step), ("limit", limit)]))
        }
        Find::Counted { step } => {
            typed("keynum", numbers([("keynumidx", 0), ("firstkey", 1), ("keystep", step)]))
        }
        Find::Unknown => typed("unknown", Vec::new()),
    };
    let mut flags = flag_names(flags);
    flags.extend(spec.has_variable_flags().then_some(Value::Simple("variable_flags")));
    map(vec![("flags", Value::Set(flags)), ("begin_search", begin), ("find_keys", find)])
}

fn flag_names(flags: KeyFlags) -> Vec<Value> {
    flags.iter().map(|flag| Value::Simple(flag.name())).collect()
}

fn map(fields: Vec<(&'static str, Value)>) -> Value {
    Value::Map(fields.into_iter().map(|(name, value)| (Value::bulk(name), value)).collect())
}

fn docs(spec: &Spec) -> (Value, Value) {
    let texts = [("summary", spec.summary), ("since", "1.0.0"), ("group", spec.category.name())];
    let mut fields = texts.map(|(name, text)| (name, Value::bulk(text))).to_vec();
    let subcommands: Vec<_> = spec.subcommands().map(docs).collect();
    if !subcommands.is_empty() {
        fields.push(("subcommands", Value::Map(subcommands)));
    }
    (Value::bulk(spec.name), map(fields))
}

/// `COMMAND GETKEYS`
fn keys(request: &[Bytes]) -> Parsed<Vec<KeyUse<'_>>> {
    let command = table::find(&request[0]).ok_or("ERR Invalid command specified")?;
    let spec = command.resolve(request);
    if request.len() > 1 && spec.subcommands().next().is_some() {
        return Err("ERR Invalid command specified".into());
    }
    if spec.keys == Keys::None
        || spec.category == Category::PubSub
        || spec.subcommands().next().is_some()
    {
        return Err("ERR The command has no key arguments".into());
    }
    if !spec.takes(request.len()) {
        return Err("ERR Invalid number of arguments specified for command".into());
    }
    match command.key_uses(request) {
        keys if spec.has_stated_keys(request) && !keys.is_empty() => Ok(keys),
        _ if spec.is(Flag::NoMandatoryKeys) => Ok(Vec::new()),
        _ => Err("ERR Invalid arguments specified for command".into()),
    }
}
