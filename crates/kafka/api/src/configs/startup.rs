//! The settings for the cluster that a node is started with: their checks, and warnings if the cluster has other values.

use std::time::Duration;

use quorate_kafka_catalog::{SettingValues, SettingsDirectory, longest_retention};
use quorate_kafka_keyspace::{KafkaClient, TopicCatalog};
use quorate_settings::{Origin, Review};

use super::cluster::{COARSE_TIMES, Setting, crossed_bounds};
use super::table::Values;
use crate::properties::Properties;

const COMPARE_EVERY: Duration = Duration::from_secs(3);

/// Takes the cluster's settings from a node's variables and file.
///
/// Earlier releases started in spite of an invalid variable, so its refusal may wait. The node then goes on without it.
pub(crate) fn take(
    properties: &mut Properties,
    has_file: bool,
    review: &mut Review,
    warnings: &mut Vec<String>,
) -> SettingValues {
    let (mut values, mut origins) = (SettingValues::new(), Vec::new());
    let mut refuse = |origin: Origin, why: &str, has_stopped: bool| match has_stopped {
        true => review.refuse_always(origin, why),
        false => review.refuse(origin, why),
    };
    for setting in Setting::all() {
        let Some((origin, value)) = take_in_any_unit(properties, setting.name()) else { continue };
        match value.and_then(|it| setting.check(&it).map_err(|it| it.message.unwrap_or_default())) {
            Ok(value) => {
                values.insert(setting.key(), value);
                origins.push((setting.name(), origin));
            }
            Err(why) => {
                // The default could delete data that the operator has meant to keep.
                if let Some(longest) = longest_retention(&setting.key()) {
                    warnings.push(format!(
                        "until {origin} is corrected, \"{longest}\" counts, which keeps most data"
                    ));
                    values.insert(setting.key(), longest.into());
                }
                refuse(origin, &why, has_file && !is_missing_feature(setting));
            }
        }
    }
    while let Some((dropped, why)) = drop_crossed_bound(&mut values) {
        if let Some((_, origin)) = origins.iter().find(|it| it.0 == dropped) {
            refuse(origin.clone(), &why, has_file);
        }
    }
    values
}

/// Logs each setting whose value in the cluster is not the node's own, and again when that value changes.
pub(crate) async fn log_differences(client: KafkaClient, own: SettingValues) {
    let (mut logged, mut compared) = (Vec::<String>::new(), 0);
    loop {
        client.next_round(COMPARE_EVERY).await;
        let catalog = client.cached_catalog();
        if catalog.version() == compared || catalog.awaits_settings(client.me(), Some(&own)) {
            continue;
        }
        let found: Vec<String> =
            Setting::all().filter_map(|it| difference(it, &own, &catalog)).collect();
        for difference in found.iter().filter(|it| !logged.contains(it)) {
            tracing::warn!("{difference}");
        }
        (logged, compared) = (found, catalog.version());
    }
}

fn difference(setting: Setting, own: &SettingValues, catalog: &TopicCatalog) -> Option<String> {
    let (name, key) = (setting.name(), setting.key());
    let (own, agreed) = (own.get(&key), catalog.directory().settings_record().agreed.get(&key));
    let in_force = catalog.settings.get::<String>(&key);
    let value = in_force.as_deref().unwrap_or(setting.default_value());
    let why = match own {
        _ if own.map_or(setting.default_value(), String::as_str) == value => return None,
        _ if !catalog.has_extensions() => "this node's value waits until all members are upgraded",
        Some(_) if in_force.as_ref() != agreed => {
            "a client has changed it, which wins over this node's value"
        }
        Some(own) if catalog.settings.is_shortened_by(&key, own) => {
            "this node's value would delete data; if that is intended, set it with `quorate topic settings --config`"
        }
        Some(_) => "another member lacks this node's value; start all members with the same value",
        None if in_force.as_ref() != agreed => return None,
        None => "this node lacks the setting, and takes it from another member or an earlier start",
    };
    Some(format!("the cluster has {name}={value}: {why}"))
}

/// Removes one of two bounds that contradict each other. The lower bound goes last, because it may be a retention.
fn drop_crossed_bound(values: &mut SettingValues) -> Option<(&'static str, String)> {
    let (least, most) = crossed_bounds(&|key| values.get(key).cloned())?;
    let dropped = [most, least]
        .into_iter()
        .filter_map(Setting::find)
        .find(|it| values.contains_key(&it.key()))?;
    values.remove(&dropped.key());
    Some((dropped.name(), format!("{least} is above {most}")))
}

/// Takes a setting under all its names. A time is converted to milliseconds.
fn take_in_any_unit(
    properties: &mut Properties,
    name: &str,
) -> Option<(Origin, Result<String, String>)> {
    let mut found = properties.take(name).map(|it| (it.origin(), Ok(it.value)));
    for (coarse, _, unit_ms) in COARSE_TIMES.into_iter().filter(|it| it.1 == name) {
        if let Some(property) = properties.take(coarse).filter(|_| found.is_none()) {
            let time_ms = match property.value.parse::<i64>() {
                Ok(count) => Ok(count.saturating_mul(unit_ms).max(-1).to_string()),
                Err(_) => Err(format!("\"{:.100}\" is no whole number", property.value)),
            };
            found = Some((property.origin(), time_ms));
        }
    }
    found
}

fn is_missing_feature(setting: Setting) -> bool {
    matches!(setting, Setting::OfTopics(spec) if spec.values == Values::Off)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn retention(units: &[(&str, &str)]) -> Result<String, String> {
        let mut properties = Properties::default();
        for (unit, value) in units {
            properties.add_variable(&format!("KAFKA_LOG_RETENTION_{unit}"), value);
        }
        let mut review = Review::default();
        let values = take(&mut properties, false, &mut review, &mut Vec::new());
        assert!(properties.is_empty());
        review.refusal().map_or(Ok(values["topic/retention.ms"].clone()), Err)
    }

    #[test]
    fn the_finest_unit_of_a_time_counts() {
        assert_eq!(retention(&[("HOURS", "-1")]).unwrap(), "-1");
        assert_eq!(retention(&[("HOURS", "1"), ("MINUTES", "2")]).unwrap(), "120000");
        assert_eq!(retention(&[("MINUTES", "2"), ("MS", "3")]).unwrap(), "3");
    }

    #[test]
    fn while_settings_wait_no_variable_stops_a_node_or_deletes_by_the_default() {
        let (mut properties, mut review) = (Properties::default(), Review::new(true));
        properties.add_variable("KAFKA_COMPRESSION_TYPE", "none");
        properties.add_variable("KAFKA_GROUP_MAX_SESSION_TIMEOUT_MS", "1");
        properties.add_variable("KAFKA_LOG_RETENTION_HOURS", "1y");
        let values = take(&mut properties, false, &mut review, &mut Vec::new());
        assert_eq!(values, SettingValues::from([("topic/retention.ms".into(), "-1".into())]));
        assert_eq!((review.findings().len(), review.refusal()), (3, None));
    }

    #[test]
    fn a_doubtful_retention_is_refused_with_its_variable() {
        for value in ["0", "1.000", "7d"] {
            assert!(
                retention(&[("HOURS", value)])
                    .unwrap_err()
                    .starts_with("KAFKA_LOG_RETENTION_HOURS: ")
            );
        }
    }
}
