//! `FUNCTION`, and this node's copy of the catalog of libraries.
//!
//! The registry keeps the catalog as one record with a version. A change reads it, and replaces it if it still has that version.
//! A call first asks whether the version has changed, so it never runs a function that was replaced before it was sent.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{SortedSet, lock};
use quorate_rdb::{Error, read, write};
use quorate_redis::script::Script;
use quorate_redis::{Reply, pattern, wire};

use super::catalog::{Catalog, Declared, Library, decode};
use super::registry::{Registry, ask_registry, check, kill};
use super::{lua, running, source};
use crate::commands::table::wrong_subcommand;
use crate::parse::words::{are_flush_options, quoted};
use crate::resp::value::{ErrorText, Value};

const CATALOG_BYTES_MAX: usize = 8 << 20;
const CATALOG_TOO_LONG: &str = "ERR all libraries together have at most 8 MiB";
const WRONG_POLICY: &str =
    "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.";
/// How often a change is tried while other clients change the catalog too.
const ATTEMPTS: usize = 64;

/// The present catalog. This node's copy is at least as new afterwards.
pub(super) async fn refresh(registry: &Registry) -> Result<Catalog, ErrorText> {
    let known = lock(&registry.catalog).clone();
    let newer = ask_registry(registry, Script::Catalog { known: known.version }).await?;
    let Value::Array(newer) = newer else { return Ok(known) };
    let catalog = match &newer[..] {
        [Value::Integer(version), Value::Bulk(record)] => decode(record)
            .map(|libraries| Catalog { version: *version as u64, libraries: Arc::new(libraries) }),
        _ => None,
    };
    let catalog = catalog.ok_or("ERR the catalog of functions can't be read; upgrade this node")?;
    remember(registry, catalog.clone());
    Ok(catalog)
}

/// The source code of each library in a shard's reply to [`Script::Catalog`].
pub(crate) fn sources_in(reply: &Reply) -> Option<Vec<Bytes>> {
    let Reply::List(told) = reply else { return (*reply == Reply::Missing).then(Vec::new) };
    let [_, Reply::Value(record)] = &told[..] else { return None };
    sources_of(record)
}

/// The same in the catalog's record.
pub(crate) fn sources_of(record: &Bytes) -> Option<Vec<Bytes>> {
    Some(decode(record)?.into_iter().map(|library| library.source).collect())
}

fn remember(registry: &Registry, catalog: Catalog) {
    let mut known = lock(&registry.catalog);
    if catalog.version > known.version {
        *known = catalog;
    }
}

async fn change(
    registry: &Registry,
    edit: impl Fn(&mut Vec<Library>) -> Result<(), ErrorText>,
) -> Result<Value, ErrorText> {
    for _ in 0..ATTEMPTS {
        let Catalog { version, mut libraries } = refresh(registry).await?;
        edit(Arc::make_mut(&mut libraries))?;
        let record = Reply::List(libraries.iter().map(Library::encode).collect());
        let catalog = wire::encode_reply(&record);
        if catalog.len() > CATALOG_BYTES_MAX {
            return Err(CATALOG_TOO_LONG.into());
        }
        let command = Script::SetCatalog { replaces: version, catalog };
        if ask_registry(registry, command).await? == Value::OK {
            remember(registry, Catalog { version: version.wrapping_add(1), libraries });
            return Ok(Value::OK);
        }
    }
    Err("TRYAGAIN other clients keep changing the functions; the command did not happen".into())
}

pub(crate) async fn respond(registry: &Registry, request: &[Bytes]) -> Result<Value, ErrorText> {
    let subcommand = quoted(&request[1]).to_lowercase();
    match (subcommand.as_str(), &request[2..]) {
        ("load", [options @ .., source]) => {
            if let Some(other) = options.iter().find(|it| !it.eq_ignore_ascii_case(b"replace")) {
                return Err(format!("ERR Unknown option given: {}", quoted(other)).into());
            }
            load(registry, source, !options.is_empty()).await
        }
        ("list", options) => list(registry, options).await,
        ("delete", [name]) => {
            let delete = |libraries: &mut Vec<Library>| {
                let place = libraries.iter().position(|library| library.name == name);
                libraries.remove(place.ok_or("ERR Library not found")?);
                Ok(())
            };
            change(registry, delete).await
        }
        ("flush", options) if are_flush_options(options) => {
            let flush = |libraries: &mut Vec<Library>| {
                libraries.clear();
                Ok(())
            };
            change(registry, flush).await
        }
        ("flush", _) => Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into()),
        ("kill", []) => kill(registry).await,
        ("dump", []) => {
            let catalog = refresh(registry).await?;
            let sources = catalog.libraries.iter().map(|library| &library.source[..]);
            Ok(Value::Bulk(write::libraries(sources).into()))
        }
        ("restore", [payload]) => restore(registry, payload, b"append").await,
        ("restore", [payload, policy]) => restore(registry, payload, policy).await,
        ("stats", []) => Ok(stats(&refresh(registry).await?)),
        _ => Err(wrong_subcommand(request)),
    }
}

