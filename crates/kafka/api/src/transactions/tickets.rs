//! Gets the tickets without which partitions and groups take nothing for a transaction.
//!
//! With KIP-890, a request adds its participants to the transaction. Older clients have done that before, and it is only checked.

use quorate_core::{GroupId, SortedMap};
use quorate_kafka_groups::transactions::{Participant, Producer, Ticket};
use quorate_kafka_keyspace::TopicCatalog;
use quorate_kafka_log::{Reply, Request};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::batch::BatchHeader;
use quorate_kafka_wire::messages::{TopicProduceData, TxnOffsetCommitRequest};

use super::{enlist, participant, producer, writable};
use crate::context::Context;
use crate::errors::Refused;

/// The first versions that know `TRANSACTION_ABORTABLE`, and the first that add their participants.
const PRODUCE_ABORTABLE: i16 = 11;
const PRODUCE_ADDS: i16 = 12;
const OFFSETS_ABORTABLE: i16 = 4;
const OFFSETS_ADD: i16 = 5;

/// The tickets for the batches of one Produce request.
#[derive(Default)]
pub(crate) struct Tickets(SortedMap<(GroupId, Producer), Result<Ticket, Refused>>);

impl Tickets {
    /// Only the first batch of a transaction in each partition needs the coordinator. The partition has the ticket from then on.
    pub(crate) async fn get(
        cx: &Context,
        catalog: &TopicCatalog,
        id: &str,
        topics: &[TopicProduceData],
    ) -> Self {
        let (mut by_loop, mut first) = (SortedMap::<_, Vec<_>>::new(), None);
        for (name, data) in
            topics.iter().flat_map(|it| it.partition_data.iter().map(move |data| (&it.name, data)))
        {
            if let Ok(header) = BatchHeader::parse(data.records.as_deref().unwrap_or_default())
                && let sender = producer(header.producer_id, header.producer_epoch)
                && header.is_transactional()
                && *first.get_or_insert(sender) == sender
                && let Ok(topic) = writable(cx, catalog, name, data.index)
                && let Some(shard) = topic.partition(data.index)
            {
                by_loop.entry(shard.event_loop).or_default().push((shard.group, topic, data.index));
            }
        }
        let (mut tickets, mut groups, mut participants) =
            (Tickets::default(), Vec::new(), Vec::new());
        let Some(sender) = first else { return tickets };
        for (event_loop, partitions) in by_loop {
            let request = Request::Tickets(partitions.iter().map(|it| (it.0, sender)).collect());
            let mut known = match cx.node().ask_partitions(event_loop, request).await {
                Ok(Reply::Tickets(known)) => known.into_iter(),
                _ => Vec::new().into_iter(),
            };
            for (group, topic, index) in partitions {
                if let Some(ticket) = known.next().flatten() {
                    tickets.0.insert((group, sender), Ok(ticket));
                } else {
                    groups.push(group);
                    participants.push(participant(topic, index));
                }
            }
        }
        if !groups.is_empty() {
            let ticket = enlist(cx, id, sender, participants, cx.version >= PRODUCE_ADDS).await;
            let ticket = ticket.map_err(|code| for_produce(cx.version, code));
            tickets.0.extend(groups.into_iter().map(|group| ((group, sender), ticket.clone())));
        }
        tickets
    }

    /// The ticket for a transactional batch.
    pub(crate) fn of(&self, group: GroupId, header: &BatchHeader) -> Result<Ticket, Refused> {
        let found = self.0.get(&(group, producer(header.producer_id, header.producer_epoch)));
        let why = "the transactional batches of a request have one producer id and epoch";
        found
            .cloned()
            .unwrap_or_else(|| Err(Refused::new(ErrorCode::INVALID_PRODUCER_ID_MAPPING, why)))
    }
}

/// Whether the sender of a Produce request begins each transaction at sequence 0.
pub(crate) fn begins_at_zero(cx: &Context) -> bool {
    cx.version >= PRODUCE_ADDS
}

pub(crate) async fn ticket_for_offsets(
    cx: &Context,
    request: &TxnOffsetCommitRequest,
) -> Result<Ticket, ErrorCode> {
    let (sender, adds) =
        (producer(request.producer_id, request.producer_epoch), cx.version >= OFFSETS_ADD);
    let participants = vec![Participant::of_group(&request.group_id)];
    enlist(cx, &request.transactional_id, sender, participants, adds).await.map_err(|code| {
        match code {
            ErrorCode::PRODUCER_FENCED => ErrorCode::INVALID_PRODUCER_EPOCH,
            ErrorCode::TRANSACTION_ABORTABLE if cx.version < OFFSETS_ABORTABLE => {
                ErrorCode::INVALID_TXN_STATE
            }
            ErrorCode::CONCURRENT_TRANSACTIONS if !adds => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            code => code,
        }
    })
}

/// A producer knows few errors of a coordinator in the response to a batch. It tries again after `NOT_ENOUGH_REPLICAS`.
fn for_produce(version: i16, code: ErrorCode) -> Refused {
    let not_added = "the partition was not added to the transaction";
    match code {
        ErrorCode::PRODUCER_FENCED => ErrorCode::INVALID_PRODUCER_EPOCH.into(),
        ErrorCode::TRANSACTION_ABORTABLE if version >= PRODUCE_ABORTABLE => code.into(),
        ErrorCode::TRANSACTION_ABORTABLE => Refused::new(ErrorCode::INVALID_TXN_STATE, not_added),
        ErrorCode::CONCURRENT_TRANSACTIONS if version >= PRODUCE_ADDS => code.into(),
        ErrorCode::CONCURRENT_TRANSACTIONS | ErrorCode::COORDINATOR_NOT_AVAILABLE => {
            let why = format!("the transaction's coordinator has answered {code}");
            Refused::new(ErrorCode::NOT_ENOUGH_REPLICAS, why)
        }
        ErrorCode::POLICY_VIOLATION => Refused::new(code, "transactions have too many partitions"),
        code => code.into(),
    }
}
