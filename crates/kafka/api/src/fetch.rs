//! Fetch, with long polling. `fetch/sessions.rs` shortens requests and responses, and `fetch/zones.rs` chooses the replica.

mod sessions;
mod zones;

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{Either, join_all, ready, select_all};
use quorate_core::{SortedMap, SortedSet};
use quorate_frontend::memory::SMALL_BYTES;
use quorate_kafka_catalog::FeedDirectory;
use quorate_kafka_keyspace::{KafkaShard, TopicCatalog};
use quorate_kafka_log::{Aborted, Command, Records, Reply, Request};
use quorate_kafka_wire::messages::{
    AbortedTransaction, FetchPartition, FetchRequest, FetchResponse, FetchTopic,
    FetchableTopicResponse, PartitionData,
};
use quorate_kafka_wire::{ErrorCode, Uuid};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::access::{Operation, Resource};
use crate::apis::items;
use crate::context::Context;
use crate::errors::Close;
use crate::leader_hints::{LeaderHints, needs_hint};
use crate::offsets::{READ_COMMITTED, off_loop, partition, reply_to_read, unreadable};
use crate::service::Service;
use sessions::{FetchSession, SessionOwner};
use zones::{ConsumerZone, Referrals};

/// The most records in one response, unless its first batch is larger.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
const WAIT_MS_MAX: i32 = 60_000;
/// A node keeps each wait until its timeout, even after the client has left. So a long poll is split into short waits.
const WAIT_STEP: Duration = Duration::from_secs(1);
/// The pause before a fetch looks again, if the node lacks the room for a wait or the memory for records.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
/// How long a fetch waits for memory before it is answered without records. Clients give up after 30 s.
const RECORDS_WITHIN: Duration = Duration::from_secs(5);
const TOPIC_IDS_VERSION: i16 = 13;
const LEADER_HINTS_VERSION: i16 = 16;

/// What a connection keeps between its fetches, of which one runs at a time. The pool of subscriptions counts its memory.
pub(crate) struct ConnectionFetches {
    session: Option<FetchSession>,
    referrals: Referrals,
}

/// One partition of a request.
struct Wanted<'a> {
    topic: &'a FetchTopic,
    partition: &'a FetchPartition,
    shard: Result<&'a KafkaShard, ErrorCode>,
}

/// What a partition has.
struct Found {
    start_offset: i64,
    end_offset: i64,
    records: Records,
    /// The broker that the consumer is sent to in place of the records.
    follower: Option<i32>,
}

impl Found {
    /// Whether the records may come from a feed that a catalog does not know yet.
    fn has_feed_after(&self, catalog: &TopicCatalog) -> bool {
        self.records.latest_feed() > catalog.directory().feeds_version()
    }
}

impl ConnectionFetches {
    pub(crate) fn new(service: &Service) -> Self {
        let memory = service.node.memory().subscriptions.reservation();
        ConnectionFetches { session: None, referrals: Referrals::new(memory) }
    }
}

pub(crate) async fn fetch(cx: &Context, mut request: FetchRequest) -> Result<FetchResponse, Close> {
    let service = &cx.session.service;
    let user = cx.session.user_name();
    let owner = SessionOwner { user, has_topic_ids: cx.version >= TOPIC_IDS_VERSION };
    let pool = &service.node.memory().subscriptions;
    let completed =
        FetchSession::complete(&mut cx.session.fetches().session, &mut request, owner, pool);
    let is_in_session = match completed {
        Ok(is_in_session) => is_in_session,
        Err(error_code) => {
            cx.count(error_code);
            return Ok(FetchResponse { error_code, ..Default::default() });
        }
    };
    if request.session_epoch > 0 {
        service.fetch_metrics.incremental.fetch_add(1, Relaxed);
        cx.admit_items(items(&request.topics, |it| it.partitions.len()))?;
    }
    let mut response = fetch_partitions(cx, request).await?;
    if is_in_session && let Some(session) = &mut cx.session.fetches().session {
        session.shorten(&mut response);
    }
    Ok(response)
}

