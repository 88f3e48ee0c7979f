//! Makes the data directory of a stopped node that of a new cluster with this one member: for a cluster whose majority is lost.
//!
//! The node's log is applied without its peers (`replay.rs`), and so are those of other stopped members. Their newest sound
//! replicas (`remains.rs`) are [restored](crate::restore) as a salvaged backup would be, and take the place of the old data
//! (`swap.rs`). The new cluster has another id, so the old members cannot talk to it.

mod remains;
mod replay;
mod swap;

use std::io;
use std::path::{Path, PathBuf};

use quorate_engine::DiskSpace;
use quorate_keyspaces::exports::BackupSummary;
use quorate_kv::request::Revision;
use quorate_loops::recovery::draw_log_id;
use quorate_node::members::MemberInfo;
use quorate_storage::data_dir::{self, DataDirError};
use quorate_storage::vfs::DiskVfs;
use thiserror::Error;

use crate::config::{Beginning, Config, ConfigError, Settings};
use crate::node::ServerError;
use crate::restore::{RestoreError, Restored, ShardStates, TOKEN_MARGIN, restore_contents};
use remains::Survivors;
pub(crate) use replay::replay_root;
use replay::{Entries, Replayed};
pub(crate) use swap::move_data;
pub use swap::{OLD_DATA, is_superseded, is_unfinished, saved_report};

/// By how much the revision is raised. The old cluster may have given out later ones than this node knows.
pub const REVISION_MARGIN: u64 = 1_000_000_000;

