//! Change feeds. A topic has at most one, and takes it along when it is deleted. All of it belongs to feature level 12.
//!
//! A feed is added before it [starts](FeedDirectory::start_feed). In between, the Redis shards begin their outboxes, and no
//! history of etcd's keyspace is compacted. `docs/internals/feeds.md` has the design.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_catalog::feeds::FeedEntry;
use quorate_multiraft::directory::{Directory, Keyspace};
use thiserror::Error;

use crate::{TopicDirectory, TopicKeyspace};

/// The setting that closes a feed's topic to producers.
pub const FEED_SETTING: &str = "quorate.feed";
/// Marks a topic whose Redis feed was deleted: its records still have Redis keys. Clients do not see this setting.
pub const FORMER_REDIS_FEED_SETTING: &str = "quorate.feed.former";
/// Every Redis shard writes the state of its feeds with each batch, so they are few, and their prefixes are short.
const FEEDS_MAX: usize = 64;
const PREFIX_BYTES_MAX: usize = 1024;
/// The setting of a topic that follows another cluster.
const FOLLOWS_SETTING: &str = "quorate.follows";

/// Why a feed was not added.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FeedRefusal {
    /// The topic does not exist.
    #[error("there is no such topic")]
    NoTopic,
    /// The topic exists, and the feed may only have a new one.
    #[error("the topic exists")]
    TopicExists,
    /// The topic has a feed.
    #[error("the topic has a feed already; restart or delete that, or choose another topic")]
    Exists,
    /// The feed that is to be replaced is gone, or has other keys.
    #[error("no feed of these keys writes to this topic; see `quorate feed list`")]
    NothingToRestart,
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

/// Reads and changes the feeds of a directory.
pub trait FeedDirectory {
    /// All feeds, each with the name of its topic.
    fn feeds(&self) -> impl Iterator<Item = (&str, &FeedEntry)>;

    /// A prefix of all Redis keys that feeds have written to a topic; none if it never had a Redis feed.
    fn fed_redis_prefix(&self, topic: &str) -> Option<Bytes>;

    /// Rises when a feed is added, stopped or removed, also across a restore. It is 0 until there was one.
    fn feeds_version(&self) -> u64;

    /// Whether a compaction waits for a feed.
    fn is_awaited_by_compaction(&self, id: u64) -> bool;

    /// This directory with a feed that has not started, and the feed's id. The caller makes it the next version.
    /// The feed takes the place of the one that it [replaces](FeedEntry::replaces).
    ///
    /// # Errors
    /// See [`FeedRefusal`].
    fn with_feed(&self, topic: &str, feed: &FeedEntry) -> Result<(Directory, u64), FeedRefusal>;

    /// The next directory, without a feed. Its topic stays, and is open to producers again. None if it is gone already.
    fn delete_feed(&self, id: u64) -> Option<Directory>;

    /// The next directory, in which a feed has started after a revision. None if it has, or never will.
    fn start_feed(&self, id: u64, revision: i64) -> Option<Directory>;

    /// The next directory, in which a feed needs no history before a revision. None if that is known.
    fn release_history(&self, id: u64, revision: i64) -> Option<Directory>;

    /// The next directory, in which a feed has stopped for good. None if it has, or is gone.
    fn stop_feed(&self, id: u64, why: &str) -> Option<Directory>;
}

impl FeedDirectory for Directory {
    fn feeds(&self) -> impl Iterator<Item = (&str, &FeedEntry)> {
        self.keyspaces_with_source().filter_map(|it| Some((it.topic_name()?, it.feed.as_deref()?)))
    }

    fn fed_redis_prefix(&self, topic: &str) -> Option<Bytes> {
        let topic = self.topic(topic)?;
        if topic.settings.contains_key(FORMER_REDIS_FEED_SETTING) {
            return Some(Bytes::new());
        }
        topic.feed.as_ref().filter(|feed| feed.is_redis).map(|feed| feed.prefix.clone())
    }

    fn feeds_version(&self) -> u64 {
        self.catalog().registry.as_ref().map_or(0, |registry| registry.feeds_version)
    }

    fn is_awaited_by_compaction(&self, id: u64) -> bool {
        let mut feeds = self.feeds().filter(|(_, it)| it.id == id && it.is_live() && !it.is_redis);
        feeds.any(|(_, it)| it.hold < self.deferred_compaction())
    }

    fn with_feed(&self, topic: &str, feed: &FeedEntry) -> Result<(Directory, u64), FeedRefusal> {
        let keyspace = self.topic(topic).ok_or(FeedRefusal::NoTopic)?;
        let eventual = self.catalog().eventual_overlap(&feed.prefix).filter(|_| feed.is_redis);
        let is_replaced = |old: &FeedEntry| {
            (old.id, old.is_redis, &old.prefix) == (feed.replaces, feed.is_redis, &feed.prefix)
        };
        let is_restart = keyspace.feed.as_deref().is_some_and(is_replaced);
        let refusals = [
            (feed.replaces != 0 && !is_restart).then_some(FeedRefusal::NothingToRestart),
            (feed.prefix.len() > PREFIX_BYTES_MAX).then_some(FeedRefusal::PrefixTooLong),
            (keyspace.feed.is_some() && !is_restart).then_some(FeedRefusal::Exists),
            keyspace.settings.contains_key(FOLLOWS_SETTING).then_some(FeedRefusal::Follows),
            (feed.is_redis && self.is_empty()).then_some(FeedRefusal::NoRedis),
            (!permits(feed, &keyspace.settings)).then_some(FeedRefusal::Compacted),
            eventual.map(|it| FeedRefusal::Eventual(it.prefix.clone())),
            (self.feeds().count() >= FEEDS_MAX && !is_restart).then_some(FeedRefusal::TooMany),
        ];
        if let Some(refusal) = refusals.into_iter().flatten().next() {
            return Err(refusal);
        }
        let mut next = self.clone();
        let id = next.catalog_mut().raise_feeds_version();
        let mut keyspace = keyspace.clone();
        let partitions = keyspace.shards.len() as u32;
        let feed = FeedEntry { id, partitions, start: None, hold: 0, error: None, ..feed.clone() };
        keyspace.record_mut().feed = Some(Box::new(feed));
        keyspace.record_mut().settings.insert(FEED_SETTING.into(), topic.into());
        next.put_keyspace(keyspace);
        Ok((next, id))
    }

