//! The directory of an engine: trees by number, and a pointer to the one in use.
//!
//! ```text
//! CURRENT    "quorate engine 1", the number of the tree, a checksum of both
//! 3/         the tree in use
//! 4/         a tree that is being filled by an import, if there is one
//! ```
//!
//! The pointer is replaced by renaming, so a crash leaves the old tree in use or the new one. What it does not point to
//! is removed once the engine has been opened, except for [partial imports](super::partial).

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use lsm_tree::{DescriptorTable, GlobalTableId, TableId, TreeId};
use xxhash_rust::xxh3::xxh3_128;

use super::fault;
use crate::{EngineError, Result};

const POINTER: &str = "CURRENT";
const NEW_POINTER: &str = "CURRENT.new";
const FORMAT: &str = "quorate engine 1";

/// The directory of one tree. It goes with the last that holds it, once it is given up.
#[derive(Debug)]
pub(super) struct TreeDir {
    path: PathBuf,
    number: u64,
    is_given_up: AtomicBool,
    /// The first damage that a reader has found in it.
    damage: OnceLock<EngineError>,
    /// Set when the tree is closed. Views may read its tables after that.
    cached_files: OnceLock<CachedFiles>,
}

/// The tables of a closed tree in the cache of open files, which all trees share. The library closes only the tables that it
/// deletes itself, and a deleted file keeps its space for as long as it is open.
struct CachedFiles {
    cache: Arc<DescriptorTable>,
    tables: Vec<GlobalTableId>,
}

impl fmt::Debug for CachedFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.tables.fmt(f)
    }
}

impl Drop for CachedFiles {
    fn drop(&mut self) {
        self.tables.iter().for_each(|table| self.cache.remove_for_table(table));
    }
}

