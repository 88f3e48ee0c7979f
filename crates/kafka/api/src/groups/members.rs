//! JoinGroup, SyncGroup, Heartbeat and LeaveGroup.
//!
//! A member waits for a rebalance with reads, which any later leader can answer. They keep its session alive, until its client
//! hangs up.

use std::hash::{BuildHasher, RandomState};

use quorate_kafka_catalog::TopicDirectory;
use quorate_kafka_groups::limits::NAME_BYTES_MAX;
use quorate_kafka_groups::{
    Assignment, Command, Identity, Join, Leave, Membership, Protocol, Reply, Sync,
};
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse,
    JoinGroupResponseMember, LeaveGroupRequest, LeaveGroupResponse, MemberResponse,
    SyncGroupRequest, SyncGroupResponse,
};

use super::{ask, code_of, failed, outcome};
use crate::context::Context;

/// How much of a client's name is kept, and begins its member id.
const CLIENT_ID_BYTES_MAX: usize = NAME_BYTES_MAX / 4;
/// How often a join of an older client is repeated. That has no further effect if it has happened.
const JOIN_RETRIES: u32 = 3;

pub(crate) async fn join_group(cx: &Context, request: JoinGroupRequest) -> JoinGroupResponse {
    let (group, given_id) = (request.group_id.clone(), request.member_id.clone());
    let join = join_of(cx, request);
    let member_id = join.who.member.clone();
    match join_and_wait(cx, &group, join).await {
        Ok(Reply::Joined(joined)) => {
            let members = joined.members.into_iter().map(|member| JoinGroupResponseMember {
                member_id: member.who.member,
                group_instance_id: member.who.instance,
                metadata: member.metadata,
            });
            JoinGroupResponse {
                generation_id: joined.generation,
                protocol_type: Some(joined.protocol_type),
                protocol_name: Some(joined.protocol),
                leader: joined.leader,
                skip_assignment: joined.skips_assignment,
                member_id,
                members: members.collect(),
                ..Default::default()
            }
        }
        other => {
            let error_code = failed(cx, other);
            JoinGroupResponse {
                error_code,
                protocol_name: (cx.version < 7).then(String::new),
                member_id: if error_code == ErrorCode::MEMBER_ID_REQUIRED {
                    member_id
                } else {
                    given_id
                },
                ..Default::default()
            }
        }
    }
}

async fn join_and_wait(cx: &Context, group: &str, mut join: Join) -> Result<Reply, ErrorCode> {
    let mut command = Command::Join(Box::new(join.clone()));
    // An older client learns its id only at the end. After an error it would take another, and leave this member behind.
    let is_unnamed = join.is_new && !join.confirms_id && join.who.instance.is_none();
    let mut retries = if is_unnamed { JOIN_RETRIES } else { 0 };
    join.is_new = false;
    loop {
        command = match ask(cx, group, command.clone()).await {
            Err(ErrorCode::COORDINATOR_NOT_AVAILABLE) if retries > 0 => {
                retries -= 1;
                command
            }
            Ok(Reply::Pending(())) => Command::AwaitJoin(join.who.clone()),
            // The next rebalance began before this member had learned of the last one's end.
            Err(ErrorCode::REBALANCE_IN_PROGRESS) => Command::Join(Box::new(join.clone())),
            answer => return answer,
        };
    }
}

fn join_of(cx: &Context, request: JoinGroupRequest) -> Join {
    let (is_new, instance) = (request.member_id.is_empty(), request.group_instance_id);
    let member = match is_new {
        true => new_member_id(instance.as_ref().unwrap_or(&cx.client_id)),
        false => request.member_id,
    };
    let session_timeout_ms = request.session_timeout_ms.try_into().unwrap_or(0);
    let protocols = request.protocols.into_iter();
    Join {
        who: Identity { member, instance },
        is_new,
        confirms_id: cx.version >= 4,
        can_skip_assignment: cx.version >= 9,
        client_id: shortened(&cx.client_id).into(),
        client_host: format!("/{}", cx.address.ip()),
        session_timeout_ms,
        rebalance_timeout_ms: request.rebalance_timeout_ms.try_into().unwrap_or(session_timeout_ms),
        protocol_type: request.protocol_type,
        protocols: protocols.map(|it| Protocol { name: it.name, metadata: it.metadata }).collect(),
    }
}

