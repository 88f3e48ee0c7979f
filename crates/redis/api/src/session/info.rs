//! `INFO`.

use bytes::Bytes;
use quorate_frontend::process_stats::ProcessStats;
use quorate_redis::database::Database;

use super::memory_limit;
use super::state::Session;
use crate::info_text;
use crate::port::Port;
use crate::resp::value::Value;
use crate::walk;

/// `INFO [section …]`
pub(crate) async fn info(session: &Session, request: &[Bytes]) -> Value {
    let service = &session.service;
    let sizes = match info_text::asks_for(request, "keyspace") {
        true => walk::database_sizes(&*session.access, &session.slots()).await.unwrap_or_default(),
        false => Default::default(),
    };
    let is_cluster = session.port == Port::Cluster;
    let memory = ProcessStats::read().resident_bytes.unwrap_or(0);
    let limit = memory_limit::info(session, memory).await;
    let uptime = service.started.elapsed().as_secs();
    let keyspace = sizes
        .into_iter()
        .filter(|(database, _)| !is_cluster || *database == Database::FIRST)
        .map(|(database, keys)| format!("db{database}:keys={keys},expires=0,avg_ttl=0\r\n"))
        .collect();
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
                "total_connections_received:{}\r\ntotal_commands_processed:{}\r\ntransaction_attempts:{}\r\n{}",
                service.clients.total(),
                service.commands(),
                service.coordinated.attempts(),
                limit.stats
            ),
        ),
        ("Keyspace", keyspace),
    ];
    info_text::render(is_cluster, &sections, request)
}
