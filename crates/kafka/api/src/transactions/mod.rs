//! Transactions. `quorate-kafka-groups` has their rules. These handlers translate, and bring verdicts to the participants.
//!
//! Any broker takes any transactional id's requests, and the node forwards them.

mod admin;
mod tickets;

use std::time::Duration;

use quorate_frontend::clock;
use quorate_kafka_groups::transactions::{
    EPOCH_MAX, End, Ending, Enlist, Init, Participant, Producer, Ticket,
};
use quorate_kafka_groups::{Command, Reply, Request};
use quorate_kafka_keyspace::{CatalogTopic, TopicCatalog};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopicResult,
    EndTxnRequest, EndTxnResponse, InitProducerIdRequest,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::access::{Operation, Resource};
use crate::closed;
use crate::context::Context;
use crate::groups::send;
use crate::offsets::{has_all, partition};
pub(crate) use admin::{describe_producers, describe_transactions, list_transactions};
pub(crate) use tickets::{Tickets, begins_at_zero, ticket_for_offsets};

/// For how long a request waits for a transaction to end. Clients would pause much longer before they ask again.
const PATIENCE: Duration = Duration::from_secs(2);
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The first version of EndTxn after which the producer has a new epoch.
const NEW_EPOCH_VERSION: i16 = 5;

/// Fences the earlier producers of a transactional id, and ends their transaction.
pub(crate) async fn init(
    cx: &Context,
    id: &str,
    request: &InitProducerIdRequest,
) -> Result<Producer, ErrorCode> {
    let expected =
        Some(producer(request.producer_id, request.producer_epoch)).filter(|it| it.id != -1);
    let timeout_ms = request.transaction_timeout_ms.try_into().unwrap_or(0);
    let init = Init { timeout_ms, expected, spare_id: spare_id(cx).await? };
    let deadline = Instant::now() + PATIENCE;
    loop {
        match ask(cx, id, Command::Init(init)).await.map_err(|code| as_known(cx, 4, code))? {
            Reply::Producer(producer) => return Ok(producer),
            Reply::Ending(ending)
                if timeout_at(deadline, complete(cx, &ending)).await == Ok(true) => {}
            _ => return Err(ErrorCode::CONCURRENT_TRANSACTIONS),
        }
    }
}

/// Adds all partitions or none.
pub(crate) async fn add_partitions(
    cx: &Context,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let AddPartitionsToTxnRequest { transactional_id: id, producer_id, producer_epoch, topics } =
        request;
    let is_known = |it: &TopicCatalog| {
        topics.iter().all(|topic| has_all(it, &topic.name, topic.partitions.iter().copied()))
            && !topics.iter().any(|topic| closed::is_closed(it, &topic.name))
    };
    let (catalog, permission) = (cx.catalog_that(is_known).await, cx.check_producer(Some(&id)));
    let find = |name: &str, index: i32| {
        permission
            .and_then(|()| writable(cx, &catalog, name, index))
            .map(|it| participant(it, index))
    };
    let found: Vec<_> = topics
        .iter()
        .flat_map(|it| it.partitions.iter().map(|index| find(&it.name, *index)))
        .collect();
    let outcome = match found.iter().cloned().collect() {
        Ok(all) if permission.is_ok() => {
            let ticket = enlist(cx, &id, producer(producer_id, producer_epoch), all, true).await;
            ticket.err().map_or(ErrorCode::NONE, |code| as_known(cx, 2, code))
        }
        _ => ErrorCode::OPERATION_NOT_ATTEMPTED,
    };
    let (mut codes, mut response) = (
        found.into_iter().map(|it| it.err().unwrap_or(outcome)),
        AddPartitionsToTxnResponse::default(),
    );
    for topic in topics {
        let results =
            topic.partitions.into_iter().zip(&mut codes).map(|(partition_index, code)| {
                cx.count(code);
                AddPartitionsToTxnPartitionResult { partition_index, partition_error_code: code }
            });
        let results_by_partition = results.collect();
        response
            .results_by_topic
            .push(AddPartitionsToTxnTopicResult { name: topic.name, results_by_partition });
    }
    response
}

pub(crate) async fn add_offsets(
    cx: &Context,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let AddOffsetsToTxnRequest { transactional_id: id, producer_id, producer_epoch, group_id } =
        &request;
    let added = async {
        cx.check_producer(Some(id))?;
        cx.check(Operation::Read, Resource::Group(group_id))?;
        let participants = vec![Participant::of_group(group_id)];
        enlist(cx, id, producer(*producer_id, *producer_epoch), participants, true).await
    };
    let error_code = added.await.err().map_or(ErrorCode::NONE, |code| as_known(cx, 2, code));
    cx.count(error_code);
    AddOffsetsToTxnResponse { error_code, ..Default::default() }
}

