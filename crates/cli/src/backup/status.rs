//! `quorate backup status`, and the archive's lines in `quorate status`.

use clap::Args;
use quorate_client::Options;
use quorate_client::proto::shards::ArchiveResponse;
use serde_json::{Value, json};

use super::settings::DEFAULT_TIMEOUT;
use super::utc;
use crate::endpoints::EndpointArgs;
use crate::error::CliError;
use crate::output::print_json;
use crate::quoting::printable;
use crate::{counted, print};

const OFF: &str = "archiving is off; `quorate backup set URL` starts it";
pub(crate) const AFTER_DIVERGENCE: &str = "run `quorate backup new-timeline` to go on; if this cluster is a copy of another \
                                           one, run `quorate backup stop` or set another URL, and run \
                                           `quorate auth rotate-key` here, because both accept the same tokens";

/// Show the archive's settings and the age of its newest restore point
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate backup status --check")]
pub(super) struct StatusArgs {
    /// Fail unless the newest restore point is recent, is whole in the store, is this cluster's, and has no warning
    #[arg(long)]
    check: bool,

    /// Print a JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

pub(super) fn run(args: &StatusArgs) -> Result<(), CliError> {
    let state = if args.check { check(&args.endpoints)? } else { ask(&args.endpoints)? };
    show(&state, args.json)?;
    if args.check && state.fence.is_some() {
        Err(CliError::not_done("the cluster is fenced"))
    } else if args.check && state.has_diverged {
        Err(CliError::not_done("the archive has another history than the cluster"))
    } else if args.check && (state.newest == 0 || state.is_late) {
        Err(CliError::not_done("the cluster has no recent restore point"))
    } else if !state.check_error.is_empty() {
        let why = printable(&state.check_error);
        Err(CliError::NotDone(format!("the newest restore point has failed its check: {why}")))
    } else if args.check && !state.warnings.is_empty() {
        Err(CliError::not_done("the archive has warnings"))
    } else {
        Ok(())
    }
}

fn check(endpoints: &EndpointArgs) -> Result<ArchiveResponse, CliError> {
    let timeout = endpoints.given_timeout().unwrap_or(DEFAULT_TIMEOUT);
    endpoints.inspect(async |nodes| {
        let client = nodes.client_of(&nodes.endpoints, Options { timeout, ..nodes.options })?;
        Ok(client.check_archive().await?)
    })
}

pub(crate) fn ask(endpoints: &EndpointArgs) -> Result<ArchiveResponse, CliError> {
    endpoints.inspect(async |nodes| Ok(nodes.client()?.archive().await?))
}

pub(super) fn show(state: &ArchiveResponse, is_json: bool) -> Result<(), CliError> {
    if is_json {
        return print_json(as_json(state));
    } else if state.standby.is_some() {
        return print(&lines(state));
    } else if !state.is_on {
        return print(&format!("{OFF}\n"));
    }
    let (is_set, has_point) = (state.interval_ms > 0, state.newest > 0);
    let rows = [
        (true, "archive", state.url.clone()),
        (state.timeline > 1, "timeline", state.timeline.to_string()),
        (is_set, "retention", with_units(state.retention_ms)),
        (is_set, "interval", with_units(state.interval_ms)),
        (
            state.thin_after_ms > 0,
            "thinning",
            format!(
                "one point in {} after {}",
                with_units(state.thin_to_ms),
                with_units(state.thin_after_ms)
            ),
        ),
        (is_set, "encrypted", String::from(if state.is_encrypted { "yes" } else { "no" })),
        (true, "recipients", state.recipients.join(", ")),
        (true, "excluded", state.excluded.join(", ")),
        (state.is_pruned_externally, "pruning", "external".into()),
        (state.oldest_ms > 0, "oldest", utc(state.oldest_ms)),
        (has_point, "newest", utc(state.newest_end_ms)),
        (
            state.gap_end_ms > state.oldest_ms.max(state.gap_start_ms),
            "last gap",
            format!("{} to {}", utc(state.gap_start_ms), utc(state.gap_end_ms)),
        ),
        (state.pending_bases > 0, "uploading", counted(state.pending_bases, "base")),
    ];
    for (_, name, value) in
        rows.iter().filter(|(is_known, _, value)| *is_known && !value.is_empty())
    {
        print(&format!("{name:<12}{}\n", printable(value)))?;
    }
    print(&lines(state))
}

/// The age of the newest point, and a line for each trouble. It is empty while archiving is off.
pub(crate) fn lines(state: &ArchiveResponse) -> String {
    if !state.is_on {
        return state.standby.as_ref().map(crate::standby::member_lines).unwrap_or_default();
    }
    if let Some(fence) = &state.fence {
        return crate::standby::fence_line(fence);
    }
    let age = with_units(state.age_ms / 1000 * 1000);
    let title = if state.is_late { "backup is late" } else { "backup" };
    let mut lines = match state.newest {
        _ if state.has_diverged => format!("backup has stopped: {AFTER_DIVERGENCE}\n"),
        0 => format!("{title}: no restore point is known after {age}\n"),
        _ => format!("{title}: the newest restore point is {age} old\n"),
    };
    if !state.error.is_empty() {
        lines.push_str(&format!("  error: {}\n", printable(&state.error)));
    }
    for warning in &state.warnings {
        lines.push_str(&format!("  warning: {}\n", printable(warning)));
    }
    lines
}

pub(crate) fn as_json(state: &ArchiveResponse) -> Value {
    json!({
        "is_on": state.is_on,
        "url": state.url,
        "retention_ms": state.retention_ms,
        "interval_ms": state.interval_ms,
        "thin_after_ms": state.thin_after_ms,
        "thin_to_ms": state.thin_to_ms,
        "is_encrypted": state.is_encrypted,
        "recipients": state.recipients,
        "excluded": state.excluded,
        "is_pruned_externally": state.is_pruned_externally,
        "newest": state.newest,
        "newest_start_ms": state.newest_start_ms,
        "newest_end_ms": state.newest_end_ms,
        "oldest_ms": state.oldest_ms,
        "age_ms": state.age_ms,
        "is_late": state.is_late,
        "gap_start_ms": state.gap_start_ms,
        "gap_end_ms": state.gap_end_ms,
        "pending_bases": state.pending_bases,
        "error": state.error,
        "warnings": state.warnings,
        "timeline": state.timeline,
        "has_diverged": state.has_diverged,
        "check_error": state.check_error,
        "fence": state.fence.as_ref().map(crate::standby::fence_as_json),
    })
}

/// A time as a flag takes it, such as `1h30m`.
pub(crate) fn with_units(mut ms: u64) -> String {
    let mut text = String::new();
    for (unit, length) in
        [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)]
    {
        if ms >= length {
            text.push_str(&format!("{}{unit}", ms / length));
            ms %= length;
        }
    }
    if text.is_empty() { "0s".into() } else { text }
}
