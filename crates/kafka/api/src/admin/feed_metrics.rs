//! The metrics of change feeds. They name a feed by its id, because not all may see its topic.

use std::fmt;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use quorate_feed::{FeedSnapshot, Lag};

use super::feeds::keyspace_of;

/// A family's name, its help, and its value for a feed.
type Family = (&'static str, &'static str, fn(&FeedSnapshot) -> Option<f64>);

const FAMILIES: [Family; 3] = [
    (
        "quorate_feed_lag",
        "Redis changes or etcd revisions that a change feed has yet to deliver; absent while that is not known",
        |it| Some(lag(it)?.changes as f64),
    ),
    ("quorate_feed_backlog_ratio", "The backlog of a change feed as a part of its bound", |it| {
        let backlog = if it.feed.is_redis { lag(it)?.bytes } else { lag(it)?.changes };
        Some(backlog as f64 / it.feed.backlog_max as f64)
    }),
    ("quorate_feed_stopped", "1 if a change feed has stopped with an error", |it| {
        Some(u8::from(it.has_failed()).into())
    }),
];

pub(super) fn encode(feeds: &[FeedSnapshot], encoder: &mut DescriptorEncoder) -> fmt::Result {
    for (name, help, value) in FAMILIES.into_iter().filter(|_| !feeds.is_empty()) {
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (status, value) in feeds.iter().filter_map(|it| Some((it, value(it)?))) {
            let id = status.feed.id.to_string();
            let labels = [("feed", id.as_str()), ("keyspace", keyspace_of(status))];
            ConstGauge::new(value).encode(family.encode_family(&labels)?)?;
        }
    }
    Ok(())
}

fn lag(status: &FeedSnapshot) -> Option<&Lag> {
    status.lag.as_ref()?.as_ref().ok()
}
