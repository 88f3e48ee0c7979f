//! The record of a change feed, which connects two keyspaces. It belongs to feature level 12.

use bytes::Bytes;

use crate::{ClusterRecord, KeyspaceRecord, Kind};

const RESTORED: &str =
    "the cluster was restored from a backup, so the topic may not agree with the keys";
const SOURCE_RECOVERED: &str = "a shard of its keyspace was recovered, and may have lost changes";
const TOPIC_RECOVERED: &str = "a partition of its topic was recovered, and may have lost records";

/// One feed.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct FeedEntry {
    /// A later feed has a higher one.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Whether its keys are those of the Redis API, and not etcd's.
    #[prost(bool, tag = "2")]
    pub is_redis: bool,
    /// What its keys begin with.
    #[prost(bytes = "bytes", tag = "3")]
    pub prefix: Bytes,
    /// Whether it begins with the keys that exist.
    #[prost(bool, tag = "4")]
    pub has_contents: bool,
    /// The bound of its backlog: bytes in each Redis shard, or revisions.
    #[prost(uint64, tag = "5")]
    pub backlog_max: u64,
    /// How many partitions its topic had at first. It uses no later ones, so that a key never changes its partition.
    #[prost(uint32, tag = "6")]
    pub partitions: u32,
    /// None until it has started. Then the revision after which it has the changes of etcd's keys, or 0.
    #[prost(int64, optional, tag = "7")]
    pub start: Option<i64>,
    /// The revision up to which it permits a compaction.
    #[prost(int64, tag = "8")]
    pub hold: i64,
    /// Why it has stopped, if it has. Only another feed can take its place.
    #[prost(string, optional, tag = "9")]
    pub error: Option<String>,
    /// The user of the cluster whose permissions it needs. None if authentication was off when it was created.
    #[prost(string, optional, tag = "10")]
    pub creator: Option<String>,
    /// The Redis user whose permission to read it needs, in place of that of the creator.
    #[prost(string, optional, tag = "11")]
    pub redis_user: Option<String>,
    /// The id of the feed that it has replaced in a restart, or 0. It belongs to level 21.
    #[prost(uint64, tag = "12")]
    pub replaces: u64,
}

impl FeedEntry {
    /// Whether the feed has not stopped.
    pub fn is_live(&self) -> bool {
        self.error.is_none()
    }

    fn source(&self) -> Kind {
        if self.is_redis { Kind::SLOTS } else { Kind::RANGES }
    }
}

impl KeyspaceRecord {
    /// Whether the keyspace is or was filled from another. Only such a keyspace holds history, or is concerned by recoveries.
    pub fn has_source(&self) -> bool {
        self.feed.is_some()
    }

    /// The feed that writes to the keyspace, unless it has stopped.
    pub fn live_feed(&self) -> Option<&FeedEntry> {
        self.feed.as_deref().filter(|it| it.is_live())
    }

    /// The prefix of etcd's keys whose history the keyspace needs, and the revision up to which it permits a compaction.
    pub fn history_hold(&self) -> Option<(&Bytes, i64)> {
        self.live_feed().filter(|it| it.source() == Kind::RANGES).map(|it| (&it.prefix, it.hold))
    }
}

impl ClusterRecord {
    /// Whether a keyspace may ever have had a [hold](KeyspaceRecord::history_hold).
    pub fn may_defer_compactions(&self) -> bool {
        self.registry.as_ref().is_some_and(|it| it.feeds_version > 0)
    }

    /// The highest revision of a compaction that a hold has put off.
    pub fn deferred_compaction(&self) -> i64 {
        self.registry.as_ref().map_or(0, |it| it.deferred_compaction)
    }

    /// Sets [`ClusterRecord::deferred_compaction`].
    pub fn set_deferred_compaction(&mut self, revision: i64) {
        self.registry_mut().deferred_compaction = revision;
    }

    /// Counts a change of the feeds, and returns their new version.
    pub fn raise_feeds_version(&mut self) -> u64 {
        let registry = self.registry_mut();
        registry.feeds_version += 1;
        registry.feeds_version
    }

    /// Notes that a keyspace was restored. Its feed stops: consumers may have seen changes that the backup lacks, and the
    /// backup's topics are of a later moment than its etcd keys.
    pub fn note_restore(&mut self, keyspace: &mut KeyspaceRecord) {
        self.stop_feed(keyspace, RESTORED);
    }

    /// Tells a keyspace that a shard of some kind is recovered. `partition` is the shard's number, if it is the keyspace's own.
    pub fn note_recovery(
        &mut self,
        keyspace: &mut KeyspaceRecord,
        kind: Kind,
        partition: Option<usize>,
    ) {
        let Some(feed) = keyspace.live_feed() else { return };
        if feed.source() == kind {
            self.stop_feed(keyspace, SOURCE_RECOVERED);
        } else if partition.is_some_and(|it| it < feed.partitions as usize) {
            self.stop_feed(keyspace, TOPIC_RECOVERED);
        }
    }

    fn stop_feed(&mut self, keyspace: &mut KeyspaceRecord, why: &str) {
        if let Some(feed) = keyspace.feed.as_mut().filter(|it| it.is_live()) {
            feed.error = Some(why.into());
            self.raise_feeds_version();
        }
    }
}
