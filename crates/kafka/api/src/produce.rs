//! Produce and InitProducerId. A batch is replicated and synced whatever `acks` says.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_frontend::memory::Reservation;
use quorate_kafka_groups::transactions::{Producer, Ticket};
use quorate_kafka_keyspace::{CatalogTopic, Failure, KafkaClient, KafkaShard, TopicCatalog};
use quorate_kafka_log::{Command, Refusal, Reply};
use quorate_kafka_wire::batch::{
    self, BatchError, BatchHeader, Compression, Rejected, Rules, Validated,
};
use quorate_kafka_wire::messages::{
    BatchIndexAndErrorMessage, InitProducerIdRequest, InitProducerIdResponse, PartitionProduceData,
    PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceResponse,
};
use quorate_kafka_wire::{ErrorCode, Message};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{spawn_blocking, yield_now};
use tokio::time::{Instant, timeout_at};

use crate::access::{Operation, Resource};
use crate::apis::{Replying, items};
use crate::audit::Entry;
use crate::backpressure::Appending;
use crate::closed;
use crate::configs::rules::{TopicRules, beyond_majority};
use crate::context::{self, Context, deadline};
use crate::errors::{self, Close, Refused};
use crate::first_sequences::BatchPlace;
use crate::leader_hints::{self, needs_hint};
use crate::offsets::{has_all, partition};
use crate::sizes::{BatchLimit, USUAL_BATCH_BYTES_MAX};
use crate::transactions::{self, Tickets};

/// So much is checked on the connection's thread at a time, which is an event loop's too. It takes about a millisecond.
const INLINE_BYTES_MAX: usize = 1 << 20;
/// The first version whose clients know that consumers may lack zstd.
const ZSTD_VERSION: i16 = 7;
/// The value of `acks` to which `min.insync.replicas` applies.
const ACKS_ALL: i16 = -1;
/// About the memory that a response takes for each bad record that it names.
const NAMED_RECORD_BYTES: usize = 256;

/// The batches of a request by topic, while their partitions have yet to answer.
pub(crate) struct SentBatches {
    topics: Vec<(String, Vec<Append>)>,
    catalog: Arc<TopicCatalog>,
    deadline: Instant,
}

/// One batch of a request.
struct Append {
    index: i32,
    place: Option<BatchPlace>,
    sent: Result<(Appending, Option<SecondAttempt>), Rejection>,
    entry: Entry,
}

/// What a batch is sent again with if it is its producer's first. See [`first_sequences`](crate::first_sequences).
struct SecondAttempt {
    batch: Bytes,
    ticket: Option<Ticket>,
    awaited: Option<usize>,
}

/// Why a batch was not sent to its partition.
enum Rejection {
    Refused(Refused),
    Batch(Rejected),
}

/// The memory for a batch that has grown in its topic's compression. The request's own reservation covers only the sent bytes.
struct Growth {
    _memory: Reservation,
    /// While the pool has no room, the batch keeps its turn to decompress. That bounds the overdraft. A wait for room could
    /// block, because the requests that fill the pool may all need more.
    _turn: Option<OwnedSemaphorePermit>,
}

impl<T: Into<Refused>> From<T> for Rejection {
    fn from(refused: T) -> Self {
        Rejection::Refused(refused.into())
    }
}

pub(crate) async fn begin(cx: Context, body: Bytes) -> Result<Replying, Close> {
    let request = ProduceRequest::decode(body, cx.version)?;
    cx.admit_items(items(&request.topic_data, |topic| topic.partition_data.len()))?;
    let acks = request.acks;
    let sent = send_all(&cx, request).await;
    Ok(Box::pin(async move {
        let mut response = ProduceResponse::default();
        sent.finish(&cx, &mut response).await;
        reply(cx, acks, response).await
    }))
}

