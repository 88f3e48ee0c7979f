//! The folder of one replica. A file is open only while it is read or written, so idle partitions cost no file descriptors.

#![expect(
    clippy::disallowed_types,
    reason = "readers and writers on other threads share the folder"
)]

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use bytes::{BufMut, Bytes};
use quorate_core::ignore_poison;
use quorate_engine::{DiskSpace, EngineError};
use quorate_storage::data_dir::LOG_NAME;
use quorate_storage::vfs::{Vfs, VfsFile};

use super::pool::{Job, Pool};

/// The version of all formats of this crate.
pub(crate) const VERSION: u8 = 1;

/// Ends the name of a segment's folder of blobs. A replica's folder has no other inner folders.
pub(crate) const BLOBS_SUFFIX: &str = ".blobs";

/// Tells the space of the disk that holds a path.
pub type Measure = fn(&Path) -> Option<DiskSpace>;

type AnyFile = Box<dyn VfsFile + Send + Sync>;

/// A [`Vfs`] of any type, so that the node needs no parameter for it.
pub(crate) trait Disk: Send + Sync {
    fn create_new(&self, path: &Path) -> io::Result<AnyFile>;
    fn open(&self, path: &Path) -> io::Result<AnyFile>;
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn link(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove(&self, path: &Path) -> io::Result<()>;
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;
    fn remove_dir(&self, dir: &Path) -> io::Result<()>;
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
}

impl<V: Vfs<File: Send + Sync + 'static> + Send + Sync> Disk for V {
    fn create_new(&self, path: &Path) -> io::Result<AnyFile> {
        Ok(Box::new(Vfs::create_new(self, path)?))
    }

