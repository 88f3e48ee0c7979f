//! `quorate endpoint` and `quorate health`: each node by itself, printed as etcdctl does.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use futures_util::future::join_all;
use quorate_client::proto::etcdserverpb::{
    AlarmMember, AlarmRequest, HashKvRequest, HashKvResponse, Member, MemberListRequest,
    RangeRequest, StatusResponse,
};
use quorate_client::{Client, ClientError};
use serde_json::{Value, json};

use crate::endpoints::{EndpointArgs, Nodes};
use crate::error::CliError;
use crate::fields::Fields;
use crate::member::ScopeArgs;
use crate::output::{OutputArgs, WriteOut, print_json, with_header};
use crate::quoting::printable;
use crate::shard_health::{ShardReport, name_of};
use crate::survey::main_cluster;
use crate::{diagnosis, print, table};

/// The end of the error of a node whose only trouble is the alarm of another.
const ALARMS_OF_OTHERS: &str = "; none on this member";

/// Ask each endpoint by itself, with etcdctl's output
#[derive(Debug, Args)]
#[command(
    after_help = "For scripts that were written for etcd; `quorate status` is for people.\n\n\
Example:\n  quorate endpoint status --cluster -w table"
)]
pub(crate) struct EndpointCommandArgs {
    #[command(subcommand)]
    command: EndpointCommand,
}

#[derive(Debug, Subcommand)]
enum EndpointCommand {
    /// Check that each node serves
    #[command(after_help = "Example:\n  quorate endpoint health --cluster")]
    Health(EachArgs),
    /// Show the version, size, term and index of each node
    #[command(after_help = "Example:\n  quorate endpoint status --cluster -w table")]
    Status(EachArgs),
    /// Show a hash of the keys of each node, which is the same on all
    #[command(after_help = "Example:\n  quorate endpoint hashkv --cluster --rev 1200")]
    Hashkv {
        /// Up to this revision; 0 is all
        #[arg(long, value_name = "REVISION", default_value_t = 0)]
        #[arg(value_parser = clap::value_parser!(i64).range(0..))]
        rev: i64,

        #[command(flatten)]
        each: EachArgs,
    },
}

/// Check that the nodes and all shards serve
#[derive(Debug, Args)]
#[command(
    after_help = "Reads a key through each endpoint, which needs a majority. The exit code is 1 if one of them \
does not serve, if a member has an alarm, or if a shard is unavailable. Under-replicated shards get a warning.\n\n\
Examples:\n  quorate health --cluster\n  quorate health --member n2"
)]
pub(crate) struct HealthArgs {
    #[command(flatten)]
    each: EachArgs,
}

#[derive(Debug, Args)]
struct EachArgs {
    #[command(flatten)]
    scope: ScopeArgs,

    #[command(flatten)]
    output: OutputArgs,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

/// `quorate endpoint`
pub(crate) fn run(args: EndpointCommandArgs) -> Result<(), CliError> {
    match args.command {
        EndpointCommand::Health(each) => {
            let checked = each.ask(async |client| healthy(client, &[]).await)?;
            show_health(&each, &checked, checked.iter().map(health_as_json).collect())
        }
        EndpointCommand::Status(each) => show_status(&each),
        EndpointCommand::Hashkv { rev, each } => show_hashes(rev, &each),
    }
}

/// `quorate health`
pub(crate) fn health(args: HealthArgs) -> Result<(), CliError> {
    let members = RefCell::new(Vec::new());
    let asked = args.each.ask(async |client| {
        let shards = ShardReport::of(client).await?;
        let list =
            client.member_list(MemberListRequest { linearizable: false }).await.unwrap_or_default();
        let (cluster, known) = (list.header.map(|it| it.cluster_id), list.members);
        members.borrow_mut().extend(known.clone());
        // The shards come first: the key that `healthy` reads may be in an unavailable one.
        let health = match shards.outages() {
            outages if outages.is_empty() => match healthy(client, &known).await {
                // This is explained by the caller.
                Err(CliError::Client(error)) => return Err(error.into()),
                health => health,
            },
            outages => Err(CliError::NotDone(outages.join("; "))),
        };
        Ok((health, shards, cluster))
    })?;
    let main =
        main_cluster(&Vec::from_iter(asked.iter().filter_map(|(_, it)| it.as_ref().ok()?.2)));
    let members: Vec<Member> = members.into_inner();
    let (mut checked, mut json, mut warnings) = (Vec::new(), Vec::new(), BTreeSet::new());
    for (endpoint, answer) in asked {
        let (health, shards) = match (answer, main) {
            (Ok((_, _, Some(own))), Some(main)) if own != main => {
                let cause = format!(
                    "it is of the cluster {own:x}, and other endpoints are of {main:x}; see `quorate doctor`"
                );
                (Err(CliError::NotDone(cause)), ShardReport::default())
            }
            (Ok((health, shards, _)), _) => (health, shards),
            (Err(error), _) => (Err(error), ShardReport::default()),
        };
        let node = (endpoint, health);
        let mut fields = shards.add_to(health_as_json(&node));
        if let Some(name) = name_at(&members, &node.0) {
            fields["name"] = name.into();
        }
        json.push(fields);
        warnings.extend(shards.warnings());
        checked.push(node);
    }
    let outcome = match args.each.output.write_out()? {
        None if !args.each.output.is_json()? => show_causes(&checked, &members),
        _ => show_health(&args.each, &checked, json.into()),
    };
    warnings.iter().for_each(|warning| eprintln!("{warning}"));
    outcome
}

/// The name of the member that advertises an endpoint.
fn name_at<'a>(members: &'a [Member], endpoint: &str) -> Option<&'a str> {
    let is_it = |url: &String| url.rsplit("://").next() == endpoint.rsplit("://").next();
    members.iter().find(|it| it.client_ur_ls.iter().any(is_it)).map(|it| it.name.as_str())
}

