//! The metrics of a node's eventual keys. They are at rest until a prefix is declared.

use std::fmt;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use quorate_eventual::Stats;

use super::encode::{counter, gauge};

pub(super) fn encode(stats: Option<Stats>, encoder: &mut DescriptorEncoder) -> fmt::Result {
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
