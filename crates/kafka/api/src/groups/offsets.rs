//! OffsetCommit, TxnOffsetCommit, OffsetFetch and OffsetDelete.
//!
//! An offset is stored with its topic's id, and counts only while the topic has that id. The catalog is read linearizably: with
//! an old one, a commit would be lost, or a consumer would begin again.
//!
//! A commit names no id, so a late one may be meant for a deleted topic of the same name. Its leader epoch shows that here, and
//! the age of its member's assignment at the coordinator. Neither counts against a topic whose name is new.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};
use quorate_kafka_catalog::TopicDirectory;
use quorate_kafka_groups::limits::{NAME_BYTES_MAX, OFFSET_METADATA_BYTES_MAX};
use quorate_kafka_groups::transactions::Stage;
use quorate_kafka_groups::{
    Command, Commit, DeleteOffsets, Fetch, Identity, Membership, Offset, Partition, Reply,
};
use quorate_kafka_keyspace::{CatalogTopic, TopicCatalog};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic, OffsetFetchRequest, OffsetFetchRequestGroup,
    OffsetFetchRequestTopics, OffsetFetchResponse, OffsetFetchResponseGroup,
    OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

use super::{ask, check_room, code_of, failed, outcome};
use crate::access::{Operation, Resource};
use crate::apis::items;
use crate::context::Context;
use crate::transactions::ticket_for_offsets;

/// About what an offset takes of memory beside its note.
const OFFSET_BYTES: usize = 64;

/// A group's offsets, by topic and partition. None stands for one that an open transaction may replace.
type Committed = SortedMap<String, SortedMap<i32, Option<Offset>>>;

pub(crate) async fn offset_commit(
    cx: &Context,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let topics = commit(cx, request, None).await;
    OffsetCommitResponse { topics, ..Default::default() }
}

pub(crate) async fn txn_offset_commit(
    cx: &Context,
    mut request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let topics = std::mem::take(&mut request.topics).into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|it| OffsetCommitRequestPartition {
            partition_index: it.partition_index,
            committed_offset: it.committed_offset,
            committed_leader_epoch: it.committed_leader_epoch,
            committed_metadata: it.committed_metadata,
        });
        OffsetCommitRequestTopic { name: topic.name, partitions: partitions.collect() }
    });
    let plain = OffsetCommitRequest {
        group_id: request.group_id.clone(),
        generation_id_or_member_epoch: request.generation_id,
        member_id: request.member_id.clone(),
        group_instance_id: request.group_instance_id.clone(),
        topics: topics.collect(),
        ..Default::default()
    };
    TxnOffsetCommitResponse {
        topics: commit(cx, plain, Some(&request)).await,
        ..Default::default()
    }
}