/// Prints a line for people about each node. Then fails if the cluster is unhealthy.
fn show_causes(checked: &Answers<Duration>, members: &[Member]) -> Result<(), CliError> {
    for (endpoint, health) in checked {
        let node = name_at(members, endpoint)
            .map_or_else(|| endpoint.clone(), |name| format!("{} at {endpoint}", printable(name)));
        match health.as_ref().map_err(reason) {
            Ok(took) => print(&format!(
                "{node} is healthy: successfully committed proposal: took = {took:?}\n"
            ))?,
            Err(cause) if cause.ends_with(ALARMS_OF_OTHERS) => eprintln!("{node} answers. {cause}"),
            Err(cause) => eprintln!("{node} is unhealthy: {cause}"),
        }
    }
    verdict(checked)
}

fn verdict(checked: &Answers<Duration>) -> Result<(), CliError> {
    let is_healthy = checked.iter().all(|(_, health)| health.is_ok());
    if is_healthy { Ok(()) } else { Err(CliError::not_done("unhealthy cluster")) }
}

/// The answer of each endpoint.
type Answers<T> = Vec<(String, Result<T, CliError>)>;

/// Prints the results. Then fails if an endpoint is unhealthy.
fn show_health(args: &EachArgs, checked: &Answers<Duration>, json: Value) -> Result<(), CliError> {
    match args.output.write_out()? {
        _ if args.output.is_json()? => print_json(json)?,
        Some(WriteOut::Table) => {
            let rows: Vec<Vec<String>> = checked.iter().map(health_row).collect();
            print(&table::with_borders(&["ENDPOINT", "HEALTH", "TOOK", "ERROR"], &rows))?;
        }
        Some(WriteOut::Fields) => {
            let mut fields = Fields::default();
            for row in checked.iter().map(health_row) {
                fields.add_text("Endpoint", row[0].as_bytes());
                fields.add("Health", &row[1]);
                fields.add("Took", &row[2]);
                fields.add("Error", &row[3]);
                fields.end_part();
            }
            fields.print()?;
        }
        Some(WriteOut::Simple | WriteOut::Json) | None => {
            for (endpoint, health) in checked {
                match health {
                    Ok(took) => print(&format!(
                        "{endpoint} is healthy: successfully committed proposal: took = {took:?}\n"
                    ))?,
                    Err(error) => eprintln!(
                        "{endpoint} is unhealthy: failed to commit proposal: {}",
                        reason(error)
                    ),
                }
            }
        }
    }
    verdict(checked)
}

/// The first line of an error.
fn reason(error: &CliError) -> String {
    let text = error.to_string();
    printable(text.lines().next().unwrap_or_default().trim_end_matches(':'))
}

fn health_row((endpoint, health): &(String, Result<Duration, CliError>)) -> Vec<String> {
    let (took, error) = match health {
        Ok(took) => (format!("{took:?}"), String::new()),
        Err(error) => (String::new(), reason(error)),
    };
    vec![endpoint.clone(), health.is_ok().to_string(), took, error]
}

