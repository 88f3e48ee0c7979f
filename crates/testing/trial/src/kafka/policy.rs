//! The topics of a run, by what becomes of their old records.

use quorate_kafka_catalog::{NewTopic, TOPIC_REPLICAS, TopicDirectory, TopicKeyspace};
use quorate_node::directory::{Directory, Keyspace};

/// What a topic does with old records. It also gives the topic its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Policy {
    /// It keeps a few segments. Clients also delete records.
    BySize,
    /// It keeps records for a second and a half.
    ByTime,
    /// It loses nothing within a run, although a clock jumps by a day.
    ForAnHour,
    Compacted,
    /// It keeps all records, and only transactions write to it.
    Transacted,
    TransactedAndCompacted,
}

impl Policy {
    /// The topics of transactions. They neither grow nor are deleted.
    pub(super) const TRANSACTED: [Policy; 2] = [Policy::Transacted, Policy::TransactedAndCompacted];

    /// The topics that are not those of transactions.
    pub(super) fn plain_topics(directory: &Directory) -> impl Iterator<Item = &Keyspace> {
        directory.topics().filter(|it| it.topic_name().and_then(Policy::named).is_some())
    }

    pub(super) fn is_plain(&self) -> bool {
        !Policy::TRANSACTED.contains(self)
    }

    /// None for a topic of transactions.
    pub(super) fn named(name: &str) -> Option<Self> {
        let all = [Policy::BySize, Policy::ByTime, Policy::ForAnHour, Policy::Compacted];
        all.into_iter().find(|policy| policy.name() == name)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Policy::BySize => "by-size",
            Policy::ByTime => "by-time",
            Policy::ForAnHour => "for-an-hour",
            Policy::Compacted => "compacted",
            Policy::Transacted => "transacted",
            Policy::TransactedAndCompacted => "transacted-and-compacted",
        }
    }

    /// Whether the start offset may rise.
    pub(super) fn trims(self) -> bool {
        matches!(self, Policy::BySize | Policy::ByTime)
    }

    /// The topic, with segments of a few batches.
    pub(super) fn topic(self, scale: usize) -> NewTopic {
        let (segment_bytes, retention_bytes) =
            ((400 * scale).to_string(), (2_000 * scale).to_string());
        let stamped = ("message.timestamp.type", "LogAppendTime");
        let own: &[(&str, &str)] = match self {
            Policy::BySize => &[("retention.bytes", &retention_bytes), ("retention.ms", "-1")],
            Policy::ByTime => &[stamped, ("retention.ms", "1500"), ("segment.ms", "300")],
            Policy::ForAnHour => &[stamped, ("retention.ms", "3600000")],
            Policy::Transacted => &[("retention.ms", "-1")],
            Policy::Compacted | Policy::TransactedAndCompacted => &[
                ("cleanup.policy", "compact"),
                ("min.cleanable.dirty.ratio", "0.1"),
                ("delete.retention.ms", "1500"),
            ],
        };
        let all = own.iter().copied().chain([("segment.bytes", &*segment_bytes)]);
        NewTopic {
            name: self.name().into(),
            partitions: 1,
            replicas: TOPIC_REPLICAS,
            settings: all.map(|(name, value)| (name.into(), value.into())).collect(),
        }
    }
}