/// Answers a request that names all of its partitions.
async fn fetch_partitions(cx: &Context, request: FetchRequest) -> Result<FetchResponse, Close> {
    let wait_ms = request.max_wait_ms.clamp(0, WAIT_MS_MAX);
    let deadline = Instant::now() + Duration::from_millis(wait_ms as u64);
    let is_known = |catalog: &TopicCatalog| {
        request
            .topics
            .iter()
            .all(|topic| topic.partitions.iter().all(|it| shard(cx, catalog, topic, it).is_ok()))
    };
    let catalog = cx.catalog_that(is_known).await;
    let checked_at = cx.session.service.users.version();
    let wanted = wanted(cx, &catalog, &request);
    let bytes_max = cx.within_quota(bytes(request.max_bytes)).min(response_bytes_max(cx));
    let is_committed = request.isolation_level == READ_COMMITTED;
    let zone = ConsumerZone::of(cx, &catalog, &request.rack_id);
    let is_in_zone = zone.is_some_and(|it| it.is_here());
    let found = loop {
        let mut found = find(cx, &wanted, is_committed, is_in_zone).await;
        if !is_in_zone && let Some(zone) = zone {
            zone.refer(&wanted, &mut found).await;
        }
        // Access may have ended during a wait, and the records may be from after that.
        cx.session.confirm().await?;
        let has_new_feed = found.iter().flatten().any(|it| it.has_feed_after(&catalog))
            && cx.session.is_guarded_by_redis();
        if has_new_feed {
            confirm_feeds(cx, &catalog, &wanted, &mut found).await;
        }
        if cx.session.service.users.version() != checked_at {
            withhold(cx, &catalog, &wanted, &mut found);
        }
        let available = found.iter().flatten().map(|it| it.records.bytes() as usize);
        let is_due = available.sum::<usize>() >= bytes(request.min_bytes).min(bytes_max.max(1))
            || found.is_empty()
            || found.iter().any(|it| !matches!(it, Ok(Found { follower: None, .. })));
        if is_due || !wait(cx, &wanted, &found, deadline).await {
            break found;
        }
    };

    let mut response = FetchResponse::default();
    let (mut places, mut taken) = (SortedMap::new(), 0);
    let (mut has_memory, mut is_sent_back) = (true, false);
    let mut hints = LeaderHints::new(cx, &catalog, misdirected(&wanted, &found)).await;
    // The order of the request decides who gets the bytes: clients and sessions rotate it, so that no partition starves.
    for (Wanted { topic, partition, shard }, found) in wanted.iter().zip(found) {
        let limit = bytes(partition.partition_max_bytes).min(bytes_max.saturating_sub(taken));
        let mut data = PartitionData { partition_index: partition.partition, ..Default::default() };
        data.aborted_transactions = is_committed.then(Vec::new);
        if let (Ok(shard), Err(code)) = (shard, &found)
            && needs_hint(*code)
        {
            if cx.version >= LEADER_HINTS_VERSION {
                data.current_leader = hints.hint(shard).unwrap_or_default();
            }
            let leader = hints.leader(shard, cx.known_epoch(partition.current_leader_epoch));
            if *code == ErrorCode::NOT_LEADER_OR_FOLLOWER
                && let Some(broker) = zone.and_then(|it| it.way_back(shard, leader))
            {
                (data.preferred_read_replica, is_sent_back) = (broker, true);
            }
        }
        match read(cx, found, (limit, taken, has_memory), &mut data).await {
            Ok(fits) => has_memory &= fits,
            Err(code) => data.error_code = code,
        }
        cx.count(data.error_code);
        taken += data
            .records
            .as_ref()
            .map_or(0, |it| count_fetched(cx, &catalog, topic, partition.partition, it));
        let place = *places.entry(key(topic)).or_insert_with(|| {
            let (topic, topic_id) = (topic.topic.clone(), topic.topic_id);
            response.responses.push(FetchableTopicResponse { topic, topic_id, partitions: vec![] });
            response.responses.len() - 1
        });
        response.responses[place].partitions.push(data);
    }
    cx.charge_fetched(taken);
    if is_in_zone {
        cx.session.service.fetch_metrics.same_zone_bytes.fetch_add(taken as u64, Relaxed);
    }
    response.node_endpoints = hints.endpoints;
    // During an election two replicas may name each other, and clients follow them without a pause.
    if (!has_memory || is_sent_back) && taken == 0 {
        sleep_until(deadline.min(Instant::now() + BUSY_PAUSE)).await;
    }
    Ok(response)
}

