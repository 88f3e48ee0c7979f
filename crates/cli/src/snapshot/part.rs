//! The temporary files of a backup that is being saved or unpacked. They go when the command fails or is interrupted.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;
use tempfile::TempDir;

use crate::hold::SIGNALED;

/// The name under which a backup is written until it is whole.
pub(super) fn path_for(backup: &Path) -> PathBuf {
    let mut part = backup.as_os_str().to_owned();
    part.push(".part");
    part.into()
}

/// Makes a file that other users cannot read: a backup holds all values, and the hashes of passwords.
///
/// The file is locked while it is open. Otherwise a second save could replace it, and this one would rename that unfinished file.
///
/// From now on, a signal to stop removes the file, and then ends the process as it would without a handler.
pub(super) fn create(path: &Path) -> io::Result<File> {
    // A signal that comes before the file is there waits for the thread.
    let signals = Signals::new(stop_signals())?;
    // A run that was killed may have left a file with other permissions. If it stays, the creation fails.
    remove_abandoned(path);
    let in_use = || io::Error::other("another save is writing it, or it cannot be removed");
    let created = File::options().read(true).write(true).create_new(true).mode(0o600).open(path);
    let file = match created {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Err(in_use()),
        created => created?,
    };
    // Some file systems have no locks. Before the lock, another save may have taken the file for abandoned.
    if file.lock().is_ok() && !has_name(&file, path) {
        return Err(in_use());
    }
    remove_on(signals, path.into(), remove)?;
    Ok(file)
}

/// Makes a private folder, which goes when it is dropped or a signal stops the process.
pub(crate) fn scratch_folder(parent: &Path) -> io::Result<TempDir> {
    let signals = Signals::new(stop_signals())?;
    let folder = tempfile::Builder::new()
        .prefix("quorate-")
        .permissions(fs::Permissions::from_mode(0o700))
        .tempdir_in(parent)?;
    remove_on(signals, folder.path().into(), |path| drop(fs::remove_dir_all(path)))?;
    Ok(folder)
}

fn remove_on(mut signals: Signals, path: PathBuf, remove: fn(&Path)) -> io::Result<()> {
    // A thread, because the command does not yield while it syncs and checks the file.
    std::thread::Builder::new().spawn(move || {
        for signal in signals.forever() {
            remove(&path);
            // The first process of a container cannot end itself by such a signal.
            if std::process::id() == 1 {
                std::process::exit(SIGNALED + signal);
            }
            // It fails only for an unknown signal.
            let _ = emulate_default_handler(signal);
        }
    })?;
    Ok(())
}

/// Removes the file, unless a save has it open.
pub(super) fn remove_abandoned(path: &Path) {
    let Ok(found) = fs::symlink_metadata(path) else { return };
    if !found.is_file() {
        return remove(path);
    }
    // On NFS, an exclusive lock needs the right to write.
    match File::options().write(true).open(path) {
        Ok(file) => {
            let is_locked = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
            if !is_locked && has_name(&file, path) {
                remove(path);
            }
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(_) => remove(path),
    }
}

fn has_name(file: &File, path: &Path) -> bool {
    match (file.metadata(), fs::symlink_metadata(path)) {
        (Ok(opened), Ok(named)) => (opened.dev(), opened.ino()) == (named.dev(), named.ino()),
        _ => false,
    }
}

/// Removes the file if that is possible. If it stays, its name says that it is not whole.
fn remove(path: &Path) {
    let _ = fs::remove_file(path);
}

/// The signals that would end this process. A handler for an ignored one would undo `nohup`.
fn stop_signals() -> impl Iterator<Item = i32> {
    let ignored = ignored_signals().unwrap_or(u64::MAX);
    [SIGHUP, SIGINT, SIGTERM].into_iter().filter(move |signal| ignored & (1 << (signal - 1)) == 0)
}

/// A bit for each ignored signal, the lowest for signal 1; none if the system does not tell.
fn ignored_signals() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    u64::from_str_radix(mask.trim(), 16).ok()
}
