//! ConsumerGroupHeartbeat and ConsumerGroupDescribe: the consumer protocol (KIP-848).

use std::sync::atomic::Ordering::Relaxed;

use quorate_core::SortedMap;
use quorate_kafka_groups::consumers::{
    Assignor, Beat, JOINING, Names, PAUSED, PartitionId, PartitionIds, Standing, TopicId,
};
use quorate_kafka_groups::{Command, Description, Identity, Membership, Reply};
use quorate_kafka_wire::messages::{
    ConsumerAssignment, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, DescribedAssignment,
    DescribedConsumer, DescribedConsumerGroup, DescribedPartitions, OwnedPartitions,
};
use quorate_kafka_wire::{ErrorCode, Uuid};

use super::members::{new_member_id, shortened};
use super::{ask, check_room, subscriptions};
use crate::access::{Operation, Resource};
use crate::apis::items;
use crate::configs::group::{INTERVAL, SESSION_TIMEOUT, time_ms};
use crate::context::Context;
use crate::errors::Refused;

/// Kafka's defaults for `group.consumer.session.timeout.ms` and `group.consumer.heartbeat.interval.ms`.
const SESSION_TIMEOUT_MS: u32 = 45_000;
const INTERVAL_MS: u32 = 5_000;
/// The heartbeat interval of a member that waits for partitions. No member reads those until it asks again.
const WAITING_INTERVAL_MS: u32 = 500;

/// The weight of a heartbeat for [`Context::admit_items`]. A partition takes an eighth of an item's memory.
pub(crate) fn heartbeat_items(request: &ConsumerGroupHeartbeatRequest) -> usize {
    let owned = request.topic_partitions.as_deref().unwrap_or_default();
    request.subscribed_topic_names.as_ref().map_or(0, Vec::len)
        + items(owned, |it| it.partitions.len()) / 8
}

pub(crate) async fn heartbeat(
    cx: &Context,
    mut request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    // From version 1 on, the client chooses its id (KIP-1082).
    if cx.version == 0 && request.member_epoch == JOINING && request.member_id.is_empty() {
        request.member_id = new_member_id(&cx.client_id);
    }
    let (group, member_id) = (request.group_id.clone(), Some(request.member_id.clone()));
    let standing = match execute(cx, request).await {
        Ok(standing) => standing,
        Err(refused) => {
            let (error_code, error_message) = cx.report(Some(refused));
            return ConsumerGroupHeartbeatResponse {
                error_code,
                error_message,
                ..Default::default()
            };
        }
    };
    let assignment =
        standing.assignment.map(|it| ConsumerAssignment { topic_partitions: by_topic(&it.all) });
    ConsumerGroupHeartbeatResponse {
        member_id,
        member_epoch: standing.epoch,
        heartbeat_interval_ms: interval_ms(cx, &group, standing.is_waiting) as i32,
        assignment,
        ..Default::default()
    }
}