/// Checks the batches of a request, and sends them to their partitions in order.
pub(crate) async fn send_all(cx: &Context, request: ProduceRequest) -> SentBatches {
    let ProduceRequest { transactional_id, acks, timeout_ms, topic_data } = request;
    let refusal = match (acks, transactional_id.as_deref()) {
        (-1..=1, None) => None,
        (-1..=1, id) => cx.check_producer(id).err(),
        _ => Some(ErrorCode::INVALID_REQUIRED_ACKS),
    };
    let is_known = |catalog: &TopicCatalog| {
        let mut topics = topic_data.iter();
        topics.all(|it| has_all(catalog, &it.name, it.partition_data.iter().map(|it| it.index)))
            && !topic_data.iter().any(|it| closed::is_closed(catalog, &it.name))
    };
    let catalog = cx.catalog_that(is_known).await;
    let tickets = match transactional_id.filter(|_| refusal.is_none()) {
        Some(id) => Some(Tickets::get(cx, &catalog, &id, &topic_data).await),
        None => None,
    };
    let (mut topics, mut checked_bytes) = (Vec::new(), 0);
    for topic in topic_data {
        let mut appends = Vec::new();
        for data in topic.partition_data {
            if checked_bytes > INLINE_BYTES_MAX {
                checked_bytes = 0;
                yield_now().await;
            }
            checked_bytes += data.records.as_ref().map_or(0, Bytes::len);
            let (index, entry) = (data.index, cx.audit("Produce", &topic.name));
            let place = data.records.as_ref().and_then(|it| BatchPlace::of(&topic.name, index, it));
            let sent = match refusal {
                Some(code) => Err(code.into()),
                None => send(cx, &catalog, &topic.name, data, acks, tickets.as_ref()).await,
            };
            appends.push(Append { index, place, sent, entry });
        }
        topics.push((topic.name, appends));
    }
    SentBatches { topics, catalog, deadline: deadline(timeout_ms) }
}

impl SentBatches {
    /// Awaits the partitions, and adds their answers to a response.
    pub(crate) async fn finish(self, cx: &Context, response: &mut ProduceResponse) {
        for (name, appends) in self.topics {
            let mut partition_responses = Vec::with_capacity(appends.len());
            for append in appends {
                partition_responses
                    .push(finish(cx, (&self.catalog, &name), append, self.deadline).await);
            }
            response.responses.push(TopicProduceResponse { name, partition_responses });
        }
    }
}

/// Encodes the response, if the producer wants one.
pub(crate) async fn reply(
    cx: Context,
    acks: i16,
    mut response: ProduceResponse,
) -> Result<Option<context::Reply>, Close> {
    if acks != 0 {
        if has_moved_partition(&response) {
            Box::pin(leader_hints::add_to_produce(&cx, &mut response)).await;
        }
        cx.report_throttle(&mut response);
        return cx.reply(&response);
    }
    // A closed connection is the only way to make such a producer read the metadata again.
    let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let error = partitions.map(|it| it.error_code).find(|code| code.is_error());
    error.map_or(Ok(None), |code| Err(Close::Unacknowledged(code)))
}

fn has_moved_partition(response: &ProduceResponse) -> bool {
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    partitions.any(|it| needs_hint(it.error_code))
}

async fn send(
    cx: &Context,
    catalog: &TopicCatalog,
    name: &str,
    data: PartitionProduceData,
    acks: i16,
    tickets: Option<&Tickets>,
) -> Result<(Appending, Option<SecondAttempt>), Rejection> {
    cx.check(Operation::Write, Resource::Topic(name))?;
    let (topic, shard) = partition(catalog, name, data.index)?;
    closed::check(topic)?;
    cx.sample_load(name, data.index);
    let batch = data.records.unwrap_or_default();
    let mut rules = TopicRules::of(&topic.settings);
    if rules.batch.batch_bytes_max > USUAL_BATCH_BYTES_MAX {
        let limit = BatchLimit::of(cx, catalog);
        limit.check(batch.len())?;
        rules.batch = limit.bound(rules.batch);
    }
    let awaited = match acks {
        ACKS_ALL => awaited_replicas(catalog, topic, shard, rules.replicas_min)?,
        _ => None,
    };
    let (Validated { header, bytes }, growth) = validate(cx, batch, rules.batch).await?;
    topic.traffic.produced_bytes.fetch_add(bytes.len() as u64, Relaxed);
    let command = match tickets {
        _ if !header.is_transactional() => Command::Append(bytes),
        None => return Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED.into()),
        Some(tickets) => Command::AppendInTransaction {
            batch: bytes,
            ticket: tickets.of(shard.group, &header)?,
            begins_at_zero: transactions::begins_at_zero(cx),
        },
    };
    let again = match &command {
        _ if header.base_sequence <= 0 || !catalog.takes_any_first_sequence() => None,
        Command::Append(batch) => Some((batch.clone(), None)),
        Command::AppendInTransaction { batch, ticket, begins_at_zero: false } => {
            Some((batch.clone(), Some(*ticket)))
        }
        _ => None,
    };
    let again = again.map(|(batch, ticket)| SecondAttempt { batch, ticket, awaited });
    let permit = cx.session.await_append(shard, header.size_bytes).await;
    let sent = cx.node().command_partition(shard, command);
    if awaited.is_none() && growth.is_none() {
        return Ok((permit.follow(sent, |reply| ready(Ok(reply))), again));
    }
    let (node, shard) = (cx.node().clone(), shard.clone());
    let await_replicas = move |reply| async move {
        drop(growth);
        replicated(&node, &shard, awaited, reply).await
    };
    Ok((permit.follow(sent, await_replicas), again))
}

