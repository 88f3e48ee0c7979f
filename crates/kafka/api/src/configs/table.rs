//! The configs of a topic, with the names, types and ranges of Kafka 4.4.

use std::collections::BTreeMap;

use quorate_core::SortedSet;
use quorate_kafka_wire::ErrorCode;

use crate::closed;
use crate::errors::Refused;

/// The configs that were set for a topic.
pub(crate) type Settings = BTreeMap<String, String>;

const INT_MAX: i64 = i32::MAX as i64;
const UNLIMITED: &str = "9223372036854775807";
const WEEK_MS: &str = "604800000";
/// The values of `compression.type`.
const CODECS: &[&str] = &["uncompressed", "gzip", "snappy", "lz4", "zstd", "producer"];

/// One config of topics.
pub(crate) struct Spec {
    pub(crate) name: &'static str,
    /// The name of the broker's config that Kafka takes the default from; empty if there is none.
    pub(crate) broker_name: &'static str,
    pub(crate) default: &'static str,
    pub(crate) values: Values,
}

/// The values that a config takes.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Values {
    /// An integer of 32 bits between two bounds.
    Int(i64, i64),
    /// An integer of 64 bits from a bound on.
    Long(i64),
    /// From 0 to 1.
    Ratio,
    OneOf(&'static [&'static str]),
    /// Any of these, with commas between them.
    ListOf(&'static [&'static str]),
    Boolean,
    /// From 1 to 9, or -1 for the library's default.
    GzipLevel,
    /// `*`, or a list of `PARTITION:BROKER`.
    Replicas,
    /// Only `false`, because the feature is missing.
    Off,
}

/// Kafka's number for the type of a config.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Type {
    Boolean = 1,
    String = 2,
    Int = 3,
    Long = 5,
    Double = 6,
    List = 7,
}

const fn spec(
    name: &'static str,
    broker_name: &'static str,
    default: &'static str,
    values: Values,
) -> Spec {
    Spec { name, broker_name, default, values }
}

#[rustfmt::skip]
pub(crate) const SPECS: &[Spec] = {
    use Values::{Boolean, GzipLevel, Int, ListOf, Long, Off, OneOf, Ratio, Replicas};
    &[
        spec("cleanup.policy", "log.cleanup.policy", "delete", ListOf(&["delete", "compact"])),
        spec("compression.gzip.level", "compression.gzip.level", "-1", GzipLevel),
        spec("compression.lz4.level", "compression.lz4.level", "9", Int(1, 17)),
        spec("compression.type", "compression.type", "producer", OneOf(CODECS)),
        spec("compression.zstd.level", "compression.zstd.level", "3", Int(-131_072, 22)),
        spec("delete.retention.ms", "log.cleaner.delete.retention.ms", "86400000", Long(0)),
        spec("errors.deadletterqueue.group.enable", "", "false", Boolean),
        spec("file.delete.delay.ms", "log.segment.delete.delay.ms", "60000", Long(0)),
        spec("flush.messages", "log.flush.interval.messages", UNLIMITED, Long(1)),
        spec("flush.ms", "log.flush.interval.ms", UNLIMITED, Long(0)),
        spec("follower.replication.throttled.replicas", "", "", Replicas),
        spec("index.interval.bytes", "log.index.interval.bytes", "4096", Int(0, INT_MAX)),
        spec("leader.replication.throttled.replicas", "", "", Replicas),
        spec("local.retention.bytes", "log.local.retention.bytes", "-2", Long(-2)),
        spec("local.retention.ms", "log.local.retention.ms", "-2", Long(-2)),
        spec("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms", UNLIMITED, Long(1)),
        spec("max.decompressed.message.bytes", "max.decompressed.message.bytes", "2147483639", Int(1, INT_MAX - 8)),
        spec("max.message.bytes", "message.max.bytes", "1048588", Int(0, INT_MAX)),
        // The default is Kafka 3's. The hour of Kafka 4 would refuse records of existing applications after an upgrade.
        spec("message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms", UNLIMITED, Long(0)),
        spec("message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms", UNLIMITED, Long(0)),
        spec("message.timestamp.type", "log.message.timestamp.type", "CreateTime", OneOf(&["CreateTime", "LogAppendTime"])),
        spec("min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio", "0.5", Ratio),
        spec("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms", "0", Long(0)),
        spec("min.insync.replicas", "min.insync.replicas", "1", Int(1, INT_MAX)),
        spec("preallocate", "log.preallocate", "false", Boolean),
        spec("remote.copy.lag.bytes", "log.remote.copy.lag.bytes", "-1", Long(-1)),
        spec("remote.copy.lag.ms", "log.remote.copy.lag.ms", "0", Long(-1)),
        spec("remote.log.copy.disable", "", "false", Boolean),
        spec("remote.log.delete.on.disable", "", "false", Boolean),
        spec("remote.storage.enable", "remote.log.storage.system.enable", "false", Off),
        spec("retention.bytes", "log.retention.bytes", "-1", Long(i64::MIN)),
        spec("retention.ms", "log.retention.ms", WEEK_MS, Long(-1)),
        spec("segment.bytes", "log.segment.bytes", "1073741824", Int(1 << 20, INT_MAX)),
        spec("segment.index.bytes", "log.index.size.max.bytes", "10485760", Int(4, INT_MAX)),
        spec("segment.jitter.ms", "log.roll.jitter.ms", "0", Long(0)),
        spec("segment.ms", "log.roll.ms", WEEK_MS, Long(1)),
        spec("unclean.leader.election.enable", "unclean.leader.election.enable", "false", Boolean),
    ]
};

