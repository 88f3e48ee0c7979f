//! `quorate upgrade`: shows the feature level, ends its hold, and adopts new behaviours.

mod behaviours;

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use quorate_client::proto::shards::{BehaviourChange, VersionResponse};
use quorate_terminal::ProgressTimer;
use serde_json::{Value, json};

use crate::endpoints::Nodes;
use crate::error::CliError;
use crate::output::CallArgs;
use crate::quoting::printable;
use crate::status::versions::Versions;
use crate::survey::survey;
use crate::table::{self, Align};

const RISES_WITHIN: Duration = Duration::from_secs(60);
const ASK_EVERY: Duration = Duration::from_millis(100);

/// Show how far an upgrade is, or make it final
#[derive(Debug, Args)]
#[command(
    after_help = "Example, after each member was restarted with the new version and --hold-feature-level:\n  \
quorate upgrade status\n  quorate upgrade finalize"
)]
pub(crate) struct UpgradeArgs {
    #[command(subcommand)]
    command: UpgradeCommand,
}

#[derive(Debug, Subcommand)]
enum UpgradeCommand {
    /// Show each member's version, whether the feature level is held, and which earlier behaviours the cluster keeps
    #[command(after_help = "Example:\n  quorate upgrade status --json")]
    Status(CallArgs),
    /// Raise the feature level; afterwards no member can go back to an earlier version
    #[command(after_help = "Example:\n  quorate upgrade finalize")]
    Finalize {
        /// Do not check the members first; the level rises as soon as all of them know it
        #[arg(long)]
        force: bool,

        #[command(flatten)]
        flags: CallArgs,
    },
    /// Switch a cluster that keeps the behaviours of an earlier release to the new ones, for good
    #[command(after_help = "Example:\n  quorate upgrade adopt flush-all-shards ipv6")]
    Adopt(behaviours::AdoptArgs),
}

struct MemberVersion {
    name: String,
    is_answering: bool,
    /// A release before 0.4.0 tells no version.
    version: Option<VersionResponse>,
    /// Empty if the member does not tell them.
    behaviours: Vec<BehaviourChange>,
}

pub(crate) fn run(args: &UpgradeArgs) -> Result<(), CliError> {
    match &args.command {
        UpgradeCommand::Status(flags) => {
            show(flags, &flags.endpoints.inspect(async |nodes| members(nodes).await)?)
        }
        UpgradeCommand::Adopt(args) => behaviours::adopt(args),
        UpgradeCommand::Finalize { force, flags } => {
            let level = flags.endpoints.ask(async |nodes| finalize(nodes, *force).await)?;
            let words =
                || format!("The upgrade is final. The cluster has feature level {level}.\n");
            flags.output.show(None, json!({ "feature_level": level }), words)
        }
    }
}

async fn members(nodes: &Nodes) -> Result<Vec<MemberVersion>, CliError> {
    // This call reports a cluster that cannot be reached, or that needs a login.
    nodes.client()?.version().await?;
    let seen = survey(nodes).await?;
    let versions = Versions::of(nodes, &seen).await;
    let mut members = Vec::new();
    for node in seen {
        let answer = versions.0.get(&node.endpoint).cloned();
        let behaviours = match answer {
            Some(Some(_)) => behaviours::ask(nodes, &node.endpoint).await.unwrap_or_default(),
            _ => Vec::new(),
        };
        let name = match node.member {
            // It has never started. `member remove` takes this id.
            Some(member) if member.name.is_empty() => format!("{:x}", member.id),
            Some(member) => member.name,
            None => node.endpoint,
        };
        members.push(MemberVersion {
            name,
            is_answering: answer.is_some(),
            version: answer.flatten(),
            behaviours,
        });
    }
    Ok(members)
}

/// Returns the new level.
async fn finalize(nodes: &Nodes, is_forced: bool) -> Result<u32, CliError> {
    if !is_forced && let Some(why) = obstacle(&members(nodes).await?) {
        return Err(CliError::NotDone(format!(
            "nothing was changed, because {why}; see `quorate upgrade status`"
        )));
    }
    let (client, began) = (nodes.client()?, Instant::now());
    let level = client.finalize_upgrade().await?.feature_level_known;
    let _timer = ProgressTimer::begin("waiting for the new feature level");
    while client.version().await.ok().flatten().and_then(|it| it.feature_level) < Some(level) {
        if began.elapsed() > RISES_WITHIN {
            return Err(CliError::NotDone(format!(
                "the hold has ended, but feature level {level} waits until all members run and know it; see `quorate upgrade status`"
            )));
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
    Ok(level)
}

/// The reason why the level could not rise now.
fn obstacle(members: &[MemberVersion]) -> Option<String> {
    let known = |member: &MemberVersion| member.version.as_ref().map(|it| it.feature_level_known);
    let highest = members.iter().filter_map(known).max().unwrap_or(0);
    let behind = members.iter().find(|&member| known(member) != Some(highest))?;
    let why = if behind.is_answering { "runs an earlier version" } else { "does not answer" };
    Some(format!("{} {why}", printable(&behind.name)))
}

fn show(flags: &CallArgs, members: &[MemberVersion]) -> Result<(), CliError> {
    let (mut rows, mut listed) = (Vec::new(), Vec::<Value>::new());
    let (mut level, mut highest, mut is_held) = (None::<u32>, None::<u32>, false);
    for MemberVersion { name, is_answering, version, .. } in members {
        let version = version.as_ref();
        let (known, holds) =
            (version.map(|it| it.feature_level_known), version.is_some_and(|it| it.holds_level));
        level = level.max(version.and_then(|it| it.feature_level));
        highest = highest.max(known);
        is_held |= holds;
        let number = version.map(|it| it.number.as_str());
        rows.push(vec![
            name.clone(),
            number.unwrap_or(if *is_answering { "before 0.4.0" } else { "no answer" }).to_owned(),
            known.map_or("-".to_owned(), |known| known.to_string()),
            String::from(if holds { "yes" } else { "-" }),
        ]);
        listed.push(json!({
            "name": name,
            "answers": is_answering,
            "version": number,
            "feature_level_known": known,
            "holds_level": holds,
        }));
    }
    let obstacle = obstacle(members);
    let state = match level {
        None => "No member tells the feature level.".to_owned(),
        Some(at) if level == highest => {
            format!("Feature level {at} is the highest that the members know.")
        }
        Some(at) if is_held => {
            format!("Feature level {at} is held, so members can go back to their earlier version.")
        }
        Some(at) => {
            format!("Feature level {at} is not held. It rises when all members know a higher one.")
        }
    };
    let advice = match &obstacle {
        Some(why) => format!("Member {why}.\n"),
        None if is_held => "`quorate upgrade finalize` ends the hold.\n".to_owned(),
        None => String::new(),
    };
    let fields = json!({ "feature_level": level, "is_held": is_held, "can_finalize": obstacle.is_none(), "members": listed, "behaviours": behaviours::as_json(members) });
    let kept = behaviours::as_text(members);
    let header = ["member", "version", "knows level", "holds"].map(|title| (title, Align::Left));
    flags.output.show(None, fields, || {
        format!("{}\n{state}\n{advice}{kept}", table::render(&header, &rows))
    })
}