/// The partitions for which the client knows a wrong leader or epoch.
fn misdirected<'a>(
    wanted: &[Wanted<'a>],
    found: &[Result<Found, ErrorCode>],
) -> Vec<&'a KafkaShard> {
    let refused =
        wanted.iter().zip(found).filter(|(_, it)| matches!(it, Err(code) if needs_hint(*code)));
    refused.filter_map(|(wanted, _)| wanted.shard.ok()).collect()
}

/// Asks root about the feeds that a catalog lacks, because their records may need the Redis password. If root does not answer,
/// or the topic is gone, the consumer must ask again.
async fn confirm_feeds(
    cx: &Context,
    catalog: &TopicCatalog,
    wanted: &[Wanted<'_>],
    found: &mut [Result<Found, ErrorCode>],
) {
    let confirmed = cx.confirmed_catalog().await;
    for (wanted, found) in wanted.iter().zip(found) {
        if found.as_ref().is_ok_and(|it| it.has_feed_after(catalog)) {
            let now = confirmed.as_deref().map(|it| shard(cx, it, wanted.topic, wanted.partition));
            match now {
                Some(Ok(now)) if wanted.shard.is_ok_and(|it| it.group == now.group) => {}
                Some(Err(code)) => *found = Err(code),
                _ => *found = Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            }
        }
    }
}

/// Replaces what was found in the partitions that the connection may not read any more.
fn withhold(
    cx: &Context,
    catalog: &TopicCatalog,
    wanted: &[Wanted<'_>],
    found: &mut [Result<Found, ErrorCode>],
) {
    for (wanted, found) in wanted.iter().zip(found) {
        if let Err(code) = shard(cx, catalog, wanted.topic, wanted.partition) {
            *found = Err(code);
        }
    }
}

/// The partitions of a request in its order, each once.
fn wanted<'a>(
    cx: &Context,
    catalog: &'a TopicCatalog,
    request: &'a FetchRequest,
) -> Vec<Wanted<'a>> {
    let (mut seen, mut wanted) = (SortedSet::new(), Vec::new());
    for topic in &request.topics {
        for partition in &topic.partitions {
            if seen.insert((partition.partition, key(topic))) {
                let shard = shard(cx, catalog, topic, partition);
                wanted.push(Wanted { topic, partition, shard });
            }
        }
    }
    wanted
}

fn shard<'a>(
    cx: &Context,
    catalog: &'a TopicCatalog,
    topic: &FetchTopic,
    wanted: &FetchPartition,
) -> Result<&'a KafkaShard, ErrorCode> {
    if cx.version < TOPIC_IDS_VERSION {
        cx.check(Operation::Read, Resource::Topic(&topic.topic))?;
        return partition(catalog, &topic.topic, wanted.partition).map(|(_, shard)| shard);
    }
    let topic = catalog.topic_with_id(topic.topic_id.0).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
    cx.check(Operation::Read, Resource::Topic(&topic.name))?;
    topic.partition(wanted.partition).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