/// Reads a key, which takes a majority, and looks for alarms. Returns how long that took. `members` are for the alarms' names.
async fn healthy(client: &Client, members: &[Member]) -> Result<Duration, CliError> {
    let began = Instant::now();
    let request = RangeRequest { key: "health".into(), ..RangeRequest::default() };
    match client.range(request).await {
        // A node checks permissions only after it has reached a majority.
        Err(ClientError::Refused { message, .. }) if message == "etcdserver: permission denied" => {
        }
        outcome => {
            outcome?;
        }
    }
    let took = began.elapsed();
    match client.alarm(AlarmRequest::default()).await {
        Ok(answer) if !answer.alarms.is_empty() => {
            let named = |alarm: &AlarmMember| match members {
                [] => alarm.alarm().as_str_name().to_owned(),
                _ => format!(
                    "{} on {}",
                    alarm.alarm().as_str_name(),
                    name_of(members, alarm.member_id)
                ),
            };
            let alarms = Vec::from_iter(answer.alarms.iter().map(named))
                .join(if members.is_empty() { " " } else { ", " });
            let own = answer.header.map(|header| header.member_id);
            let is_spared = !members.is_empty()
                && own.is_some_and(|own| answer.alarms.iter().all(|it| it.member_id != own));
            Err(CliError::NotDone(format!(
                "Active Alarm(s): {alarms}{}",
                if is_spared { ALARMS_OF_OTHERS } else { "" }
            )))
        }
        // A user without the role root may not list alarms.
        Ok(_) | Err(ClientError::Refused { .. }) => Ok(took),
        Err(error) => Err(error.into()),
    }
}

fn health_as_json((endpoint, health): &(String, Result<Duration, CliError>)) -> Value {
    match health {
        Ok(took) => {
            json!({ "endpoint": endpoint, "health": true, "took": format!("{took:?}") })
        }
        Err(error) => json!({ "endpoint": endpoint, "health": false, "error": reason(error) }),
    }
}

fn show_status(args: &EachArgs) -> Result<(), CliError> {
    let asked = args.ask(async |client| {
        let answer = client.statuses().await.into_iter().next();
        Ok(answer.map_or(Err(ClientError::NoEndpoints), |(_, status)| status)?)
    })?;
    args.show(asked, |answered| {
        if args.output.is_json()? {
            return args.output.print_json(answered.iter().map(status_as_json).collect());
        }
        let rows: Vec<Vec<String>> = answered.iter().map(status_row).collect();
        match args.output.write_out()? {
            Some(WriteOut::Table) => print(&table::with_borders(&STATUS, &rows)),
            Some(WriteOut::Fields) => status_fields(answered).print(),
            _ => print(&table::with_commas(&rows)),
        }
    })
}

/// The columns of `endpoint status`.
const STATUS: [&str; 10] = [
    "ENDPOINT",
    "ID",
    "VERSION",
    "DB SIZE",
    "IS LEADER",
    "IS LEARNER",
    "RAFT TERM",
    "RAFT INDEX",
    "RAFT APPLIED INDEX",
    "ERRORS",
];

fn status_row((endpoint, status): &(String, StatusResponse)) -> Vec<String> {
    let id = status.header.map_or(0, |header| header.member_id);
    vec![
        endpoint.clone(),
        format!("{id:x}"),
        printable(&status.version),
        decimal_bytes(status.db_size),
        (status.leader == id).to_string(),
        status.is_learner.to_string(),
        status.raft_term.to_string(),
        status.raft_index.to_string(),
        status.raft_applied_index.to_string(),
        printable(&status.errors.join(", ")),
    ]
}

/// A size as etcdctl writes it: in units of 1000, with one decimal below 10.
pub(crate) fn decimal_bytes(count: i64) -> String {
    let (mut size, mut units) = (count as f64, ["B", "kB", "MB", "GB", "TB"].into_iter());
    let mut unit = units.next().unwrap_or_default();
    for larger in units {
        if size < 1000.0 {
            break;
        }
        (size, unit) = (size / 1000.0, larger);
    }
    let digits = usize::from(size < 10.0 && unit != "B");
    format!("{size:.digits$} {unit}")
}

