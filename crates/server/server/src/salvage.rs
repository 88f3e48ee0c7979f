//! Salvages the damaged logs of a stopped node that is its cluster's only member. [`quorate_loops::salvage`] does so for one log.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_core::NodeId;
use quorate_keyspaces::salvage::Loss;
use quorate_loops::engines::EngineResources;
use quorate_loops::recovery::draw_log_id;
use quorate_loops::salvage::{SalvageError, SalvagedLog};
use quorate_node::directory::Directory;
use quorate_node::{self as node, DEFAULT_GROUP};
use quorate_raft as raft;
use quorate_storage::data_dir::{self, DataDir, DataDirError};
use quorate_storage::vfs::DiskVfs;
use thiserror::Error;

use crate::keyspaces::KEYSPACES;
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

/// The logs of a node, read and compared with its replicas. It holds the locks of the data directories.
pub struct NodeSalvage {
    /// What has been found and done so far.
    pub report: SalvageReport,
    data_dirs: Vec<DataDir<DiskVfs>>,
    /// The damaged logs, each with the number of its event loop.
    damaged: Vec<(usize, SalvagedLog)>,
    resources: EngineResources,
}

impl NodeSalvage {
    /// Replaces the damaged logs by what is left of them. The losses may then name shards that had only numbers.
    ///
    /// # Errors
    /// If a file cannot be written. A further salvage does not name the losses of the logs that were replaced.
    pub fn replace_logs(&mut self) -> Result<(), NodeSalvageError> {
        for (number, log) in &self.damaged {
            self.report.kept.push(log.install(&mut self.data_dirs[*number])?);
        }
        self.name_losses();
        Ok(())
    }

    fn name_losses(&mut self) {
        let (report, root_dir) = (&mut self.report, &self.data_dirs[0]);
        let cut = self.damaged.iter().zip(&report.logs).filter(|((_, log), _)| log.remains.is_cut);
        report.losses = Vec::from_iter(cut.map(|(_, place)| {
            format!(
                "the end of {} may be gone, with an unknown number of its last writes",
                place.display()
            )
        }));
        let losses = Vec::from_iter(self.damaged.iter().flat_map(|(_, log)| &log.plan.losses));
        report.may_repeat_numbers =
            !report.losses.is_empty() || losses.iter().any(|it| !matches!(it, Loss::Batch { .. }));
        if !losses.is_empty() {
            // While root's log is damaged, the shards have only their numbers.
            let me = NodeId(root_dir.identity().node_id);
            let config = node::Config::new(
                KEYSPACES,
                vec![DEFAULT_GROUP],
                raft::Config::new(me, Vec::new()),
            );
            let root = replay_root(root_dir, config, &self.resources);
            let directory = root.map(|it| it.directory).unwrap_or_default();
            report.losses.extend(losses.into_iter().map(|it| in_words(*it, &directory)));
        }
    }
}

/// Finds what is lost in the logs of a node, and replaces none.
///
/// # Errors
/// If the node runs or has peers, or its files cannot be read.
pub fn examine(path: &Path) -> Result<NodeSalvage, NodeSalvageError> {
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
    let resources = EngineResources::new(&Arc::default(), &Default::default(), Default::default());
    let (me, mut report, mut damaged) =
        (NodeId(identity.node_id), SalvageReport::default(), Vec::new());
    for (number, data_dir) in (0..).zip(&mut data_dirs) {
        wal_dir::prepare(data_dir, None).map_err(ServerError::from)?;
        let log = SalvagedLog::read(data_dir, KEYSPACES, number, &resources)?;
        if number == 0 {
            let members = log.plan.members.as_ref().ok_or(NodeSalvageError::UnknownMembers)?;
            if members.nodes().into_iter().any(|it| it != me) {
                return Err(NodeSalvageError::HasPeers);
            }
        }
        if log.remains.is_damaged() {
            report.logs.push(data_dir.log_dir());
            damaged.push((number as usize, log));
        }
    }
    let mut salvage = NodeSalvage { report, data_dirs, damaged, resources };
    salvage.name_losses();
    Ok(salvage)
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
        Loss::Refused { group, producer, batches } => format!(
            "{}: {} of producer {producer}, which the partition refuses without the lost write",
            directory.name_of(group),
            counted(batches, "later write")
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
