//! `INFO`. A figure that was not measured is left out.

use std::fmt::{Display, Write};
use std::path::Path;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use quorate_core::SortedSet;
use quorate_frontend::memory_size;
use quorate_frontend::process_stats::ProcessStats;
use quorate_redis::database::Database;
use quorate_redis::eviction::Usage;
use quorate_redis::message::TopicKind;

use super::memory_limit;
use super::shard_figures::{ShardFigures, Wanted};
use super::state::Session;
use crate::clients::About;
use crate::info_text;
use crate::keyspace::{Keyspace, ShardHealth, Topology};
use crate::monitoring::counters::Total;
use crate::monitoring::system_time;
use crate::port::Port;
use crate::resp::value::Value;
use crate::service::Service;
use crate::settings::policy_name;

/// How many shards one line names.
const SHARDS_NAMED_MAX: usize = 64;

/// The lines of a section.
#[derive(Default)]
struct Lines(String);

impl Lines {
    fn add(&mut self, name: impl Display, value: impl Display) {
        // Writing to a string does not fail.
        let _ = write!(self.0, "{name}:{value}\r\n");
    }

    fn add_known(&mut self, name: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.add(name, value);
        }
    }

    /// Adds a number of bytes, and the same for people.
    fn add_bytes(&mut self, name: &str, bytes: Option<u64>) {
        self.add_known(name, bytes);
        self.add_known(&format!("{name}_human"), bytes.map(for_people));
    }
}

/// `INFO [section …]`
pub(crate) async fn info(session: &Session, request: &[Bytes]) -> Value {
    let asks_for = |section| info_text::asks_for(request, section);
    let (service, topology) = (&*session.service, session.access.topology());
    let wanted = Wanted {
        keys: asks_for("keyspace") || asks_for("stats"),
        memory: asks_for("memory") || asks_for("stats"),
        is_patient: matches!(request, [_, section] if section.eq_ignore_ascii_case(b"keyspace")),
    };
    let replication = async {
        match asks_for("replication") {
            true => service.replicas.survey(&*service.keyspace).await.info_lines(),
            false => String::new(),
        }
    };
    let changes =
        async { if asks_for("persistence") { service.unsaved_changes().await } else { 0 } };
    let (shards, changes, replication) =
        tokio::join!(ShardFigures::ask(session, &topology, wanted), changes, replication);
    let process = (asks_for("memory") || asks_for("cpu")).then(ProcessStats::read);
    let figures = |section: &str| {
        let mut lines = Lines::default();
        match (section, &process) {
            ("Server", _) => server(session, &mut lines),
            ("Clients", _) => clients(service, &mut lines),
            ("Memory", Some(process)) => memory(session, &shards, process, &mut lines),
            ("Persistence", _) => return service.save_info(changes),
            ("Stats", _) => stats(service, &shards, &mut lines),
            ("Replication", _) => return replication.clone() + &health_lines(&topology),
            ("CPU", Some(process)) => processor(process, &mut lines),
            ("Commandstats", _) => command_stats(service, &mut lines),
            ("Errorstats", _) => error_stats(service, &mut lines),
            ("Latencystats", _) => latency_stats(service, &mut lines),
            ("Keyspace", _) => keyspace(session.port, &shards, &mut lines),
            _ => {}
        }
        lines.0
    };
    info_text::render(
        session.port == Port::Cluster,
        service.keyspace.is_read_only(),
        figures,
        request,
    )
}

/// The lines that count and name the shards that need attention.
pub(super) fn health_lines(topology: &Topology) -> String {
    let lines = |state: &str, shards: &SortedSet<u64>| {
        let ids: Vec<_> = shards.iter().take(SHARDS_NAMED_MAX).map(u64::to_string).collect();
        match shards.len() {
            0 => format!("shards_{state}:0\r\n"),
            count => format!("shards_{state}:{count}\r\nshards_{state}_ids:{}\r\n", ids.join(",")),
        }
    };
    let ShardHealth { unavailable, under_replicated } = topology.health();
    lines("unavailable", unavailable) + &lines("under_replicated", under_replicated)
}

