//! Keeps a reserve on the disk of the data directory.
//!
//! To free space takes space: tombstones are flushed, and files are rewritten before the old ones go. So the disk counts as full
//! while some is left, and deletions can still make room.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_engine::DiskSpace;
use quorate_members::LocalMember;
use quorate_members::vitals::DiskCapacity;
use quorate_node::error::Error;
use quorate_runtime::Metrics;

const CHECK_DISK_EVERY: Duration = Duration::from_millis(200);

/// Ends when the node has stopped.
pub(crate) async fn keep(
    local: LocalMember,
    data_dir: PathBuf,
    metrics: Arc<Metrics>,
) -> Result<(), Error> {
    let mut was_full = false;
    loop {
        let usage = local.node.disk_usage().await?;
        let dir = data_dir.clone();
        // A disk that hangs must not stop the event loop.
        let disk = tokio::task::spawn_blocking(move || DiskSpace::at(&dir)).await;
        let disk = disk.ok().flatten();
        let is_full = usage.is_disk_full
            || disk.is_some_and(|it| is_short(it, usage.unflushed_bytes, was_full));
        if std::mem::replace(&mut was_full, is_full) != is_full {
            metrics.note_disk_full(is_full);
        }
        let (free_bytes, size_bytes) = disk.map_or((0, 0), |it| (it.free_bytes, it.total_bytes));
        local.vitals.disk.send_replace(DiskCapacity {
            free_bytes,
            size_bytes,
            is_full: metrics.is_disk_full(),
        });
        tokio::time::sleep(CHECK_DISK_EVERY).await;
    }
}

/// Whether the reserve would be touched once all is flushed. A full disk must gain a little more, so that the alarm
/// does not flap.
fn is_short(disk: DiskSpace, unflushed_bytes: u64, was_full: bool) -> bool {
    let reserve = disk.reserve_bytes();
    disk.free_bytes < unflushed_bytes + reserve + if was_full { reserve / 16 } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_full_when_what_is_unflushed_would_touch_its_reserve() {
        let is_short = |free: u64, total: u64, unflushed: u64, was_full| {
            let disk = DiskSpace { free_bytes: free << 20, total_bytes: total << 20 };
            is_short(disk, unflushed << 20, was_full)
        };
        assert!(!is_short(260, 10_000, 0, false));
        assert!(is_short(260, 10_000, 5, false));
        assert!(is_short(260, 10_000, 0, true));
        assert!(!is_short(100, 400, 0, false), "a small disk has a smaller reserve");
    }
}
