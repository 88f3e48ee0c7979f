//! `INFO`.

use bytes::Bytes;
use quorate_frontend::process_stats::ProcessStats;

use super::memory_limit;
use super::state::Session;
use crate::info_text;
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
        ("Server", format!("uptime_in_seconds:{uptime}\r\n")),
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
        (
            "Stats",
            format!(
                "total_connections_received:{}\r\ntotal_commands_processed:{}\r\n{}",
                service.clients.total(),
                service.commands(),
                limit.stats
            ),
        ),
        ("Keyspace", keyspace),
    ];
    info_text::render(is_cluster, &sections, request)
}
