//! Creates the file of a Unix socket, and removes it again.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, chown};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use tokio::net::{UnixListener, UnixSocket};

/// The file of a Unix socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SocketFile {
    /// The file's path.
    pub path: PathBuf,
    /// Its permissions, unless the umask decides them.
    pub mode: Option<u32>,
    /// The id of its group, unless that is the process's own.
    pub group: Option<u32>,
}

impl SocketFile {
    /// Parses permissions such as `660`.
    pub fn parse_mode(octal: &str) -> Option<u32> {
        u32::from_str_radix(octal, 8).ok().filter(|mode| *mode <= 0o777)
    }
}

/// Removes a socket's file when it is dropped, unless another process has put its own there.
#[derive(Debug)]
pub struct BoundFile {
    path: PathBuf,
    /// The inode, and when it has last changed: a new file often gets the inode of the one before.
    identity: (u64, i64, i64),
}

/// Replaces the socket of an earlier process, but none at which another process still listens, and no other kind of file.
pub(crate) fn listen(file: &SocketFile, backlog: u32) -> io::Result<(UnixListener, BoundFile)> {
    let SocketFile { path, mode, group } = file;
    let is_left = fs::symlink_metadata(path).is_ok_and(|it| it.file_type().is_socket())
        && UnixStream::connect(path).is_err_and(|it| it.kind() == io::ErrorKind::ConnectionRefused);
    if is_left {
        fs::remove_file(path)?;
    }
    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    // No client can connect before `listen`, so none gets in under the earlier permissions.
    if group.is_some() {
        chown(path, None, *group)?;
    }
    if let Some(mode) = mode {
        fs::set_permissions(path, Permissions::from_mode(*mode))?;
    }
    let bound = BoundFile { path: path.clone(), identity: identity(&fs::symlink_metadata(path)?) };
    Ok((socket.listen(backlog)?, bound))
}

fn identity(file: &fs::Metadata) -> (u64, i64, i64) {
    (file.ino(), file.mtime(), file.mtime_nsec())
}

impl Drop for BoundFile {
    fn drop(&mut self) {
        if fs::symlink_metadata(&self.path).is_ok_and(|file| identity(&file) == self.identity) {
            // The next start replaces a file that stays.
            let _ = fs::remove_file(&self.path);
        }
    }
}