impl Append {
    /// Waits for the partition's last word. `shard` is only called for a second attempt.
    async fn outcome<'a>(
        cx: &Context,
        (appending, again): (Appending, Option<SecondAttempt>),
        place: Option<BatchPlace>,
        shard: impl FnOnce() -> Option<&'a KafkaShard>,
    ) -> Result<Reply, Failure> {
        let reply = appending.await?;
        if matches!(reply, Reply::Refused(Refusal::OutOfOrderSequenceNumber))
            && place.is_some_and(|it| !cx.session.failed_batches.precede(it))
            && let Some((SecondAttempt { batch, ticket, awaited }, shard)) = again.zip(shard())
        {
            let appending =
                cx.node().command_partition(shard, Command::AppendAnywhere(batch, ticket));
            return Box::pin(async move {
                replicated(cx.node(), shard, awaited, appending.await?).await
            })
            .await;
        }
        Ok(reply)
    }
}

/// Gives the reply to a write once the `awaited` number of replicas hold the write.
pub(crate) async fn replicated(
    node: &KafkaClient,
    shard: &KafkaShard,
    awaited: Option<usize>,
    reply: Reply,
) -> Result<Reply, Failure> {
    if let Some(count) = awaited.filter(|_| !matches!(reply, Reply::Refused(_))) {
        // The batch is committed, so no error may say that it was not written.
        node.command_partition(shard, Command::AwaitReplicas(count))
            .await
            .map_err(|_| Failure::Unknown)?;
    }
    Ok(reply)
}

/// How many replicas a write waits for; none if a majority is enough. It fails if fewer replicas are up.
pub(crate) fn awaited_replicas(
    catalog: &TopicCatalog,
    topic: &CatalogTopic,
    shard: &KafkaShard,
    replicas_min: usize,
) -> Result<Option<usize>, Refused> {
    let wanted =
        if shard.assigned.is_empty() { topic.replicas as usize } else { shard.assigned.len() };
    let Some(count) = beyond_majority(replicas_min, shard.replicas.len().min(wanted)) else {
        return Ok(None);
    };
    let settled = shard.replicas.iter().filter(|node| !shard.joining.contains(node));
    let up = settled.clone().filter(|node| !catalog.directory().is_unavailable(**node)).count();
    if up >= count.min(settled.count()) {
        return Ok(Some(count));
    }
    let why = format!("min.insync.replicas asks for {count} replicas, and only {up} are up");
    Err(Refused::new(ErrorCode::NOT_ENOUGH_REPLICAS, why))
}

