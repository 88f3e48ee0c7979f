//! A value that is made from files, and made again when they change.
//!
//! *Life of a value.* It is made at the start, where a bad file is an error. Each later use checks the files, at most once a
//! second and off the event loop. If one of them has changed, the value is made again. If that fails, the old value stays in
//! use, the reason is logged once, and the next change triggers another attempt: perhaps the certificate was replaced, and
//! its key not yet.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_core::lock;
use tracing::{error, info};

use crate::error::TlsError;

/// How often the files are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What tells a file from the one that was there before; none where there is no file.
pub(crate) type Stamp = Option<FileStamp>;

/// The times alone would not do: they are coarse, and a file that is moved into place keeps its own.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileStamp {
    inode: u64,
    bytes: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

type Make<T> = Box<dyn Fn() -> Result<T, TlsError> + Send + Sync>;

/// A value made of files.
pub(crate) struct Watched<T> {
    files: Vec<PathBuf>,
    make: Make<T>,
    state: Mutex<State<T>>,
}

struct State<T> {
    value: Arc<T>,
    /// Of the files that it was made of, or of those that it could not be made of since.
    stamps: Vec<Stamp>,
    looked_at: Instant,
}

impl<T: Send + Sync + 'static> Watched<T> {
    pub(crate) fn new(files: Vec<PathBuf>, make: Make<T>) -> Result<Arc<Self>, TlsError> {
        // Before the files are read, so that a change while they are is seen.
        let stamps = stamps(&files);
        let value = Arc::new(make()?);
        let state = Mutex::new(State { value, stamps, looked_at: Instant::now() });
        Ok(Arc::new(Watched { files, make, state }))
    }

    /// The value, as the files have it.
    pub(crate) async fn current(self: &Arc<Self>) -> Arc<T> {
        let known = {
            let mut state = lock(&self.state);
            let known = state.value.clone();
            if state.looked_at.elapsed() < LOOK_EVERY {
                return known;
            }
            state.looked_at = Instant::now();
            known
        };
        let this = self.clone();
        // It fails only with the runtime.
        tokio::task::spawn_blocking(move || this.look()).await.unwrap_or(known)
    }

    fn look(&self) -> Arc<T> {
        let now = stamps(&self.files);
        if lock(&self.state).stamps == now {
            return lock(&self.state).value.clone();
        }
        let made = (self.make)();
        let mut state = lock(&self.state);
        state.stamps = now;
        match made {
            Ok(value) => {
                info!(files = ?self.files, "certificates have changed, and are in force from now on");
                state.value = Arc::new(value);
            }
            Err(error) => {
                error!(%error, "certificates have changed and cannot be used; those before stay in force");
            }
        }
        state.value.clone()
    }
}

fn stamps(files: &[PathBuf]) -> Vec<Stamp> {
    files.iter().map(|path| stamp(path)).collect()
}

pub(crate) fn stamp(path: &Path) -> Stamp {
    let metadata = std::fs::metadata(path).ok()?;
    Some(FileStamp {
        inode: metadata.ino(),
        bytes: metadata.len(),
        modified: (metadata.mtime(), metadata.mtime_nsec()),
        changed: (metadata.ctime(), metadata.ctime_nsec()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_file(path: &Path) -> Arc<Watched<String>> {
        let path = path.to_owned();
        let make = {
            let path = path.clone();
            move || match std::fs::read_to_string(&path) {
                Ok(text) if text != "bad" => Ok(text),
                _ => Err(TlsError::NoKey { path: path.clone() }),
            }
        };
        Watched::new(vec![path], Box::new(make)).unwrap()
    }

    #[test]
    fn a_changed_file_makes_another_value_and_a_broken_one_leaves_the_old() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, "one").unwrap();
        let watched = of_file(&path);
        assert_eq!(*watched.look(), "one");
        std::fs::write(&path, "bad").unwrap();
        assert_eq!(*watched.look(), "one");
        std::fs::remove_file(&path).unwrap();
        assert_eq!(*watched.look(), "one");
        std::fs::write(&path, "three").unwrap();
        assert_eq!(*watched.look(), "three");
    }

    #[test]
    fn a_value_is_made_anew_only_if_a_file_is_another() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, "one").unwrap();
        let watched = of_file(&path);
        let first = watched.look();
        assert!(Arc::ptr_eq(&first, &watched.look()));
    }
}
