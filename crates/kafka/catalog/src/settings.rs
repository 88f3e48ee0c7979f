//! The settings of the cluster: the defaults of topic configs, and the limits of coordinators. They belong to feature level 18.
//!
//! Kafka's brokers each follow their own file. Here each member publishes its settings in the directory, and all members follow
//! the one value that is agreed there. The agreed value deletes no record that some member would keep.
//!
//! The key of a setting is Kafka's name for it, or a [`topic_key`]. Values are checked before they come here.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::LazyLock;

use quorate_catalog::broker_settings::{MemberSettings, SettingsRecord};
use quorate_core::NodeId;
use quorate_multiraft::directory::{Directory, Keyspace};
use quorate_raft::Membership;

use crate::{FORMER_REDIS_FEED_SETTING, TopicDirectory};

/// Settings by their keys.
pub type SettingValues = BTreeMap<String, String>;

const OF_TOPICS: &str = "topic/";
const POLICY: &str = "topic/cleanup.policy";
/// The settings that decide when data is deleted, each with its default and the value that keeps most.
const RETENTIONS: [(&str, &str, &str); 7] = [
    (POLICY, "delete", ""),
    ("topic/delete.retention.ms", "86400000", "9223372036854775807"),
    ("topic/min.compaction.lag.ms", "0", "9223372036854775807"),
    ("topic/retention.bytes", "-1", "-1"),
    ("topic/retention.ms", "604800000", "-1"),
    ("offsets.retention.minutes", "10080", "2147483647"),
    ("transactional.id.expiration.ms", "604800000", "2147483647"),
];

/// The value in force of each setting that is set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterSettings(SettingValues);

/// Reads and changes the settings of a directory.
pub trait SettingsDirectory {
    /// The settings by their sources.
    fn settings_record(&self) -> &SettingsRecord;

    /// Notes that the cluster reads settings before it has a topic. The caller makes this directory the next version.
    fn begin_settings(&mut self);

    /// The next directory, with these settings. None if nothing changes.
    fn with_settings_record(&self, record: SettingsRecord) -> Option<Directory>;

    /// The next directory, with the settings that a member was started with; `own` is none if the member is no broker.
    /// None if nothing changes.
    fn publish_settings(
        &self,
        node: NodeId,
        own: Option<&SettingValues>,
        root: &Membership,
    ) -> Option<Directory>;
}

impl ClusterSettings {
    /// The settings in force.
    pub fn of(directory: &Directory) -> Self {
        Self::for_leader(directory, &SettingValues::new())
    }

    /// The settings for a node that proposes deletions. A longer retention among its `own` counts before it is published.
    pub fn for_leader(directory: &Directory, own: &SettingValues) -> Self {
        let record = directory.settings_record();
        let mut values = record.agreed.clone();
        for (key, value) in own {
            if let Some(present) = retention(&record.agreed, key) {
                values.insert(key.clone(), lenient(key, present, value));
            }
        }
        values.extend(record.set_for_all.clone());
        values.extend(record.set_for_one.clone());
        ClusterSettings(values)
    }

    /// The value of a setting, if it is set.
    pub fn get<T: FromStr>(&self, key: &str) -> Option<T> {
        self.0.get(key)?.parse().ok()
    }

    /// Whether a new value would delete data that the value in force keeps.
    pub fn is_shortened_by(&self, key: &str, value: &str) -> bool {
        retention(&self.0, key).is_some_and(|present| lenient(key, value, present) != value)
    }

    /// A topic's own configs, and the defaults that are set for the others.
    pub fn of_topic(&self, topic: &Keyspace) -> BTreeMap<String, String> {
        let mut configs = topic.settings.clone();
        let has_redis_changes = topic.feed.as_ref().is_some_and(|feed| feed.is_redis)
            || configs.contains_key(FORMER_REDIS_FEED_SETTING);
        for (key, value) in &self.0 {
            let Some(name) = key.strip_prefix(OF_TOPICS) else { continue };
            // The records of a Redis feed build on earlier ones, so no default compacts them.
            let value = match key == POLICY && has_redis_changes {
                true => lenient(key, value, "delete"),
                false => value.clone(),
            };
            configs.entry(name.into()).or_insert(value);
        }
        configs
    }

    /// How many defaults of topic configs are set.
    pub(crate) fn topic_default_count(&self) -> usize {
        self.0.keys().filter(|key| key.starts_with(OF_TOPICS)).count()
    }
}

impl SettingsDirectory for Directory {
    fn settings_record(&self) -> &SettingsRecord {
        static EMPTY: LazyLock<SettingsRecord> = LazyLock::new(SettingsRecord::default);
        self.catalog().registry.as_ref().and_then(|it| it.settings.as_ref()).unwrap_or(&*EMPTY)
    }

