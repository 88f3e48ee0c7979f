//! `quorate backup release-time`, and the hold of time in `quorate status`.

use clap::Args;
use serde_json::{Value, json};

use super::utc;
use crate::endpoints::EndpointArgs;
use crate::error::CliError;
use crate::print;

/// Let time go on in a cluster that was restored with --hold-time
///
/// All keys and records whose time is over are deleted within seconds, and tasks and feeds run. This cannot be undone.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate backup release-time")]
pub(super) struct ReleaseArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

/// `quorate backup release-time`
pub(super) fn release(args: &ReleaseArgs) -> Result<(), CliError> {
    let was_held = args.endpoints.call(async |client| client.release_time().await)?;
    if args.json {
        return print(&format!("{}\n", json!({ "was_held": was_held })));
    }
    print(if was_held {
        "Time goes on. Expired data is being deleted.\n"
    } else {
        "Time is not held.\n"
    })
}

/// The line of `quorate status` about a hold at this time. The time 0 is unknown.
pub(crate) fn line(at_ms: u64) -> String {
    let at = if at_ms > 0 { format!(" at {}", utc(at_ms)) } else { String::new() };
    format!(
        "time is held{at}: nothing expires, and no task or feed runs, until `quorate backup release-time`\n"
    )
}

/// The same as JSON.
pub(crate) fn as_json(at_ms: u64) -> Value {
    json!({ "at_ms": (at_ms > 0).then_some(at_ms) })
}
