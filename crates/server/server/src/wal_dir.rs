//! `--wal-dir`: the log on a separate disk.
//!
//! The log is at `log` in the data directory. With the flag, that is a symbolic link to a directory below the one that the flag
//! names. That directory has the log's id as its name, so two logs never share one.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use quorate_storage::data_dir::DataDir;
use quorate_storage::vfs::{DiskVfs, Vfs};
use thiserror::Error;
use tracing::warn;

use crate::private_dir;

/// Why the log can't be used at its place.
#[derive(Debug, Error)]
pub enum WalDirError {
    /// The target of the link is missing.
    #[error("the log of this node should be in {}, and there is nothing; mount the disk that has it", .0.display())]
    Missing(PathBuf),
    /// The system refused.
    #[error("--wal-dir {}: {source}; name a directory that this user may write to", path.display())]
    Io {
        /// The directory.
        path: PathBuf,
        /// The system's reason.
        source: io::Error,
    },
}

/// Puts the log of a new node below `wal_dir`, if there is one. An existing log stays where it is.
///
/// # Errors
/// If the log's disk is not mounted, or the directory can't be made.
pub(crate) fn prepare<V: Vfs>(
    data_dir: &DataDir<V>,
    wal_dir: Option<&Path>,
) -> Result<(), WalDirError> {
    let log_dir = data_dir.log_dir();
    if let Some(wal_dir) = wal_dir {
        let home = wal_dir.join(data_dir.log_id().to_string());
        link_at(&log_dir, &home)
            .map_err(|source| WalDirError::Io { path: wal_dir.to_owned(), source })?;
        return check(&log_dir, &home);
    }
    match fs::read_link(&log_dir) {
        Ok(home) if !log_dir.exists() => Err(WalDirError::Missing(home)),
        _ => Ok(()),
    }
}

fn link_at(log_dir: &Path, home: &Path) -> io::Result<()> {
    if fs::symlink_metadata(log_dir).is_ok() {
        return Ok(());
    }
    let home = std::path::absolute(home)?;
    DiskVfs.create_dir_all(&home)?;
    private_dir::restrict(&home);
    symlink(&home, log_dir)?;
    log_dir.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

/// Refuses a log that is missing, and warns if it is not at `home`.
fn check(log_dir: &Path, home: &Path) -> Result<(), WalDirError> {
    match fs::canonicalize(log_dir) {
        Err(_) => Err(WalDirError::Missing(fs::read_link(log_dir).unwrap_or(log_dir.to_owned()))),
        Ok(found) => {
            if fs::canonicalize(home).ok().as_ref() != Some(&found) {
                warn!(
                    log = %found.display(),
                    "--wal-dir has no effect on a log that is there already; to move it, stop the node, move that directory, and put \
                     a link to it in its place"
                );
            }
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_log_is_where_it_is_told_and_an_old_one_stays_and_a_missing_disk_is_named() {
        let dir = tempfile::tempdir().expect("a directory");
        let at = |name: &str| dir.path().join(name);
        let (log, disk) = (at("log"), at("disk"));
        link_at(&log, &disk.join("1")).expect("there is room");
        fs::write(log.join("segment"), "data").expect("it can be written");
        assert!(disk.join("1/segment").exists());
        link_at(&log, &at("other").join("1")).expect("it is left as it is");
        assert!(log.join("segment").exists() && !at("other").exists());
        check(&log, &disk.join("1")).expect("it is there");
        fs::rename(&disk, at("unmounted")).expect("it can be moved");
        let said = check(&log, &disk.join("1")).expect_err("it is gone").to_string();
        assert!(said.contains("disk/1") && said.contains("mount"), "{said}");
    }
}