    fn begin_settings(&mut self) {
        self.catalog_mut().registry_mut().settings.get_or_insert_default().precedes_topics = true;
    }

    fn with_settings_record(&self, record: SettingsRecord) -> Option<Directory> {
        let mut next = (record != *self.settings_record()).then(|| self.successor())?;
        next.catalog_mut().registry_mut().settings = Some(record);
        Some(next)
    }

    fn publish_settings(
        &self,
        node: NodeId,
        own: Option<&SettingValues>,
        root: &Membership,
    ) -> Option<Directory> {
        let mut record = self.settings_record().clone();
        let members = &mut record.members;
        let place = members.partition_point(|it| it.node < node.0);
        let is_listed = members.get(place).is_some_and(|it| it.node == node.0);
        let before = if is_listed { members.remove(place).values } else { SettingValues::new() };
        if own.map_or(!members.is_empty(), |own| !own.is_empty()) {
            members.insert(
                place,
                MemberSettings { node: node.0, values: own.cloned().unwrap_or_default() },
            );
        }
        members.retain(|it| root.get(NodeId(it.node)).is_some());
        // A member that has published nothing yet counts as a broker without settings.
        let no_brokers = members
            .iter()
            .filter(|it| it.values.is_empty() || is_controller(self, NodeId(it.node)));
        let brokers = root.members.len() - no_brokers.count();
        let of_broker = own.filter(|_| !is_controller(self, node));
        let mut concerned = if own.is_some() { before.clone() } else { SettingValues::new() };
        members.iter().for_each(|it| concerned.extend(it.values.clone()));
        record.precedes_topics |= !concerned.is_empty() && self.topics_created() == 0;
        for key in concerned.into_keys() {
            // Only an operator's new value shortens a retention. An upgrade, a restore or a departing member does not.
            let is_new = of_broker.map_or(!is_listed, |own| own.get(&key) != before.get(&key));
            let may_shorten = is_new && (record.precedes_topics || !before.is_empty());
            match agree(&record, &key, brokers, may_shorten) {
                Some(value) => record.agreed.insert(key, value),
                None => record.agreed.remove(&key),
            };
        }
        self.with_settings_record(record)
    }
}

/// The key of the default for a topic config.
pub fn topic_key(config: &str) -> String {
    format!("{OF_TOPICS}{config}")
}

/// The value of a setting that keeps most data; none unless the setting decides when data is deleted.
pub fn longest_retention(key: &str) -> Option<&'static str> {
    RETENTIONS.iter().find(|it| it.0 == key).map(|it| it.2)
}

/// Whether a member is drained and no broker. Its settings count, but a retention need not wait for them.
fn is_controller(directory: &Directory, node: NodeId) -> bool {
    directory.placement().is_some_and(|it| it.is_draining(node))
        && directory.catalog().brokers().all(|it| it.node != node.0)
}

/// The next agreed value of a setting that some member has, or has just dropped.
fn agree(record: &SettingsRecord, key: &str, brokers: usize, may_shorten: bool) -> Option<String> {
    let stated = record.members.iter().filter_map(|it| it.values.get(key));
    let chosen = stated.clone().cloned().reduce(|one, other| lenient(key, &one, &other));
    let Some(present) =
        retention(&record.agreed, key).filter(|_| !may_shorten || stated.count() < brokers)
    else {
        return chosen;
    };
    // The retention may only grow.
    match chosen {
        Some(chosen) => Some(lenient(key, present, &chosen)),
        None => default_retention(key)
            .filter(|it| lenient(key, it, present) != *it)
            .map(|_| present.into()),
    }
}

/// The value of a setting or its default; none unless the setting is among the [`RETENTIONS`].
fn retention<'a>(values: &'a SettingValues, key: &str) -> Option<&'a str> {
    let default = default_retention(key)?;
    Some(values.get(key).map_or(default, String::as_str))
}

fn default_retention(key: &str) -> Option<&'static str> {
    RETENTIONS.iter().find(|it| it.0 == key).map(|it| it.1)
}

/// The value that keeps and allows all that two values do. Among words, the first in the alphabet wins.
fn lenient(key: &str, one: &str, other: &str) -> String {
    if key == POLICY {
        let common = one.split(',').filter(|word| other.split(',').any(|it| it == *word));
        return common.collect::<Vec<_>>().join(",");
    }
    // -1 stands for no limit, and becomes the highest number.
    let number = |text: &str| text.parse().ok().map(i64::cast_unsigned);
    let is_one = match number(one).zip(number(other)) {
        Some((one, other)) if key == "group.min.session.timeout.ms" => one <= other,
        Some((one, other)) => one >= other,
        None => one <= other,
    };
    String::from(if is_one { one } else { other })
}

#[cfg(test)]
mod tests;
