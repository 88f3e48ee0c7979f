//! The settings of the cluster, by the names that Kafka's brokers have for them.

use quorate_kafka_catalog::{TOPIC_PARTITIONS_MAX, topic_key};

use super::table::{SPECS, Spec, Type, invalid};
use crate::errors::Refused;

pub(crate) const CREATES_TOPICS: &str = "auto.create.topics.enable";
pub(crate) const DELETES_TOPICS: &str = "delete.topic.enable";
pub(crate) const PARTITIONS: &str = "num.partitions";
pub(super) const REPLICAS: &str = "default.replication.factor";

/// Other names for times, each with the name in milliseconds and its own unit in milliseconds. The finer unit wins.
pub(super) const COARSE_TIMES: [(&str, &str, i64); 4] = [
    ("log.retention.minutes", "log.retention.ms", 60_000),
    ("log.retention.hours", "log.retention.ms", 3_600_000),
    ("log.roll.hours", "log.roll.ms", 3_600_000),
    ("log.roll.jitter.hours", "log.roll.jitter.ms", 3_600_000),
];

const VALUE_BYTES_MAX: usize = 64;
const INT_MAX: i64 = i32::MAX as i64;
const UNLIMITED: &str = "9223372036854775807";

/// One setting.
#[derive(Clone, Copy)]
pub(super) enum Setting {
    /// The default of a topic config.
    OfTopics(&'static Spec),
    /// A switch that is on by default.
    Switch(&'static str),
    /// A name, a default, and the least and the highest value.
    Number(&'static str, &'static str, i64, i64),
}

const OTHER_SETTINGS: &[Setting] = &[
    Setting::Switch(CREATES_TOPICS),
    Setting::Switch(DELETES_TOPICS),
    Setting::Number(PARTITIONS, "1", 1, TOPIC_PARTITIONS_MAX as i64),
    Setting::Number(REPLICAS, "3", 1, 15),
    Setting::Number("group.consumer.heartbeat.interval.ms", "5000", 1, INT_MAX),
    Setting::Number("group.consumer.session.timeout.ms", "45000", 1, INT_MAX),
    Setting::Number("group.initial.rebalance.delay.ms", "500", 0, INT_MAX),
    Setting::Number("group.max.session.timeout.ms", "1800000", 1, INT_MAX),
    Setting::Number("group.min.session.timeout.ms", "6000", 0, INT_MAX),
    Setting::Number("offsets.retention.minutes", "10080", 1, INT_MAX),
    Setting::Number("transaction.max.timeout.ms", "900000", 1, INT_MAX),
    Setting::Number("transactional.id.expiration.ms", "604800000", 1, INT_MAX),
    // Kafka's tool for reassignments sets these three. They are stored without effect.
    Setting::Number("follower.replication.throttled.rate", UNLIMITED, 0, i64::MAX),
    Setting::Number("leader.replication.throttled.rate", UNLIMITED, 0, i64::MAX),
    Setting::Number("replica.alter.log.dirs.io.max.bytes.per.second", UNLIMITED, 0, i64::MAX),
];

impl Setting {
    pub(super) fn all() -> impl Iterator<Item = Setting> {
        let of_topics = SPECS.iter().map(Setting::OfTopics).filter(|it| !it.name().is_empty());
        OTHER_SETTINGS.iter().copied().chain(of_topics)
    }

    pub(super) fn find(name: &str) -> Option<Setting> {
        Setting::all().find(|it| it.name() == name)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Setting::OfTopics(spec) => spec.broker_name,
            Setting::Switch(name) | Setting::Number(name, ..) => name,
        }
    }

    /// The key in the directory.
    pub(super) fn key(self) -> String {
        match self {
            Setting::OfTopics(spec) => topic_key(spec.name),
            _ => self.name().into(),
        }
    }

    pub(super) fn default_value(self) -> &'static str {
        match self {
            Setting::OfTopics(spec) => spec.default,
            Setting::Switch(_) => "true",
            Setting::Number(_, default, ..) => default,
        }
    }

    pub(super) fn kind(self) -> Type {
        match self {
            Setting::OfTopics(spec) => spec.kind(),
            Setting::Switch(_) => Type::Boolean,
            Setting::Number(.., i64::MAX) => Type::Long,
            Setting::Number(..) => Type::Int,
        }
    }

    /// The value in the form that is stored.
    pub(super) fn check(self, value: &str) -> Result<String, Refused> {
        let value = value.trim();
        let refusal = |rule: &str| {
            invalid(format!("{} cannot be \"{value:.100}\"; it takes {rule}", self.name()))
        };
        match self {
            _ if value.len() > VALUE_BYTES_MAX => Err(refusal("a shorter value")),
            // People write 0 for no limit, and it would delete every record.
            _ if self.name() == "log.retention.ms" && value.parse::<i64>() == Ok(0) => {
                Err(refusal("1 or more, or -1 for no limit"))
            }
            Setting::OfTopics(spec) => spec.check(value),
            Setting::Switch(_) => match value.to_ascii_lowercase().parse::<bool>() {
                Ok(is_on) => Ok(is_on.to_string()),
                Err(_) => Err(refusal("true or false")),
            },
            Setting::Number(.., least, most) => match value.parse::<i64>() {
                Ok(number) if (least..=most).contains(&number) => Ok(number.to_string()),
                _ => Err(refusal(&format!("{least} to {most}"))),
            },
        }
    }
}

/// Checks that no lower bound is above its upper bound. `value` gives the value under a key, if it is set.
pub(super) fn check_bounds(value: &dyn Fn(&str) -> Option<String>) -> Result<(), String> {
    crossed_bounds(value).map_or(Ok(()), |(least, most)| Err(format!("{least} is above {most}")))
}

/// The names of a lower bound and of its upper bound, if that is below it.
pub(super) fn crossed_bounds(
    value: &dyn Fn(&str) -> Option<String>,
) -> Option<(&'static str, &'static str)> {
    let number = |name: &str| {
        let setting = Setting::find(name)?;
        value(&setting.key()).as_deref().unwrap_or(setting.default_value()).parse::<i64>().ok()
    };
    let bounds = [
        ("group.min.session.timeout.ms", "group.max.session.timeout.ms"),
        ("log.cleaner.min.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"),
    ];
    bounds.into_iter().find(|&(least, most)| number(least) > number(most))
}
