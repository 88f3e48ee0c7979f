//! `FUNCTION`, and this node's copy of the catalog of libraries.
//!
//! The registry keeps the catalog as one record with a version. A change reads it, and replaces it if it still has that version.
//! A call first asks whether the version has changed, so it never runs a function that was replaced before it was sent.

use std::sync::Arc;

use bytes::Bytes;
use quorate_redis::script::{Call, Script};
use quorate_redis::{Reply, pattern, wire};

use super::source::{self, FLAGS};
use super::{NOT_BUSY, are_flush_options, ask_registry, check, lock, lua, quoted};
use crate::parse::{ErrorText, wrong_arity};
use crate::resp::value::Value;
use crate::service::Service;

const CATALOG_BYTES_MAX: usize = 8 << 20;
/// How often a change is tried while other clients change the catalog too.
const ATTEMPTS: usize = 64;

/// All libraries.
#[derive(Clone, Default)]
pub(super) struct Catalog {
    version: u64,
    libraries: Arc<Vec<Library>>,
}

#[derive(Clone)]
struct Library {
    name: Bytes,
    source: Bytes,
    digest: Bytes,
    functions: Vec<Declared>,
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
    /// The call of a function, without keys and arguments, and whether the function may write.
    pub(super) fn find(&self, name: &[u8]) -> Option<(Call, bool)> {
        self.libraries.iter().find_map(|library| {
            let function = library.function(name)?;
            let call = Call {
                source: library.source.clone(),
                digest: library.digest.clone(),
                function: Some(function.name.clone()),
                ..Call::default()
            };
            Some((call, function.flags & 1 == 0))
        })
    }
}

impl Library {
    fn function(&self, name: &[u8]) -> Option<&Declared> {
        self.functions.iter().find(|function| function.name.eq_ignore_ascii_case(name))
    }

    /// Its part of the catalog's record: a list of name, text and functions. Each of these is a list of name, description, flags.
    fn encode(&self) -> Reply {
        let function = |Declared { name, description, flags }| {
            let description = description.map_or(Reply::Missing, Reply::Value);
            Reply::List(vec![Reply::Value(name), description, Reply::Integer(flags)])
        };
        let Library { name, source, functions, .. } = self.clone();
        let functions = Reply::List(functions.into_iter().map(function).collect());
        Reply::List(vec![Reply::Value(name), Reply::Value(source), functions])
    }

