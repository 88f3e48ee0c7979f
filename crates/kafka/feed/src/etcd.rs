//! The relay of a feed of etcd's keys. The history is its backlog, with shards or without.
//!
//! All records have one source. A second cursor of the first partition is the feed's *floor*: every partition is complete up to
//! there. A relay begins at the floor, and no compaction passes it.
//!
//! | position | of |
//! |---|---|
//! | 1, key | a key of the contents, which are read at the feed's first revision |
//! | 2, revision, number | a change. Those of one revision are numbered in the order of their keys. |

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{StableSort, UnixMillis};
use quorate_kafka_catalog::FeedEntry;
use quorate_kafka_keyspace::KafkaClient;
use quorate_kv::request::{KeyRange, KeyValue, Query, RangeEnd, RangeRequest, Response, Revision};
use quorate_kv::store::{Changes, Portion};
use quorate_kv::watch::{History, Known, Wanted};
use quorate_root::error::Error;

use crate::delivery::{FeedRecord, FeedWriter, LiveFeed};
use crate::{Interruption, access, json};

const RECORDS: u32 = 0;
const FLOOR: u32 = 1;
const CONTENTS: u8 = 1;
const CHANGES: u8 = 2;

const PAGE_BYTES: usize = 1 << 20;
const PORTION: Portion = Portion { changes: 8_192, bytes: PAGE_BYTES };
/// The most keys in a page of the contents. A read cannot be limited in bytes, so pages begin small and at most double.
const PAGE_KEYS_MAX: usize = 512;
/// The pause of a relay that has caught up, so that changes share their entries; and the same after changes of other keys only.
const PAUSE: Duration = Duration::from_millis(5);
const PAUSE_AFTER_OTHERS: Duration = Duration::from_millis(100);

/// A feed's writers.
struct Relay<'a> {
    node: &'a KafkaClient,
    feed: &'a FeedEntry,
    records: FeedWriter,
    floor: FeedWriter,
}

/// Delivers until something goes wrong.
pub(crate) async fn run(node: &KafkaClient, feed: &FeedEntry) -> Result<Infallible, Interruption> {
    let start = feed.start.ok_or(Interruption::Ended)?;
    let (records, floor) = (FeedWriter::new(feed, RECORDS), FeedWriter::new(feed, FLOOR));
    let mut relay = Relay { node, feed, records, floor };
    // In this order, because another relay may be raising the floor.
    let compacted = node.status().await?.compact_revision;
    let floor = relay.floor.mark(&LiveFeed::of(node, feed.id).await?, &Bytes::new()).await?;
    let done = revision_at(&floor);
    if done.unwrap_or(start) < compacted.0 {
        let why = format!(
            "the history was compacted up to revision {}, before it was delivered",
            compacted.0
        );
        return Err(Interruption::Stop(why));
    }
    if done.is_none() && feed.has_contents {
        relay.deliver_contents(Revision(start), floor).await?;
    }
    relay.deliver_changes(Revision(done.unwrap_or(start))).await
}

/// The revision up to which a feed has delivered, or an earlier one; none before it has delivered its contents.
///
/// # Errors
/// If the feed has ended, or its first partition does not answer.
pub(crate) async fn delivered(node: &KafkaClient, feed: u64) -> Result<Option<i64>, Interruption> {
    let target = LiveFeed::of(node, feed).await?;
    let without_contents = target.feed.start.filter(|_| !target.feed.has_contents);
    Ok(revision_at(&target.peek(FLOOR).await?).or(without_contents))
}

/// The keys that begin with a prefix.
pub(crate) fn with_prefix(prefix: &Bytes) -> KeyRange {
    let end = prefix.iter().rposition(|byte| *byte < u8::MAX).map_or(RangeEnd::Unbounded, |last| {
        RangeEnd::Before([&prefix[..last], &[prefix[last] + 1]].concat().into())
    });
    // No key is empty, and a read must name one.
    KeyRange { start: prefix.clone().max(Bytes::from_static(&[0])), end }
}