/// Commits the offsets that pass the checks, now or with a transaction.
async fn commit(
    cx: &Context,
    request: OffsetCommitRequest,
    transaction: Option<&TxnOffsetCommitRequest>,
) -> Vec<OffsetCommitResponseTopic> {
    let catalog = newest_catalog(cx).await;
    let has_level = catalog.as_ref().is_ok_and(|it| it.has_extensions());
    let (mut unique_since, mut had_foreign_epoch) = (0, false);
    let (mut offsets, mut topics, mut newest_topic) = (SortedMap::new(), Vec::new(), 0);
    let permission = (transaction
        .map_or(Ok(()), |it| cx.check_producer(Some(&it.transactional_id))))
    .and_then(|()| cx.check(Operation::Read, Resource::Group(&request.group_id)));
    for topic in request.topics {
        let catalog = permission
            .and_then(|()| cx.check(Operation::Read, Resource::Topic(&topic.name)))
            .and(catalog.as_ref().map_err(|code| *code));
        let partitions = topic.partitions.into_iter().map(|given| {
            let (index, metadata) =
                (given.partition_index, given.committed_metadata.unwrap_or_default());
            let found = catalog.and_then(|it| find(it, &topic.name, index));
            let (offset, epoch) = (given.committed_offset, given.committed_leader_epoch);
            let is_foreign = found.is_ok_and(|it| has_foreign_epoch(it, offset, epoch));
            let error_code = match found {
                Err(code) => code,
                Ok(_) if metadata.len() > OFFSET_METADATA_BYTES_MAX => {
                    ErrorCode::OFFSET_METADATA_TOO_LARGE
                }
                // No client repeats the commit after this code, and a member gives up its positions.
                Ok(found) if is_foreign && found.unique_since.is_none() => {
                    ErrorCode::ILLEGAL_GENERATION
                }
                Ok(found @ &CatalogTopic { id, serial, .. }) => {
                    newest_topic = serial.max(newest_topic);
                    unique_since = found.unique_since.unwrap_or(serial).max(unique_since);
                    had_foreign_epoch |= is_foreign;
                    let offset = Offset {
                        partition: Partition { topic: topic.name.clone(), index },
                        topic_id: Bytes::copy_from_slice(&id),
                        offset,
                        // With a foreign epoch, a consumer would find the log truncated, and begin again.
                        leader_epoch: if is_foreign { -1 } else { epoch },
                        metadata,
                    };
                    offsets.insert((id, index), offset);
                    ErrorCode::NONE
                }
            };
            OffsetCommitResponsePartition { partition_index: index, error_code }
        });
        let partitions = partitions.collect();
        topics.push(OffsetCommitResponseTopic { name: topic.name, partitions });
    }
    if !offsets.is_empty() {
        let who = Identity { member: request.member_id, instance: request.group_instance_id };
        let commit = Commit {
            membership: Membership { who, generation: request.generation_id_or_member_epoch },
            offsets: offsets.into_values().collect(),
            retention_ms: request.retention_time_ms.try_into().ok(),
            only_advances: request.only_advances
                && catalog.as_ref().is_ok_and(|it| it.has_transactions()),
            topics_created: catalog.map_or(0, |it| it.directory().topics_created()),
            newest_topic,
            unique_since: has_level.then_some(unique_since),
            had_foreign_epoch: has_level && had_foreign_epoch,
        };
        let answer = store(cx, &request.group_id, commit, transaction).await;
        let (code, partitions) =
            (outcome(cx, answer), topics.iter_mut().flat_map(|it| &mut it.partitions));
        partitions.filter(|it| !it.error_code.is_error()).for_each(|it| it.error_code = code);
    }
    topics
}

async fn store(
    cx: &Context,
    group: &str,
    commit: Commit,
    transaction: Option<&TxnOffsetCommitRequest>,
) -> Result<Reply, ErrorCode> {
    let command = match transaction {
        Some(request) => Command::Stage(Box::new(Stage {
            ticket: ticket_for_offsets(cx, request).await?,
            commit,
        })),
        None => Command::Commit(commit),
    };
    match ask(cx, group, command).await {
        Err(ErrorCode::GROUP_ID_NOT_FOUND) if cx.version < 9 => Err(ErrorCode::ILLEGAL_GENERATION),
        answer => answer,
    }
}

/// The number of groups, topics and partitions in a request.
pub(crate) fn fetched_items(request: &OffsetFetchRequest) -> usize {
    let of_group = |group: &OffsetFetchRequestGroup| {
        1 + items(group.topics.as_deref().unwrap_or_default(), |it| it.partition_indexes.len())
    };
    items(request.topics.as_deref().unwrap_or_default(), |it| it.partition_indexes.len())
        + request.groups.iter().map(of_group).sum::<usize>()
}

