//! `quorate backup list`, `verify` and `prune`. They use the store, and ask a cluster only for a missing URL.

use std::time::{Duration, Instant};

use clap::Args;
use quorate_archive::{BrokenPoints, Listing, Period, PointHead, Pruned, Verified};
use quorate_terminal::Progress;
use serde_json::{Value, json};

use super::point::read_point;
use super::timeline::{ChosenTimeline, TimelineArgs};
use super::waiting::WaitArgs;
use super::{positive_ms, status, utc};
use crate::encryption::IdentityArgs;
use crate::endpoints::EndpointArgs;
use crate::error::CliError;
use crate::numbers::unix_ms;
use crate::output::{bytes, print_json};
use crate::table::{self, Align};
use crate::{complain, counted, print, wait_for};

const FAULTS_SHOWN_MAX: usize = 20;

#[derive(Debug, Args)]
pub(super) struct StoreArgs {
    /// s3://BUCKET/PREFIX or /FOLDER [default: the archive of the cluster at --endpoints]
    url: Option<String>,

    #[command(flatten)]
    timeline: TimelineArgs,

    /// Print a JSON object
    #[arg(long)]
    pub(super) json: bool,

    #[command(flatten)]
    wait: WaitArgs,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

/// List the newest restore points whose objects exist, and the periods that can be restored
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate backup list s3://backups/shop --before '2h ago'")]
pub(super) struct ListArgs {
    /// Only points that have ended by this time, such as 2026-01-01T12:00:00Z or '2h ago'
    #[arg(long, value_name = "TIME", value_parser = unix_ms)]
    before: Option<i64>,

    /// How many points to list; 0 lists and checks all
    #[arg(long, value_name = "N", default_value_t = 10)]
    limit: usize,

    #[command(flatten)]
    store: StoreArgs,
}

/// Read all objects of the restore points, and check their digests; with --identity, also decrypt them
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  quorate backup verify s3://backups/shop --newest --identity backup.key"
)]
pub(super) struct VerifyArgs {
    /// Only the point that a restore to this time would use
    #[arg(long, value_name = "TIME", value_parser = unix_ms)]
    at: Option<i64>,

    /// Only the newest point
    #[arg(long, conflicts_with = "at")]
    newest: bool,

    #[command(flatten)]
    identities: IdentityArgs,

    #[command(flatten)]
    store: StoreArgs,
}

/// Delete the restore points that the retention and thinning do not need, as an archiving cluster does by itself
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate backup prune s3://backups/shop --retention 1d --yes")]
pub(super) struct PruneArgs {
    /// Keep this much time before the newest point; it needs --yes [default: the archive's retention]
    #[arg(long, value_name = "TIME", value_parser = positive_ms)]
    retention: Option<u64>,

    /// Confirm that --retention may delete points within the archive's own retention
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    store: StoreArgs,
}

impl StoreArgs {
    pub(super) async fn open(&self, url: &str) -> Result<ChosenTimeline, CliError> {
        let store = self.wait.open(url).map_err(CliError::not_done)?;
        self.timeline.open(store).await.map_err(CliError::not_done)
    }

    pub(super) fn url(&self) -> Result<String, CliError> {
        if let Some(url) = &self.url {
            return Ok(url.clone());
        }
        let state = status::ask(&self.endpoints)?;
        if !state.url.is_empty() {
            Ok(state.url)
        } else if state.interval_ms > 0 {
            Err(CliError::not_done(
                "only the role root sees the cluster's archive; log in with that role, or name the URL",
            ))
        } else {
            Err(CliError::not_done("the cluster is not archiving; name the archive's URL"))
        }
    }
}

pub(super) fn list(args: &ListArgs) -> Result<(), CliError> {
    let url = args.store.url()?;
    let limit = if args.limit == 0 { usize::MAX } else { args.limit };
    let (Listing { points, periods, broken, kept }, timeline, timelines) = wait_for(async {
        let ChosenTimeline { archive, number, all } = args.store.open(&url).await?;
        let listing = archive.list(args.before.map(i64::cast_unsigned), limit).await;
        Ok((listing.map_err(CliError::not_done)?, number, all))
    })?;
    if args.store.json {
        let period = |it: &Period| {
            json!({
                "first": as_json(&it.first),
                "last": as_json(&it.last),
                "count": it.count,
                "is_checked": it.is_checked,
                "is_thinned": it.is_thinned,
            })
        };
        let fault = |it: &BrokenPoints| json!({ "first": it.first, "last": it.last, "fault": it.fault.to_string() });
        return print_json(json!({
            "points": Value::from_iter(points.iter().map(as_json)),
            "periods": Value::from_iter(periods.iter().map(period)),
            "broken": Value::from_iter(broken.iter().map(fault)),
            "kept": kept,
            "timeline": timeline,
            "timelines": timelines,
        }));
    } else if periods.is_empty() && broken.is_empty() {
        return print("the archive has no restore point yet\n");
    }
    let header = [
        ("point", Align::Right),
        ("start", Align::Left),
        ("end", Align::Left),
        ("encrypted", Align::Left),
        ("lacks", Align::Left),
    ];
    print(&table::render(&header, &Vec::from_iter(points.iter().map(as_row))))?;
    periods.iter().try_for_each(|it| print(&as_line(it)))?;
    for BrokenPoints { first, last, fault } in &broken {
        let numbers = if first == last {
            format!("point {first}")
        } else {
            format!("points {first} to {last}")
        };
        print(&format!("broken: {numbers}: {fault}\n"))?;
    }
    if kept.is_empty() {
        return Ok(());
    }
    print(&format!(
        "kept for good: {}\n",
        Vec::from_iter(kept.iter().map(u64::to_string)).join(", ")
    ))
}