impl Relay<'_> {
    async fn deliver_contents(
        &mut self,
        start: Revision,
        mut floor: Bytes,
    ) -> Result<(), Interruption> {
        let (feed, mut limit) = (self.feed.id, 8);
        loop {
            let mut range = with_prefix(&self.feed.prefix);
            if let [CONTENTS, last @ ..] = &floor[..] {
                range.start = [last, &[0]].concat().into();
            }
            let request = RangeRequest {
                limit,
                revision: Some(start),
                skips_count: true,
                ..RangeRequest::of(range)
            };
            let (_, Response::Range(page)) = self.node.query(Query::Range(request), false).await?
            else {
                return Err(Interruption::Retry(
                    "the node has answered a read with something else".into(),
                ));
            };
            let bytes: usize = page.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
            let last = page.kvs.last().filter(|_| page.kvs.len() >= limit);
            floor = last.map_or_else(|| position(start, u64::MAX), position_in_contents);
            let is_last = last.is_none();
            let time = self.node.cluster_time();
            let records = self.node.run_blocking(move || {
                let render = |kv: &KeyValue| {
                    record(kv, position_in_contents(kv), json::etcd_contents(feed, kv), time)
                };
                page.kvs.iter().map(render).collect::<Vec<_>>()
            });
            self.deliver(&records.await?, &floor).await?;
            if is_last {
                return Ok(());
            }
            limit = (limit * PAGE_BYTES / bytes.max(1)).clamp(1, PAGE_KEYS_MAX.min(2 * limit));
        }
    }

    async fn deliver_changes(&mut self, mut done: Revision) -> Result<Infallible, Interruption> {
        let mut known = None;
        loop {
            let history = self.node.history(known).await?;
            let now = history.now;
            known = Some(Known { revision: done, auth: history.auth.version() });
            if now <= done {
                continue;
            }
            if history.compacted > done {
                return Err(Interruption::Retry("another node has delivered meanwhile".into()));
            }
            let (feed, time) = (self.feed.clone(), self.node.cluster_time());
            let (records, upto) =
                self.node.run_blocking(move || read(&history, &feed, done.next(), time)).await??;
            self.deliver(&records, &position(upto, u64::MAX)).await?;
            done = upto;
            known = known.map(|known| Known { revision: done, ..known });
            if done >= now {
                self.node.sleep(if records.is_empty() { PAUSE_AFTER_OTHERS } else { PAUSE }).await;
            }
        }
    }

    async fn deliver(&mut self, records: &[FeedRecord], floor: &Bytes) -> Result<(), Interruption> {
        if !records.is_empty() && self.feed.creator.is_some() {
            access::check(self.node, self.feed, &access::may_read_etcd).await?;
        }
        let target = LiveFeed::of(self.node, self.feed.id).await?;
        if self.node.mutants().has("raises_the_floor_before_delivery") {
            self.floor.mark(&target, floor).await?;
        }
        self.records.write(&target, records).await?;
        self.floor.mark(&target, floor).await.map(|_| ())
    }
}

/// The records of some whole revisions, and the last of those.
fn read(
    history: &History,
    feed: &FeedEntry,
    from: Revision,
    time: UnixMillis,
) -> Result<(Vec<FeedRecord>, Revision), Interruption> {
    let (hull, holds) = (|| with_prefix(&feed.prefix), |key: &Bytes| key.starts_with(&feed.prefix));
    let wanted = Wanted::new(&hull, &holds);
    let Changes { mut events, upto } =
        history.read_wanted(from, history.now, PORTION, false, wanted).map_err(Error::from)?;
    // This order depends neither on the replica nor on the shards.
    events.stable_sort_by(|one, other| {
        (one.kv.mod_revision, &one.kv.key).cmp(&(other.kv.mod_revision, &other.kv.key))
    });
    let revisions = events.chunk_by(|one, other| one.kv.mod_revision == other.kv.mod_revision);
    let records = revisions.flat_map(|events| (0..).zip(events)).map(|(number, event)| {
        let value = json::etcd_change(feed.id, &event.kv, event.is_deletion);
        record(&event.kv, position(event.kv.mod_revision, number), value, time)
    });
    Ok((records.collect(), upto))
}

/// The history has no times, so a record has that of its delivery.
fn record(kv: &KeyValue, position: Bytes, value: Vec<u8>, time: UnixMillis) -> FeedRecord {
    FeedRecord { position, key: Some(kv.key.clone()), value, time_ms: time.0 }
}

fn position_in_contents(kv: &KeyValue) -> Bytes {
    [&[CONTENTS][..], &kv.key].concat().into()
}

fn position(revision: Revision, number: u64) -> Bytes {
    [&[CHANGES][..], &revision.0.to_be_bytes(), &number.to_be_bytes()].concat().into()
}

fn revision_at(position: &[u8]) -> Option<i64> {
    position.strip_prefix(&[CHANGES])?.first_chunk().copied().map(i64::from_be_bytes)
}
