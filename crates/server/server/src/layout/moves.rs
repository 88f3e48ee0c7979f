//! Makes the renames of a committed plan, and deletes what a migration has left. Each step can be repeated after a crash.

use std::path::Path;
use std::{fs, io};

use quorate_loops::recovery::draw_log_id;
use quorate_node::event_loops::EVENT_LOOPS_MAX;
use quorate_storage::data_dir::{DataDir, LOG_NAME, PlannedMove};
use quorate_storage::log::is_log_file;
use quorate_storage::vfs::DiskVfs;
use tracing::warn;

use super::inventory::{DiskInventory, names_in};
use super::loop_dir;
use crate::event_loops::EventLoopError;
use crate::files::sync_dir;
use crate::node::ServerError;

/// The folder within a log's folder that has the new log until the commit.
pub(super) const STAGED: &str = "staged";
/// The folder beside it that takes the old log.
pub(super) const REPLACED: &str = "replaced";

/// Completes a migration that was committed, and discards any other. It must precede each use of the logs and volumes.
pub(crate) fn finish_migration(data_dir: &mut DataDir<DiskVfs>) -> Result<(), ServerError> {
    rename_all(data_dir.path(), &data_dir.due_moves(&DiskVfs)?)?;
    data_dir.end_moves(&DiskVfs)?;
    for number in 0..=EVENT_LOOPS_MAX {
        let dir = loop_dir(data_dir.path(), number);
        for left in [STAGED, REPLACED].map(|name| dir.join(LOG_NAME).join(name)) {
            if left.exists() {
                fs::remove_dir_all(&left).map_err(failed_at(&left))?;
            }
        }
        if data_dir.layout().is_some_and(|loops| number as usize > loops.len())
            && dir.exists()
            && let Err(error) = remove_loop(data_dir.path(), number)
        {
            warn!(dir = %dir.display(), %error, "the folder of a former event loop could not be deleted");
        }
    }
    Ok(())
}

/// A rename was made if its target exists. A new log's files take the names of the old log's, so each run of renames between
/// two folders is durable before the next begins.
pub(super) fn rename_all(data_dir: &Path, moves: &[PlannedMove]) -> Result<(), EventLoopError> {
    for run in moves.chunk_by(|one, next| folders_of(one) == folders_of(next)) {
        for PlannedMove { from, to } in run {
            let (from, to) = (data_dir.join(from), data_dir.join(to));
            if !to.try_exists().map_err(failed_at(&to))? {
                fs::rename(&from, to).map_err(failed_at(&from))?;
            }
        }
        for folder in folders_of(&run[0]).into_iter().flatten().map(|it| data_dir.join(it)) {
            sync_dir(&folder).map_err(failed_at(&folder))?;
        }
    }
    Ok(())
}

fn remove_loop(data_dir: &Path, number: u32) -> io::Result<()> {
    if DiskInventory::read(data_dir)?.volumes.iter().any(|it| it.event_loop == number) {
        return Err(io::Error::other("it has replicas"));
    }
    let dir = loop_dir(data_dir, number);
    // Damaged data is never deleted.
    for name in names_in(&dir)?.iter().filter(|name| name.starts_with("corrupt-")) {
        fs::rename(dir.join(name), data_dir.join(format!("{name}-{}", draw_log_id())))?;
        sync_dir(data_dir)?;
    }
    // With `--wal-dir`, the log is elsewhere.
    if let Ok(log) = fs::canonicalize(dir.join(LOG_NAME)) {
        for name in names_in(&log)?.iter().filter(|name| is_log_file(name)) {
            fs::remove_file(log.join(name))?;
        }
        // The folder stays if it is a mount point, or has an operator's files.
        let _ = fs::remove_dir(log);
    }
    fs::remove_dir_all(dir)
}

fn folders_of(planned: &PlannedMove) -> [Option<&Path>; 2] {
    [planned.to.parent(), planned.from.parent()]
}

fn failed_at(path: &Path) -> impl FnOnce(io::Error) -> EventLoopError {
    move |source| EventLoopError::Migration { path: path.to_owned(), source }
}
