//! `quorate group`: the consumer groups of the Kafka API, and their offsets.

mod members;
pub mod restore;

use clap::{ArgGroup, Args, Subcommand, value_parser};
use quorate_command::error::CliError;
use quorate_command::numbers::unix_ms;
use quorate_command::{print, wait_for};
use quorate_core::{SortedMap, SortedSet};
use quorate_kafka_wire::messages::{
    DeleteGroupsRequest, ListGroupsRequest, OffsetCommitRequest, OffsetCommitRequestPartition,
    OffsetCommitRequestTopic, OffsetFetchRequest,
};
use quorate_kafka_wire::{ErrorCode, Request};
use quorate_quoting::printable;
use quorate_terminal::table::Align;
use serde_json::json;

use crate::brokers::{Brokers, EARLIEST, KafkaArgs, LATEST, RetryPacer, address, check};
use crate::rows::{self, RowFormat};

/// A topic, and the number of a partition.
type Partition = (String, i32);

/// Show the consumer groups of the Kafka API with their lag, and change their offsets
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  quorate group describe billing\n  \
quorate group reset-offsets billing --topic orders --to-earliest")]
pub struct GroupArgs {
    #[command(subcommand)]
    command: GroupCommand,

    #[command(flatten)]
    cluster: KafkaArgs,
}

#[derive(Debug, Subcommand)]
enum GroupCommand {
    /// List the groups
    #[command(after_help = "Example:\n  quorate group list --json")]
    List(RowFormat),
    /// Show a group's members, offsets and lag
    #[command(after_help = "Example:\n  quorate group describe billing")]
    Describe {
        /// The group
        group: String,
        #[command(flatten)]
        format: RowFormat,
    },
    /// Delete a group that has no members, with its offsets
    #[command(after_help = "Example:\n  quorate group delete billing")]
    Delete {
        /// The group
        group: String,
    },
    /// Set the offsets of a group that has no members
    #[command(
        after_help = "Example:\n  quorate group reset-offsets billing --to-time '2h ago' --dry-run"
    )]
    ResetOffsets(ResetArgs),
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("target").required(true)))]
struct ResetArgs {
    /// The group
    #[arg(value_name = "GROUP")]
    name: String,

    /// A topic; may be repeated [default: all for which the group has offsets]
    #[arg(long)]
    topic: Vec<String>,

    /// Only this partition of each topic
    #[arg(long, value_name = "N", requires = "topic", value_parser = value_parser!(i32).range(0..))]
    partition: Option<i32>,

    /// Go to the oldest record
    #[arg(long, group = "target")]
    to_earliest: bool,

    /// Skip all present records
    #[arg(long, group = "target")]
    to_latest: bool,

    /// Go to this offset, or to the nearest that the partition has
    #[arg(long, group = "target", value_name = "N", value_parser = value_parser!(i64).range(0..))]
    to_offset: Option<i64>,

    /// Go to the first record from this time on: 2026-01-01T12:00:00Z, '2h ago', or milliseconds since 1970
    #[arg(long, group = "target", value_name = "TIME")]
    #[arg(value_parser = unix_ms)]
    to_time: Option<i64>,

    /// Go so many records forward, or back if it is negative
    #[arg(long, group = "target", value_name = "N", allow_negative_numbers = true)]
    shift_by: Option<i64>,

    /// Show the new offsets, and change nothing
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    format: RowFormat,
}

/// `quorate group`
pub fn run(GroupArgs { command, cluster }: GroupArgs) -> Result<(), CliError> {
    wait_for(async {
        let brokers = &mut cluster.connect().await?;
        match command {
            GroupCommand::List(format) => list(brokers, format).await,
            GroupCommand::Describe { group, format } => describe(brokers, &group, format).await,
            GroupCommand::Delete { group } => delete(brokers, &group).await,
            GroupCommand::ResetOffsets(args) => reset(brokers, &args).await,
        }
    })
}

async fn list(brokers: &mut Brokers, format: RowFormat) -> Result<(), CliError> {
    let retry = RetryPacer::begin();
    let rows = loop {
        match list_once(brokers).await {
            Ok(rows) => break rows,
            Err(error) => retry.after(error).await?,
        }
    };
    let header = [("group", Align::Left), ("state", Align::Left), ("type", Align::Left)];
    let row =
        |[group, state, kind]: [String; 3]| json!({ "group": group, "state": state, "type": kind });
    format.print(&header, rows.into_iter().map(row).collect())
}

