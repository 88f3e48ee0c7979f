//! Changes of the cluster's settings.

use quorate_core::NodeId;
use quorate_duties::event_loops::ClusterView;
use quorate_kafka_catalog::{
    ClusterSettings, SettingValues, SettingsDirectory, SettingsRecord, TOPIC_REPLICAS,
};
use quorate_multiraft::directory::{Directory, Kind};
use quorate_root::error::Error;
use quorate_root::levels::KAFKA_EXTENSIONS;

use super::changes::with_coordinators;
use crate::{KafkaClient, TopicCatalog, TopicError};

impl TopicCatalog {
    /// Whether a member can publish its settings and has yet to. `own` is none if the member is no broker.
    pub fn awaits_settings(&self, node: NodeId, own: Option<&SettingValues>) -> bool {
        published(&self.cluster, node, own).is_some()
    }

    /// The replica count of a topic whose creator names none.
    pub fn default_replicas(&self) -> u32 {
        self.settings.get("default.replication.factor").unwrap_or(TOPIC_REPLICAS)
    }

    /// How many of the [default replicas](TopicCatalog::default_replicas) the present members can have.
    pub fn possible_default_replicas(&self) -> usize {
        let (mut scratch, members) = (self.directory().clone(), &self.cluster.members);
        let placed = scratch.new_partitions(Kind::TOPIC, 1, self.default_replicas(), members);
        placed.first().map_or(0, |shard| shard.nodes().len())
    }
}

impl KafkaClient {
    /// Changes the cluster's settings atomically. `change` is given the newest ones, perhaps several times. If it fails,
    /// nothing changes, and the inner result has its error.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn change_settings<E>(
        &self,
        validate_only: bool,
        change: impl Fn(&mut SettingsRecord, &ClusterSettings) -> Result<(), E>,
    ) -> Result<Result<(), E>, TopicError> {
        self.change(|cluster| {
            super::changes::check_fence(cluster)?;
            let directory = with_coordinators(cluster)?;
            let mut record = directory.settings_record().clone();
            if let Err(error) = change(&mut record, &ClusterSettings::of(directory)) {
                return Ok((None, Err(error)));
            }
            let next = directory.with_settings_record(record);
            if next.is_some() && cluster.level < KAFKA_EXTENSIONS.0 {
                return Err(Error::Unsupported(
                    "settings of brokers and groups, until all members are upgraded",
                )
                .into());
            }
            Ok((next.filter(|_| !validate_only), Ok(())))
        })
        .await
    }

    /// Publishes this node's settings, if the cached catalog [awaits](TopicCatalog::awaits_settings) them.
    pub(crate) async fn publish_settings(
        &self,
        own: Option<&SettingValues>,
    ) -> Result<(), TopicError> {
        if !self.cached_catalog().awaits_settings(self.me(), own) {
            return Ok(());
        }
        self.change(|cluster| Ok((published(cluster, self.me(), own), ()))).await
    }
}

fn published(
    cluster: &ClusterView,
    node: NodeId,
    own: Option<&SettingValues>,
) -> Option<Directory> {
    let directory =
        with_coordinators(cluster).ok().filter(|_| cluster.level >= KAFKA_EXTENSIONS.0)?;
    directory.publish_settings(node, own, &cluster.members)
}
