//! Makes the small files of a data directory durable.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

/// Writes a file as a whole, or leaves it as it was.
pub(crate) fn replace_file(dir: &Path, name: &str, content: impl AsRef<[u8]>) -> io::Result<()> {
    let temporary = dir.join(format!("{name}.tmp"));
    let mut file = File::create(&temporary)?;
    file.write_all(content.as_ref())?;
    file.sync_all()?;
    fs::rename(&temporary, dir.join(name))?;
    sync_dir(dir)
}

/// Makes the names in a directory durable.
pub(crate) fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Fills a folder with hard links to the files of another, durably. The files of states are only replaced or extended.
pub(crate) fn link_folder(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => link_folder(&entry.path(), &to.join(entry.file_name()))?,
            false => fs::hard_link(entry.path(), to.join(entry.file_name()))?,
        }
    }
    sync_dir(to)?;
    to.parent().map_or(Ok(()), sync_dir)
}