    fn decode(library: &Reply) -> Option<Library> {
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
    fn describe(&self, with_code: bool) -> Value {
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

fn parts(reply: &Reply) -> Option<&[Reply]> {
    if let Reply::List(parts) = reply { Some(parts) } else { None }
}

fn decode(record: &Bytes) -> Option<Vec<Library>> {
    parts(&wire::decode_reply(record.clone()).ok()?)?.iter().map(Library::decode).collect()
}

/// The present catalog. This node's copy is at least as new afterwards.
pub(super) async fn refresh(service: &Service) -> Result<Catalog, ErrorText> {
    let known = lock(&service.scripts.catalog).clone();
    let newer = ask_registry(service, Script::Catalog { known: known.version }).await?;
    let Value::Array(newer) = newer else { return Ok(known) };
    let catalog = match &newer[..] {
        [Value::Integer(version), Value::Bulk(record)] => decode(record)
            .map(|libraries| Catalog { version: *version as u64, libraries: Arc::new(libraries) }),
        _ => None,
    };
    let catalog = catalog.ok_or("ERR the catalog of functions can't be read; upgrade this node")?;
    remember(service, catalog.clone());
    Ok(catalog)
}

fn remember(service: &Service, catalog: Catalog) {
    let mut known = lock(&service.scripts.catalog);
    if catalog.version > known.version {
        *known = catalog;
    }
}

async fn change(
    service: &Service,
    edit: impl Fn(&mut Vec<Library>) -> Result<(), ErrorText>,
) -> Result<Value, ErrorText> {
    for _ in 0..ATTEMPTS {
        let Catalog { version, mut libraries } = refresh(service).await?;
        edit(Arc::make_mut(&mut libraries))?;
        let record = Reply::List(libraries.iter().map(Library::encode).collect());
        let catalog = wire::encode_reply(&record);
        if catalog.len() > CATALOG_BYTES_MAX {
            return Err("ERR all libraries together have at most 8 MiB".into());
        }
        let command = Script::SetCatalog { replaces: version, catalog };
        if ask_registry(service, command).await? == Value::OK {
            remember(service, Catalog { version: version.wrapping_add(1), libraries });
            return Ok(Value::OK);
        }
    }
    Err("TRYAGAIN other clients keep changing the functions; the command did not happen".into())
}

pub(super) async fn respond(service: &Service, request: &[Bytes]) -> Result<Value, ErrorText> {
    let subcommand = quoted(&request[1]).to_lowercase();
    match (subcommand.as_str(), &request[2..]) {
        ("load", [options @ .., source]) => {
            if let Some(other) = options.iter().find(|it| !it.eq_ignore_ascii_case(b"replace")) {
                return Err(format!("ERR Unknown option given: {}", quoted(other)).into());
            }
            load(service, source, !options.is_empty()).await
        }
        ("list", options) => list(service, options).await,
        ("delete", [name]) => {
            let delete = |libraries: &mut Vec<Library>| {
                let place = libraries.iter().position(|library| library.name == name);
                libraries.remove(place.ok_or("ERR Library not found")?);
                Ok(())
            };
            change(service, delete).await
        }
        ("flush", options) if are_flush_options(options) => {
            let flush = |libraries: &mut Vec<Library>| {
                libraries.clear();
                Ok(())
            };
            change(service, flush).await
        }
        ("flush", _) => Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into()),
        ("kill", []) => Err(NOT_BUSY),
        ("load" | "delete" | "kill", _) => Err(wrong_arity(&format!("function|{subcommand}"))),
        ("dump" | "restore" | "stats", _) => {
            let name = subcommand.to_uppercase();
            Err(format!("ERR FUNCTION {name} is refused: use FUNCTION LIST and LOAD").into())
        }
        _ => {
            let name = quoted(&request[1]);
            Err(format!("ERR unknown subcommand '{name}'. Try FUNCTION HELP.").into())
        }
    }
}

async fn load(service: &Service, source: &Bytes, replaces: bool) -> Result<Value, ErrorText> {
    source::check_length(source)?;
    let name = source::library_name(source)?;
    let source = Bytes::copy_from_slice(source);
    let text = source.clone();
    let functions = check(service, move || lua::check_library(&text)).await?;
    let library = Library { name, digest: source::sha1_hex(&source), source, functions };
    let add = |libraries: &mut Vec<Library>| {
        if !replaces && libraries.iter().any(|other| other.name == library.name) {
            return Err(format!("ERR Library '{}' already exists", quoted(&library.name)).into());
        }
        libraries.retain(|other| other.name != library.name);
        for Declared { name, .. } in &library.functions {
            if libraries.iter().any(|other| other.function(name).is_some()) {
                return Err(format!("ERR Function {} already exists", quoted(name)).into());
            }
        }
        libraries.push(library.clone());
        Ok(())
    };
    change(service, add).await?;
    Ok(Value::Bulk(library.name))
}

async fn list(service: &Service, options: &[Bytes]) -> Result<Value, ErrorText> {
    let (mut with_code, mut wanted) = (false, None);
    let mut options = options.iter();
    while let Some(option) = options.next() {
        if !with_code && option.eq_ignore_ascii_case(b"withcode") {
            with_code = true;
        } else if wanted.is_none() && option.eq_ignore_ascii_case(b"libraryname") {
            wanted = Some(options.next().ok_or("ERR library name argument was not given")?);
        } else {
            return Err(format!("ERR Unknown argument {}", quoted(option)).into());
        }
    }
    let catalog = refresh(service).await?;
    let is_wanted = |it: &&Library| wanted.is_none_or(|wanted| pattern::matches(wanted, &it.name));
    let libraries = catalog.libraries.iter().filter(is_wanted);
    Ok(Value::Array(libraries.map(|library| library.describe(with_code)).collect()))
}
