//! Partitions and coordinators in an event loop.

use quorate_core::{GroupId, RequestId, SortedMap};
use quorate_duties::Call;
use quorate_duties::call::Dispatch;
use quorate_duties::service::NodeResponse;
use quorate_kafka_catalog::TopicKeyspace;
use quorate_multiraft::Context;
use quorate_multiraft::directory::Directory;
use quorate_root::levels::{KAFKA_FAR_TIMESTAMPS, KAFKA_TRANSACTIONS, KAFKA_VERDICTS};

use crate::groups::transactions::{Participant, Ticket};
use crate::groups::{Command, Coordinators};
use crate::log::{FarTimestamps, Partitions, Request, Routed};
use crate::{AskCoordinator, AskPartitions, Failure, GetLeaders, GetUnfinished, Unfinished};

/// Takes a call if it is for partitions or coordinators. [`run`] gives the replies that are not known now.
pub fn call(
    partitions: &mut Partitions,
    coordinators: &mut Coordinators,
    id: RequestId,
    call: &mut Dispatch,
    cx: &mut Context<'_>,
) {
    call.on(|AskPartitions { mut request, at }| {
        if let Request::Routed(_, Routed::Settle(verdict)) = &mut request {
            verdict.is_stored = cx.host.root().level >= KAFKA_VERDICTS.0;
        }
        cx.host.note_time(at);
        let Some(now) = cx.host.cluster_time() else { return Some(Err(Failure::Unavailable)) };
        partitions.ask(id, request, now, cx);
        None
    });
    call.on(|AskCoordinator(mut request)| {
        // Partitions need no such check: they take nothing for a transaction without a coordinator's ticket or verdict.
        if request.command.is_of_transactions() && cx.host.root().level < KAFKA_TRANSACTIONS.0 {
            return Some(Err(Failure::Unsupported("transactions, until all members are upgraded")));
        }
        if let Command::Settle(verdict) = &mut request.command {
            verdict.is_stored = cx.host.root().level >= KAFKA_VERDICTS.0;
        }
        coordinators.send(id, request, cx);
        None
    });
    call.on(|GetLeaders(groups)| {
        let leader = |group| match coordinators.shards.get(group) {
            Some(_) => coordinators.shards.leader_of(group, cx.host),
            None => partitions.shards.leader_of(group, cx.host),
        };
        Some(groups.into_iter().filter_map(|group| Some((group, leader(group)?))).collect())
    });
    crate::progress::call(partitions, coordinators, call);
    call.on(|GetUnfinished { with_doubts }| {
        let doubts = match with_doubts {
            true => with_participants(
                partitions.doubts().into_iter().chain(coordinators.doubts()),
                cx.host.directory(),
            ),
            false => Vec::new(),
        };
        Some(Unfinished { endings: coordinators.endings(), doubts, counts: coordinators.census() })
    });
}

/// Applies retention. That goes by cluster time, so it waits until this node's clock was compared with others.
pub fn tick(partitions: &mut Partitions, cx: &mut Context<'_>) {
    if let Some(now) = cx.host.cluster_time() {
        let far = match cx.host.root().level >= KAFKA_FAR_TIMESTAMPS.0 {
            true => FarTimestamps::Ignored,
            false => FarTimestamps::Trusted,
        };
        partitions.tick(now, far, cx);
    }
}

/// Lets all calls go on as far as they can, and adds their replies to `answers`.
#[inline]
pub fn run(
    partitions: &mut Partitions,
    coordinators: &mut Coordinators,
    answers: &mut Vec<(RequestId, NodeResponse)>,
    cx: &mut Context<'_>,
) {
    while let Some((id, reply)) = partitions.run(cx) {
        answers.push((id, AskPartitions::answer(reply)));
    }
    while let Some((id, reply)) = coordinators.run(cx) {
        answers.push((id, AskCoordinator::answer(reply)));
    }
}

fn with_participants(
    doubts: impl Iterator<Item = (GroupId, Ticket)>,
    directory: &Directory,
) -> Vec<(Ticket, Participant)> {
    let mut participants = SortedMap::new();
    let named = doubts.filter_map(|(group, ticket)| {
        let participant = participants.entry(group).or_insert_with(|| {
            let (keyspace, index) = directory.partition_of(group)?;
            let topic = keyspace.topic_name().unwrap_or_default().into();
            Some(Participant { serial: keyspace.serial, index, topic })
        });
        Some((ticket, participant.clone()?))
    });
    named.collect()
}
