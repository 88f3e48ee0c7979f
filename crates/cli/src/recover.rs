//! `quorate recover` and `serve --force-new-cluster`: a new cluster from the data of one stopped node.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_server::ServerError;
use quorate_server::rebuild::{self, OLD_DATA, REVISION_MARGIN, Remains};
use quorate_server::restore::{Restored, TOKEN_MARGIN};
use quorate_terminal::ProgressTimer;
use serde_json::{Value, json};

use crate::error::CliError;
use crate::output::print_json;
use crate::print;
use crate::quoting::{self, printable};
use crate::snapshot::contents;

/// Make a stopped node the only member of a new cluster, after the majority is lost for good
///
/// Without --yes, it only says what the node has and what may be lost. The new cluster has another id, so the old members
/// cannot join it. Revisions and fencing tokens are raised. The old data is kept, so the disk needs room for a second copy.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
quorate recover --data-dir n1    # only says what is left\n  \
quorate recover --data-dir n1 --with n2 --yes")]
pub(crate) struct RecoverArgs {
    /// The node's data directory
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,

    /// The data directory of another stopped member, to take newer or further replicas from; may be repeated. After
    /// --yes, no node starts on it again
    #[arg(long, value_name = "DIR")]
    with: Vec<PathBuf>,

    /// Where new members will reach this node [default: as before]
    #[arg(long, value_name = "URL")]
    peer_url: Option<String>,

    /// Do it; the node can never return to its old cluster
    #[arg(long)]
    yes: bool,

    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

/// `quorate recover`
pub(crate) fn run(args: RecoverArgs) -> Result<(), CliError> {
    refuse_folder_of_up(&args.data_dir)?;
    args.with.iter().try_for_each(|folder| refuse_folder_of_up(folder))?;
    let (lines, mut object): (Vec<String>, Value) = if args.yes {
        let _timer = ProgressTimer::begin("recovering");
        recover(&args.data_dir, &args.with, args.peer_url)?
    } else if rebuild::is_unfinished(&args.data_dir) {
        (
            vec!["a recovery of this directory was interrupted; add --yes to finish it".into()],
            json!({}),
        )
    } else {
        let _timer = ProgressTimer::begin("reading the data");
        let remains = rebuild::inspect(&args.data_dir, &args.with).map_err(CliError::not_done)?;
        let mut lines = describe(&remains);
        let advice = "if the data directory of another member is left, add it with --with DIR";
        lines.extend(remains.summary.manifest.missing().next().map(|_| advice.into()));
        lines.push("nothing was changed; add --yes to make this node a new cluster".into());
        (lines, as_json(&remains))
    };
    if args.json {
        object["is_recovered"] = args.yes.into();
        object["text"] = lines.into();
        return print_json(object);
    }
    print(&(lines.join("\n") + "\n"))
}

/// `quorate up` keeps a node's data directory inside the folder that has the node's name.
pub(crate) fn refuse_folder_of_up(folder: &Path) -> Result<(), CliError> {
    let has_data = |path: &Path| rebuild::has_data(path).unwrap_or(false);
    let inner = folder.join("data");
    if has_data(&inner) && !has_data(folder) {
        let (folder, inner) = (quoting::path(folder), quoting::path(&inner));
        return Err(CliError::NotDone(format!("{folder} is not a data directory; use {inner}")));
    }
    Ok(())
}

/// Recovers a node before it starts, unless it is new or the only member. So a flag that is left in place does no harm then.
pub(crate) fn force_new_cluster(data_dir: &Path) -> Result<(), CliError> {
    if rebuild::is_superseded(data_dir) {
        return Err(CliError::not_done(ServerError::Superseded(data_dir.display().to_string())));
    }
    let is_due = rebuild::is_unfinished(data_dir)
        || (rebuild::has_data(data_dir).map_err(CliError::not_done)?
            && rebuild::has_other_members(data_dir).map_err(CliError::not_done)?);
    if is_due {
        if !rebuild::is_unfinished(data_dir)
            && let Some(what) = rebuild::inspect(data_dir, &[])
                .map_err(CliError::not_done)?
                .summary
                .manifest
                .missing()
                .next()
        {
            return Err(CliError::NotDone(format!(
                "--force-new-cluster: this node has no usable replica of {}; nothing was changed. See what it has with quorate \
                 recover --data-dir {}",
                printable(&what),
                quoting::path(data_dir)
            )));
        }
        for line in recover(data_dir, &[], None)?.0 {
            tracing::warn!("--force-new-cluster: {line}");
        }
    }
    tracing::warn!(
        "remove --force-new-cluster before you add members: each start with it drops them"
    );
    Ok(())
}

/// Returns the report as lines, and as a JSON object.
fn recover(
    data_dir: &Path,
    with: &[PathBuf],
    peer_url: Option<String>,
) -> Result<(Vec<String>, Value), CliError> {
    let report = |remains: &Remains| as_json(remains).to_string();
    let Some((remains, Restored { config, info })) =
        rebuild::rebuild(data_dir, with, peer_url, &report).map_err(CliError::not_done)?
    else {
        let saved = rebuild::saved_report(data_dir).unwrap_or_default();
        let object = serde_json::from_str::<Value>(&saved).ok().filter(Value::is_object);
        let object = object.unwrap_or_else(|| json!({ "text": ["no report was saved"] }));
        let text = object["text"].as_array().into_iter().flatten();
        let mut lines: Vec<String> = text.filter_map(Value::as_str).map(printable).collect();
        lines.push("the interrupted recovery is finished; start the node".into());
        return Ok((lines, object));
    };
    let (name, url, cluster) = (printable(&config.name), &config.peer_url, config.cluster);
    let mut lines = describe(&remains);
    lines.extend([
        format!("{name} at {url} is now the only member of the new cluster {cluster}"),
        format!(
            "the revision was raised by {REVISION_MARGIN} to {}, and fencing tokens by {TOKEN_MARGIN}",
            info.revision.0
        ),
        format!("the old data is in {}; delete it when all is well", quoting::path(data_dir.join(OLD_DATA))),
    ]);
    Ok((lines, as_json(&remains)))
}

fn as_json(remains: &Remains) -> Value {
    let mut object = json!({ "revision": remains.revision.0, "text": describe(remains) });
    contents::add_to(&mut object, &remains.summary);
    object
}

fn describe(remains: &Remains) -> Vec<String> {
    let Remains { me, others, revision, summary, uncommitted } = remains;
    let mut names: Vec<String> = others.iter().map(|it| printable(&it.name).to_string()).collect();
    names.sort();
    let mut lines =
        vec![format!("{} has the etcd keys up to revision {}", printable(&me.name), revision.0)];
    lines.extend(contents::keyspaces(summary));
    if *uncommitted > 0 {
        lines.push(format!(
            "log entries that are not counted above, and that --yes applies too: {uncommitted}"
        ));
    }
    lines.extend(
        (!names.is_empty()).then(|| format!("members that are left out: {}", names.join(", "))),
    );
    lines.extend(contents::warnings(summary));
    lines
}
