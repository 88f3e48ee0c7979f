//! The settings that a node is started with under Kafka's names: from `KAFKA_…` variables and from a `server.properties`.
//!
//! Each part of the node [takes](Properties::take) the settings that it implements. Then the table in `settings.txt`
//! [judges](Properties::judge) all of them, by name only, because a value may be a password.

mod file;
#[cfg(test)]
mod tests;
mod verdicts;

use std::path::Path;

use quorate_core::SortedMap;
use quorate_settings::{Origin, Place};
use thiserror::Error;

use crate::plugin::JAAS_FILE;

const CLUSTER_ID: &str = "CLUSTER_ID";
const BITNAMI: &str = "KAFKA_CFG_";
/// How the names of variables begin that are for Kafka's scripts or for clients, or that Kubernetes sets for a service.
const NO_SETTINGS: &str = "home version debug jmx log4j tools.log4j port service bootstrap brokers";

/// Why a node cannot start with a setting, or with its file of settings.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct PropertyError(pub(crate) String);

/// One setting.
#[derive(Clone)]
pub(crate) struct Property {
    /// The value, without blanks and quotes around it.
    pub(crate) value: String,
    /// The variable's name, or the name in the file.
    written: String,
    place: Place,
}

/// The settings that no part of the node has taken yet, by their [keys](key).
#[derive(Clone, Default)]
pub(crate) struct Properties(SortedMap<String, Property>);

impl Property {
    /// The value of a flag that stands for a setting.
    pub(crate) fn of_flag(flag: &str, value: &str) -> Self {
        Property { value: value.into(), written: flag.into(), place: Place::Flag }
    }

    /// Whether the setting comes from a `KAFKA_…` variable.
    pub(crate) fn is_variable(&self) -> bool {
        self.place == Place::Variable
    }

    /// Whether the setting comes from a variable of Bitnami's image.
    pub(crate) fn is_of_bitnami(&self) -> bool {
        self.written.starts_with(BITNAMI)
    }

    /// The name and the place of the setting.
    pub(crate) fn origin(&self) -> Origin {
        Origin::new(&self.written, self.place.clone())
    }

    /// An error that names the variable, or the file and the line. It does not show the value.
    pub(crate) fn refuse(&self, why: &str) -> PropertyError {
        PropertyError(format!("{}: {why}", self.origin()))
    }
}

impl Properties {
    /// Reads a file, if there is one.
    pub(crate) fn read(path: Option<&Path>) -> Result<Self, PropertyError> {
        Ok(path.map(file::read).transpose()?.unwrap_or_default())
    }

    /// Adds the variables of this process, which win over the file.
    pub(crate) fn with_variables(mut self) -> Self {
        for (name, value) in std::env::vars_os() {
            self.add_variable(&name.to_string_lossy(), &value.to_string_lossy());
        }
        // The images of Apache and Confluent read this one without a prefix.
        let id = std::env::var(CLUSTER_ID).unwrap_or_default();
        if self.describes_broker() && !unquoted(&id).is_empty() {
            let id = Property {
                value: unquoted(&id).into(),
                written: CLUSTER_ID.into(),
                place: Place::Variable,
            };
            self.0.insert("cluster.id".into(), id);
        }
        self
    }

    /// Whether there is no setting.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a variable if it is a setting. Bitnami's `KAFKA_CFG_NAME` wins over `KAFKA_NAME`, and an empty variable is not set.
    pub(crate) fn add_variable(&mut self, variable: &str, value: &str) {
        let Some(name) = variable.strip_prefix(BITNAMI).or(variable.strip_prefix("KAFKA_")) else {
            return;
        };
        let (key, value) = match jaas_file(variable, value) {
            Some(path) => (key(JAAS_FILE), path),
            None => (key(name), unquoted(value)),
        };
        let is_overruled = self.0.get(&key).is_some_and(Property::is_of_bitnami);
        // An empty policy keeps all records.
        let is_set = !value.is_empty() || variable == "KAFKA_LOG_CLEANUP_POLICY";
        if is_set && !is_overruled && is_setting(&key, value) {
            self.0.insert(
                key,
                Property { value: value.into(), written: variable.into(), place: Place::Variable },
            );
        }
    }