impl TreeDir {
    fn new(dir: &Path, number: u64) -> Arc<Self> {
        let path = dir.join(number.to_string());
        Arc::new(TreeDir {
            path,
            number,
            is_given_up: AtomicBool::new(false),
            damage: OnceLock::new(),
            cached_files: OnceLock::new(),
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The directory of its tables, whose names are their ids.
    pub(super) fn tables(&self) -> PathBuf {
        self.path.join("tables")
    }

    /// Remembers what a reader has found, if it is damage.
    pub(super) fn note_damage(&self, error: &EngineError) {
        if error.is_damage() {
            // Only the first counts.
            let _ = self.damage.set(error.clone());
        }
    }

    /// What readers have found, if it is damage.
    pub(super) fn damage(&self) -> Option<&EngineError> {
        self.damage.get()
    }

    /// Has the tree's files closed when the last handle is dropped: those of `tables`, and those that no version has yet.
    pub(super) fn close_files_at_end(
        &self,
        cache: Arc<DescriptorTable>,
        tree: TreeId,
        mut tables: Vec<TableId>,
    ) {
        tables.extend(numbered(&self.tables()).unwrap_or_default());
        let tables = tables.into_iter().map(|table| (tree, table).into()).collect();
        self.cached_files.get_or_init(|| CachedFiles { cache, tables });
    }

    pub(super) fn is_given_up(&self) -> bool {
        self.is_given_up.load(Ordering::Acquire)
    }

    /// Sets whether the directory is removed when its last handle is dropped.
    pub(super) fn give_up(&self, is_given_up: bool) {
        self.is_given_up.store(is_given_up, Ordering::Release);
    }
}

impl Drop for TreeDir {
    fn drop(&mut self) {
        if self.is_given_up() {
            // What cannot be removed now is removed when the engine is next opened.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

/// Finds the tree in use. The flag says that the tree is to be made.
pub(super) fn open(dir: &Path) -> Result<(Arc<TreeDir>, bool)> {
    fs::create_dir_all(dir).map_err(|error| fault::of_system(&error, "make", dir))?;
    let trees = trees(dir)?;
    let pointer = dir.join(POINTER);
    let number = match fs::read(&pointer) {
        Ok(bytes) => Some(number_in(&bytes).ok_or_else(|| EngineError::Corrupt {
            what: pointer.display().to_string(),
            why: "its checksum is wrong".into(),
        })?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(fault::of_system(&error, "read", &pointer)),
    };
    let _ = fs::remove_file(dir.join(NEW_POINTER));
    if let Some(number) = number {
        let tree_dir = TreeDir::new(dir, number);
        verify(&tree_dir.path)?;
        return Ok((tree_dir, false));
    }
    // The first tree is made before the pointer to it, and nothing is written to it in between.
    if let Some(used) = trees.iter().find(|tree| holds_tables(&dir.join(tree.to_string()))) {
        return Err(EngineError::Corrupt {
            what: pointer.display().to_string(),
            why: format!("it is missing, and there is data in {used}"),
        });
    }
    remove(dir, trees.into_iter())?;
    Ok((TreeDir::new(dir, 1), true))
}

/// Removes what is left of other trees than the one in use, which has been opened. What cannot be removed stays until next time.
pub(super) fn remove_others(
    dir: &Path,
    tree_dir: &TreeDir,
    is_kept: &dyn Fn(&Path) -> bool,
) -> Result<()> {
    let others = trees(dir)?.into_iter().filter(|tree| *tree != tree_dir.number);
    for other in others.map(|tree| dir.join(tree.to_string())).filter(|it| !is_kept(it)) {
        // The last run may have ended before the pointer was durable.
        sync_directory(dir).map_err(|error| fault::of_system(&error, "sync", dir))?;
        let _ = fs::remove_dir_all(other);
    }
    Ok(())
}

/// The sound trees that were begun after one, and have a file with this name. The oldest comes first.
pub(super) fn later_with(dir: &Path, tree_dir: &TreeDir, file: &str) -> Vec<Arc<TreeDir>> {
    let mut numbers = trees(dir).unwrap_or_default();
    numbers.sort_unstable();
    let later = numbers.into_iter().filter(|it| *it > tree_dir.number);
    let later = later.map(|number| TreeDir::new(dir, number));
    later.filter(|it| it.path.join(file).exists() && verify(&it.path).is_ok()).collect()
}

/// A place for another tree, which is given up until it is pointed to.
pub(super) fn beside(dir: &Path, tree_dir: &TreeDir) -> Result<Arc<TreeDir>> {
    let highest = trees(dir)?.into_iter().max().unwrap_or(0).max(tree_dir.number);
    let next = TreeDir::new(dir, highest + 1);
    next.give_up(true);
    Ok(next)
}

/// Points to a tree, durably.
pub(super) fn point_to(dir: &Path, tree_dir: &TreeDir) -> Result<()> {
    let new = dir.join(NEW_POINTER);
    let text = format!("{FORMAT}\n{}\n", tree_dir.number);
    let text = format!("{text}{:032x}\n", xxh3_128(text.as_bytes()));
    let write = || -> io::Result<()> {
        let mut file = File::create(&new)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        sync_directory(&tree_dir.path)?;
        // A crash must not leave the pointer without its tree.
        sync_directory(dir)?;
        // After an error from here on, it is not known which of the two trees a crash would leave. So both stay.
        tree_dir.give_up(false);
        fs::rename(&new, dir.join(POINTER))?;
        sync_directory(dir)
    };
    write().map_err(|error| fault::of_system(&error, "write", &new))
}

/// Removes the tables that the tree does not know: what an attempt that failed has left.
pub(super) fn remove_strays(tree_dir: &TreeDir, version: u64, is_known: impl Fn(u64) -> bool) {
    // After an error the disk may be ahead of what the tree believes; then nothing is known to be a stray.
    let current = fs::read(tree_dir.path.join("current")).unwrap_or_default();
    if current.first_chunk().map(|bytes| u64::from_le_bytes(*bytes)) != Some(version) {
        return;
    }
    let tables = tree_dir.tables();
    for table in numbered(&tables).unwrap_or_default().into_iter().filter(|id| !is_known(*id)) {
        let _ = fs::remove_file(tables.join(table.to_string()));
    }
}

fn number_in(pointer: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(pointer).ok()?;
    let body_bytes = text.strip_suffix('\n')?.rfind('\n')? + 1;
    let (body, checksum) = text.split_at(body_bytes);
    if checksum != format!("{:032x}\n", xxh3_128(body.as_bytes())) {
        return None;
    }
    let (format, number) = body.split_once('\n')?;
    if format != FORMAT {
        return None;
    }
    number.trim_end().parse().ok()
}

fn trees(dir: &Path) -> Result<Vec<u64>> {
    numbered(dir).map_err(|error| fault::of_system(&error, "list", dir))
}

fn numbered(dir: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        numbers.extend(name.to_str().and_then(|name| name.parse::<u64>().ok()));
    }
    Ok(numbers)
}

fn holds_tables(tree: &Path) -> bool {
    fs::read_dir(tree.join("tables")).is_ok_and(|mut tables| tables.next().is_some())
}

fn remove(dir: &Path, trees: impl Iterator<Item = u64>) -> Result<()> {
    for tree in trees {
        let path = dir.join(tree.to_string());
        fs::remove_dir_all(&path).map_err(|error| fault::of_system(&error, "remove", &path))?;
    }
    Ok(())
}

/// Checks what the library believes without a checksum when it opens a tree.
fn verify(tree: &Path) -> Result<()> {
    let corrupt = |what: &Path, why: &str| EngineError::Corrupt {
        what: what.display().to_string(),
        why: why.into(),
    };
    let read = |path: &Path| fs::read(path).map_err(|error| fault::of_system(&error, "read", path));
    // "current" holds the number of the version and the checksum of its file, and what kind of checksum that is.
    let current = tree.join("current");
    let bytes = read(&current)?;
    let (Some(version), Some(checksum), 25) =
        (bytes.first_chunk(), bytes.get(8..).and_then(<[u8]>::first_chunk), bytes.len())
    else {
        return Err(corrupt(&current, "it has the wrong length"));
    };
    if bytes[24] != 0 {
        return Err(corrupt(&current, "its kind of checksum is unknown"));
    }
    let version = tree.join(format!("v{}", u64::from_le_bytes(*version)));
    if xxh3_128(&read(&version)?) != u128::from_le_bytes(*checksum) {
        return Err(corrupt(&version, "its checksum is wrong"));
    }
    let tables = tree.join("tables");
    let ids = numbered(&tables).map_err(|error| fault::of_system(&error, "list", &tables))?;
    for id in ids {
        let table = tables.join(id.to_string());
        let is_sound =
            has_sound_length(&table).map_err(|error| fault::of_system(&error, "read", &table))?;
        if !is_sound {
            return Err(corrupt(&table, "its table of contents is too long"));
        }
    }
    let entries = fs::read_dir(tree).map_err(|error| fault::of_system(&error, "list", tree))?;
    for entry in entries.flatten().filter(|entry| is_temporary(&entry.file_name())) {
        let _ = fs::remove_file(entry.path());
    }
    Ok(())
}

fn is_temporary(name: &std::ffi::OsStr) -> bool {
    name.to_str().is_some_and(|name| name.starts_with(".tmp"))
}

/// Whether the table of contents of a file has no more entries than any has. The library reserves memory for as many as
/// the file says before it looks at the checksum, and no memory is the end of the process. All else that is wrong it
/// finds itself.
fn has_sound_length(table: &Path) -> io::Result<bool> {
    const TRAILER: &[u8] = b"SFA!";
    const TRAILER_BYTES: u64 = 38;
    const CONTENTS_AT: usize = 22;
    const ENTRIES_MAX: u32 = 64;
    let mut file = File::open(table)?;
    let bytes = file.metadata()?.len();
    let mut trailer = [0; TRAILER_BYTES as usize];
    if bytes < TRAILER_BYTES {
        return Ok(true);
    }
    file.seek(SeekFrom::Start(bytes - TRAILER_BYTES))?;
    file.read_exact(&mut trailer)?;
    let Some(contents_at) = trailer.get(CONTENTS_AT..).and_then(<[u8]>::first_chunk) else {
        return Ok(false);
    };
    let contents_at = u64::from_le_bytes(*contents_at);
    if !trailer.starts_with(TRAILER) || contents_at.checked_add(8).is_none_or(|end| end > bytes) {
        return Ok(true);
    }
    let mut head = [0; 8];
    file.seek(SeekFrom::Start(contents_at))?;
    file.read_exact(&mut head)?;
    let [_, _, _, _, entries @ ..] = head;
    Ok(u32::from_le_bytes(entries) <= ENTRIES_MAX)
}

fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_stays_if_the_pointer_may_name_it_after_an_error() {
        for (obstacle, stays) in [(NEW_POINTER, false), (POINTER, true)] {
            let dir = tempfile::tempdir().unwrap();
            let next = beside(dir.path(), &TreeDir::new(dir.path(), 1)).unwrap();
            let path = next.path.clone();
            fs::create_dir(&path).unwrap();
            fs::create_dir(dir.path().join(obstacle)).unwrap();
            assert!(point_to(dir.path(), &next).is_err());
            drop(next);
            assert_eq!(path.exists(), stays, "{obstacle} could not be written");
        }
    }
}
