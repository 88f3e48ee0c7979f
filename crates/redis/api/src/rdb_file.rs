//! The RDB file that `SAVE`, `BGSAVE` and the rules of `save` write.
//!
//! `redis-server` refuses to start beside a file that may have other data than its own. So the data directory has the
//! fingerprint of the file that was last loaded or saved. A save stores the next fingerprint before it replaces the file.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use ring::digest::{Context, SHA256};

/// The files in the data directory with the present fingerprint and the next one.
const KNOWN: &str = "loaded-rdb";
const NEXT: &str = "next-rdb";
/// How much of each end of an RDB file identifies it. It begins with its time, and ends with its checksum.
const END_BYTES: u64 = 64 << 10;

/// The place of a node's RDB file.
#[derive(Clone, Debug)]
pub struct RdbFile {
    /// The absolute path of the file.
    pub path: PathBuf,
    /// The node's data directory.
    pub data_dir: PathBuf,
}

/// Identifies an RDB file without reading all of it, also after it was copied.
#[derive(Debug)]
pub struct RdbFingerprint(String);

impl RdbFile {
    /// Creates the next file under a temporary name.
    pub(crate) fn begin(&self) -> io::Result<File> {
        self.discard();
        // An earlier save may have failed after its rename. This one must not overwrite the only fingerprint of that file.
        if let Ok(present) = File::open(&self.path).and_then(|it| RdbFingerprint::of(&it)) {
            present.is_known_in(&self.data_dir);
        }
        File::options().read(true).write(true).create_new(true).mode(0o640).open(self.part())
    }

    /// Makes that file durable, and gives it its name.
    pub(crate) fn finish(&self, file: &File) -> io::Result<()> {
        file.sync_all()?;
        RdbFingerprint::of(file)?.write(&self.data_dir, NEXT)?;
        fs::rename(self.part(), &self.path)?;
        File::open(self.path.parent().unwrap_or(&self.path))?.sync_all()?;
        adopt_next(&self.data_dir)
    }

    /// The Unix time at which the file was written, or 0 without a file.
    pub(crate) fn saved_at_s(&self) -> u64 {
        let time = fs::metadata(&self.path).and_then(|it| it.modified()).unwrap_or(UNIX_EPOCH);
        time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
    }

    /// Removes an unfinished file. If it stays, the next save fails.
    pub(crate) fn discard(&self) {
        let _ = fs::remove_file(self.part());
    }

    fn part(&self) -> PathBuf {
        let mut part = self.path.clone().into_os_string();
        part.push(".part");
        part.into()
    }
}

impl RdbFingerprint {
    /// Reads the fingerprint of a file.
    pub fn of(file: &File) -> io::Result<Self> {
        let length = file.metadata()?.len();
        let (mut end, mut hash) = (vec![0; length.min(END_BYTES) as usize], Context::new(&SHA256));
        for offset in [0, length.saturating_sub(END_BYTES)] {
            file.read_exact_at(&mut end, offset)?;
            hash.update(&end);
        }
        let hex: String = hash.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        Ok(RdbFingerprint(format!("{length} {hex}\n")))
    }

    /// Whether a data directory has loaded or saved the file. It completes a save that a crash has interrupted.
    pub fn is_known_in(&self, data_dir: &Path) -> bool {
        let is_in =
            |name: &str| fs::read(data_dir.join(name)).is_ok_and(|it| it == self.0.as_bytes());
        is_in(KNOWN) || (is_in(NEXT) && adopt_next(data_dir).is_ok())
    }

    /// Notes durably that a data directory has loaded the file.
    pub fn store_in(&self, data_dir: &Path) -> io::Result<()> {
        self.write(data_dir, KNOWN)
    }

    fn write(&self, data_dir: &Path, name: &str) -> io::Result<()> {
        let mut file = File::create(data_dir.join(name))?;
        file.write_all(self.0.as_bytes())?;
        file.sync_all()?;
        File::open(data_dir)?.sync_all()
    }
}

fn adopt_next(data_dir: &Path) -> io::Result<()> {
    fs::rename(data_dir.join(NEXT), data_dir.join(KNOWN))?;
    File::open(data_dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_crash_in_a_save_either_file_is_known() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let [old, new, other] = ["old", "new", "other"].map(|it| RdbFingerprint(it.into()));
        old.store_in(dir.path())?;
        new.write(dir.path(), NEXT)?;
        assert!(old.is_known_in(dir.path()) && !other.is_known_in(dir.path()));
        assert!(new.is_known_in(dir.path()) && !old.is_known_in(dir.path()));
        Ok(())
    }
}