impl Spec {
    pub(crate) fn find(name: &str) -> Result<&'static Spec, Refused> {
        if closed::CONFIGS.contains(&name) {
            return Err(closed::unchangeable(name));
        }
        let unknown = || invalid(format!("{name:.100} is not a supported topic config"));
        SPECS.iter().find(|spec| spec.name == name).ok_or_else(unknown)
    }

    pub(crate) fn kind(&self) -> Type {
        match self.values {
            Values::Int(..) | Values::GzipLevel => Type::Int,
            Values::Long(_) => Type::Long,
            Values::Ratio => Type::Double,
            Values::OneOf(_) => Type::String,
            Values::ListOf(_) | Values::Replicas => Type::List,
            Values::Boolean | Values::Off => Type::Boolean,
        }
    }

    /// The values that it takes, in words.
    pub(crate) fn rule(&self) -> String {
        match self.values {
            Values::Int(least, most) => format!("{least} to {most}"),
            Values::Long(i64::MIN) => "any integer".into(),
            Values::Long(least) => format!("{least} or more"),
            Values::Ratio => "0 to 1".into(),
            Values::OneOf(words) => words.join(" or "),
            Values::ListOf(words) => format!("{}, both or neither", words.join(", ")),
            Values::Boolean => "true or false".into(),
            Values::GzipLevel => "1 to 9, or -1".into(),
            Values::Replicas => "* or a list of PARTITION:BROKER".into(),
            Values::Off => "only false".into(),
        }
    }

    /// The value in the form that is stored.
    pub(crate) fn check(&self, value: &str) -> Result<String, Refused> {
        let value = value.trim();
        let within = |least, most| {
            let number = value.parse::<i64>().ok().filter(|it| (least..=most).contains(it));
            number.map(|number| number.to_string())
        };
        let checked = match self.values {
            Values::Int(least, most) => within(least, most),
            Values::Long(least) => within(least, i64::MAX),
            Values::GzipLevel => within(1, 9).or_else(|| within(-1, -1)),
            Values::Ratio => {
                value.parse().is_ok_and(|it: f64| (0.0..=1.0).contains(&it)).then(|| value.into())
            }
            Values::OneOf(words) => words.contains(&value).then(|| value.into()),
            Values::ListOf(words) => list(value, &|item| words.contains(&item)),
            Values::Replicas => {
                list(value, &|item| value == "*" || item.is_empty() || is_replica(item))
            }
            Values::Boolean => {
                value.to_ascii_lowercase().parse::<bool>().ok().map(|it| it.to_string())
            }
            Values::Off => value.eq_ignore_ascii_case("false").then(|| "false".into()),
        };
        let (name, rule) = (self.name, self.rule());
        checked.ok_or_else(|| invalid(format!("{name} cannot be {value:.100}; it takes {rule}")))
    }

    /// Its value for a topic.
    pub(crate) fn value<'a>(&self, settings: &'a Settings) -> &'a str {
        settings.get(self.name).map_or(self.default, String::as_str)
    }
}

