//! `quorate upgrade adopt`, and the changes of behaviour in `quorate upgrade status`.

use std::time::Instant;

use clap::Args;
use quorate_client::proto::shards::{AdoptBehavioursRequest, BehaviourChange, VersionRequest};
use serde_json::{Value, json};

use super::{ASK_EVERY, MemberVersion, RISES_WITHIN, members};
use crate::endpoints::Nodes;
use crate::error::CliError;
use crate::output::CallArgs;
use crate::quoting::printable;
use crate::status::client_at;
use crate::survey::survey;
use crate::table::{self, Align};

/// The change after which a refused setting stops a member's start.
const SETTINGS: &str = "foreign-settings";
/// The change after which a member refuses the certificates of an expired authority.
const EXPIRY: &str = "authority-expiry";

#[derive(Debug, Args)]
pub(super) struct AdoptArgs {
    /// The changes, as `quorate upgrade status` names them
    #[arg(value_name = "NAME", required_unless_present = "all", conflicts_with = "all")]
    names: Vec<String>,

    /// Adopt all changes
    #[arg(long)]
    all: bool,

    /// Adopt although a member has an expired authority, or a refused setting that will stop its next start
    #[arg(long)]
    force: bool,

    #[command(flatten)]
    flags: CallArgs,
}

/// A change as the whole cluster has it.
struct ClusterChange<'a> {
    change: &'a BehaviourChange,
    /// The members that have yet to restart for it.
    restarts: Vec<&'a str>,
}

/// The changes that one member knows; none if it does not tell them.
pub(super) async fn ask(nodes: &Nodes, endpoint: &String) -> Option<Vec<BehaviourChange>> {
    let urls = nodes.at(std::slice::from_ref(endpoint)).ok()?;
    nodes.client_of_found(&urls, nodes.options).ok()?.behaviours().await.ok()
}

pub(super) fn adopt(args: &AdoptArgs) -> Result<(), CliError> {
    let request = AdoptBehavioursRequest { names: args.names.clone(), all: args.all };
    let is_checked =
        |change: &str| !args.force && (args.all || args.names.iter().any(|name| name == change));
    let (settings, expiry) = (is_checked(SETTINGS), is_checked(EXPIRY));
    let (names, members) = args.flags.endpoints.ask(async |nodes| {
        if settings || expiry {
            check_members(nodes, settings, expiry).await?;
        }
        adopt_at_all(nodes, request.clone()).await
    })?;
    let changes = changes(&members);
    let silent = members.iter().filter(|it| it.behaviours.is_empty());
    let silent = Vec::from_iter(silent.map(|it| it.name.as_str()));
    let fields =
        json!({ "adopted": names, "behaviours": as_json(&members), "silent_members": silent });
    args.flags.output.show(None, fields, || {
        let mut words = format!("The cluster has adopted {}.\n", printable(&names.join(", ")));
        words += &restart_advice(&changes).unwrap_or("No restart is needed.\n".into());
        if !silent.is_empty() {
            words += &format!(
                "No answer from {}. Run `quorate upgrade status` when all members run: a restart may be left.\n",
                printable(&silent.join(", "))
            );
        }
        words
    })
}

/// With `settings`, fails if a member could not start again once its settings have stopped waiting. With `expiry`, fails if a
/// member has an expired authority.
async fn check_members(nodes: &Nodes, settings: bool, expiry: bool) -> Result<(), CliError> {
    let (mut lines, mut expired) = (String::new(), String::new());
    for node in survey(nodes).await? {
        let Some(client) = client_at(nodes, &node) else { continue };
        let request = VersionRequest { wants_checkup: true, ..Default::default() };
        let checkup = client.version_with(request).await?.and_then(|it| it.checkup);
        let name = node.member.map_or(node.endpoint, |it| it.name);
        let line = |text: &str| format!("\n  {}", printable(&format!("{name}: {text}")));
        for finding in checkup.unwrap_or_default().findings {
            if settings && finding.kind == "settings-refused" {
                lines.extend(finding.details.iter().map(|it| line(it)));
            } else if expiry
                && finding.kind == "certificate-expired"
                && finding.problem.contains("authority")
            {
                expired += &line(&finding.problem);
            }
        }
    }
    if !expired.is_empty() {
        return Err(CliError::NotDone(format!(
            "nothing was adopted, because the members would refuse all certificates of these authorities. Renew the authorities, \
             or remove them from their files:{expired}"
        )));
    }
    if lines.is_empty() {
        return Ok(());
    }
    Err(CliError::NotDone(format!(
        "nothing was adopted, because these settings would stop the next start of their members. Change or remove them, and \
         restart those members first:{lines}"
    )))
}

