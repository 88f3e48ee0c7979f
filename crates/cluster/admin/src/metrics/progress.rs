//! The metrics of the members' [progress](quorate_members::progress).

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use quorate_core::NodeId;
use quorate_members::progress::Report;
use quorate_members::vitals::Vitals;

use super::encode::gauge;

/// The name of a metric, its help, and its value.
type Figure = (&'static str, &'static str, fn(&Report) -> f64);

const FIGURES: [Figure; 4] = [
    ("quorate_member_sync_seconds", "How long each member's recent syncs have taken", |it| {
        it.sync_ms as f64 / 1e3
    }),
    (
        "quorate_member_round_trip_seconds",
        "How long each member's recent round trips to a majority have taken",
        |it| it.round_trip_ms as f64 / 1e3,
    ),
    (
        "quorate_member_pauses",
        "How often each member's process has stood still in two minutes",
        |it| it.pauses as f64,
    ),
    (
        "quorate_member_blocked_seconds",
        "For how long an event loop of each member has waited without progress",
        |it| it.blocked().as_secs_f64(),
    ),
];

#[derive(Debug)]
pub(super) struct ProgressMetrics {
    pub(super) me: NodeId,
    /// All members, as far as this node knows.
    pub(super) members: Vec<NodeId>,
    pub(super) vitals: Vitals,
}

impl Collector for ProgressMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let measure = self.vitals.progress.lock();
        let label = |member: NodeId| ("member", format!("{:x}", member.0));
        let (name, help) = (
            "quorate_member_impaired",
            "Whether each member works so much worse than its peers that it leaves leadership to them",
        );
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for member in &self.members {
            let cause = measure.cause_of(*member);
            let labels = [label(*member), ("cause", cause.map_or("none", |it| it.name()).into())];
            ConstGauge::new(i64::from(cause.is_some())).encode(family.encode_family(&labels)?)?;
        }
        for (name, help, figure) in FIGURES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (member, report) in measure.peer_reports().chain([(self.me, measure.report())]) {
                ConstGauge::new(figure(report)).encode(family.encode_family(&[label(member)])?)?;
            }
        }

        let room = *self.vitals.room.borrow();
        let free =
            |it: Option<(u64, u64)>| it.map_or(-1, |(free, _)| free.min(i64::MAX as u64) as i64);
        let help = "Free inodes on the disk of the data directory or of the log, whichever is fuller; -1 without a limit";
        gauge(&mut encoder, "quorate_disk_free_inodes", help, free(room.inodes))?;
        let help =
            "Free space on the disk of the log; -1 if that is the disk of the data directory";
        gauge(&mut encoder, "quorate_log_disk_free_bytes", help, free(room.log_bytes))
    }
}