/// Asks all partitions together. Most answer in one request to their event loop, and the others are then asked singly.
async fn find(
    cx: &Context,
    wanted: &[Wanted<'_>],
    is_committed: bool,
    allows_follower: bool,
) -> Vec<Result<Found, ErrorCode>> {
    let command = |partition: &FetchPartition| Command::Fetch {
        offset: partition.fetch_offset,
        bytes_max: bytes(partition.partition_max_bytes).min(response_bytes_max(cx)) as u32,
        leader_epoch: cx.known_epoch(partition.current_leader_epoch),
        allows_follower,
    };
    let mut by_loop = SortedMap::<_, Vec<_>>::new();
    for Wanted { partition, shard, .. } in wanted {
        if let Ok(shard) = shard {
            by_loop.entry(shard.event_loop).or_default().push((shard.group, command(partition)));
        }
    }
    let ask = |(event_loop, fetches)| {
        cx.node().ask_partitions(event_loop, Request::Peek(fetches)).map(move |reply| match reply {
            Ok(Reply::Peeked(replies)) => (event_loop, replies.into_iter()),
            _ => (event_loop, Vec::new().into_iter()),
        })
    };
    let mut peeked = SortedMap::from_iter(join_all(by_loop.into_iter().map(ask)).await);
    let mut asked = Vec::with_capacity(wanted.len());
    for Wanted { partition, shard, .. } in wanted {
        asked.push(shard.map(|shard| {
            match peeked.get_mut(&shard.event_loop).and_then(Iterator::next).flatten() {
                Some(reply) => Either::Left(ready(Ok(reply))),
                None => Either::Right(cx.read_partition(shard, command(partition))),
            }
        }));
    }
    let mut found = Vec::with_capacity(asked.len());
    for reply in asked {
        found.push(match reply_to_read(reply).await {
            Ok(Reply::Fetched { start_offset, end_offset, records }) => {
                let records = if is_committed { records.stable() } else { records };
                Ok(Found { start_offset, end_offset, records, follower: None })
            }
            Ok(_) => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
            Err(code) => Err(code),
        });
    }
    found
}

/// Waits until a partition may have changed. False if the deadline has come first.
async fn wait(
    cx: &Context,
    wanted: &[Wanted<'_>],
    found: &[Result<Found, ErrorCode>],
    deadline: Instant,
) -> bool {
    let timeout = deadline.saturating_duration_since(Instant::now()).min(WAIT_STEP);
    let mut by_loop = SortedMap::<_, Vec<_>>::new();
    for (wanted, found) in wanted.iter().zip(found) {
        if let (Ok(shard), Ok(found)) = (wanted.shard, found) {
            by_loop.entry(shard.event_loop).or_default().push((shard.group, found.end_offset));
        }
    }
    if timeout.is_zero() || by_loop.is_empty() {
        return false;
    }
    // A journal wakes no fetch.
    if wanted.iter().any(|it| it.shard.is_ok_and(|shard| shard.journal.is_some())) {
        tokio::time::sleep(timeout.min(crate::offsets_topic::POLL_INTERVAL)).await;
        return true;
    }
    let mut waits = Vec::new();
    for (event_loop, ends) in by_loop {
        waits.push(Box::pin(cx.node().ask_partitions(event_loop, Request::Wait { ends, timeout })));
    }
    let Ok((outcome, ..)) = timeout_at(deadline, select_all(waits)).await else { return false };
    if outcome.is_err() {
        sleep_until(deadline.min(Instant::now() + BUSY_PAUSE)).await;
    }
    true
}

/// Fills in a partition's offsets, and up to `limit` bytes of its records. `taken` bytes are in the response already; if none,
/// the first batch is read whatever its size. False if the node lacks the memory for the records.
async fn read(
    cx: &Context,
    found: Result<Found, ErrorCode>,
    (limit, taken, may_wait): (usize, usize, bool),
    data: &mut PartitionData,
) -> Result<bool, ErrorCode> {
    let Found { start_offset, end_offset, records, follower } = found?;
    let (is_first, is_committed) = (taken == 0, data.aborted_transactions.is_some());
    let stable_offset = records.stable_offset();
    let mut fits = true;
    if let Some(broker) = follower {
        data.preferred_read_replica = broker;
    } else if !records.is_empty() && (is_first || limit > 0) {
        let read = read_reserved(cx, records, (limit, taken, may_wait), is_committed).await?;
        fits = read.is_some();
        if let Some((bytes, aborted)) = read {
            cx.reply_memory().force(memory_for(taken + bytes.len()));
            if let Some(all) = data.aborted_transactions.as_mut() {
                all.extend(aborted.into_iter().map(
                    |Aborted { producer_id, first_offset, .. }| AbortedTransaction {
                        producer_id,
                        first_offset,
                    },
                ));
            }
            data.records = Some(bytes);
        }
    }
    (data.high_watermark, data.last_stable_offset) = (end_offset, stable_offset);
    data.log_start_offset = start_offset;
    Ok(fits)
}

/// The records for [`read`], with the aborted transactions among them; none if the node lacks the memory.
async fn read_reserved(
    cx: &Context,
    records: Records,
    (limit, taken, may_wait): (usize, usize, bool),
    is_committed: bool,
) -> Result<Option<(Bytes, Vec<Aborted>)>, ErrorCode> {
    let read = move |records: &Records, at_least_one: bool| match is_committed {
        true => records.read_committed(limit, at_least_one),
        false => records.read(limit, at_least_one).map(|bytes| (bytes, Vec::new())),
    };
    if !reserve(cx, taken + limit.min(records.bytes() as usize), taken == 0 && may_wait).await {
        return Ok(None);
    }
    let is_in_memory = records.is_in_memory();
    let within_limit = move || (read(&records, false), records);
    let (found, records) =
        if is_in_memory { within_limit() } else { off_loop(cx, within_limit).await? };
    let found = found.map_err(|error| unreadable(cx, &error))?;
    if taken > 0 || !found.0.is_empty() {
        return Ok(Some(found));
    }
    // Two fetches that each need the whole pool would wait for each other's earlier reservation.
    drop(found);
    cx.reply_memory().shrink_to(0);
    // The first batch is beyond the limit, and may have 100 MiB. So it gets its memory before it is read.
    let (length, records) = off_loop(cx, move || (records.first_batch_bytes(), records)).await?;
    let length = length.map_err(|error| unreadable(cx, &error))?;
    if !reserve(cx, length, may_wait).await {
        return Ok(None);
    }
    let found = off_loop(cx, move || read(&records, true)).await?;
    found.map(Some).map_err(|error| unreadable(cx, &error))
}

/// Reserves for so many bytes of records in all. Only a fetch without records may wait, so no two wait for each other.
async fn reserve(cx: &Context, bytes: usize, may_wait: bool) -> bool {
    let bytes = memory_for(bytes);
    if bytes == 0 || !may_wait {
        return cx.reply_memory().grow_to(bytes).is_ok();
    }
    let empty = cx.session.service.reply_memory.reservation();
    let mut memory = std::mem::replace(&mut *cx.reply_memory(), empty);
    // A batch that was accepted must be readable, however small the pool is.
    let bytes = bytes.min(memory.pool().bytes());
    let fits = memory.wait_for(bytes, RECORDS_WITHIN).await.is_ok();
    *cx.reply_memory() = memory;
    fits
}

/// Records are in memory twice while the response is encoded.
fn memory_for(record_bytes: usize) -> usize {
    if record_bytes > SMALL_BYTES { 2 * record_bytes } else { 0 }
}

/// A node with little memory gives shorter responses, so that several consumers are served at a time.
fn response_bytes_max(cx: &Context) -> usize {
    RESPONSE_BYTES_MAX.min(cx.session.service.reply_memory.bytes() / 16)
}

/// Adds records to the metrics of their topic, and returns their size.
fn count_fetched(
    cx: &Context,
    catalog: &TopicCatalog,
    topic: &FetchTopic,
    partition: i32,
    records: &Bytes,
) -> usize {
    if let Some(known) =
        catalog.topic_with_id(topic.topic_id.0).or_else(|| catalog.topic(&topic.topic))
    {
        known.traffic.fetched_bytes.fetch_add(records.len() as u64, Relaxed);
        if !records.is_empty() {
            cx.sample_load(&known.name, partition);
        }
    }
    records.len()
}

/// A request names a topic by one of the two, and the other is empty.
fn key(topic: &FetchTopic) -> (&str, Uuid) {
    (&topic.topic, topic.topic_id)
}

fn bytes(count: i32) -> usize {
    count.max(0) as usize
}