fn server(session: &Session, lines: &mut Lines) {
    let uptime = session.service.started.elapsed().as_secs();
    let endpoints = &session.client.endpoints;
    let port = endpoints.local_address.rsplit_once(':').filter(|_| !endpoints.is_unix);
    lines.add("process_id", std::process::id());
    lines.add("run_id", &session.service.monitoring.run_id);
    lines.add_known("tcp_port", port.map(|(_, port)| port));
    lines.add("server_time_usec", system_time().as_micros());
    lines.add("uptime_in_seconds", uptime);
    lines.add("uptime_in_days", uptime / (24 * 3600));
    let config_file = session.service.settings.config_file().map(Path::to_string_lossy);
    lines.add("config_file", config_file.unwrap_or_default().escape_debug());
}

fn clients(service: &Service, lines: &mut Lines) {
    let clients = service.clients.all();
    let count = |is: fn(&About) -> bool| clients.iter().filter(|it| is(&it.about())).count();
    lines.add("connected_clients", clients.len());
    lines.add("maxclients", service.config.connections_max);
    lines.add("blocked_clients", count(|it| it.is_blocked || it.is_paused));
    lines.add("tracking_clients", count(|it| it.modes.redirect.is_some()));
    lines.add("pubsub_clients", count(|it| it.modes.is_subscribed()));
    lines.add("watching_clients", count(|it| it.modes.watched > 0));
    let pause = service.monitoring.pauses.current();
    let left = pause.map(|it| it.until - tokio::time::Instant::now()).unwrap_or_default();
    lines.add("paused_reason", pause.map_or("none", |_| "client_pause"));
    lines.add(
        "paused_actions",
        pause.map_or("none", |it| if it.is_total { "all" } else { "write" }),
    );
    lines.add("paused_timeout_milliseconds", left.as_millis());
}

/// `used_memory` is what `maxmemory` limits. Without a limit nothing counts that, and it is the memory of the process.
fn memory(session: &Session, shards: &ShardFigures, process: &ProcessStats, lines: &mut Lines) {
    let resident = process.resident_bytes.map(i64::unsigned_abs);
    let settings = (shards.answered > 0).then(|| memory_limit::newest(&shards.usage));
    let is_limited = &session.service.monitoring.is_limited;
    if let Some(settings) = settings {
        is_limited.store(settings.bytes_max > 0, Ordering::Relaxed);
    }
    let is_limited = is_limited.load(Ordering::Relaxed);
    let used =
        if is_limited { settings.map(|_| sum(shards, |it| it.used_bytes)) } else { resident };
    lines.add_bytes("used_memory", used);
    if !is_limited {
        let peak = process.resident_peak_bytes.map(i64::unsigned_abs);
        lines.add_bytes("used_memory_peak", peak);
        if let Some((used, peak)) = used.zip(peak) {
            let percent = 100.0 * used as f64 / peak.max(1) as f64;
            lines.add("used_memory_peak_perc", format_args!("{percent:.2}%"));
        }
    }
    lines.add_bytes("used_memory_rss", resident);
    lines.add_bytes("total_system_memory", memory_size::bytes());
    if let Some((resident, used)) = resident.zip(used) {
        let ratio = if used == 0 { 1.0 } else { resident as f64 / used as f64 };
        lines.add("mem_fragmentation_ratio", format_args!("{ratio:.2}"));
    }
    let Some(settings) = settings else { return };
    let limit = match session.port {
        Port::Any => settings.bytes_max,
        Port::Cluster => sum(shards, |it| it.share_bytes),
    };
    lines.add_bytes("maxmemory", Some(limit));
    lines.add("maxmemory_policy", policy_name(settings.policy));
    lines.add("maxmemory_counting_shards", sum(shards, |it| it.is_counting.into()));
}

