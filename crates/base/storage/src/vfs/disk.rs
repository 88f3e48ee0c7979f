//! The operating system's file system.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::{Vfs, VfsDir, VfsFile};

/// A linked file takes space until its last name is gone. With less free space than this, a deletion must free space
/// without delay.
const LINKS_FREE_BYTES_MIN: u64 = 2 << 30;

/// Whether the system has refused a link for a lasting reason. Two mounts of one device show that in no other way.
static REFUSES_LINKS: AtomicBool = AtomicBool::new(false);

/// The real file system. Every call blocks until the operating system has answered.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskVfs;

/// A file of the real file system.
#[derive(Debug)]
pub struct DiskFile(File);

/// A directory of the real file system.
#[derive(Debug)]
pub struct DiskDir(File);

impl Vfs for DiskVfs {
    type File = DiskFile;
    type Dir = DiskDir;

    fn create_new(&self, path: &Path) -> io::Result<DiskFile> {
        OpenOptions::new().read(true).write(true).create_new(true).open(path).map(DiskFile)
    }

    fn open(&self, path: &Path) -> io::Result<DiskFile> {
        OpenOptions::new().read(true).write(true).open(path).map(DiskFile)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        use io::ErrorKind::{CrossesDevices, PermissionDenied, Unsupported};
        fs::hard_link(from, to).inspect_err(|error| {
            let is_lasting =
                matches!(error.kind(), CrossesDevices | PermissionDenied | Unsupported);
            REFUSES_LINKS.fetch_or(is_lasting, Ordering::Relaxed);
        })
    }

    /// Not on a disk of its own, and not if space or inodes may run out.
    fn suits_links(&self, dir: &Path) -> bool {
        let device = |path: &Path| fs::metadata(or_here(path)).ok().map(|it| it.dev());
        !REFUSES_LINKS.load(Ordering::Relaxed)
            && device(dir) == dir.parent().and_then(device)
            && rustix::fs::statvfs(dir).is_ok_and(|it| {
                it.f_bavail.saturating_mul(it.f_frsize) >= LINKS_FREE_BYTES_MIN
                    && it.f_favail >= it.f_files / 2
            })
    }

    /// Concurrent syncs share the commits of the file system's journal, and the flushes of the disk.
    fn sync_together(&self, files: &[DiskFile]) -> io::Result<()> {
        let [first, others @ ..] = files else { return Ok(()) };
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for file in others {
                match thread::Builder::new().spawn_scoped(scope, || file.sync_data()) {
                    Ok(thread) => threads.push(thread),
                    Err(_) => file.sync_data()?,
                }
            }
            first.sync_data()?;
            threads.into_iter().try_for_each(|it| it.join().expect("a sync does not panic"))
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    /// Freeing a large file can take a tenth of a second. The system does that when the file's last handle is closed.
    fn remove_lazily(&self, path: &Path) -> io::Result<()> {
        let handle = File::open(path);
        self.remove(path)?;
        drop_aside(handle);
        Ok(())
    }

    fn discard(&self, paths: Vec<PathBuf>) -> io::Result<()> {
        if !paths.is_empty() {
            drop_aside(Discarded(paths));
        }
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(or_here(dir))? {
            // A name that is not UTF-8 is none of ours; it still shows that the place is taken.
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort_unstable();
        Ok(names)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        let dir = or_here(dir);
        if dir.is_dir() {
            return Ok(());
        }
        let parent = dir.parent().map(or_here);
        if let Some(parent) = parent {
            self.create_dir_all(parent)?;
        }
        match fs::create_dir(dir) {
            // Someone else made it between the look and the attempt.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => {}
            outcome => outcome?,
        }
        parent.map_or(Ok(()), |parent| self.sync_dir(parent))
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir(dir)
    }

    fn open_dir(&self, dir: &Path) -> io::Result<DiskDir> {
        File::open(or_here(dir)).map(DiskDir)
    }

    fn process_id(&self) -> u32 {
        std::process::id()
    }
}

impl VfsDir for DiskDir {
    fn sync(&self) -> io::Result<()> {
        self.0.sync_all()
    }
}

impl VfsFile for DiskFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(data, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    #[cfg(target_os = "linux")]
    fn evict(&self) {
        // Advice that is not taken does no harm.
        let _ = rustix::fs::fadvise(&self.0, 0, None, rustix::fs::Advice::DontNeed);
    }

    fn identity(&self) -> u64 {
        let Ok(metadata) = self.0.metadata() else { return 0 };
        // A copy in the place of a deleted file often gets its inode.
        let born =
            metadata.created().ok().and_then(|it| it.duration_since(std::time::UNIX_EPOCH).ok());
        std::os::unix::fs::MetadataExt::ino(&metadata) ^ born.map_or(0, |it| it.as_nanos() as u64)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.0.set_len(bytes)
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        if self.len()? >= bytes {
            return Ok(());
        }
        match rustix::fs::fallocate(&self.0, rustix::fs::FallocateFlags::empty(), 0, bytes) {
            // Some file systems cannot reserve space. The length is right either way, and the zeros
            // that the log writes ahead of itself reserve the space a little later.
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => self.0.set_len(bytes),
            outcome => Ok(outcome?),
        }
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn try_lock(&self) -> io::Result<bool> {
        // `flock` belongs to the open file and not to the process, so that two handles in one
        // process exclude each other too, and the lock dies with its holder.
        match rustix::fs::flock(&self.0, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(true),
            Err(rustix::io::Errno::WOULDBLOCK) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

/// Files that are removed when this is dropped.
struct Discarded(Vec<PathBuf>);

impl Drop for Discarded {
    fn drop(&mut self) {
        self.0.iter().for_each(|path| drop(fs::remove_file(path)));
    }
}

/// Drops something on another thread, or here if the system gives no thread.
fn drop_aside(slow: impl Send + 'static) {
    drop(thread::Builder::new().name("log-free".into()).spawn(move || drop(slow)));
}

/// The parent of a bare name is the empty path, which the operating system does not know.
fn or_here(path: &Path) -> &Path {
    if path.as_os_str().is_empty() { Path::new(".") } else { path }
}
