//! Requests that this node answers by itself: about the connection, the node and its settings.

use std::fmt::Write;

use bytes::Bytes;
use quorate_frontend::clock::now;
use quorate_frontend::process_stats::ProcessStats;
use quorate_redis::command::VALUE_BYTES_MAX;
use quorate_redis::pattern;

use crate::memory_limit;
use crate::monitoring;
use crate::parse::{ErrorText, Walk, integer, wrong_arity};
use crate::resp::value::Value;
use crate::session::{Port, Replies, Session};

/// The version of Redis whose commands are answered: clients ask for it to find out what they may send. redis-py has no
/// client-side cache below this one.
pub(crate) const REDIS_VERSION: &str = "7.4.0";

pub(crate) fn respond(session: &mut Session, name: &str, request: &[Bytes]) -> Value {
    match (name, request) {
        ("ping", [_]) => Value::Simple("PONG"),
        ("ping" | "echo", [_, text]) => Value::Bulk(text.clone()),
        ("select", [_, database]) => session.selection.select(database),
        ("time", _) => {
            let ms = now().0;
            let parts = [ms / 1000, ms % 1000 * 1000];
            Value::Array(parts.map(|part| Value::bulk(part.to_string())).into())
        }
        ("acl" | "lastsave" | "latency" | "module" | "role" | "slowlog", _) => {
            monitoring::respond(session, name, request)
        }
        ("quit", _) => {
            session.is_over = true;
            Value::OK
        }
        ("readonly" | "readwrite" | "asking", _) => Value::OK,
        ("object", [_, which, ..]) if which.eq_ignore_ascii_case(b"encoding") => {
            Value::Error(wrong_arity("object|encoding"))
        }
        ("object", _) => Value::error("ERR only OBJECT ENCODING, FREQ and IDLETIME are covered"),
        ("client", [_, subcommand, rest @ ..]) => client(session, subcommand, rest),
        ("config", [_, subcommand, rest @ ..]) => config(session, subcommand, rest),
        _ => Value::Error(wrong_arity(name)),
    }
}

/// A name that a client may give itself.
pub(crate) fn is_name(text: &[u8]) -> Result<String, ErrorText> {
    match str::from_utf8(text) {
        Ok(name) if text.iter().all(u8::is_ascii_graphic) => Ok(name.to_owned()),
        _ => Err("ERR Client names cannot contain spaces, newlines or special characters.".into()),
    }
}

fn client(session: &mut Session, subcommand: &[u8], rest: &[Bytes]) -> Value {
    let client = session.client.clone();
    match (subcommand.to_ascii_lowercase().as_slice(), rest) {
        (b"id", []) => Value::Integer(client.id as i64),
        (b"info", []) => Value::Text(client.line()),
        (b"list", []) => Value::Text(session.service.clients.list(None)),
        (b"list", [by, ids @ ..]) if by.eq_ignore_ascii_case(b"id") && !ids.is_empty() => {
            let ids = ids.iter().map(|id| integer(id).map(|id| id as u64));
            match ids.collect::<Result<Vec<_>, _>>() {
                Ok(ids) => Value::Text(session.service.clients.list(Some(&ids))),
                Err(_) => Value::error("ERR Invalid client ID"),
            }
        }
        (b"list", _) => Value::error("ERR syntax error"),
        (b"getname", []) => match client.about().name.clone() {
            name if name.is_empty() => Value::Null,
            name => Value::bulk(name),
        },
        (b"setname", [name]) => match is_name(name) {
            Ok(name) => {
                client.about().name = name;
                Value::OK
            }
            Err(error) => Value::Error(error),
        },
        (b"setinfo", [what, text]) => match (what.to_ascii_lowercase().as_slice(), is_name(text)) {
            (b"lib-name", Ok(text)) => {
                client.about().library = text;
                Value::OK
            }
            (b"lib-ver", Ok(text)) => {
                client.about().library_version = text;
                Value::OK
            }
            (known @ (b"lib-name" | b"lib-ver"), Err(_)) => Value::error(format!(
                "ERR {} cannot contain spaces, newlines or special characters.",
                String::from_utf8_lossy(known)
            )),
            _ => {
                Value::error(format!("ERR Unrecognized option '{}'", String::from_utf8_lossy(what)))
            }
        },
        (b"no-evict" | b"no-touch", [how]) => match how.to_ascii_lowercase().as_slice() {
            b"on" | b"off" => Value::OK,
            _ => Value::error("ERR syntax error"),
        },
        (b"reply", [which]) => {
            session.replies = match which.to_ascii_lowercase().as_slice() {
                b"on" => Replies::All,
                b"off" => Replies::None,
                b"skip" => Replies::NotNext,
                _ => return Value::error("ERR syntax error"),
            };
            Value::OK
        }
        (
            name @ (b"id" | b"info" | b"getname" | b"setname" | b"setinfo" | b"reply" | b"no-evict"
            | b"no-touch"),
            _,
        ) => {
            let name = String::from_utf8_lossy(name);
            Value::Error(wrong_arity(&format!("client|{name}")))
        }
        _ => {
            let name = String::from_utf8_lossy(subcommand);
            Value::error(format!("ERR unknown subcommand '{name}'. Try CLIENT HELP."))
        }
    }
}