pub(crate) async fn end(cx: &Context, request: EndTxnRequest) -> EndTxnResponse {
    let entry = cx.audit("EndTxn", &request.transactional_id);
    let response = match decide(cx, &request).await {
        Ok(Producer { id, epoch }) => {
            let producer_epoch = epoch.try_into().unwrap_or(i16::MAX);
            EndTxnResponse { producer_id: id, producer_epoch, ..Default::default() }
        }
        Err(code) => EndTxnResponse { error_code: as_known(cx, 2, code), ..Default::default() },
    };
    cx.count(response.error_code);
    // After this code the transaction may have ended.
    if response.error_code != ErrorCode::COORDINATOR_NOT_AVAILABLE {
        entry.finish(response.error_code);
    }
    response
}

/// Returns the producer of the next transaction.
async fn decide(cx: &Context, request: &EndTxnRequest) -> Result<Producer, ErrorCode> {
    cx.check_producer(Some(&request.transactional_id))?;
    let producer = producer(request.producer_id, request.producer_epoch);
    let raises_epoch = cx.version >= NEW_EPOCH_VERSION;
    let spare_id =
        if raises_epoch && producer.epoch >= EPOCH_MAX { Some(spare_id(cx).await?) } else { None };
    let end = End { producer, commits: request.committed, raises_epoch, spare_id };
    match ask(cx, &request.transactional_id, Command::End(end)).await? {
        Reply::Producer(next) => Ok(next),
        Reply::Ending(ending) => {
            // The verdict stands, whatever comes of this. With the markers in place, consumers see the records after the reply.
            drop(timeout(PATIENCE, cx.node().finish_transaction(&ending)).await);
            Ok(ending.next)
        }
        _ => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}

/// Returns whether the transaction is complete.
async fn complete(cx: &Context, ending: &Ending) -> bool {
    let Ok(completion) = cx.node().finish_transaction(ending).await else { return false };
    completion.await == Ok(Reply::Done(()))
}

/// Adds participants to a producer's transaction, or only checks that it has them.
async fn enlist(
    cx: &Context,
    id: &str,
    producer: Producer,
    participants: Vec<Participant>,
    adds: bool,
) -> Result<Ticket, ErrorCode> {
    let enlist = Enlist { producer, participants, time_ms: clock::now().0 };
    match ask(cx, id, if adds { Command::Enlist(enlist) } else { Command::Verify(enlist) }).await? {
        Reply::Ticket(ticket) => Ok(ticket),
        _ => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}

/// Has a transactional id's coordinator execute a command. While that refuses it for now, it is asked again.
async fn ask(cx: &Context, id: &str, command: Command) -> Result<Reply, ErrorCode> {
    let (request, deadline, mut pause) =
        (Request::new(id, command), Instant::now() + PATIENCE, PAUSE_MIN);
    loop {
        match send(cx, request.clone()).await {
            Err(ErrorCode::CONCURRENT_TRANSACTIONS) if Instant::now() < deadline => {
                sleep(pause).await
            }
            answer => return answer,
        }
        pause = PAUSE_MAX.min(2 * pause);
    }
}

/// A producer id that was never used.
pub(crate) async fn spare_id(cx: &Context) -> Result<i64, ErrorCode> {
    cx.node().new_producer_id().await.map_err(|_| ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
}

/// The topic, if the connection may write to this partition of it.
fn writable<'a>(
    cx: &Context,
    catalog: &'a TopicCatalog,
    name: &str,
    index: i32,
) -> Result<&'a CatalogTopic, ErrorCode> {
    cx.check(Operation::Write, Resource::Topic(name))?;
    let (topic, _) = partition(catalog, name, index)?;
    closed::check(topic).map_err(|it| it.code)?;
    Ok(topic)
}

fn participant(topic: &CatalogTopic, index: i32) -> Participant {
    Participant { serial: topic.serial, index: index.unsigned_abs(), topic: topic.name.clone() }
}

fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id, epoch: epoch.into() }
}

/// The code for a client, given the first version of its request that knows `PRODUCER_FENCED`.
fn as_known(cx: &Context, fenced_version: i16, code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::PRODUCER_FENCED if cx.version < fenced_version => {
            ErrorCode::INVALID_PRODUCER_EPOCH
        }
        code => code,
    }
}
