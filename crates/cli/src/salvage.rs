//! `quorate salvage`: saves what is left of the damaged log of a node without peers.

use std::io::{self, Write as _};
use std::path::PathBuf;

use clap::Args;
use quorate_server::salvage::{SalvageReport, examine};
use quorate_terminal::ProgressTimer;
use serde_json::json;

use crate::error::CliError;
use crate::output::print_json;
use crate::print;
use crate::quoting::{self, printable};
use crate::recover::refuse_folder_of_up;

/// Save what is left of the damaged log of a stopped node that has no peers
///
/// Without --yes, it only says what is lost. The old log is kept, so the disk needs room for a second copy. A node with peers
/// needs no salvage: it repairs itself when it starts.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
quorate salvage --data-dir n1    # only says what is lost\n  \
quorate salvage --data-dir n1 --yes")]
pub(crate) struct SalvageArgs {
    /// The node's data directory
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,

    /// Do it, and give up the writes that are lost
    #[arg(long)]
    yes: bool,

    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

/// `quorate salvage`
pub(crate) fn run(args: &SalvageArgs) -> Result<(), CliError> {
    refuse_folder_of_up(&args.data_dir)?;
    let timer = ProgressTimer::begin("reading the logs");
    let mut salvage = examine(&args.data_dir).map_err(CliError::not_done)?;
    drop(timer);
    // A later run cannot name the losses of a log that was replaced. So they are printed first.
    let found = describe_losses(&salvage.report, args);
    if !args.json {
        print(&(found.join("\n") + "\n"))?;
    } else if args.yes && !salvage.report.logs.is_empty() {
        // The JSON object has them too, if the run gets that far.
        let _ = writeln!(io::stderr(), "{}", found.join("\n"));
    }
    if args.yes {
        let _timer = ProgressTimer::begin("writing the logs");
        salvage.replace_logs().map_err(CliError::not_done)?;
    }
    let report = &salvage.report;
    let (mut lines, outcome) = (describe_losses(report, args), describe_outcome(report, args));
    if !args.json {
        let named =
            lines.iter().filter(|it| !found.contains(it)).map(|it| format!("by name, {it}"));
        return print(&String::from_iter(named.chain(outcome).map(|it| it + "\n")));
    }
    lines.extend(outcome);
    let shown = |paths: &[PathBuf]| Vec::from_iter(paths.iter().map(|it| it.display().to_string()));
    print_json(json!({
        "damaged_logs": shown(&report.logs),
        "lost": report.losses,
        "kept": shown(&report.kept),
        "is_salvaged": !report.kept.is_empty(),
        "text": lines,
    }))
}

fn describe_losses(report: &SalvageReport, args: &SalvageArgs) -> Vec<String> {
    let SalvageReport { logs, losses, may_repeat_numbers, .. } = report;
    if logs.is_empty() {
        return vec!["no log is damaged; nothing was changed".into()];
    }
    let mut lines =
        Vec::from_iter(logs.iter().map(|it| format!("{} is damaged", quoting::path(it))));
    lines.extend(losses.iter().map(|it| format!("lost: {}", printable(it))));
    lines.extend(
        losses
            .is_empty()
            .then(|| "the node's stores have all writes of the damaged records".into()),
    );
    if *may_repeat_numbers {
        lines.push(format!(
            "warning: revisions, fencing tokens and offsets may be given out twice; after the salvage, `quorate recover \
             --data-dir {} --yes` raises revisions and tokens",
            quoting::path(&args.data_dir)
        ));
    }
    lines
}

fn describe_outcome(report: &SalvageReport, args: &SalvageArgs) -> Vec<String> {
    let kept = report
        .kept
        .iter()
        .map(|it| format!("the old log is in {}; delete it when all is well", quoting::path(it)));
    let next = match args.yes {
        true => "start the node, and run `quorate doctor`",
        false => "nothing was changed; add --yes to go on with what is left",
    };
    kept.chain((!report.logs.is_empty()).then(|| next.into())).collect()
}
