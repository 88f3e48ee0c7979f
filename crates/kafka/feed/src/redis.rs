//! The relay of a feed of Redis keys. Each shard is a source, named by its first slot, and has a task of its own.
//!
//! A split leaves the earlier changes of the new shard's keys in the outbox of the old one. So the new shard waits until it is
//! *cleared*: the shard before it is cleared itself, and has delivered all from before its last split. That shard is the old one,
//! or was split off later than the new one.
//!
//! The task of an idle shard waits in a long poll. Its reply only says when to read again.

use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use quorate_core::{SortedSet, lock};
use quorate_duties::until;
use quorate_kafka_catalog::{FeedDirectory, FeedEntry};
use quorate_kafka_keyspace::KafkaClient;
use quorate_multiraft::directory::Directory;
use quorate_redis::capture::{Capture, Change, Effect, Glance, Page, Wanted, Write};
use quorate_redis::{Command, Reply, Slot, SlotRange};
use quorate_redis_duties::SlotsClient;
use quorate_tls::LogThrottle;
use tokio::sync::{Notify, Semaphore};

use crate::delivery::{FeedRecord, FeedWriter, LiveFeed};
use crate::relay::{RETRY_AFTER, report_retry};
use crate::{Interruption, RedisCheck, access, json};

const PAGE_BYTES: u64 = 1 << 20;
/// How many shards of a feed have a page in memory at a time.
const PAGES_MAX: usize = 32;
/// The pause of a shard that has caught up, so that changes share their entries. It doubles while a shard must be
/// asked again and again: it is not cleared, or its leader is of an earlier version, which holds no poll.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(80);
/// How often a relay looks for new shards.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How often a shard is asked to remove expired keys in steps, and how often to take a configuration.
const TICKS_MAX: usize = 256;
const TRIES_MAX: usize = 50;

/// What the tasks of a feed share.
struct Relay<'a> {
    node: &'a KafkaClient,
    feed: &'a FeedEntry,
    may_read: &'a RedisCheck,
    throttle: &'a LogThrottle,
    cleared: Mutex<SortedSet<Slot>>,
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
    let (cleared, pages) = (Mutex::default(), Semaphore::new(PAGES_MAX));
    let relay = Relay { node, feed, may_read, throttle, cleared, pages, has_split: Notify::new() };
    let (mut known, mut tasks) = (SortedSet::new(), FuturesUnordered::new());
    loop {
        for slots in shards_of(&node.cluster(false).await?.directory) {
            if known.insert(slots.first) {
                relay.has_split.notify_waiters();
                tasks.push(relay.follow(slots.first));
            }
        }
        if let Some(end) = node.timeout(LOOK_EVERY, tasks.next()).await {
            return Err(end.unwrap_or(Interruption::Ended));
        }
    }
}

/// Gives all shards the feeds of a directory.
pub(crate) async fn configure(
    node: &KafkaClient,
    directory: &Directory,
) -> Result<(), Interruption> {
    let (feeds, version) = (wanted(directory), directory.feeds_version());
    let mut shards = Vec::new();
    for slots in shards_of(directory) {
        shards.push(configure_slots(node, slots, version, &feeds));
    }
    join_all(shards).await.into_iter().collect()
}

/// The state of a feed in each shard: linearizably, or without waking an idle one.
///
/// # Errors
/// If a shard does not answer.
pub(crate) async fn inspect(
    node: &KafkaClient,
    feed: u64,
    is_linearizable: bool,
) -> Result<Vec<Page>, Interruption> {
    let mut shards = Vec::new();
    for slots in shards_of(&node.cluster(false).await?.directory) {
        shards.push(inspect_slots(node, slots, feed, is_linearizable));
    }
    let pages: Result<Vec<_>, _> = join_all(shards).await.into_iter().collect();
    Ok(pages?.concat())
}

