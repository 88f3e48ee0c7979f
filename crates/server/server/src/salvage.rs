//! Salvages the damaged logs of a stopped node that is its cluster's only member. [`quorate_loops::salvage`] does so for one log.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::NodeId;
use quorate_loops::engines::EngineResources;
use quorate_loops::recovery::draw_log_id;
use quorate_loops::salvage::{SalvageError, SalvagedLog};
use quorate_node::directory::Directory;
use quorate_node::salvage::Loss;
use quorate_node::{self as node, DEFAULT_GROUP};
use quorate_raft as raft;
use quorate_storage::data_dir::{self, DataDir, DataDirError};
use quorate_storage::vfs::DiskVfs;
use thiserror::Error;

use crate::layout::{self, loop_dir};
use crate::node::ServerError;
use crate::rebuild::{self, replay_root};
use crate::wal_dir;

/// Why a node's logs were not salvaged.
#[derive(Debug, Error)]
pub enum NodeSalvageError {
    /// It is no data directory.
    #[error("{} holds the data of no node; check the path", .0.display())]
    Empty(PathBuf),
    /// It cannot be opened, for example because the node runs.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A start would fail too, and not for damage in a log.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// Another member may have the entries that a salvage gives up.
    #[error(
        "this node's cluster has other members, so nothing was changed. Start the node: it repairs a damaged log from its peers. \
         If they lack its data or are lost for good, see `quorate recover --help`"
    )]
    HasPeers,
    /// Neither root's log nor its store names the members.
    #[error(
        "the data does not show whether this node has peers, so nothing was changed; start the node if it has, or else restore a backup"
    )]
    UnknownMembers,
    /// One log cannot be salvaged.
    #[error(transparent)]
    Log(#[from] SalvageError),
}

/// What a salvage has found.
#[derive(Clone, Debug, Default)]
pub struct SalvageReport {
    /// The damaged logs.
    pub logs: Vec<PathBuf>,
    /// What is lost, one sentence for each.
    pub losses: Vec<String>,
    /// Whether revisions or fencing tokens may be given out a second time.
    pub may_repeat_numbers: bool,
    /// Where the old logs are, if they were replaced.
    pub kept: Vec<PathBuf>,
}

/// Finds what is lost in the logs of a node. With `replaces`, the damaged logs are replaced by what is left of them.
///
/// # Errors
/// If the node runs or has peers, or its files cannot be read or written. The call can be repeated.
pub fn salvage(path: &Path, replaces: bool) -> Result<SalvageReport, NodeSalvageError> {
    let identity = data_dir::identity_at(&DiskVfs, path)?;
    let identity = identity.ok_or_else(|| NodeSalvageError::Empty(path.into()))?;
    if rebuild::is_unfinished(path) {
        return Err(ServerError::RecoveryUnfinished(path.display().to_string()).into());
    }
    let mut data_dirs = vec![DataDir::open(&DiskVfs, path, &identity, draw_log_id())?];
    layout::finish_migration(&mut data_dirs[0])?;
    for path in (1..).map(|number| loop_dir(path, number)) {
        if data_dir::identity_at(&DiskVfs, &path)?.is_none() {
            break;
        }
        data_dirs.push(DataDir::open(&DiskVfs, &path, &identity, draw_log_id())?);
    }
    let (me, resources) =
        (NodeId(identity.node_id), EngineResources::new(&Arc::default(), &Default::default(), 0));
    let (mut report, mut losses) = (SalvageReport::default(), Vec::new());
    for (number, data_dir) in (0..).zip(&mut data_dirs) {
        wal_dir::prepare(data_dir, None).map_err(ServerError::from)?;
        let log = SalvagedLog::read(data_dir, number, &resources)?;
        if number == 0 {
            let members = log.plan.members.as_ref().ok_or(NodeSalvageError::UnknownMembers)?;
            if members.nodes().into_iter().any(|it| it != me) {
                return Err(NodeSalvageError::HasPeers);
            }
        }
        if !log.remains.is_damaged() {
            continue;
        }
        report.logs.push(data_dir.log_dir());
        if log.remains.is_cut {
            let place = data_dir.log_dir();
            report.losses.push(format!(
                "the end of {} may be gone, with an unknown number of its last writes",
                place.display()
            ));
            report.may_repeat_numbers = true;
        }
        losses.extend(&log.plan.losses);
        if replaces {
            report.kept.push(log.install(data_dir)?);
        }
    }
    if !losses.is_empty() {
        // While root's log is damaged, the shards have only their numbers.
        let config = node::Config::new(vec![DEFAULT_GROUP], raft::Config::new(me, Vec::new()));
        let root = replay_root(&data_dirs[0], config, &resources);
        let directory = root.map(|it| it.directory).unwrap_or_default();
        report.may_repeat_numbers |= losses.iter().any(|it| !matches!(it, Loss::Batch { .. }));
        report.losses.extend(losses.into_iter().map(|it| in_words(it, &directory)));
    }
    Ok(report)
}

fn in_words(loss: Loss, directory: &Directory) -> String {
    let counted =
        |count: u64, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    match loss {
        Loss::Batch { group, records, offset_min } => format!(
            "{}: a batch of {}, at offset {offset_min} or later; consumers pass over its offsets",
            directory.name_of(group),
            counted(records.unsigned_abs().into(), "record")
        ),
        Loss::Entries { group, count, later: 0 } => {
            format!("{}: its last {}", directory.name_of(group), counted(count, "write"))
        }
        Loss::Entries { group, count, later } => format!(
            "{}: {}; {} will be applied without that, perhaps with another result, revision or offset",
            directory.name_of(group),
            counted(count, "write"),
            counted(later, "later write")
        ),
        Loss::Records(count) => format!(
            "{} of the log with unknown contents, which may include the last write of any shard",
            counted(count, "record")
        ),
    }
}
