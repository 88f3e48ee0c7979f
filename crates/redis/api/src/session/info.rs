//! `INFO`.

use std::fmt::Write;

use bytes::Bytes;
use quorate_frontend::process_stats::ProcessStats;

use super::memory_limit;
use super::state::Session;
use crate::answer::REDIS_VERSION;
use crate::operation::Walk;
use crate::port::Port;
use crate::resp::value::Value;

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
