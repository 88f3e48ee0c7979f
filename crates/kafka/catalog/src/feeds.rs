//! Change feeds. A topic has at most one, and takes it along when it is deleted. All of it belongs to feature level 12.
//!
//! A feed is added before it [starts](Directory::start_feed). In between, the Redis shards begin their outboxes, and no history
//! of etcd's keyspace is compacted. `docs/internals/feeds.md` has the design.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::GroupId;
use thiserror::Error;

use super::{Directory, Keyspace, Kind, RANGE_GROUPS};

/// The setting that closes a feed's topic to producers.
pub const FEED_SETTING: &str = "quorate.feed";
/// Every Redis shard writes the state of its feeds with each batch, so they are few, and their prefixes are short.
const FEEDS_MAX: usize = 64;
const PREFIX_BYTES_MAX: usize = 1024;
/// The setting of a topic that follows another cluster.
const FOLLOWS_SETTING: &str = "quorate.follows";

const RESTORED: &str =
    "the cluster was restored from a backup, so the topic may not agree with the keys";
const SOURCE_RECOVERED: &str = "a shard of its keyspace was recovered, and may have lost changes";
const TOPIC_RECOVERED: &str = "a partition of its topic was recovered, and may have lost records";

/// One feed.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Feed {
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
    /// Why it has stopped for good, if it has.
    #[prost(string, optional, tag = "9")]
    pub error: Option<String>,
    /// The user of the cluster whose permissions it needs. None if authentication was off when it was created.
    #[prost(string, optional, tag = "10")]
    pub creator: Option<String>,
    /// The Redis user whose permission to read it needs, in place of that of the creator.
    #[prost(string, optional, tag = "11")]
    pub redis_user: Option<String>,
}

/// Why a feed was not added.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FeedRefusal {
    /// The topic does not exist.
    #[error("there is no such topic")]
    NoTopic,
    /// The topic has a feed.
    #[error("the topic has a feed already; delete that first, or choose another topic")]
    Exists,
    /// The topic has another writer.
    #[error("the topic follows another cluster; choose another topic")]
    Follows,
    /// Compaction would drop changes that later ones build on.
    #[error(
        "a Redis feed needs a topic without compaction, because a record has only the part of a value that has changed"
    )]
    Compacted,
    /// There are no Redis shards.
    #[error("the cluster has no Redis keyspace; start the members with --redis")]
    NoRedis,
    /// The prefix shares keys with an eventual one.
    #[error("the prefix overlaps the eventual prefix \"{}\", whose changes have no order", .0.escape_ascii())]
    Eventual(Bytes),
    /// The prefix is too long.
    #[error("a prefix has at most {PREFIX_BYTES_MAX} bytes")]
    PrefixTooLong,
    /// The limit of feeds is reached.
    #[error("a cluster has at most {FEEDS_MAX} feeds")]
    TooMany,
}

impl Feed {
    /// Whether it has not stopped.
    pub fn is_live(&self) -> bool {
        self.error.is_none()
    }

    /// Whether a topic with these settings keeps all that its consumers need.
    pub(super) fn permits(&self, settings: &BTreeMap<String, String>) -> bool {
        !self.is_redis || settings.get("cleanup.policy").is_none_or(|it| !it.contains("compact"))
    }
}

impl Directory {
    /// All feeds, each with the name of its topic.
    pub fn feeds(&self) -> impl Iterator<Item = (&str, &Feed)> {
        self.keyspaces.iter().filter_map(|it| Some((it.topic_name()?, it.feed.as_deref()?)))
    }

    /// Rises when a feed is added, stopped or removed, also across a restore. It is 0 until there was one.
    pub fn feeds_version(&self) -> u64 {
        self.registry.as_ref().map_or(0, |registry| registry.feeds_version)
    }

    /// The revision beyond which etcd's history must not be compacted, if a feed needs it.
    pub fn history_hold(&self) -> Option<i64> {
        self.feeds().filter(|(_, it)| it.is_live() && !it.is_redis).map(|(_, it)| it.hold).min()
    }

    /// The highest revision of a compaction that feeds have put off.
    pub fn deferred_compaction(&self) -> i64 {
        self.registry.as_ref().map_or(0, |registry| registry.deferred_compaction)
    }

    /// Whether a compaction waits for a feed.
    pub fn is_awaited_by_compaction(&self, id: u64) -> bool {
        let mut feeds = self.feeds().filter(|(_, it)| it.id == id && it.is_live() && !it.is_redis);
        feeds.any(|(_, it)| it.hold < self.deferred_compaction())
    }

    /// The topic of a live Redis feed that shares keys with a prefix.
    pub fn feed_overlap(&self, prefix: &[u8]) -> Option<&str> {
        let overlaps = |it: &Feed| it.prefix.starts_with(prefix) || prefix.starts_with(&it.prefix);
        self.feeds().find(|(_, it)| it.is_live() && it.is_redis && overlaps(it)).map(|it| it.0)
    }