/// Checks a batch, and gives it the topic's compression. A codec never runs on the connection's thread.
async fn validate(
    cx: &Context,
    batch: Bytes,
    rules: Rules,
) -> Result<(Validated, Option<Growth>), Rejection> {
    let sent = BatchHeader::parse(&batch).and_then(|it| it.compression()).unwrap_or_default();
    if cx.version < ZSTD_VERSION && sent == Compression::Zstd {
        return Err(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE.into());
    }
    let (sent_bytes, stored) = (batch.len(), rules.compression.unwrap_or(sent));
    if sent_bytes <= INLINE_BYTES_MAX && sent == Compression::None && stored == sent {
        return Ok((batch::validate(batch, rules).map_err(|it| reject(cx, it))?, None));
    }
    let turn = Arc::clone(&cx.session.service.decompressions).acquire_owned().await.ok();
    // The thread holds the turn, because it goes on when the client hangs up.
    let checking = spawn_blocking(move || (batch::validate(batch, rules), turn));
    let (checked, turn) = checking.await.map_err(|_| ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    let valid = checked.map_err(|it| reject(cx, it))?;
    let growth = (valid.bytes.len() > sent_bytes).then(|| {
        // The records are copied into an entry of the log.
        let bytes = 2 * valid.bytes.len() - sent_bytes;
        let mut memory = cx.session.service.request_memory.reservation();
        let has_room = memory.grow_to(bytes).is_ok();
        memory.force(bytes);
        Growth { _memory: memory, _turn: turn.filter(|_| !has_room) }
    });
    Ok((valid, growth))
}

/// Reserves memory for the response to name the bad records. While memory is short, it names only the first.
fn reject(cx: &Context, mut rejected: Rejected) -> Rejection {
    let mut memory = cx.reply_memory();
    let bytes = memory.bytes() + rejected.records.len() * NAMED_RECORD_BYTES;
    if !memory.grow_if_ample(bytes) {
        rejected.records.truncate(1);
        rejected.records.shrink_to_fit();
    }
    Rejection::Batch(rejected)
}

async fn finish(
    cx: &Context,
    (catalog, topic): (&TopicCatalog, &str),
    append: Append,
    deadline: Instant,
) -> PartitionProduceResponse {
    let Append { index, place, sent, entry } = append;
    let mut response = PartitionProduceResponse { index, ..Default::default() };
    let shard = || partition(catalog, topic, index).ok().map(|(_, shard)| shard);
    let refused = match sent {
        Ok(sent) => match timeout_at(deadline, Append::outcome(cx, sent, place, shard)).await {
            Ok(Ok(Reply::Appended { base_offset, append_time_ms, start_offset })) => {
                response.base_offset = base_offset;
                response.log_append_time_ms = append_time_ms;
                response.log_start_offset = start_offset;
                None
            }
            Ok(Ok(Reply::Refused(refusal))) => Some(errors::of_refusal(refusal).into()),
            Ok(Err(failure)) => Some(Refused::of_write(failure)),
            Ok(Ok(_)) | Err(_) => Some(ErrorCode::REQUEST_TIMED_OUT.into()),
        },
        Err(Rejection::Refused(refused)) => Some(refused),
        Err(Rejection::Batch(Rejected { error, records })) => {
            let named = |(batch_index, fault)| BatchIndexAndErrorMessage {
                batch_index,
                batch_index_error_message: Some(BatchError::Record(batch_index, fault).to_string()),
            };
            response.record_errors = records.into_iter().map(named).collect();
            Some(Refused::new(error.code(), error.to_string()))
        }
    };
    if let Some(place) = place {
        cx.session.failed_batches.note(place, refused.is_some());
    }
    (response.error_code, response.error_message) = cx.report(refused);
    entry.finish(response.error_code);
    response
}

/// Without a transactional id, a producer that names its old id gets a new one too, as in Kafka.
pub(crate) async fn init_producer_id(
    cx: &Context,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let transactional_id = request.transactional_id.as_deref();
    let id = match transactional_id {
        _ if let Err(code) = cx.check_producer(transactional_id) => Err(code),
        _ if (request.producer_id == -1) != (request.producer_epoch == -1) => {
            Err(ErrorCode::INVALID_REQUEST)
        }
        Some(id) => transactions::init(cx, id, &request).await,
        None => transactions::spare_id(cx).await.map(|id| Producer { id, epoch: 0 }),
    };
    match id {
        Ok(Producer { id, epoch }) => InitProducerIdResponse {
            producer_id: id,
            producer_epoch: epoch as i16,
            ..Default::default()
        },
        Err(error_code) => {
            cx.count(error_code);
            InitProducerIdResponse { error_code, producer_epoch: -1, ..Default::default() }
        }
    }
}
