//! Refuses a data directory with files that another user has left, as an earlier image that ran as root has.
//!
//! The check precedes all writes. Otherwise a node could start, and fail much later at a file that it rarely opens.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorate_loops::engines::{DIRECTORY, PARTITIONS};
use quorate_quoting::shell_word;
use quorate_storage::data_dir::{DataDirError, LOG_NAME, identity_at};
use quorate_storage::vfs::DiskVfs;
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};
use thiserror::Error;

use crate::Config;

/// The entries of a data directory that a node opens for writing, beside the folders of its event loops.
const WRITTEN_NAMES: [&str; 7] =
    ["LOCK", "IDENTITY", "MOVES", "MEMORY_LOST", LOG_NAME, DIRECTORY, PARTITIONS];

/// A file of the node belongs to another user. Nothing was changed.
#[derive(Debug, Error)]
#[error(
    "{} belongs to another user, and this user may not write to it; if it is meant for this node, run this as root, and \
     start the node again: {command}",
    quorate_quoting::path(found)
)]
pub struct OwnershipError {
    found: PathBuf,
    command: String,
}

/// Checks the data directory and the logs that it links to. `beside` are files and folders outside it that the node writes to.
/// The error's command includes them, but not the contents of such a folder.
///
/// # Errors
/// If the node may not write to a file of its own because that has another owner. The start reports all other faults.
pub fn check(config: &Config, beside: &[PathBuf]) -> Result<(), OwnershipError> {
    // `chown -R` does not follow a link.
    let Ok(data_dir) = fs::canonicalize(&config.data_dir) else { return Ok(()) };
    // A wrong path, such as `/usr`, must not be given away.
    if matches!(identity_at(&DiskVfs, &data_dir), Err(DataDirError::NotADataDir { .. })) {
        return Ok(());
    }
    let mut denied = Vec::new();
    let mut links = Vec::new();
    let own = entries(&data_dir).into_iter().filter(|path| is_written_by_node(path)).collect();
    let inside = first_denied(own, &mut links);
    let found = Some(data_dir.clone()).filter(|it| is_denied(it)).or(inside);
    denied.extend(found.map(|found| (data_dir, found)));
    for target in links.iter().filter_map(|link| fs::canonicalize(link).ok()) {
        let found = first_denied(vec![target.clone()], &mut Vec::new());
        denied.extend(found.map(|found| (target, found)));
    }
    let Some((_, found)) = denied.first() else { return Ok(()) };

    let owner = format!("{}:{}", geteuid().as_raw(), getegid().as_raw());
    let word = |path: &PathBuf| format!(" {}", shell_word(&path.to_string_lossy()));
    let trees: String = denied.iter().map(|(tree, _)| word(tree)).collect();
    let singles: String =
        beside.iter().chain(&config.wal_dir).filter(|it| is_denied(it)).map(word).collect();
    let command = match singles.is_empty() {
        true => format!("chown -R {owner}{trees}"),
        false => format!("chown -R {owner}{trees} && chown {owner}{singles}"),
    };
    Err(OwnershipError { found: found.clone(), command })
}

/// The data directory may also have `lost+found`, and files of the operator.
fn is_written_by_node(entry: &Path) -> bool {
    entry
        .file_name()
        .and_then(|name| name.to_str())
        .is_some_and(|name| WRITTEN_NAMES.contains(&name) || name.starts_with("loop-"))
}

/// Visits these paths and all below them. Symbolic links are added to `links`, and not followed.
fn first_denied(mut pending: Vec<PathBuf>, links: &mut Vec<PathBuf>) -> Option<PathBuf> {
    let mut first = None;
    while let Some(path) = pending.pop() {
        let Ok(file) = fs::symlink_metadata(&path) else { continue };
        if file.is_symlink() {
            links.push(path);
            continue;
        }
        if file.is_dir() {
            pending.extend(entries(&path));
        }
        if first.is_none() && is_denied_with(&path, &file) {
            first = Some(path);
        }
    }
    first
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn is_denied(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| is_denied_with(path, &file))
}

/// Another owner alone is no fault: Kubernetes shares a volume through its group.
fn is_denied_with(path: &Path, file: &fs::Metadata) -> bool {
    let needed = Access::READ_OK | Access::WRITE_OK;
    file.uid() != geteuid().as_raw()
        && accessat(CWD, path, needed, AtFlags::EACCESS) == Err(Errno::ACCESS)
}
