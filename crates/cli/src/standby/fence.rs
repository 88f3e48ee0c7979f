//! `quorate standby release` and `rejoin`, and the fence in `quorate status`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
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
    /// Confirm the release, although the standby may be promoted
    #[arg(long)]
    yes: bool,

    /// Print JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

/// Make the fenced cluster at --endpoints a standby of the cluster that has taken its place
///
/// Its members start again by themselves, and give up the writes that the new cluster lacks. Without --yes, it only names those.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate standby rejoin --endpoints east.example:2379 --yes")]
pub(super) struct RejoinArgs {
    /// The name of the standby that the cluster becomes [default: former-TIMELINE]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    own_name: Option<String>,

    /// Confirm that the cluster gives up its data
    #[arg(long)]
    yes: bool,

    /// Print JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

pub(super) fn rejoin(args: &RejoinArgs) -> Result<(), CliError> {
    let state = status::ask(&args.endpoints)?;
    let Some(fence) = state.fence.as_ref().filter(|it| it.point > 0) else {
        return Err(CliError::not_done(
            "no standby has taken this cluster's place; see `quorate status`",
        ));
    };
    if !args.yes {
        return Err(CliError::misuse(format!(
            "{}the cluster would give up its data; add --yes",
            line(fence)
        )));
    }
    let own_name = own_name(args.own_name.as_ref(), state.timeline);
    settings::send(
        &args.endpoints,
        SetArchiveRequest { own_name: own_name.clone(), ..SetArchiveRequest::default() },
    )?;
    match args.json {
        true => print_json(json!({ "name": own_name, "unreplicated": fence.unreplicated })),
        false => print(&becomes_standby(&own_name)),
    }
}

/// The name of the standby that the writer of a timeline becomes.
pub(super) fn own_name(chosen: Option<&String>, timeline: u64) -> String {
    chosen.cloned().unwrap_or_else(|| format!("former-{timeline}"))
}

pub(super) fn becomes_standby(name: &str) -> String {
    format!(
        "the old cluster becomes the standby {}; see `quorate standby status`\n",
        printable(name)
    )
}

pub(super) fn release(args: &ReleaseArgs) -> Result<(), CliError> {
    let ArchiveResponse { fence, standby, .. } = status::ask(&args.endpoints)?;
    if standby.is_some() {
        return Err(CliError::not_done(
            "the cluster is a standby, and takes writes only after `quorate standby promote` or `switch`",
        ));
    }
    if let Some(fence) = &fence {
        if !args.yes {
            return Err(CliError::misuse(match fence.point {
                0 => {
                    "the standby may be promoted already, and two clusters would then take writes; check that with `quorate \
                      standby status`, and add --yes"
                }
                _ => "the standby was promoted, so two clusters would take writes; add --yes",
            }));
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
            "fenced: the cluster takes no writes during a switch to {standby}; `quorate standby status` says whether that \
             is promoted, and `quorate standby switch` finishes the switch\n"
        ),
        point => format!(
            "fenced: the cluster takes no writes, because {standby} was promoted at restore point {point}, with all writes \
             before {}\n{}",
            utc(fence.complete_until_ms),
            unreplicated(fence)
        ),
    }
}

fn unreplicated(fence: &Fence) -> String {
    match &fence.unreplicated[..] {
        _ if !fence.knows_unreplicated => String::new(),
        [] => "  the new cluster has all of its writes\n".into(),
        writes => {
            writes.iter().map(|it| format!("  the new cluster lacks {}\n", printable(it))).collect()
        }
    }
}

/// The same as JSON.
pub(crate) fn as_json(fence: &Fence) -> Value {
    json!({ "standby": fence.standby, "point": fence.point, "complete_until_ms": fence.complete_until_ms, "unreplicated": fence.knows_unreplicated.then_some(&fence.unreplicated) })
}
