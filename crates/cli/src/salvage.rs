//! `quorate salvage`: saves what is left of the damaged log of a node without peers.

use std::path::PathBuf;

use clap::Args;
use quorate_server::salvage::{SalvageReport, salvage};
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
    let report = salvage(&args.data_dir, args.yes).map_err(CliError::not_done)?;
    drop(timer);
    let lines = describe(&report, args);
    if !args.json {
        return print(&(lines.join("\n") + "\n"));
    }
    let shown = |paths: &[PathBuf]| Vec::from_iter(paths.iter().map(|it| it.display().to_string()));
    print_json(json!({
        "damaged_logs": shown(&report.logs),
        "lost": report.losses,
        "kept": shown(&report.kept),
        "is_salvaged": !report.kept.is_empty(),
        "text": lines,
    }))
}

fn describe(report: &SalvageReport, args: &SalvageArgs) -> Vec<String> {
    let SalvageReport { logs, losses, may_repeat_numbers, kept } = report;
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
    for path in kept {
        lines
            .push(format!("the old log is in {}; delete it when all is well", quoting::path(path)));
    }
    lines.push(match args.yes {
        true => "start the node, and run `quorate doctor`".into(),
        false => "nothing was changed; add --yes to go on with what is left".into(),
    });
    lines
}