/// Returns once each member that answers has the choice on its disk, so that its next start applies it.
async fn adopt_at_all(
    nodes: &Nodes,
    request: AdoptBehavioursRequest,
) -> Result<(Vec<String>, Vec<MemberVersion>), CliError> {
    let (names, began) = (nodes.client()?.adopt_behaviours(request).await?, Instant::now());
    let is_behind = |member: &&MemberVersion| {
        member.behaviours.iter().any(|it| names.contains(&it.name) && !it.is_adopted)
    };
    loop {
        let members = members(nodes).await?;
        let Some(behind) = members.iter().find(is_behind) else { return Ok((names, members)) };
        if began.elapsed() > RISES_WITHIN {
            return Err(CliError::NotDone(format!(
                "the choice is stored, but {} has not followed it yet; see its log, and `quorate upgrade status`",
                printable(&behind.name)
            )));
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// The field `behaviours` of the JSON output.
pub(super) fn as_json(members: &[MemberVersion]) -> Value {
    let listed = changes(members).into_iter().map(|ClusterChange { change, restarts }| {
        json!({
            "name": change.name,
            "summary": change.summary,
            "is_adopted": change.is_adopted,
            "needs_restart": change.needs_restart,
            "members_to_restart": restarts,
        })
    });
    listed.collect()
}

/// The end of the status. It is empty if all new behaviours are in force.
pub(super) fn as_text(members: &[MemberVersion]) -> String {
    let (changes, mut words) = (changes(members), String::new());
    if changes.iter().any(|it| !it.change.is_adopted) {
        let rows = Vec::from_iter(changes.iter().map(|ClusterChange { change, .. }| {
            let adopted = if change.is_adopted { "yes" } else { "no" };
            vec![change.name.clone(), adopted.to_owned(), change.summary.clone()]
        }));
        let header = ["change", "adopted", "new behaviour"].map(|title| (title, Align::Left));
        words = format!(
            "\n{}\nThe cluster keeps the behaviour of its earlier release until `quorate upgrade adopt` names a change.\n",
            table::render(&header, &rows)
        );
    }
    words + &restart_advice(&changes).unwrap_or_default()
}

/// A member may be behind, and no choice is taken back. So a change is adopted if any member says so.
fn changes(members: &[MemberVersion]) -> Vec<ClusterChange<'_>> {
    let mut changes = Vec::<ClusterChange<'_>>::new();
    for member in members {
        for change in &member.behaviours {
            let place = changes.iter().position(|it| it.change.name == change.name);
            let place = place.unwrap_or_else(|| {
                changes.push(ClusterChange { change, restarts: Vec::new() });
                changes.len() - 1
            });
            if change.is_adopted {
                changes[place].change = change;
            }
            changes[place].restarts.extend(change.awaits_restart.then_some(member.name.as_str()));
        }
    }
    changes
}

fn restart_advice(changes: &[ClusterChange<'_>]) -> Option<String> {
    let lines = changes.iter().filter(|it| !it.restarts.is_empty()).map(|it| {
        let (name, members) = (&it.change.name, it.restarts.join(", "));
        format!("For {}, restart {}, one at a time.\n", printable(name), printable(&members))
    });
    Some(lines.collect::<String>()).filter(|it| !it.is_empty())
}
