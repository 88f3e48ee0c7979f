//! The configs of a topic, by Kafka's names. A value that the cluster would not honour is refused.

use std::collections::BTreeMap;

use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::batch::Rules;

use crate::closed;
use crate::errors::Refused;

/// The configs that were set for a topic.
pub(crate) type Settings = BTreeMap<String, String>;

/// The highest `max.message.bytes`. A batch is one entry of a Raft log.
pub(crate) const BATCH_BYTES_MAX: i64 = 16 << 20;
const BATCH_BYTES_DEFAULT: usize = 1_048_588;
const UNLIMITED: &str = "9223372036854775807";
const WEEK_MS: &str = "604800000";

/// One config of topics.
pub(crate) struct Spec {
    pub(crate) name: &'static str,
    /// The name of the broker's config that Kafka takes the default from.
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
    /// At least one of these, with commas between them.
    ListOf(&'static [&'static str]),
    /// From 1 to a majority of the topic's replicas, which is what an acknowledgement waits for.
    UpToMajority,
    /// Only the default.
    Fixed(Type),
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
    use Values::{Fixed, Int, ListOf, Long, OneOf, Ratio, UpToMajority};
    &[
        spec("cleanup.policy", "log.cleanup.policy", "delete", ListOf(&["delete", "compact"])),
        spec("compression.type", "compression.type", "producer", Fixed(Type::String)),
        spec("delete.retention.ms", "log.cleaner.delete.retention.ms", "86400000", Long(0)),
        spec("file.delete.delay.ms", "log.segment.delete.delay.ms", "60000", Fixed(Type::Long)),
        // Every batch is synced, which keeps any bound that these two set.
        spec("flush.messages", "log.flush.interval.messages", UNLIMITED, Long(1)),
        spec("flush.ms", "log.flush.interval.ms", UNLIMITED, Long(0)),
        spec("index.interval.bytes", "log.index.interval.bytes", "4096", Fixed(Type::Int)),
        spec("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms", UNLIMITED, Long(1)),
        spec("max.message.bytes", "message.max.bytes", "1048588", Int(0, BATCH_BYTES_MAX)),
        spec("message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms", UNLIMITED, Fixed(Type::Long)),
        spec("message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms", UNLIMITED, Fixed(Type::Long)),
        spec("message.timestamp.type", "log.message.timestamp.type", "CreateTime", OneOf(&["CreateTime", "LogAppendTime"])),
        spec("min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio", "0.5", Ratio),
        spec("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms", "0", Long(0)),
        spec("min.insync.replicas", "min.insync.replicas", "1", UpToMajority),
        spec("preallocate", "log.preallocate", "false", Fixed(Type::Boolean)),
        spec("remote.storage.enable", "remote.log.storage.system.enable", "false", Fixed(Type::Boolean)),
        spec("retention.bytes", "log.retention.bytes", "-1", Long(-1)),
        spec("retention.ms", "log.retention.ms", WEEK_MS, Long(-1)),
        spec("segment.bytes", "log.segment.bytes", "1073741824", Int(1 << 20, i32::MAX as i64)),
        spec("segment.index.bytes", "log.index.size.max.bytes", "10485760", Fixed(Type::Int)),
        spec("segment.jitter.ms", "log.roll.jitter.ms", "0", Fixed(Type::Long)),
        spec("segment.ms", "log.roll.ms", WEEK_MS, Long(1)),
        spec("unclean.leader.election.enable", "unclean.leader.election.enable", "false", Fixed(Type::Boolean)),
    ]
};

