//! `quorate alarm`, `compact` and `defrag`: commands for when disk space runs short.

use std::io::IsTerminal;
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_client::proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, CompactionRequest, DefragmentRequest, MemberListRequest,
};
use quorate_client::proto::shards::LogPoint;
use quorate_client::{Client, ClientError, Options};
use quorate_core::SortedMap;
use quorate_terminal::ProgressTimer;
use serde_json::{Value, json};

use crate::endpoints::{EndpointArgs, Nodes};
use crate::error::CliError;
use crate::member::{self, ScopeArgs};
use crate::output::CallArgs;
use crate::print;
use crate::quoting::printable;
use crate::shard_health::name_of;

/// How often the members are asked where their shards stand, until each shard has a leader, and the pause in between.
const LEADER_LOOKS: (u32, Duration) = (150, Duration::from_millis(200));
/// A node rewrites all its data.
const DEFRAGMENTED_WITHIN: Duration = Duration::from_secs(3600);

/// List and clear alarms
#[derive(Debug, Args)]
#[command(
    after_help = "A node raises NOSPACE when it has no room, and CORRUPT when its data is damaged or differs. Most \
alarms end by themselves.\n\n\
Example:\n  quorate alarm list"
)]
pub(crate) struct AlarmArgs {
    #[command(subcommand)]
    command: AlarmCommand,
}

#[derive(Debug, Subcommand)]
enum AlarmCommand {
    /// List the alarms
    #[command(after_help = "Example:\n  quorate alarm list --json")]
    List(CallArgs),
    /// Clear all alarms, and print them
    #[command(after_help = "Example:\n  quorate alarm disarm")]
    Disarm(CallArgs),
}

/// Remove the history before a revision
#[derive(Debug, Args)]
#[command(
    after_help = "The present values stay. `quorate status` prints the present revision.\n\n\
Example:\n  quorate compact 1200"
)]
pub(crate) struct CompactArgs {
    /// The first revision that can still be read
    #[arg(value_parser = clap::value_parser!(i64).range(0..))]
    revision: i64,

    /// Wait until the space is free
    #[arg(long)]
    physical: bool,

    #[command(flatten)]
    flags: CallArgs,
}

/// Free the disk space of deleted data now
#[derive(Debug, Args)]
#[command(
    after_help = "A node also does this by itself, later. It covers all keyspaces, and serves requests meanwhile. Old revisions of etcd \
keys stay until `quorate compact`. Without --timeout, the command waits an hour for each node.\n\n\
Examples:\n  quorate defrag --cluster\n  quorate defrag --member n2\n  quorate defrag --purge"
)]
pub(crate) struct DefragArgs {
    /// Also remove the bytes of deleted data from the write-ahead log, on all members; backups keep theirs
    #[arg(long, conflicts_with = "member")]
    purge: bool,

