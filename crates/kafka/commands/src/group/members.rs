//! Reads a group's members and their partitions. The classic and the consumer protocol each have a request for that.

use bytes::Buf;
use quorate_command::error::CliError;
use quorate_core::SortedMap;
use quorate_kafka_wire::messages::{
    ApiVersionsRequest, ConsumerGroupDescribeRequest, DescribeGroupsRequest,
    DescribedConsumerGroup, DescribedGroup,
};
use quorate_kafka_wire::{ApiKey, ErrorCode};
use serde_json::{Value, json};

use super::{Partition, ask};
use crate::brokers::Brokers;

/// A group as rows of tables.
pub(super) struct Group {
    pub(super) summary: Value,
    pub(super) members: Vec<Value>,
    /// The id of the member that reads each partition.
    pub(super) owners: SortedMap<Partition, String>,
}

pub(super) async fn describe(brokers: &mut Brokers, name: &str) -> Result<Group, CliError> {
    let classic = DescribeGroupsRequest { groups: vec![name.into()], ..Default::default() };
    let served = brokers.any(0, &ApiVersionsRequest::default()).await?.api_keys;
    // The group may change its protocol between two requests, so only a second classic request says that it is missing.
    if served.iter().any(|it| it.api_key == ApiKey::ConsumerGroupDescribe.code()) {
        let found = ask(brokers, name, 6, &classic, |it| {
            Some(unless_missing(it.groups.first()?.error_code))
        })
        .await?;
        if let Some(group) = found.groups.into_iter().find(|it| !it.error_code.is_error()) {
            return Ok(of_classic(group));
        }
        let request =
            ConsumerGroupDescribeRequest { group_ids: vec![name.into()], ..Default::default() };
        let found = ask(brokers, name, 1, &request, |it| {
            Some(unless_missing(it.groups.first()?.error_code))
        })
        .await?;
        if let Some(group) = found.groups.into_iter().find(|it| !it.error_code.is_error()) {
            return Ok(of_consumers(group));
        }
    }
    let mut found =
        ask(brokers, name, 6, &classic, |it| Some(it.groups.first()?.error_code)).await?;
    Ok(of_classic(found.groups.pop().unwrap_or_default()))
}

fn unless_missing(code: ErrorCode) -> ErrorCode {
    if code == ErrorCode::GROUP_ID_NOT_FOUND { ErrorCode::NONE } else { code }
}

fn of_classic(group: DescribedGroup) -> Group {
    let (mut members, mut owners) = (Vec::new(), SortedMap::new());
    for member in &group.members {
        let partitions =
            partitions_in(&member.member_assignment).filter(|_| group.protocol_type == "consumer");
        for partition in partitions.unwrap_or_default() {
            owners.insert(partition, member.member_id.clone());
        }
        members.push(row(
            &member.member_id,
            member.group_instance_id.as_deref(),
            &member.client_id,
            &member.client_host,
        ));
    }
    let summary = json!({ "group": group.group_id, "state": group.group_state, "protocol": group.protocol_data });
    Group { summary, members, owners }
}

fn of_consumers(group: DescribedConsumerGroup) -> Group {
    let (mut members, mut owners) = (Vec::new(), SortedMap::new());
    for member in &group.members {
        for topic in &member.assignment.topic_partitions {
            for index in &topic.partitions {
                owners.insert((topic.topic_name.clone(), *index), member.member_id.clone());
            }
        }
        let mut row = row(
            &member.member_id,
            member.instance_id.as_deref(),
            &member.client_id,
            &member.client_host,
        );
        row["protocol"] = Value::from(if member.member_type == 0 { "classic" } else { "consumer" });
        row["epoch"] = member.member_epoch.into();
        members.push(row);
    }
    let mut summary = json!({ "group": group.group_id, "state": group.group_state, "protocol": group.assignor_name });
    summary["epoch"] = group.group_epoch.into();
    Group { summary, members, owners }
}

fn row(member: &str, instance: Option<&str>, client: &str, host: &str) -> Value {
    json!({ "member": member, "instance": instance, "client": client, "host": host.trim_start_matches('/') })
}

/// The partitions in a consumer's assignment; none if it is invalid. All versions begin alike.
fn partitions_in(assignment: &[u8]) -> Option<Vec<Partition>> {
    let (mut rest, mut partitions) = (assignment.get(2..)?, Vec::new());
    for _ in 0..rest.try_get_u32().ok()? {
        // No topic has a longer name, and each partition gets a copy.
        let length = rest.try_get_u16().ok().filter(|length| *length < 256)?;
        let topic = str::from_utf8(rest.split_off(..length.into())?).ok()?;
        for _ in 0..rest.try_get_u32().ok()? {
            partitions.push((topic.into(), rest.try_get_i32().ok()?));
        }
    }
    Some(partitions)
}
