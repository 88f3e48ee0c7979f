//! `quorate standby release`, and the fence in `quorate status`.

use clap::Args;
use quorate_client::proto::shards::{ArchiveResponse, Fence, SetArchiveRequest};
use serde_json::{Value, json};

use crate::backup::{settings, status, utc};
use crate::endpoints::EndpointArgs;
use crate::error::CliError;
use crate::output::print_json;
use crate::print;
use crate::quoting::printable;

/// Let a fenced cluster take writes again
///
/// If its standby was promoted, two clusters then take writes, and nothing merges their data.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate standby release --yes")]
pub(super) struct ReleaseArgs {
    /// Confirm the release although the standby was promoted
    #[arg(long)]
    yes: bool,

    /// Print JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

pub(super) fn release(args: &ReleaseArgs) -> Result<(), CliError> {
    let fence = status::ask(&args.endpoints)?.fence;
    if let Some(fence) = &fence {
        if fence.point > 0 && !args.yes {
            return Err(CliError::misuse(
                "the standby was promoted, so two clusters would take writes; add --yes",
            ));
        }
        send_release(&args.endpoints, fence.clone())?;
    }
    match fence {
        _ if args.json => print_json(json!({ "was_fenced": fence.is_some() })),
        None => print("The cluster is not fenced.\n"),
        Some(Fence { point: 0, .. }) => {
            print("The switch is given up, and the cluster takes writes again.\n")
        }
        Some(_) => print(
            "The cluster takes writes again. They are in no backup until you run `quorate backup set` with another URL, or \
             `quorate backup new-timeline` if the promoted cluster is gone.\n",
        ),
    }
}

/// Fails if the fence has changed, as when its timeline has ended since.
pub(super) fn send_release(
    endpoints: &EndpointArgs,
    fence: Fence,
) -> Result<ArchiveResponse, CliError> {
    settings::send(
        endpoints,
        SetArchiveRequest { release_fence: Some(fence), ..SetArchiveRequest::default() },
    )
}

/// The line of `quorate status`. Only root is told the standby's name.
pub(crate) fn line(fence: &Fence) -> String {
    let standby = format!("the standby {}", printable(&fence.standby));
    let standby = standby.trim_end();
    match fence.point {
        0 => format!(
            "fenced: the cluster takes no writes during a switch to {standby}; finish it with `quorate standby switch`, or \
             give it up with `quorate standby release`\n"
        ),
        point => format!(
            "fenced: the cluster takes no writes, because {standby} was promoted at restore point {point}, with all writes \
             before {}\n",
            utc(fence.complete_until_ms)
        ),
    }
}

/// The same as JSON.
pub(crate) fn as_json(fence: &Fence) -> Value {
    json!({ "standby": fence.standby, "point": fence.point, "complete_until_ms": fence.complete_until_ms })
}
