//! `quorate backup drill`: a restore into a scratch folder, which is compared with the hashes that the cluster has recorded.

use std::cell::{Cell, RefCell};
use std::path::PathBuf;

use clap::Args;
use quorate_archive::{ChainId, KeyspaceComparison};
use quorate_server::restore::drill;
use quorate_terminal::Progress;
use serde_json::{Value, json};

use super::point::{ChosenPoint, PointArgs, describe};
use super::utc;
use crate::error::CliError;
use crate::output::print_json;
use crate::quoting::printable;
use crate::table::{self, Align};
use crate::{counted, print, snapshot, waiting_runtime};

const SHARDS_NAMED_MAX: usize = 10;

type Results = [(String, KeyspaceComparison)];

/// Restore a point into a scratch folder, and compare it with the hashes that the cluster has recorded
///
/// It needs no cluster, and removes the folder. It succeeds only if each shard of the point was compared, and all have agreed.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate backup drill s3://backups/shop --identity backup.key")]
pub(super) struct DrillArgs {
    #[command(flatten)]
    source: PointArgs,

    /// Where the shards are restored, one at a time [default: $TMPDIR, or /tmp]
    #[arg(long, value_name = "DIR")]
    scratch_dir: Option<PathBuf>,

    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

/// `quorate backup drill`
pub(super) fn run(args: &DrillArgs) -> Result<(), CliError> {
    let path = args.scratch_dir.clone().unwrap_or_else(std::env::temp_dir);
    let scratch = snapshot::scratch_folder(&path);
    let scratch =
        scratch.map_err(|error| CliError::File { action: "make a folder in", path, error })?;
    let runtime = waiting_runtime()?;
    let ChosenPoint { point, reader, .. } = runtime.block_on(args.source.choose())?;
    let (progress, read_bytes) = (RefCell::new(Progress::begin()), Cell::new(0_u64));
    let results = drill(scratch.path(), (&point, reader), &runtime, &|bytes| {
        read_bytes.set(read_bytes.get().saturating_add(bytes));
        progress.borrow_mut().show(|| format!("{} MiB read", read_bytes.get() >> 20));
    });
    progress.borrow_mut().clear();
    let (results, head) = (results.map_err(CliError::not_done)?, &point.head);
    let verdict = verdict(&results);
    if args.json {
        print_json(json!({
            "point": head.number,
            "start_ms": head.start_ms,
            "end_ms": head.end_ms,
            "passed": verdict.is_ok(),
            "read_bytes": read_bytes.get(),
            "keyspaces": Value::from_iter(results.iter().map(as_json)),
            "excluded": head.left_out.names(),
            "warnings": head.warnings(),
        }))?;
        return verdict.map(drop);
    }
    for name in head.left_out.names() {
        eprintln!("warning: the archive leaves out {}", printable(&name));
    }
    let header = [
        ("keyspace", Align::Left),
        ("agree", Align::Right),
        ("differ", Align::Right),
        ("no hash", Align::Right),
        ("compared up to", Align::Left),
        ("later entries", Align::Right),
    ];
    let rows = table::render(&header, &Vec::from_iter(results.iter().map(as_row)));
    print(&format!("{}\n{rows}", describe(head)))?;
    print(&format!("{}\n", verdict?))
}

fn verdict(results: &Results) -> Result<String, CliError> {
    let named = |chains: fn(&KeyspaceComparison) -> &[ChainId]| {
        let all = results.iter().flat_map(|(name, result)| {
            chains(result).iter().map(move |it| format!("{} of {name}", shard_name(it)))
        });
        Vec::from_iter(all.take(SHARDS_NAMED_MAX)).join(", ")
    };
    let (differing, uncompared) = (named(|it| &it.differing), named(|it| &it.uncompared));
    if !differing.is_empty() {
        return Err(CliError::NotDone(format!(
            "the restored data differs from what the cluster had: {differing}. Do not rely on this archive; begin a new one \
             with `quorate backup set` and another URL"
        )));
    } else if !uncompared.is_empty() {
        return Err(CliError::NotDone(format!(
            "the point was restored, but it has no hash for {uncompared}. A cluster records hashes from feature level 21 on; \
             try a later point"
        )));
    }
    let agreed = counted(results.iter().map(|it| it.1.agreed).sum(), "shard");
    Ok(match results.iter().map(|it| it.1.later_entries).sum::<u64>() {
        0 => format!("the drill has passed for {agreed}"),
        _ => format!(
            "the drill has passed for {agreed}; the later entries were replayed, but not compared"
        ),
    })
}

fn shard_name(&(group, member): &ChainId) -> String {
    if member == 0 { format!("shard {group}") } else { format!("member {member:x}") }
}

fn as_row((name, it): &(String, KeyspaceComparison)) -> Vec<String> {
    let has_compared = it.agreed > 0 || !it.differing.is_empty();
    let whole = if has_compared { "the point" } else { "-" };
    vec![
        name.clone(),
        it.agreed.to_string(),
        it.differing.len().to_string(),
        it.uncompared.len().to_string(),
        it.compared_until_ms.map_or(whole.into(), utc),
        it.later_entries.to_string(),
    ]
}

fn as_json((name, it): &(String, KeyspaceComparison)) -> Value {
    json!({
        "name": name,
        "agreed": it.agreed,
        "differing": Value::from_iter(it.differing.iter().map(shard_name)),
        "uncompared": Value::from_iter(it.uncompared.iter().map(shard_name)),
        "compared_until_ms": it.compared_until_ms,
        "later_entries": it.later_entries,
    })
}
