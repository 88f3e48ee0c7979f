//! Has the logs of all event loops [wipe](quorate_storage::log::Log::seal) their records, and tells how far they are.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::{SortedMap, lock};

/// The wipes of one process, which are numbered from 1. A log notices a new one at its loop's next turn.
#[derive(Debug, Default)]
pub struct LogWipes {
    newest: AtomicU64,
    logs: Mutex<SortedMap<PathBuf, WipeProgress>>,
}

/// The last wipe for which a log has come to each stage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WipeProgress {
    pub(crate) sealed: u64,
    pub(crate) wiped: u64,
}

impl LogWipes {
    /// Begins a wipe, and returns its number.
    pub fn begin(&self) -> u64 {
        self.newest.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// How many logs put all further records into new files.
    pub fn sealed_logs(&self, wipe: u64) -> usize {
        lock(&self.logs).values().filter(|log| log.sealed >= wipe).count()
    }

    /// How many logs have removed all their earlier files.
    pub fn wiped_logs(&self, wipe: u64) -> usize {
        lock(&self.logs).values().filter(|log| log.wiped >= wipe).count()
    }

    pub(crate) fn newest(&self) -> u64 {
        self.newest.load(Ordering::Relaxed)
    }

    pub(crate) fn report(&self, log: &Path, progress: WipeProgress) {
        lock(&self.logs).insert(log.to_owned(), progress);
    }
}
