//! `quorate check`: whether a cluster is fast enough for a load, and how much memory a number of keys takes; with etcdctl's
//! loads, limits and output.
//!
//! `quorate bench` measures more, and more exactly.

use std::process::ExitCode;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand, ValueEnum};
use quorate_bench::new_keys::{NewKeys, WriteFigures};
use quorate_client::proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, DeleteRangeRequest, RangeRequest,
};
use quorate_client::{Client, Endpoint, Options};
use quorate_http_client::TextClient;
use quorate_terminal::{Progress, units};

use crate::endpoints::{EndpointArgs, Nodes, TlsChoice};
use crate::error::CliError;
use crate::kv_commands::request::{Span, bounds};
use crate::{HistoryArgs, check_history, print};

/// How long each request may take. Removing the keys of the largest load takes a while.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The throughput that is needed, as a part of the load's.
const THROUGHPUT_MIN: f64 = 0.9;
/// The longest time that a write may take, in seconds.
const SLOWEST_MAX: f64 = 0.5;
/// The largest standard deviation of those times, in seconds.
const DEVIATION_MAX: f64 = 0.1;
/// The longest page of metrics that is read.
const METRICS_BYTES_MAX: usize = 16 << 20;

/// Check that a cluster is fast enough, how much memory it needs, or a recorded history
#[derive(Debug, Args)]
#[command(
    after_help = "`perf` and `datascale` write keys below a prefix of their own, and remove them again. `quorate bench` measures more.\n\n\
Example:\n  quorate check perf --seconds 30s"
)]
pub(crate) struct CheckArgs {
    #[command(subcommand)]
    command: CheckCommand,
}

#[derive(Debug, Subcommand)]
enum CheckCommand {
    /// Write at a steady rate for a minute, and check throughput and latency
    #[command(after_help = "\
The loads have 150, 1,000, 8,000 and 15,000 writes a second. The exit code is 1 if the cluster manages less than 90% of that, if \
a write takes longer than 500 ms, or if the times differ too much.\n\n\
Example:\n  quorate check perf --load m --seconds 30s")]
    Perf {
        /// What the keys begin with
        #[arg(long, default_value = "/etcdctl-check-perf/")]
        prefix: String,

        /// How long to write
        #[arg(long, default_value_t = 60)]
        #[arg(value_parser = units::whole(units::Unit::Seconds, 1..=86_400_u64))]
        seconds: u64,

        #[command(flatten)]
        flags: LoadArgs,
    },
    /// Write many keys, and show how much memory a node takes for them
    #[command(
        after_help = "The loads have 10,000, 100,000, 1,000,000 and 3,000,000 keys of 1 KiB with their values.\n\n\
Example:\n  quorate check datascale --auto-compact"
    )]
    Datascale {
        /// What the keys begin with
        #[arg(long, default_value = "/etcdctl-check-datascale/")]
        prefix: String,

        #[command(flatten)]
        flags: LoadArgs,
    },
    History(HistoryArgs),
}

#[derive(Debug, Args)]
struct LoadArgs {
    /// How much to write
    #[arg(long, default_value = "s")]
    load: Size,

    /// Remove the history afterwards
    #[arg(long)]
    auto_compact: bool,

    /// Defragment the nodes afterwards
    #[arg(long)]
    auto_defrag: bool,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

/// The loads that etcdctl knows, with its names for them.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Size {
    #[value(name = "s", alias = "small")]
    Small,
    #[value(name = "m", alias = "medium")]
    Medium,
    #[value(name = "l", alias = "large")]
    Large,
    #[value(name = "xl", alias = "xLarge")]
    ExtraLarge,
}

/// `quorate check`
pub(crate) fn run(args: CheckArgs) -> Result<ExitCode, CliError> {
    let done = match args.command {
        CheckCommand::History(args) => return Ok(check_history(args)?),
        CheckCommand::Perf { prefix, seconds, flags } => {
            flags.endpoints.ask(async |nodes| check_speed(nodes, &prefix, seconds, &flags).await)
        }
        CheckCommand::Datascale { prefix, flags } => {
            flags.endpoints.ask(async |nodes| check_memory(nodes, &prefix, &flags).await)
        }
    };
    done.map(|()| ExitCode::SUCCESS)
}