impl Spec {
    pub(crate) fn find(name: &str) -> Result<&'static Spec, Refused> {
        if closed::CONFIGS.contains(&name) {
            return Err(closed::unchangeable(name));
        }
        let unknown = || invalid(format!("{name:.100} is no topic config that is supported"));
        SPECS.iter().find(|spec| spec.name == name).ok_or_else(unknown)
    }

    pub(crate) fn kind(&self) -> Type {
        match self.values {
            Values::Int(..) | Values::UpToMajority => Type::Int,
            Values::Long(_) => Type::Long,
            Values::Ratio => Type::Double,
            Values::OneOf(_) => Type::String,
            Values::ListOf(_) => Type::List,
            Values::Fixed(kind) => kind,
        }
    }

    /// The values that it takes, in words.
    pub(crate) fn rule(&self) -> String {
        match self.values {
            Values::Int(least, most) => format!("{least} to {most}"),
            Values::Long(least) => format!("{least} or more"),
            Values::Ratio => "0 to 1".into(),
            Values::OneOf(words) => words.join(" or "),
            Values::ListOf(words) => format!("{} or both", words.join(", ")),
            Values::UpToMajority => "1 to a majority of the replicas".into(),
            Values::Fixed(_) => format!("only {}", self.default),
        }
    }

    /// The value in the form that is stored, for a topic with so many replicas.
    pub(crate) fn check(&self, value: &str, replicas: usize) -> Result<String, Refused> {
        let value = value.trim();
        let within = |least, most| {
            let number = value.parse::<i64>().ok().filter(|it| (least..=most).contains(it));
            number.map(|number| number.to_string())
        };
        let checked = match self.values {
            Values::Int(least, most) => within(least, most),
            Values::Long(least) => within(least, i64::MAX),
            Values::UpToMajority => within(1, replicas as i64 / 2 + 1),
            Values::Ratio => {
                value.parse().is_ok_and(|it: f64| (0.0..=1.0).contains(&it)).then(|| value.into())
            }
            Values::OneOf(words) => words.contains(&value).then(|| value.into()),
            Values::ListOf(words) => {
                let mut items = Vec::new();
                let are_known = value.split(',').map(str::trim).all(|item| {
                    items.extend((!items.contains(&item)).then_some(item));
                    words.contains(&item)
                });
                are_known.then(|| items.join(","))
            }
            Values::Fixed(_) => {
                value.eq_ignore_ascii_case(self.default).then(|| self.default.into())
            }
        };
        let (name, rule) = (self.name, self.rule());
        checked.ok_or_else(|| invalid(format!("{name} cannot be {value:.100}; it takes {rule}")))
    }

    /// Its value for a topic.
    pub(crate) fn value<'a>(&self, settings: &'a Settings) -> &'a str {
        settings.get(self.name).map_or(self.default, String::as_str)
    }
}

/// Checks all configs of a topic with so many replicas.
pub(crate) fn settings<'a>(
    given: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    replicas: usize,
) -> Result<Settings, Refused> {
    let mut settings = Settings::new();
    for (name, value) in given {
        let spec = Spec::find(name)?;
        let value = value.ok_or_else(|| invalid(format!("{name} has no value")))?;
        if settings.insert(name.into(), spec.check(value, replicas)?).is_some() {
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

/// What a topic demands of a batch.
pub(crate) fn rules(settings: &Settings) -> Rules {
    let bytes_max = settings.get("max.message.bytes").and_then(|value| value.parse().ok());
    Rules {
        batch_bytes_max: bytes_max.unwrap_or(BATCH_BYTES_DEFAULT),
        keys_required: has_policy(settings, "compact").unwrap_or(false),
    }
}

/// Whether `cleanup.policy` has a word; none if it is not set.
pub(crate) fn has_policy(settings: &Settings, word: &str) -> Option<bool> {
    settings.get("cleanup.policy").map(|policy| policy.split(',').any(|it| it == word))
}

pub(crate) fn invalid(message: String) -> Refused {
    Refused::new(ErrorCode::INVALID_CONFIG, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(name: &str, value: &str) -> Option<String> {
        settings([(name, Some(value))].into_iter(), 3).ok()?.remove(name)
    }

    #[test]
    fn every_default_is_a_valid_value() {
        let all = settings(SPECS.iter().map(|it| (it.name, Some(it.default))), 1).unwrap();
        assert_eq!(rules(&all), rules(&Settings::new()));
    }

    #[test]
    fn values_are_stored_in_one_form() {
        assert_eq!(stored("cleanup.policy", " compact, delete,compact").unwrap(), "compact,delete");
        assert_eq!(stored("retention.ms", " +05").unwrap(), "5");
        assert_eq!(stored("min.insync.replicas", "2").unwrap(), "2");
    }

    #[test]
    fn a_value_that_would_not_be_honoured_is_refused() {
        for (name, value) in [
            ("min.insync.replicas", "3"),
            ("unclean.leader.election.enable", "true"),
            ("compression.type", "zstd"),
            ("cleanup.policy", ""),
            ("retention.ms", "-2"),
            ("min.cleanable.dirty.ratio", "NaN"),
            ("max.message.bytes", "100000000"),
            ("no.such.config", "1"),
        ] {
            assert_eq!(stored(name, value), None, "{name}={value}");
        }
    }
}