/// Any broker may list groups.
async fn list_once(brokers: &mut Brokers) -> Result<SortedSet<[String; 3]>, CliError> {
    let mut rows = SortedSet::new();
    for broker in brokers.metadata(Some(&[])).await?.brokers {
        let answer = brokers
            .at(&address(&broker.host, broker.port), 4, &ListGroupsRequest::default())
            .await?;
        check(answer.error_code, "the list of groups")?;
        let groups = answer.groups.into_iter();
        rows.extend(groups.map(|it| [it.group_id, it.group_state, it.protocol_type]));
    }
    Ok(rows)
}

async fn describe(brokers: &mut Brokers, name: &str, format: RowFormat) -> Result<(), CliError> {
    let (group, committed) =
        (members::describe(brokers, name).await?, committed(brokers, name).await?);
    let members::Group { mut summary, members, owners } = group;
    let partitions: SortedSet<_> = committed.keys().chain(owners.keys()).collect();
    let (mut starts, mut ends) = (SortedMap::new(), SortedMap::new());
    let retry = RetryPacer::for_description();
    for topic in partitions.iter().map(|(topic, _)| topic).collect::<SortedSet<_>>() {
        // A member may still have a topic that was deleted.
        if let Ok(described) = brokers.describe(topic, &retry).await {
            starts.insert(topic, described.starts);
            ends.insert(topic, described.ends);
        }
    }
    let row = |partition @ (topic, index): &Partition| {
        let offset = committed.get(partition).copied();
        let end = ends.get(topic).and_then(|it| it.get(index)).copied();
        let start = starts.get(topic).and_then(|it| it.get(index)).copied().unwrap_or(0);
        let lag = end.zip(offset).map(|(end, offset)| end.saturating_sub(offset.max(start)).max(0));
        let owner = owners.get(partition);
        json!({ "topic": topic, "partition": index, "offset": offset, "end": end, "lag": lag, "member": owner })
    };
    let partitions: Vec<_> = partitions.into_iter().map(row).collect();
    if format.json {
        (summary["members"], summary["partitions"]) = (members.into(), partitions.into());
        return print(&format!("{summary}\n"));
    }
    summary["members"] = members.len().into();
    let (left, right) = (Align::Left, Align::Right);
    let header = [("group", left), ("state", left), ("protocol", left), ("members", right)];
    let mut tables = vec![rows::render(&header, &[summary])];
    if !members.is_empty() {
        let mut header =
            vec![("member", left), ("instance", left), ("client", left), ("host", left)];
        if members[0].get("epoch").is_some() {
            header.extend([("protocol", left), ("epoch", right)]);
        }
        tables.push(rows::render(&header, &members));
    }
    if !partitions.is_empty() {
        let header = [
            ("topic", left),
            ("partition", right),
            ("offset", right),
            ("end", right),
            ("lag", right),
            ("member", left),
        ];
        tables.push(rows::render(&header, &partitions));
    }
    print(&tables.join("\n"))
}

async fn delete(brokers: &mut Brokers, name: &str) -> Result<(), CliError> {
    let request = DeleteGroupsRequest { groups_names: vec![name.into()] };
    ask(brokers, name, 2, &request, |it| it.results.first().map(|it| it.error_code)).await?;
    print(&format!("Group {} deleted\n", printable(name)))
}

async fn reset(brokers: &mut Brokers, args: &ResetArgs) -> Result<(), CliError> {
    let committed = committed(brokers, &args.name).await?;
    let names: SortedSet<_> = match &args.topic[..] {
        [] => committed.keys().map(|(topic, _)| topic).collect(),
        given => given.iter().collect(),
    };
    if names.is_empty() {
        return Err(CliError::NotDone(format!(
            "group {} has no offsets; name a --topic",
            printable(&args.name)
        )));
    }
    let (mut rows, mut topics) = (Vec::new(), Vec::new());
    for name in names {
        let mut partitions = Vec::new();
        for (partition_index, committed_offset) in targets(brokers, args, name, &committed).await? {
            let old = committed.get(&(name.clone(), partition_index)).copied();
            rows.push(json!({ "topic": name, "partition": partition_index, "old": old, "new": committed_offset }));
            partitions.push(OffsetCommitRequestPartition {
                partition_index,
                committed_offset,
                ..Default::default()
            });
        }
        topics.push(OffsetCommitRequestTopic { name: name.clone(), partitions });
    }
    if !args.dry_run {
        commit(brokers, &args.name, topics).await?;
    }
    let header = [
        ("topic", Align::Left),
        ("partition", Align::Right),
        ("old", Align::Right),
        ("new", Align::Right),
    ];
    args.format.print(&header, rows)?;
    print(if args.dry_run && !args.format.json { "\nNothing was changed.\n" } else { "" })
}