fn stats(service: &Service, shards: &ShardFigures, lines: &mut Lines) {
    let counters = &service.monitoring.counters;
    for (name, total) in [
        ("total_connections_received", Total::Connections),
        ("total_commands_processed", Total::Commands),
        ("total_net_input_bytes", Total::InputBytes),
        ("total_net_output_bytes", Total::OutputBytes),
        ("rejected_connections", Total::RejectedConnections),
        ("keyspace_hits", Total::Hits),
        ("keyspace_misses", Total::Misses),
        ("total_error_replies", Total::Errors),
    ] {
        lines.add(name, counters.total(total));
    }
    if let Some([commands, input, output]) = service.monitoring.rates.per_second(counters) {
        lines.add("instantaneous_ops_per_sec", commands.round());
        lines.add("instantaneous_input_kbps", format_args!("{:.2}", input / 1024.0));
        lines.add("instantaneous_output_kbps", format_args!("{:.2}", output / 1024.0));
    }
    // A counter that falls for a while would be taken for one that was reset.
    if shards.silent == 0 {
        lines.add_known("expired_keys", (!shards.lacks_expiry).then_some(shards.expired_keys));
        lines.add("evicted_keys", sum(shards, |it| it.evicted_keys));
    }
    for (name, count) in crate::acl::log::denials() {
        lines.add(name, count);
    }
    lines.add("pubsub_channels", service.hub.count_topics(TopicKind::Channel));
    lines.add("pubsub_patterns", service.hub.count_topics(TopicKind::Pattern));
    lines.add("pubsubshard_channels", service.hub.count_topics(TopicKind::ShardChannel));
    lines.add("transaction_attempts", service.coordinated.attempts());
}

fn processor(process: &ProcessStats, lines: &mut Lines) {
    let Some(times) = process.times else { return };
    lines.add("used_cpu_sys", format_args!("{:.6}", times.in_system));
    lines.add("used_cpu_user", format_args!("{:.6}", times.worked - times.in_system));
}

fn command_stats(service: &Service, lines: &mut Lines) {
    for (name, totals) in service.monitoring.counters.commands() {
        let (calls, micros) = (totals.durations.count(), totals.nanos / 1000);
        let mean = totals.nanos as f64 / 1000.0 / calls.max(1) as f64;
        let errors = format!("rejected_calls={},failed_calls={}", totals.rejected, totals.failed);
        lines.add(
            format_args!("cmdstat_{name}"),
            format_args!("calls={calls},usec={micros},usec_per_call={mean:.2},{errors}"),
        );
    }
}

fn error_stats(service: &Service, lines: &mut Lines) {
    for (code, count) in service.monitoring.counters.errors() {
        lines.add(format_args!("errorstat_{code}"), format_args!("count={count}"));
    }
}

fn latency_stats(service: &Service, lines: &mut Lines) {
    let commands = service.monitoring.counters.commands();
    for (name, totals) in commands.iter().filter(|(_, totals)| totals.durations.count() > 0) {
        let [p50, p99, p999] = [500, 990, 999].map(|it| totals.durations.percentile(it));
        lines.add(
            format_args!("latency_percentiles_usec_{name}"),
            format_args!("p50={p50}.000,p99={p99}.000,p99.9={p999}.000"),
        );
    }
}

fn keyspace(port: Port, shards: &ShardFigures, lines: &mut Lines) {
    for (database, counts) in &shards.databases {
        if port == Port::Any || *database == Database::FIRST {
            let expiring =
                counts.expiring.map(|(keys, ms)| format!(",expires={keys},avg_ttl={ms}"));
            let figures = format!("keys={}{}", counts.keys, expiring.unwrap_or_default());
            lines.add(format_args!("db{database}"), figures);
        }
    }
    lines.add_known("shards_not_counted", Some(shards.silent).filter(|count| *count > 0));
}

fn sum(shards: &ShardFigures, of: fn(&Usage) -> u64) -> u64 {
    shards.usage.iter().map(of).fold(0, u64::saturating_add)
}

/// As Redis writes a number of bytes.
fn for_people(bytes: u64) -> String {
    match (bytes.max(1).ilog2() / 10).min(5) {
        0 => format!("{bytes}B"),
        power => {
            let unit = ["K", "M", "G", "T", "P"][power as usize - 1];
            format!("{:.2}{unit}", bytes as f64 / (1u64 << (10 * power)) as f64)
        }
    }
}
