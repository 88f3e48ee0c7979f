//! The relay of a feed of Redis keys. It reads a [`ChangeSource`], with a task for each shard.
//!
//! A split leaves the earlier changes of the new shard's keys in the old shard. So the new shard waits until it is
//! *cleared*: the shard before it is cleared itself, and has delivered all from before its last split. That shard is the old one,
//! or was split off later than the new one.
//!
//! A shard merges only when it has delivered all. A later shard may begin with the same slot, so the relay then starts over.
//!
//! The task of an idle shard waits in a long poll. Its reply only says when to read again.

use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quorate_changes::{ChangePage, ChangeRecord, ChangeSource, Rest};
use quorate_core::{GroupId, SortedMap, SortedSet, lock};
use quorate_duties::until;
use quorate_kafka_catalog::{FeedDirectory, FeedEntry};
use quorate_kafka_keyspace::KafkaClient;
use quorate_multiraft::directory::{Directory, ShardEntry};
use quorate_tls::LogThrottle;
use tokio::sync::{Notify, Semaphore};

use crate::delivery::{FeedRecord, FeedWriter, LiveFeed};
use crate::relay::{RETRY_AFTER, report_retry};
use crate::{Interruption, RedisCheck, access};

/// How many shards of a feed have a page in memory at a time.
const PAGES_MAX: usize = 32;
/// The pause of a shard that has caught up, so that changes share their entries. It doubles while a shard is not cleared.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(80);
/// How often a relay looks for new shards.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// What the tasks of a feed share.
struct Relay<'a> {
    node: &'a KafkaClient,
    source: &'static dyn ChangeSource,
    feed: &'a FeedEntry,
    may_read: &'a RedisCheck,
    throttle: &'a LogThrottle,
    cleared: Mutex<SortedSet<u16>>,
    pages: Semaphore,
    /// Ends the polls when there is a new shard. The old one must read again to clear it.
    has_split: Notify,
}

/// What one round has found.
enum Round {
    NotCleared,
    Idle,
    CaughtUp,
    Behind,
}

/// Delivers until the feed must stop.
pub(crate) async fn run(
    node: &KafkaClient,
    feed: &FeedEntry,
    may_read: &RedisCheck,
    throttle: &LogThrottle,
) -> Result<Infallible, Interruption> {
    let source = quorate_changes::source(node)?;
    loop {
        let (cleared, pages, has_split) =
            (Mutex::default(), Semaphore::new(PAGES_MAX), Notify::new());
        Relay { node, source, feed, may_read, throttle, cleared, pages, has_split }
            .follow_all()
            .await?;
    }
}

/// Gives all shards the feeds of a directory.
pub(crate) async fn configure(
    node: &KafkaClient,
    directory: &Directory,
) -> Result<(), Interruption> {
    let feeds = directory.feeds().map(|(_, feed)| feed).filter(|it| it.is_redis && it.is_live());
    let feeds: Vec<_> = feeds.collect();
    quorate_changes::source(node)?
        .subscribe(node, directory, directory.feeds_version(), &feeds)
        .await
}

