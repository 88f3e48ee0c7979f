//! DescribeGroups, ListGroups and DeleteGroups.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_core::SortedMap;
use quorate_kafka_groups::{Command, Description, Reply, Request, Summary};
use quorate_kafka_keyspace::TopicCatalog;
use quorate_kafka_wire::ErrorCode;
use quorate_kafka_wire::messages::{
    DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest,
    DescribeGroupsResponse, DescribedGroup, DescribedGroupMember, ListGroupsRequest,
    ListGroupsResponse, ListedGroup,
};

use super::{ask, check_room, failed, outcome, send};
use crate::access::{Operation, Resource};
use crate::context::Context;

/// How long a client may take to ask all brokers for their groups.
const LISTING_WITHIN: Duration = Duration::from_secs(2);

pub(crate) async fn describe_groups(
    cx: &Context,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let (mut groups, mut bytes) = (Vec::new(), 0);
    for group_id in request.groups {
        let answer = match check_room(cx, bytes) {
            Ok(()) => ask(cx, &group_id, Command::Describe(())).await,
            Err(code) => Err(code),
        };
        let mut group = match answer {
            Ok(Reply::Description(it)) if !it.summary.has_consumer_protocol => described(it),
            // As in Kafka, only ConsumerGroupDescribe shows the other groups.
            Ok(Reply::Description(_)) | Err(ErrorCode::GROUP_ID_NOT_FOUND) => {
                let mut dead = DescribedGroup { group_state: "Dead".into(), ..Default::default() };
                if cx.version >= 6 {
                    dead.error_code = ErrorCode::GROUP_ID_NOT_FOUND;
                    dead.error_message = Some(format!("Classic group {group_id} not found."));
                }
                dead
            }
            other => DescribedGroup { error_code: failed(cx, other), ..Default::default() },
        };
        if request.include_authorized_operations && !group.error_code.is_error() {
            group.authorized_operations = cx.authorized_operations(Resource::Group(&group_id));
        }
        bytes += group.protocol_type.len() + group.protocol_data.len();
        bytes += group.members.iter().map(bytes_of).sum::<usize>();
        groups.push(DescribedGroup { group_id, ..group });
    }
    DescribeGroupsResponse { groups, ..Default::default() }
}

fn described(Description { summary, protocol, members, .. }: Description) -> DescribedGroup {
    let members = members.into_iter().map(|member| DescribedGroupMember {
        member_id: member.who.member,
        group_instance_id: member.who.instance,
        client_id: member.client_id,
        client_host: member.client_host,
        member_metadata: member.metadata,
        member_assignment: member.assignment,
    });
    DescribedGroup {
        group_state: summary.phase().name().into(),
        protocol_type: summary.protocol_type,
        protocol_data: protocol,
        members: members.collect(),
        ..Default::default()
    }
}

fn bytes_of(member: &DescribedGroupMember) -> usize {
    let names = [&member.member_id, &member.client_id, &member.client_host];
    let names: usize = names.into_iter().chain(&member.group_instance_id).map(String::len).sum();
    size_of_val(member) + names + member.member_metadata.len() + member.member_assignment.len()
}

/// Clients ask each broker, and most keep duplicates. So one broker, the lister, gives all groups, and the others give none.
///
/// A client may have asked some brokers before the lister changed, so all refuse for a moment after that. Java's client would
/// repeat only the refused requests, and ask a failed lister when it is back. It removes duplicates, so each broker gives it all.
pub(crate) async fn list_groups(cx: &Context, request: ListGroupsRequest) -> ListGroupsResponse {
    match list(cx, &request).await {
        Ok(groups) => ListGroupsResponse { groups, ..Default::default() },
        Err(code) => ListGroupsResponse { error_code: failed(cx, Err(code)), ..Default::default() },
    }
}

async fn list(cx: &Context, request: &ListGroupsRequest) -> Result<Vec<ListedGroup>, ErrorCode> {
    let catalog =
        cx.node().catalog(true).await.map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    if !cx.session.is_java.load(Relaxed) && !is_lister(cx, &catalog)? {
        return Ok(Vec::new());
    }
    let passes = |filter: &[String], name: &str| {
        filter.is_empty() || filter.iter().any(|it| it.eq_ignore_ascii_case(name))
    };
    let sees_all = cx.may(Operation::Describe, Resource::Cluster);
    // A filter may be long, so each is searched only a few times.
    let mut verdicts = SortedMap::new();
    let (mut groups, mut bytes) = (Vec::new(), 0);
    for shard in 0..catalog.coordinators.len() as u32 {
        let Reply::Listing(listing) = send(cx, Request::list(shard)).await? else {
            return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
        };
        for group in listing.groups.into_iter().map(listed) {
            let kind = (group.group_type.clone(), group.group_state.clone());
            let is_wanted = *verdicts.entry(kind).or_insert_with(|| {
                passes(&request.types_filter, &group.group_type)
                    && passes(&request.states_filter, &group.group_state)
            });
            if is_wanted
                && (sees_all || cx.may(Operation::Describe, Resource::Group(&group.group_id)))
            {
                bytes += size_of_val(&group) + group.group_id.len() + group.protocol_type.len();
                groups.push(group);
            }
        }
        check_room(cx, bytes)?;
    }
    Ok(groups)
}

/// Whether this broker gives whole lists. It fails while a client may have asked the former one.
pub(crate) fn is_lister(cx: &Context, catalog: &TopicCatalog) -> Result<bool, ErrorCode> {
    match catalog.has_new_lister(cx.node().uptime(), LISTING_WITHIN) {
        true => Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
        false => Ok(catalog.lister == Some(cx.config().me)),
    }
}

fn listed(summary: Summary) -> ListedGroup {
    ListedGroup {
        group_state: summary.phase().name().into(),
        group_id: summary.group,
        protocol_type: summary.protocol_type,
        group_type: if summary.has_consumer_protocol { "consumer" } else { "classic" }.into(),
    }
}

pub(crate) async fn delete_groups(
    cx: &Context,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let mut results = Vec::new();
    for group_id in request.groups_names {
        let entry = cx.audit("DeleteGroups", &group_id);
        let error_code = outcome(cx, ask(cx, &group_id, Command::Delete(())).await);
        entry.finish(error_code);
        results.push(DeletableGroupResult { group_id, error_code });
    }
    DeleteGroupsResponse { results, ..Default::default() }
}