    /// This directory with a feed that has not started, and the feed's id. The caller makes it the next version.
    ///
    /// # Errors
    /// See [`FeedRefusal`].
    pub fn with_feed(&self, topic: &str, feed: &Feed) -> Result<(Directory, u64), FeedRefusal> {
        let keyspace = self.topic(topic).ok_or(FeedRefusal::NoTopic)?;
        let eventual = self.eventual_overlap(&feed.prefix).filter(|_| feed.is_redis);
        let refusals = [
            (feed.prefix.len() > PREFIX_BYTES_MAX).then_some(FeedRefusal::PrefixTooLong),
            keyspace.feed.is_some().then_some(FeedRefusal::Exists),
            keyspace.settings.contains_key(FOLLOWS_SETTING).then_some(FeedRefusal::Follows),
            (feed.is_redis && self.is_empty()).then_some(FeedRefusal::NoRedis),
            (!feed.permits(&keyspace.settings)).then_some(FeedRefusal::Compacted),
            eventual.map(|it| FeedRefusal::Eventual(it.prefix.clone())),
            (self.feeds().count() >= FEEDS_MAX).then_some(FeedRefusal::TooMany),
        ];
        if let Some(refusal) = refusals.into_iter().flatten().next() {
            return Err(refusal);
        }
        let mut next = self.clone();
        let id = next.raise_feeds_version();
        for keyspace in next.keyspaces.iter_mut().filter(|it| it.topic_name() == Some(topic)) {
            let partitions = keyspace.shards.len() as u32;
            let feed = Feed { id, partitions, start: None, hold: 0, error: None, ..feed.clone() };
            keyspace.feed = Some(Box::new(feed));
            keyspace.settings.insert(FEED_SETTING.into(), topic.into());
        }
        Ok((next, id))
    }

    /// The next directory, without a feed. Its topic stays, and is open to producers again. None if it is gone already.
    pub fn delete_feed(&self, id: u64) -> Option<Directory> {
        let mut next = self.successor();
        let keyspace = next.keyspace_of_feed(id)?;
        keyspace.feed = None;
        keyspace.settings.remove(FEED_SETTING);
        next.raise_feeds_version();
        Some(next)
    }

    /// The next directory, in which a feed has started after a revision. None if it has, or never will.
    pub fn start_feed(&self, id: u64, revision: i64) -> Option<Directory> {
        let mut next = self.successor();
        let feed = next.live_feed(id).filter(|it| it.start.is_none())?;
        (feed.start, feed.hold) = (Some(revision), revision);
        Some(next)
    }

    /// The next directory, in which a feed needs no history before a revision. None if that is known.
    pub fn release_history(&self, id: u64, revision: i64) -> Option<Directory> {
        let mut next = self.successor();
        next.live_feed(id).filter(|it| it.hold < revision)?.hold = revision;
        Some(next)
    }

    /// The next directory, in which a feed has stopped for good. None if it has, or is gone.
    pub fn stop_feed(&self, id: u64, why: &str) -> Option<Directory> {
        let mut next = self.successor();
        next.live_feed(id)?.error = Some(why.into());
        next.raise_feeds_version();
        Some(next)
    }

    /// The next directory, which remembers a compaction. None if it has a later one.
    pub fn defer_compaction(&self, revision: i64) -> Option<Directory> {
        (self.feeds_version() > 0 && self.deferred_compaction() < revision).then(|| {
            let mut next = self.successor();
            next.registry.get_or_insert_default().deferred_compaction = revision;
            next
        })
    }

    /// Stops all feeds of a restored directory. Consumers may have seen changes that the backup lacks, and the backup's topics
    /// are of a later moment than its etcd keys.
    pub(super) fn stop_restored_feeds(&mut self) {
        self.stop_feeds(|_, _| Some(RESTORED));
    }

    /// Stops the feeds that may lose something when a group is recovered.
    pub(super) fn stop_feeds_of(&mut self, group: GroupId, kind: Kind) {
        let is_range = RANGE_GROUPS.contains(&group.0);
        self.stop_feeds(|topic, feed| {
            let is_source = if feed.is_redis { kind == Kind::SLOTS && !is_range } else { is_range };
            let mut partitions = topic.shards.iter().take(feed.partitions as usize);
            let is_target = partitions.any(|it| it.group() == group);
            is_source.then_some(SOURCE_RECOVERED).or(is_target.then_some(TOPIC_RECOVERED))
        });
    }

    pub(super) fn raise_feeds_version(&mut self) -> u64 {
        let registry = self.registry.get_or_insert_default();
        registry.feeds_version += 1;
        registry.feeds_version
    }

