//! Describes and changes the configs of brokers. They are the cluster's settings, whichever broker a request names.

use quorate_kafka_catalog::{ClusterSettings, SettingValues, SettingsDirectory, SettingsRecord};
use quorate_kafka_keyspace::{CatalogTopic, TopicCatalog};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    AlterableConfig, DescribeConfigsSynonym, IncrementalAlterableConfig,
};

use super::cluster::{COARSE_TIMES, CREATES_TOPICS, PARTITIONS, REPLICAS, Setting, check_bounds};
use super::table::{SPECS, Type, invalid};
use super::{
    APPEND, DELETE, Described, FROM_DEFAULT, FROM_FLAG, FROM_TOPIC, SET, SUBTRACT, described,
    synonym,
};
use crate::context::Context;
use crate::errors::Refused;

/// Kafka's numbers for the sources of values that clients have set.
const FROM_ONE_BROKER: i8 = 2;
const FROM_ALL_BROKERS: i8 = 3;

/// The configs in a request for one resource.
#[derive(Clone, Copy)]
pub(super) enum Changes<'a> {
    /// These replace all that clients have set.
    All(&'a [AlterableConfig]),
    Each(&'a [IncrementalAlterableConfig]),
}

/// An empty name asks for the values that clients have set for all brokers.
pub(super) fn describe(
    cx: &Context,
    catalog: &TopicCatalog,
    name: &str,
) -> Result<Vec<Described>, Refused> {
    let record = catalog.directory().settings_record();
    if name.is_empty() {
        let config =
            |it: Setting| Some(writable(it, record.set_for_all.get(&it.key())?, FROM_ALL_BROKERS));
        return Ok(Setting::all().filter_map(config).collect());
    }
    let Some(broker) = catalog.broker_of(cx.config().me).filter(|it| name.parse() == Ok(it.id))
    else {
        return Err(Refused::new(ErrorCode::INVALID_REQUEST, "ask that broker itself"));
    };
    let mut configs = Vec::from(
        ["broker.id", "node.id"].map(|it| described(it, broker.id, Type::Int, FROM_FLAG)),
    );
    configs
        .extend(broker.zone.iter().map(|it| described("broker.rack", it, Type::String, FROM_FLAG)));
    for setting in Setting::all() {
        let config = of_setting(cx, catalog, setting);
        let times = COARSE_TIMES.iter().filter(|it| it.1 == setting.name());
        configs.extend(times.map(|(name, _, unit_ms)| in_unit(&config, name, *unit_ms)));
        configs.push(config);
    }
    Ok(configs)
}

/// Adds the cluster's settings to the description of a topic's own configs.
pub(super) fn with_defaults(
    mut configs: Vec<Described>,
    topic: &CatalogTopic,
    catalog: &TopicCatalog,
) -> Vec<Described> {
    for config in &mut configs {
        let Some(value) = topic.settings.get(&config.name) else { continue };
        let Some(spec) = SPECS.iter().find(|it| it.name == config.name) else { continue };
        let place = config.synonyms.partition_point(|it| it.source == FROM_TOPIC);
        let found = sources(catalog.directory().settings_record(), Setting::OfTopics(spec));
        if let Some(first) = found.first().filter(|_| config.config_source != FROM_TOPIC) {
            (config.value, config.config_source) = (Some(value.clone()), first.source);
        }
        config.synonyms.splice(place..place, found);
    }
    configs
}

/// Changes the settings atomically, for one broker's id or, with an empty name, for all brokers.
pub(super) async fn alter(
    cx: &Context,
    catalog: &TopicCatalog,
    name: &str,
    changes: Changes<'_>,
    validate_only: bool,
) -> Result<(), Refused> {
    if !name.is_empty() && catalog.brokers.iter().all(|it| name.parse() != Ok(it.id)) {
        return Err(Refused::new(ErrorCode::INVALID_REQUEST, "no broker has that id"));
    }
    let change = |record: &mut SettingsRecord, present: &ClusterSettings| {
        let values =
            if name.is_empty() { &mut record.set_for_all } else { &mut record.set_for_one };
        match changes {
            Changes::All(configs) => {
                values.clear();
                let mut given = configs.iter().filter(|it| it.value.is_some());
                given.try_for_each(|it| {
                    apply(values, present, &it.name, SET, it.value.as_deref())
                })?;
            }
            Changes::Each(configs) => configs.iter().try_for_each(|it| {
                apply(values, present, &it.name, it.config_operation, it.value.as_deref())
            })?,
        }
        let shortens =
            record.set_for_one.iter().any(|(key, value)| present.is_shortened_by(key, value));
        if shortens && catalog.brokers.len() > 1 {
            let why = "that would delete data on all brokers; set it for all brokers, as --entity-default does";
            return Err(invalid(why.into()));
        }
        check_bounds(&|key| layers(record).iter().find_map(|it| it.0.get(key).cloned()))
            .map_err(invalid)
    };
    cx.node().change_settings(validate_only, change).await?
}

fn apply(
    values: &mut SettingValues,
    present: &ClusterSettings,
    name: &str,
    operation: i8,
    value: Option<&str>,
) -> Result<(), Refused> {
    let refusal =
        |why: &str| Refused::new(ErrorCode::INVALID_REQUEST, format!("{name:.100} {why}"));
    if let Some((_, fine, _)) = COARSE_TIMES.iter().find(|it| it.0 == name) {
        return Err(refusal(&format!("cannot be changed while the cluster runs; change {fine}")));
    }
    let setting = match Setting::find(name) {
        Some(setting) => setting,
        None if operation == DELETE => return Ok(()),
        None => return Err(refusal("is no setting that can be changed here")),
    };
    let key = setting.key();
    let value = match (operation, value) {
        (DELETE, _) => {
            values.remove(&key);
            return Ok(());
        }
        (SET, Some(value)) => value.to_owned(),
        (APPEND | SUBTRACT, Some(value)) if setting.kind() == Type::List => {
            let list = values.get(&key).cloned().or_else(|| present.get(&key));
            let items = list.as_deref().unwrap_or(setting.default_value()).split_terminator(',');
            let kept = items.filter(|item| value.split(',').all(|it| it.trim() != *item));
            kept.chain((operation == APPEND).then_some(value)).collect::<Vec<_>>().join(",")
        }
        _ => return Err(refusal("has no value, or does not take that operation")),
    };
    values.insert(key, setting.check(&value)?);
    Ok(())
}

pub(super) fn of_setting(cx: &Context, catalog: &TopicCatalog, setting: Setting) -> Described {
    let (default, source) = match setting.name() {
        CREATES_TOPICS => (cx.config().creates_topics.to_string(), FROM_FLAG),
        PARTITIONS => (cx.config().partitions.to_string(), FROM_FLAG),
        _ => (setting.default_value().to_owned(), FROM_DEFAULT),
    };
    let mut config = writable(setting, &default, source);
    config.synonyms.splice(..0, sources(catalog.directory().settings_record(), setting));
    if let Some(first) = config.synonyms.first_mut() {
        // Tools create topics with the count that they read here.
        if setting.name() == REPLICAS {
            first.value = Some(catalog.possible_default_replicas().to_string());
        }
        (config.value, config.config_source) = (first.value.clone(), first.source);
    }
    config
}

/// A time in a coarser unit. It has no value unless it is a whole number of those units.
fn in_unit(fine: &Described, name: &str, unit_ms: i64) -> Described {
    let time_ms = fine.value.as_ref().and_then(|it| it.parse::<i64>().ok());
    let count = time_ms.filter(|it| *it < 0 || it % unit_ms == 0).map(|it| it.div_euclid(unit_ms));
    Described {
        name: name.into(),
        value: count.map(|it| it.to_string()),
        read_only: true,
        // Tools send back the values that clients seem to have set.
        config_source: fine.config_source.max(FROM_FLAG),
        config_type: Type::Int as i8,
        ..fine.clone()
    }
}

fn writable(setting: Setting, value: &str, source: i8) -> Described {
    Described { read_only: false, ..described(setting.name(), value, setting.kind(), source) }
}

/// The values that a setting is set to. The first is in force.
fn sources(record: &SettingsRecord, setting: Setting) -> Vec<DescribeConfigsSynonym> {
    let (key, layers) = (setting.key(), layers(record).into_iter());
    layers
        .filter_map(|(values, source)| Some(synonym(setting.name(), values.get(&key)?, source)))
        .collect()
}

fn layers(record: &SettingsRecord) -> [(&SettingValues, i8); 3] {
    [
        (&record.set_for_one, FROM_ONE_BROKER),
        (&record.set_for_all, FROM_ALL_BROKERS),
        (&record.agreed, FROM_FLAG),
    ]
}