async fn check_speed(
    nodes: &Nodes,
    prefix: &str,
    seconds: u64,
    flags: &LoadArgs,
) -> Result<(), CliError> {
    let (per_second, clients) = match flags.load {
        Size::Small => (150, 50),
        Size::Medium => (1000, 200),
        Size::Large => (8000, 500),
        Size::ExtraLarge => (15_000, 1000),
    };
    let client = client(nodes)?;
    look_for_keys(&client, prefix).await?;
    let load = NewKeys {
        prefix: prefix.into(),
        key_bytes: 256,
        value_bytes: 1024,
        count: per_second * seconds,
        per_second: Some(per_second),
        clients,
        begun: AtomicU64::new(0),
    };
    let outcome = under_way(&load, load.run(nodes, options(nodes))).await?;
    clean_up(&client, prefix, nodes, flags).await?;
    let (report, is_passed) = verdict(&outcome, per_second as f64);
    print(&report)?;
    if is_passed {
        Ok(())
    } else {
        Err(CliError::NotDone("the cluster is too slow for this load".into()))
    }
}

/// The lines that etcdctl prints of a measurement, and whether all is well.
fn verdict(outcome: &WriteFigures, wanted: f64) -> (String, bool) {
    let mut lines = errors(outcome);
    let mut is_passed = lines.is_empty();
    let mut judge = |is_right: bool, right: String, wrong: String| {
        is_passed &= is_right;
        lines.push(if is_right { format!("PASS: {right}") } else { wrong });
    };
    let WriteFigures { per_second, slowest, deviation, .. } = *outcome;
    let whole = per_second as u64 + 1;
    judge(
        per_second / wanted > THROUGHPUT_MIN,
        format!("Throughput is {whole} writes/s"),
        format!("FAIL: Throughput too low: {whole} writes/s"),
    );
    judge(
        slowest <= SLOWEST_MAX,
        format!("Slowest request took {slowest:.6}s"),
        format!("Slowest request took too long: {slowest:.6}s"),
    );
    judge(
        deviation <= DEVIATION_MAX,
        format!("Stddev is {deviation:.6}s"),
        format!("Stddev too high: {deviation:.6}s"),
    );
    lines.push(if is_passed { "PASS" } else { "FAIL" }.into());
    (lines.join("\n") + "\n", is_passed)
}

fn errors(outcome: &WriteFigures) -> Vec<String> {
    if outcome.errors.is_empty() {
        return Vec::new();
    }
    let each = outcome.errors.iter();
    let each = each.map(|(error, count)| format!("FAIL: ERROR({error}) -> {count}"));
    std::iter::once("FAIL: too many errors".to_owned()).chain(each).collect()
}

async fn check_memory(nodes: &Nodes, prefix: &str, flags: &LoadArgs) -> Result<(), CliError> {
    let (count, clients) = match flags.load {
        Size::Small => (10_000, 50),
        Size::Medium => (100_000, 200),
        Size::Large => (1_000_000, 500),
        Size::ExtraLarge => (3_000_000, 1000),
    };
    let client = client(nodes)?;
    look_for_keys(&client, prefix).await?;
    let tls = flags.endpoints.tls();
    let answering = client.statuses().await.into_iter().find(|(_, status)| status.is_ok());
    let measured = answering.map_or_else(|| nodes.endpoints[0].clone(), |(endpoint, _)| endpoint);
    let before = resident_bytes(&measured, &tls).await?;
    print(&format!(
        "Start data scale check for work load [{count} key-value pairs, 1024 bytes per key-value, {clients} concurrent clients].\n"
    ))?;
    let load = NewKeys {
        prefix: prefix.into(),
        key_bytes: 512,
        value_bytes: 512,
        count,
        per_second: None,
        clients,
        begun: AtomicU64::new(0),
    };
    let outcome = under_way(&load, load.run(nodes, options(nodes))).await?;
    let after = resident_bytes(&measured, &tls).await?;
    clean_up(&client, prefix, nodes, flags).await?;
    let errors = errors(&outcome);
    if !errors.is_empty() {
        print(&(errors.join("\n") + "\n"))?;
        return Err(CliError::NotDone("some keys were not written".into()));
    }
    let megabytes = (after - before) / f64::from(1 << 20);
    print(&format!("PASS: Approximate system memory used : {megabytes:.2} MB.\n"))
}

fn options(nodes: &Nodes) -> Options {
    Options { timeout: TIMEOUT, ..nodes.options }
}

fn client(nodes: &Nodes) -> Result<Client, CliError> {
    Ok(nodes.client_of(&nodes.endpoints, options(nodes))?)
}