/// `CONFIG`: the settings by which clients judge what the server does with their data.
fn config(session: &Session, subcommand: &[u8], patterns: &[Bytes]) -> Value {
    match subcommand.to_ascii_lowercase().as_slice() {
        b"get" if patterns.is_empty() => return Value::Error(wrong_arity("config|get")),
        b"get" => {}
        b"set" | b"rewrite" | b"resetstat" => {
            return Value::error(
                "ERR settings can't be changed here; use the command line of the node",
            );
        }
        _ => {
            let name = String::from_utf8_lossy(subcommand);
            return Value::error(format!("ERR unknown subcommand '{name}'. Try CONFIG HELP."));
        }
    }
    let is_cluster = if session.port == Port::Cluster { "yes" } else { "no" };
    let settings = [
        ("appendfsync", "always".to_owned()),
        ("appendonly", "yes".to_owned()),
        ("cluster-enabled", is_cluster.to_owned()),
        ("databases", "1".to_owned()),
        ("latency-monitor-threshold", "0".to_owned()),
        ("maxclients", session.service.config.connections_max.to_string()),
        ("proto-max-bulk-len", VALUE_BYTES_MAX.to_string()),
        ("save", String::new()),
        ("slowlog-log-slower-than", "-1".to_owned()),
        ("timeout", "0".to_owned()),
    ];
    let is_asked_for = |name: &str| {
        patterns.iter().any(|it| pattern::matches(&it.to_ascii_lowercase(), name.as_bytes()))
    };
    let asked_for = settings.into_iter().filter(|(name, _)| is_asked_for(name));
    Value::Map(asked_for.map(|(name, value)| (Value::bulk(name), Value::bulk(value))).collect())
}

/// `INFO [section …]`
pub(crate) async fn info(session: &Session, request: &[Bytes]) -> Value {
    let service = &session.service;
    let keys = match session.walk(Walk::Count).await {
        Value::Integer(keys) => keys,
        _ => 0,
    };
    let is_cluster = session.port == Port::Cluster;
    let memory = ProcessStats::read().resident_bytes.unwrap_or(0);
    let limit = memory_limit::info(session, memory).await;
    let uptime = service.started.elapsed().as_secs();
    let keyspace = match keys {
        0 => String::new(),
        keys => format!("db0:keys={keys},expires=0,avg_ttl=0\r\n"),
    };
    let sections = [
        (
            "Server",
            format!(
                "redis_version:{REDIS_VERSION}\r\nquorate_version:{}\r\nredis_mode:{}\r\nuptime_in_seconds:{uptime}\r\n",
                env!("CARGO_PKG_VERSION"),
                if is_cluster { "cluster" } else { "standalone" },
            ),
        ),
        (
            "Clients",
            format!(
                "connected_clients:{}\r\nblocked_clients:{}\r\nmaxclients:{}\r\n",
                service.connections(),
                service.clients.blocked(),
                service.config.connections_max
            ),
        ),
        ("Memory", limit.memory),
        ("Persistence", "loading:0\r\naof_enabled:1\r\n".to_owned()),
        (
            "Stats",
            format!(
                "total_connections_received:{}\r\ntotal_commands_processed:{}\r\n{}",
                service.clients.total(),
                service.commands(),
                limit.stats
            ),
        ),
        ("Replication", "role:master\r\nconnected_slaves:0\r\n".to_owned()),
        ("Cluster", format!("cluster_enabled:{}\r\n", u8::from(is_cluster))),
        ("Keyspace", keyspace),
    ];
    let is_asked_for = |name: &str| {
        let words = &request[1..];
        let all = ["all", "default", "everything", name];
        let names = |word: &Bytes| all.iter().any(|it| word.eq_ignore_ascii_case(it.as_bytes()));
        words.is_empty() || words.iter().any(names)
    };
    let mut text = String::new();
    for (name, lines) in sections.iter().filter(|(name, _)| is_asked_for(name)) {
        let gap = if text.is_empty() { "" } else { "\r\n" };
        // Writing to a string does not fail.
        let _ = write!(text, "{gap}# {name}\r\n{lines}");
    }
    Value::Text(text)
}
