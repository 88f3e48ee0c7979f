//! Makes the data directory of a stopped node that of a new cluster with this one member: for a cluster whose majority is lost.
//!
//! The node's log is applied without its peers (`replay.rs`). The result is [restored](crate::restore) as a salvaged backup would
//! be, and takes the place of the old data (`swap.rs`). The new cluster has another id, so the old members cannot talk to it.

mod replay;
mod swap;

use std::io;
use std::path::{Path, PathBuf};

use quorate_kv::request::Revision;
use quorate_node::exports::{Exported, StateInfo};
use quorate_node::members::MemberInfo;
use quorate_storage::data_dir::{self, DataDirError};
use quorate_storage::vfs::DiskVfs;
use thiserror::Error;

use crate::backup::Manifest;
use crate::config::{Beginning, Config, ConfigError, Settings};
use crate::node::ServerError;
use crate::recovery::draw_log_id;
use crate::restore::{RestoreError, Restored, ShardStates, TOKEN_MARGIN, restore_contents};
use replay::{Entries, Replayed};
pub use swap::{OLD_DATA, is_unfinished};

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
    pub manifest: Manifest,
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

/// Finds out what a stopped node has. It changes no more than a start of the node does, so the node can still rejoin its cluster.
///
/// # Errors
/// If the node runs, or its replica of root cannot be used.
pub fn inspect(data_dir: &Path) -> Result<Remains, RebuildError> {
    let mut replayed = Replayed::open(data_dir, Entries::Committed)?;
    let (root, views) = replayed.salvage()?;
    Ok(remains(&replayed, root.revision(), Manifest::salvaged(&root, &states_of(&views))))
}

/// Rebuilds a directory. The node keeps its peer URL unless it is given another. Returns none if it has only finished a
/// rebuild that was interrupted.
///
/// # Errors
/// As [`inspect`], or if the new data cannot be written. The call can be repeated.
pub fn rebuild(
    data_dir: &Path,
    peer_url: Option<String>,
) -> Result<Option<(Remains, Restored)>, RebuildError> {
    if swap::finish(data_dir)? {
        return Ok(None);
    }
    // All that can be refused is checked while the node can still go back to its cluster.
    let Remains { me, .. } = inspect(data_dir)?;
    let config = Config::from_settings(Settings {
        name: if me.name.is_empty() { Settings::default().name } else { me.name },
        data_dir: Some(swap::new_data(data_dir)),
        initial_advertise_peer_urls: peer_url.into_iter().chain(me.peer_urls).take(1).collect(),
        ..Settings::default()
    })?;
    let mut replayed = Replayed::open(data_dir, Entries::All)?;
    let (root, views) = replayed.salvage()?;
    let manifest = Manifest::salvaged(&root, &states_of(&views));
    let chunks = |state: usize| views[state].chunks();
    let shards = ShardStates { manifest: &manifest, chunks: &chunks, token_margin: TOKEN_MARGIN };
    // Two survivors that are rebuilt must not get one id.
    let mut backup = [0; 32];
    backup[..16].copy_from_slice(&draw_log_id().0.to_le_bytes());
    let beginning = Beginning { backup, raised_by: Some(REVISION_MARGIN) };
    let restored = restore_contents(config, &beginning, &root, &shards)?;
    let remains = remains(&replayed, root.revision(), manifest);
    drop((root, views, replayed));
    swap::finish(data_dir)?;
    Ok(Some((remains, restored)))
}

fn remains(replayed: &Replayed, revision: Revision, manifest: Manifest) -> Remains {
    let (me, others) = replayed.members();
    Remains { me, others, revision, manifest, uncommitted: replayed.uncommitted() }
}

fn states_of(views: &[Exported]) -> Vec<StateInfo> {
    views.iter().map(|view| view.info).collect()
}
