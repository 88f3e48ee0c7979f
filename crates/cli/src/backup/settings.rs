//! `quorate backup set`, `stop`, `new-timeline` and `rebase`.

use std::time::Duration;

use clap::Args;
use quorate_client::Options;
use quorate_client::proto::shards::{ArchiveResponse, SetArchiveRequest};

use super::{positive_ms, status};
use crate::encryption::RecipientArgs;
use crate::endpoints::EndpointArgs;
use crate::error::CliError;
use crate::print;

/// The node waits for the store, and then for the feature level.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Start archiving, or change its settings; a setting that is not named stays as it is
///
/// Each node takes its credentials for S3 from its own environment. The first archive raises the feature level to 19. After
/// that, members cannot go back to an earlier version.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  quorate backup set s3://backups/shop --retention 14d --recipient \"$(cat backup.pub)\""
)]
pub(super) struct SetArgs {
    /// s3://BUCKET/PREFIX, or a /FOLDER that all members share
    url: Option<String>,

    /// For how long restore points are kept; at first 7d
    #[arg(long, value_name = "TIME", value_parser = positive_ms)]
    retention: Option<u64>,

    /// The time between two restore points; at first 5s
    #[arg(long, value_name = "TIME", value_parser = positive_ms)]
    interval: Option<u64>,

    /// Thin out the restore points that are older than this
    #[arg(long, value_name = "TIME", value_parser = positive_ms)]
    thin_after: Option<u64>,

    /// The time between two restore points that thinning leaves; at first 1h
    #[arg(long, value_name = "TIME", value_parser = positive_ms)]
    thin_to: Option<u64>,

    /// Thin out no further restore points
    #[arg(long, conflicts_with_all = ["thin_after", "thin_to"])]
    no_thinning: bool,

    #[command(flatten)]
    recipients: RecipientArgs,

    /// Write new data without encryption
    #[arg(long, conflicts_with = "recipient")]
    no_encryption: bool,

    /// Leave out these keyspaces or topics, such as redis,topic/scratch-*; `none` archives all data again
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    exclude: Vec<String>,

    /// Who deletes old restore points; with `external`, the nodes delete nothing, and you run `quorate backup prune`
    #[arg(long, value_name = "WHO", value_parser = ["nodes", "external"])]
    pruning: Option<String>,

    /// Print a JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

#[derive(Debug, Args)]
pub(super) struct ActionArgs {
    /// Print a JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

pub(super) fn set(args: &SetArgs) -> Result<(), CliError> {
    if args.url.as_deref() == Some("") {
        return Err(CliError::misuse("the URL is empty; write s3://BUCKET/PREFIX or /FOLDER"));
    }
    let request = SetArchiveRequest {
        url: args.url.clone().unwrap_or_default(),
        retention_ms: args.retention.unwrap_or(0),
        interval_ms: args.interval.unwrap_or(0),
        thin_after_ms: args.thin_after.unwrap_or(0),
        thin_to_ms: args.thin_to.unwrap_or(0),
        no_thinning: args.no_thinning,
        recipients: args.recipients.keys()?.iter().map(ToString::to_string).collect(),
        no_encryption: args.no_encryption,
        excluded: args.exclude.clone(),
        pruning: args.pruning.clone().unwrap_or_default(),
        ..SetArchiveRequest::default()
    };
    let state = send(&args.endpoints, request)?;
    if args.pruning.as_deref() == Some("external") && !state.is_pruned_externally {
        return Err(CliError::not_done(
            "the other settings were applied, but the nodes still prune: --pruning needs a later version of the nodes",
        ));
    }
    if args.thin_after.or(args.thin_to).is_some() && state.thin_after_ms == 0 {
        return Err(CliError::not_done(
            "the archive was set without thinning, because the node's version lacks it; upgrade the cluster",
        ));
    }
    status::show(&state, args.json)
}

pub(super) fn stop(endpoints: &EndpointArgs) -> Result<(), CliError> {
    send(endpoints, SetArchiveRequest { stop: true, ..SetArchiveRequest::default() })?;
    print("Archiving is off. No restore point was deleted.\n")
}

pub(super) fn new_timeline(args: &ActionArgs) -> Result<(), CliError> {
    let state =
        act(args, SetArchiveRequest { new_timeline: true, ..SetArchiveRequest::default() })?;
    report(
        args,
        &state,
        &format!(
            "Timeline {} has begun. Its first restore point follows once all shards are uploaded.\n",
            state.timeline
        ),
    )
}

pub(super) fn rebase(args: &ActionArgs) -> Result<(), CliError> {
    let state = act(args, SetArchiveRequest { rebase: true, ..SetArchiveRequest::default() })?;
    report(
        args,
        &state,
        "All shards are being uploaded. The next restore point follows after that.\n",
    )
}

/// A node of an earlier version takes the request for one that changes no setting.
fn act(args: &ActionArgs, request: SetArchiveRequest) -> Result<ArchiveResponse, CliError> {
    match send(&args.endpoints, request)? {
        state if state.timeline > 0 => Ok(state),
        _ => Err(CliError::not_done(
            "the node's version does not know this command; upgrade all members",
        )),
    }
}

fn report(args: &ActionArgs, state: &ArchiveResponse, text: &str) -> Result<(), CliError> {
    if args.json { status::show(state, true) } else { print(text) }
}

pub(crate) fn send(
    endpoints: &EndpointArgs,
    request: SetArchiveRequest,
) -> Result<ArchiveResponse, CliError> {
    let timeout = endpoints.given_timeout().unwrap_or(DEFAULT_TIMEOUT);
    endpoints.ask(async |nodes| {
        let client = nodes.client_of(&nodes.endpoints, Options { timeout, ..nodes.options })?;
        Ok(client.set_archive(request).await?)
    })
}