pub(crate) async fn offset_fetch(cx: &Context, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let (mut bytes, is_stable) = (0, request.require_stable);
    if cx.version >= 8 {
        let mut groups = Vec::new();
        for group in request.groups {
            let generation = group.member_epoch;
            let reader = group
                .member_id
                .filter(|_| generation >= 0)
                .map(|member| Membership { who: Identity { member, instance: None }, generation });
            groups.push(
                fetch_group(cx, group.group_id, reader, group.topics, is_stable, &mut bytes).await,
            );
        }
        return OffsetFetchResponse { groups, ..Default::default() };
    }
    let wanted = request.topics.map(|topics| {
        let topics = topics.into_iter();
        topics
            .map(|it| OffsetFetchRequestTopics {
                name: it.name,
                partition_indexes: it.partition_indexes,
            })
            .collect()
    });
    let group = fetch_group(cx, request.group_id, None, wanted, is_stable, &mut bytes).await;
    let partition = |it: OffsetFetchResponsePartitions| OffsetFetchResponsePartition {
        partition_index: it.partition_index,
        committed_offset: it.committed_offset,
        committed_leader_epoch: it.committed_leader_epoch,
        metadata: it.metadata,
        error_code: it.error_code,
    };
    let topics = group.topics.into_iter().map(|topic| OffsetFetchResponseTopic {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    OffsetFetchResponse {
        topics: topics.collect(),
        error_code: group.error_code,
        ..Default::default()
    }
}

/// `bytes` counts what the request has read, and what its response holds.
async fn fetch_group(
    cx: &Context,
    group_id: String,
    reader: Option<Membership>,
    wanted: Option<Vec<OffsetFetchRequestTopics>>,
    is_stable: bool,
    bytes: &mut usize,
) -> OffsetFetchResponseGroup {
    let read =
        read(cx, &group_id, reader, wanted.as_deref(), is_stable, bytes).await.map_err(|code| {
            match code {
                // Older clients know only this code as a reason to find the coordinator again.
                ErrorCode::COORDINATOR_NOT_AVAILABLE => ErrorCode::NOT_COORDINATOR,
                code => code,
            }
        });
    let (committed, error_code) = match read {
        Ok(committed) => (committed, ErrorCode::NONE),
        // Version 1 has errors only for partitions.
        Err(code) if cx.version < 2 => (Committed::new(), failed(cx, Err(code))),
        Err(code) => {
            return OffsetFetchResponseGroup {
                group_id,
                topics: Vec::new(),
                error_code: failed(cx, Err(code)),
            };
        }
    };
    let all = || {
        let partitions_of =
            |(name, offsets): (&String, &SortedMap<i32, _>)| OffsetFetchRequestTopics {
                name: name.clone(),
                partition_indexes: offsets.keys().copied().collect(),
            };
        committed.iter().map(partitions_of).collect()
    };
    // A long note is not sent again for each repetition of its partition.
    let (mut topics, mut answered) = (Vec::new(), SortedSet::new());
    for OffsetFetchRequestTopics { name, partition_indexes } in wanted.unwrap_or_else(all) {
        let denial = cx.check(Operation::Describe, Resource::Topic(&name)).err();
        let error_code = denial.filter(|_| !error_code.is_error()).unwrap_or(error_code);
        let partitions = partition_indexes.into_iter().filter_map(|partition_index| {
            let known = committed.get(&name).and_then(|it| it.get(&partition_index));
            let error_code =
                if known == Some(&None) { ErrorCode::UNSTABLE_OFFSET_COMMIT } else { error_code };
            let offset = known.and_then(Option::as_ref);
            let metadata = offset.map_or("", |it| &it.metadata);
            *bytes += OFFSET_BYTES;
            offset.is_none_or(|it| answered.insert(&it.partition)).then(|| {
                OffsetFetchResponsePartitions {
                    partition_index,
                    committed_offset: offset.map_or(-1, |it| it.offset),
                    committed_leader_epoch: offset.map_or(-1, |it| it.leader_epoch),
                    metadata: Some(metadata.into()),
                    error_code,
                }
            })
        });
        let partitions = partitions.collect();
        topics.push(OffsetFetchResponseTopics { name, partitions });
    }
    OffsetFetchResponseGroup { group_id, topics, error_code }
}

async fn read(
    cx: &Context,
    group: &str,
    reader: Option<Membership>,
    wanted: Option<&[OffsetFetchRequestTopics]>,
    is_stable: bool,
    bytes: &mut usize,
) -> Result<Committed, ErrorCode> {
    cx.check(Operation::Describe, Resource::Group(group))?;
    check_room(cx, *bytes)?;
    let names = wanted.into_iter().flatten().map(|it| &it.name);
    let topics: Vec<_> = names.filter(|it| it.len() <= NAME_BYTES_MAX).cloned().collect();
    if wanted.is_some() && topics.is_empty() {
        return Ok(Committed::new());
    }
    let Reply::Offsets(stored) = ask(cx, group, Command::Fetch(Fetch { topics, reader })).await?
    else {
        return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
    };
    // After the offsets, so that it is no older than any of them.
    let (catalog, mut committed) = (newest_catalog(cx).await?, Committed::new());
    for offset in stored.offsets {
        let Partition { topic, index } = offset.partition.clone();
        *bytes += OFFSET_BYTES + topic.len() + offset.metadata.len();
        let is_current = find(&catalog, &topic, index).is_ok_and(|it| offset.topic_id == it.id[..]);
        if is_current && cx.may(Operation::Describe, Resource::Topic(&topic)) {
            committed.entry(topic).or_default().insert(index, Some(offset));
        }
    }
    for Partition { topic, index } in stored.unstable.into_iter().filter(|_| is_stable) {
        *bytes += OFFSET_BYTES + topic.len();
        if find(&catalog, &topic, index).is_ok()
            && cx.may(Operation::Describe, Resource::Topic(&topic))
        {
            committed.entry(topic).or_default().insert(index, None);
        }
    }
    Ok(committed)
}

pub(crate) async fn offset_delete(
    cx: &Context,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let entry = cx.audit("OffsetDelete", &request.group_id);
    let response = match delete(cx, request).await {
        Ok(topics) => OffsetDeleteResponse { topics, ..Default::default() },
        Err(code) => {
            OffsetDeleteResponse { error_code: failed(cx, Err(code)), ..Default::default() }
        }
    };
    entry.finish(response.error_code);
    response
}

async fn delete(
    cx: &Context,
    request: OffsetDeleteRequest,
) -> Result<Vec<OffsetDeleteResponseTopic>, ErrorCode> {
    let catalog = newest_catalog(cx).await?;
    let (mut partitions, mut topics) = (Vec::new(), Vec::new());
    for topic in request.topics {
        let answers = topic.partitions.iter().map(|given| {
            let index = given.partition_index;
            let permission = cx.check(Operation::Read, Resource::Topic(&topic.name));
            let known = permission.and_then(|()| find(&catalog, &topic.name, index));
            partitions.extend(known.map(|_| Partition { topic: topic.name.clone(), index }));
            OffsetDeleteResponsePartition {
                partition_index: index,
                error_code: known.err().unwrap_or(ErrorCode::NONE),
            }
        });
        let partitions = answers.collect();
        topics.push(OffsetDeleteResponseTopic { name: topic.name, partitions });
    }
    let command = Command::DeleteOffsets(DeleteOffsets { partitions });
    let Reply::Outcomes(outcomes) = ask(cx, &request.group_id, command).await? else {
        return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
    };
    let sent =
        topics.iter_mut().flat_map(|it| &mut it.partitions).filter(|it| !it.error_code.is_error());
    sent.zip(outcomes.each).for_each(|(answer, refusal)| answer.error_code = code_of(refusal));
    Ok(topics)
}

async fn newest_catalog(cx: &Context) -> Result<Arc<TopicCatalog>, ErrorCode> {
    cx.node().catalog(true).await.map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)
}

/// A topic that has a partition.
fn find<'a>(
    catalog: &'a TopicCatalog,
    topic: &str,
    partition: i32,
) -> Result<&'a CatalogTopic, ErrorCode> {
    let topic = catalog.topic(topic).filter(|it| it.partition(partition).is_some());
    topic.map(Arc::as_ref).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

/// Whether an offset would skip records, and has a leader epoch from before its topic. Some clients send 0 for no epoch.
fn has_foreign_epoch(topic: &CatalogTopic, offset: i64, leader_epoch: i32) -> bool {
    offset > 0 && u64::try_from(leader_epoch).is_ok_and(|it| (1..=topic.epoch_floor).contains(&it))
}
