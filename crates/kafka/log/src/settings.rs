//! What the leader of a partition reads from its topic's settings. Followers get what they need in the entries.

use std::str::FromStr;

use quorate_kafka_wire::messages::FOLLOWS_CONFIG;
use quorate_multiraft::directory::Keyspace;

pub(crate) const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// The settings of a topic, with Kafka's defaults.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Settings {
    pub(crate) segment_bytes: u64,
    pub(crate) segment_ms: u64,
    pub(crate) retention_ms: Option<u64>,
    pub(crate) retention_bytes: Option<u64>,
    pub(crate) compaction: Option<Compaction>,
    /// Whether records get the leader's time.
    pub(crate) has_append_time: bool,
    /// A producer with a lower id may have written to an earlier topic of the same name.
    pub(crate) first_new_producer: i64,
}

/// When a partition is compacted.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Compaction {
    pub(crate) dirty_ratio_min: f64,
    pub(crate) lag_ms_min: u64,
    pub(crate) lag_ms_max: u64,
    pub(crate) tombstone_ms: u64,
    /// Whether the partition refuses records for lack of space, so that it would never reach the ratio.
    pub(crate) is_urgent: bool,
    /// Whether the cluster's feature level lets a compaction close the last segment.
    pub(crate) may_roll: bool,
}

impl Settings {
    pub(crate) fn of(topic: &Keyspace) -> Self {
        let text = |name: &str| topic.settings.get(name).map(|it| it.trim());
        let policy = text("cleanup.policy").unwrap_or("delete");
        let has_policy = |name| policy.split(',').any(|it| it.trim() == name);
        // A followed topic deletes what its source deletes. Its own segments would expire at other times.
        let deletes = has_policy("delete") && text(FOLLOWS_CONFIG).is_none();
        // Kafka's value for no limit is -1. A value that cannot be read deletes nothing either.
        let limit = |name, default: Option<u64>| {
            text(name).map_or(default, |it| it.parse().ok()).filter(|_| deletes)
        };
        let compaction = has_policy("compact").then(|| Compaction {
            dirty_ratio_min: parsed(text("min.cleanable.dirty.ratio"), 0.5),
            lag_ms_min: parsed(text("min.compaction.lag.ms"), 0),
            lag_ms_max: parsed(text("max.compaction.lag.ms"), u64::MAX),
            tombstone_ms: parsed(text("delete.retention.ms"), DAY_MS),
            is_urgent: false,
            may_roll: false,
        });
        let segment_ms = parsed(text("segment.ms"), 7 * DAY_MS);
        Settings {
            segment_bytes: parsed(text("segment.bytes"), 1 << 30),
            // Only a closed segment is compacted.
            segment_ms: compaction.map_or(segment_ms, |it| it.lag_ms_max.min(segment_ms)),
            retention_ms: limit("retention.ms", Some(7 * DAY_MS)),
            retention_bytes: limit("retention.bytes", None),
            compaction,
            has_append_time: text("message.timestamp.type") == Some("LogAppendTime"),
            first_new_producer: match topic.producer_id_floor {
                0 => 0,
                floor => i64::try_from(floor.saturating_add(1)).unwrap_or(i64::MAX),
            },
        }
    }
}

fn parsed<T: FromStr>(text: Option<&str>, default: T) -> T {
    text.and_then(|it| it.parse().ok()).unwrap_or(default)
}