    /// The setting with one of Kafka's names, unless it is empty.
    pub(crate) fn get(&self, name: &str) -> Option<&Property> {
        self.0.get(&key(name)).filter(|it| !it.value.is_empty())
    }

    /// Removes the setting with one of Kafka's names, such as `broker.rack`. The value is empty if the file has `name=`.
    pub(crate) fn take(&mut self, name: &str) -> Option<Property> {
        self.0.remove(&key(name))
    }

    /// Whether a setting has TLS or SASL in its name, or names one of them for a listener.
    pub(crate) fn secures_listeners(&self) -> bool {
        let secures = |text: &str| {
            ["ssl", "sasl", "tls"].iter().any(|it| text.to_ascii_lowercase().contains(it))
        };
        self.0
            .iter()
            .any(|(key, it)| secures(key) || (key.contains("listener") && secures(&it.value)))
    }

    /// Whether the settings are surely those of a broker, and not variables of a client on the same host.
    pub(crate) fn describes_broker(&self) -> bool {
        let signs = ["process.roles", "controller.quorum.voters", "zookeeper.connect"];
        signs.into_iter().any(|name| self.get(name).is_some())
    }

    /// Takes the cluster's settings that Kafka's controllers apply. Its brokers apply all others.
    pub(crate) fn take_for_controller(&mut self) -> Properties {
        let names = ["default.replication.factor", "delete.topic.enable", "num.partitions"];
        Properties(names.into_iter().filter_map(|it| Some((it.into(), self.take(it)?))).collect())
    }

    /// Has the node listen at the ports of its advertised listeners, on all addresses, unless `listeners` is set.
    pub(crate) fn derive_listeners(&mut self) {
        let Some(advertised) = self.get("advertised.listeners") else { return };
        let any_host =
            |it: &str| Some(format!("{}://:{}", it.split_once("://")?.0, it.rsplit_once(':')?.1));
        let value = Vec::from_iter(items(&advertised.value).filter_map(any_host)).join(",");
        if self.get("listeners").is_none() {
            self.0.insert("listeners".into(), Property { value, ..advertised.clone() });
        }
    }
}

/// The items of a list with commas. A compose file may spread it over several lines.
pub(crate) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|it| !it.is_empty())
}

/// A name in lower case with single dots. The images disagree on how a variable spells `_` and `-`, so a key has neither.
fn key(name: &str) -> String {
    let words: Vec<&str> = name.split(['.', '_', '-']).filter(|word| !word.is_empty()).collect();
    words.join(".").to_ascii_lowercase()
}

/// A list of variables in a compose file, and `docker --env-file`, pass quotes on as part of the value.
fn unquoted(value: &str) -> &str {
    let value = value.trim();
    let within = |quote: char| {
        value.strip_prefix(quote)?.strip_suffix(quote).filter(|it| !it.contains(quote))
    };
    within('"').or(within('\'')).unwrap_or(value)
}

/// The file that Java's options name for logins. Java takes it also after two equals signs.
fn jaas_file<'a>(variable: &str, value: &'a str) -> Option<&'a str> {
    let path = |option: &'a str| {
        unquoted(option).strip_prefix("-D")?.strip_prefix(JAAS_FILE)?.strip_prefix('=')
    };
    let path = unquoted(value)
        .split_whitespace()
        .rev()
        .find_map(path)
        .filter(|_| variable == "KAFKA_OPTS")?;
    let path = unquoted(path.trim_start_matches('='));
    Some(path.strip_prefix("file:").unwrap_or(path))
}

fn is_setting(key: &str, value: &str) -> bool {
    // Kubernetes and Docker's links set these for each service whose name begins with `kafka`.
    let is_link =
        [".service.host", ".service.port", ".port."].iter().any(|part| key.contains(part))
            || (key.ends_with(".port") && value.contains("://"));
    !is_link && !key.ends_with("opts") && !begins_with_any(key, NO_SETTINGS)
}

fn begins_with_any(key: &str, beginnings: &str) -> bool {
    let mut rests = beginnings.split_whitespace().filter_map(|it| key.strip_prefix(it));
    rests.any(|rest| rest.is_empty() || rest.starts_with('.'))
}