async fn execute(
    cx: &Context,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<Standing, Refused> {
    let group = request.group_id.clone();
    cx.check(Operation::Read, Resource::Group(&group))?;
    for name in request.subscribed_topic_names.iter().flatten() {
        cx.check(Operation::Describe, Resource::Topic(name))?;
    }
    check_level(cx).await?;
    let mut beat = beat_of(cx, request)?;
    let mut standing = send_beat(cx, &group, &beat).await?;
    let stamp = subscriptions::stamp(cx, &group, &beat.membership.who.member);
    let may_subscribe = standing.needs_entry && beat.has_subscription();
    let is_outdated = standing.needs_topics || cx.session.surveyed.load(Relaxed) != stamp;
    let mut is_surveyed = false;
    if beat.membership.generation >= JOINING && (may_subscribe || is_outdated) {
        match subscriptions::add_topics(cx, &group, &mut beat).await {
            Ok(()) => is_surveyed = true,
            Err(refused) if may_subscribe => return Err(refused),
            // The group goes on with the topics that it knows.
            Err(_) => {}
        }
    }
    if standing.needs_entry || !beat.topics.is_empty() || beat.matches.is_some() {
        beat.version = Some(standing.version);
        standing = send_beat(cx, &group, &beat).await?;
    }
    if is_surveyed {
        cx.session.surveyed.store(stamp, Relaxed);
    }
    Ok(standing)
}

fn session_timeout_ms(cx: &Context, group: &str) -> u32 {
    let catalog = cx.node().cached_catalog();
    time_ms(&catalog, group, SESSION_TIMEOUT).unwrap_or(SESSION_TIMEOUT_MS)
}

/// A session lasts at least three intervals, whatever the settings say.
fn interval_ms(cx: &Context, group: &str, is_waiting: bool) -> u32 {
    let catalog = cx.node().cached_catalog();
    let wanted = time_ms(&catalog, group, INTERVAL).unwrap_or(INTERVAL_MS);
    let usual = wanted.min(session_timeout_ms(cx, group).div_ceil(3));
    if is_waiting { usual.min(WAITING_INTERVAL_MS) } else { usual }
}

/// Clients give up after this refusal, so an old catalog must not cause it.
async fn check_level(cx: &Context) -> Result<(), Refused> {
    if cx.node().cached_catalog().has_extensions() {
        return Ok(());
    }
    let catalog = cx.confirmed_catalog().await.ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    let why = "the consumer protocol needs feature level 18; upgrade all members, or set group.protocol=classic";
    if catalog.has_extensions() {
        Ok(())
    } else {
        Err(Refused::new(ErrorCode::UNSUPPORTED_VERSION, why))
    }
}

async fn send_beat(cx: &Context, group: &str, beat: &Beat) -> Result<Standing, Refused> {
    match ask(cx, group, Command::Beat(Box::new(beat.clone()))).await {
        Ok(Reply::Standing(standing)) => Ok(standing),
        Err(code @ ErrorCode::GROUP_ID_NOT_FOUND) => Err(Refused::new(
            code,
            "the group has classic members that are not consumers, or that have a custom assignor; stop them first",
        )),
        other => Err(other.err().unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR).into()),
    }
}

fn beat_of(cx: &Context, request: ConsumerGroupHeartbeatRequest) -> Result<Beat, Refused> {
    if let Some(why) = flaw_of(&request) {
        return Err(Refused::new(ErrorCode::INVALID_REQUEST, why));
    }
    let wanted = request.server_assignor.as_deref();
    let assignor =
        [Assignor::Uniform, Assignor::Range].into_iter().find(|it| Some(it.name()) == wanted);
    if wanted.is_some() && assignor.is_none() {
        return Err(Refused::new(
            ErrorCode::UNSUPPORTED_ASSIGNOR,
            "the assignors are uniform and range",
        ));
    }
    let names = request.subscribed_topic_names.map(|mut all| {
        all.sort_unstable();
        all.dedup();
        Names { all }
    });
    let owned = request.topic_partitions.map(|topics| {
        let mut all = Vec::new();
        for OwnedPartitions { topic_id, partitions } in topics {
            all.extend(
                partitions.into_iter().map(|index| PartitionId { topic: topic_id.0.into(), index }),
            );
        }
        all.sort_unstable();
        PartitionIds { all }
    });
    let who = Identity { member: request.member_id, instance: request.instance_id };
    let user = cx.session.user_name();
    Ok(Beat {
        membership: Membership { who, generation: request.member_epoch },
        client_id: shortened(&cx.client_id).into(),
        client_host: format!("/{}", cx.address.ip()),
        user: user.unwrap_or_default(),
        session_timeout_ms: session_timeout_ms(cx, &request.group_id),
        rebalance_timeout_ms: request.rebalance_timeout_ms.try_into().ok(),
        names,
        pattern: request.subscribed_topic_regex,
        assignor: assignor.map(i32::from),
        rack: request.rack_id,
        owned,
        ..Beat::default()
    })
}

fn flaw_of(request: &ConsumerGroupHeartbeatRequest) -> Option<&'static str> {
    let ids = [&request.group_id, &request.member_id].into_iter();
    let can_join = request.rebalance_timeout_ms >= 0
        && request.topic_partitions.as_ref().is_some_and(Vec::is_empty)
        && (request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some());
    if ids.chain(&request.instance_id).chain(&request.rack_id).any(|it| it.trim().is_empty()) {
        Some("the id of the group, the member, the instance or the rack is empty")
    } else if request.member_epoch == JOINING && !can_join {
        Some(
            "a member joins with a rebalance timeout, a subscription and an empty list of partitions",
        )
    } else {
        (request.member_epoch < PAUSED).then_some("the member's epoch is below -2")
    }
}

