//! The configs of a consumer group. Each overrules the cluster's setting whose name has `group.` before the config's name.
//!
//! As in Kafka, they need no group and outlast it. They are in the directory, where each broker reads them for a heartbeat.

use quorate_kafka_catalog::{ClusterSettings, SettingValues, SettingsDirectory, SettingsRecord};
use quorate_kafka_groups::limits::NAME_BYTES_MAX;
use quorate_kafka_keyspace::TopicCatalog;
use quorate_kafka_wire::ErrorCode;

use super::broker::{Changes, of_setting};
use super::cluster::Setting;
use super::table::invalid;
use super::{DELETE, Described, SET, synonym};
use crate::context::Context;
use crate::errors::Refused;

pub(crate) const INTERVAL: &str = "consumer.heartbeat.interval.ms";
pub(crate) const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
const NAMES: [&str; 2] = [INTERVAL, SESSION_TIMEOUT];
/// Kafka's number for the source of a value that is set for a group.
const FROM_GROUP: i8 = 8;
/// The most bytes in the configs of all groups. Each change of the directory writes them all.
const BYTES_MAX: usize = 32 << 10;

/// The value of a config, if the group or the cluster sets it.
pub(crate) fn time_ms(catalog: &TopicCatalog, group: &str, name: &str) -> Option<u32> {
    match own(catalog, group, name) {
        Some(value) => value.parse().ok(),
        None => catalog.settings.get(&format!("group.{name}")),
    }
}

pub(super) fn describe(
    cx: &Context,
    catalog: &TopicCatalog,
    group: &str,
) -> Result<Vec<Described>, Refused> {
    check_id(group)?;
    let mut configs = Vec::new();
    for name in NAMES {
        let mut config = Described { name: name.into(), ..of_setting(cx, catalog, setting(name)?) };
        if let Some(value) = own(catalog, group, name) {
            (config.value, config.config_source) = (Some(value.clone()), FROM_GROUP);
            config.synonyms.insert(0, synonym(name, value, FROM_GROUP));
        }
        configs.push(config);
    }
    Ok(configs)
}

/// Changes the configs of a group atomically.
pub(super) async fn alter(
    cx: &Context,
    group: &str,
    changes: Changes<'_>,
    validate_only: bool,
) -> Result<(), Refused> {
    check_id(group)?;
    let change = |record: &mut SettingsRecord, _: &ClusterSettings| {
        let values = &mut record.of_groups;
        match changes {
            Changes::All(configs) => {
                NAMES.into_iter().try_for_each(|name| apply(values, group, name, DELETE, None))?;
                let mut given = configs.iter().filter(|it| it.value.is_some());
                given
                    .try_for_each(|it| apply(values, group, &it.name, SET, it.value.as_deref()))?;
            }
            Changes::Each(configs) => configs.iter().try_for_each(|it| {
                apply(values, group, &it.name, it.config_operation, it.value.as_deref())
            })?,
        }
        if values.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > BYTES_MAX {
            let why = "too many groups have configs; delete some, or change the cluster's settings";
            return Err(Refused::new(ErrorCode::POLICY_VIOLATION, why));
        }
        Ok(())
    };
    cx.node().change_settings(validate_only, change).await?
}

fn apply(
    values: &mut SettingValues,
    group: &str,
    name: &str,
    operation: i8,
    value: Option<&str>,
) -> Result<(), Refused> {
    let setting = setting(name)?;
    match (operation, value) {
        (DELETE, _) => values.remove(&key(group, name)),
        (SET, Some(value)) => values.insert(key(group, name), setting.check(value)?),
        _ => {
            return Err(invalid(format!(
                "{name:.100} has no value, or does not take that operation"
            )));
        }
    };
    Ok(())
}

fn setting(name: &str) -> Result<Setting, Refused> {
    let found = Setting::find(&format!("group.{name}")).filter(|_| NAMES.contains(&name));
    found.ok_or_else(|| {
        invalid(format!("a group has only the configs {INTERVAL} and {SESSION_TIMEOUT}"))
    })
}

fn own<'a>(catalog: &'a TopicCatalog, group: &str, name: &str) -> Option<&'a String> {
    catalog.directory().settings_record().of_groups.get(&key(group, name))
}

fn key(group: &str, name: &str) -> String {
    format!("{name}/{group}")
}

fn check_id(group: &str) -> Result<(), Refused> {
    match (1..=NAME_BYTES_MAX).contains(&group.len()) {
        true => Ok(()),
        false => {
            Err(Refused::new(ErrorCode::INVALID_REQUEST, "the group's id is empty or too long"))
        }
    }
}