impl Relay<'_> {
    /// Delivers the changes of one shard. Other shards go on while it fails.
    async fn follow(&self, shard: Slot) -> Interruption {
        let (mut writer, mut pause) =
            (FeedWriter::new(self.feed, shard.number().into()), PAUSE_MIN);
        loop {
            let split = self.has_split.notified();
            pause = match self.round(shard, &mut writer).await {
                Ok(Round::Behind) => continue,
                Ok(Round::CaughtUp) => PAUSE_MIN,
                Ok(Round::Idle) if !self.node.mutants().has("reads_idle_shards") => {
                    match until(split, self.await_work(shard)).await {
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

    /// Returns when a shard may have work.
    async fn await_work(&self, shard: Slot) -> Result<(), Interruption> {
        let is_idle = |page: Page| page.outbox.is_some_and(|it| it.is_idle());
        let mut pause = PAUSE_MIN;
        loop {
            match SlotsClient(self.node)
                .command(shard, Glance::AtNews.at(shard, self.feed.id).into())
                .await?
            {
                Reply::Missing => {}
                reply if Page::from_reply(&reply).is_some_and(is_idle) => {
                    pause = PAUSE_MAX.min(2 * pause);
                    self.node.sleep(pause).await;
                }
                _ => return Ok(()),
            }
        }
    }

    async fn round(&self, shard: Slot, writer: &mut FeedWriter) -> Result<Round, Interruption> {
        let (feed, _permit) = (self.feed.id, self.pages.acquire().await);
        let Page { slots, outbox, changes, .. } = read(self.node, shard, feed, PAGE_BYTES).await?;
        let SlotRange { first, last } = slots;
        let lost = || {
            Interruption::Stop(format!("the shard with slots {first}-{last} has lost its changes"))
        };
        let outbox = outbox.ok_or_else(lost)?;
        if first != shard || (outbox.has_predecessor && !self.is_cleared(shard)) {
            return Ok(Round::NotCleared);
        }
        let (number, delivered) = (outbox.first, outbox.first + changes.len() as u64);
        if !changes.is_empty() {
            let records = self.node.run_blocking(move || render(feed, number, &changes)).await??;
            access::check(self.node, self.feed, &**self.may_read).await?;
            let written = writer.write(&LiveFeed::of(self.node, feed).await?, &records).await;
            if !self.node.mutants().has("drops_changes_before_delivery") {
                written?;
            }
        }
        if outbox.has_overflowed && delivered == outbox.next {
            let bound = self.feed.backlog_max;
            return Err(Interruption::Stop(format!(
                "the backlog of slots {first}-{last} has passed its bound of {bound} bytes"
            )));
        }
        if delivered >= outbox.split_at {
            lock(&self.cleared).extend(last.next());
        }
        if delivered == number && !outbox.owes_contents() {
            return Ok(Round::Idle);
        }
        SlotsClient(self.node)
            .command(shard, Capture::Advance { shard, feed, delivered }.into())
            .await?;
        Ok(if delivered < outbox.next || outbox.owes_contents() {
            Round::Behind
        } else {
            Round::CaughtUp
        })
    }

    fn is_cleared(&self, shard: Slot) -> bool {
        lock(&self.cleared).contains(&shard)
            || self.node.mutants().has("delivers_a_new_shard_early")
    }
}

async fn read(
    node: &KafkaClient,
    shard: Slot,
    feed: u64,
    bytes_max: u64,
) -> Result<Page, Interruption> {
    ask_for_page(node, Capture::Read { shard, feed, bytes_max }).await
}

async fn ask_for_page(node: &KafkaClient, command: Capture) -> Result<Page, Interruption> {
    let shard = command.shard();
    let failed = |why: &str| Interruption::Retry(format!("the shard of slot {shard}: {why}"));
    let reply = SlotsClient(node).command(shard, command.into()).await;
    Page::from_reply(&reply.map_err(|it| failed(&it.to_string()))?)
        .ok_or_else(|| failed("it is being split"))
}

/// The records for the changes from a number on.
fn render(feed: u64, first: u64, changes: &[Bytes]) -> Result<Vec<FeedRecord>, Interruption> {
    let record = |(number, change): (u64, Bytes)| {
        let unknown =
            || Interruption::Retry("this version does not know a change; upgrade this node".into());
        let change = Change::read(change).ok_or_else(unknown)?;
        let key = match &change.effect {
            Effect::Write(Write { key, .. }) | Effect::Delete { key, .. } => Some(key.clone()),
            Effect::Flush { .. } | Effect::Swap { .. } => None,
        };
        let position = Bytes::copy_from_slice(&number.to_be_bytes());
        Ok(FeedRecord {
            position,
            key,
            value: json::redis_change(feed, &change),
            time_ms: change.at.0,
        })
    };
    (first..).zip(changes.iter().cloned()).map(record).collect()
}

fn wanted(directory: &Directory) -> Vec<Wanted> {
    let feeds = directory.feeds().map(|(_, feed)| feed).filter(|it| it.is_redis && it.is_live());
    let wanted = |feed: &FeedEntry| Wanted {
        id: feed.id,
        prefix: feed.prefix.clone(),
        bytes_max: feed.backlog_max,
        has_contents: feed.has_contents,
        may_begin: feed.start.is_none(),
    };
    feeds.map(wanted).collect()
}

/// Each shard says where it ends, because it may have been split.
async fn configure_slots(
    node: &KafkaClient,
    slots: SlotRange,
    version: u64,
    feeds: &[Wanted],
) -> Result<(), Interruption> {
    let mut shard = slots.first;
    for _ in 0..TRIES_MAX {
        for _ in 0..TICKS_MAX {
            if feeds.is_empty() || !read(node, shard, 0, 0).await?.has_expired_keys {
                break;
            }
            SlotsClient(node).command(shard, Command::Tick).await?;
        }
        let command = Capture::Configure { shard, version, feeds: feeds.to_vec() };
        let Reply::Integer(last) = SlotsClient(node).command(shard, command.into()).await? else {
            node.sleep(PAUSE_MIN).await;
            continue;
        };
        match u16::try_from(last).ok().and_then(Slot::new).and_then(Slot::next) {
            Some(next) if next <= slots.last => shard = next,
            _ => return Ok(()),
        }
    }
    Err(Interruption::Retry(format!("the shard of slot {shard} is busy with transactions")))
}

async fn inspect_slots(
    node: &KafkaClient,
    slots: SlotRange,
    feed: u64,
    is_linearizable: bool,
) -> Result<Vec<Page>, Interruption> {
    let (mut pages, mut next) = (Vec::new(), Some(slots.first));
    while let Some(shard) = next.filter(|it| *it <= slots.last) {
        let page = match is_linearizable {
            true => read(node, shard, feed, 0).await?,
            false => ask_for_page(node, Glance::Now.at(shard, feed)).await?,
        };
        next = page.slots.last.next();
        pages.push(page);
    }
    Ok(pages)
}

fn shards_of(directory: &Directory) -> Vec<SlotRange> {
    let slots = directory.shards().iter().map(|shard| shard.slots());
    slots.filter_map(|it| SlotRange::new(Slot::new(*it.start())?, Slot::new(*it.end())?)).collect()
}