/// Why a directory was not rebuilt. Its old data is still there.
#[derive(Debug, Error)]
pub enum RebuildError {
    /// It is no data directory.
    #[error("{} holds the data of no node; check the path", .0.display())]
    Empty(PathBuf),
    /// It cannot be opened.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// Its log or its engines cannot be read.
    #[error(transparent)]
    Server(#[from] ServerError),
    /// Root's state is missing, or the log cannot be applied.
    #[error("this node's data cannot be used: {0}; use another survivor, or restore a backup")]
    Unusable(String),
    /// A directory belongs to another cluster than the first.
    #[error("{} holds the data of another cluster. If --data-dir was recovered before, its old data is in its folder {OLD_DATA}; \
         move that folder out, and give it instead", .0.display())]
    OtherCluster(PathBuf),
    /// A log is damaged, and the caller has not agreed to go on without it.
    #[error(
        "the log in {} is damaged ({why}), so it lacks all writes since its last flush; nothing was changed. Use another survivor, \
         or run `quorate recover --yes` on this one to go on without its log",
        dir.display()
    )]
    DamagedLog {
        /// The data directory.
        dir: PathBuf,
        /// The damage.
        why: String,
    },
    /// An interrupted attempt has used more directories.
    #[error("the interrupted recovery used --with; give the same directories again. If they are lost, delete {}", .0.display())]
    LacksOthers(PathBuf),
    /// There is no room for the new data.
    #[error("the new data needs about {} MiB, and {} MiB are free; make room, and run the command again", needed_bytes >> 20, free_bytes >> 20)]
    NoSpace {
        /// What the replicas occupy now.
        needed_bytes: u64,
        /// What the disk has.
        free_bytes: u64,
    },
    /// The name or the peer URL is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The new data could not be written.
    #[error("{0}; the old data is kept: remove the cause, and run the command again")]
    Restore(#[from] RestoreError),
    /// The new data could not take the place of the old.
    #[error("cannot change the data directory: {0}; remove the cause, and run the command again")]
    Io(#[from] io::Error),
}

/// What a node has of its cluster.
#[derive(Clone, Debug)]
pub struct Remains {
    /// The node itself.
    pub me: MemberInfo,
    /// The other members.
    pub others: Vec<MemberInfo>,
    /// The revision of the etcd API's keys.
    pub revision: Revision,
    /// The other keyspaces, and what may be missing.
    pub summary: BackupSummary,
    /// How many entries of the logs are not counted in these figures, because the node did not know them to be committed.
    pub uncommitted: u64,
}

/// Whether a directory holds the data of a node, or of an unfinished rebuild.
///
/// # Errors
/// If it cannot be read, or holds something else.
pub fn has_data(data_dir: &Path) -> Result<bool, RebuildError> {
    Ok(is_unfinished(data_dir) || data_dir::identity_at(&DiskVfs, data_dir)?.is_some())
}

/// Whether a stopped node knows of other members.
///
/// # Errors
/// If the node runs, or its log or its replica of root cannot be used.
pub fn has_other_members(data_dir: &Path) -> Result<bool, RebuildError> {
    Ok(!Replayed::open(data_dir, Entries::Committed)?.members().1.is_empty())
}

/// Finds out what a stopped node has, together with other stopped members. It reads all their data, and changes no more than a
/// start does, so they can still rejoin their cluster.
///
/// # Errors
/// If one of them runs or has a damaged log, or no replica of root can be used.
pub fn inspect(data_dir: &Path, others: &[PathBuf]) -> Result<Remains, RebuildError> {
    Ok(Survivors::open(data_dir, Entries::Committed, others, None)?.remains)
}

/// Rebuilds a directory, with the replicas in `others` too. No node starts on those again. The node keeps its peer URL unless
/// it is given another. Returns none if it has only finished a rebuild that was interrupted. For that case, the text from
/// `report` is [saved](saved_report) before the new data is written.
///
/// # Errors
/// As [`inspect`], or if the new data cannot be written. The call can be repeated.
pub fn rebuild(
    data_dir: &Path,
    others: &[PathBuf],
    peer_url: Option<String>,
    report: &dyn Fn(&Remains) -> String,
) -> Result<Option<(Remains, Restored)>, RebuildError> {
    if swap::finish(data_dir)? {
        return Ok(None);
    }
    if others.len() < swap::others_before(data_dir) {
        return Err(RebuildError::LacksOthers(data_dir.join(swap::OTHERS)));
    }
    // All that can be refused is checked while the node can still go back to its cluster.
    let survivors = Survivors::open(data_dir, Entries::CommittedIfSound, others, None)?;
    let (me, needed_bytes) = (survivors.remains.me.clone(), survivors.bytes);
    let committed = survivors.remains.summary.manifest.states.clone();
    drop(survivors);
    let free_bytes = DiskSpace::at(data_dir).map_or(u64::MAX, |disk| disk.free_bytes);
    // The remains of an interrupted attempt are about to be removed.
    if free_bytes < needed_bytes && !is_unfinished(data_dir) {
        return Err(RebuildError::NoSpace { needed_bytes, free_bytes });
    }
    let config = Config::from_settings(Settings {
        name: if me.name.is_empty() { Settings::default().name } else { me.name },
        data_dir: Some(swap::new_data(data_dir)),
        initial_advertise_peer_urls: peer_url.into_iter().chain(me.peer_urls).take(1).collect(),
        ..Settings::default()
    })?;
    swap::note_others(data_dir, others.len())?;
    let survivors = Survivors::open(data_dir, Entries::All, others, Some(committed.as_slice()))?;
    let (remains, chunks) =
        (survivors.remains.clone(), |state: usize| survivors.views[state].chunks());
    if let Err(error) = swap::save_report(data_dir, &report(&remains)) {
        tracing::warn!(%error, "could not save the report; the recovery goes on");
    }
    let shards = ShardStates {
        manifest: &remains.summary.manifest,
        chunks: &chunks,
        token_margin: TOKEN_MARGIN,
    };
    // Two survivors that are rebuilt must not get one id.
    let mut backup = [0; 32];
    backup[..16].copy_from_slice(&draw_log_id().0.to_le_bytes());
    // Only the operator ends a hold of time, because the release deletes data.
    let holds_time = shards.manifest.directory.catalog().held_time().is_some();
    let beginning = Beginning { backup, raised_by: Some(REVISION_MARGIN), holds_time };
    let restored = restore_contents(config, &beginning, &survivors.root, &shards)?;
    drop(survivors);
    swap::finish(data_dir)?;
    Ok(Some((remains, restored)))
}
