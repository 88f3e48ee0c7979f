//! The metrics and the probe of a node's eventual keys. The metrics are at rest until a prefix is declared.

use std::fmt;

use percent_encoding::percent_decode_str;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use quorate_admin::endpoints::Endpoints;
use quorate_admin::metrics::encode::{counter, gauge};
use quorate_eventual::Stats;
use quorate_redis_eventual::{EventualPrefix, EventualStatus};

pub(super) fn encode(endpoints: &Endpoints, encoder: &mut DescriptorEncoder) -> fmt::Result {
    let stats = endpoints.node.state::<EventualStatus>().stats.borrow().clone();
    let stats = stats.unwrap_or(Stats { is_complete: true, ..Stats::default() });
    for (name, help, value) in [
        (
            "quorate_eventual_elements",
            "Eventual strings, members and fields on this node, with hints and tombstones",
            stats.elements,
        ),
        ("quorate_eventual_bytes", "The size of the eventual elements on this node", stats.bytes),
        (
            "quorate_eventual_tombstones",
            "Removals of eventual elements that this node still remembers",
            stats.tombstones,
        ),
        (
            "quorate_eventual_hints",
            "Eventual elements that this node has yet to hand to their homes",
            stats.hints,
        ),
        ("quorate_eventual_hint_bytes", "The size of the pending hints", stats.hint_bytes),
        (
            "quorate_eventual_peers_silent",
            "Members that do not answer this node about eventual keys",
            stats.suspected_peers,
        ),
        (
            "quorate_eventual_is_complete",
            "Whether all members have sent this node its eventual keys",
            stats.is_complete.into(),
        ),
    ] {
        gauge(encoder, name, help, value as i64)?;
    }
    let name = "quorate_eventual_repair_age_seconds";
    let help = "The longest time since this node has compared its eventual keys with a member, or since its start";
    let age = ConstGauge::new(stats.repair_age.as_secs_f64());
    age.encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
    let counters = &stats.counters;
    for (name, help, value) in [
        (
            "quorate_eventual_hints_delivered",
            "Hints that their homes have taken",
            counters.hints_delivered,
        ),
        (
            "quorate_eventual_hints_refused",
            "Writes that this node has refused as a stand-in, for too many hints",
            counters.hints_refused,
        ),
        (
            "quorate_eventual_read_repairs",
            "Eventual elements that were sent to a home which a read found stale",
            counters.read_repairs,
        ),
        (
            "quorate_eventual_repairs",
            "Eventual elements that were sent after a comparison",
            counters.elements_repaired,
        ),
    ] {
        counter(encoder, name, help, value)?;
    }
    Ok(())
}

/// Says why the node cannot both read and write each prefix that the query names, or else any prefix. It needs no majority.
pub(super) fn why_unserved(endpoints: &Endpoints, query: &str) -> Option<String> {
    if !*endpoints.vitals.admits_redis_clients.borrow() {
        return Some("this node admits no Redis clients".into());
    }
    let status = endpoints.node.state::<EventualStatus>();
    let prefixes = status.prefixes.borrow();
    let mut named = Vec::new();
    for name in query.split('&').filter_map(|pair| pair.strip_prefix("prefix=")) {
        let name = Vec::from_iter(percent_decode_str(name));
        let Some(prefix) = prefixes.iter().find(|it| it.prefix == name) else {
            return Some(format!("\"{}\" is no eventual prefix", name.escape_ascii()));
        };
        named.push(prefix);
    }
    let needs = |it: &&EventualPrefix| u64::from(it.r.max(it.w));
    let prefix = named.into_iter().max_by_key(needs).or(prefixes.iter().min_by_key(needs));
    let Some(prefix) = prefix else { return Some("this node knows no eventual prefix".into()) };
    let up = status.stats.borrow().as_ref().map_or(0, |it| it.ring_members_up);
    let (name, needed) = (prefix.prefix.escape_ascii(), needs(&prefix));
    (up < needed).then(|| format!("\"{name}\" needs {needed} members, and this node reaches {up}"))
}