    #[command(flatten)]
    scope: ScopeArgs,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

/// `quorate alarm`
pub(crate) fn alarm(args: AlarmArgs) -> Result<(), CliError> {
    let (flags, action) = match args.command {
        AlarmCommand::List(flags) => (flags, AlarmAction::Get),
        AlarmCommand::Disarm(flags) => (flags, AlarmAction::Deactivate),
    };
    // Without a member and a type, this is about all alarms.
    let request = AlarmRequest { action: action.into(), ..AlarmRequest::default() };
    let has_names = flags.output.write_out()?.is_none();
    let (answer, members) = flags.endpoints.call(async |client| {
        let answer = client.alarm(request).await?;
        let members = if has_names && !answer.alarms.is_empty() {
            member::known(client).await
        } else {
            Vec::new()
        };
        Ok((answer, members))
    })?;
    let name =
        |alarm: &AlarmMember| AlarmType::try_from(alarm.alarm).map(|kind| kind.as_str_name());
    let all: Value = answer
        .alarms
        .iter()
        .map(|alarm| {
            let name = if has_names { name_of(&members, alarm.member_id) } else { String::new() };
            json!({ "memberID": alarm.member_id, "name": name, "alarm": alarm.alarm })
        })
        .collect();
    flags.output.show(answer.header, json!({ "alarms": all }), || {
        let lines = answer.alarms.iter().map(|alarm| {
            let kind = name(alarm).unwrap_or("UNKNOWN");
            // Scripts read these lines, so only a terminal gets the name.
            let member = match has_names && std::io::stdout().is_terminal() {
                true => format!("name:{}", printable(&name_of(&members, alarm.member_id))),
                false => String::new(),
            };
            format!("memberID:{} alarm:{kind} {member}\n", alarm.member_id)
        });
        lines.collect()
    })
}

/// `quorate compact`
pub(crate) fn compact(args: CompactArgs) -> Result<(), CliError> {
    let CompactArgs { revision, physical, flags } = args;
    let request = CompactionRequest { revision, physical };
    let answer = flags.endpoints.call(async |client| {
        let _timer = ProgressTimer::begin("compacting");
        client.compact(request).await
    })?;
    flags.done(answer.header, || format!("compacted revision {revision}"))
}

/// `quorate defrag`
pub(crate) fn defrag(args: DefragArgs) -> Result<(), CliError> {
    args.endpoints.ask(async |nodes| {
        let timeout = args.endpoints.given_timeout().unwrap_or(DEFRAGMENTED_WITHIN);
        if args.purge {
            return purge(nodes, timeout).await;
        }
        let mut failures = Vec::new();
        for (name, endpoint) in args.scope.each(nodes).await? {
            let client = nodes.client_of(&[endpoint], Options { timeout, ..nodes.options })?;
            let timer = ProgressTimer::begin(&format!("defragmenting {name}"));
            let outcome = client.defragment(DefragmentRequest {}).await;
            drop(timer);
            match outcome {
                Ok(_) => print(&format!("Finished defragmenting etcd member[{name}]\n"))?,
                Err(error) => {
                    eprintln!("Failed to defragment etcd member[{}]", printable(&name));
                    failures.push(error);
                }
            }
        }
        match failures.len() {
            0 => Ok(()),
            1 => Err(failures.remove(0).into()),
            _ => Err(ClientError::AllFailed(failures).into()),
        }
    })
}

/// `quorate defrag --purge`
async fn purge(nodes: &Nodes, timeout: Duration) -> Result<(), CliError> {
    let mut members = Vec::new();
    for member in
        nodes.client()?.member_list(MemberListRequest { linearizable: true }).await?.members
    {
        let name = member::shown(&member);
        if member.client_ur_ls.is_empty() {
            return Err(CliError::NotDone(format!(
                "nothing is purged, because member {name} has not started; start it, or remove it"
            )));
        }
        let options = Options { timeout, ..nodes.options };
        members.push((name, nodes.client_of(&nodes.at(&member.client_ur_ls)?, options)?));
    }
    let points = committed_points(&members).await?;
    for (name, client) in &members {
        let timer = ProgressTimer::begin(&format!("purging {name}"));
        client.purge(points.clone()).await.map_err(|error| not_purged(name, error))?;
        drop(timer);
        print(&format!("purged {name}\n"))?;
    }
    print(
        "No member's files have the Redis keys, events and compacted etcd keys that were deleted before.\nBackups, archives, standbys and topics keep their own copies.\n",
    )
}

/// For each group an entry that comes no earlier than any acknowledged write.
async fn committed_points(members: &[(String, Client)]) -> Result<Vec<LogPoint>, CliError> {
    for _ in 0..LEADER_LOOKS.0 {
        let mut points = SortedMap::<u32, LogPoint>::new();
        for (name, client) in members {
            for point in client.purge(Vec::new()).await.map_err(|error| not_purged(name, error))? {
                let known = points.entry(point.group).or_insert(point);
                (known.index, known.is_leader) =
                    (known.index.max(point.index), known.is_leader || point.is_leader);
            }
        }
        if points.values().all(|point| point.is_leader) {
            return Ok(points.values().copied().collect());
        }
        tokio::time::sleep(LEADER_LOOKS.1).await;
    }
    Err(CliError::NotDone(
        "nothing is purged, because a shard has no leader; see `quorate doctor`".into(),
    ))
}

fn not_purged(member: &str, error: ClientError) -> CliError {
    CliError::NotDone(format!("member {member} is not purged: {}", CliError::from(error)))
}
