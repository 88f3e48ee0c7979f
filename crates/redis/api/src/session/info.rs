//! `INFO`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_frontend::process_stats::ProcessStats;
use quorate_redis::SlotRange;
use quorate_redis::database::Database;

use super::memory_limit;
use super::state::Session;
use crate::info_text;
use crate::keyspace::{Keyspace, ShardHealth, Topology};
use crate::port::Port;
use crate::resp::value::Value;
use crate::walk;

/// How often a request that waits for shards checks whether one has become unavailable.
const CHECK_EVERY: Duration = Duration::from_millis(100);
/// How many shards one line names.
const SHARDS_NAMED_MAX: usize = 64;

/// `INFO [section …]`
pub(crate) async fn info(session: &Session, request: &[Bytes]) -> Value {
    let service = &session.service;
    let is_cluster = session.port == Port::Cluster;
    let memory = ProcessStats::read().resident_bytes.unwrap_or(0);
    let (topology, (sizes, limit)) = loop {
        let topology = session.access.topology();
        let figures = tokio::select! {
            figures = ask_shards(session, &topology, request, memory) => figures,
            () = await_outage(session, topology.health()) => continue,
        };
        break (topology, figures);
    };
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
        ("Replication", health_lines(&topology)),
        ("Keyspace", keyspace),
    ];
    info_text::render(is_cluster, &sections, request)
}

/// The lines that count and name the shards that need attention.
pub(super) fn health_lines(topology: &Topology) -> String {
    let lines = |state: &str, shards: &BTreeSet<u64>| {
        let ids: Vec<_> = shards.iter().take(SHARDS_NAMED_MAX).map(u64::to_string).collect();
        match shards.len() {
            0 => format!("shards_{state}:0\r\n"),
            count => format!("shards_{state}:{count}\r\nshards_{state}_ids:{}\r\n", ids.join(",")),
        }
    };
    let ShardHealth { unavailable, under_replicated } = topology.health();
    lines("unavailable", unavailable) + &lines("under_replicated", under_replicated)
}

/// The keys by database and the memory limit, as far as the request asks for them, from the available shards.
async fn ask_shards(
    session: &Session,
    topology: &Topology,
    request: &[Bytes],
    resident_bytes: i64,
) -> (BTreeMap<Database, u64>, memory_limit::Info) {
    let slots = available_slots(session, topology);
    let slots_for = |sections: &[&str]| {
        slots.as_deref().filter(|_| sections.iter().any(|it| info_text::asks_for(request, it)))
    };
    let sizes = match slots_for(&["keyspace"]) {
        Some(slots) => walk::database_sizes(&*session.access, slots).await.unwrap_or_default(),
        None => BTreeMap::new(),
    };
    (sizes, memory_limit::info(session, slots_for(&["memory", "stats"]), resident_bytes).await)
}

/// The slots of this port without those of unavailable shards. None if an outage leaves nothing to ask.
fn available_slots(session: &Session, topology: &Topology) -> Option<Vec<SlotRange>> {
    if topology.health().unavailable.is_empty() {
        return Some(session.slots());
    }
    let is_on_port = |leader| session.port == Port::Any || leader == Some(topology.me());
    let shards =
        topology.shards().iter().filter(|it| topology.is_available(it) && is_on_port(it.leader));
    let mut slots: Vec<SlotRange> = shards.flat_map(|shard| shard.slots.clone()).collect();
    slots.sort();
    // If the cluster has lost its majority too, each request would wait for the lease on the users.
    (!slots.is_empty() && session.access.is_confirmed()).then_some(slots)
}

/// Ends when a further shard is unavailable.
async fn await_outage(session: &Session, known: &ShardHealth) {
    while session.access.topology().health().unavailable.is_subset(&known.unavailable) {
        tokio::time::sleep(CHECK_EVERY).await;
    }
}