impl Relay<'_> {
    /// Delivers the changes of all shards, until one of them is gone.
    async fn follow_all(&self) -> Result<(), Interruption> {
        let (mut known, mut tasks) = (SortedMap::new(), FuturesUnordered::new());
        loop {
            let directory = self.node.cluster(false).await?.directory;
            if known.iter().any(|(shard, group)| group_at(&directory, *shard) != *group) {
                return Ok(());
            }
            for shard in self.source.shards(&directory) {
                let group = group_at(&directory, shard);
                if known.insert(shard, group).is_none() {
                    self.has_split.notify_waiters();
                    tasks.push(self.follow(shard, group));
                }
            }
            if let Some(end) = self.node.timeout(LOOK_EVERY, tasks.next()).await {
                return Err(end.unwrap_or(Interruption::Ended));
            }
        }
    }

    /// Delivers the changes of one shard. Other shards go on while it fails.
    async fn follow(&self, shard: u16, group: Option<GroupId>) -> Interruption {
        let (mut writer, mut pause) = (FeedWriter::new(self.feed, shard.into()), PAUSE_MIN);
        loop {
            let split = self.has_split.notified();
            pause = match self.round((shard, group), &mut writer).await {
                Ok(Round::Behind) => continue,
                Ok(Round::CaughtUp) => PAUSE_MIN,
                Ok(Round::Idle) if !self.node.mutants().has("reads_idle_shards") => {
                    let poll = self.source.await_changes(self.node, shard, self.feed.id);
                    match until(split, poll).await {
                        Some(Ok(())) | None => continue,
                        // The next round says what is wrong.
                        Some(Err(_)) => PAUSE_MAX,
                    }
                }
                Ok(Round::Idle | Round::NotCleared) => PAUSE_MAX.min(2 * pause),
                Err(Interruption::Retry(why)) => {
                    report_retry(self.throttle, self.feed.id, &why);
                    RETRY_AFTER
                }
                Err(end) => return end,
            };
            self.node.sleep(pause).await;
        }
    }

    async fn round(
        &self,
        (shard, group): (u16, Option<GroupId>),
        writer: &mut FeedWriter,
    ) -> Result<Round, Interruption> {
        let (source, feed, _permit) = (self.source, self.feed.id, self.pages.acquire().await);
        let ChangePage { slots, first: number, changes, rest, has_predecessor, reaches_split } =
            source.read(self.node, shard, feed).await?;
        let (first, last) = slots.into_inner();
        if first != shard || (has_predecessor && !self.is_cleared(shard)) {
            return Ok(Round::NotCleared);
        }
        // The page may be of a later shard than the one that was cleared.
        if has_predecessor
            && !changes.is_empty()
            && group_at(&self.node.cluster(true).await?.directory, shard) != group
        {
            return Ok(Round::NotCleared);
        }
        let delivered = number + changes.len() as u64;
        if !changes.is_empty() {
            let records =
                self.node.run_blocking(move || render(source, feed, number, changes)).await??;
            access::check(self.node, self.feed, &**self.may_read).await?;
            let written = writer.write(&LiveFeed::of(self.node, feed).await?, &records).await;
            if !self.node.mutants().has("drops_changes_before_delivery") {
                written?;
            }
        }
        if rest == Rest::Overflow {
            let bound = self.feed.backlog_max;
            return Err(Interruption::Stop(format!(
                "the backlog of slots {first}-{last} has passed its bound of {bound} bytes"
            )));
        }
        if reaches_split {
            lock(&self.cleared).extend(last.checked_add(1));
        }
        if delivered == number && rest == Rest::Nothing {
            return Ok(Round::Idle);
        }
        source.acknowledge(self.node, shard, feed, delivered).await?;
        Ok(if rest == Rest::More { Round::Behind } else { Round::CaughtUp })
    }

    fn is_cleared(&self, shard: u16) -> bool {
        lock(&self.cleared).contains(&shard)
            || self.node.mutants().has("delivers_a_new_shard_early")
    }
}

fn group_at(directory: &Directory, slot: u16) -> Option<GroupId> {
    directory.shard_of(slot).map(ShardEntry::group)
}

/// The records for the changes from a number on.
fn render(
    source: &dyn ChangeSource,
    feed: u64,
    first: u64,
    changes: Vec<Bytes>,
) -> Result<Vec<FeedRecord>, Interruption> {
    let record = |(number, change): (u64, Bytes)| {
        let unknown =
            || Interruption::Retry("this version does not know a change; upgrade this node".into());
        let ChangeRecord { key, value, time_ms } =
            source.render(feed, change).ok_or_else(unknown)?;
        let position = Bytes::copy_from_slice(&number.to_be_bytes());
        Ok(FeedRecord { position, key, value, time_ms })
    };
    (first..).zip(changes).map(record).collect()
}
