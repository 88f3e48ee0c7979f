//! Replaces the data in a directory, which may be a mount point, so that a crash at any step can be continued.
//!
//! 1. The new data is written to `recovering`. It is complete once it has an identity.
//! 2. The old data moves to `recovering/before-recovery`.
//! 3. `recovering` is renamed to `recovered`.
//! 4. Its contents move up, and it is removed.
//!
//! No node starts while either folder exists.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::files::sync_dir;

/// The folder in a rebuilt directory that has the data from before.
pub const OLD_DATA: &str = "before-recovery";
const NEW_DATA: &str = "recovering";
const SWAPPED: &str = "recovered";
const IDENTITY: &str = "IDENTITY";
const LOCK: &str = "LOCK";
const RESTORING: &str = "RESTORING";
/// Marks a directory whose replicas have gone into the rebuild of another.
const SUPERSEDED: &str = "SUPERSEDED";
/// Says how many other directories the last attempt has used.
pub(super) const OTHERS: &str = "RECOVERED_WITH";
/// Has the report of the last attempt, which names keys.
const REPORT: &str = "recovery-report.json";
/// With the folders of the event loops, these are a node's data. Other files, such as certificates, stay where they are.
const DATA: [&str; 14] = [
    IDENTITY,
    OTHERS,
    REPORT,
    SUPERSEDED,
    "FOUNDERS",
    "MEMORY_LOST",
    "log",
    "engine",
    "partitions",
    "event-loops",
    crate::behaviours::NAME,
    crate::cluster_identity::NAME,
    crate::member_dir::NAME,
    OLD_DATA,
];

/// Whether a rebuild of a directory has begun, and not ended.
pub fn is_unfinished(data_dir: &Path) -> bool {
    new_data(data_dir).exists() || data_dir.join(SWAPPED).exists()
}

/// Whether a directory's replicas have gone into the rebuild of another.
pub fn is_superseded(data_dir: &Path) -> bool {
    data_dir.join(SUPERSEDED).exists()
}

/// Keeps the node from starting on this data again, durably.
pub(super) fn supersede(data_dir: &Path) -> io::Result<()> {
    File::create(data_dir.join(SUPERSEDED))?;
    sync_dir(data_dir)
}

/// Notes, durably, how many other directories an attempt uses. A repetition with fewer could lose shards.
pub(super) fn note_others(data_dir: &Path, count: usize) -> io::Result<()> {
    let (noted, new) = (data_dir.join(OTHERS), data_dir.join(OTHERS).with_extension("new"));
    fs::write(&new, count.to_string())?;
    File::open(&new)?.sync_all()?;
    fs::rename(new, noted)?;
    sync_dir(data_dir)
}

/// How many other directories an interrupted attempt has used.
pub(super) fn others_before(data_dir: &Path) -> usize {
    let noted = fs::read_to_string(data_dir.join(OTHERS)).ok().filter(|_| is_unfinished(data_dir));
    noted.and_then(|count| count.parse().ok()).unwrap_or(0)
}

/// Saves an attempt's report durably. The file moves with the old data.
pub(super) fn save_report(data_dir: &Path, report: &str) -> io::Result<()> {
    let path = data_dir.join(REPORT);
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(report.as_bytes())?;
    file.sync_all()?;
    sync_dir(data_dir)
}

/// The report of a finished rebuild, if it could be saved.
pub fn saved_report(data_dir: &Path) -> Option<String> {
    fs::read_to_string(data_dir.join(OLD_DATA).join(REPORT)).ok()
}

pub(super) fn new_data(data_dir: &Path) -> PathBuf {
    data_dir.join(NEW_DATA)
}

/// Keeps nodes from starting, durably.
pub(super) fn begin(data_dir: &Path) -> io::Result<()> {
    fs::create_dir_all(new_data(data_dir))?;
    sync_dir(data_dir)
}

/// Does the steps from the second on, if the new data is complete. Returns whether it is.
pub(super) fn finish(data_dir: &Path) -> io::Result<bool> {
    let (new, swapped) = (new_data(data_dir), data_dir.join(SWAPPED));
    if !new.join(IDENTITY).exists() && !swapped.exists() {
        return Ok(false);
    }
    let lock = File::options().append(true).create(true).open(data_dir.join(LOCK))?;
    lock.try_lock()?;
    if new.exists() {
        fs::create_dir_all(new.join(OLD_DATA))?;
        sync_dir(&new)?;
        move_entries(data_dir, &new.join(OLD_DATA), is_data)?;
        fs::rename(&new, &swapped)?;
        sync_dir(data_dir)?;
    }
    move_entries(&swapped, data_dir, |name| name != LOCK)?;
    fs::remove_dir_all(&swapped)?;
    sync_dir(data_dir).map(|()| true)
}

/// Moves a node's data into a folder, and marks the directory as one that a restore has begun in. It can be repeated.
pub(crate) fn move_data(data_dir: &Path, to: &Path) -> io::Result<()> {
    let lock = File::options().append(true).create(true).open(data_dir.join(LOCK))?;
    lock.try_lock()?;
    File::create(data_dir.join(RESTORING))?;
    fs::create_dir_all(to)?;
    move_entries(data_dir, to, is_data)
}

fn is_data(name: &str) -> bool {
    DATA.contains(&name) || name.starts_with("loop-")
}

fn move_entries(from: &Path, to: &Path, is_moved: impl Fn(&str) -> bool) -> io::Result<()> {
    for entry in fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()? {
        if entry.file_name().to_str().is_some_and(&is_moved) {
            fs::rename(entry.path(), to.join(entry.file_name()))?;
        }
    }
    sync_dir(to)?;
    sync_dir(from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_swap_is_finished_from_any_step() -> io::Result<()> {
        // The places of the old identity and log, and of the new ones.
        let steps = [
            ["", "", "recovering", "recovering"],
            ["recovering/before-recovery", "", "recovering", "recovering"],
            ["recovered/before-recovery", "recovered/before-recovery", "recovered", "recovered"],
            [OLD_DATA, OLD_DATA, "", "recovered"],
        ];
        let files = [(IDENTITY, "old"), ("log", "old"), (IDENTITY, "new"), ("log", "new")];
        for places in steps {
            let dir = tempfile::tempdir()?;
            let all = places.into_iter().zip(files).chain([("", ("ca.pem", "kept"))]);
            for (place, (name, content)) in all {
                fs::create_dir_all(dir.path().join(place))?;
                fs::write(dir.path().join(place).join(name), content)?;
            }
            assert!(is_unfinished(dir.path()) && finish(dir.path())?, "{places:?}");
            let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap_or_default();
            let found =
                [IDENTITY, "log", "before-recovery/IDENTITY", "before-recovery/log", "ca.pem"];
            assert_eq!(found.map(read), ["new", "new", "old", "old", "kept"], "{places:?}");
            assert!(!is_unfinished(dir.path()) && !finish(dir.path())?);
        }
        Ok(())
    }
}
