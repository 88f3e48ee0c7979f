//! The rules for Kafka's metadata in root's directory. Each change is a pure function from one directory to the next.
//!
//! | trait | what it reads and changes |
//! |---|---|
//! | [`TopicDirectory`] | topics, coordinators and producer ids |
//! | [`PlacementDirectory`] | the replicas that clients choose for partitions |
//! | [`BrokerDirectory`] | the members that serve Kafka clients |
//! | [`FeedDirectory`] | change feeds |
//! | [`SettingsDirectory`] | the defaults of topic configs, and the limits of coordinators |
//!
//! What must never live here: a stored format (`quorate-catalog`), or reading a clock, a socket, a file or randomness.
//!
//! Open first: `topics.rs`, `brokers.rs`, `feeds.rs`.

mod brokers;
mod capacity;
mod deletions;
mod feeds;
mod internal;
mod placement;
mod settings;
mod topics;

pub use quorate_catalog::broker_settings::SettingsRecord;
pub use quorate_catalog::feeds::FeedEntry;
pub use quorate_catalog::topics::{
    BrokerEntry, BrokerListener, COORDINATOR_KEYSPACE, TOPIC_PREFIX, TOPIC_REPLICAS,
};

pub use brokers::{BrokerDirectory, BrokerIds};
pub use capacity::{CapacityRefusal, TopicCapacity};
pub use deletions::remembering_deletions;
pub use feeds::{FEED_SETTING, FORMER_REDIS_FEED_SETTING, FeedDirectory, FeedRefusal};
pub use internal::{OFFSETS_TOPIC, OFFSETS_TOPIC_ID, is_reserved_name};
pub use placement::{PlacementDirectory, Reassignment};
pub use settings::{
    ClusterSettings, SettingValues, SettingsDirectory, longest_retention, topic_key,
};
pub use topics::{
    COORDINATORS, NewTopic, PRODUCER_ID_BLOCK, SETTINGS_BYTES_MAX, TOPIC_PARTITIONS_MAX,
    TopicDirectory, TopicKeyspace, TopicRefusal, is_topic_name,
};