fn status_fields(answered: &[(String, StatusResponse)]) -> Fields {
    let mut all = Fields::default();
    for (endpoint, status) in answered {
        let mut fields = Fields::of(status.header);
        fields.add_text("Version", status.version.as_bytes());
        fields.add("DBSize", status.db_size);
        fields.add("Leader", status.leader);
        fields.add("IsLearner", status.is_learner);
        fields.add("RaftIndex", status.raft_index);
        fields.add("RaftTerm", status.raft_term);
        fields.add("RaftAppliedIndex", status.raft_applied_index);
        fields.add("Errors", format!("[{}]", printable(&status.errors.join(" "))));
        fields.add_text("Endpoint", endpoint.as_bytes());
        fields.end_part();
        all.add_all(&fields);
    }
    all
}

fn status_as_json((endpoint, status): &(String, StatusResponse)) -> Value {
    let fields = json!({
        "version": status.version,
        "dbSize": status.db_size,
        "leader": status.leader,
        "raftIndex": status.raft_index,
        "raftTerm": status.raft_term,
        "raftAppliedIndex": status.raft_applied_index,
        "dbSizeInUse": status.db_size_in_use,
        "isLearner": status.is_learner,
        "errors": status.errors,
    });
    json!({ "Endpoint": endpoint, "Status": with_header(status.header, fields) })
}

fn show_hashes(revision: i64, args: &EachArgs) -> Result<(), CliError> {
    let asked = args.ask(async |client| Ok(client.hash_kv(HashKvRequest { revision }).await?))?;
    args.show(asked, |answered| {
        if args.output.is_json()? {
            return args.output.print_json(answered.iter().map(hash_as_json).collect());
        }
        let row = |(endpoint, answer): &(String, HashKvResponse)| {
            vec![endpoint.clone(), answer.hash.to_string()]
        };
        let rows: Vec<Vec<String>> = answered.iter().map(row).collect();
        match args.output.write_out()? {
            Some(WriteOut::Table) => print(&table::with_borders(&["ENDPOINT", "HASH"], &rows)),
            Some(WriteOut::Fields) => hash_fields(answered).print(),
            _ => print(&table::with_commas(&rows)),
        }
    })
}

fn hash_fields(answered: &[(String, HashKvResponse)]) -> Fields {
    let mut all = Fields::default();
    for (endpoint, answer) in answered {
        let mut fields = Fields::of(answer.header);
        fields.add_text("Endpoint", endpoint.as_bytes());
        fields.add("Hash", answer.hash);
        fields.end_part();
        all.add_all(&fields);
    }
    all
}

fn hash_as_json((endpoint, answer): &(String, HashKvResponse)) -> Value {
    let fields = json!({ "hash": answer.hash, "compact_revision": answer.compact_revision });
    json!({ "Endpoint": endpoint, "HashKV": with_header(answer.header, fields) })
}

impl EachArgs {
    /// Asks each endpoint by itself, all at the same time. An error has its cause, if that can be found.
    fn ask<T>(
        &self,
        question: impl AsyncFn(&Client) -> Result<T, CliError>,
    ) -> Result<Answers<T>, CliError> {
        self.endpoints.inspect(async |nodes: &Nodes| {
            let asked = self.scope.each(nodes).await?.into_iter().map(async |(name, endpoint)| {
                let node = nodes.alone(endpoint);
                let answer = match node.client() {
                    Ok(client) => question(&client).await,
                    Err(error) => Err(error.into()),
                };
                match answer {
                    Err(CliError::Client(error)) => {
                        (name, Err(diagnosis::explain(error, &node).await))
                    }
                    answer => (name, answer),
                }
            });
            Ok(join_all(asked).await)
        })
    }

    /// Prints the answers. Then fails if an endpoint has not answered.
    fn show<T>(
        &self,
        asked: Answers<T>,
        print: impl FnOnce(&[(String, T)]) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let (mut answered, mut failures) = (Vec::new(), Vec::new());
        for (endpoint, answer) in asked {
            match answer {
                Ok(answer) => answered.push((endpoint, answer)),
                Err(error) => failures.push(error.to_string()),
            }
        }
        if !answered.is_empty() || failures.is_empty() {
            print(&answered)?;
        }
        if failures.is_empty() { Ok(()) } else { Err(CliError::NotDone(failures.join("\n"))) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_written_as_etcdctl_does() {
        for (count, text) in [
            (0, "0 B"),
            (999, "999 B"),
            (1_500, "1.5 kB"),
            (20_480, "20 kB"),
            (25_000_000, "25 MB"),
        ] {
            assert_eq!(decimal_bytes(count), text);
        }
    }
}
