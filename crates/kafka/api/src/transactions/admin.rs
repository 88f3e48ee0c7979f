//! DescribeProducers, DescribeTransactions and ListTransactions.

use quorate_core::SortedSet;
use quorate_frontend::clock;
use quorate_kafka_groups::transactions::{Participant, State, Transaction};
use quorate_kafka_groups::{Command, Reply, Request};
use quorate_kafka_keyspace::TopicCatalog;
use quorate_kafka_log::{self as log, KnownProducer};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    DescribeProducersPartitionResponse, DescribeProducersRequest, DescribeProducersResponse,
    DescribeProducersTopicResponse, DescribeTransactionsRequest, DescribeTransactionsResponse,
    DescribedTransaction, DescribedTransactionTopic, ListTransactionsRequest,
    ListTransactionsResponse, ListedTransaction, ProducerState,
};

use crate::access::{Operation, Resource};
use crate::context::Context;
use crate::groups::{check_room, is_lister, send};
use crate::offsets::{has_all, partition, reply_to_read};

/// The states that Kafka has and a coordinator here has not. A filter may name them.
const OTHER_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

pub(crate) async fn describe_producers(
    cx: &Context,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let is_known = |catalog: &TopicCatalog| {
        request
            .topics
            .iter()
            .all(|it| has_all(catalog, &it.name, it.partition_indexes.iter().copied()))
    };
    let catalog = cx.catalog_that(is_known).await;
    let (mut response, mut bytes) = (DescribeProducersResponse::default(), 0);
    for topic in request.topics {
        let mut partitions = Vec::new();
        // One at a time, because a partition may have thousands.
        for partition_index in topic.partition_indexes {
            let asked = (cx.check(Operation::Read, Resource::Topic(&topic.name)))
                .and_then(|()| check_room(cx, bytes))
                .and_then(|()| partition(&catalog, &topic.name, partition_index))
                .map(|(_, shard)| cx.read_partition(shard, log::Command::Producers));
            let mut answer =
                DescribeProducersPartitionResponse { partition_index, ..Default::default() };
            match reply_to_read(asked).await {
                Ok(log::Reply::Producers(all)) => {
                    answer.active_producers = all.into_iter().map(state_of).collect()
                }
                other => answer.error_code = other.err().unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR),
            }
            cx.count(answer.error_code);
            bytes += size_of_val(&answer.active_producers[..]);
            partitions.push(answer);
        }
        response.topics.push(DescribeProducersTopicResponse { name: topic.name, partitions });
    }
    response
}

fn state_of(known: KnownProducer) -> ProducerState {
    ProducerState {
        producer_id: known.producer.id,
        producer_epoch: known.producer.epoch,
        last_sequence: known.last_sequence.unwrap_or(-1),
        last_timestamp: known.last_time_ms.try_into().unwrap_or(i64::MAX),
        coordinator_epoch: if known.has_marker { 0 } else { -1 },
        current_txn_start_offset: known.open_from.unwrap_or(-1),
    }
}

pub(crate) async fn describe_transactions(
    cx: &Context,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let (mut response, mut bytes) = (DescribeTransactionsResponse::default(), 0);
    for transactional_id in request.transactional_ids {
        let described =
            describe(cx, &transactional_id, &mut bytes).await.unwrap_or_else(|error_code| {
                cx.count(error_code);
                DescribedTransaction { error_code, ..Default::default() }
            });
        response.transaction_states.push(DescribedTransaction { transactional_id, ..described });
    }
    response
}

/// `bytes` counts what the response holds.
async fn describe(
    cx: &Context,
    id: &str,
    bytes: &mut usize,
) -> Result<DescribedTransaction, ErrorCode> {
    cx.check(Operation::Describe, Resource::TransactionalId(id))?;
    check_room(cx, *bytes)?;
    let found = transactions(cx, Request::new(id, Command::DescribeTransaction(()))).await?.pop();
    let transaction = found.ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)?;
    let is_shown = |it: &&[Participant]| {
        it[0].is_partition() && cx.may(Operation::Describe, Resource::Topic(&it[0].topic))
    };
    let by_topic = transaction.participants.chunk_by(|one, next| one.serial == next.serial);
    let topics = by_topic.filter(is_shown).map(|same| {
        *bytes += size_of_val(same) + same[0].topic.len();
        let partitions = same.iter().map(|it| it.index as i32).collect();
        DescribedTransactionTopic { topic: same[0].topic.clone(), partitions }
    });
    Ok(DescribedTransaction {
        transaction_state: name(transaction.state()),
        transaction_timeout_ms: transaction.timeout_ms as i32,
        transaction_start_time_ms: transaction.start_time_ms.map_or(-1, |it| it as i64),
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch as i16,
        topics: topics.collect(),
        ..Default::default()
    })
}

/// Clients ask each broker and keep duplicates, so one broker gives all ids.
pub(crate) async fn list_transactions(
    cx: &Context,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let known: Vec<_> = (0..).map_while(|it| State::try_from(it).ok()).map(name).collect();
    let is_unknown = |it: &&String| !known.contains(it) && !OTHER_STATES.contains(&it.as_str());
    let unknown_state_filters = request.state_filters.iter().filter(is_unknown).cloned().collect();
    let response = ListTransactionsResponse { unknown_state_filters, ..Default::default() };
    match list(cx, &request).await {
        Ok(transaction_states) => ListTransactionsResponse { transaction_states, ..response },
        Err(error_code) => {
            cx.count(error_code);
            ListTransactionsResponse { error_code, ..response }
        }
    }
}

async fn list(
    cx: &Context,
    request: &ListTransactionsRequest,
) -> Result<Vec<ListedTransaction>, ErrorCode> {
    let catalog =
        cx.node().catalog(true).await.map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    let (mut listed, mut bytes, now_ms) = (Vec::new(), 0, clock::now().0);
    if !is_lister(cx, &catalog)? {
        return Ok(listed);
    }
    let states = SortedSet::from_iter(&request.state_filters);
    let producers = SortedSet::from_iter(&request.producer_id_filters);
    let passes = |it: &Transaction| {
        let age_ms = now_ms.saturating_sub(it.start_time_ms.unwrap_or(0));
        (states.is_empty() || states.contains(&name(it.state())))
            && (producers.is_empty() || producers.contains(&it.producer.id))
            && u64::try_from(request.duration_filter).ok().is_none_or(|least| age_ms > least)
            && cx.may(Operation::Describe, Resource::TransactionalId(&it.id))
    };
    for shard in 0..catalog.coordinators.len() as u32 {
        let all =
            transactions(cx, Request::for_shard(shard, Command::ListTransactions(()))).await?;
        for it in all.into_iter().filter(passes) {
            bytes += size_of::<ListedTransaction>() + it.id.len();
            let (transaction_state, producer_id) = (name(it.state()), it.producer.id);
            listed.push(ListedTransaction {
                transactional_id: it.id,
                producer_id,
                transaction_state,
            });
        }
        check_room(cx, bytes)?;
    }
    Ok(listed)
}

async fn transactions(cx: &Context, request: Request) -> Result<Vec<Transaction>, ErrorCode> {
    match send(cx, request).await? {
        Reply::Transactions(transactions) => Ok(transactions.each),
        _ => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}

fn name(state: State) -> String {
    format!("{state:?}")
}
