//! The Redis keyspace as a source of change feeds. Each shard keeps a feed's changes in an [outbox](quorate_redis::capture).
//!
//! What must never live here: a topic, or reading a clock, a socket, a file or randomness. The simulator runs this crate.
//!
//! Open first: this file, then `json.rs`.

mod json;

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_catalog::feeds::FeedEntry;
use quorate_changes::{Answering, ChangePage, ChangeRecord, ChangeSource, Interruption, Lag, Rest};
use quorate_duties::LocalNode;
use quorate_multiraft::directory::Directory;
use quorate_redis::capture::{Capture, Change, Effect, Glance, Page, Wanted, Write};
use quorate_redis::{Command, Reply, Slot, SlotRange};
use quorate_redis_duties::SlotsClient;

const PAGE_BYTES: u64 = 1 << 20;
/// The pause before a shard is asked again. It doubles while the leader is of an earlier version, which holds no poll.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(80);
/// How often a shard is asked to remove expired keys in steps, and how often to take a configuration.
const TICKS_MAX: usize = 256;
const TRIES_MAX: usize = 50;

struct Outboxes;

impl ChangeSource for Outboxes {
    fn shards(&self, directory: &Directory) -> Vec<u16> {
        shards_of(directory).iter().map(|slots| slots.first.number()).collect()
    }

    fn subscribe<'a>(
        &self,
        node: &'a LocalNode,
        directory: &'a Directory,
        version: u64,
        feeds: &[&FeedEntry],
    ) -> Answering<'a, ()> {
        let feeds: Vec<Wanted> = feeds.iter().map(|feed| wanted(feed)).collect();
        Box::pin(async move {
            let mut shards = Vec::new();
            for slots in shards_of(directory) {
                shards.push(configure_slots(node, slots, version, &feeds));
            }
            join_all(shards).await.into_iter().collect()
        })
    }

    fn read<'a>(&self, node: &'a LocalNode, shard: u16, feed: u64) -> Answering<'a, ChangePage> {
        Box::pin(async move { change_page(read(node, slot(shard)?, feed, PAGE_BYTES).await?) })
    }

    fn acknowledge<'a>(
        &self,
        node: &'a LocalNode,
        shard: u16,
        feed: u64,
        below: u64,
    ) -> Answering<'a, ()> {
        Box::pin(async move {
            let shard = slot(shard)?;
            let command = Capture::Advance { shard, feed, delivered: below };
            SlotsClient(node).command(shard, command.into()).await?;
            Ok(())
        })
    }

    fn await_changes<'a>(&self, node: &'a LocalNode, shard: u16, feed: u64) -> Answering<'a, ()> {
        let is_idle = |page: Page| page.outbox.is_some_and(|it| it.is_idle());
        Box::pin(async move {
            let (shard, mut pause) = (slot(shard)?, PAUSE_MIN);
            loop {
                match SlotsClient(node)
                    .command(shard, Glance::AtNews.at(shard, feed).into())
                    .await?
                {
                    Reply::Missing => {}
                    reply if Page::from_reply(&reply).is_some_and(is_idle) => {
                        pause = PAUSE_MAX.min(2 * pause);
                        node.sleep(pause).await;
                    }
                    _ => return Ok(()),
                }
            }
        })
    }

    fn lag<'a>(&self, node: &'a LocalNode, feed: u64, is_linearizable: bool) -> Answering<'a, Lag> {
        Box::pin(async move {
            let mut shards = Vec::new();
            for slots in shards_of(&node.cluster(false).await?.directory) {
                shards.push(inspect_slots(node, slots, feed, is_linearizable));
            }
            let pages: Result<Vec<_>, _> = join_all(shards).await.into_iter().collect();
            lag_of(pages?.concat())
        })
    }

    fn render(&self, feed: u64, change: Bytes) -> Option<ChangeRecord> {
        let change = Change::read(change)?;
        let key = match &change.effect {
            Effect::Write(Write { key, .. }) | Effect::Delete { key, .. } => Some(key.clone()),
            Effect::Flush { .. } | Effect::Swap { .. } => None,
        };
        Some(ChangeRecord { key, value: json::change(feed, &change), time_ms: change.at.0 })
    }
}

/// Makes the Redis keyspace the source of a node's feeds.
pub fn register(node: &LocalNode) {
    quorate_changes::register(node, &Outboxes);
}

async fn read(
    node: &LocalNode,
    shard: Slot,
    feed: u64,
    bytes_max: u64,
) -> Result<Page, Interruption> {
    ask_for_page(node, Capture::Read { shard, feed, bytes_max }).await
}

async fn ask_for_page(node: &LocalNode, command: Capture) -> Result<Page, Interruption> {
    let shard = command.shard();
    let failed = |why: &str| Interruption::Retry(format!("the shard of slot {shard}: {why}"));
    let reply = SlotsClient(node).command(shard, command.into()).await;
    Page::from_reply(&reply.map_err(|it| failed(&it.to_string()))?)
        .ok_or_else(|| failed("it is being split"))
}

/// Each shard says where it ends, because it may have been split.
async fn configure_slots(
    node: &LocalNode,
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
    node: &LocalNode,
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

fn change_page(Page { slots, outbox, changes, .. }: Page) -> Result<ChangePage, Interruption> {
    let SlotRange { first, last } = slots;
    let lost =
        || Interruption::Stop(format!("the shard with slots {first}-{last} has lost its changes"));
    let outbox = outbox.ok_or_else(lost)?;
    let end = outbox.first + changes.len() as u64;
    let rest = if end < outbox.next || outbox.owes_contents() {
        Rest::More
    } else if outbox.has_overflowed {
        Rest::Overflow
    } else {
        Rest::Nothing
    };
    Ok(ChangePage {
        slots: first.number()..=last.number(),
        first: outbox.first,
        changes,
        rest,
        has_predecessor: outbox.has_predecessor,
        reaches_split: end >= outbox.split_at,
    })
}

fn lag_of(pages: Vec<Page>) -> Result<Lag, Interruption> {
    let mut lag = Lag::default();
    for page in pages {
        let outbox = page.outbox.ok_or(Interruption::Ended)?;
        // The rest of a large value counts: a lag of 0 means that the topic is complete.
        let owed = u64::from(outbox.owes_contents());
        lag.changes += outbox.next.saturating_sub(outbox.first) + owed;
        lag.bytes = lag.bytes.max(outbox.bytes);
        lag.has_overflowed |= outbox.has_overflowed;
        lag.is_copying |= outbox.is_scanning();
    }
    Ok(lag)
}

fn wanted(feed: &FeedEntry) -> Wanted {
    Wanted {
        id: feed.id,
        prefix: feed.prefix.clone(),
        bytes_max: feed.backlog_max,
        has_contents: feed.has_contents,
        may_begin: feed.start.is_none(),
    }
}

fn slot(shard: u16) -> Result<Slot, Interruption> {
    Slot::new(shard).ok_or_else(|| Interruption::Retry(format!("there is no slot {shard}")))
}

fn shards_of(directory: &Directory) -> Vec<SlotRange> {
    let slots = directory.shards().iter().map(|shard| shard.slots());
    slots.filter_map(|it| SlotRange::new(Slot::new(*it.start())?, Slot::new(*it.end())?)).collect()
}
