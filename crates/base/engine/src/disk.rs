//! The size of a file system, and its free space.

use std::path::Path;

/// The space of one file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// What a process without privileges can still use.
    pub free_bytes: u64,
    /// The size.
    pub total_bytes: u64,
}

impl DiskSpace {
    /// The space that is kept for freeing space. It holds a file of the log and the rewrite of a small replica.
    pub fn reserve_bytes(self) -> u64 {
        (self.total_bytes / 4).min(256 << 20)
    }

    /// The space of the file system that holds a path. None if the system does not tell.
    pub fn at(path: &Path) -> Option<Self> {
        let found = rustix::fs::statvfs(path).ok().filter(|it| it.f_blocks > 0)?;
        Some(DiskSpace {
            free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
            total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
        })
    }
}