/// Checks all configs of a topic.
pub(crate) fn settings<'a>(
    given: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<Settings, Refused> {
    let mut settings = Settings::new();
    for (name, value) in given {
        let spec = Spec::find(name)?;
        let value = value.ok_or_else(|| invalid(format!("{name} has no value")))?;
        if settings.insert(name.into(), spec.check(value)?).is_some() {
            return Err(Refused::new(ErrorCode::INVALID_REQUEST, format!("{name} is given twice")));
        }
    }
    check_together(&settings).map(|()| settings)
}

/// Checks the rules between configs.
pub(crate) fn check_together(settings: &Settings) -> Result<(), Refused> {
    let number = |name| settings.get(name)?.parse::<i64>().ok();
    match number("min.compaction.lag.ms").zip(number("max.compaction.lag.ms")) {
        Some((least, most)) if least > most => {
            Err(invalid("min.compaction.lag.ms is above max.compaction.lag.ms".into()))
        }
        _ => Ok(()),
    }
}

/// Whether `cleanup.policy` has `compact` without `delete`.
pub(crate) fn only_compacts(settings: &Settings) -> bool {
    settings.get("cleanup.policy").is_some_and(|policy| policy == "compact")
}

pub(crate) fn invalid(message: String) -> Refused {
    Refused::new(ErrorCode::INVALID_CONFIG, message)
}

/// A list without spaces and repetitions; none if an item is not valid.
fn list(value: &str, is_valid: &dyn Fn(&str) -> bool) -> Option<String> {
    let (mut items, mut seen) = (Vec::new(), SortedSet::new());
    let are_valid = value.split(',').map(str::trim).all(|item| {
        items.extend(seen.insert(item).then_some(item));
        is_valid(item)
    });
    (are_valid || value.is_empty()).then(|| items.join(","))
}

fn is_replica(item: &str) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
    item.split_once(':')
        .is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(name: &str, value: &str) -> Option<String> {
        settings([(name, Some(value))].into_iter()).ok()?.remove(name)
    }

    #[test]
    fn every_default_is_a_valid_value() {
        for spec in SPECS {
            assert_eq!(stored(spec.name, spec.default).as_deref(), Some(spec.default));
        }
    }

    #[test]
    fn values_are_stored_in_one_form() {
        assert_eq!(stored("cleanup.policy", " compact, delete,compact").unwrap(), "compact,delete");
        assert_eq!(stored("retention.ms", " +05").unwrap(), "5");
        assert_eq!(stored("min.insync.replicas", "2").unwrap(), "2");
    }

    #[test]
    fn a_value_outside_its_range_is_refused() {
        for (name, value) in [
            ("min.insync.replicas", "0"),
            ("remote.storage.enable", "true"),
            ("compression.type", "none"),
            ("compression.gzip.level", "0"),
            ("cleanup.policy", "delete,"),
            ("leader.replication.throttled.replicas", "0:1,*"),
            ("retention.ms", "-2"),
            ("min.cleanable.dirty.ratio", "NaN"),
            ("max.message.bytes", "2147483648"),
            ("no.such.config", "1"),
        ] {
            assert_eq!(stored(name, value), None, "{name}={value}");
        }
    }
}
