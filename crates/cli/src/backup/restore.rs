//! `quorate backup restore`: the data directory of one node of a new cluster, from a restore point.

use std::cell::{Cell, RefCell};

use clap::Args;
use quorate_archive::PointHead;
use quorate_server::restore::{MemberRoles, PointRestore, Restored};
use quorate_terminal::Progress;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::point::{ChosenPoint, PointArgs, describe};
use crate::error::CliError;
use crate::quoting::{self, printable};
use crate::snapshot::{NewNodeArgs, contents};
use crate::{print, waiting_runtime};

/// Make the data directory of one node of a new cluster from an archive
///
/// Run it once for each node, with flags that differ only in --name, --data-dir and --initial-advertise-peer-urls. Then start
/// the nodes as usual. Each node reads only its own shards. The new cluster has another id, and no archive until you set one.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
quorate backup restore s3://backups/shop --at '5m ago' --dry-run\n  \
quorate backup restore s3://backups/shop --point 1234 --name n1 --data-dir n1 \\\n    \
--initial-advertise-peer-urls http://10.0.0.1:2380 \\\n    \
--initial-cluster n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380")]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    source: PointArgs,

    #[command(flatten)]
    node: NewNodeArgs,

    /// The members of --initial-cluster that hold replicas without a vote: NAME,NAME,…
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    data_nodes: Vec<String>,

    /// The zones of the members: NAME=ZONE,NAME=ZONE,…
    #[arg(long, value_name = "ZONES", value_delimiter = ',')]
    zones: Vec<String>,

    /// Only print the restore point, after a check of the key and of the sizes of its objects
    #[arg(long)]
    dry_run: bool,

    /// Read each object only once; an altered one is then found after writing has begun
    #[arg(long)]
    single_pass: bool,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// `quorate backup restore`
pub(super) fn run(args: &RestoreArgs) -> Result<(), CliError> {
    let config = args.node.config()?;
    let roles = MemberRoles::from_flags(&config, &args.data_nodes, &args.zones)
        .map_err(CliError::misuse)?;
    let runtime = waiting_runtime()?;
    let ChosenPoint { point, reader, owner, is_settled } =
        runtime.block_on(args.source.choose())?;
    let (head, described) = (&point.head, describe(&point.head));
    if args.dry_run {
        return print(&format!(
            "{}\n",
            if args.json { as_json(head).to_string() } else { described }
        ));
    }
    if config.members.len() > 1 && !is_settled {
        return Err(CliError::misuse(format!(
            "another node could get a later restore point with these flags; use --point {} on all nodes\n{described}",
            head.number
        )));
    }
    let token_margin = args.node.bump_tokens;
    let inputs = format!(
        "{owner} {} {} {token_margin} {}",
        head.number,
        head.end_ms,
        roles.canonical_text()
    );
    let beginning = args.node.beginning(Sha256::digest(inputs).into());
    let (progress, read_bytes) = (RefCell::new(Progress::begin()), Cell::new(0_u64));
    let on_progress = |read: u64, needed: Option<u64>| {
        read_bytes.set(read);
        progress.borrow_mut().show(|| match needed {
            Some(needed) => format!("{} of {} MiB", read >> 20, needed >> 20),
            None => format!("{} MiB", read >> 20),
        });
    };
    let restore = PointRestore {
        point: &point,
        beginning,
        roles,
        token_margin,
        checks_first: !args.single_pass,
        runtime: &runtime,
        on_progress: &on_progress,
    };
    let (Restored { config, info }, summary) =
        restore.run(config, reader).map_err(CliError::not_done)?;
    progress.borrow_mut().clear();
    contents::warnings(&summary).iter().for_each(|line| eprintln!("{line}"));
    contents::warn_of_cluster_size(&summary, config.members.len());
    let (cluster, node, revision) = (config.cluster, config.node.0, info.revision.0);
    if args.json {
        let mut restored = as_json(head);
        restored["data_dir"] = config.data_dir.display().to_string().into();
        restored["cluster_id"] = cluster.0.into();
        restored["member_id"] = node.into();
        restored["revision"] = revision.into();
        restored["compact_revision"] = info.compact_revision.0.into();
        restored["holds_time"] = args.node.hold_time.into();
        restored["read_bytes"] = read_bytes.get().into();
        restored["warnings"] = [head.warnings(), summary.warnings].concat().into();
        return print(&format!("{restored}\n"));
    }
    let (data_dir, name) = (quoting::path(&config.data_dir), printable(&config.name));
    print(&format!(
        "{described}\nrestored into the directory {data_dir}: member {name}, node {node:x} of the new cluster {cluster}; revision {revision}\n\
         the new cluster has no archive; once it runs, name a new folder or prefix with `quorate backup set`\n{}",
        args.node.hold_line()
    ))
}

fn as_json(head: &PointHead) -> Value {
    json!({
        "point": head.number,
        "start_ms": head.start_ms,
        "end_ms": head.end_ms,
        "source_cluster_id": head.cluster,
        "warnings": head.warnings(),
    })
}