pub(crate) async fn describe(
    cx: &Context,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let (mut groups, mut bytes) = (Vec::new(), 0);
    for group_id in request.group_ids {
        let mut group = describe_one(cx, &group_id, bytes).await.unwrap_or_else(|refused| {
            let (error_code, error_message) = cx.report(Some(refused));
            DescribedConsumerGroup { error_code, error_message, ..Default::default() }
        });
        if request.include_authorized_operations && !group.error_code.is_error() {
            group.authorized_operations = cx.authorized_operations(Resource::Group(&group_id));
        }
        bytes += group.members.iter().map(bytes_of).sum::<usize>();
        groups.push(DescribedConsumerGroup { group_id, ..group });
    }
    ConsumerGroupDescribeResponse { groups, ..Default::default() }
}

async fn describe_one(
    cx: &Context,
    group: &str,
    bytes: usize,
) -> Result<DescribedConsumerGroup, Refused> {
    check_room(cx, bytes)?;
    if group.is_empty() {
        return Err(ErrorCode::INVALID_GROUP_ID.into());
    }
    match ask(cx, group, Command::Describe(())).await? {
        Reply::Description(it) if it.summary.has_consumer_protocol => Ok(described(cx, it)?),
        // Clients then ask with DescribeGroups.
        _ => Err(Refused::new(ErrorCode::GROUP_ID_NOT_FOUND, "the group has the classic protocol")),
    }
}

fn described(cx: &Context, description: Description) -> Result<DescribedConsumerGroup, ErrorCode> {
    let Description { summary, generation, protocol, members, topics } = description;
    let names = topics.into_iter().map(|it| (it.id, it.name)).collect::<SortedMap<_, _>>();
    let mut consumers = Vec::new();
    for member in members {
        let consumer = *member.consumer.unwrap_or_default();
        let claimed = Vec::from_iter(consumer.claims.iter().map(|it| it.partition));
        consumers.push(DescribedConsumer {
            member_id: member.who.member,
            instance_id: member.who.instance,
            rack_id: consumer.rack,
            member_epoch: consumer.epoch,
            client_id: member.client_id,
            client_host: member.client_host,
            subscribed_topic_names: consumer.names,
            subscribed_topic_regex: Some(consumer.pattern),
            assignment: named(cx, &claimed, &names)?,
            target_assignment: named(cx, &consumer.target, &names)?,
            member_type: i8::from(!consumer.is_classic),
        });
    }
    Ok(DescribedConsumerGroup {
        group_state: summary.phase().name().into(),
        group_epoch: generation,
        assignment_epoch: generation,
        assignor_name: protocol,
        members: consumers,
        ..Default::default()
    })
}

/// Leaves deleted topics out, and fails if the connection may not see one of the others.
fn named(
    cx: &Context,
    all: &[PartitionId],
    names: &SortedMap<TopicId, String>,
) -> Result<DescribedAssignment, ErrorCode> {
    let mut topic_partitions = Vec::new();
    for OwnedPartitions { topic_id, partitions } in by_topic(all) {
        let Some(name) = names.get(&TopicId::from(topic_id.0)) else { continue };
        cx.check(Operation::Describe, Resource::Topic(name))?;
        topic_partitions.push(DescribedPartitions {
            topic_id,
            topic_name: name.clone(),
            partitions,
        });
    }
    Ok(DescribedAssignment { topic_partitions })
}

fn by_topic(partitions: &[PartitionId]) -> Vec<OwnedPartitions> {
    let topics =
        partitions.chunk_by(|one, other| one.topic == other.topic).map(|all| OwnedPartitions {
            topic_id: Uuid(all[0].topic.to_bytes()),
            partitions: all.iter().map(|it| it.index).collect(),
        });
    topics.collect()
}

fn bytes_of(member: &DescribedConsumer) -> usize {
    let optional = [&member.instance_id, &member.rack_id, &member.subscribed_topic_regex];
    let texts = [&member.member_id, &member.client_id, &member.client_host].into_iter();
    let texts = texts.chain(optional.into_iter().flatten()).chain(&member.subscribed_topic_names);
    let topics =
        member.assignment.topic_partitions.iter().chain(&member.target_assignment.topic_partitions);
    let topics =
        topics.map(|it| size_of_val(it) + it.topic_name.len() + size_of_val(&it.partitions[..]));
    size_of_val(member) + texts.map(|it| size_of_val(it) + it.len()).chain(topics).sum::<usize>()
}