    fn stop_feeds(&mut self, why: impl Fn(&Keyspace, &Feed) -> Option<&'static str>) {
        let due = |topic: &Keyspace| {
            let feed = topic.feed.as_deref().filter(|it| it.is_live())?;
            Some((feed.id, why(topic, feed)?))
        };
        for (id, why) in self.keyspaces.iter().filter_map(due).collect::<Vec<_>>() {
            self.live_feed(id).into_iter().for_each(|feed| feed.error = Some(why.into()));
            self.raise_feeds_version();
        }
    }

    fn keyspace_of_feed(&mut self, id: u64) -> Option<&mut Keyspace> {
        self.keyspaces.iter_mut().find(|it| it.feed.as_ref().is_some_and(|feed| feed.id == id))
    }

    fn live_feed(&mut self, id: u64) -> Option<&mut Feed> {
        self.keyspace_of_feed(id)?.feed.as_deref_mut().filter(|it| it.is_live())
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::NodeId;
    use quorate_raft::Membership;

    use super::super::{EventualPrefix, EventualRefusal, NewTopic, TopicRefusal};
    use super::*;

    fn root() -> Membership {
        Membership::of_voters((1..=3).map(NodeId))
    }

    /// The topic `r` has a feed of Redis keys, `e` one of etcd's, and `free` none.
    fn directory() -> Directory {
        let mut directory = Directory::default().with_placement(3).create_slots(2, 3, &root());
        for (id, name) in (1..).zip(["r", "e", "free"]) {
            let topic =
                NewTopic { name: name.into(), partitions: 2, replicas: 3, settings: [].into() };
            directory = directory.create_topic(&topic, [id; 16], &root()).unwrap();
        }
        let directory = directory.with_feed("r", &feed(true, "user:")).unwrap().0;
        directory.with_feed("e", &feed(false, "cart:")).unwrap().0
    }

    fn feed(is_redis: bool, prefix: &'static str) -> Feed {
        Feed { is_redis, prefix: prefix.into(), ..Feed::default() }
    }

    fn live(directory: &Directory) -> Vec<&str> {
        directory.feeds().filter(|(_, it)| it.is_live()).map(|(topic, _)| topic).collect()
    }

    #[test]
    fn a_redis_feed_excludes_eventual_keys_and_compaction() {
        let declare = |prefix: &'static str| {
            directory().declare_eventual(&EventualPrefix::new(prefix.into(), [3, 1, 1]), &root())
        };
        assert_eq!(declare("user:1"), Err(EventualRefusal::Feed("r".into())));
        let directory = declare("cart:").unwrap().unwrap();
        assert_eq!(
            directory.with_feed("free", &feed(true, "")),
            Err(FeedRefusal::Eventual("cart:".into()))
        );
        assert_eq!(directory.with_feed("e", &feed(false, "")), Err(FeedRefusal::Exists));
        let compact = |id| {
            directory
                .set_topic_settings([id; 16], [("cleanup.policy".into(), "compact".into())].into())
        };
        assert_eq!(compact(1), Err(TopicRefusal::CompactsFeed));
        assert_eq!(
            compact(3).unwrap().with_feed("free", &feed(true, "a")),
            Err(FeedRefusal::Compacted)
        );
    }

    #[test]
    fn history_is_held_from_before_the_start_until_the_feed_ends() {
        let added = directory();
        let started = added.start_feed(2, 7).unwrap();
        let released = started.release_history(2, 9).unwrap();
        assert_eq!([&added, &started, &released].map(Directory::history_hold), [0, 7, 9].map(Some));
        assert_eq!((released.release_history(2, 8), released.start_feed(2, 11)), (None, None));
        for ended in [
            released.stop_feed(2, "why"),
            released.delete_feed(2),
            released.delete_topic([2; 16]).ok(),
        ] {
            assert_eq!(ended.map(|it| (it.history_hold(), it.feeds_version())), Some((None, 3)));
        }
    }

    #[test]
    fn a_restore_forgets_a_deferred_compaction() {
        let deferring = directory().defer_compaction(9).unwrap();
        let (restored, _) = deferring.restored(&[], &root());
        assert_eq!([deferring, restored].map(|it| it.deferred_compaction()), [9, 0]);
    }

    #[test]
    fn a_restore_stops_all_feeds_and_a_recovery_those_that_it_touches() {
        let (restored, _) = directory().restored(&[], &root());
        assert!(live(&restored).is_empty() && restored.feeds_version() > 1 << 40);
        let partition = |topic| directory().topic(topic).unwrap().shards[1].group();
        let cases = [
            (GroupId(1024), &["e"][..]),
            (partition("e"), &["r"]),
            (partition("free"), &["r", "e"]),
        ];
        for (group, left) in cases {
            let mut directory = directory().before_recoveries(0).unwrap();
            directory.begin_recovery(group, Default::default(), None).unwrap();
            assert_eq!(live(&directory), left);
        }
    }
}
