//! What the configs of a topic demand of a produced batch. `quorate-kafka-log` reads those for retention and compaction.

use quorate_frontend::clock;
use quorate_kafka_keyspace::TopicCatalog;
use quorate_kafka_wire::batch::{Compression, Rules};

use super::table::{SPECS, Settings, invalid};
use crate::errors::Refused;
use crate::sizes::USUAL_BATCH_BYTES_MAX;

const BATCH_BYTES_DEFAULT: usize = 1_048_588;

/// What a topic demands of a batch now.
pub(crate) struct TopicRules {
    pub(crate) batch: Rules,
    /// `min.insync.replicas`
    pub(crate) replicas_min: usize,
}

impl TopicRules {
    /// Reads the configs in one pass, because this runs for each batch.
    pub(crate) fn of(settings: &Settings) -> Self {
        let mut batch = Rules { batch_bytes_max: BATCH_BYTES_DEFAULT, ..Rules::NONE };
        let (mut before_ms, mut after_ms) = (None::<u64>, None::<u64>);
        let (mut replicas_min, mut has_append_time) = (1, false);
        for (name, value) in settings {
            let number = || value.parse::<usize>().unwrap_or(usize::MAX);
            match name.as_str() {
                "cleanup.policy" => batch.keys_required = value.contains("compact"),
                "compression.gzip.level" => {
                    batch.gzip_level = value.parse().unwrap_or(batch.gzip_level)
                }
                "compression.type" => batch.compression = Compression::of_config(value),
                "max.decompressed.message.bytes" => batch.inflated_record_bytes_max = number(),
                "max.message.bytes" => batch.batch_bytes_max = number(),
                "message.timestamp.after.max.ms" => after_ms = value.parse().ok(),
                "message.timestamp.before.max.ms" => before_ms = value.parse().ok(),
                "message.timestamp.type" => has_append_time = value == "LogAppendTime",
                "min.insync.replicas" => replicas_min = number(),
                _ => {}
            }
        }
        if !has_append_time && (before_ms.is_some() || after_ms.is_some()) {
            let now_ms = i64::try_from(clock::now().0).unwrap_or(i64::MAX);
            batch.timestamp_min = now_ms.saturating_sub_unsigned(before_ms.unwrap_or(u64::MAX));
            batch.timestamp_max = now_ms.saturating_add_unsigned(after_ms.unwrap_or(u64::MAX));
        }
        TopicRules { batch, replicas_min }
    }
}

/// How many of a partition's replicas `min.insync.replicas` asks for; none if the majority that has every write is enough.
/// As in Kafka 4, it never asks for more replicas than there are.
pub(crate) fn beyond_majority(replicas_min: usize, replicas: usize) -> Option<usize> {
    Some(replicas_min.min(replicas)).filter(|count| *count > replicas / 2 + 1)
}

/// Refuses the values that a member of an earlier version would ignore, while the cluster may have such a member.
pub(crate) fn check_level(
    settings: &Settings,
    replicas: usize,
    catalog: &TopicCatalog,
) -> Result<(), Refused> {
    if catalog.has_extensions() {
        return Ok(());
    }
    for spec in SPECS {
        let (name, value) = (spec.name, spec.value(settings));
        let number = value.parse::<usize>().unwrap_or(0);
        let is_new = match name {
            "compression.type"
            | "max.decompressed.message.bytes"
            | "message.timestamp.after.max.ms"
            | "message.timestamp.before.max.ms" => value != spec.default,
            "max.message.bytes" => number > USUAL_BATCH_BYTES_MAX,
            "min.insync.replicas" => beyond_majority(number, replicas).is_some(),
            _ => false,
        };
        if is_new {
            return Err(invalid(format!(
                "{name}={value} needs feature level 18; upgrade all members"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_values_that_an_earlier_member_would_ignore_wait_for_the_level() {
        let waits = |name: &str, value: &str, replicas| {
            let settings = Settings::from([(name.into(), value.into())]);
            check_level(&settings, replicas, &TopicCatalog::default()).is_err()
        };
        assert!(waits("compression.type", "gzip", 3) && !waits("compression.type", "producer", 3));
        assert!(waits("min.insync.replicas", "3", 3) && !waits("min.insync.replicas", "2", 1));
        assert!(
            waits("message.timestamp.after.max.ms", "0", 3) && !waits("preallocate", "true", 3)
        );
    }
}