/// A name and a UUID, as in Kafka. The system's hash seeds are random.
pub(super) fn new_member_id(name: &str) -> String {
    let [high, low] = [0, 1].map(|it| RandomState::new().hash_one(it));
    let hex = format!("{high:016x}{low:016x}");
    [shortened(name), &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

pub(super) fn shortened(name: &str) -> &str {
    &name[..name.floor_char_boundary(CLIENT_ID_BYTES_MAX)]
}

pub(crate) async fn sync_group(cx: &Context, request: SyncGroupRequest) -> SyncGroupResponse {
    let who = Identity { member: request.member_id, instance: request.group_instance_id };
    let (group, membership) =
        (&request.group_id, Membership { who, generation: request.generation_id });
    let topics_created = match request.assignments.is_empty() {
        true => 0,
        false => cx.cluster().await.directory().topics_created(),
    };
    let assignments = request.assignments.into_iter();
    let sync = Sync {
        membership: membership.clone(),
        protocol_type: request.protocol_type,
        protocol: request.protocol_name,
        topics_created,
        assignments: assignments
            .map(|it| Assignment { member: it.member_id, assignment: it.assignment })
            .collect(),
    };
    let mut answer = ask_as_member(cx, group, Command::Sync(sync)).await;
    while answer == Ok(Reply::Pending(())) {
        answer = ask(cx, group, Command::AwaitAssignment(membership.clone())).await;
    }
    match answer {
        Ok(Reply::Assigned(assigned)) => SyncGroupResponse {
            protocol_type: Some(assigned.protocol_type),
            protocol_name: Some(assigned.protocol),
            assignment: assigned.assignment,
            ..Default::default()
        },
        other => SyncGroupResponse { error_code: failed(cx, other), ..Default::default() },
    }
}

pub(crate) async fn heartbeat(cx: &Context, request: HeartbeatRequest) -> HeartbeatResponse {
    let who = Identity { member: request.member_id, instance: request.group_instance_id };
    let command = Command::Heartbeat(Membership { who, generation: request.generation_id });
    let answer = ask_as_member(cx, &request.group_id, command).await;
    HeartbeatResponse { error_code: outcome(cx, answer), ..Default::default() }
}

pub(crate) async fn leave_group(cx: &Context, request: LeaveGroupRequest) -> LeaveGroupResponse {
    let listed = request.members.into_iter();
    let members = match cx.version {
        0..=2 => vec![Identity { member: request.member_id, instance: None }],
        _ => listed
            .map(|it| Identity { member: it.member_id, instance: it.group_instance_id })
            .collect(),
    };
    let command = Command::Leave(Leave { members: members.clone() });
    let codes = match ask_as_member(cx, &request.group_id, command).await {
        Ok(Reply::Outcomes(outcomes)) => outcomes.each.into_iter().map(code_of),
        other => return LeaveGroupResponse { error_code: failed(cx, other), ..Default::default() },
    };
    let members = members.into_iter().zip(codes).map(|(who, error_code)| MemberResponse {
        member_id: who.member,
        group_instance_id: who.instance,
        error_code,
    });
    let mut response = LeaveGroupResponse { members: members.collect(), ..Default::default() };
    if let (0..=2, Some(only)) = (cx.version, response.members.first()) {
        response.error_code = only.error_code;
    }
    response
}

/// The group with the empty id may have offsets, but no members.
async fn ask_as_member(cx: &Context, group: &str, command: Command) -> Result<Reply, ErrorCode> {
    if group.is_empty() { Err(ErrorCode::INVALID_GROUP_ID) } else { ask(cx, group, command).await }
}