async fn load(registry: &Registry, source: &Bytes, replaces: bool) -> Result<Value, ErrorText> {
    let library = compile(registry, source).await?;
    let add_it = |libraries: &mut Vec<Library>| {
        if !replaces && libraries.iter().any(|other| other.name == library.name) {
            return Err(format!("ERR Library '{}' already exists", quoted(&library.name)).into());
        }
        add(libraries, std::slice::from_ref(&library))
    };
    change(registry, add_it).await?;
    Ok(Value::Bulk(library.name))
}

/// `FUNCTION RESTORE`. All libraries of the payload are loaded, or none.
async fn restore(registry: &Registry, payload: &[u8], policy: &[u8]) -> Result<Value, ErrorText> {
    let (flushes, replaces) = match policy.to_ascii_lowercase().as_slice() {
        b"append" => (false, false),
        b"replace" => (false, true),
        b"flush" => (true, true),
        _ => return Err(WRONG_POLICY.into()),
    };
    let sources = read::libraries(payload, CATALOG_BYTES_MAX).map_err(|error| match error {
        Error::Checksum | Error::Version(_) => {
            "ERR DUMP payload version or checksum are wrong".into()
        }
        Error::UnknownType(_) => "ERR given type is not a function".into(),
        Error::TooLong(_) => CATALOG_TOO_LONG.into(),
        error => ErrorText::from(format!("ERR the payload can't be read: {error}")),
    })?;
    let (mut restored, mut names) = (Vec::new(), SortedSet::new());
    for source in sources {
        let library = compile(registry, &source).await?;
        if !names.insert(library.name.clone()) {
            return Err(format!("ERR Library '{}' already exists", quoted(&library.name)).into());
        }
        restored.push(library);
    }
    let add_all = |libraries: &mut Vec<Library>| {
        if flushes {
            libraries.clear();
        }
        match libraries.iter().find(|library| !replaces && names.contains(&library.name)) {
            Some(known) => {
                Err(format!("ERR Library {} already exists", quoted(&known.name)).into())
            }
            None => add(libraries, &restored),
        }
    };
    change(registry, add_all).await
}

/// Runs the text of a library, to learn its functions.
async fn compile(registry: &Registry, source: &Bytes) -> Result<Library, ErrorText> {
    source::check_length(source)?;
    let name = source::library_name(source)?;
    let source = Bytes::copy_from_slice(source);
    let text = source.clone();
    let functions = check(registry, move || lua::check_library(&text)).await?;
    Ok(Library { name, digest: source::sha1_hex(&source), source, functions })
}

/// Adds libraries in place of those with the same names. No two functions may have one name.
fn add(libraries: &mut Vec<Library>, new: &[Library]) -> Result<(), ErrorText> {
    let replaced: SortedSet<&Bytes> = new.iter().map(|library| &library.name).collect();
    libraries.retain(|library| !replaced.contains(&library.name));
    libraries.extend_from_slice(new);
    let mut names = SortedSet::new();
    let mut functions = libraries.iter().flat_map(|library| &library.functions);
    match functions.find(|function| !names.insert(function.name.to_ascii_lowercase())) {
        Some(Declared { name, .. }) => {
            Err(format!("ERR Function {} already exists", quoted(name)).into())
        }
        None => Ok(()),
    }
}

fn stats(catalog: &Catalog) -> Value {
    let functions: usize = catalog.libraries.iter().map(|library| library.functions.len()).sum();
    let counts = [("libraries_count", catalog.libraries.len()), ("functions_count", functions)];
    let counts = counts.map(|(name, count)| (Value::bulk(name), Value::Integer(count as i64)));
    Value::Map(vec![
        (Value::bulk("running_script"), running::longest()),
        (
            Value::bulk("engines"),
            Value::Map(vec![(Value::bulk("LUA"), Value::Map(counts.to_vec()))]),
        ),
    ])
}

async fn list(registry: &Registry, options: &[Bytes]) -> Result<Value, ErrorText> {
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
    let catalog = refresh(registry).await?;
    let is_wanted = |it: &&Library| wanted.is_none_or(|wanted| pattern::matches(wanted, &it.name));
    let libraries = catalog.libraries.iter().filter(is_wanted);
    Ok(Value::Array(libraries.map(|library| library.describe(with_code)).collect()))
}