    fn open(&self, path: &Path) -> io::Result<AnyFile> {
        Ok(Box::new(Vfs::open(self, path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        Vfs::rename(self, from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        Vfs::link(self, from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        Vfs::remove(self, path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        Vfs::list(self, dir)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        Vfs::create_dir_all(self, dir)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        Vfs::remove_dir(self, dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        Vfs::sync_dir(self, dir)
    }
}

/// A folder with files.
pub(crate) struct Folder {
    disk: Arc<dyn Disk>,
    measure: Measure,
    path: PathBuf,
    pub(crate) pool: Pool,
    /// Names are used under the read lock. After the folder is closed, its path may belong to another replica.
    is_closed: RwLock<bool>,
    last_number: AtomicU64,
    is_cached: AtomicBool,
    was_full: AtomicBool,
    is_only_copy: AtomicBool,
}

/// An open file, whose errors name it.
pub(crate) struct File {
    file: AnyFile,
    path: PathBuf,
}

impl Folder {
    pub(crate) fn new(disk: Arc<dyn Disk>, measure: Measure, path: PathBuf, pool: Pool) -> Self {
        Folder {
            disk,
            measure,
            path,
            pool,
            is_closed: RwLock::new(false),
            last_number: AtomicU64::new(0),
            is_cached: AtomicBool::new(true),
            was_full: AtomicBool::new(false),
            is_only_copy: AtomicBool::new(false),
        }
    }

    /// Makes all later uses fail.
    pub(crate) fn close(&self) {
        *ignore_poison(self.is_closed.write()) = true;
    }

    /// Fails once the folder is closed, so that a long read does not delay the end of the process.
    pub(crate) fn check_open(&self) -> Result<(), EngineError> {
        self.with("read", "", |_, _| Ok(()))
    }

    /// A number that no segment file has had.
    pub(crate) fn next_number(&self) -> u64 {
        self.last_number.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(crate) fn note_number(&self, number: u64) {
        self.last_number.fetch_max(number, Ordering::Relaxed);
    }

    /// Whether new batches stay in the system's cache. No client reads those of a follower, and they would displace the leaders'.
    pub(crate) fn is_cached(&self) -> bool {
        self.is_cached.load(Ordering::Relaxed)
    }

    pub(crate) fn set_cached(&self, is_cached: bool) {
        self.is_cached.store(is_cached, Ordering::Relaxed);
    }

    /// Whether no other replica can repair this one. Readers then go on behind damage.
    pub(crate) fn is_only_copy(&self) -> bool {
        self.is_only_copy.load(Ordering::Relaxed)
    }

    pub(crate) fn set_only_copy(&self, is_only_copy: bool) {
        self.is_only_copy.store(is_only_copy, Ordering::Relaxed);
    }

    /// Creates the folder itself, durably.
    pub(crate) fn make(&self) -> Result<(), EngineError> {
        self.with("create", "", |disk, _| disk.create_dir_all(&self.path))
    }

    /// Removes the folder itself, if it is there. It must be empty.
    pub(crate) fn unmake(&self) -> Result<(), EngineError> {
        self.with("remove", "", |disk, _| unless_absent(disk.remove_dir(&self.path)).map(drop))
    }

    pub(crate) fn list(&self) -> Result<Vec<String>, EngineError> {
        self.with("list", "", |disk, _| disk.list(&self.path))
    }

    /// The names in the folder; none if it does not exist.
    pub(crate) fn list_if_there(&self) -> Result<Option<Vec<String>>, EngineError> {
        self.with("list", "", |disk, _| unless_absent(disk.list(&self.path)))
    }

    pub(crate) fn open(&self, name: &str) -> Result<File, EngineError> {
        self.with("open", name, |disk, path| Ok(File { file: disk.open(&path)?, path }))
    }

    /// Creates an empty file, in the place of one that has the name.
    pub(crate) fn create(&self, name: &str) -> Result<File, EngineError> {
        self.with("create", name, |disk, path| {
            unless_absent(disk.remove(&path))?;
            Ok(File { file: disk.create_new(&path)?, path })
        })
    }

    /// Opens a file, or creates it. Its contents stay, because a checkpoint whose write has failed may name it.
    pub(crate) fn open_or_create(&self, name: &str) -> Result<File, EngineError> {
        self.with("create", name, |disk, path| {
            let file = match disk.create_new(&path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => disk.open(&path)?,
                created => created?,
            };
            Ok(File { file, path })
        })
    }

    /// Creates a folder in this one, unless it is there.
    pub(crate) fn make_inner(&self, name: &str) -> Result<(), EngineError> {
        self.with("create", name, |disk, path| disk.create_dir_all(&path))
    }

    /// The names in the write-ahead log of this replica's event loop; none if they cannot be read.
    pub(crate) fn list_log(&self) -> Vec<String> {
        self.disk.list(&self.log_dir()).unwrap_or_default()
    }

    pub(crate) fn open_in_log(&self, name: &str) -> Result<File, EngineError> {
        let path = self.log_dir().join(name);
        Ok(File { file: self.disk.open(&path).map_err(|it| failed(&it, "open", &path))?, path })
    }

    /// Gives a file a further name in this folder, which must be free.
    pub(crate) fn link(&self, file: &File, name: &str) -> Result<(), EngineError> {
        self.with("link", name, |disk, path| disk.link(&file.path, &path))
    }

    /// Removes a file or a folder of blobs, if it is there.
    pub(crate) fn remove(&self, name: &str) -> Result<(), EngineError> {
        if name.ends_with(BLOBS_SUFFIX) {
            let blobs = self.with("list", name, |disk, path| unless_absent(disk.list(&path)))?;
            blobs.iter().flatten().try_for_each(|it| self.remove(&format!("{name}/{it}")))?;
            return self
                .with("remove", name, |disk, it| unless_absent(disk.remove_dir(&it)).map(drop));
        }
        self.with("remove", name, |disk, path| unless_absent(disk.remove(&path)).map(drop))
    }

    pub(crate) fn rename(&self, from: &str, to: &str) -> Result<(), EngineError> {
        self.with("rename", from, |disk, path| disk.rename(&path, &self.path.join(to)))
    }

    /// Makes the names durable. It takes no lock, so that closing never waits for a sync.
    pub(crate) fn sync(&self) -> Result<(), EngineError> {
        self.disk.sync_dir(&self.path).map_err(|error| failed(&error, "sync", &self.path))
    }

    /// Replaces a small file, atomically and durably.
    pub(crate) fn replace(&self, name: &str, contents: &[u8]) -> Result<(), EngineError> {
        self.stage(name, contents)?;
        self.publish(name)
    }

    /// The first half of [`Folder::replace`]. It leaves the file as it is.
    pub(crate) fn stage(&self, name: &str, contents: &[u8]) -> Result<(), EngineError> {
        let file = self.create(&format!("{name}.new"))?;
        file.write_at(&seal(contents), 0)?;
        file.sync()
    }

    /// The second half. After an error the file may have either contents.
    pub(crate) fn publish(&self, name: &str) -> Result<(), EngineError> {
        self.rename(&format!("{name}.new"), name)?;
        self.sync()
    }

    /// True at the first call only, so that a full disk is logged once.
    pub(crate) fn is_newly_full(&self) -> bool {
        !self.was_full.swap(true, Ordering::Relaxed)
    }

    /// Measures the disk in the background.
    pub(crate) fn measure_disk(&self) -> Job<Option<DiskSpace>> {
        let (measure, path) = (self.measure, self.path.clone());
        self.pool.start(move || Ok(measure(&path)))
    }

    /// Measures the disk on this thread.
    pub(crate) fn disk_space(&self) -> Option<DiskSpace> {
        (self.measure)(&self.path)
    }

    /// Fails if less is free than the disk's reserve, below which the node refuses writes.
    pub(crate) fn check_room(&self) -> Result<(), EngineError> {
        match self.disk_space() {
            Some(disk) if disk.free_bytes < disk.reserve_bytes() => Err(self.full()),
            _ => Ok(()),
        }
    }

    pub(crate) fn full(&self) -> EngineError {
        EngineError::Full { what: self.path.display().to_string() }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads what [`Folder::replace`] has written; none if a later version has written it.
    pub(crate) fn read(&self, name: &str) -> Result<Option<Bytes>, EngineError> {
        let file = self.open(name)?;
        let sealed = file.read_at(0, file.len()? as usize)?;
        let (version, contents) =
            unseal(&sealed).ok_or_else(|| file.damage("its checksum is wrong"))?;
        Ok((version == VERSION).then(|| sealed.slice_ref(contents)))
    }

    /// The folder of a name in this one.
    pub(crate) fn child(&self, name: &str) -> Folder {
        Folder::new(self.disk.clone(), self.measure, self.path.join(name), self.pool.clone())
    }

    pub(crate) fn damage(&self, name: &str, why: &str) -> EngineError {
        EngineError::Corrupt { what: self.path.join(name).display().to_string(), why: why.into() }
    }

    /// The write-ahead log lies beside the folder of all partitions.
    fn log_dir(&self) -> PathBuf {
        self.path.parent().unwrap_or(&self.path).with_file_name(LOG_NAME)
    }

    fn with<T>(
        &self,
        action: &'static str,
        name: &str,
        act: impl FnOnce(&dyn Disk, PathBuf) -> io::Result<T>,
    ) -> Result<T, EngineError> {
        let is_closed = ignore_poison(self.is_closed.read());
        let result = match *is_closed {
            true => Err(io::Error::other("its replica has stopped")),
            false => act(&*self.disk, self.path.join(name)),
        };
        result.map_err(|error| failed(&error, action, &self.path.join(name)))
    }
}

impl File {
    pub(crate) fn len(&self) -> Result<u64, EngineError> {
        self.file.len().map_err(|error| failed(&error, "measure", &self.path))
    }

    pub(crate) fn read_at(&self, position: u64, length: usize) -> Result<Bytes, EngineError> {
        let mut bytes = vec![0; length];
        self.file.read_at(&mut bytes, position).map_err(|it| failed(&it, "read", &self.path))?;
        Ok(bytes.into())
    }

    pub(crate) fn write_at(&self, bytes: &[u8], position: u64) -> Result<(), EngineError> {
        self.file.write_at(bytes, position).map_err(|error| failed(&error, "write", &self.path))
    }

    /// Adds a hole to a file that is shorter than this.
    pub(crate) fn extend_to(&self, bytes: u64) -> Result<(), EngineError> {
        // The present length is set first. That repeats a change whose sync may have failed. It also frees the space that XFS has
        // allocated ahead of earlier writes, which would stay in the hole.
        let length = self.len()?;
        let extended =
            self.file.set_len(length).and_then(|()| self.file.set_len(bytes.max(length)));
        extended.map_err(|error| failed(&error, "extend", &self.path))
    }

    /// Frees the file's space.
    pub(crate) fn empty(&self) -> Result<(), EngineError> {
        self.file.set_len(0).map_err(|error| failed(&error, "empty", &self.path))
    }

    pub(crate) fn sync(&self) -> Result<(), EngineError> {
        self.file.sync_data().map_err(|error| failed(&error, "sync", &self.path))
    }

    pub(crate) fn evict(&self) {
        self.file.evict();
    }

    pub(crate) fn damage(&self, why: &str) -> EngineError {
        EngineError::Corrupt { what: self.path.display().to_string(), why: why.into() }
    }
}

/// The version, the contents, and a CRC-32C of both.
pub(crate) fn seal(contents: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(contents.len() + 5);
    sealed.put_u8(VERSION);
    sealed.put_slice(contents);
    sealed.put_u32(crc32c::crc32c(&sealed));
    sealed
}

/// The version and the contents; none if the checksum is wrong.
pub(crate) fn unseal(sealed: &[u8]) -> Option<(u8, &[u8])> {
    let (covered, checksum) = sealed.split_last_chunk()?;
    let (version, contents) = covered.split_first()?;
    (crc32c::crc32c(covered) == u32::from_be_bytes(*checksum)).then_some((*version, contents))
}

fn unless_absent<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn failed(error: &io::Error, action: &'static str, path: &Path) -> EngineError {
    use io::ErrorKind::{FileTooLarge, NotFound, QuotaExceeded, StorageFull, UnexpectedEof};
    let (what, why) = (path.display().to_string(), error.to_string());
    match error.kind() {
        StorageFull | QuotaExceeded | FileTooLarge => EngineError::Full { what },
        // Only files that a checkpoint names are read.
        UnexpectedEof | NotFound => EngineError::Corrupt { what, why },
        _ => EngineError::Io { action, what, why },
    }
}