/// Sets offsets of a group that has no members.
pub(crate) async fn commit(
    brokers: &mut Brokers,
    group: &str,
    topics: Vec<OffsetCommitRequestTopic>,
) -> Result<(), CliError> {
    let request = OffsetCommitRequest { group_id: group.into(), topics, ..Default::default() };
    ask(brokers, group, 8, &request, |response| {
        let codes = response.topics.iter().flat_map(|it| &it.partitions).map(|it| it.error_code);
        codes.max_by_key(|code| code.is_error())
    })
    .await?;
    Ok(())
}

/// The partitions of a topic that are reset, with their new offsets.
async fn targets(
    brokers: &mut Brokers,
    args: &ResetArgs,
    topic: &str,
    committed: &SortedMap<Partition, i64>,
) -> Result<Vec<(i32, i64)>, CliError> {
    let starts = brokers.offsets(topic, args.partition, EARLIEST).await?;
    let ends = brokers.offsets(topic, args.partition, LATEST).await?;
    let by_time = match args.to_time {
        Some(time) => brokers
            .offsets(topic, args.partition, time)
            .await?
            .into_iter()
            .collect::<SortedMap<_, _>>(),
        None => SortedMap::new(),
    };
    let mut targets = Vec::new();
    for ((index, start), (_, end)) in starts.into_iter().zip(ends) {
        let wanted = match (args.to_offset, args.shift_by) {
            (Some(offset), _) => offset,
            (_, Some(shift)) => {
                let why = || {
                    format!(
                        "partition {index} of topic {} has no offset to shift",
                        printable(topic)
                    )
                };
                committed
                    .get(&(topic.into(), index))
                    .ok_or_else(|| CliError::NotDone(why()))?
                    .saturating_add(shift)
            }
            _ if args.to_earliest => start,
            _ if args.to_latest => end,
            // No record may be that new.
            _ => by_time.get(&index).copied().filter(|it| *it >= 0).unwrap_or(end),
        };
        targets.push((index, wanted.max(start).min(end)));
    }
    Ok(targets)
}

async fn committed(
    brokers: &mut Brokers,
    name: &str,
) -> Result<SortedMap<Partition, i64>, CliError> {
    let request = OffsetFetchRequest { group_id: name.into(), topics: None, ..Default::default() };
    let topics = ask(brokers, name, 7, &request, |it| Some(it.error_code)).await?.topics;
    let offsets = topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|it| ((topic.name.clone(), it.partition_index), it.committed_offset))
    });
    Ok(offsets.filter(|(_, offset)| *offset >= 0).collect())
}

/// Sends a request about a group, and repeats it while the group has no coordinator. Any broker forwards it.
async fn ask<R: Request>(
    brokers: &mut Brokers,
    group: &str,
    version: i16,
    request: &R,
    code_of: impl Fn(&R::Response) -> Option<ErrorCode>,
) -> Result<R::Response, CliError> {
    let (retry, what) = (RetryPacer::begin(), format!("group {}", printable(group)));
    loop {
        let response = brokers.any(version, request).await?;
        let why = match code_of(&response).unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR) {
            ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::NOT_COORDINATOR => {
                let why = format!("{what} has no coordinator that answers; see `quorate status`");
                retry.after(CliError::NotDone(why)).await?;
                continue;
            }
            ErrorCode::GROUP_ID_NOT_FOUND => {
                "does not exist; `quorate group list` shows the groups"
            }
            ErrorCode::NON_EMPTY_GROUP | ErrorCode::UNKNOWN_MEMBER_ID => {
                "has members; stop its consumers first"
            }
            code => return check(code, &what).map(|()| response),
        };
        return Err(CliError::NotDone(format!("{what} {why}")));
    }
}

#[cfg(test)]
mod tests {
    use quorate_kafka_wire::messages::OffsetFetchResponse;

    use super::*;
    use crate::brokers::tests::answering;

    #[tokio::test]
    async fn offsets_are_fetched_again_while_the_coordinator_changes() {
        let responses = [ErrorCode::NOT_COORDINATOR, ErrorCode::NONE]
            .map(|error_code| OffsetFetchResponse { error_code, ..Default::default() });
        assert!(committed(&mut answering(responses).await, "billing").await.is_ok());
    }
}