/// Refuses a prefix that has keys: they would be deleted at the end.
async fn look_for_keys(client: &Client, prefix: &str) -> Result<(), CliError> {
    let (key, range_end) = bounds(prefix.into(), Span::Prefix);
    let request = RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        limit: 1,
        ..RangeRequest::default()
    };
    if client.range(request).await?.kvs.is_empty() {
        return Ok(());
    }
    Err(CliError::NotDone(format!("prefix {prefix:?} has keys. Name an unused one with --prefix")))
}

/// Waits for the load, and shows at a terminal how long that still takes.
async fn under_way<T>(load: &NewKeys, work: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let tell = async {
        let mut progress = Progress::begin();
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            progress.show(|| {
                format!(
                    "{} of {} keys, {} s",
                    load.written(),
                    load.count,
                    began.elapsed().as_secs()
                )
            });
        }
    };
    tokio::select! {
        done = work => done,
        () = tell => unreachable!("the report never ends"),
    }
}

/// Deletes the keys, and does what the flags ask for.
async fn clean_up(
    client: &Client,
    prefix: &str,
    nodes: &Nodes,
    flags: &LoadArgs,
) -> Result<(), CliError> {
    let (key, range_end) = bounds(prefix.into(), Span::Prefix);
    let request = DeleteRangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..DeleteRangeRequest::default()
    };
    let deleted = client.delete_range(request).await?;
    let revision = deleted.header.map_or(0, |header| header.revision);
    if flags.auto_compact {
        print(&format!("Compacting with revision {revision}\n"))?;
        client.compact(CompactionRequest { revision, physical: true }).await?;
        print(&format!("Compacted with revision {revision}\n"))?;
    }
    if flags.auto_defrag {
        for (name, endpoint) in nodes.each(false).await? {
            print(&format!("Defragmenting {name:?}\n"))?;
            let node = nodes.client_of(&[endpoint], options(nodes))?;
            node.defragment(DefragmentRequest {}).await?;
            print(&format!("Defragmented {name:?}\n"))?;
        }
    }
    Ok(())
}

/// The memory that an endpoint's node takes, by its metrics.
async fn resident_bytes(endpoint: &Endpoint, tls: &TlsChoice) -> Result<f64, CliError> {
    const METRIC: &str = "process_resident_memory_bytes ";
    let failed = |why: String| {
        CliError::NotDone(format!(
            "FAIL: Could not read process_resident_memory_bytes: {endpoint}: {why}"
        ))
    };
    let (address, dialer) = (&endpoint.to_string(), tls.dialer(endpoint.has_tls(), &["http/1.1"])?);
    let dialer = dialer.as_ref().filter(|_| endpoint.has_tls());
    let client = TextClient { address, dialer, within: TIMEOUT, body_bytes_max: METRICS_BYTES_MAX };
    let answer = client.call("GET", "/metrics", "").await.map_err(|it| failed(it.to_string()))?;
    let value = answer.body.lines().find_map(|line| line.strip_prefix(METRIC)?.trim().parse().ok());
    value.ok_or_else(|| failed("its metrics do not have it".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_measurement_is_judged_by_etcdctls_limits() {
        let well = WriteFigures {
            per_second: 149.6,
            slowest: 0.0875,
            deviation: 0.0110,
            ..WriteFigures::default()
        };
        let (report, is_passed) = verdict(&well, 150.0);
        assert!(is_passed);
        assert_eq!(
            report,
            "PASS: Throughput is 150 writes/s\nPASS: Slowest request took 0.087500s\n\
             PASS: Stddev is 0.011000s\nPASS\n"
        );
        let errors = [("it hung up".to_owned(), 3)].into();
        for (ill, line) in [
            (
                WriteFigures { per_second: 135.0, ..well.clone() },
                "FAIL: Throughput too low: 136 writes/s\n",
            ),
            (
                WriteFigures { slowest: 0.6, ..well.clone() },
                "Slowest request took too long: 0.600000s\n",
            ),
            (WriteFigures { deviation: 0.2, ..well.clone() }, "Stddev too high: 0.200000s\n"),
            (WriteFigures { errors, ..well.clone() }, "FAIL: ERROR(it hung up) -> 3\n"),
        ] {
            let (report, is_passed) = verdict(&ill, 150.0);
            assert!(
                !is_passed && report.contains(line) && report.ends_with("\nFAIL\n"),
                "{report}"
            );
        }
    }
}