pub(super) fn verify(args: &VerifyArgs) -> Result<(), CliError> {
    let (identities, url) = (args.identities.keys()?, args.store.url()?);
    let verified = wait_for(async {
        let (archive, mut progress) = (args.store.open(&url).await?.archive, Progress::begin());
        let only = match args.newest || args.at.is_some() {
            true => {
                let read = read_point(&archive, None, args.at.map(i64::cast_unsigned)).await;
                Some(read.map_err(CliError::not_done)?)
            }
            false => None,
        };
        let mut report = |it: &Verified| {
            progress.show(|| {
                format!(
                    "read {}; {} to go",
                    amounts(it.points, it.objects, it.bytes),
                    counted(it.points_left, "point")
                )
            });
        };
        archive.verify(only.as_ref(), &identities, &mut report).await.map_err(CliError::not_done)
    })?;
    let Verified { points, objects, bytes, undecrypted, faults, newest_whole, .. } = verified;
    let faults = Vec::from_iter(faults.into_keys());
    if args.store.json {
        print_json(json!({
            "points": points,
            "objects": objects,
            "bytes": bytes,
            "undecrypted": undecrypted,
            "faults": faults,
            "newest_whole": newest_whole.as_ref().map(as_json),
        }))?;
    } else if faults.is_empty() {
        let note = if undecrypted > 0 { "; add --identity to test the key too" } else { "" };
        print(&format!("verified {}{note}\n", amounts(points, objects, bytes)))?;
    }
    faults.iter().take(FAULTS_SHOWN_MAX).for_each(|fault| complain(fault));
    let whole = newest_whole.map_or_else(
        || "No checked point is whole".into(),
        |it| {
            format!(
                "The newest point without a lost or damaged object is {}, which ends at {}",
                it.number,
                utc(it.end_ms)
            )
        },
    );
    match faults.len() as u64 {
        0 => Ok(()),
        count => Err(CliError::NotDone(format!(
            "found {}. {whole}. After `quorate backup rebase`, new restore points need none of these objects",
            counted(count, "fault")
        ))),
    }
}

pub(super) fn prune(args: &PruneArgs) -> Result<(), CliError> {
    if args.retention.is_some() && !args.yes {
        return Err(CliError::misuse(
            "--retention deletes the older restore points for good; add --yes",
        ));
    }
    let url = args.store.url()?;
    let Pruned { points, objects, bytes, oldest_ms, .. } = wait_for(async {
        let (archive, mut progress, began) =
            (args.store.open(&url).await?.archive, Progress::begin(), Instant::now());
        let mut pruning = archive.prune(args.retention, Default::default());
        loop {
            match tokio::time::timeout(Duration::from_secs(1), &mut pruning).await {
                Ok(pruned) => return pruned.map_err(CliError::not_done),
                Err(_) => progress.show(|| format!("pruning for {} s", began.elapsed().as_secs())),
            }
        }
    })?;
    if args.store.json {
        return print_json(
            json!({ "points": points, "objects": objects, "bytes": bytes, "oldest_ms": oldest_ms }),
        );
    }
    let oldest = if oldest_ms > 0 {
        format!("; the oldest point ends at {}", utc(oldest_ms))
    } else {
        String::new()
    };
    print(&format!("deleted {}{oldest}\n", amounts(points, objects, bytes)))
}

fn amounts(points: u64, objects: u64, size: u64) -> String {
    format!(
        "{} and {} ({})",
        counted(points, "point"),
        counted(objects, "data object"),
        bytes(size.cast_signed())
    )
}

fn as_line(period: &Period) -> String {
    let Period { first, last, count, is_checked, is_thinned } = period;
    format!(
        "{} from {} to {} ({})\n",
        if *is_checked { "restorable" } else { "not checked" },
        utc(first.end_ms),
        utc(last.end_ms),
        counted(*count, if *is_thinned { "thinned point" } else { "point" })
    )
}

fn as_row(head: &PointHead) -> Vec<String> {
    let mut lacks = head.left_out.names();
    lacks.extend(head.lacking.iter().map(|it| format!("{} (unavailable)", it.name)));
    let lacks = if lacks.is_empty() { "-".into() } else { lacks.join(", ") };
    let encrypted = if head.recipients.is_empty() { "no" } else { "yes" };
    vec![head.number.to_string(), utc(head.start_ms), utc(head.end_ms), encrypted.into(), lacks]
}

pub(super) fn as_json(head: &PointHead) -> Value {
    json!({
        "point": head.number,
        "start_ms": head.start_ms,
        "end_ms": head.end_ms,
        "recipients": head.recipients,
        "excluded": head.left_out.names(),
        "warnings": head.warnings(),
    })
}