    fn delete_feed(&self, id: u64) -> Option<Directory> {
        let (mut topic, mut next) = (topic_of_feed(self, id)?.clone(), self.successor());
        if topic.record_mut().feed.take().is_some_and(|feed| feed.is_redis) {
            topic.record_mut().settings.insert(FORMER_REDIS_FEED_SETTING.into(), "redis".into());
        }
        topic.record_mut().settings.remove(FEED_SETTING);
        next.put_keyspace(topic);
        next.catalog_mut().raise_feeds_version();
        Some(next)
    }

    fn start_feed(&self, id: u64, revision: i64) -> Option<Directory> {
        let feed = topic_of_feed(self, id)?.live_feed().filter(|it| it.start.is_none())?;
        replace_feed(self, FeedEntry { start: Some(revision), hold: revision, ..feed.clone() })
    }

    fn release_history(&self, id: u64, revision: i64) -> Option<Directory> {
        let feed = topic_of_feed(self, id)?.live_feed().filter(|it| it.hold < revision)?;
        replace_feed(self, FeedEntry { hold: revision, ..feed.clone() })
    }

    fn stop_feed(&self, id: u64, why: &str) -> Option<Directory> {
        let feed = topic_of_feed(self, id)?.live_feed()?;
        let mut next = replace_feed(self, FeedEntry { error: Some(why.into()), ..feed.clone() })?;
        next.catalog_mut().raise_feeds_version();
        Some(next)
    }
}

fn topic_of_feed(directory: &Directory, id: u64) -> Option<&Keyspace> {
    directory.keyspaces_with_source().find(|it| it.feed.as_ref().is_some_and(|feed| feed.id == id))
}

/// The next directory, with this feed in the place of the feed of the same id.
fn replace_feed(directory: &Directory, feed: FeedEntry) -> Option<Directory> {
    let (mut topic, mut next) = (topic_of_feed(directory, feed.id)?.clone(), directory.successor());
    topic.record_mut().feed = Some(Box::new(feed));
    next.put_keyspace(topic);
    Some(next)
}

/// Whether a topic with these settings keeps all that the consumers of its feed need.
pub(crate) fn permits(feed: &FeedEntry, settings: &BTreeMap<String, String>) -> bool {
    !feed.is_redis || settings.get("cleanup.policy").is_none_or(|it| !it.contains("compact"))
}

#[cfg(test)]
mod tests {
    use quorate_catalog::eventual::EventualPrefix;
    use quorate_core::NodeId;
    use quorate_raft::Membership;

    use super::*;
    use crate::{NewTopic, TopicRefusal};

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

    fn feed(is_redis: bool, prefix: &'static str) -> FeedEntry {
        FeedEntry { is_redis, prefix: prefix.into(), ..FeedEntry::default() }
    }

    fn live(directory: &Directory) -> Vec<&str> {
        directory.feeds().filter(|(_, it)| it.is_live()).map(|(topic, _)| topic).collect()
    }

    #[test]
    fn a_redis_feed_excludes_eventual_keys_and_compaction() {
        let mut directory = directory();
        let keys = directory.catalog_mut().eventual.get_or_insert_default();
        keys.prefixes.push(EventualPrefix::new("cart:".into(), [3, 1, 1]));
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
    fn a_restart_replaces_only_the_feed_that_it_names() {
        let stopped = directory().stop_feed(1, "why").unwrap();
        let restart = |directory: &Directory, topic, old: FeedEntry| {
            directory.with_feed(topic, &FeedEntry { replaces: 1, ..old })
        };
        let (next, id) = restart(&stopped, "r", feed(true, "user:")).unwrap();
        assert_eq!((id, live(&next).len()), (4, 2));
        assert_eq!(next.fed_redis_prefix("r"), Some(Bytes::from("user:")));
        for refused in [
            restart(&next, "r", feed(true, "user:")),
            restart(&stopped, "r", feed(true, "user:1")),
            restart(&stopped, "r", feed(false, "user:")),
            restart(&stopped, "free", feed(true, "user:")),
        ] {
            assert_eq!(refused, Err(FeedRefusal::NothingToRestart));
        }
    }

    #[test]
    fn a_topic_has_redis_keys_also_after_its_feed_is_deleted() {
        let prefixes = |it: Directory| ["r", "e"].map(|topic| it.fed_redis_prefix(topic));
        assert_eq!(prefixes(directory()), [Some(Bytes::from("user:")), None]);
        assert_eq!(
            prefixes(directory().delete_feed(1).unwrap().delete_feed(2).unwrap()),
            [Some(Bytes::new()), None]
        );
    }

    #[test]
    fn a_restore_forgets_a_deferred_compaction() {
        let deferring = directory().defer_compaction(9).unwrap();
        let (restored, _) = deferring.restored(&[], &root());
        assert_eq!([deferring, restored].map(|it| it.deferred_compaction()), [9, 0]);
    }

    #[test]
    fn a_restore_stops_all_feeds() {
        let (restored, _) = directory().restored(&[], &root());
        assert!(live(&restored).is_empty() && restored.feeds_version() > 1 << 40);
    }
}
